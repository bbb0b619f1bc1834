//! Directed runs for transactions on two keys, X and Y. Their owners are a, b and c, in the order of preference.
//!
//! A peer proposes if it has no link to an earlier owner, so cutting the link between a and b makes them rivals for c's vote.
//! Anti-entropy is blocked unless a run needs it. The oracles judge the history.

use super::directed::{SECOND, cut_power_before_sync, exchange_partition, quiet_plan, start, wait};
use super::ring_changes::{begin_change, block, commit, expect, finish, stall_in};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::plan::transactions::TransactionPlan;
use crate::replication::{applies, has_applies};
use crate::request::NativeRequest;
use crate::world::{Action, World};
use bytes::Bytes;
use henge::message::{Body, Condition, Expiry, KeyOperation, Mutation, Put, Quorum, Remove, Transaction};
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::membership::{Command, Phase};
use henge::unstable::message::DotReport;
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::ring::PartitionId;
use std::cell::Cell;
use std::rc::Rc;

pub(super) const X: &str = "{tag}x";
const Y: &str = "{tag}y";
pub(super) const CLIENT: u64 = 800;
const DEADLINE_MS: u32 = 10_000;
/// Ample for a round that nothing blocks.
pub(super) const MOMENT: u64 = SECOND / 10;

pub(super) fn plan(seed: u64, peers: usize) -> Plan {
    Plan { partitions: 8, idles_after_healing: false, transactions: Some(TransactionPlan::SCRIPTED), ..quiet_plan(seed, peers, 1) }
}

pub(super) fn owners(world: &World) -> [usize; 3] {
    world.owners_of(world.partition_of(X.as_bytes())).try_into().expect("there are three owners")
}

fn start_owners(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let mut world = start(plan(seed, 3), print_trace);
    block_applies(&mut world, |_, _, _| false);
    let owners = owners(&world);
    (world, owners)
}

pub(super) fn read(key: &'static str) -> KeyOperation {
    KeyOperation::new(key).returning_value()
}

fn put(key: &'static str, value: &'static str) -> KeyOperation {
    read(key).then(Mutation::Put(Body::Bytes(value.into()), Expiry::Never))
}

pub(super) fn create(value: &'static str) -> KeyOperation {
    put(X, value).when(Condition::Absent)
}

pub(super) fn delete(key: &'static str) -> KeyOperation {
    read(key).then(Mutation::Delete(String::new()))
}

pub(super) fn transaction<const N: usize>(operations: [KeyOperation; N]) -> Transaction {
    let mut transaction = Transaction::new(operations);
    transaction.deadline_ms = DEADLINE_MS;
    transaction
}

/// Sends a transaction, and lets it get as far as it can.
pub(super) fn send<const N: usize>(world: &mut World, peer: usize, operations: [KeyOperation; N]) {
    world.transact(CLIENT, peer, transaction(operations), |_, _, _| {});
    wait(world, MOMENT);
}

/// Sends a transaction that nothing blocks, and waits for its outcome.
pub(super) fn run<const N: usize>(world: &mut World, peer: usize, operations: [KeyOperation; N]) {
    let evaluated = world.stats.transactions.evaluated();
    send(world, peer, operations);
    let is_evaluated = world.run_until(5 * SECOND, |world| world.stats.transactions.evaluated() > evaluated);
    expect(world, "scenario", is_evaluated, "a scripted transaction was not evaluated");
}

/// Waits for the notice that frees a committed batch. Until then, the next proposer would commit the batch again.
pub(super) fn let_settle(world: &mut World) {
    world.run_until(2 * SECOND, World::registers_are_settled);
}

pub(super) fn sever(world: &mut World, a: usize, b: usize) {
    world.network.set_cut(a, b, true);
    world.network.set_cut(b, a, true);
    world.break_link(a, b, 1_000);
    wait(world, MOMENT);
}

/// Drops anti-entropy, and the replication messages selected by sender, recipient and key.
pub(super) fn block_applies(world: &mut World, is_blocked: impl Fn(usize, usize, &Bytes) -> bool + 'static) {
    block(world, move |from, to, message| {
        exchange_partition(message).is_some() || applies(message).iter().any(|apply| is_blocked(from, to, &apply.key))
    });
}

pub(super) fn hold(world: &mut World, is_held: impl Fn(usize, usize, &ConsensusMessage) -> bool + 'static) {
    world.intercept_consensus(move |from, to, message| if is_held(from, to, message) { Action::Hold } else { Action::Send });
}

pub(super) fn release(world: &mut World) {
    let held = world.take_held_messages();
    expect(world, "scenario", !held.is_empty(), "no message was held");
    world.deliver_held(held);
    wait(world, MOMENT);
}

/// Heals the cluster, reads and deletes both keys, and runs the final checks.
pub(super) fn audit(mut world: World) -> Vec<Violation> {
    world.check_transaction_histories();
    world.stop_intercepting();
    world.stop_faults();
    world.wait_until("all peers reconnect", World::is_fully_connected);
    world.await_transactions();
    let [first, ..] = owners(&world);
    world.transact_until_evaluated(first, transaction([delete(X), delete(Y)]));
    finish(world)
}

/// Both a and b find X absent. Peer b creates it, while a's batch is held on its way to c.
fn race_to_create(world: &mut World, [a, b, _]: [usize; 3]) {
    sever(world, a, b);
    run(world, a, [read(X)]);
    hold(world, move |from, _, message| from == a && matches!(message, ConsensusMessage::Accept { .. }));
    send(world, a, [create("a")]);
    run(world, b, [create("b")]);
}

pub(super) fn late_accept(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_owners(seed, print_trace);
    race_to_create(&mut world, owners);
    release(&mut world);
    audit(world)
}

/// Before the late batch arrives, c loses the disk with its promise to b.
pub(super) fn late_accept_after_lost_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, _, c]) = start_owners(seed, print_trace);
    race_to_create(&mut world, owners);
    world.intercept(|_, _, _| Action::Send);
    // A new round of a's would make c refuse the late batch, whatever c remembers.
    let is_step =
        |message: &ConsensusMessage| matches!(message, ConsensusMessage::Prepare { .. } | ConsensusMessage::Accept { .. });
    hold(&mut world, move |from, _, message| from == a && is_step(message));
    world.lose_disk(c);
    world.wait_until("c votes again", World::all_owners_vote);
    release(&mut world);
    audit(world)
}

/// Peer a does not learn that its increment was chosen, until b has committed it.
pub(super) fn chosen_and_preempted(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    sever(&mut world, a, b);
    run(&mut world, a, [read(X)]);
    hold(&mut world, move |_, to, message| to == a && matches!(message, ConsensusMessage::Accepted { .. }));
    send(&mut world, a, [read(X).then(Mutation::Add(1))]);
    run(&mut world, b, [read(X)]);

    // The receipt keeps a from adding again. But a lacks the value, and would delete it by taking its dot for unused.
    wait(&mut world, SECOND);
    hold(&mut world, |_, _, _| false);
    wait(&mut world, 3 * SECOND);
    run(&mut world, a, [read(X)]);
    audit(world)
}

/// The votes for a's batch are late, so a gives a transaction up shortly before its short timeout ends at c.
pub(super) fn proposer_times_out(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    run(&mut world, a, [read(X)]);

    let has_rival = Rc::new(Cell::new(false));
    let rival = has_rival.clone();
    hold(&mut world, move |from, to, message| {
        rival.set(rival.get() || (from != a && matches!(message, ConsensusMessage::Prepare { .. })));
        to == a && matches!(message, ConsensusMessage::Accepted { .. })
    });

    let mut hasty = transaction([create("c")]);
    hasty.deadline_ms = 400;
    world.transact(CLIENT, c, hasty, |_, _, _| {});
    wait(&mut world, SECOND / 2);
    expect(&mut world, "fairness", !has_rival.get(), "a transaction without time left has preempted its proposer");
    audit(world)
}

/// Peer a writes X, which b misses. Then b becomes a proposer.
fn write_without_b(world: &mut World, [a, b, _]: [usize; 3]) {
    block_applies(world, move |_, to, _| to == b);
    run(world, a, [create("1")]);
    let_settle(world);
    sever(world, a, b);
}

pub(super) fn stale_proposer(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [_, b, _]) = start_owners(seed, print_trace);
    write_without_b(&mut world, owners);
    run(&mut world, b, [read(X)]);
    audit(world)
}

/// Peer b can reach only c, which has lost its disk.
pub(super) fn stale_proposer_and_empty_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [_, b, c]) = start_owners(seed, print_trace);
    write_without_b(&mut world, owners);
    world.lose_disk(c);
    wait(&mut world, 2 * SECOND);
    send(&mut world, b, [read(X)]);
    audit(world)
}

/// Only a applies its batch.
pub(super) fn commit_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    block_applies(&mut world, move |from, _, _| from == a);
    send(&mut world, a, [create("1")]);
    let_settle(&mut world);
    sever(&mut world, a, b);
    run(&mut world, b, [read(X)]);
    audit(world)
}

/// Peer a's batch is applied for X but not for Y when b takes over.
pub(super) fn half_committed(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    block_applies(&mut world, move |from, _, key| from == a && key == Y);
    send(&mut world, a, [put(X, "1"), put(Y, "1")]);
    sever(&mut world, a, b);
    run(&mut world, b, [read(X), read(Y)]);
    audit(world)
}

/// Peer a is unaware of b's ballot, and reads while b's batch is applied for X but not for Y.
pub(super) fn read_under_old_ballot(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    run(&mut world, a, [read(X)]);
    sever(&mut world, a, b);
    run(&mut world, b, [read(X)]);
    block_applies(&mut world, move |from, _, key| from == b && key == Y);
    world.intercept_consensus(move |from, to, message| match message {
        _ if (from, to) == (b, a) => Action::Drop,
        ConsensusMessage::Accepted { .. } if to == b => Action::Hold,
        _ => Action::Send,
    });
    send(&mut world, b, [put(X, "1"), put(Y, "1")]);
    world.network.heal();
    world.wait_until("a and b reconnect", World::is_fully_connected);
    release(&mut world);
    run(&mut world, a, [read(X), read(Y)]);
    audit(world)
}

/// Peer c's disk completes no write, and then loses power.
pub(super) fn voter_loses_power(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    run(&mut world, a, [create("1")]);
    world.transact(CLIENT, a, transaction([put(X, "2")]), |_, _, _| {});
    cut_power_before_sync(&mut world, c);
    audit(world)
}

/// Peer a restarts after its batch is chosen. No round can commit the batch while its generation is due for sealing.
pub(super) fn proposer_restarts(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, ..]) = start_owners(seed, print_trace);
    world.stop_intercepting();
    run(&mut world, a, [create("1")]);
    hold(&mut world, |_, _, message| matches!(message, ConsensusMessage::Accepted { .. }));
    send(&mut world, a, [put(X, "2")]);
    world.go_down(a, Down::Kill);
    wait(&mut world, 20 * SECOND);
    audit(world)
}

/// Writes X plainly, with W = 1.
pub(super) fn put_on_one_owner(world: &mut World, peer: usize) {
    let request = NativeRequest::Put(Put {
        key: X.into(),
        body: Body::Bytes("1".into()),
        context: Bytes::new(),
        w: Quorum::Exactly(1),
        deadline_ms: DEADLINE_MS,
        retry: None,
        strict: true,
        ttl_ms: 0,
        wants_context: false,
    });
    world.write_among_transactions(CLIENT, peer, request, transaction([put(X, "1")]));
    world.await_transactions();
}

/// A plain write reaches b and a, which reads it in a round and loses power before its sync. Then a and c form the majority.
pub(super) fn reading_proposer_loses_power(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    run(&mut world, a, [read(X)]);
    sever(&mut world, a, c);
    block_applies(&mut world, move |from, to, _| from == b && to == c);

    world.nodes[a].disk_delay = 3 * SECOND;
    put_on_one_owner(&mut world, b);
    send(&mut world, a, [read(X)]);
    world.nodes[a].disk_delay = 0;
    cut_power_before_sync(&mut world, a);

    world.network.set_cut(a, c, false);
    world.network.set_cut(c, a, false);
    world.wait_until("all peers reconnect", World::is_fully_connected);
    wait(&mut world, 3 * SECOND);
    sever(&mut world, a, b);
    sever(&mut world, c, b);
    run(&mut world, a, [read(X)]);
    audit(world)
}

/// A plain write reaches only a. Once a transaction has read it, every later one must.
pub(super) fn minority_write_is_read(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    block(&mut world, |_, _, message| {
        exchange_partition(message).is_some() || applies(message).iter().any(|apply| !apply.needs_sync)
    });
    put_on_one_owner(&mut world, a);
    run(&mut world, a, [read(X)]);
    sever(&mut world, a, b);
    run(&mut world, b, [read(X)]);
    audit(world)
}

/// A lease has expired by a's clock, but not by b's.
pub(super) fn lease_under_skew(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    run(&mut world, a, [read(X).then(Mutation::Put(Body::Bytes("holder".into()), Expiry::After(10_000)))]);
    world.clocks_jumped = true;
    world.nodes[a].clock.set_wall_offset(world.time, 11_000);
    run(&mut world, a, [read(X)]);
    sever(&mut world, a, b);
    run(&mut world, b, [read(X)]);
    audit(world)
}

/// The holder releases a lock with a plain delete, whose first round is slow to reach b and c. If a contender can acquire the lock
/// meanwhile, they report its version, and the second round releases that lock too.
pub(super) fn slow_unlock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, ..]) = start_owners(seed, print_trace);
    run(&mut world, a, [create("holder")]);
    let is_first_round = |message: &PeerMessage| applies(message).iter().any(|apply| apply.report != DotReport::Nothing);
    world.intercept(move |_, _, message| if is_first_round(message) { Action::Hold } else { Action::Send });
    let request = NativeRequest::Remove(Remove {
        key: X.into(),
        path: String::new(),
        context: Bytes::new(),
        w: Quorum::Exactly(2),
        deadline_ms: DEADLINE_MS,
        retry: None,
        strict: false,
    });
    world.write_among_transactions(CLIENT, a, request, transaction([delete(X)]));
    wait(&mut world, MOMENT);
    run(&mut world, a, [create("contender")]);
    release(&mut world);
    audit(world)
}

/// All owners are replaced. After the copy, a batch is applied only by the old ones, and the final pull is slow.
pub(super) fn commit_misses_new_owners(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(Plan { ring: Some(RingPlan::scripted(3)), ..plan(seed, 6) }, print_trace);
    let ([a, ..], partition) = (owners(&world), world.partition_of(X.as_bytes()));
    // Another partition holds up the phase.
    let other = PartitionId(partition.0 ^ 1);
    block(&mut world, move |_, _, message| exchange_partition(message) == Some(other));
    begin_change(&mut world, &[3, 4, 5]);
    stall_in(&mut world, Phase::Copy);
    world.wait_until("the partition is copied", |world| (3..6).all(|n| world.is_voter(n, partition)));
    block_applies(&mut world, |from, to, _| from < 3 && to >= 3);
    send(&mut world, a, [create("1")]);
    let_settle(&mut world);
    block(&mut world, move |from, to, message| {
        exchange_partition(message) == Some(partition) || (from < 3 && to >= 3 && has_applies(message))
    });
    stall_in(&mut world, Phase::Drain);
    run(&mut world, 3, [read(X)]);
    audit(world)
}

/// Peer a stays a member, but the partition moves to much heavier joiners while a's batch is undecided.
fn move_undecided_batch(seed: u64, print_trace: bool) -> World {
    move_stalled_round(seed, print_trace, |message| matches!(message, ConsensusMessage::Accepted { .. })).0
}

/// Starts that move while peer a waits for the selected responses. Also returns that peer.
fn move_stalled_round(seed: u64, print_trace: bool, is_held: fn(&ConsensusMessage) -> bool) -> (World, usize) {
    let mut world = start(Plan { ring: Some(RingPlan::scripted(3)), ..plan(seed, 6) }, print_trace);
    let [a, ..] = owners(&world);
    run(&mut world, a, [read(X)]);
    hold(&mut world, move |_, to, message| to == a && is_held(message));
    send(&mut world, a, [create("1")]);
    let mut target: Vec<_> = world.nodes.iter().map(|node| node.founder()).collect();
    target[3..].iter_mut().for_each(|joiner| joiner.weight = 10);
    commit(&mut world, Command::Reshape(target));
    (world, a)
}

pub(super) fn proposer_loses_partition(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = move_undecided_batch(seed, print_trace);
    wait(&mut world, 4 * SECOND);
    world.stop_intercepting();
    audit_decided(world)
}

/// The former owner never finishes its read, so its transaction runs only if it is passed to the successor.
pub(super) fn former_owner_is_preempted(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, a) = move_stalled_round(seed, print_trace, |message| matches!(message, ConsensusMessage::ReadResult(_)));
    let evaluated = world.stats.transactions.evaluated();
    world.wait_until("reads switch", |world| world.config().phase() >= Some(Phase::Switch));
    wait(&mut world, 2 * SECOND);

    // With some seeds, peer a keeps the partition despite its low weight, and must then finish the round itself.
    if owners(&world).contains(&a) {
        world.stop_intercepting();
    }

    let [successor, ..] = owners(&world);
    world.transact(CLIENT + 1, successor, transaction([put(Y, "1")]), |_, _, _| {});
    world.await_transactions();
    let have_both_run = world.stats.transactions.evaluated() == evaluated + 2;
    expect(&mut world, "transaction", have_both_run, "a planned change failed a transaction");

    world.stop_intercepting();
    audit(world)
}

/// Each batch of the successor outdates the former owner's ballot, so that only a short pause lets the latter win a round.
pub(super) fn successor_is_busy(seed: u64, print_trace: bool) -> Vec<Violation> {
    // Pauses are random, so even a long back-off wins in some runs.
    (0..4).flat_map(|run| compete_with_busy_successor(seed + 1_000 * run, print_trace)).collect()
}

fn compete_with_busy_successor(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = move_undecided_batch(seed, print_trace);
    let deadline = world.time + u64::from(DEADLINE_MS) * 1_000;
    stall_in(&mut world, Phase::Drain);
    let [successor, ..] = owners(&world);
    // Until then the former owner cannot win a round, and its pauses grow.
    let unblocked = world.time + 2 * SECOND;
    while world.time < deadline {
        world.transact(CLIENT + 1, successor, transaction([put(Y, "1")]), |_, _, _| {});
        wait(&mut world, 30 * SECOND / 1_000);
        if world.time > unblocked {
            world.stop_intercepting();
        }
    }
    audit_decided(world)
}

fn audit_decided(mut world: World) -> Vec<Violation> {
    world.await_transactions();
    // With receipts, a batch that was given up would still leave a gap in the clock.
    let mut peers = world.nodes.iter().filter_map(|node| node.peer.as_ref());
    let is_decided = world.stats.transactions.unknown == 0 && peers.all(|peer| peer.transaction_stats().undecided == 0);
    expect(&mut world, "transaction", is_decided, "a planned change left a transaction or its batch unknown");
    audit(world)
}
