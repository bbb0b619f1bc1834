//! Counters: no increment is lost, and none is counted twice.

use super::*;
use crate::limits::{AMOUNTS_KEPT, DELETE_LINGER_MS, EXPIRY_GRACE_MS, SIBLINGS_MAX};
use crate::message::{Attempt, Expire, FailureKind, KeyRead, Reply};
use crate::vclock::ExpiresAt;

fn increment(key: &str, path: &str, amount: i64) -> Request {
    Request::from(Update::increment(bytes(key), path, amount))
}

/// An increment as Redis commands send it after their majority read, which compacts at once.
fn compacting(key: &str, path: &str, amount: i64) -> Request {
    let ttl_ms = KeyRead { expires_at: Some(ExpiresAt::NEVER), is_majority: true }.encode();
    let Request::Write(write) = Update { ttl_ms, ..Update::increment(bytes(key), path, amount) }.into() else { unreachable!() };
    Request::Write(PlainWrite { is_type_checked: true, ..write })
}

fn with_retry(request: Request, number: u64, first: Option<Attempt>) -> Request {
    match request {
        Request::Write(update) => {
            Request::Write(PlainWrite { retry: Some(Retry { session: 9, number, first }), deadline_ms: 600, ..update })
        }
        other => other,
    }
}

fn with_w(request: Request, w: Quorum) -> Request {
    match request {
        Request::Write(update) => Request::Write(PlainWrite { w, ..update }),
        other => other,
    }
}

fn counter(text: &str) -> Option<Value> {
    Some(Value::Counter(bytes(text)))
}

/// The counter's value at each owner, read with R = 1.
fn value_at_each_owner(cluster: &mut TestCluster, key: &str) -> Vec<Option<Value>> {
    let owners = cluster.owners(key);
    let get = |node: usize, cluster: &mut TestCluster| {
        let Request::Read(mut get) = get(key, "") else { unreachable!() };
        get.r = Quorum::Exactly(1);
        match cluster.request(node, Request::Read(get)) {
            Reply::Found(found) => found.value,
            _ => None,
        }
    };
    owners.into_iter().take(3).map(|node| get(node, cluster)).collect()
}

fn restart(cluster: &mut TestCluster, node: usize) {
    cluster.kill(node);
    cluster.now.wall_ms += 2_000;
    cluster.start(node);
    cluster.connect(node);
}

#[test]
fn counter_sums_increments_and_keeps_one_version_per_coordinator() {
    let mut cluster = TestCluster::new(3);
    for n in 1..=100 {
        let receipt = written(cluster.request(0, compacting("k", "", n)));
        assert_eq!((receipt.dots.len(), receipt.covered.len()), (1, usize::from(n > 1)));
    }
    let found = cluster.found(1, "k");
    assert_eq!((found.value, found.dots.len(), found.conflicts.len()), (counter("5050"), 1, 0));
    written(cluster.request(1, compacting("k", "", -50)));
    written(cluster.request(2, compacting("k", "", 0)));
    let found = cluster.found(0, "k");
    assert_eq!((found.value, found.dots.len()), (counter("5000"), 3), "other actors' amounts are not compacted");
}

#[test]
fn nested_counter_reads_as_a_number_and_survives_other_patches() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", r#"{"name":"x"}"#, &NONE);
    for node in 0..3 {
        written(cluster.request(node, increment("k", "views.today", 2)));
    }
    written(cluster.request(1, set("k", "name", "\"y\"", &NONE)));
    assert_eq!(cluster.found(0, "k").value, json(r#"{"name":"y","views":{"today":6}}"#));
    let Reply::Found(found) = cluster.request(0, get("k", "views.today")) else { panic!("expected a value") };
    assert_eq!(found.value, counter("6"));
}

#[test]
fn retried_increment_counts_once() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let first = Some({
        let identity = cluster.peer(owners[0]).identity();
        Attempt { member: identity.member, generation: identity.generation }
    });
    written(cluster.request(owners[0], compacting("k", "", 100)));
    // The increment reaches no other replica.
    cluster.filter = Box::new(|_, message| !message.is_write());
    let failure = failed(cluster.request(owners[0], with_retry(compacting("k", "", 7), 1, None)));
    assert_eq!(failure.kind, FailureKind::Unknown);
    cluster.filter = Box::new(|_, _| true);
    // A later increment compacts it before the retry.
    written(cluster.request(owners[0], compacting("k", "", 1_000)));
    for _ in 0..2 {
        written(cluster.request(owners[0], with_retry(compacting("k", "", 7), 1, first)));
        assert_eq!(cluster.found(owners[2], "k").value, counter("1107"));
    }
    assert_eq!(failed(cluster.request(owners[0], with_retry(compacting("k", "", 8), 1, first))).kind, FailureKind::BadRequest);
}

#[test]
fn session_reads_its_increments_after_compaction() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let lagging = owners[2];
    cluster.filter = Box::new(move |to, message| !message.is_write() || to != lagging);
    let receipts: Vec<Receipt> = (1..=3).map(|n| written(cluster.request(owners[0], compacting("k", "", n)))).collect();
    cluster.filter = Box::new(|_, _| true);
    for (receipt, r) in receipts.iter().zip([1, 1, 2]) {
        let Request::Read(mut get) = get("k", "") else { unreachable!() };
        (get.r, get.session) = (Quorum::Exactly(r), receipt.context.clone());
        let Reply::Found(found) = cluster.request(lagging, Request::Read(get)) else { panic!("expected a value") };
        assert_eq!(found.value, counter("6"));
    }
}

#[test]
fn retry_at_a_stale_owner_preserves_the_session_guarantee() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let lagging = owners[2];
    cluster.filter = Box::new(move |to, message| !message.is_write() || to != lagging);
    let context = written(cluster.request(owners[0], compacting("k", "", 1))).context;
    let Request::Write(update) = compacting("k", "", 10) else { unreachable!() };
    let attempt = |first| with_retry(Request::Write(PlainWrite { context: context.clone(), ..update.clone() }), 1, first);
    let first = written(cluster.request(lagging, attempt(None)));
    let again = written(cluster.request(lagging, attempt(Some(first.coordinator))));
    assert_eq!((&again.dots, &again.context), (&first.dots, &first.context));
    let Request::Read(get) = get("k", "") else { unreachable!() };
    let Reply::Found(found) =
        cluster.request(lagging, Request::Read(PlainRead { r: Quorum::Exactly(1), session: again.context, ..get }))
    else {
        panic!("expected a value")
    };
    assert_eq!(found.value, counter("11"));
}

#[test]
fn increments_of_an_earlier_generation_are_neither_compacted_nor_lost() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let node = owners[0];
    written(cluster.request(node, compacting("k", "", 1)));
    // A compacting increment reaches one other owner, and its coordinator loses it in a power failure.
    let other = owners[1];
    let before = cluster.machines[node].disk.clone_files();
    cluster.filter = Box::new(move |to, message| !message.is_write() || to == other);
    written(cluster.request(node, compacting("k", "", 10)));
    cluster.filter = Box::new(|_, _| true);
    cluster.kill(node);
    cluster.machines[node].disk.restore(&before);
    cluster.now.wall_ms += 2_000;
    cluster.start(node);
    cluster.connect(node);
    written(cluster.request(node, compacting("k", "", 100)));
    assert_eq!(cluster.found(owners[2], "k").value, counter("111"));
    cluster.wait(1_000);
    assert_eq!(value_at_each_owner(&mut cluster, "k"), vec![counter("111"); 3]);
}

#[test]
fn counter_accepts_increments_after_more_restarts_than_the_sibling_limit() {
    let mut cluster = TestCluster::new(3);
    let node = cluster.owners("k")[0];
    for n in 0..SIBLINGS_MAX + 6 {
        written(cluster.request(node, compacting("k", "", 1)));
        written(cluster.request(node, compacting("k", "", 1)));
        if n % 10 == 0 {
            assert_eq!(cluster.found(node, "k").value, counter(&(2 * n + 2).to_string()));
        }
        restart(&mut cluster, node);
    }
    let found = cluster.found(node, "k");
    assert_eq!((found.value, found.dots.len()), (counter("140"), SIBLINGS_MAX + 6));
}

#[test]
fn amounts_of_earlier_generations_are_compacted_once_their_gaps_are_sealed() {
    let mut cluster = TestCluster::new(3);
    for round in 0..9 {
        (0..3).for_each(|node| _ = written(cluster.request(node, increment("k", "", 1))));
        restart(&mut cluster, round % 3);
    }

    cluster.wait(30_000);
    // An increment without a lock compacts only when enough amounts have accrued.
    let mut total = 27;
    for node in 0..3 {
        let before = cluster.found(node, "k").dots.len();
        for _ in 0..=AMOUNTS_KEPT {
            written(cluster.request(node, increment("k", "", 1)));
            total += 1;
            if cluster.found(node, "k").dots.len() < before {
                break;
            }
        }
    }
    assert_eq!(cluster.found(0, "k").dots.len(), 3);
    assert_eq!(value_at_each_owner(&mut cluster, "k"), vec![counter(&total.to_string()); 3]);
}

#[test]
fn compacting_an_unreplicated_compaction_does_not_double_count() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    for n in 0..2 {
        written(cluster.request(owners[0], with_w(compacting("k", "", 1), Quorum::All)));
        // The first compaction reaches no other replica.
        cluster.filter = Box::new(|_, message| !message.is_write());
        let lost = failed(cluster.request(owners[0], with_retry(compacting("k", "", 10), n, None)));
        assert_eq!(lost.kind, FailureKind::Unknown);
        // The second compaction includes the first, and reaches one other replica.
        let other = owners[1];
        cluster.filter = Box::new(move |to, message| !message.is_write() || to == other);
        written(cluster.request(owners[0], compacting("k", "", 100)));
        cluster.filter = Box::new(|_, _| true);
        // The amount on the replica that missed both must not be added to the compacted total.
        let author = cluster.id(owners[0]);
        let down = owners[0];
        cluster.filter = Box::new(move |to, _| to != down);
        let Request::Read(get) = get("k", "") else { unreachable!() };
        let totals = [owners[1], owners[2]].map(|node| match cluster.request(node, Request::Read(get.clone())) {
            Reply::Found(found) => found.value,
            other => panic!("{author:?}: {other:?}"),
        });
        cluster.filter = Box::new(|_, _| true);
        assert_eq!(totals, [counter(&(111 * (n + 1)).to_string()), counter(&(111 * (n + 1)).to_string())]);
    }
}

#[test]
fn an_increment_past_the_i64_range_is_refused() {
    let mut cluster = TestCluster::new(3);
    for (key, limit, step) in [("high", i64::MAX, 1), ("low", i64::MIN, -1)] {
        let first = written(cluster.request(0, with_retry(increment(key, "", limit), limit as u64, None))).coordinator;
        for node in 0..3 {
            let failure = failed(cluster.request(node, increment(key, "", step)));
            assert!(failure.kind == FailureKind::BadRequest && failure.message.contains("would overflow"), "{failure:?}");
        }
        written(cluster.request(0, with_retry(increment(key, "", limit), limit as u64, Some(first))));
        assert_eq!(cluster.found(1, key).value, counter(&limit.to_string()));
    }
}

#[test]
fn a_counter_out_of_range_stays_readable_and_can_be_brought_back() {
    let mut cluster = TestCluster::new(3);
    cluster.filter = Box::new(|to, message| to == 2 || !message.is_write());
    for node in 0..2 {
        written(cluster.request(node, compacting("k", "", i64::MAX)));
    }
    cluster.filter = Box::new(|_, _| true);
    assert_eq!(cluster.found(2, "k").value, counter("18446744073709551614"));
    assert_eq!(failed(cluster.request(2, increment("k", "", 1))).kind, FailureKind::BadRequest);
    for amount in [0, -1, i64::MIN, 2] {
        written(cluster.request(2, increment("k", "", amount)));
    }
    assert_eq!(cluster.found(2, "k").value, counter(&i64::MAX.to_string()));
}

#[test]
fn stale_or_expired_amounts_cause_no_overflow_error() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, increment("k", "", i64::MAX)));
    cluster.filter = Box::new(|to, message| to != 2 || !message.is_write());
    written(cluster.request(0, increment("k", "", -5)));
    cluster.filter = Box::new(|_, _| true);
    written(cluster.request(2, Request::from(Update { ttl_ms: 100, ..Update::increment(bytes("k"), "", 5) })));
    cluster.wait(200);
    written(cluster.request(2, increment("k", "", 7)));
    assert_eq!(cluster.found(0, "k").value, counter("7"));
}

#[test]
fn idle_counters_are_not_tracked_forever() {
    let mut cluster = TestCluster::new(3);
    for n in 0..1_000 {
        written(cluster.request(0, compacting(&format!("k{}", n / 2), "", 1)));
    }
    assert!(cluster.peer(0).requests.counter_compaction.tracked_keys() < 200);
}

#[test]
fn delete_resets_a_counter_and_is_refused_if_its_context_has_missed_a_compaction() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    written(cluster.request(owners[0], compacting("k", "", 5)));
    let seen = cluster.found(owners[0], "k").context;
    written(cluster.request(owners[1], remove("k", "", &NONE)));
    assert!(matches!(cluster.get(owners[0], "k"), Reply::Missing(_)));
    written(cluster.request(owners[0], compacting("k", "", 1)));
    assert_eq!(cluster.found(owners[2], "k").value, counter("1"));
    let seen_now = cluster.found(owners[0], "k").context;
    written(cluster.request(owners[0], compacting("k", "", 1)));
    for context in [seen, seen_now] {
        assert_eq!(failed(cluster.request(owners[1], remove("k", "", &context))).kind, FailureKind::TooManySiblings);
    }
    assert_eq!(cluster.found(owners[2], "k").value, counter("2"));
}

#[test]
fn delete_with_a_context_leaves_exactly_the_later_increments() {
    let mut cluster = TestCluster::new(3);
    for (key, path, deleted_path) in [("root", "", ""), ("field", "n", "n"), ("document", "n", "")] {
        written(cluster.request(0, increment(key, path, 100)));
        let seen = cluster.found(0, key).context;
        for node in 0..3 {
            written(cluster.request(node, increment(key, path, 1)));
        }

        written(cluster.request(1, remove(key, deleted_path, &seen)));
        let Reply::Found(found) = cluster.request(2, get(key, path)) else { panic!("expected a value") };
        assert_eq!(found.value, counter("3"), "{key}");
    }
}

#[test]
fn an_owner_that_has_missed_a_counter_also_refuses_a_context_from_before_its_compaction() {
    let mut cluster = TestCluster::new(3);
    cluster.filter = Box::new(|to, message| to != 2 || !message.is_write());
    let seen = written(cluster.request(0, increment("k", "", 100))).context;
    for _ in 0..AMOUNTS_KEPT {
        written(cluster.request(0, increment("k", "", 1)));
    }

    cluster.filter = Box::new(|_, _| true);
    assert_eq!(failed(cluster.request(2, remove("k", "", &seen))).kind, FailureKind::TooManySiblings);
}

#[test]
fn only_the_delete_of_a_counter_waits_for_every_owner() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "value", "1", &NONE);
    written(cluster.request(0, increment("on disk", "", 1)));
    let members = Vec::from_iter((0..1_000).map(|number| format!(r#""member {number}":1"#)));
    cluster.put(0, "collection", &format!("{{{}}}", members.join(",")), &NONE);
    written(cluster.request(0, increment("collection", "n", 1)));
    restart(&mut cluster, 0);
    cluster.wait(5_000);

    cluster.filter = Box::new(|to, message| to != 0 || !message.is_write());
    written(cluster.request(1, increment("not received", "", 1)));

    cluster.filter = Box::new(|to, message| to != 2 || !message.is_write());
    for (key, waits) in [("not received", true), ("on disk", true), ("collection", true), ("value", false)] {
        let began_ms = cluster.now.monotonic_ms;
        written(cluster.request(0, remove(key, "", &NONE)));
        assert_eq!(cluster.now.monotonic_ms >= began_ms + DELETE_LINGER_MS, waits, "{key}");
    }
}

#[test]
fn fallback_nodes_accept_increments_without_compacting() {
    let mut cluster = TestCluster::new(6);
    let order = cluster.owners("k");
    written(cluster.request(order[0], compacting("k", "", 1)));
    order[..3].iter().for_each(|node| cluster.kill(*node));
    cluster.wait(10_000);
    for _ in 0..3 {
        let receipt = written(cluster.request(order[3], compacting("k", "", 10)));
        assert!(receipt.covered.is_empty() && !receipt.stood_in.is_empty());
    }
    cluster.now.wall_ms += 2_000;
    for node in &order[..3] {
        cluster.start(*node);
        cluster.connect(*node);
    }
    cluster.wait(20_000);
    assert_eq!(cluster.found(order[0], "k").value, counter("31"));
    assert_eq!(value_at_each_owner(&mut cluster, "k"), vec![counter("31"); 3]);
}

#[test]
fn counter_expires_as_a_whole_and_restarts_from_zero() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    for node in owners.iter().take(3) {
        written(cluster.request(*node, increment("k", "", 1)));
    }
    let expiry_ms = cluster.now.wall_ms + 5_000;
    written(cluster.request(owners[1], Request::from(Expire::of(bytes("k"), expiry_ms))));
    written(cluster.request(owners[0], increment("k", "", 1)));
    let found = cluster.found(owners[2], "k");
    assert_eq!((found.value, found.expiry_ms), (counter("4"), expiry_ms), "an increment keeps the TTL");
    cluster.wait(5_000);
    assert!(matches!(cluster.get(owners[2], "k"), Reply::Missing(_)));
    written(cluster.request(owners[0], increment("k", "", 7)));
    let found = cluster.found(owners[1], "k");
    assert_eq!((found.value, found.expiry_ms), (counter("7"), 0));
    let later = cluster.now.wall_ms + 900_000;
    written(cluster.request(owners[1], Request::from(Expire::of(bytes("k"), later))));
    assert_eq!(cluster.found(owners[0], "k").value, counter("7"), "a new TTL does not resurrect expired amounts");
    written(cluster.request(owners[2], Request::from(Expire::of(bytes("k"), 0))));
    assert_eq!(cluster.found(owners[0], "k").expiry_ms, 0);
    cluster.wait(EXPIRY_GRACE_MS + 3_000);
    assert_eq!(cluster.found(owners[0], "k").value, counter("7"));
    assert_eq!(cluster.found(owners[0], "k").dots.len(), 2, "only the last amount and its deadline are left");
}

#[test]
fn increment_with_a_ttl_sets_the_counter_ttl() {
    let mut cluster = TestCluster::new(3);
    let node = cluster.owners("k")[0];
    written(cluster.request(node, increment("k", "n", 1)));
    for _ in 0..3 {
        let Request::Write(update) = increment("k", "n", 1) else { unreachable!() };
        written(cluster.request(node, Request::Write(PlainWrite { expiry: WriteExpiry::decode(5_000), ..update })));
        cluster.wait(1_000);
    }
    let found = cluster.found(node, "k");
    assert_eq!((found.value, found.expiry_ms), (json(r#"{"n":4}"#), cluster.now.wall_ms + 4_000));
    cluster.wait(4_000);
    assert!(matches!(cluster.get(node, "k"), Reply::Missing(_)));
    cluster.wait(EXPIRY_GRACE_MS + 3_000);
    assert!((0..3).all(|node| cluster.peer(node).store().keys() == 0));
}

#[test]
fn an_increment_during_a_delete_does_not_carry_the_old_total_over() {
    let mut cluster = TestCluster::new(3);
    let increment = |amount| compacting("k", "", amount);
    written(cluster.request(0, increment(1_000)));
    submit_batch(&mut cluster, 0, [remove("k", "", &NONE), increment(1)]);
    assert_eq!(cluster.found(1, "k").value, Some(Value::Counter(bytes("1"))));
}

#[test]
fn an_owner_that_missed_a_change_of_the_ttl_does_not_reclaim_the_counter() {
    // The second key is a large collection.
    for fields in [1, 600] {
        let mut cluster = TestCluster::new(3);
        let paths = || (0..fields).map(|field| format!("field{field}"));
        paths().for_each(|path| drop(written(cluster.request(0, increment("k", &path, 7)))));
        cluster.put(0, "text", "1", &Bytes::new());
        let (before, expiry_ms) = (cluster.found(0, "k").value, cluster.now.wall_ms + 5_000);
        for key in ["k", "text"] {
            written(cluster.request(0, Request::from(Expire::of(bytes(key), expiry_ms))));
        }
        cluster.filter = Box::new(|to, message| to != 2 || !matches!(message, PeerMessage::Exchange(_)) && !message.is_write());
        written(cluster.request(0, Request::from(Expire::of(bytes("k"), 0))));
        cluster.wait(EXPIRY_GRACE_MS + 10_000);
        assert_eq!(cluster.peer(2).store().keys(), 2, "nothing is reclaimed without a pull");
        cluster.filter = Box::new(|_, _| true);
        cluster.wait(2 * EXPIRY_GRACE_MS);
        assert_eq!((cluster.found(2, "k").value, cluster.peer(2).store().keys()), (before, 1));
    }
}

#[test]
fn expired_counters_are_reclaimed_on_time_while_an_owner_is_down() {
    let mut cluster = TestCluster::new(3);
    cluster.kill(2);
    for number in 0..20 {
        let Request::Write(update) = increment(&format!("k{number}"), "", 1) else { unreachable!() };
        written(cluster.request(0, Request::Write(PlainWrite { expiry: WriteExpiry::decode(5_000), ..update })));
    }
    cluster.wait(EXPIRY_GRACE_MS + 6_000);
    assert_eq!([0, 1].map(|node| cluster.peer(node).store().keys()), [0, 0]);
}

#[test]
fn a_sample_has_no_context_if_any_part_is_a_counter() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", r#"{"name":"a"}"#, &Bytes::new());
    for has_context in [true, false] {
        let reply = cluster.request(0, get("k", &crate::vclock::Selection::sample_path([])));
        assert!(matches!(&reply, Reply::Found(found) if found.context.is_empty() != has_context), "{reply:?}");
        written(cluster.request(0, increment("k", "visits", 1)));
    }
}

#[test]
fn a_put_replaces_a_counter_without_reading_its_record() {
    let cluster = &mut TestCluster::new(3);
    written(cluster.request(0, increment("k", "", 1)));
    let decoded = |cluster: &TestCluster| [0, 1, 2].map(|node| cluster.peer(node).store().work().decoded_versions);
    let before = decoded(cluster);

    cluster.put(0, "k", "7", &Bytes::new());
    assert_eq!(decoded(cluster), before);
    assert_eq!(value_at_each_owner(cluster, "k"), [json("7"), json("7"), json("7")]);
}
