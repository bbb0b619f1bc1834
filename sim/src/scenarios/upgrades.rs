//! Directed runs in clusters that earlier releases have formed and written to.

use super::directed::{SECOND, quiet_plan, request, start, wait};
use super::requests::{is_found, is_written, put};
use super::ring_changes::{begin_change, commit, expect, finish};
use super::sites::{MAJORITY, TAG, expect_reply, neighbour, start_sites};
use super::transactions::{self, MOMENT, X, audit, block_applies, create, hold, owners, read, run, send};
use crate::history::{KeyId, key_name};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::request::NativeRequest;
use crate::world::World;
use bytes::Bytes;
use henge::message::{Put, Quorum};
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::membership::{Command, PROTOCOL_MIN, Phase};
use henge::unstable::message::{Apply, DotReport, OperationId};
use henge::unstable::peer::{Event, Peer};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::redis::Response::{Bulk, Integer};
use henge::unstable::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Timestamp, Version, pack};

/// Forms a cluster at an old level, which its founders raise at once.
fn start_at_old_level(mut plan: Plan, print_trace: bool) -> World {
    plan.add_old_level();
    let mut world = start(plan, print_trace);
    world.await_raised_level();
    world
}

/// Starts a cluster of four with two spares, and writes every key.
fn start_ring(seed: u64, print_trace: bool) -> World {
    let ring = Some(RingPlan::scripted(4));
    let mut world =
        start_at_old_level(Plan { ring, partitions: 8, idles_after_healing: false, ..quiet_plan(seed, 6, 12) }, print_trace);
    let client = world.add_scripted_client();
    for key in world.keys() {
        request(&mut world, client, 0, |workload| workload.put_plain(key, Quorum::Default));
    }
    world
}

/// Restarts all members from the old level, except that `absent` stays down.
fn restart_without(world: &mut World, absent: usize) {
    world.wait_until("all members vote in one epoch", World::can_lower_level);
    if world.violations.is_empty() {
        world.nodes[absent].stays_down = true;
        world.restart_from_old_level(Down::PowerCut, |_| MOMENT);
        wait(world, 10 * SECOND);
    }
}

/// Expects every running member to refuse writes, and to name the member that it waits for.
fn expect_refusals(world: &mut World, absent: usize) {
    let awaited = format!("waits for {}", world.nodes[absent].name);
    for n in Vec::from_iter((0..world.nodes.len()).filter(|n| *n != absent && world.nodes[*n].is_member)) {
        let reason = world.nodes[n].peer.as_ref().and_then(Peer::awaited_upgrade);
        let is_waiting = world.level_of(n) < Some(PROTOCOL_MIN) && reason.as_ref().is_some_and(|reason| reason.contains(&awaited));
        expect(world, "upgrade", is_waiting, &format!("a member is absent, but another reports {reason:?}"));

        let is_acked = is_written(world, n, NativeRequest::Put(put("refused", 0)));
        expect(world, "upgrade", !is_acked, "a write has succeeded at an old level");
    }
}

fn expect_upgrade(world: &mut World, peer: usize) {
    world.await_raised_level();
    let is_acked = is_written(world, peer, NativeRequest::Put(put("accepted", 0)));
    expect(world, "upgrade", is_acked, "a write has failed after the upgrade");
}

fn bring_back(world: &mut World, n: usize) {
    world.nodes[n].stays_down = false;
    world.start_node(n);
}

/// The cluster stops with a hint, and with a batch that is chosen but not committed. The peer that does not own that batch's key
/// returns late.
pub(super) fn member_returns_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_at_old_level(transactions::plan(seed, 4), print_trace);
    let transaction_owners @ [a, b, _] = owners(&world);
    let absent = (0..4).find(|n| !transaction_owners.contains(n)).expect("three of four peers are owners");
    is_written(&mut world, a, NativeRequest::Put(Put { w: Quorum::All, ..put("kept", 0) }));

    let key = KeyId(0);
    let [coordinator, _, target] = world.owners(key).try_into().expect("there are three owners");
    let client = world.add_scripted_client();
    world.go_down_for(target, Down::Kill, 4 * SECOND);
    wait(&mut world, 3 * SECOND);
    block_applies(&mut world, move |_, to, name| to == target && *name == key_name(key));
    request(&mut world, client, coordinator, |workload| workload.put_plain(key, Quorum::Default));
    world.wait_until("all peers reconnect", World::is_fully_connected);
    wait(&mut world, 2 * SECOND);

    run(&mut world, a, [read(X)]);
    hold(&mut world, move |_, to, message| to == a && matches!(message, ConsensusMessage::Accepted { .. }));
    send(&mut world, a, [create("a")]);
    let has_leftovers = !world.no_hints_pending() && !world.registers_are_settled();
    expect(&mut world, "scenario", has_leftovers, "the cluster lacks a hint or an undecided batch");

    world.stop_intercepting();
    restart_without(&mut world, absent);
    expect_refusals(&mut world, absent);
    for peer in [a, b] {
        send(&mut world, peer, [create("refused")]);
        let is_read = is_found(&mut world, peer, "kept");
        expect(&mut world, "upgrade", is_read, "a plain read has failed at an old level");
    }

    bring_back(&mut world, absent);
    expect_upgrade(&mut world, a);
    run(&mut world, b, [read(X)]);
    let is_committed = is_found(&mut world, b, X);
    expect(&mut world, "transaction", is_committed, "a chosen batch was lost in the upgrade");
    audit(world)
}

/// A member never starts again, so only its removal lets the others upgrade.
pub(super) fn lost_member_is_removed(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace);
    wait(&mut world, SECOND);
    restart_without(&mut world, 3);
    world.retire(3);
    expect_refusals(&mut world, 3);

    let removal = Command::Remove([world.nodes[3].member].into());
    commit(&mut world, removal);
    expect_upgrade(&mut world, 0);
    finish(world)
}

/// The cluster stops in each phase of a change that replaces peer 3 by peer 4. The leaver or the joiner returns late.
pub(super) fn ring_change_is_interrupted(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut violations = Vec::new();
    for phase in Phase::ALL {
        let mut world = start_ring(seed, print_trace);
        begin_change(&mut world, &[0, 1, 2, 4]);
        world.wait_until("all members are in the phase", |world| world.config().phase() == Some(phase) && world.can_lower_level());

        let absent = 3 + (seed as usize + phase as usize) % 2;
        restart_without(&mut world, absent);
        expect_refusals(&mut world, absent);

        bring_back(&mut world, absent);
        expect_upgrade(&mut world, 0);
        violations.extend(finish(world));
    }
    violations
}

/// Commands read and change a hash and two counters whose expiries are marks.
pub(super) fn keys_have_marks(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_sites(seed, print_trace);
    let now_ms = world.latest_wall();
    let mut counter = Generation(1).base();
    let mut version = |path: &str, kind: Kind, written_s: i64, expiry_s: i64| {
        let at = |seconds: i64| now_ms.saturating_add_signed(1_000 * seconds);
        let (value, expiry_ms) = match kind {
            Kind::Amount => (Bytes::copy_from_slice(&5_i64.to_le_bytes()), 0),
            Kind::Term => (Bytes::new(), at(expiry_s)),
            _ => ("1".into(), at(expiry_s)),
        };
        counter += 1;
        let path = Path::parse(path).expect("the path is valid");
        Version {
            dot: Dot { actor: Actor(1), counter },
            path,
            kind,
            value,
            time: Timestamp::from_wall_ms(at(written_s)),
            expires_at: ExpiresAt::from_stored(expiry_ms),
            life: Default::default(),
            whole: Default::default(),
        }
    };

    // The first field had expired before the extension began.
    let hash = vec![
        version("ended", Kind::Scalar, -9, -6),
        version("ended", Kind::Term, -9, -6),
        version("extended", Kind::Scalar, -4, -2),
        version("extended", Kind::Term, -4, -2),
        version("\x7fhenge:extension\x7f", Kind::Term, -5, 10),
    ];
    // A fast clock has dated the amount after its TTL's end.
    let ended = vec![version("", Kind::Amount, -1, 0), version("", Kind::Term, -1, -2)];
    let running = vec![version("", Kind::Amount, -2, 0), version("", Kind::Term, -1, 10)];
    for (name, versions) in [("hash", hash), ("ended", ended), ("running", running)] {
        plant(&mut world, owners, name, versions);
    }
    wait(&mut world, SECOND);

    expect_reply(&mut world, owners[0], MAJORITY, "HLEN #hash", Integer(1));
    expect_reply(&mut world, owners[0], MAJORITY, "HSET #hash new 1; PERSIST #hash", Integer(1));
    expect_reply(&mut world, owners[1], MAJORITY, "INCR #ended", Integer(1));
    expect_reply(&mut world, owners[2], MAJORITY, "INCR #running", Integer(6));

    wait(&mut world, 120 * SECOND);
    for (command, reply) in [("HLEN #hash", Integer(2)), ("GET #ended", Bulk("1".into())), ("EXISTS #running", Integer(0))] {
        expect_reply(&mut world, owners[1], MAJORITY, command, reply);
    }
    world.violations
}

/// Hands versions to each owner as a read repair.
fn plant(world: &mut World, owners: [usize; 3], name: &str, versions: Vec<Version>) {
    let apply = Apply {
        operation: OperationId(0),
        key: format!("{TAG}{name}").into(),
        entry: pack(&Entry::new(versions, DotSet::new())),
        report: DotReport::Nothing,
        hint_targets: Default::default(),
        needs_sync: false,
    };
    for owner in owners {
        let sender = &world.nodes[neighbour(owner)];
        let message = PeerMessage::Apply(apply.clone());
        world.step(owner, Event::Message { from: sender.member, generation: sender.start, message });
    }
}
