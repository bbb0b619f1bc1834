//! Counters and tables after months of uptime.

use super::*;
use crate::limits::{DOTS_LEFT_FORCED_RESTART, DOTS_LEFT_RESTART};
use crate::message::FailureKind;

fn cluster_that_may_restart() -> TestCluster {
    TestCluster { restarts: Some(Vec::new()), ..TestCluster::new(3) }
}

#[test]
fn operation_ids_continue_past_32_bits_and_avoid_those_of_the_next_generation() {
    let mut cluster = cluster_that_may_restart();
    cluster.put(0, "k", "1", &NONE);
    let first = cluster.peer(0).upcoming_operation().0;
    cluster.peer_mut(0).fast_forward(3);
    for _ in 0..200 {
        assert_eq!(cluster.found(0, "k").value, json("1"));
    }
    let last = cluster.peer(0).upcoming_operation().0;
    assert!(last - first > 1 << 32);
    cluster.kill(0);
    cluster.start(0);
    assert!(cluster.peer(0).upcoming_operation().0.abs_diff(last) > 1 << 56);
}

#[test]
fn a_peer_low_on_dots_keeps_writing_and_restarts_once_all_members_are_up() {
    let mut cluster = cluster_that_may_restart();
    cluster.kill(2);
    cluster.peer_mut(0).fast_forward(DOTS_LEFT_RESTART / 2);
    cluster.put(0, "k", "1", &NONE);
    cluster.wait(2_000);
    assert_eq!(cluster.restarts, Some(vec![]), "a restart now would cost the quorum");
    cluster.start(2);
    cluster.connect(2);
    cluster.wait(2_000);
    assert_eq!(cluster.restarts, Some(vec![0]));
}

#[test]
fn a_peer_almost_out_of_dots_restarts_even_with_a_member_down() {
    let mut cluster = cluster_that_may_restart();
    cluster.kill(2);
    cluster.peer_mut(0).fast_forward(DOTS_LEFT_FORCED_RESTART - 1);
    cluster.wait(2_000);
    assert_eq!(cluster.restarts, Some(vec![0]));
}

#[test]
fn a_peer_out_of_dots_refuses_writes_until_it_has_restarted() {
    let mut cluster = cluster_that_may_restart();
    cluster.peer_mut(0).fast_forward(1);
    assert_eq!(failed(cluster.request(0, put("k", r#"{"a":1,"b":2}"#, &NONE))).kind, FailureKind::Unavailable);
    let last = cluster.put(0, "k", "1", &NONE).dots[0];
    assert_eq!(last.generation(), cluster.peer(0).store().generation());
    let Request::Write(plain) = put("k", "", &NONE) else { unreachable!() };
    let plain = PlainWrite { change: crate::message::Change::Put(Body::Bytes(bytes("v"))), wants_context: false, ..plain };
    assert_eq!(failed(cluster.request(0, Request::Write(plain))).kind, FailureKind::Unavailable);
    assert_eq!(cluster.found(0, "k").value, json("1"));
    written(cluster.request(0, remove("k", "", &NONE)));

    cluster.kill(0);
    cluster.start(0);
    cluster.connect(0);
    assert!(cluster.put(0, "k", "2", &NONE).dots[0] > last);
    assert_eq!(cluster.found(1, "k").value, json("2"));
}

#[test]
fn a_retry_that_was_evicted_under_load_is_not_applied_twice() {
    let mut cluster = TestCluster::new(1);
    let increment = |key, number, first| {
        Request::from(Update { retry: Some(Retry { session: 7, number, first }), ..Update::increment(bytes(key), "", 1) })
    };
    let first = written(cluster.request(0, increment("k", 0, None))).coordinator;
    for number in 1..=crate::limits::DEDUP_SESSION_ENTRIES_MAX as u64 {
        written(cluster.request(0, increment("other", number, None)));
    }
    assert_eq!(failed(cluster.request(0, increment("k", 0, Some(first)))).kind, FailureKind::Unknown);
    assert_eq!(cluster.found(0, "k").value, Some(Value::Counter(bytes("1"))));
}

#[test]
fn old_alarms_do_not_hide_new_ones() {
    let mut cluster = TestCluster::new(1);
    (0..100).for_each(|n| cluster.peer_mut(0).env.stats.alarm(format!("alarm {n}")));
    let alarms = cluster.peer(0).status(cluster.now).member.alarms;
    assert_eq!((alarms.len(), alarms.last().unwrap().as_str()), (32, "alarm 99"));
}
