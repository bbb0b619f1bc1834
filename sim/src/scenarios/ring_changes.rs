//! Directed runs for races in ring changes. Peers are given by index; the founders come first.

use super::directed::{
    SECOND, cut_power_before_sync, exchange_partition, is_apply_of, quiet_plan, request, start, wait, write_then_cut_power,
};
use crate::history::crdt::PLAIN;
use crate::history::{KeyId, key_name};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::workload::crdt::increment;
use crate::world::{Action, World};
use henge::message::{MemberId, Quorum};
use henge::unstable::membership::{Command, Phase};
use henge::unstable::message::FetchMode;
use henge::unstable::peer_message::PeerMessage;

pub(super) fn start_ring(seed: u64, print_trace: bool, founders: usize) -> World {
    let ring = Some(RingPlan::scripted(founders));
    start(Plan { ring, partitions: 32, idles_after_healing: false, ..quiet_plan(seed, 8, 40) }, print_trace)
}

pub(super) fn reshape(world: &World, target: &[usize]) -> Command {
    Command::Reshape(target.iter().map(|n| world.nodes[*n].founder()).collect())
}

/// Commits a command at peer 0.
pub(super) fn commit(world: &mut World, command: Command) {
    let epoch = world.config().epoch;
    world.propose(0, command);
    world.wait_until("the command takes effect", |world| world.config().epoch > epoch);
}

pub(super) fn begin_change(world: &mut World, target: &[usize]) {
    commit(world, reshape(world, target));
}

fn change(world: &mut World, target: &[usize]) {
    begin_change(world, target);
    world.wait_until("the change ends", World::is_ring_stable);
}

/// Waits until a phase that cannot end has begun, and all unblocked work is done.
pub(super) fn stall_in(world: &mut World, phase: Phase) {
    world.wait_until("the phase begins", |world| world.config().phase() == Some(phase));
    wait(world, 3 * SECOND);
}

/// A key whose current owners, and owners among `target`, satisfy the predicate.
fn find_key(world: &World, target: &[usize], is_wanted: impl Fn(&[usize], &[usize]) -> bool) -> KeyId {
    let planned = world.plan_command(0, &reshape(world, target)).expect("the change is valid");
    let nodes = |owners: &[MemberId]| owners.iter().filter_map(|owner| world.index_of(*owner)).collect::<Vec<_>>();
    let is_wanted = |key: &KeyId| is_wanted(&world.owners(*key), &nodes(world.route_in(&planned, *key).target()));
    world.keys().find(is_wanted).expect("the keys cover most partitions")
}

pub(super) fn block(world: &mut World, is_blocked: impl Fn(usize, usize, &PeerMessage) -> bool + 'static) {
    world.intercept(move |from, to, message| if is_blocked(from, to, message) { Action::Drop } else { Action::Send });
}

pub(super) fn expect(world: &mut World, oracle: &'static str, holds: bool, otherwise: &str) {
    if !holds {
        world.violations.push(Violation::new(oracle, otherwise));
    }
}

pub(super) fn finish(mut world: World) -> Vec<Violation> {
    world.stop_intercepting();
    world.heal_and_check();
    world.violations
}

/// Makes a W=1 write that reaches only the fallback node among peers 0 to 3, as a hint for `target`, and blocks its delivery.
/// Returns whether it was acknowledged.
fn write_hint(world: &mut World, key: KeyId, target: usize) -> bool {
    let owners = world.owners(key);
    let fallback = (0..4).find(|n| !owners.contains(n)).expect("three of four peers own the key");
    let coordinator = *owners.iter().find(|n| **n != target).expect("the key has three owners");
    let client = world.add_scripted_client();
    request(world, client, coordinator, |workload| workload.put_plain(key, Quorum::All));
    world.go_down_for(target, Down::Kill, 4 * SECOND);
    wait(world, 3 * SECOND);
    write_then_cut_power(world, client, coordinator, key, move |to| if to == fallback { Action::Send } else { Action::Drop });
    block(world, move |_, _, message| is_apply_of(message, key));
    world.wait_until("all peers reconnect", World::is_fully_connected);
    wait(world, SECOND);
    world.has_all_acknowledged(client)
}

/// Begins to replace peer 3 by peer 4, while the only copy of a write is a hint for peer 3 on a peer that stays a fallback node.
fn replace_hint_target(world: &mut World) -> KeyId {
    let target = [0, 1, 2, 4];
    let key = find_key(world, &target, |old, new| old.contains(&3) && new.iter().all(|n| *n == 4 || old.contains(n)));
    let is_acked = write_hint(world, key, 3);
    expect(world, "scenario", is_acked, "the fallback node did not acknowledge the write");
    begin_change(world, &target);
    key
}

pub(super) fn hint_target_leaves(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 4);
    replace_hint_target(&mut world);
    world.wait_until("the change ends", World::is_ring_stable);
    finish(world)
}

/// All members but one leave, and nothing has yet read the record that is corrupt at that one.
pub(super) fn last_copy_is_corrupt(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 3);
    let client = world.add_scripted_client();
    // The later writes keep the corruption from looking like a torn write.
    for key in (0..4).map(KeyId) {
        request(&mut world, client, 1, |workload| workload.put_plain(key, Quorum::All));
    }
    let is_damaged = world.damage_record_of(0, KeyId(0));
    expect(&mut world, "scenario", is_damaged, "cannot corrupt the record");

    change(&mut world, &[0]);
    let is_repaired = !world.nodes[0].has_bad_records();
    expect(&mut world, "ring", is_repaired, "the only copy of a key is corrupt");
    finish(world)
}

/// The hint reaches the leaver after its partition was copied. Its coordinator's generation has ended, and the final pull is slow.
pub(super) fn write_only_on_former_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 4);
    let key = replace_hint_target(&mut world);
    let partition = world.partition(key);
    // Pulls keep running, but the phase cannot end while the leaver gets no reports.
    world.wait_until("the copy begins", |world| world.config().phase() == Some(Phase::Copy));
    world.nodes[3].drops_control = true;
    wait(&mut world, 5 * SECOND);
    block(&mut world, move |_, to, message| to == 3 && exchange_partition(message) == Some(partition));
    world.wait_until("the hint is delivered", World::no_hints_pending);
    world.nodes[3].drops_control = false;
    stall_in(&mut world, Phase::Drain);
    wait(&mut world, 60 * SECOND);
    finish(world)
}

pub(super) fn fallback_leaves(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 4);
    let key = find_key(&world, &[0, 1, 2], |old, _| !old.contains(&3));
    let is_acked = write_hint(&mut world, key, 2);
    expect(&mut world, "scenario", is_acked, "the fallback node did not acknowledge the write");
    begin_change(&mut world, &[0, 1, 2]);
    wait(&mut world, 10 * SECOND);
    finish(world)
}

/// Peer 2 misses the end of the change, so it still has its replica when the others take it for a fallback node.
pub(super) fn hint_for_lagging_holder(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 3);
    let key = find_key(&world, &[0, 1, 2, 3], |_, new| !new.contains(&2));
    let partition = world.partition(key);
    begin_change(&mut world, &[0, 1, 2, 3]);
    world.wait_until("the copy ends", |world| world.config().phase() > Some(Phase::Copy));
    block(&mut world, move |_, to, message| to == 2 && exchange_partition(message) == Some(partition));
    stall_in(&mut world, Phase::Drain);
    wait(&mut world, 20 * SECOND);
    world.nodes[2].drops_control = true;
    world.stop_intercepting();
    world.wait_until("the change ends", |world| world.config().phase().is_none());
    write_hint(&mut world, key, 3);
    world.nodes[2].drops_control = false;
    finish(world)
}

pub(super) fn coordinator_leaves(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 3);
    let client = world.add_scripted_client();
    world.clients[client].deadline_ms = Some(10_000);
    world.intercept(|_, _, message| if matches!(message, PeerMessage::Applied(_)) { Action::Hold } else { Action::Send });
    world.submit(client, 2, |workload| workload.put_plain(KeyId(0), Quorum::Default));
    begin_change(&mut world, &[0, 1, 3]);
    wait(&mut world, 5 * SECOND);
    let acknowledgements = world.take_held_messages();
    world.deliver_held(acknowledgements);
    world.wait_until("the write is answered", World::clients_are_done);
    let is_acked = world.has_all_acknowledged(client);
    expect(&mut world, "ring", is_acked, "a planned change failed a slow write");
    finish(world)
}

/// Starts a write that has its quorum of old owners, peer 0 alone, and waits for two joiners. Returns its client.
fn stall_joint_write(seed: u64, print_trace: bool) -> (World, usize) {
    let mut world = start_ring(seed, print_trace, 1);
    let client = world.add_scripted_client();
    world.clients[client].deadline_ms = Some(10_000);
    block(&mut world, |_, _, message| exchange_partition(message).is_some() || is_apply_of(message, KeyId(0)));
    begin_change(&mut world, &[0, 1, 2]);
    stall_in(&mut world, Phase::Copy);
    world.submit(client, 0, |workload| workload.put_plain(KeyId(0), Quorum::Default));
    wait(&mut world, SECOND);
    (world, client)
}

pub(super) fn cancel_during_write(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, client) = stall_joint_write(seed, print_trace);
    commit(&mut world, Command::Cancel);
    wait(&mut world, SECOND);
    let is_acked = world.has_all_acknowledged(client);
    expect(&mut world, "ring", is_acked, "a write with its quorum of old owners still waits after the cancel");
    finish(world)
}

/// The sole voter loses power before its cancel is synced, so the change goes on.
pub(super) fn cancel_is_undone(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, client) = stall_joint_write(seed, print_trace);
    world.propose(0, Command::Cancel);
    cut_power_before_sync(&mut world, 0);
    let is_acked = world.has_all_acknowledged(client);
    expect(&mut world, "ring", !is_acked, "a write that no joiner holds was acknowledged, although the change goes on");
    finish(world)
}

/// The client's ring is stale throughout, so it takes a former owner for the coordinator of the first attempt.
pub(super) fn forwarder_becomes_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 3);
    let client = world.add_counter_client(0);
    let mut target: Vec<_> = world.nodes.iter().map(|node| node.founder()).collect();
    target[3..].iter_mut().for_each(|joiner| joiner.weight = 10);
    commit(&mut world, Command::Reshape(target));
    world.wait_until("the change ends", World::is_ring_stable);
    let owners = world.owners(PLAIN);
    let forwarder = (0..3).find(|n| !owners.contains(n)).expect("the joiners own almost everything");
    world.submit(client, forwarder, |_| increment(PLAIN, 0, Quorum::Default));
    world.suspend_client(client);
    wait(&mut world, SECOND);
    change(&mut world, &[forwarder, owners[0], owners[1]]);
    world.retry_request(client);
    world.wait_until("the retry is answered", World::clients_are_done);
    finish(world)
}

/// Peer 3 overwrites a value, but the write stays in the network until that peer has been evicted.
pub(super) fn write_from_evicted_member(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 4);
    let key = find_key(&world, &[0, 1, 2], |old, _| old.contains(&3) && old.contains(&0));
    let client = world.add_scripted_client();
    request(&mut world, client, 3, |workload| workload.put_plain(key, Quorum::All));
    write_then_cut_power(&mut world, client, 3, key, |_| Action::Hold);
    world.retire(3);
    wait(&mut world, 3 * SECOND);
    let removal = Command::Remove([world.nodes[3].member].into());
    commit(&mut world, removal);
    let dots =
        |world: &mut World| world.fetch_entry(0, &key_name(key), FetchMode::Dots).map(|entry| entry.dots().collect::<Vec<_>>());
    wait(&mut world, SECOND / 100);
    let (before, late) = (dots(&mut world), world.take_held_messages());
    world.deliver_held(late);
    wait(&mut world, SECOND / 10);
    let is_unchanged = dots(&mut world) == before;
    expect(&mut world, "ring", is_unchanged, "an evicted member has changed a key");
    finish(world)
}

pub(super) fn slow_copy(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_ring(seed, print_trace, 4);
    let (client, key) = (world.add_scripted_client(), find_key(&world, &[3, 4, 5], |old, _| !old.contains(&3)));
    request(&mut world, client, 0, |workload| workload.put_plain(key, Quorum::All));
    block(&mut world, |_, _, message| exchange_partition(message).is_some());
    begin_change(&mut world, &[3, 4, 5]);
    stall_in(&mut world, Phase::Copy);
    let is_empty = world.fetch_entry(3, &key_name(key), FetchMode::Dots).is_some_and(|entry| entry.live().is_empty());
    let is_complete = world.nodes[3].peer.as_ref().is_some_and(|peer| peer.store().is_complete(world.partition(key)));
    expect(&mut world, "ring", !(is_empty && is_complete), "a replica that was never copied counts as complete");
    finish(world)
}
