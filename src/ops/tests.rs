//! The requests that operations send, and their retries.

use super::attempts::Attempts;
use super::patch::{Patch, PatchError};
use super::testing::{MockBackend, backend, found, run};
use super::*;
use crate::message::{
    Body, Condition, ETag, Expiry, Failure, FailureKind, Found, KeyResult, Listed, Missing, Mutation, Quorum, Reply, Request,
    TTL_ABSOLUTE, TransactionOutcome, TransactionResult, Value,
};
use crate::vclock::Path;
use bytes::Bytes;
use std::time::Duration;

const KEY: Bytes = Bytes::from_static(b"k");

fn missing() -> Reply {
    Reply::Missing(Missing { context: Bytes::new(), answered: 2 })
}

fn failure(kind: FailureKind) -> Failure {
    Failure::new(kind, "scripted")
}

fn outcome(previous: Vec<Option<Found>>, failed_condition: Option<u32>) -> TransactionResult {
    let result =
        |previous: Option<Found>| KeyResult { previous_etag: Some(ETag::of(&[], false)), previous, ..KeyResult::default() };
    Ok(TransactionOutcome {
        results: previous.into_iter().map(result).collect(),
        failed_condition,
        fencing_token: 1,
        is_abridged: false,
    })
}

fn put(options: WriteOptions) -> Write {
    Write { key: KEY, change: Change::Put(Body::Bytes("v".into())), options }
}

#[test]
fn a_write_is_plain_unless_it_has_a_guard_or_an_expiry_that_only_a_transaction_can_carry() {
    for (expiry, guard, plain_ttl_ms) in [
        (Expiry::Never, Guard::default(), Some(0)),
        (Expiry::After(5), Guard::default(), Some(5)),
        (Expiry::At(5), Guard::default(), Some(TTL_ABSOLUTE | 5)),
        (Expiry::Keep, Guard::of([Condition::Present]), None),
        (Expiry::After(0), Guard::default(), None),
        (Expiry::At(0), Guard::default(), None),
        (Expiry::After(TTL_ABSOLUTE | 5), Guard::default(), None),
        (Expiry::Never, Guard::of([Condition::Present]), None),
        (Expiry::Never, Guard { wants_value: true, ..Guard::default() }, None),
    ] {
        let backend = backend([Reply::Failed(failure(FailureKind::Unknown))], [Err(failure(FailureKind::Unknown))]);
        run(put(WriteOptions { expiry: Some(expiry), guard, ..WriteOptions::default() }).send(&backend)).unwrap_err();
        match (&backend.requests.take()[..], &backend.transactions.take()[..]) {
            ([Request::Write(put)], []) => assert_eq!(Some(put.expiry.encode()), plain_ttl_ms),
            ([], [transaction]) if plain_ttl_ms.is_none() => {
                assert_eq!(transaction.steps[0].write, Some(Mutation::Put(Body::Bytes("v".into()), expiry).into()));
            }
            sent => panic!("{expiry:?}: {sent:?}"),
        }
    }
}

#[test]
fn a_write_that_keeps_the_expiry_reads_it_first_and_is_plain() {
    let backend = backend([missing(), Reply::Failed(failure(FailureKind::Unknown))], []);
    run(put(WriteOptions { expiry: Some(Expiry::Keep), ..WriteOptions::default() }).send(&backend)).unwrap_err();
    assert!(matches!(&backend.requests.take()[..], [Request::Read(_), Request::Write(_)]));
}

#[test]
fn absence_is_tested_at_the_path_of_the_change_and_other_conditions_at_the_guard() {
    for (condition, tested) in [(Condition::Absent, "a.b"), (Condition::Present, "")] {
        let backend = backend([], [outcome(vec![None], Some(0))]);
        let options = WriteOptions { guard: Guard::of([condition]), ..WriteOptions::default() };
        run(Write { key: KEY, change: Change::Delete { path: "a.b".into() }, options }.send(&backend)).unwrap();
        let operations = backend.transactions.take().remove(0).to_client_form().unwrap().operations;
        let paths: Vec<_> = operations.iter().filter(|step| !step.conditions.is_empty()).map(|step| &step.path[..]).collect();
        assert_eq!(paths, [tested]);
        assert_eq!((&operations[0].path[..], &operations[operations.len() - 1].path[..]), ("", ""), "tags cover the whole key");
    }
}

#[test]
fn a_strict_read_refuses_a_value_that_fallback_nodes_helped_to_find() {
    for (r, is_refused) in [(Quorum::Default, false), (Quorum::All, true)] {
        let mut read = Read::of(KEY);
        read.set_quorum(r);
        assert_eq!(run(read.send(&backend([Reply::Found(found("1", 1))], []))).is_err(), is_refused);
    }
}

#[test]
fn a_scan_continues_after_an_empty_page_and_stops_if_its_cursor_does_not_advance() {
    let empty_page = || Reply::Listed(Listed { keys: Vec::new(), more: true, resume_after: KEY });
    let backend = backend([empty_page(), empty_page()], []);
    let next = run(Scan::of(Bytes::new()).page(&backend)).unwrap().next.unwrap();
    assert_eq!(next.after, KEY);
    assert!(run(next.page(&backend)).unwrap_err().message.contains("did not advance"));
}

#[test]
fn a_swap_repeats_only_after_a_false_condition() {
    let (read, lost) = (|json| outcome(vec![Some(found(json, 0))], None), || outcome(vec![None], Some(0)));
    let swap = |second_write| {
        let backend = backend([], [read("1"), lost(), read("2"), second_write]);
        let echo = |found: Option<Found>| async { Ok::<_, Failure>(Some((found.unwrap().value, Body::Json("0".into())))) };
        run(Swap { attempts_max: 2, ..Swap::of(KEY) }.run(&backend, echo))
    };
    assert!(matches!(swap(outcome(vec![None], None)), Ok(Some((Some(Value::Json(seen)), Verdict::Applied { .. }))) if seen == "2"));
    assert!(matches!(swap(lost()), Ok(Some((_, Verdict::ConditionFailed { .. })))));
    assert_eq!(swap(Err(failure(FailureKind::Unknown))).unwrap_err().kind, FailureKind::Unknown);
}

#[test]
fn pauses_between_attempts_double_up_to_their_limit() {
    let ms = Duration::from_millis;
    for (mut attempts, expected) in
        [(Attempts::new(5, ms(5)), [0, 1, 2, 4, 5]), (Attempts::proportional(5, ms(100)), [0, 20, 40, 80, 100])]
    {
        let (backend, mut pauses) = (MockBackend::default(), Vec::new());
        let mut end = Duration::ZERO;
        while run(attempts.next(&backend)) {
            pauses.push((backend.now.get() - end).as_millis());
            end = backend.now.get() + ms(10);
            backend.now.set(end);
        }
        assert_eq!(pauses, expected);
    }
}

#[test]
fn retries_end_at_a_permanent_failure_or_at_the_time_limit() {
    for (kind, elapsed_ms) in [(FailureKind::BadRequest, 0), (FailureKind::Unavailable, 50 + 100 + 200 + 400 + 800 + 1_000)] {
        let backend = MockBackend::default();
        let result = run(Retry::for_up_to(Duration::from_secs(2)).run(&backend, || async { Err::<(), _>(failure(kind)) }));
        assert_eq!((result, backend.now.get().as_millis()), (Err(failure(kind)), elapsed_ms));
    }
}

#[test]
fn a_peer_does_not_keep_its_client_waiting_for_its_own_disk_or_cluster() {
    use FailureKind::{NotFormed, Overloaded, Storage, Unavailable, Unknown};
    for (kind, is_retried) in [(Unavailable, true), (Unknown, true), (Overloaded, true), (NotFormed, false), (Storage, false)] {
        let (backend, limit) = (MockBackend::default(), Duration::from_secs(1));
        assert!(run(Retry::for_up_to(limit).after(&backend, failure(kind))).is_ok(), "{kind:?}");
        assert_eq!(run(Retry::inside_peer(&backend, limit).after(&backend, failure(kind))).is_ok(), is_retried, "{kind:?}");
    }
}

#[test]
fn a_patch_of_an_array_element_tells_its_own_condition_from_the_clients() {
    let patch = |failed_condition| {
        let read = outcome(vec![Some(found(r#"{"a":[{"x":1}]}"#, 0)), None], None);
        let backend = backend([], [read, outcome(vec![None], failed_condition)]);
        let options = WriteOptions { guard: Guard::of([Condition::Present]), ..WriteOptions::default() };
        let result =
            run(Patch { key: KEY, path: Path::parse("a.0").unwrap(), json: r#"{"y":2}"#.into(), options, key_expiry: None }
                .send(&backend));
        let mutation = backend.transactions.take().remove(1).to_client_form().unwrap().operations.remove(0).mutation;
        assert_eq!(mutation, Some(Mutation::Set("a.0".into(), r#"{"x":1,"y":2}"#.into(), Expiry::Keep)));
        result
    };
    assert!(matches!(patch(None), Ok(Verdict::Applied { .. })));
    assert!(matches!(patch(Some(0)), Ok(Verdict::ConditionFailed { .. })));
    assert!(matches!(patch(Some(1)), Err(PatchError::Contended)));
}
