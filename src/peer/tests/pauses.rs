//! Peers that are slow or paused, but not down.

use super::*;
use crate::limits::STALE_MS;
use crate::message::forwarding::{ForwardBody, ForwardMessage};
use crate::message::{FailureKind, OperationId};
use crate::peer::cluster::latency::LatencyTracker;

/// Drops all messages to a member.
fn drop_messages_to(cluster: &mut TestCluster, node: usize) {
    cluster.filter = Box::new(move |to, _| to != node);
}

#[test]
fn read_is_hedged_when_an_owner_is_unresponsive() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    cluster.put(owners[0], "k", "1", &NONE);
    for unresponsive in [owners[1], owners[2]] {
        drop_messages_to(&mut cluster, unresponsive);
        let ids: Vec<u64> = (0..20).map(|_| cluster.begin(owners[0], get("k", ""))).collect();
        advance(&mut cluster, 60, &[]);
        assert!(ids.iter().all(|id| matches!(cluster.replies.get(id), Some(Reply::Found(_)))), "hedges precede retransmission");
    }
    let Reply::Status(status) = cluster.request(owners[0], Request::Status) else { panic!("expected a status") };
    assert!(status.member.hedges > 0);
}

#[test]
fn without_hedging_a_read_waits_for_retransmission() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    cluster.machines[owners[0]].peer.as_mut().expect("the peer is up").env.latency = LatencyTracker::new(false);
    drop_messages_to(&mut cluster, owners[1]);
    let ids: Vec<u64> = (0..20).map(|_| cluster.begin(owners[0], get("k", ""))).collect();
    advance(&mut cluster, 60, &[]);
    let answered = ids.iter().filter(|id| cluster.replies.contains_key(id)).count();
    assert!((1..20).contains(&answered), "{answered} did not need the unresponsive owner");
    advance(&mut cluster, 300, &[]);
    assert!(ids.iter().all(|id| cluster.replies.contains_key(id)));
}

#[test]
fn unresponsive_owner_is_avoided_until_it_recovers() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    drop_messages_to(&mut cluster, owners[1]);
    let read = |cluster: &mut TestCluster| (0..20).map(|_| cluster.begin(owners[0], get("k", ""))).count();
    let queried =
        |cluster: &mut TestCluster| cluster.take_sent().iter().filter(|(to, message)| is_fetch(owners[1], *to, message)).count();
    read(&mut cluster);
    advance(&mut cluster, 300, &[]);
    queried(&mut cluster);
    (0..10).for_each(|_| assert_eq!(read(&mut cluster), 20));
    advance(&mut cluster, 100, &[]);
    let while_slow = queried(&mut cluster);
    assert!(while_slow <= 1, "{while_slow} of 200 reads queried it");
    cluster.filter = Box::new(|_, _| true);
    advance(&mut cluster, 1_000, &[]);
    read(&mut cluster);
    advance(&mut cluster, 5, &[]);
    queried(&mut cluster);
    (0..10).for_each(|_| assert_eq!(read(&mut cluster), 20));
    let recovered = queried(&mut cluster);
    assert!(recovered > 50, "{recovered} of 200 reads queried it");
}

fn is_fetch(owner: usize, to: usize, message: &PeerMessage) -> bool {
    owner == to && matches!(message, PeerMessage::Fetch(_) | PeerMessage::Confirm(_))
}

#[test]
fn hedges_stay_within_budget_when_an_owner_is_always_late() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    // The owner responds to each request after 20 ms, so it never counts as unresponsive.
    let mut late = VecDeque::new();
    drop_messages_to(&mut cluster, owners[1]);
    cluster.take_sent();
    let (mut reads, mut queried) = (0, 0);
    for ms in 0..3_000 {
        (reads, _) = (reads + 1, cluster.begin(owners[0], get("k", "")));
        advance(&mut cluster, 1, &[]);
        for (to, message) in cluster.take_sent() {
            queried += usize::from(to != owners[0] && matches!(message, PeerMessage::Fetch(_)));
            if to == owners[1] {
                late.push_back((ms + 20, message));
            }
        }
        let identity = cluster.peer(owners[0]).identity();
        while late.front().is_some_and(|(due, _)| *due <= ms) {
            let (_, message) = late.pop_front().expect("the queue is not empty");
            cluster.filter = Box::new(|_, _| true);
            cluster.step(owners[1], received(identity.member, identity.generation, message));
            cluster.run();
            drop_messages_to(&mut cluster, owners[1]);
        }
    }
    let max = reads + reads / 20 + crate::limits::HEDGE_BURST as usize + 10;
    assert!(queried <= max, "{queried} requests for {reads} reads");
}

#[test]
fn finished_read_leaves_no_hedge_timer() {
    let mut cluster = TestCluster::new(3);
    cluster.put(0, "k", "1", &NONE);
    advance(&mut cluster, 1_000, &[]);
    for node in 0..3 {
        cluster.found(node, "k");
    }
    for node in 0..3 {
        assert_eq!(cluster.peer(node).env.latency.next_wake(), None);
    }
}

/// The targets of the requests forwarded since the last call.
fn forward_targets(cluster: &mut TestCluster) -> Vec<usize> {
    let sent = cluster.take_sent().into_iter();
    sent.filter(|(_, message)| message.is_forwarded_request()).map(|(to, _)| to).collect()
}

#[test]
fn forwarded_read_is_hedged_unless_hedging_is_off() {
    for hedges in [true, false] {
        let mut cluster = TestCluster::new(5);
        let owners = cluster.owners("k");
        cluster.put(owners[0], "k", "1", &NONE);
        cluster.machines[owners[3]].peer.as_mut().expect("the peer is up").env.latency = LatencyTracker::new(hedges);
        drop_messages_to(&mut cluster, owners[0]);
        let ids: Vec<u64> = (0..20).map(|_| cluster.begin(owners[3], get("k", ""))).collect();
        advance(&mut cluster, 60, &[]);
        let answered = ids.iter().filter(|id| matches!(cluster.replies.get(id), Some(Reply::Found(_)))).count();
        assert_eq!(answered, if hedges { 20 } else { 0 });
    }
}

#[test]
fn forwarding_avoids_a_slow_owner_until_it_recovers() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    drop_messages_to(&mut cluster, owners[0]);
    cluster.begin(owners[3], get("k", ""));
    advance(&mut cluster, 300, &[]);
    forward_targets(&mut cluster);
    cluster.put(owners[3], "k", "1", &NONE);
    // Use R = 1: the new coordinator has not detected the slow owner yet and might query it.
    let Request::Read(read) = get("k", "") else { unreachable!() };
    assert!(matches!(cluster.request(owners[3], Request::Read(PlainRead { r: Quorum::Exactly(1), ..read })), Reply::Found(_)));
    assert_eq!(forward_targets(&mut cluster), [owners[1], owners[1]]);
    cluster.filter = Box::new(|_, _| true);
    // The next read probes the slow owner in the background.
    advance(&mut cluster, 1_000, &[]);
    cluster.found(owners[3], "k");
    forward_targets(&mut cluster);
    cluster.put(owners[3], "k", "2", &NONE);
    assert_eq!(forward_targets(&mut cluster), [owners[0]]);
}

#[test]
fn forwarded_read_fails_over_but_a_forwarded_write_does_not() {
    let mut cluster = TestCluster::new(5);
    let owners = cluster.owners("k");
    cluster.put(owners[0], "k", "1", &NONE);
    drop_messages_to(&mut cluster, owners[0]);
    cluster.take_sent();
    let written = cluster.begin(owners[3], put("k", "2", &NONE));
    advance(&mut cluster, 1_000, &[]);
    assert_eq!(forward_targets(&mut cluster), [owners[0]], "a second coordinator would duplicate the write");
    cluster.machines[owners[3]].peer.as_mut().expect("the peer is up").env.latency = LatencyTracker::new(false);
    let read = cluster.begin(owners[3], get("k", ""));
    cluster.kill(owners[0]);
    assert_eq!(failed(cluster.replies.remove(&written).expect("the write fails with its link")).kind, FailureKind::Unknown);
    advance(&mut cluster, 300, &[]);
    assert!(matches!(cluster.replies.get(&read), Some(Reply::Found(_))));
}

#[test]
fn missing_write_acks_mark_an_owner_slow_but_read_repairs_do_not() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let (first, second) = (owners[0], owners[1]);
    let slow = |cluster: &TestCluster| {
        let peer = cluster.peer(first);
        let ranked = peer.env.health().classify(peer.env.cluster.owners_of(peer.env.cluster.partition_of(b"k")));
        ranked
            .into_iter()
            .filter(|(_, responsiveness)| *responsiveness == crate::coordinator::Responsiveness::Slow)
            .map(|(owner, _)| owner)
            .collect::<Vec<_>>()
    };
    cluster.filter = Box::new(move |to, message| to != second || !message.is_write());
    cluster.put(first, "k", "1", &NONE);
    advance(&mut cluster, 300, &[]);
    assert_eq!(slow(&cluster), [cluster.id(second)]);
    cluster.filter = Box::new(|_, _| true);
    cluster.put(first, "k2", "1", &NONE);
    assert_eq!(slow(&cluster), []);
    cluster.take_sent();
    (0..20).for_each(|_| _ = cluster.found(first, "k"));
    let is_repair = |(to, message): &(usize, PeerMessage)| *to == second && message.is_write();
    assert_eq!(cluster.take_sent().iter().filter(|sent| is_repair(sent)).count(), 1);
    advance(&mut cluster, 300, &[]);
    assert_eq!(slow(&cluster), []);
}

#[test]
fn operation_that_expires_during_a_pause_times_out_despite_queued_acks() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let first = owners[0];
    cluster.filter = Box::new(move |to, message| to != first || !matches!(message, PeerMessage::Applied(_)));
    cluster.take_sent();
    let id = cluster.begin(first, put("k", "1", &NONE));
    assert!(cluster.replies.is_empty());
    cluster.filter = Box::new(|_, _| true);
    // The coordinator is paused while the acks wait in its socket buffer.
    cluster.now = Now { monotonic_ms: cluster.now.monotonic_ms + 10_000, wall_ms: cluster.now.wall_ms + 10_000 };
    let other = cluster.peer(owners[1]).identity();
    let acks = cluster.take_sent().into_iter().filter(|(to, message)| *to == first && matches!(message, PeerMessage::Applied(_)));
    for (_, message) in acks {
        cluster.step(first, received(other.member, other.generation, message));
    }
    cluster.run();
    assert_eq!(failed(cluster.replies.remove(&id).expect("the write times out immediately")).kind, FailureKind::Unknown);
    assert_eq!(cluster.found(first, "k").value, json("1"), "the peer keeps running");
}

#[test]
fn short_pause_fails_no_operation() {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    cluster.filter = Box::new(|_, message| !matches!(message, PeerMessage::Applied(_)));
    let id = cluster.begin(owners[0], put("k", "1", &NONE));
    cluster.filter = Box::new(|_, _| true);
    cluster.now = Now { monotonic_ms: cluster.now.monotonic_ms + 3_000, wall_ms: cluster.now.wall_ms + 3_000 };
    cluster.wait(600);
    written(cluster.replies.remove(&id).expect("the write was resent and acknowledged in time"));
}

/// Delivers a forwarded put to a peer after a pause of `pause_ms`, and returns the cluster and the peer's outputs.
fn forward_to_paused_peer(pause_ms: u64) -> (TestCluster, Vec<Effect>) {
    let mut cluster = TestCluster::new(3);
    let owners = cluster.owners("k");
    let (from, to) = (cluster.peer(owners[1]).identity(), owners[0]);
    let forward = ForwardMessage::new(OperationId(5), ForwardBody::Request(put("k", "1", &NONE), None));
    cluster.now = Now { monotonic_ms: cluster.now.monotonic_ms + pause_ms, wall_ms: cluster.now.wall_ms + pause_ms };
    let (mut outbox, now) = (Vec::new(), cluster.now);
    let peer = cluster.machines[to].peer.as_mut().expect("the peer is up");
    step(peer, now, received(from.member, from.generation, forward.into()), &mut outbox);
    (cluster, outbox)
}

#[test]
fn very_long_pause_drops_the_backlog_and_closes_all_connections() {
    let answers =
        |outbox: &[Effect]| outbox.iter().any(|effect| matches!(effect, Effect::Send { message: PeerMessage::Forwarding(_), .. }));
    let hangs_up = |outbox: &[Effect]| outbox.iter().any(|effect| matches!(effect, Effect::DisconnectAll));
    let (_, outbox) = forward_to_paused_peer(STALE_MS - 10_000);
    assert!(answers(&outbox) && !hangs_up(&outbox), "{outbox:?}");
    let (mut cluster, outbox) = forward_to_paused_peer(STALE_MS + 10_000);
    assert!(!outbox.iter().any(|effect| matches!(effect, Effect::Send { message: PeerMessage::Writes(_), .. })));
    assert!(!answers(&outbox) && hangs_up(&outbox), "{outbox:?}");
    let owners = cluster.owners("k");
    cluster.put(owners[0], "k", "2", &NONE);
    assert_eq!(cluster.found(owners[0], "k").value, json("2"), "the peer keeps running");
}
