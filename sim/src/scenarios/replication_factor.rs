//! Directed runs for changes of N, which starts at 3.

use super::directed::{SECOND, exchange_partition, is_apply_of, quiet_plan, request, start, wait};
use super::ring_changes::{begin_change, block, commit, expect, finish, stall_in};
use crate::history::KeyId;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::world::World;
use henge::message::Quorum;
use henge::unstable::membership::{Command, Phase};
use henge::unstable::peer_message::PeerMessage;

/// Forms a cluster of five, and writes every key to all of its owners.
fn start_five(seed: u64, print_trace: bool) -> World {
    let ring = Some(RingPlan { replication_factors: vec![1, 2, 4, 5], ..RingPlan::scripted(5) });
    let mut world = start(Plan { ring, partitions: 32, idles_after_healing: false, ..quiet_plan(seed, 7, 8) }, print_trace);
    let client = world.add_scripted_client();
    for key in world.keys() {
        request(&mut world, client, 0, |workload| workload.put_plain(key, Quorum::All));
    }
    world
}

fn begin(world: &mut World, replicas: u8) {
    let command = Command::Replicate(world.config().members.clone(), replicas);
    commit(world, command);
}

fn block_pulls(world: &mut World) {
    block(world, |_, _, message| exchange_partition(message).is_some());
}

/// Lets the change end, and checks the number of owners.
fn settle_on(world: &mut World, replicas: usize) {
    world.stop_intercepting();
    world.wait_until("the change ends", World::is_ring_stable);
    let owners = world.owners(KeyId(0)).len();
    expect(world, "ring", owners == replicas, &format!("a key has {owners} owners instead of {replicas}"));
}

fn remove(world: &mut World, n: usize) {
    world.retire(n);
    wait(world, 3 * SECOND);
    let removal = Command::Remove([world.nodes[n].member].into());
    commit(world, removal);
}

pub(super) fn members_change_afterwards(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_five(seed, print_trace);
    begin(&mut world, 5);
    settle_on(&mut world, 5);
    begin_change(&mut world, &[0, 1, 2, 3, 4, 5]);
    settle_on(&mut world, 5);
    begin(&mut world, 2);
    settle_on(&mut world, 2);
    remove(&mut world, 4);
    settle_on(&mut world, 2);
    begin(&mut world, 3);
    settle_on(&mut world, 3);
    finish(world)
}

pub(super) fn cancelled_during_copy(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_five(seed, print_trace);
    for replicas in [5, 1] {
        block_pulls(&mut world);
        begin(&mut world, replicas);
        stall_in(&mut world, Phase::Copy);
        commit(&mut world, Command::Cancel);
        settle_on(&mut world, 3);
    }
    finish(world)
}

pub(super) fn member_removed_during_copy(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_five(seed, print_trace);
    block_pulls(&mut world);
    begin(&mut world, 4);
    stall_in(&mut world, Phase::Copy);
    remove(&mut world, 4);
    settle_on(&mut world, 4);
    finish(world)
}

/// Only the former owners still have the keys of the lost member, so the change must turn around.
pub(super) fn sole_owner_lost_after_switch(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_five(seed, print_trace);
    begin(&mut world, 1);
    world.wait_until("the copy ends", |world| world.config().phase() > Some(Phase::Copy));
    block_pulls(&mut world);
    stall_in(&mut world, Phase::Drain);
    remove(&mut world, 4);
    settle_on(&mut world, 3);
    finish(world)
}

/// N falls from 5 (a to e) to 3 (a to c). After b has finished its copy, a, b and e acknowledge a write. Then b loses its replica,
/// and can pull only from c and d. After the switch, a read that reaches only b and c must not return the previous value.
pub(super) fn owner_rebuilt_across_switch(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, key) = (start_five(seed, print_trace), KeyId(0));
    let partition = world.partition(key);
    begin(&mut world, 5);
    settle_on(&mut world, 5);
    let lower = Command::Replicate(world.config().members.clone(), 3);
    let Some(planned) = world.plan_command(0, &lower) else { return vec![Violation::new("scenario", "N cannot fall")] };
    let route = world.route_in(&planned, key);
    let former = route.old().iter().filter(|owner| !route.target().contains(owner));
    let nodes: Vec<usize> = route.target().iter().chain(former).filter_map(|owner| world.index_of(*owner)).collect();
    let [a, b, c, d, e] = nodes[..] else { return vec![Violation::new("scenario", "the key lacks five owners")] };

    // The copy cannot end while a cannot pull.
    let is_pull_by_a = move |from: usize, message: &PeerMessage| from == a && exchange_partition(message).is_some();
    block(&mut world, move |from, _, message| is_pull_by_a(from, message));
    commit(&mut world, lower);
    stall_in(&mut world, Phase::Copy);
    let spreads_write = move |to: usize, message: &PeerMessage| {
        let asks_for_key = exchange_partition(message) == Some(partition) || matches!(message, PeerMessage::Fetch(_));
        (asks_for_key && [a, e].contains(&to)) || (is_apply_of(message, key) && [c, d].contains(&to))
    };
    block(&mut world, move |from, to, message| {
        is_pull_by_a(from, message) || spreads_write(to, message) || (to == b && exchange_partition(message) == Some(partition))
    });
    let client = world.add_scripted_client();
    request(&mut world, client, a, |workload| workload.put_plain(key, Quorum::Default));
    wait(&mut world, SECOND);
    world.reset_partition(b, partition);
    world.wait_until("b has pulled from c and d", |world| {
        let store = world.nodes[b].peer.as_ref().map(|peer| peer.store());
        store.is_some_and(|store| store.completeness(partition).exchange_progress(5).0 == 2)
    });

    block(&mut world, move |from, to, message| from != a && spreads_write(to, message));
    stall_in(&mut world, Phase::Drain);
    let reader = world.add_scripted_client();
    request(&mut world, reader, c, |workload| workload.get(key, "", Quorum::Default));
    finish(world)
}
