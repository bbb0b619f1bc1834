//! Gossip scenarios: failures, pauses, restarts and identity changes.

use crate::gossip::testing::{Net, record};
use crate::gossip::{Event, MemberState};
use crate::message::{Gossip, MemberRecord, MemberUpdate, RetiredActor};
use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};

const SECOND: u64 = 1_000;

#[test]
fn healthy_cluster_converges_without_false_positives() {
    let mut net = Net::new(5);
    net.run(2 * SECOND);
    assert!(net.agree(1..=5));
    assert_eq!(net.swim(1).view().record(MemberId(3)), Some(&record(3, 1, 0)));
    net.sent = 0;
    net.run(100 * SECOND);
    assert!(net.events.is_empty(), "{:?}", net.events);
    // One probe and one ack per peer per second.
    assert!((990..=1_010).contains(&net.sent), "{} messages while idle", net.sent);
    assert!((1..=5).all(|id| net.swim(id).wall_offset_ms(MemberId(id % 5 + 1), net.now()).is_some_and(|ms| ms.abs() <= 1)));
}

#[test]
fn isolated_peer_is_declared_dead_and_recovers() {
    let mut net = Net::new(5);
    net.run(2 * SECOND);
    net.isolate(4);
    net.run(20 * SECOND);
    for at in [1, 2, 3, 5] {
        assert!(net.is_dead_to(4, at));
        let is_local = |event: &&(u64, u128, Event)| event.1 == at;
        assert_eq!(net.events.iter().filter(is_local).map(|event| &event.2).collect::<Vec<_>>(), [&Event::Died(MemberId(4))]);
    }
    assert!(net.agree([1, 2, 3, 5]));
    // The isolated peer kept running, and has declared others dead.
    assert!([1, 2, 3, 5].into_iter().any(|id| net.is_dead_to(id, 4)));
    net.blocked.clear();
    net.run(5 * SECOND);
    for at in 1..=5 {
        assert!((1..=5).all(|id| !net.is_dead_to(id, at)));
    }
    assert!(net.agree(1..=5));
    assert!(net.swim(4).own_record().incarnation > 0, "it has refuted its death");
}

#[test]
fn indirect_probes_mask_a_single_broken_link() {
    let mut net = Net::new(5);
    net.run(2 * SECOND);
    net.blocked.extend([(1, 2), (2, 1)]);
    net.run(60 * SECOND);
    assert!(net.events.is_empty(), "{:?}", net.events);
    net.blocked.clear();
    // The same without a link.
    net.unlink(1, 2);
    net.run(60 * SECOND);
    assert!(net.events.is_empty(), "{:?}", net.events);
    assert_eq!(net.swim(1).local_health(), 0, "a missing link does not affect local health");
}

#[test]
fn a_suspicion_is_refuted_by_a_higher_incarnation_in_time() {
    let mut net = Net::new(5);
    net.run(2 * SECOND);
    let rank = net.swim(3).own_record().rank();
    let suspect = MemberUpdate::Suspect { member: MemberId(3), rank, from: MemberId(9) };
    net.drive(1, |swim, now, out| swim.on_message(now, MemberId(2), Gossip::Tell { news: vec![suspect] }, out));
    assert_eq!(net.swim(1).view().state(MemberId(3)).map(|state| state.0), Some(MemberState::Suspect));
    assert!(!net.is_dead_to(3, 1), "suspected is not dead");
    net.run(2 * SECOND);
    assert!(net.events.is_empty(), "{:?}", net.events);
    assert_eq!(net.swim(3).own_record().incarnation, 1);
    assert_eq!(net.swim(1).view().state(MemberId(3)), Some((MemberState::Alive, net.swim(3).own_record().rank())));
    assert!(net.agree(1..=5));
}

#[test]
fn paused_peer_drops_its_suspicions() {
    for pause in [5 * SECOND, 600 * SECOND] {
        let mut net = Net::new(5);
        net.run(2 * SECOND);
        // Pause peer 1 while it has a suspicion and is waiting for a response.
        let rank = net.swim(3).own_record().rank();
        let suspect = MemberUpdate::Suspect { member: MemberId(3), rank, from: MemberId(1) };
        net.blocked.insert((1, 3));
        net.drive(1, |swim, now, out| swim.on_message(now, MemberId(2), Gossip::Tell { news: vec![suspect] }, out));
        net.paused.insert(1, net.now_ms + pause);
        net.run(pause - SECOND);
        net.blocked.clear();
        net.events.clear();
        net.run(SECOND + 500);
        assert!(net.swim(1).local_health() > 0, "the pause worsens local health");
        net.run(20 * SECOND);
        let declared_by_1: Vec<_> = net.events.iter().filter(|event| event.1 == 1 && matches!(event.2, Event::Died(_))).collect();
        assert!(declared_by_1.is_empty(), "{declared_by_1:?}");
        assert!((1..=5).all(|at| (1..=5).all(|id| !net.is_dead_to(id, at))));
        assert!(net.agree(1..=5));
    }
}

#[test]
fn pause_causes_false_positives_without_local_health() {
    let mut net = Net::new(2);
    net.config.local_health = false;
    (1..=2).for_each(|id| net.start_peer(record(id, 1, 0), 2));
    net.link(1, 2);
    net.run(2 * SECOND);
    // Nothing arrives during the pause, and timers fire before messages on resume.
    let rank = net.swim(2).own_record().rank();
    let suspect = MemberUpdate::Suspect { member: MemberId(2), rank, from: MemberId(1) };
    net.drive(1, |swim, now, out| swim.on_message(now, MemberId(2), Gossip::Tell { news: vec![suspect] }, out));
    net.in_flight.clear();
    net.now_ms += 60 * SECOND;
    net.drive(1, |swim, now, out| swim.on_wake(now, out));
    assert!(net.is_dead_to(2, 1));
}

#[test]
fn restarted_peer_is_alive_immediately_and_its_new_address_propagates() {
    let mut net = Net::new(5);
    net.run(2 * SECOND);
    net.swims.remove(&4);
    [1, 2, 3, 5].into_iter().for_each(|other| net.drive(other, |swim, now, out| swim.on_link_down(now, MemberId(4), out)));
    net.run(30 * SECOND);
    assert!(net.is_dead_to(4, 1));
    let moved = MemberRecord { address: "10.0.9.9:7400".into(), ..record(4, 2, 0) };
    net.start_peer(moved.clone(), 5);
    net.link(4, 2);
    assert!(!net.is_dead_to(4, 2), "its link is up");
    net.run(3 * SECOND);
    for at in [1, 2, 3, 5] {
        assert!(!net.is_dead_to(4, at));
        let record = net.swim(at).view().record(MemberId(4)).expect("the record has propagated");
        assert_eq!((record.generation, &record.address), (moved.generation, &moved.address));
    }
    assert_eq!(net.swim(4).view().record(MemberId(5)), Some(&record(5, 1, 0)), "received over the only link");
}

#[test]
fn digest_mismatch_recovers_missed_broadcasts() {
    let mut net = Net::new(5);
    net.run(2 * SECOND);
    (2..=5).for_each(|other| net.unlink(1, other));
    net.drive(3, |swim, now, _| swim.set_incomplete(now, 7));
    net.run(60 * SECOND);
    assert!(!net.agree(1..=5));
    net.link(1, 2);
    net.run(5 * SECOND);
    assert_eq!(net.swim(1).view().record(MemberId(3)).map(|record| record.incomplete), Some(7));
    net.link_all(1);
    net.run(5 * SECOND);
    assert!(net.agree(1..=5));
}

#[test]
fn stale_or_duplicate_data_directory_is_detected() {
    let copy = |event: &(u64, u128, Event)| match &event.2 {
        Event::Copy(reason) => Some((event.1, reason.clone())),
        _ => None,
    };
    for (other, expected) in [(record(4, 1, 0), "second copy"), (MemberRecord { nonce: 1, ..record(4, 2, 5) }, "second copy")] {
        let mut net = Net::new(5);
        net.start_peer(MemberRecord { nonce: 2, ..record(4, 2, 9) }, 5);
        net.link_all(4);
        net.run(2 * SECOND);
        net.start_peer(other, 5);
        net.events.clear();
        net.link(4, 1);
        net.run(5 * SECOND);
        let copies: Vec<_> = net.events.iter().filter_map(copy).collect();
        let (id, reason) = copies.first().expect("the copy is detected");
        assert_eq!(*id, 4);
        assert!(reason.contains(expected) && reason.contains("10.0.0.4:7400"), "{reason}");
    }
}

#[test]
fn new_actor_supersedes_the_old_one_regardless_of_generation() {
    // An older generation, the same one with a lower and an equal incarnation, and a newer one.
    for (generation, incarnation) in [(2, 0), (9, 0), (9, 3), (10, 0)] {
        let mut net = Net::new(5);
        net.run(2 * SECOND);
        net.start_peer(record(4, 9, 3), 5);
        net.link_all(4);
        net.run(2 * SECOND);
        let fresh = MemberRecord { actor: Actor(7), ..record(4, generation, incarnation) };
        net.start_peer(fresh, 5);
        net.link_all(4);
        net.run(5 * SECOND);
        let ended = vec![RetiredActor { actor: Actor(1_004), last: Generation(9) }];
        for at in [1, 2, 3, 5] {
            let record = net.swim(at).view().record(MemberId(4)).expect("the record has propagated");
            assert_eq!((record.actor, record.generation, &record.retired_actors), (Actor(7), Generation(generation), &ended));
        }
        net.events.clear();
        net.start_peer(record(4, 11, 0), 5);
        net.link_all(4);
        net.run(SECOND);
        let error = net.events.iter().find_map(|event| match &event.2 {
            Event::Copy(reason) if event.1 == 4 => Some(reason.as_str()),
            _ => None,
        });
        assert!(error.is_some_and(|error| error.contains("which is retired")), "{error:?}");
    }
}

#[test]
fn fifty_peers_converge_without_false_positives() {
    let mut net = Net::new(50);
    net.run(5 * SECOND);
    assert!(net.agree(1..=50));
    net.isolate(17);
    net.drive(3, |swim, now, _| swim.set_incomplete(now, 7));
    net.run(30 * SECOND);
    let others = || (1..=50).filter(|id| *id != 17);
    assert!(others().all(|at| net.is_dead_to(17, at)));
    assert!(net.agree(others()));
    assert_eq!(net.events.iter().filter(|event| event.1 != 17).count(), 49, "no other peer is declared dead");
    assert_eq!(net.deaths() - net.events.iter().filter(|event| event.1 == 17).count(), 49);
}

#[test]
fn sole_member_never_wakes_and_disconnected_peer_wakes_once_per_period() {
    let mut net = Net::new(1);
    assert_eq!(net.swim(1).next_wake(), None);
    net.start_peer(record(1, 1, 0), 3);
    let mut wakes = 0;
    while let Some(at_ms) = net.swim(1).next_wake().filter(|at_ms| *at_ms < 101 * SECOND) {
        net.now_ms = at_ms;
        net.drive(1, |swim, now, out| swim.on_wake(now, out));
        wakes += 1;
    }
    assert!(wakes <= 110, "{wakes} wake-ups in 100 seconds");
}
