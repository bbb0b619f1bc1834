//! The steps of single updates, with scripted answers.

use super::*;
use crate::message::KeyRead;
use crate::vclock::{Contents, Outline};

const NOW_MS: u64 = 5_000;

fn start(update: Update, isolation: Isolation, w: Quorum) -> UpdateMachine {
    UpdateMachine::new(KeyUpdate { key: "k".into(), update }, isolation, Quorum::Default, w, NOW_MS)
}

fn found(contents: Contents, expiry_ms: u64) -> Answer {
    let outline = Outline { contents, hidden: 0, dots: Default::default(), expiry_ms };
    Answer::Found(Box::new(Observed { outline, context: "context".into(), stood_in: 0 }))
}

fn refusal() -> Answer {
    Failure::new(FailureKind::BadRequest, "no").into()
}

/// The expiries that an update tries at a coordinator that refuses every write.
fn refused_expiries(mut machine: UpdateMachine) -> Vec<WriteExpiry> {
    let mut expiries = Vec::new();
    while let Step::Write(write) = machine.step() {
        expiries.push(write.expiry);
        if let Some(reply) = machine.advance(refusal(), NOW_MS) {
            assert!(reply.result.is_err());
            break;
        }
    }
    expiries
}

#[test]
fn only_a_majority_delete_takes_its_versions_from_a_majority_read() {
    for (w, uses_context) in [(Quorum::Default, true), (Quorum::All, false)] {
        let mut machine = start(Update::Delete, Isolation::Locked, w);
        assert!(matches!(machine.step(), Step::Read(read) if read.wants_context == uses_context));

        assert_eq!(machine.advance(found(Contents::Leaf, 0), NOW_MS), None);
        assert!(matches!(machine.step(), Step::Write(write) if write.context.is_empty() != uses_context));
    }
}

#[test]
fn a_delete_counts_the_value_that_it_read_even_if_its_coordinator_lacks_it() {
    let mut machine = start(Update::Delete, Isolation::Locked, Quorum::Default);
    assert_eq!(machine.advance(found(Contents::Leaf, 0), NOW_MS), None);

    let reply = machine.advance(Answer::Written { has_replaced: false, is_sloppy: false }, NOW_MS);
    assert_eq!(reply.unwrap().result, Ok(UpdateEffect::Found(true)));
}

#[test]
fn refused_steps_are_repeated_in_the_forms_of_older_releases() {
    let mut add = start(Update::AddMembers(["a".into()].into()), Isolation::Unordered, Quorum::Exactly(1));
    assert_eq!(add.advance(refusal(), NOW_MS), None);
    assert!(matches!(add.step(), Step::Read(read) if read.part == Part::Whole));
    assert_eq!(add.advance(found(Contents::Set(Vec::new()), 7_000), NOW_MS), None);
    let as_read = |is_majority| WriteExpiry::AsRead(KeyRead { expiry_ms: Some(7_000), is_majority });
    assert_eq!(
        refused_expiries(add),
        [as_read(false), WriteExpiry::Inherited(7_000), WriteExpiry::At(7_000), WriteExpiry::After(2_000)]
    );

    let mut increment = start(Update::Add(1), Isolation::Locked, Quorum::Default);
    assert_eq!(increment.advance(found(Contents::Counter(1), 7_000), NOW_MS), None);
    assert_eq!(refused_expiries(increment), [as_read(true), WriteExpiry::Unset]);

    let expire = start(Update::ExpireAfter(1), Isolation::Locked, Quorum::Default);
    assert_eq!(refused_expiries(expire), [WriteExpiry::At(NOW_MS + 1)]);
}

#[test]
fn a_refused_time_becomes_the_nearest_valid_ttl() {
    for (at_ms, ttl_ms) in [(1, 1), (NOW_MS, 1), (15_000, 10_000), (u64::MAX, TTL_MS_MAX)] {
        let put = start(Update::Put("v".into(), Expiry::At(at_ms)), Isolation::Locked, Quorum::Default);
        assert_eq!(refused_expiries(put).pop(), Some(WriteExpiry::After(ttl_ms)));
    }
}

#[test]
fn a_string_is_incremented_in_a_transaction_and_only_under_the_lock() {
    let mut locked = start(Update::Add(1), Isolation::Locked, Quorum::Default);
    assert_eq!(locked.advance(found(Contents::Leaf, 0), NOW_MS), None);
    assert!(matches!(locked.step(), Step::Transact(_)));

    let mut unordered = start(Update::Add(1), Isolation::Unordered, Quorum::Exactly(1));
    assert_eq!(unordered.advance(found(Contents::Leaf, 0), NOW_MS).unwrap().result, Err(UpdateError::NeedsLock));
}
