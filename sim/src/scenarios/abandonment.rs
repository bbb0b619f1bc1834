//! Directed runs in which a client times out, closes its connection and writes the key again at another peer.
//!
//! The key's owners are a, b and c, and a serves its lock.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::sites;
use super::transactions::{MOMENT, X, owners, plan};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::impatient::Sent;
use henge::unstable::redis::Response;

/// The client's timeout (microseconds).
const TIMEOUT: u64 = SECOND / 2;

/// A write of each kind: plain with and without a read, a transaction, and a block. `$` stands for the key.
const WRITES: [&str; 6] = ["SET $ old", "DEL $", "PEXPIRE $ 1", "GETDEL $", "APPEND $ old", "SET $ old;GET $"];

fn start_owners(seed: u64, print_trace: bool, peers: usize) -> (World, [usize; 3]) {
    let world = start(Plan { redis: Some(RedisPlan::default()), ..plan(seed, peers) }, print_trace);
    let owners = owners(&world);
    (world, owners)
}

/// Several commands, separated by `;`, are a block.
fn request(text: &str) -> Request {
    let text = text.replace('$', X);
    if text.contains(';') { Request::Block(text.split(';').map(String::from).collect()) } else { text.into() }
}

fn send(world: &mut World, peer: usize, text: &str) -> Sent {
    world.send_pipeline(peer, vec![request(text)])
}

fn expect_reply(world: &mut World, sent: Sent, expected: &str, what: &str) {
    let describe = |reply: &Response| if let Response::Error(error) = reply { error.to_string() } else { format!("{reply:?}") };
    let replies = Vec::from_iter(world.join(sent.replies).iter().flatten().map(describe)).join(", ");
    expect(world, "redis", replies.contains(expected), &format!("{what}: [{replies}] instead of {expected}"));
}

fn set(world: &mut World, peer: usize, value: &str) {
    let sent = send(world, peer, &format!("SET $ {value}"));
    expect_reply(world, sent, "OK", "a SET at a healthy peer");
}

fn expect_value(world: &mut World, peer: usize, value: &'static str, what: &str) {
    let sent = send(world, peer, "GET $");
    expect_reply(world, sent, &format!("{:?}", Response::Bulk(value.into())), what);
}

/// Lets the client time out and write at `next`. After `heal`, its first write must have failed, and left no trace.
fn move_on(world: &mut World, abandoned: Sent, write: &str, next: usize, heal: impl FnOnce(&mut World)) {
    wait(world, TIMEOUT);
    abandoned.close();
    set(world, next, "new");

    heal(world);
    wait(world, 8 * SECOND);
    expect_value(world, next, "new", &format!("the value after an abandoned {write}"));
    expect_reply(world, abandoned, "UNAVAILABLE", &format!("the reply to an abandoned {write}"));
}

fn freeze(world: &mut World, peer: usize) {
    world.nodes[peer].paused_until = world.time + 2 * SECOND;
}

fn run_until_lock_is_used(world: &mut World, peer: usize) {
    let is_used = world.run_until(MOMENT, |world| world.nodes[peer].peer.as_ref().is_some_and(|peer| peer.locks_in_use() > 0));
    expect(world, "scenario", is_used, "no lock was requested");
}

/// The write waits in the socket of a frozen peer.
pub(super) fn peer_is_frozen(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace, 3);
    for (write, frozen) in WRITES.into_iter().zip([a, c].into_iter().cycle().skip(seed as usize % 2)) {
        set(&mut world, b, "first");
        freeze(&mut world, frozen);
        let abandoned = send(&mut world, frozen, write);
        move_on(&mut world, abandoned, write, b, |_| {});
    }

    freeze(&mut world, c);
    let patient = send(&mut world, c, "SET $ awaited");
    expect_reply(&mut world, patient, "OK", "a SET whose client waits");
    finish(world)
}

/// The peer freezes while the write waits for its lock.
pub(super) fn peer_freezes_in_lock_wait(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace, 3);
    for write in ["SET $ old", "DEL $", "PEXPIRE $ 1", "SET $ old;GET $"] {
        set(&mut world, b, "first");
        wait(&mut world, MOMENT);

        let abandoned = send(&mut world, c, write);
        run_until_lock_is_used(&mut world, c);
        freeze(&mut world, c);
        move_on(&mut world, abandoned, write, b, |_| {});
    }
    finish(world)
}

/// The peer is cut off, and the cut heals while the write still waits for the read that precedes it.
pub(super) fn peer_is_cut_off(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace, 3);
    for write in ["DEL $", "PEXPIRE $ 1", "GETDEL $"] {
        set(&mut world, b, "first");
        wait(&mut world, MOMENT);

        // As the first owner, it proposes its own transactions.
        let set_cut = move |world: &mut World, is_cut| {
            for other in [b, c] {
                world.network.set_cut(a, other, is_cut);
                world.network.set_cut(other, a, is_cut);
            }
        };
        set_cut(&mut world, true);
        let abandoned = send(&mut world, a, write);
        move_on(&mut world, abandoned, write, b, |world| set_cut(world, false));
    }
    finish(world)
}

/// Of two SETs that reach a frozen owner, only the one whose client waits takes effect.
fn check_forwarded_sets(
    mut world: World,
    next: usize,
    send_to_frozen: impl Fn(&mut World, &'static str) -> Sent,
) -> Vec<Violation> {
    set(&mut world, next, "first");
    let abandoned = send_to_frozen(&mut world, "SET $ old");
    move_on(&mut world, abandoned, "SET", next, |_| {});

    let patient = send_to_frozen(&mut world, "SET $ awaited");
    expect_reply(&mut world, patient, "OK", "a SET whose client waits");
    expect_value(&mut world, next, "awaited", "the value after a SET whose client waits");
    finish(world)
}

/// A healthy peer forwards the write to an owner that has just frozen, and that wakes before the write's own timeout.
pub(super) fn coordinator_is_frozen(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (world, owners @ [a, b, _]) = start_owners(seed, print_trace, 4);
    let forwarder = (0..4).find(|peer| !owners.contains(peer)).expect("three of four peers own the key");
    let send_to_frozen = |world: &mut World, write| {
        wait(world, MOMENT);
        let sent = send(world, forwarder, write);
        run_until_lock_is_used(world, a);
        // The grant leaves with the rest of its batch.
        world.run_until(MOMENT, |world| world.nodes[forwarder].peer.as_ref().is_some_and(|peer| peer.load().operations > 0));
        freeze(world, a);
        sent
    };

    check_forwarded_sets(world, b, send_to_frozen)
}

/// A write is forwarded to a frozen owner. There is one replica, so the sender has no other owner to turn to.
pub(super) fn only_owner_is_frozen(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(Plan { replicas: 1, redis: Some(RedisPlan::default()), ..plan(seed, 3) }, print_trace);
    let owner = world.owners_of(world.partition_of(X.as_bytes()))[0];
    let forwarder = (owner + 1) % 3;
    let send_to_frozen = |world: &mut World, write| {
        wait(world, SECOND);
        let sent = send(world, forwarder, write);
        world.run_until(MOMENT, |world| world.nodes[forwarder].peer.as_ref().is_some_and(|peer| peer.load().operations > 0));
        freeze(world, owner);
        sent
    };

    let next = (owner + 2) % 3;
    let patient = send_to_frozen(&mut world, "SET $ first NX");
    expect_reply(&mut world, patient, "OK", "a SET NX whose client waits");
    let abandoned = send_to_frozen(&mut world, "SET $ old XX");
    move_on(&mut world, abandoned, "SET XX", next, |_| {});

    check_forwarded_sets(world, next, send_to_frozen)
}

/// The owner to which a SET was handed over freezes while it waits for the distant lock server.
pub(super) fn handover_is_held_up(seed: u64, print_trace: bool) -> Vec<Violation> {
    let world = start(sites::plan(seed, RedisPlan::default()), print_trace);
    let [server, _, owner] = owners(&world);
    let send_to_frozen = |world: &mut World, write| {
        wait(world, SECOND);
        let sent = send(world, sites::neighbour(owner), write);
        run_until_lock_is_used(world, owner);
        freeze(world, owner);
        sent
    };

    check_forwarded_sets(world, server, send_to_frozen)
}

/// Of the increments that wait together for a hot key, the clients give up some.
pub(super) fn group_is_partly_abandoned(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace, 3);

    // The first runs alone, and the second leads the group.
    let increments = [1, 10, 100, 1_000].map(|amount| send(&mut world, c, &format!("INCRBY $ {amount}")));
    run_until_lock_is_used(&mut world, c);
    wait(&mut world, 1);
    freeze(&mut world, c);

    let leader_gives_up = seed.is_multiple_of(2);
    increments[2].close();
    if leader_gives_up {
        increments[1].close();
    }

    wait(&mut world, 8 * SECOND);
    expect_value(&mut world, b, if leader_gives_up { "1001" } else { "1011" }, "the sum of the awaited increments");
    finish(world)
}

/// Clients close right behind their commands, which then queue for one lock for longer than any pause would hold them up.
pub(super) fn healthy_peers_drop_nothing(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_owners(seed, print_trace, 3);
    let began = world.time;
    let pipelines = owners.map(|peer| world.send_pipeline(peer, vec![request("INCR $"); 200]));
    for pipeline in &pipelines {
        pipeline.close();
    }
    for pipeline in pipelines {
        world.join(pipeline.replies);
    }

    expect_value(&mut world, owners[0], "600", "the count after three closed pipelines");
    let has_waited = world.time - began > TIMEOUT;
    expect(&mut world, "scenario", has_waited, "the queue was too short");
    finish(world)
}
