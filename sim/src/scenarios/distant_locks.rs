//! Directed runs for the writes that travel with the request for their lock. Oracle s judges their histories.

use super::directed::{SECOND, wait};
use super::ordering::{PLAIN, begin_stalling_increment, race, start_with_delegate};
use super::ring_changes::{expect, finish};
use super::sites::neighbour;
use crate::oracle::Violation;
use crate::world::World;

/// More than the syncs and local messages of a command, and less than any round trip between sites (microseconds).
const LOCAL_WORK: u64 = 20_000;

/// Runs a command in an idle cluster, and returns its simulated duration in microseconds.
fn measure(world: &mut World, peer: usize, command: &str) -> u64 {
    wait(world, SECOND);
    let began = world.time;
    let has_run = race(world, PLAIN, &[(peer, command)]);
    expect(world, "s", has_run, &format!("{command} has failed"));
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
        expect(&mut world, "z", time < limit, &format!("a transaction took {time} µs; the limit is {limit}"));
    }
    finish(world)
}
