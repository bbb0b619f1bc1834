use super::*;
use crate::message::{Attempt, FailureKind};

#[test]
fn document_is_readable_through_every_peer() {
    let mut cluster = TestCluster::new(5);
    let receipt = cluster.put(0, "k", r#"{"b":1,"a":{"x":"y"}}"#, &NONE);
    assert_eq!((receipt.dots.len(), receipt.covered.len(), receipt.acks.len()), (2, 0, 2));
    for node in 0..5 {
        let found = cluster.found(node, "k");
        assert_eq!(found.value, json(r#"{"a":{"x":"y"},"b":1}"#));
        assert_eq!((found.answered, found.agreed, found.conflicts.len()), (2, 2, 0));
    }
}

#[test]
fn write_without_context_replaces_and_a_stale_context_creates_a_sibling() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let old = cluster.found(0, "k").context;
    let receipt = cluster.put(1, "k", "2", &NONE);
    assert_eq!(receipt.covered.len(), 1);
    assert_eq!(cluster.found(2, "k").value, json("2"));
    cluster.put(2, "k", "3", &old);
    let found = cluster.found(0, "k");
    assert_eq!((found.value, found.conflicts.len(), found.conflicts[0].values.len()), (None, 1, 2));
    let receipt = cluster.put(0, "k", "4", &found.context);
    assert_eq!(receipt.covered.len(), 2);
    assert_eq!(cluster.found(1, "k").value, json("4"));
}

#[test]
fn write_without_context_supersedes_versions_the_coordinator_missed() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    // A write that reaches only the second and third owner.
    cluster.filter = Box::new({
        let first = owners[0];
        move |to, message| !(to == first && message.is_write())
    });
    cluster.put(owners[1], "k", "1", &NONE);
    cluster.filter = Box::new(|_, _| true);
    cluster.now.wall_ms += 1;
    let receipt = cluster.put(owners[0], "k", "2", &NONE);
    assert_eq!(receipt.covered.len(), 1, "the replicas reported the versions that the coordinator missed");
    for node in 0..3 {
        assert_eq!(cluster.found(node, "k").value, json("2"));
    }
}

#[test]
fn concurrent_patches_conflict_only_at_the_same_path() {
    let mut cluster = TestCluster::new(4);
    cluster.put(0, "k", r#"{"a":1,"b":1,"c":{"d":1}}"#, &NONE);
    let context = cluster.found(0, "k").context;
    written(cluster.request(1, set("k", "a", "2", &context)));
    written(cluster.request(2, set("k", "c.d", "3", &context)));
    assert_eq!(cluster.found(3, "k").value, json(r#"{"a":2,"b":1,"c":{"d":3}}"#));
    written(cluster.request(0, set("k", "a", "4", &context)));
    let found = cluster.found(2, "k");
    assert_eq!(found.conflicts.len(), 1);
    assert_eq!((found.conflicts[0].path.as_str(), found.conflicts[0].values.len()), ("a", 2));
    assert_eq!(found.value, json(r#"{"b":1,"c":{"d":3}}"#));
    written(cluster.request(3, set("k", "a", "5", &found.context)));
    assert_eq!(cluster.found(1, "k").value, json(r#"{"a":5,"b":1,"c":{"d":3}}"#));
}

#[test]
fn a_removed_key_is_missing_and_leaves_nothing_behind() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let receipt = written(cluster.request(1, remove("k", "", &NONE)));
    assert_eq!((receipt.dots.len(), receipt.covered.len()), (0, 1));
    assert!(matches!(cluster.get(2, "k"), Reply::Missing(_)));
    for node in 0..3 {
        let store = cluster.peer(node).store();
        assert_eq!((store.keys(), store.contexts()), (0, 0), "a deleted key costs zero bytes");
    }
}

#[test]
fn a_removed_path_leaves_the_rest() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", r#"{"a":{"x":1},"b":2}"#, &NONE);
    written(cluster.request(1, remove("k", "a.x", &NONE)));
    assert_eq!(cluster.found(2, "k").value, json(r#"{"a":{},"b":2}"#));
    assert!(matches!(cluster.request(0, get("k", "a.x")), Reply::Missing(_)));
}

#[test]
fn acknowledged_writes_survive_a_crash_of_all_peers() {
    let mut cluster = TestCluster::new(3);
    for n in 0..50 {
        cluster.put(n % 3, &format!("k{n}"), &format!(r#"{{"n":{n},"s":"x"}}"#), &NONE);
    }
    written(cluster.request(0, remove("k7", "", &NONE)));
    (0..3).for_each(|node| cluster.kill(node));
    cluster.now.wall_ms += 5_000;
    (0..3).for_each(|node| cluster.start(node));
    (0..3).for_each(|node| cluster.connect(node));
    for n in (0..50).filter(|n| *n != 7) {
        assert_eq!(cluster.found((n + 1) % 3, &format!("k{n}")).value, json(&format!(r#"{{"n":{n},"s":"x"}}"#)));
    }
    assert!(matches!(cluster.get(1, "k7"), Reply::Missing(_)));
}

#[test]
fn requests_are_unavailable_with_too_few_owners() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let owners = cluster.owners("k");
    cluster.kill(owners[1]);
    written(cluster.request(owners[0], put("k", "2", &NONE)));
    cluster.kill(owners[2]);
    let failure = failed(cluster.request(owners[0], put("k", "3", &NONE)));
    assert_eq!(failure.kind, FailureKind::Unavailable);
    assert!(failure.message.contains("W=2"), "{}", failure.message);
    let failure = failed(cluster.get(owners[0], "k"));
    assert_eq!(failure.kind, FailureKind::Unavailable, "unreachable is not missing");
    let Request::Read(mut alone) = get("k", "") else { unreachable!() };
    alone.r = Quorum::Exactly(1);
    assert!(matches!(cluster.request(owners[0], Request::Read(alone)), Reply::Found(_)));
}

#[test]
fn a_write_that_gets_too_few_acknowledgements_is_unknown() {
    let mut cluster = TestCluster::new(3);
    let first = cluster.owners("k")[0];
    cluster.filter = Box::new(move |to, message| to == first || !message.is_write());
    let failure = failed(cluster.request(first, put("k", "1", &NONE)));
    assert_eq!(failure.kind, FailureKind::Unknown);
}

#[test]
fn a_lost_message_is_sent_again() {
    let mut cluster = TestCluster::new(3);
    let first = cluster.owners("k")[0];
    cluster.filter = Box::new(move |to, message| to == first || !message.is_write());
    let id = cluster.begin(first, put("k", "1", &NONE));
    assert!(cluster.replies.is_empty());
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(300);
    written(cluster.replies.remove(&id).expect("the write was resent"));
}

#[test]
fn a_retry_is_recognised_and_does_not_write_twice() {
    let mut cluster = TestCluster::new(3);
    let first = cluster.owners("k")[0];
    let retry = Retry { session: 5, number: 1, first: None };
    let attempt_with = |retry| {
        let Request::Write(put) = put("k", "1", &NONE) else { unreachable!() };
        Request::Write(PlainWrite { retry: Some(retry), ..put })
    };
    let receipt = written(cluster.request(first, attempt_with(retry)));
    cluster.put(first, "k", "2", &receipt.context);
    let again = Retry { first: Some(receipt.coordinator), ..retry };
    // A retry sent to another peer is forwarded to the original coordinator.
    let second = written(cluster.request((first + 1) % 3, attempt_with(again)));
    assert_eq!(second.dots, receipt.dots);
    assert_eq!(cluster.found(0, "k").value, json("2"), "the later write survives");
    // The dedup entry is in the WAL, so it survives a restart.
    cluster.kill(first);
    cluster.now.wall_ms += 2_000;
    cluster.start(first);
    cluster.connect(first);
    assert_eq!(written(cluster.request(first, attempt_with(again))).dots, receipt.dots);
    let unrecorded = Retry { number: 2, ..again };
    assert_eq!(failed(cluster.request(first, attempt_with(unrecorded))).kind, FailureKind::Unknown);
    let other = Request::from(Put {
        key: bytes("k"),
        body: Body::Json(bytes("9")),
        context: NONE,
        w: Quorum::Default,
        deadline_ms: 0,
        retry: Some(again),
        strict: false,
        ttl_ms: 0,
        wants_context: true,
    });
    assert_eq!(failed(cluster.request(first, other)).kind, FailureKind::BadRequest);
}

#[test]
fn receipt_of_a_retry_includes_the_client_context() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", r#"{"a":1,"b":1}"#, &NONE);
    let seen = cluster.found(0, "k").context;
    let retry = Retry { session: 5, number: 1, first: None };
    let attempt_with = |retry| {
        let Request::Write(update) = set("k", "a", "2", &seen) else { unreachable!() };
        Request::Write(PlainWrite { retry: Some(retry), ..update })
    };
    let first = written(cluster.request(0, attempt_with(retry)));
    let again = written(cluster.request(0, attempt_with(Retry { first: Some(first.coordinator), ..retry })));
    assert_eq!(again.dots, first.dots);
    cluster.request(0, set("k", "b", "2", &again.context));
    assert_eq!(cluster.found(1, "k").value, json(r#"{"a":2,"b":2}"#), "the old `b` was seen before the patch of `a`");
}

#[test]
fn retry_without_context_supersedes_the_versions_in_its_receipt() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let retry = Retry { session: 5, number: 1, first: None };
    let attempt_with = |retry| {
        let Request::Write(update) = set("k", "b", "2", &NONE) else { unreachable!() };
        Request::Write(PlainWrite { retry: Some(retry), ..update })
    };
    // An earlier write reaches only its own coordinator at first, and later the coordinator of the retried write.
    cluster.filter = Box::new(|_, message| !message.is_write());
    cluster.begin(owners[1], set("k", "b", "1", &NONE));
    cluster.now.wall_ms += 1_000;
    cluster.begin(owners[0], attempt_with(retry));
    let (coordinator, identity) = (owners[0], cluster.peer(owners[0]).identity());
    cluster.filter = Box::new(move |to, _| to == coordinator);
    cluster.wait(1_000);
    cluster.filter = Box::new(|_, _| true);
    let first = Some(Attempt { member: identity.member, generation: identity.generation });
    let receipt = written(cluster.request(owners[0], attempt_with(Retry { first, ..retry })));
    assert_eq!(receipt.covered.len(), 1);
    assert_eq!(cluster.found(owners[2], "k").value, json(r#"{"b":2}"#));
}

/// A plain delete of `k` without a context, with the given sequence number.
fn blind_delete(number: u64, first: Option<Attempt>) -> Request {
    let Request::Write(remove) = remove("k", "", &NONE) else { unreachable!() };
    Request::Write(PlainWrite { retry: Some(Retry { session: 5, number, first }), w: Quorum::Exactly(2), ..remove })
}

/// The `first` field of a retry whose first attempt went to this peer.
fn attempt(cluster: &TestCluster, node: usize) -> Option<Attempt> {
    let identity = cluster.peer(node).identity();
    Some(Attempt { member: identity.member, generation: identity.generation })
}

#[test]
fn retried_delete_without_context_removes_earlier_writes_despite_clock_skew() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let coordinator = owners[0];
    // A write that the delete's coordinator misses, timestamped far ahead of that coordinator's clock.
    cluster.filter = Box::new(move |to, _| to != coordinator);
    // Each clock stays within the tolerated minute, or its peer would not coordinate.
    cluster.now.wall_ms += 59_000;
    cluster.put(owners[1], "k", "1", &NONE);
    cluster.now.wall_ms -= 118_000;
    // The first attempt reaches no other replica, and the client retries as if its connection had failed.
    cluster.filter = Box::new(move |to, message| to == coordinator || !message.is_write());
    let first = cluster.begin(coordinator, blind_delete(1, None));
    let again = cluster.begin(coordinator, blind_delete(1, attempt(&cluster, coordinator)));
    let forwarded = cluster.begin(owners[1], blind_delete(1, attempt(&cluster, coordinator)));
    cluster.wait(600);
    assert!([first, again, forwarded].iter().all(|id| !cluster.replies.contains_key(id)), "no replica has applied it yet");
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(600);
    let receipts = [first, again, forwarded].map(|id| written(cluster.replies.remove(&id).expect("every attempt gets a reply")));
    assert_eq!(receipts[0].covered.len(), 1);
    assert!(receipts.iter().all(|receipt| *receipt == receipts[0]), "the write was applied once");
    (0..3).for_each(|node| assert!(matches!(cluster.get(node, "k"), Reply::Missing(_))));
}

#[test]
fn retry_of_an_acknowledged_delete_keeps_later_writes_despite_clock_skew() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    cluster.put(owners[1], "k", "1", &NONE);
    let receipt = written(cluster.request(owners[0], blind_delete(1, None)));
    // This write's timestamp precedes the delete.
    cluster.now.wall_ms -= 60_000;
    cluster.put(owners[1], "k", "2", &NONE);
    let again = blind_delete(1, Some(receipt.coordinator));
    assert_eq!(written(cluster.request(owners[0], again.clone())), receipt);
    assert_eq!(written(cluster.request(owners[2], again.clone())), receipt, "also through another peer");
    cluster.wait(10_000);
    assert_eq!(written(cluster.request(owners[0], again.clone())), receipt, "also much later");
    assert_eq!(cluster.found(owners[0], "k").value, json("2"));
    let Request::Write(stricter) = again.clone() else { unreachable!() };
    let stricter = Request::Write(PlainWrite { w: Quorum::All, ..stricter });
    assert_eq!(failed(cluster.request(owners[0], stricter)).kind, FailureKind::Unknown, "the first attempt met only W=2");
    // The WAL does not record whether the delete was acknowledged.
    cluster.kill(owners[0]);
    cluster.now.wall_ms += 62_000;
    cluster.start(owners[0]);
    cluster.connect(owners[0]);
    assert_eq!(failed(cluster.request(owners[0], again)).kind, FailureKind::Unknown);
    assert_eq!(cluster.found(owners[0], "k").value, json("2"));
    written(cluster.request(owners[0], blind_delete(2, None)));
    assert!(matches!(cluster.get(owners[1], "k"), Reply::Missing(_)), "a new delete removes the value");
}

#[test]
fn retry_of_a_delete_with_an_unknown_outcome_deletes_nothing() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let coordinator = owners[0];
    cluster.filter = Box::new(move |to, message| to == coordinator || !message.is_write());
    assert_eq!(failed(cluster.request(coordinator, blind_delete(1, None))).kind, FailureKind::Unknown);
    cluster.filter = Box::new(|_, _| true);
    cluster.now.wall_ms -= 60_000;
    cluster.put(owners[1], "k", "2", &NONE);
    let again = blind_delete(1, attempt(&cluster, coordinator));
    assert_eq!(failed(cluster.request(coordinator, again)).kind, FailureKind::Unknown);
    assert_eq!(cluster.found(coordinator, "k").value, json("2"));
    let receipt = written(cluster.request(coordinator, blind_delete(2, None)));
    assert_eq!(receipt.covered.len(), 1, "a new delete removes the value");
}

#[test]
fn stale_coordinator_catches_up_with_the_context_before_patching() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let stale = owners[0];
    cluster.filter = Box::new(move |to, message| !(to == stale && message.is_write()));
    cluster.put(owners[1], "k", r#"{"a":1,"b":1}"#, &NONE);
    let Reply::Found(found) = cluster.request(owners[1], get("k", "")) else { panic!("expected a value") };
    cluster.filter = Box::new(|_, _| true);
    let receipt = written(cluster.request(stale, set("k", "a", "2", &found.context)));
    assert_eq!(receipt.covered.len(), 1);
    for node in 0..3 {
        assert_eq!(cluster.found(node, "k").value, json(r#"{"a":2,"b":1}"#));
    }
}

#[test]
fn receipt_of_a_patch_keeps_the_client_context_for_other_paths() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let stale = owners[0];
    cluster.put(owners[1], "k", r#"{"a":1,"b":1}"#, &NONE);
    let seen = cluster.found(owners[1], "k").context;
    // The patch of `b` does not reach this owner, a later one of `a` does.
    cluster.filter = Box::new(move |to, message| !(to == stale && message.is_write()));
    let first = written(cluster.request(owners[1], set("k", "b", "2", &seen)));
    cluster.filter = Box::new(|_, _| true);
    let second = written(cluster.request(owners[1], set("k", "a", "2", &first.context)));
    cluster.request(stale, set("k", "b", "3", &second.context));
    assert_eq!(cluster.found(owners[2], "k").value, json(r#"{"a":2,"b":3}"#), "its client had seen `b` before");
}

#[test]
fn invalid_requests_fail_with_the_matching_error_kind() {
    let mut cluster = TestCluster::new(3);
    let receipt = cluster.put(0, "k", "1", &NONE);
    let kind = |cluster: &mut TestCluster, request| failed(cluster.request(0, request)).kind;
    assert_eq!(kind(&mut cluster, put("", "1", &NONE)), FailureKind::BadRequest);
    assert_eq!(kind(&mut cluster, put(&"k".repeat(5_000), "1", &NONE)), FailureKind::TooLarge);
    assert_eq!(kind(&mut cluster, put("k", "{", &NONE)), FailureKind::BadRequest);
    assert_eq!(kind(&mut cluster, put("other", "1", &receipt.context)), FailureKind::BadContext);
    assert_eq!(kind(&mut cluster, put("k", "1", &bytes("forged"))), FailureKind::BadContext);
    assert_eq!(kind(&mut cluster, set("k", "a..b", "1", &NONE)), FailureKind::BadRequest);
    let Request::Write(four) = put("k", "1", &NONE) else { unreachable!() };
    assert_eq!(kind(&mut cluster, Request::Write(PlainWrite { w: Quorum::Exactly(4), ..four })), FailureKind::BadRequest);
}

#[test]
fn chained_writes_through_different_coordinators_create_no_siblings() {
    let mut cluster = TestCluster::new(3);
    let mut context = NONE;
    for n in 0..20 {
        context = cluster.put(n % 3, "k", &n.to_string(), &context).context;
    }
    assert_eq!(cluster.found(0, "k").value, json("19"));
}

#[test]
fn retransmitted_write_is_logged_once() {
    let mut cluster = TestCluster::new(3);
    let first = cluster.owners("k")[0];
    cluster.filter = Box::new(move |to, message| to == first || !message.is_write());
    let Request::Write(put) = put("k", "1", &NONE) else { unreachable!() };
    let retry = Some(Retry { session: 5, number: 1, first: None });
    cluster.begin(first, Request::Write(PlainWrite { retry, ..put }));
    cluster.wait(100);
    let log = |cluster: &TestCluster| cluster.peer(first).store().appended();
    let before = log(&cluster);
    cluster.wait(2_000);
    assert_eq!(log(&cluster), before);
}

#[test]
fn concurrent_writes_without_context_do_not_both_get_superseded() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    // Each write reaches only its own coordinator at first, and the other replicas on retransmission.
    cluster.filter = Box::new(|_, message| !message.is_write());
    let first = cluster.begin(owners[0], put("k", "1", &NONE));
    let second = cluster.begin(owners[1], put("k", "2", &NONE));
    cluster.filter = Box::new(|_, _| true);
    cluster.wait(1_000);
    let receipts = [first, second].map(|id| written(cluster.replies.remove(&id).expect("the write was resent")));
    assert!(receipts.iter().filter(|receipt| !receipt.covered.is_empty()).count() <= 1, "{receipts:?}");
    let found = cluster.found(owners[2], "k");
    let survivors = found.value.map_or_else(|| found.conflicts[0].values.len(), |_| 1);
    assert!(survivors >= 1, "one of the two acknowledged values survives");
}

#[test]
fn siblings_that_would_get_too_large_together_are_refused_and_the_key_still_works() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let context = cluster.found(0, "k").context;
    let large = format!("\"{}\"", "x".repeat(1_000_000));
    let refused =
        (0..12).map(|_| cluster.request(0, put("k", &large, &context))).filter(|reply| matches!(reply, Reply::Failed(_))).count();
    assert!((3..12).contains(&refused), "{refused} refused");
    let found = cluster.found(1, "k");
    cluster.put(2, "k", "2", &found.context);
    assert_eq!(cluster.found(0, "k").value, json("2"));
}

#[test]
fn writes_without_a_probe_are_applied_locally_before_their_batch_ends() {
    let mut cluster = TestCluster::new(3);
    let context = cluster.put(0, "k", "1", &NONE).context;
    let (now, peer) = (cluster.now, cluster.peer_mut(0));
    let patches = [set("k", "a", "3", &NONE), remove("k", "a", &NONE)].map(|patch| with_w(Quorum::Exactly(1), patch));
    for request in [put("k", "2", &context), put_with_ttl("k", "{}", 9_000)].into_iter().chain(patches) {
        let before = peer.store().appended();
        peer.handle_event(
            now,
            &mut requested(Origin { client: 1, request: 99 }, request),
            &mut LookupHints::default(),
            &mut Vec::new(),
        );
        assert!(peer.store().appended() > before);
    }
}

#[test]
fn retry_of_an_ordered_delete_spares_a_later_value() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    let delete = |first| with_w(Quorum::Default, blind_delete(1, first));
    assert_eq!(written(cluster.request(1, delete(None))).covered.len(), 1);

    cluster.put(2, "k", "2", &NONE);
    let first = attempt(&cluster, 1);
    assert_eq!(written(cluster.request(1, delete(first))).covered.len(), 1, "it gets the first receipt");
    assert_eq!(cluster.found(0, "k").value, json("2"));
}
