//! Clock-gap sealing and recovery of lost stores, using real anti-entropy pulls.

use super::is_fenced;
use super::*;
use crate::membership::{RingConfig, Snapshot};
use crate::storage::{OpenOptions, StoreOptions, replace};
use crate::vclock::{Actor, Dot, DotSet};

fn intervals(cluster: &TestCluster, node: usize) -> Vec<usize> {
    let clock = |partition| cluster.peer(node).store().clock(PartitionId(partition));
    (0..8).flat_map(|partition| clock(partition).runs().map(|(_, intervals)| intervals.len()).collect::<Vec<_>>()).collect()
}

/// Kills and restarts each peer in turn, with writes and deletes in between.
fn rolling_restart(cluster: &mut TestCluster, rounds: usize) {
    for round in 0..rounds {
        let node = round % 3;
        for number in 0..12 {
            cluster.put(node, &format!("key-{number}"), "1", &NONE);
        }
        cluster.request(node, remove(&format!("key-{}", round % 12), "", &NONE));
        cluster.kill(node);
        cluster.put((node + 1) % 3, "meanwhile", "2", &NONE);
        cluster.start(node);
        cluster.connect(node);
    }
}

#[test]
fn sealing_after_crashes_leaves_one_interval_per_actor_and_no_contexts() {
    let mut cluster = TestCluster::new(3);
    rolling_restart(&mut cluster, 9);
    assert!((0..3).any(|node| intervals(&cluster, node).iter().any(|count| *count > 1)), "the restarts must leave gaps");
    cluster.wait(60_000);
    for node in 0..3 {
        assert!(intervals(&cluster, node).iter().all(|count| *count == 1), "{node}: {:?}", intervals(&cluster, node));
        assert_eq!(cluster.peer(node).store().contexts(), 0);
    }
    assert!(matches!(cluster.request(0, Request::Status), Reply::Status(status) if status.member.open_gaps == 0));
    // Dots of later generations must merge with the sealed intervals.
    rolling_restart(&mut cluster, 3);
    cluster.wait(60_000);
    assert!((0..3).all(|node| intervals(&cluster, node).iter().all(|count| *count == 1)));
}

#[test]
fn no_gap_is_sealed_while_a_member_is_down() {
    let mut cluster = TestCluster::new(3);
    rolling_restart(&mut cluster, 3);
    cluster.kill(2);
    let before = (intervals(&cluster, 0), intervals(&cluster, 1));
    cluster.wait(60_000);
    assert!(before.0.iter().any(|count| *count > 1));
    assert!((0..2).all(|node| cluster.peer(node).store().fences().next().is_none()), "no fence was requested");
    assert!(intervals(&cluster, 0).iter().any(|count| *count > 1));
}

/// An orphaned actor: it has a gap, but appears in no gossip record or fence.
const ORPHAN: Actor = Actor(77);

/// Three peers, the first of which has seen a dot of the orphaned actor.
fn with_orphan() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    let gap: DotSet = [Dot { actor: ORPHAN, counter: Generation(9).base() | 3 }].into_iter().collect();
    cluster.machines[0].peer.as_mut().expect("the peer is up").replica.store_mut().merge_clock(PartitionId(0), &gap);
    cluster
}

fn is_sealed(cluster: &TestCluster, node: usize) -> bool {
    let clock = cluster.peer(node).store().clock(PartitionId(0));
    let end = Generation(u32::MAX).base();
    clock.intervals(ORPHAN).first().is_some_and(|first| (first.first, first.last) == (1, end))
}

/// Queries a peer about the orphaned actor and returns its immediate denial, if any.
fn denial_from(cluster: &mut TestCluster, node: usize) -> Option<PeerMessage> {
    let (from, start) = (cluster.id(1), cluster.peer(1).identity().generation);
    let query = PeerMessage::ActorAsk(crate::message::ActorAsk { actor: ORPHAN });
    let (mut outbox, now) = (Vec::new(), cluster.now);
    let peer = cluster.machines[node].peer.as_mut().expect("the peer is up");
    step(peer, now, received(from, start, query), &mut outbox);
    outbox.into_iter().find_map(|effect| match effect {
        Effect::Send { message: message @ PeerMessage::ActorDenial(_), .. } => Some(message),
        _ => None,
    })
}

#[test]
fn gaps_of_an_actor_denied_by_all_members_are_sealed() {
    let mut cluster = with_orphan();
    cluster.wait(90_000);
    assert!((0..3).all(|node| cluster.peer(node).store().fence(ORPHAN) == Some(Generation(u32::MAX))));
    assert!((0..3).all(|node| is_sealed(&cluster, node)));
    // The orphan's fence must not block any linked member.
    for node in 0..3 {
        cluster.put(node, "later", "1", &NONE);
    }
    for (node, other) in [(0, 1), (1, 2), (2, 0)] {
        let identity = cluster.peer(other).identity();
        assert!(!is_fenced(cluster.peer(node), identity.member, identity.generation));
        assert_eq!(cluster.peer(node).check_identity(&identity), Ok(()));
        // A message from a generation without a link could come from the orphan.
        assert!(is_fenced(cluster.peer(node), identity.member, Generation(identity.generation.0 - 1)));
    }
}

#[test]
fn orphaned_actor_is_not_fenced_until_every_member_denies_it() {
    for unresponsive in [1, 2] {
        let mut cluster = with_orphan();
        // Simulates a member that restarted as this actor while its old link still appears to be up. Such a member neither denies
        // the actor nor queries others about it.
        cluster.filter = Box::new(move |to, message| {
            to != unresponsive || !matches!(message, PeerMessage::ActorAsk(_) | PeerMessage::ActorDenial(_))
        });
        cluster.wait(90_000);
        assert!(
            (0..3).all(|node| cluster.peer(node).store().clock(PartitionId(0)).intervals(ORPHAN).len() == 1),
            "gossip has reached every member"
        );
        assert!((0..3).all(|node| cluster.peer(node).store().fence(ORPHAN).is_none()));
        assert!(matches!(cluster.request(0, Request::Status), Reply::Status(status) if status.member.open_gaps == 0));
        // The gap is sealed once that member denies the actor too.
        cluster.filter = Box::new(|_, _| true);
        cluster.wait(60_000);
        assert!((0..3).all(|node| is_sealed(&cluster, node)));
    }
}

#[test]
fn raising_a_fence_for_an_orphaned_actor_keeps_its_known_member() {
    let mut cluster = TestCluster::new(3);
    let member = cluster.id(2);
    let store = cluster.machines[0].peer.as_mut().expect("the peer is up").replica.store_mut();
    store.raise_fence(ORPHAN, member, Generation(5));
    store.raise_fence(ORPHAN, MemberId(0), Generation(u32::MAX));
    let fences = |cluster: &TestCluster| {
        let fences = cluster.peer(0).store().fences().map(|(actor, fence)| (actor, fence.member, fence.below));
        fences.collect::<Vec<_>>()
    };
    assert_eq!(fences(&cluster), [(ORPHAN, member, Generation(u32::MAX))]);
    cluster.wait(300);
    cluster.kill(0);
    cluster.start(0);
    assert_eq!(fences(&cluster), [(ORPHAN, member, Generation(u32::MAX))]);
}

#[test]
fn actor_known_to_be_in_use_is_never_denied() {
    let mut cluster = TestCluster::new(3);
    assert!(denial_from(&mut cluster, 0).is_some(), "no member has seen it");
    // Peer 2 restarts as this actor and links to peer 0.
    let (third, start) = (cluster.id(2), cluster.peer(2).identity().generation);
    let restarted = Generation(start.0 + 5);
    cluster.step(0, Event::LinkDown { member: third });
    cluster.step(0, Event::LinkUp { member: third, actor: ORPHAN, generation: restarted, protocol: crate::membership::PROTOCOL });
    assert_eq!(denial_from(&mut cluster, 0), None);
    // The link closes, and then the actor's gossip record arrives.
    cluster.step(0, Event::LinkDown { member: third });
    assert!(denial_from(&mut cluster, 0).is_some());
    let mut record = cluster.peer(2).env.cluster.gossip().own_record().clone();
    (record.actor, record.generation) = (ORPHAN, restarted);
    let gossip = crate::message::Gossip::Tell { news: vec![crate::message::MemberUpdate::Record(Box::new(record))] };
    let (from, start) = (cluster.id(1), cluster.peer(1).identity().generation);
    cluster.step(0, received(from, start, PeerMessage::Gossip(Box::new(gossip))));
    assert_eq!(denial_from(&mut cluster, 0), None);
    // A peer never denies its own actor.
    let own = cluster.peer(0).store().actor();
    let query = PeerMessage::ActorAsk(crate::message::ActorAsk { actor: own });
    let (mut outbox, now) = (Vec::new(), cluster.now);
    let peer = cluster.machines[0].peer.as_mut().expect("the peer is up");
    step(peer, now, received(from, start, query), &mut outbox);
    assert!(!outbox.iter().any(|effect| matches!(effect, Effect::Send { message: PeerMessage::ActorDenial(_), .. })));
}

#[test]
fn replaced_member_recovers_its_data_and_its_old_gaps_are_sealed() {
    let mut cluster = TestCluster::new(3);
    rolling_restart(&mut cluster, 3);
    for number in 0..40 {
        cluster.put(0, &format!("more-{number}"), "1", &NONE);
    }
    cluster.request(1, remove("more-7", "", &NONE));
    cluster.wait(300);
    cluster.kill(0);
    let changes = cluster.peer(1).store().membership().to_vec();
    let Change::Formed { founders, .. } = &changes[0];
    let log = OpenOptions { wall_ms: cluster.now.wall_ms, seed: 99, ..cluster.options.log };
    cluster.machines[0].disk.wipe();
    let ring = Snapshot { formed: changes[0].clone(), config: RingConfig::initial(&changes[0]) };
    replace(&cluster.machines[0].disk, &StoreOptions { log, ..cluster.options }.log, (founders[0].member, Generation(0)), &ring)
        .expect("the disk is empty");
    cluster.start(0);
    cluster.connect(0);
    cluster.wait(90_000);
    let Reply::Status(status) = cluster.request(0, Request::Status) else { panic!("expected a status") };
    assert_eq!((status.member.incomplete_partitions, status.member.alarms.clone()), (0, Vec::<String>::new()));
    assert_eq!(status.member.keys, cluster.peer(1).store().keys());
    for partition in (0..8).map(PartitionId) {
        assert_eq!(cluster.peer(0).store().summary(partition), cluster.peer(2).store().summary(partition));
        assert_eq!(cluster.peer(0).store().clock(partition), cluster.peer(2).store().clock(partition));
    }
    assert!((0..3).all(|node| intervals(&cluster, node).iter().all(|count| *count == 1)), "{:?}", intervals(&cluster, 0));
    assert!(matches!(cluster.get(0, "more-7"), Reply::Missing(_)));
}
