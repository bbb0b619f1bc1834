//! Liveness, member addresses and handshake validation based on gossip.

use super::*;
use crate::message::{Gossip, MemberRecord, MemberUpdate, RetiredActor};
use crate::peer::{HandshakeVerdict, NodeIdentity};
use crate::vclock::{Actor, Generation};

/// Brings the link of two peers up, and no other.
fn link(cluster: &mut TestCluster, a: usize, b: usize) {
    for (node, other) in [(a, b), (b, a)] {
        let NodeIdentity { member, actor, generation: start, .. } = cluster.peer(other).identity();
        cluster.step(node, Event::LinkUp { member, actor, generation: start, protocol: crate::membership::PROTOCOL });
    }
    cluster.run();
}

fn send_record(cluster: &mut TestCluster, node: usize, from: usize, record: MemberRecord) {
    let NodeIdentity { member, generation: start, .. } = cluster.peer(from).identity();
    let message = PeerMessage::Gossip(Box::new(Gossip::Tell { news: vec![MemberUpdate::Record(Box::new(record))] }));
    cluster.step(node, received(member, start, message));
}

/// A peer's gossip record at incarnation `incarnation`.
fn later_record(peer: &NodeIdentity, incarnation: u32) -> MemberRecord {
    MemberRecord {
        member: peer.member,
        actor: peer.actor,
        retired_actors: Vec::new(),
        generation: peer.generation,
        nonce: peer.nonce,
        incarnation,
        name: peer.name.clone(),
        address: peer.address.clone(),
        incomplete: 0,
    }
}

fn is_copy(verdict: &HandshakeVerdict, fragments: &[&str]) -> bool {
    matches!(verdict, HandshakeVerdict::Copy(reason) if fragments.iter().all(|fragment| reason.contains(fragment)))
}

#[test]
fn peer_that_receives_nothing_is_down_despite_its_link_until_traffic_resumes() {
    let mut cluster = TestCluster::new(4);
    let isolated = cluster.id(3);
    cluster.wait(3_000);
    assert!((0..3).all(|node| cluster.peer(node).env.cluster.is_live(isolated)));
    cluster.filter = Box::new(|to, _| to != 3);
    cluster.without_heartbeats = Some(3);
    cluster.wait(30_000);
    assert!((0..3).all(|node| !cluster.peer(node).env.cluster.is_live(isolated)));
    cluster.filter = Box::new(|_, _| true);
    cluster.without_heartbeats = None;
    cluster.wait(5_000);
    assert!((0..4).all(|node| (0..4).all(|other| cluster.peer(node).env.cluster.is_live(cluster.id(other)))));
    cluster.put(0, "key", "1", &NONE);
}

#[test]
fn handshake_rejects_stale_and_duplicate_copies_and_accepts_new_generations_and_actors() {
    let cluster = TestCluster::new(3);
    let known = cluster.peer(1).identity();
    let validate_handshake = |other: NodeIdentity| cluster.peer(0).validate_handshake(&other);
    let Generation(start) = known.generation;
    assert_eq!(validate_handshake(known.clone()), HandshakeVerdict::Accepted, "the same generation reconnects");
    let older =
        validate_handshake(NodeIdentity { generation: Generation(start - 1), previous: Generation(start - 2), ..known.clone() });
    assert!(is_copy(&older, &["p1 at 127.0.0.1:7402", "p0 at 127.0.0.1:7401", "old or second copy"]), "{older:?}");
    assert!(is_copy(&validate_handshake(NodeIdentity { nonce: !known.nonce, ..known.clone() }), &["with a different nonce"]));
    let later =
        |previous, start| NodeIdentity { previous: Generation(previous), generation: Generation(start), nonce: 7, ..known.clone() };
    assert_eq!(validate_handshake(later(start, start + 1)), HandshakeVerdict::Accepted);
    assert_eq!(
        validate_handshake(later(start + 2, start + 4)),
        HandshakeVerdict::Accepted,
        "an unobserved generation lies in between"
    );
    assert!(
        is_copy(&validate_handshake(later(start - 1, start + 4)), &["old copy"]),
        "its data directory lacks the observed generation"
    );
    let past = |past: &[u32]| NodeIdentity {
        earlier: past.iter().map(|offset| Generation(start - 5 + offset)).collect(),
        ..later(start + 2, start + 4)
    };
    assert_eq!(validate_handshake(past(&[6, 5, 2])), HandshakeVerdict::Accepted, "its history includes the observed generation");
    assert!(
        is_copy(&validate_handshake(past(&[6, 2])), &["old copy", "has no record of its generation"]),
        "it was started twice since it was copied"
    );
    assert_eq!(validate_handshake(past(&[7, 6])), HandshakeVerdict::Accepted, "its history does not go back that far");
    let fresh = NodeIdentity { actor: Actor(!known.actor.0), ..later(0, 1) };
    assert_eq!(validate_handshake(fresh.clone()), HandshakeVerdict::Accepted, "a different store has independent generations");
    assert!(matches!(validate_handshake(NodeIdentity { member: MemberId(1), ..fresh }), HandshakeVerdict::Refused(_)));
}

#[test]
fn handshake_uses_generations_and_ended_actors_learned_from_gossip() {
    let mut cluster = TestCluster::new(3);
    cluster.wait(3_000);
    let other = cluster.peer(1).identity();
    cluster.kill(0);
    cluster.now.wall_ms += 5_000;
    cluster.start(0);
    let older = NodeIdentity { generation: Generation(other.generation.0 - 1), ..other.clone() };
    assert!(is_copy(&cluster.peer(0).validate_handshake(&older), &["old or second copy"]), "generations are persisted");
    let newer = MemberRecord { generation: Generation(other.generation.0 + 9), nonce: 5, ..later_record(&other, 0) };
    link(&mut cluster, 0, 2);
    assert_eq!(cluster.peer(0).validate_handshake(&other), HandshakeVerdict::Accepted);
    send_record(&mut cluster, 0, 2, newer);
    assert!(
        is_copy(&cluster.peer(0).validate_handshake(&other), &["old or second copy"]),
        "it was never linked to that generation"
    );

    let ended = vec![RetiredActor { actor: other.actor, last: other.generation }];
    let replaced = MemberRecord { actor: Actor(99), retired_actors: ended, ..later_record(&other, 0) };
    let other = NodeIdentity { generation: Generation(other.generation.0 + 9), ..other };
    send_record(&mut cluster, 0, 2, replaced);
    let verdict = cluster.peer(0).validate_handshake(&other);
    assert!(is_copy(&verdict, &["p1 at", "p0 at", "which was retired at generation"]), "{verdict:?}");
}

#[test]
fn newest_gossiped_address_wins() {
    let mut cluster = TestCluster::new(3);
    let other = cluster.peer(1).identity();
    assert_eq!(cluster.peer(0).address_of(other.member), Some("127.0.0.1:7402"));
    let moved = |incarnation, address: &str| MemberRecord { address: address.into(), ..later_record(&other, incarnation) };
    send_record(&mut cluster, 0, 2, moved(5, "10.0.0.9:1"));
    send_record(&mut cluster, 0, 2, moved(4, "10.0.0.8:1"));
    assert_eq!(cluster.peer(0).address_of(other.member), Some("10.0.0.9:1"));
    let Reply::Ring(table) = cluster.request(0, Request::Ring) else { panic!("expected a ring") };
    assert!(table.members.iter().any(|known| known.member == other.member && known.address == "10.0.0.9:1"));
}

#[test]
fn member_addresses_and_generations_are_persisted_once_and_survive_a_restart() {
    let mut cluster = TestCluster::new(3);
    cluster.wait(3_000);
    let other = cluster.peer(1).identity();
    let moved = |incarnation| MemberRecord { address: "10.0.0.9:1".into(), ..later_record(&other, incarnation) };
    let addresses = |cluster: &TestCluster| cluster.peer(0).addresses_of(other.member).join(" ");
    assert_eq!(addresses(&cluster), "127.0.0.1:7402");
    // Drop all messages, or the member would refute the false address.
    cluster.filter = Box::new(|_, _| false);
    send_record(&mut cluster, 0, 2, moved(5));
    let written = cluster.peer(0).store().appended();
    send_record(&mut cluster, 0, 2, moved(6));
    assert_eq!(cluster.peer(0).store().appended(), written, "a new incarnation alone is not logged");
    cluster.kill(0);
    cluster.now.wall_ms += 5_000;
    cluster.start(0);
    assert_eq!(addresses(&cluster), "10.0.0.9:1 127.0.0.1:7402", "the bootstrap address is included");
    assert_eq!(
        cluster.peer(0).known_addresses().join(" "),
        "10.0.0.9:1 127.0.0.1:7402 127.0.0.1:7403",
        "its own address is excluded"
    );
    let restored = cluster.peer(0).env.cluster.gossip().record(other.member).expect("the entry is retained");
    assert_eq!((restored.generation, restored.nonce, restored.incarnation), (other.generation, other.nonce, 5));
    // An older record does not replace the persisted one.
    link(&mut cluster, 0, 2);
    send_record(&mut cluster, 0, 2, later_record(&other, 4));
    assert_eq!(cluster.peer(0).address_of(other.member), Some("10.0.0.9:1"));
}

#[test]
fn former_actors_survive_a_restart() {
    let mut cluster = TestCluster::new(3);
    cluster.wait(3_000);
    let me = cluster.peer(0).identity();
    send_record(&mut cluster, 0, 2, MemberRecord { actor: Actor(99), generation: Generation(7), ..later_record(&me, 0) });
    cluster.wait(3_000);
    cluster.kill(0);
    cluster.now.wall_ms += 5_000;
    cluster.start(0);
    let record = cluster.peer(0).env.cluster.gossip().own_record();
    assert_eq!((&record.retired_actors, record.incarnation), (&vec![RetiredActor { actor: Actor(99), last: Generation(7) }], 0));
    assert!(record.generation > me.generation);
}

#[test]
fn self_connection_is_not_mistaken_for_a_copy() {
    let cluster = TestCluster::new(3);
    let me = cluster.peer(0).identity();
    assert!(matches!(cluster.peer(0).validate_handshake(&me), HandshakeVerdict::Myself(_)));
    let twin = NodeIdentity { nonce: !me.nonce, ..me };
    let verdict = cluster.peer(0).validate_handshake(&twin);
    assert!(matches!(verdict, HandshakeVerdict::Refused(reason) if reason.contains("one process per member")));
}

#[test]
fn clock_skew_is_reported() {
    let mut cluster = TestCluster::new(3);
    cluster.wait(5_000);
    assert_eq!(cluster.peer(0).clock_skew_warning(), None);
    let before = cluster.now;
    cluster.now.wall_ms += 120_000;
    cluster.wait(2_000);
    // All clocks jumped together. Earlier measurements show a skew until the next probes replace them.
    cluster.wait(5_000);
    assert_eq!(cluster.peer(0).clock_skew_warning(), None);
    cluster.now.wall_ms = before.wall_ms + 7_000;
    let (from, start) = (cluster.id(1), cluster.peer(1).identity().generation);
    let empty = PeerMessage::Gossip(Box::new(Gossip::Tell { news: Vec::new() }));
    cluster.step(0, received(from, start, empty));
    assert!(
        cluster.peer(0).clock_skew_warning().is_some_and(|skew| skew.contains("is 120 s behind")),
        "{:?}",
        cluster.peer(0).clock_skew_warning()
    );
}

#[test]
fn clock_is_wrong_only_against_a_majority_that_agrees() {
    let cluster = TestCluster::new(3);
    let mut status = cluster.peer(0).status(cluster.now).gossip;
    status.clock_trouble = Some("the clocks differ".into());

    for (offsets_s, is_wrong) in [([120, 121], true), ([120, 240], false), ([-120, 120], false), ([0, 120], false)] {
        for (view, offset_s) in status.others.iter_mut().zip(offsets_s) {
            view.wall_offset_ms = Some(offset_s * 1_000);
        }
        assert_eq!(status.has_wrong_clock(), is_wrong, "{offsets_s:?}");
    }
}

#[test]
fn idle_peer_wakes_only_a_few_times_per_second_between_its_heartbeat_ticks() {
    let mut cluster = TestCluster::new(3);
    cluster.wait(10_000);
    let mut wakes = 0;
    for _ in 0..10_000 {
        let peer = cluster.peer(0);
        let is_due = |wake_ms: Option<u64>| wake_ms.is_some_and(|due_ms| due_ms <= cluster.now.monotonic_ms + 1);
        if is_due(peer.next_wake()) && !is_due(peer.env.cluster.heartbeats.next_wake()) {
            wakes += 1;
        }
        advance(&mut cluster, 1, &[]);
    }
    assert!((5..=35).contains(&wakes), "{wakes} wake-ups in ten seconds");
}
