use super::*;
use crate::message::{Attempt, Change, FailureKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Writes other keys at a peer until its disk is full.
fn fill(cluster: &mut TestCluster, node: usize) {
    cluster.machines[node].disk.set_full(true);
    let large = format!("\"{}\"", "x".repeat(20_000));
    for n in 0..100 {
        if cluster.peer(node).store().is_full() {
            return;
        }
        cluster.put(node, &format!("other{n}"), &large, &NONE);
    }
    panic!("the disk never filled up");
}

fn free_space(cluster: &mut TestCluster, node: usize) {
    cluster.machines[node].disk.set_full(false);
    cluster.wait(2_000);
    assert!(!cluster.peer(node).store().is_full());
}

fn attempt(cluster: &TestCluster, node: usize) -> Attempt {
    Attempt { member: cluster.id(node), generation: cluster.peer(node).identity().generation }
}

/// Write 1 of session 1. For a retry, `first` is the peer that received the first attempt.
fn write_one(first: Option<Attempt>) -> Request {
    let Request::Write(write) = put("k", "1", &NONE) else { unreachable!() };
    Request::Write(PlainWrite { retry: Some(Retry { session: 1, number: 1, first }), ..write })
}

#[test]
fn write_forwarded_by_a_full_owner_is_deduplicated_through_any_peer() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let (full, other) = (owners[0], owners[1]);
    fill(&mut cluster, full);
    let actor = cluster.peer(full).identity().actor;
    let dots = written(cluster.request(full, write_one(None))).dots;
    assert!(dots.iter().all(|dot| dot.actor != actor), "the request was forwarded");
    let first = Some(attempt(&cluster, full));
    for is_full in [true, false] {
        if !is_full {
            free_space(&mut cluster, full);
        }
        for node in [full, other, owners[2]] {
            assert_eq!(written(cluster.request(node, write_one(first))).dots, dots, "at {node}, full: {is_full}");
        }
    }
}

#[test]
fn first_attempt_is_not_forwarded_while_its_retry_waits_for_a_read() {
    let mut cluster = TestCluster::new(3);
    let owner = cluster.owners("k")[0];
    cluster.put(owner, "k", r#"{"a":1}"#, &NONE);
    let patch = |first| {
        let Request::Write(write) = write_one(first) else { unreachable!() };
        Request::Write(PlainWrite { change: Change::Set { path: "b".into(), json: "2".into() }, ..write })
    };

    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Fetch(_) | PeerMessage::Confirm(_)));
    let retry = cluster.begin(owner, patch(Some(attempt(&cluster, owner))));
    fill(&mut cluster, owner);
    assert!(!cluster.replies.contains_key(&retry), "the retry waits for its read");

    cluster.filter = Box::new(|_, _| true);
    assert_eq!(failed(cluster.request(owner, patch(None))).kind, FailureKind::Unknown);
}

#[test]
fn retry_stays_with_its_coordinator_after_the_disk_fills() {
    let mut cluster = TestCluster::new(3);
    let full = cluster.owners("k")[0];
    let dots = written(cluster.request(full, write_one(None))).dots;
    fill(&mut cluster, full);
    // `None` is the first attempt arriving again, after its retry.
    for first in [Some(attempt(&cluster, full)), None] {
        assert_eq!(written(cluster.request(full, write_one(first))).dots, dots);
    }
    free_space(&mut cluster, full);
    assert_eq!(written(cluster.request(full, write_one(None))).dots, dots);
}

/// Each owner forwards to the other, which rejects the write. The forwarding record is then dropped, so retries cannot loop.
#[test]
fn two_full_owners_reject_a_write_without_looping_and_later_apply_it_once() {
    let mut cluster = TestCluster::new(3);
    for node in [0, 1] {
        fill(&mut cluster, node);
    }
    cluster.kill(2);
    for node in [0, 1, 0] {
        assert!(failed(cluster.request(node, write_one(None))).message.contains("is full"));
    }
    let forwards = Arc::new(AtomicUsize::new(0));
    let count = forwards.clone();
    cluster.filter = Box::new(move |_, message| {
        count.fetch_add(usize::from(message.is_forwarded_request()), Ordering::Relaxed);
        true
    });
    for (node, first) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let first = Some(attempt(&cluster, first));
        assert!(failed(cluster.request(node, write_one(first))).message.contains("is full"), "{node}");
    }
    assert_eq!(forwards.load(Ordering::Relaxed), 2, "each retry was forwarded to its original coordinator");
    free_space(&mut cluster, 0);
    free_space(&mut cluster, 1);
    let (first, again) = (write_one(None), write_one(Some(attempt(&cluster, 0))));
    let dots = written(cluster.request(0, first)).dots;
    assert_eq!(written(cluster.request(1, again)).dots, dots);
}

#[test]
fn full_disks_accept_only_deletes() {
    let mut cluster = TestCluster::new(3);
    written(cluster.request(0, put("k", "1", &NONE)));
    cluster.machines.iter().for_each(|machine| machine.disk.set_full(true));
    fill(&mut cluster, 0);
    assert!((0..3).all(|node| cluster.peer(node).store().is_full()), "all replicas filled up together");
    assert!(failed(cluster.request(0, put("k", "2", &NONE))).message.contains("is full"));
    assert!(cluster.peer(0).status(cluster.now).member.alarms[0].contains("is full"));
    written(cluster.request(0, remove("k", "", &NONE)));
    assert!((0..3).all(|node| !holds(&mut cluster, node, "k")));
}

#[test]
fn write_fails_fast_when_most_owners_are_full() {
    let mut cluster = TestCluster::new(3);
    [0, 1].iter().for_each(|node| fill(&mut cluster, *node));
    let started_ms = cluster.now.monotonic_ms;
    let failure = failed(cluster.request(2, put("k", "1", &NONE)));
    assert!(failure.kind == FailureKind::Unknown && failure.message.contains("is full"), "{failure:?}");
    assert!(cluster.now.monotonic_ms - started_ms < 1_000);
    free_space(&mut cluster, 0);
    written(cluster.request(2, put("k", "1", &NONE)));
}

fn holds(cluster: &mut TestCluster, node: usize, key: &str) -> bool {
    let partition = cluster.peer(node).env.cluster.partition_of(key.as_bytes());
    let peer = cluster.machines[node].peer.as_mut().expect("the peer is up");
    peer.replica.store_mut().read_dots(partition, key.as_bytes()).is_ok_and(|held| !held.0.live().is_empty())
}

#[test]
fn retry_fails_while_the_forwarding_target_is_unreachable() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let full = owners[0];
    fill(&mut cluster, full);
    // The write reaches only its coordinator, which then crashes.
    cluster.filter = Box::new(|_, message| !message.is_write());
    cluster.begin(full, write_one(None));
    cluster.filter = Box::new(|_, _| true);
    let holder = (1..3).find(|n| holds(&mut cluster, owners[*n], "k")).expect("one of them coordinates it");
    let first = Some(attempt(&cluster, full));
    cluster.kill(owners[holder]);
    let failure = failed(cluster.request(full, write_one(first)));
    assert!(failure.message.contains("is unreachable"), "{}", failure.message);
}

#[test]
fn wal_waiting_for_disk_space_does_not_busy_loop() {
    let mut cluster = TestCluster::with_sync(3, SyncMode::Interval(50));
    let full = cluster.owners("k")[0];
    fill(&mut cluster, full);
    // Write more than the remaining segments can hold.
    let large = format!("\"{}\"", "y".repeat(40_000));
    (0..5).for_each(|n| drop(cluster.put(full, &format!("more{n}"), &large, &NONE)));
    assert!(cluster.peer(full).store().pending_bytes() > 0);
    cluster.wait(5_000);
    let next = cluster.peer(full).next_wake().expect("a disk retry is scheduled");
    assert!(next > cluster.now.monotonic_ms, "the timer fires in a busy loop");
    free_space(&mut cluster, full);
    assert_eq!(cluster.peer(full).store().pending_bytes(), 0);
}

#[test]
fn fallback_node_with_a_full_disk_still_delivers_hints() {
    let mut cluster = TestCluster::new(4);
    let owners = cluster.owners("k");
    let (down, fallback) = (owners[2], owners[3]);
    cluster.kill(down);
    let Request::Write(write) = put("k", "1", &NONE) else { unreachable!() };
    written(cluster.request(owners[0], Request::Write(PlainWrite { w: Quorum::All, ..write })));
    fill(&mut cluster, fallback);
    assert!(cluster.peer(fallback).store().hints() > 0);
    cluster.start(down);
    cluster.connect(down);
    cluster.wait(20_000);
    let store = cluster.peer(fallback).store();
    assert!(store.is_full() && store.hints() == 0, "hints use space too");
}

#[test]
fn shutdown_on_a_full_disk_finishes_once_space_returns_despite_a_frozen_wall_clock() {
    let mut cluster = TestCluster::new(3);
    let full = cluster.owners("k")[0];
    fill(&mut cluster, full);
    let peer = cluster.machines[full].peer.as_mut().expect("the peer is up");
    peer.stop();
    let next = peer.next_wake().expect("a disk retry is scheduled");
    assert!(next > cluster.now.monotonic_ms && !cluster.peer(full).is_drained());
    cluster.machines[full].disk.set_full(false);
    cluster.now = Now { monotonic_ms: next, ..cluster.now };
    cluster.step(full, Event::Wake);
    cluster.run();
    assert!(cluster.peer(full).is_drained());
}
