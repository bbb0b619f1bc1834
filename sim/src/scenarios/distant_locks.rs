//! Directed runs for the writes whose lock server is distant. The Redis oracle judges their histories.

use super::directed::{SECOND, start, wait};
use super::ordering::{PLAIN, begin, begin_stalling_increment, owners, race, start_with_delegate};
use super::redis::block_writes;
use super::ring_changes::{expect, finish};
use super::sites::{self, neighbour};
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use henge::unstable::redis::Response;

/// More than the syncs and local messages of a command, and less than any round trip between sites (microseconds).
const LOCAL_WORK: u64 = 20_000;

/// Runs a command in an idle cluster, and returns its simulated duration in microseconds.
fn measure(world: &mut World, peer: usize, command: &str) -> u64 {
    wait(world, SECOND);
    let began = world.time;
    let has_run = race(world, PLAIN, &[(peer, command)]);
    expect(world, "redis", has_run, &format!("{command} has failed"));
    world.time - began
}

/// Runs a command between the read and the write of an increment in another site.
fn interrupt_increment(world: &mut World, holder: usize, peer: usize, command: &str) {
    let slow = begin_stalling_increment(world, PLAIN, holder, 2 * SECOND);
    wait(world, SECOND / 5);
    race(world, PLAIN, &[(peer, command)]);
    world.join(slow);
}

/// A transaction waits for a lock that is taken. With a free one, its distance from the proposer costs one round trip.
pub(super) fn transaction_during_increment(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_with_delegate(seed, print_trace, 0);
    interrupt_increment(&mut world, second, third, "SETNX $ 5");
    measure(&mut world, first, "APPEND % w");
    let limit = measure(&mut world, first, "APPEND % x") + 2 * world.plan.distance(first, third) + LOCAL_WORK;
    for peer in [third, neighbour(third)] {
        let time = measure(&mut world, peer, "APPEND % y");
        expect(&mut world, "site", time < limit, &format!("a transaction took {time} µs; the limit is {limit}"));
    }
    finish(world)
}

fn expect_reply(world: &mut World, peer: usize, command: &str, expected: Response) {
    let started = begin(world, PLAIN, peer, command);
    let reply = world.join(started);
    expect(world, "redis", reply.as_ref() == Some(&expected), &format!("{command} got {reply:?} instead of {expected:?}"));
}

/// A SET waits for a lock that is taken. With a free one, it takes one round trip to the server, and one to replicate.
pub(super) fn set_during_increment(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_with_delegate(seed, print_trace, 0);
    interrupt_increment(&mut world, second, third, "SET $ 5");
    for peer in [second, third, neighbour(second), neighbour(third)] {
        let limit = 4 * world.plan.distance(first, peer) + LOCAL_WORK;
        let time = measure(&mut world, peer, &format!("SET % {peer}"));
        expect(&mut world, "site", time < limit, &format!("a SET took {time} µs; the limit is {limit}"));
    }
    finish(world)
}

/// An owner with a slow clock runs a SET, and has missed the previous write.
pub(super) fn set_at_a_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_with_delegate(seed, print_trace, -5_000);
    block_writes(&mut world, owners);
    for (peer, command) in [(first, "SET $ 1"), (stale, "SET $ 2"), (first, "GET $")] {
        race(&mut world, PLAIN, &[(peer, command)]);
    }
    finish(world)
}

/// While a SET's acquire is on its way, an increment that the server misses reaches the SET's peer, and releases its lock.
pub(super) fn write_overtakes_an_acquire(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_with_delegate(seed, print_trace, 0);
    // On an idle link, the acquire would be late together with a heartbeat.
    race(&mut world, PLAIN, &[(third, "SET % 1")]);
    block_writes(&mut world, [second, third, first]);
    let slow = begin_stalling_increment(&mut world, PLAIN, second, SECOND);
    wait(&mut world, SECOND - SECOND / 10);
    // Only the acquire is late, so the owner stays responsive.
    world.nodes[third].link_delay = SECOND;
    let set = begin(&mut world, PLAIN, third, "SET $ 5");
    wait(&mut world, 1_000);
    world.nodes[third].link_delay = 0;
    world.join(slow);
    world.join(set);
    finish(world)
}

/// Returns the owners of the keys, in sites that will have a fault.
fn start_unhealthy(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let mut world = start(sites::plan(seed, RedisPlan::default()), print_trace);
    wait(&mut world, SECOND);
    let owners = owners(&world, PLAIN);
    (world, owners)
}

/// The server is frozen, and receives two acquires after their SETs have succeeded and their keys were deleted.
pub(super) fn acquires_arrive_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_unhealthy(seed, print_trace);
    world.nodes[first].paused_until = world.time + 3 * SECOND;
    let have_run = race(&mut world, PLAIN, &[(second, "SET $ 1"), (neighbour(third), "SET % 1")]);
    expect(&mut world, "redis", have_run, "a SET has failed with a frozen lock server");
    race(&mut world, PLAIN, &[(second, "DEL $"), (third, "DEL %")]);
    wait(&mut world, 5 * SECOND);
    for command in ["GET $", "GET %"] {
        expect_reply(&mut world, first, command, Response::Null);
    }
    finish(world)
}

/// A transaction, and a SET that was handed over, wait in a moving queue for longer than the timeout of a forwarded write.
pub(super) fn handover_in_a_long_queue(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_with_delegate(seed, print_trace, 0);
    let holders = [first, second, third].map(|peer| begin_stalling_increment(&mut world, PLAIN, peer, 5 * SECOND / 2));
    wait(&mut world, SECOND / 5);
    let transaction = begin(&mut world, PLAIN, neighbour(second), "SETNX $ 6");
    expect_reply(&mut world, neighbour(third), "SET $ 5", OK);
    world.join(transaction);
    for holder in holders {
        world.join(holder);
    }
    finish(world)
}

/// An owner freezes while a SET that was handed over waits there. Its client times out, and writes again.
pub(super) fn handover_outlasts_its_sender(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, _, third]) = start_unhealthy(seed, print_trace);
    expect_reply(&mut world, third, "INCR $", Response::Integer(1));
    wait(&mut world, SECOND);
    let slow = begin_stalling_increment(&mut world, PLAIN, first, SECOND);
    let late = begin(&mut world, PLAIN, neighbour(third), "SET $ 5");
    wait(&mut world, SECOND / 5);
    world.nodes[third].paused_until = world.time + 8 * SECOND;
    world.join(slow);
    world.join(late);
    expect_reply(&mut world, neighbour(third), "SET $ 6", OK);
    wait(&mut world, 10 * SECOND);
    expect_reply(&mut world, third, "GET $", Response::Bulk("6".into()));
    finish(world)
}
