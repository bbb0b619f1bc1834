//! Expired values are hidden immediately and dropped a minute later, without conflicts between replicas.

use super::*;
use crate::limits::EXPIRY_GRACE_MS;
use crate::message::FailureKind;

const NONE: Bytes = Bytes::new();

fn set_with_ttl(key: &str, path: &str, json: &str, ttl_ms: u64) -> Request {
    match set(key, path, json, &NONE) {
        Request::Write(update) => Request::Write(PlainWrite { expiry: WriteExpiry::decode(ttl_ms), ..update }),
        other => other,
    }
}

fn listed(cluster: &mut TestCluster) -> Vec<Bytes> {
    let list = List { prefix: NONE, after: NONE, limit: 100, r: Quorum::Default, deadline_ms: 0 };
    match cluster.request(0, Request::from(list)) {
        Reply::Listed(listed) => listed.keys,
        other => panic!("{other:?}"),
    }
}

fn keys(cluster: &TestCluster) -> Vec<u64> {
    (0..cluster.machines.len()).map(|node| cluster.peer(node).store().keys()).collect()
}

#[test]
fn an_absolute_expiry_is_exact_and_bounded() {
    use crate::message::TTL_ABSOLUTE;
    let mut cluster = TestCluster::new(5);
    let time = cluster.now.wall_ms + 5_000;
    for node in 0..5 {
        written(cluster.request(node, put_with_ttl("k", "1", TTL_ABSOLUTE | time)));
        assert!(matches!(cluster.get(0, "k"), Reply::Found(found) if found.expiry_ms == time));
        cluster.wait(10);
    }
    let increment = Request::from(Update { ttl_ms: TTL_ABSOLUTE | time, ..Update::increment(bytes("n"), "", 1) });
    for request in [put_with_ttl("k", "1", TTL_ABSOLUTE), put_with_ttl("k", "1", u64::MAX - 1), increment] {
        assert!(matches!(cluster.request(0, request), Reply::Failed(failure) if failure.kind == FailureKind::BadRequest));
    }
}

#[test]
fn an_expiry_in_the_past_ends_a_counter() {
    let mut cluster = TestCluster::new(3);
    for node in 0..3 {
        written(cluster.request(node, Request::from(Update::increment(bytes("n"), "", 1))));
    }
    written(cluster.request(0, Request::from(crate::message::Expire::of(bytes("n"), 1))));
    assert!((0..3).all(|node| matches!(cluster.get(node, "n"), Reply::Missing(_))));
}

#[test]
fn a_key_whose_ttl_changes_is_dropped_by_its_last_one() {
    let mut cluster = TestCluster::new(3);
    for (key, ttl_ms) in [("longer", 1_000), ("longer", 100_000), ("shorter", 500_000), ("shorter", 2_000)] {
        written(cluster.request(0, put_with_ttl(key, "1", ttl_ms)));
    }
    let expiry_ms = cluster.found(0, "shorter").expiry_ms;
    assert_eq!(cluster.peer(0).store().next_expiry(), Some(expiry_ms));
    cluster.wait(EXPIRY_GRACE_MS + 5_000);
    assert_eq!((keys(&cluster), listed(&mut cluster)), (vec![1; 3], vec![bytes("longer")]));
    cluster.wait(100_000);
    assert_eq!(keys(&cluster), [0; 3]);
}

#[test]
fn expired_value_is_hidden_immediately_and_dropped_a_minute_later() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, put_with_ttl("short", "1", 5_000)));
    written(cluster.request(0, put("long", "2", &NONE)));
    assert_eq!(listed(&mut cluster), [bytes("long"), bytes("short")]);
    assert!(matches!(cluster.get(1, "short"), Reply::Found(_)));
    cluster.wait(5_000);
    assert!(matches!(cluster.get(1, "short"), Reply::Missing(_)));
    assert_eq!(listed(&mut cluster), [bytes("long")]);
    assert_eq!(keys(&cluster), [2, 2, 2], "hidden, and kept a while for replicas whose clocks are behind");
    cluster.wait(EXPIRY_GRACE_MS + 2_000);
    assert_eq!(keys(&cluster), [1, 1, 1]);
    assert!((0..3).all(|node| cluster.peer(node).store().contexts() == 0), "a dropped value costs nothing");
    cluster.machines.iter_mut().for_each(|machine| machine.peer = None);
    (0..3).for_each(|node| cluster.start(node));
    (0..3).for_each(|node| cluster.connect(node));
    assert_eq!(keys(&cluster), [1, 1, 1], "a restart does not resurrect the value");
    assert!(matches!(cluster.get(1, "short"), Reply::Missing(_)));
}

#[test]
fn expiry_survives_a_restart() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, put_with_ttl("plain", "1", 5_000)));
    written(cluster.request(0, put("doc", r#"{"a":1}"#, &NONE)));
    written(cluster.request(0, set_with_ttl("doc", "b", "2", 5_000)));
    cluster.machines.iter_mut().for_each(|machine| machine.peer = None);
    (0..3).for_each(|node| cluster.start(node));
    (0..3).for_each(|node| cluster.connect(node));
    assert_eq!(cluster.found(0, "doc").dots.len(), 2);
    cluster.wait(EXPIRY_GRACE_MS + 7_000);
    assert_eq!(keys(&cluster), [1, 1, 1]);
    assert_eq!(cluster.found(0, "doc").dots.len(), 1, "the leaf has gone, the rest of the document stays");
    assert!((0..3).all(|node| cluster.peer(node).store().next_expiry().is_none()));
}

#[test]
fn write_without_a_ttl_clears_the_old_ttl() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, put_with_ttl("key", "1", 5_000)));
    written(cluster.request(0, put("key", "2", &NONE)));
    cluster.wait(EXPIRY_GRACE_MS + 7_000);
    assert!(matches!(cluster.get(0, "key"), Reply::Found(_)));
}

#[test]
fn returning_replica_does_not_resurrect_an_expired_value() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, put_with_ttl("key", "1", 5_000)));
    let owner = cluster.owners("key")[0];
    cluster.machines[owner].peer = None;
    cluster.wait(EXPIRY_GRACE_MS + 7_000);
    cluster.start(owner);
    cluster.connect(owner);
    for node in 0..3 {
        assert!(matches!(cluster.get(node, "key"), Reply::Missing(_)));
    }
    cluster.wait(3_000);
    assert_eq!(keys(&cluster), [0, 0, 0]);
}

#[test]
fn peer_with_a_jumped_or_unverified_clock_reclaims_nothing_early() {
    const YEARS_MS: u64 = 10 * 365 * 24 * 3_600 * 1_000;
    let mut cluster = TestCluster::new(3);
    cluster.wait(5_000);
    written(cluster.request(0, put_with_ttl("key", "1", 600_000)));
    let owner = cluster.owners("key")[0];
    let correct = cluster.now;
    let later = |elapsed_ms, wall_ms| Now { monotonic_ms: correct.monotonic_ms + elapsed_ms, wall_ms };
    cluster.now = later(1_500, correct.wall_ms + YEARS_MS);
    cluster.step(owner, Event::Wake);
    assert_eq!(cluster.peer(owner).store().keys(), 1, "a clock jump reclaims nothing");
    cluster.machines[owner].peer = None;
    cluster.start(owner);
    for elapsed_ms in [3_000, 5_000, 70_000] {
        cluster.now = later(elapsed_ms, correct.wall_ms + YEARS_MS + elapsed_ms);
        cluster.step(owner, Event::Wake);
        assert_eq!(cluster.peer(owner).store().keys(), 1, "no handshake since startup");
    }
    cluster.now = later(70_000, correct.wall_ms + 70_000);
    cluster.connect(owner);
    cluster.wait(600_000 + EXPIRY_GRACE_MS);
    assert_eq!(keys(&cluster), [0, 0, 0], "expired keys are reclaimed once the clock is correct");
}

#[test]
fn reclaiming_resumes_within_a_minute_of_a_clock_correction() {
    let mut cluster = TestCluster::new(1);
    cluster.now.wall_ms -= 1_000_000_000;
    cluster.wait(2_000);
    cluster.now.wall_ms += 1_000_000_000;
    written(cluster.request(0, put_with_ttl("key", "1", 5_000)));
    assert!(cluster.peer(0).next_wake().is_some_and(|due_ms| due_ms <= cluster.now.monotonic_ms + 60_000));
    cluster.wait(2 * EXPIRY_GRACE_MS + 5_000);
    assert_eq!(keys(&cluster), [0]);
}

#[test]
fn excessive_ttl_is_rejected() {
    let mut cluster = TestCluster::new(3);
    assert_eq!(failed(cluster.request(0, put_with_ttl("key", "1", u64::MAX - 1))).kind, FailureKind::BadRequest);
}

/// Wakes each peer exactly when it asks, as the server does.
fn run_timers(cluster: &mut TestCluster, ms: u64) {
    let end_ms = cluster.now.monotonic_ms + ms;
    while let Some((due_ms, node)) =
        (0..cluster.machines.len()).filter_map(|node| Some((cluster.peer(node).next_wake()?, node))).min()
        && due_ms <= end_ms
    {
        let elapsed = due_ms.saturating_sub(cluster.now.monotonic_ms);
        cluster.now = Now { monotonic_ms: cluster.now.monotonic_ms + elapsed, wall_ms: cluster.now.wall_ms + elapsed };
        cluster.step(node, Event::Wake);
        cluster.run();
    }
}

#[test]
fn a_backlog_of_expired_keys_is_reclaimed_right_after_the_grace_period() {
    for (sync, value) in [(SyncMode::Never, "1"), (SyncMode::Always, r#"{"a":1,"b":2}"#)] {
        let mut cluster = TestCluster::with_sync(1, sync);
        for n in 0..10_000 {
            written(cluster.request(0, put_with_ttl(&format!("k{n}"), value, 1_000)));
        }
        run_timers(&mut cluster, EXPIRY_GRACE_MS);
        assert_eq!((keys(&cluster), cluster.peer(0).store().expiring_keys()), (vec![10_000], 10_000));
        let bytes_before = cluster.peer(0).store().trie_bytes();
        // The TTL, and the period of a partition with 1,250 keys.
        run_timers(&mut cluster, 4_000);
        assert_eq!((keys(&cluster), cluster.peer(0).store().expiring_keys()), (vec![0], 0), "{value}");
        assert_eq!(cluster.peer(0).expired_keys(), 10_000, "{value}");
        assert!(cluster.peer(0).store().trie_bytes() < bytes_before / 10);
    }
}

#[test]
fn reclaiming_advances_with_requests_when_no_timer_fires() {
    let mut cluster = TestCluster::with_sync(1, SyncMode::Never);
    for n in 0..5_000 {
        written(cluster.request(0, put_with_ttl(&format!("{{k}}{n}"), "1", 1_000)));
    }
    cluster.wait(EXPIRY_GRACE_MS);
    while keys(&cluster) == [5_000] {
        cluster.wait(50);
    }
    for _ in 0..20 {
        cluster.put(0, "live", "1", &NONE);
    }
    assert_eq!(keys(&cluster), [1]);
}

/// The manifest of a large object is a typed value, and its chunks stay for as long as it does.
#[test]
fn an_expired_value_stays_to_hide_an_older_sibling_unless_it_is_typed() {
    for (content_type, versions_left) in [("", 2), ("text/plain", 1)] {
        let mut cluster = TestCluster::new(1);
        let stale = cluster.put(0, "k", "1", &NONE).context;
        cluster.put(0, "k", "2", &stale);
        let Request::Write(sibling) = put("k", "3", &stale) else { unreachable!() };
        let body = Body::of_type(content_type, bytes("3")).unwrap();
        written(cluster.request(
            0,
            Request::Write(PlainWrite { change: crate::message::Change::Put(body), expiry: WriteExpiry::After(1_000), ..sibling }),
        ));

        cluster.wait(EXPIRY_GRACE_MS + 5_000);
        let partition = cluster.peer(0).env.cluster.partition_of(b"k");
        let (entry, _) = cluster.peer_mut(0).replica.store_mut().read(partition, b"k").unwrap();
        assert_eq!(entry.live().len(), versions_left, "{content_type}");
    }
}

#[test]
fn a_ttl_of_centuries_is_kept() {
    let ttl_ms = 9_999_999_999_000;
    let mut cluster = TestCluster::new(3);
    let expiry_ms = cluster.now.wall_ms + ttl_ms;
    written(cluster.request(0, put_with_ttl("k", "1", ttl_ms)));
    assert_eq!(cluster.found(1, "k").expiry_ms, expiry_ms);
}
