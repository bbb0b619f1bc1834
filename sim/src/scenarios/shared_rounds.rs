//! Directed runs in which the rounds of two partitions share a frame. The round of X is held up, and the other must not wait.
//!
//! Peer a proposes for both partitions. Its link to b is cut, so it needs the responses of c.

use super::directed::{SECOND, start, wait};
use super::ring_changes::expect;
use super::transactions::{
    CLIENT, MOMENT, X, audit, block_applies, let_settle, owners, plan, put_on_one_owner, read, run, sever, transaction,
};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::world::World;
use bytes::Bytes;
use henge::message::{Body, Expiry, KeyOperation, Mutation};
use std::cell::Cell;
use std::rc::Rc;

const MILLISECOND: u64 = SECOND / 1_000;
/// The time that a slow disk job takes (microseconds).
const DISK_DELAY: u64 = 3 * MOMENT;

/// Peer a has missed X, so c must return its value, which is only on disk.
pub(super) fn key_is_cold(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, other) = start_proposer(seed, print_trace);
    let [a, b, c] = owners(&world);
    block_applies(&mut world, move |_, to, key| to == a && key == X);
    put_on_one_owner(&mut world, b);
    wait(&mut world, MOMENT);

    // A value larger than the cache pushes X out of memory.
    let filler = Body::Bytes(vec![b'.'; 2 * world.plan.tuning.cache_bytes].into());
    run(&mut world, a, [KeyOperation::new(other.clone()).then(Mutation::Put(filler, Expiry::Never))]);
    run(&mut world, a, [KeyOperation::new(other.clone()).then(Mutation::Delete(String::new()))]);

    sever(&mut world, a, b);
    world.nodes[c].read_delay = DISK_DELAY;
    expect_only_x_to_wait(&mut world, a, other);
    world.nodes[c].read_delay = 0;
    audit(world)
}

/// Peer c has promised b a higher ballot for X. Peer a must prepare again, which waits for its slow disk.
pub(super) fn ballot_is_rejected(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, other) = start_proposer(seed, print_trace);
    let [a, b, _] = owners(&world);
    sever(&mut world, a, b);
    run(&mut world, b, [read(X)]);

    world.nodes[a].disk_delay = DISK_DELAY;
    expect_only_x_to_wait(&mut world, a, other);
    world.nodes[a].disk_delay = 0;

    let is_preempted = world.nodes[a].peer.as_ref().is_some_and(|peer| peer.transaction_stats().preemptions > 0);
    expect(&mut world, "scenario", is_preempted, "no ballot was rejected");
    audit(world)
}

/// Starts a cluster in which a holds the ballots of two partitions. Also returns a key of the partition that lacks X.
fn start_proposer(seed: u64, print_trace: bool) -> (World, Bytes) {
    let mut plan = Plan { partitions: 32, ..plan(seed, 3) };
    plan.tuning.batch_delay = Some(50);
    let mut world = start(plan, print_trace);

    let [a, ..] = owners(&world);
    let shares_only_proposer = |key: &Bytes| {
        let partition = world.partition_of(key);
        partition != world.partition_of(X.as_bytes()) && world.owners_of(partition)[0] == a
    };
    let mut keys = (0..1_000).map(|number| Bytes::from(format!("other{number}")));
    let other = keys.find(shares_only_proposer).expect("each peer is the first owner of several partitions");

    // The second reads sync whatever the first rounds have left, so that later ones need no disk.
    for _ in 0..2 {
        run(&mut world, a, [read(X)]);
        run(&mut world, a, [KeyOperation::new(other.clone()).returning_value()]);
        let_settle(&mut world);
    }
    (world, other)
}

/// Reads X and the other key in one batch of the proposer.
fn expect_only_x_to_wait(world: &mut World, proposer: usize, other: Bytes) {
    let shared_frames = world.shared_read_frames;

    // Both requests arrive during this pause. Timers fire at whole milliseconds, and one would split the batch.
    world.run_to(world.time.next_multiple_of(MILLISECOND) + 1);
    world.nodes[proposer].paused_until = world.time + MILLISECOND * 6 / 10;
    let has_read_x = begin_read(world, proposer, X.into());
    let has_read_other = begin_read(world, proposer, other);
    wait(world, MOMENT);

    let have_shared = world.shared_read_frames > shared_frames;
    expect(world, "liveness", has_read_other.get(), "a round waits for the round of another partition");
    expect(world, "scenario", have_shared, "the rounds have not shared a frame");
    expect(world, "scenario", !has_read_x.get(), "the round of X was not held up");
}

/// Returns a flag that is set once the read has succeeded.
fn begin_read(world: &mut World, peer: usize, key: Bytes) -> Rc<Cell<bool>> {
    let has_succeeded = Rc::new(Cell::new(false));
    let flag = has_succeeded.clone();
    let request = transaction([KeyOperation::new(key).returning_value()]);
    world.transact(CLIENT, peer, request, move |_, _, outcome| flag.set(outcome.is_some()));
    has_succeeded
}
