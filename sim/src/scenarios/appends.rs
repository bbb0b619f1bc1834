//! Directed runs for the rounds that append to a journal. Peer a is its proposer, no notices arrive, and no snapshot is due.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::serial::{bulk, check, drop_held_messages, expect_reply, hold_replies, is_write, resume, send, serial_plan};
use super::transactions::{MOMENT, block_applies, hold};
use crate::node::Down;
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::Plan;
use crate::world::redis::{Connection, Frontend};
use crate::world::serial::journal_prefix;
use crate::world::tasks::{Promise, Task};
use crate::world::{Action, World};
use henge::unstable::backup::{Copies, saved_serial_keys};
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::consensus::ConsensusMessage::{Accept, PeekResult, Read, Survey};
use henge::unstable::ops::JournalSettings;
use henge::unstable::redis::Response;
use henge::unstable::redis::Response::Integer;
use henge::unstable::ring::DatabaseId;
use henge::unstable::storage::StoppedStore;

/// Ample for a few rounds, and too short for a resend or a delayed commit (microseconds).
pub(super) const INSTANT: u64 = SECOND / 40;

/// Every peer is an owner.
fn start_empty<const N: usize>(mut plan: Plan, print_trace: bool) -> (World, [usize; N]) {
    plan.serial.journal = Some(JournalSettings::default());
    let world = start(plan, print_trace);
    let owners = world.owners_of(world.journal_partition()).try_into().expect("the plan has this many replicas");
    (world, owners)
}

/// Starts a journal whose only entry sets `count` and `other` to 0. Every copy is current, and the next append needs no read.
pub(super) fn start_journal<const N: usize>(plan: Plan, print_trace: bool) -> (World, [usize; N]) {
    let (mut world, owners) = start_empty::<N>(plan, print_trace);
    check(&mut world, owners[0], "MSET count 0 other 0", OK);
    wait(&mut world, MOMENT);
    for owner in owners {
        check(&mut world, owner, "GET count", bulk("0"));
    }
    wait(&mut world, 4 * MOMENT);
    (world, owners)
}

/// Lets all consensus messages pass, and keeps copies of the selected ones for [`has_seen_any`].
pub(super) fn watch(world: &mut World, is_selected: impl Fn(usize, &ConsensusMessage) -> bool + 'static) {
    world.intercept_consensus(move |from, _, message| if is_selected(from, message) { Action::SendAndHold } else { Action::Send });
}

pub(super) fn has_seen_any(world: &mut World) -> bool {
    !world.take_held_messages().is_empty()
}

/// Sends an increment whose batch cannot be chosen yet.
fn increment_without_quorum(world: &mut World, node: usize, missing_vote: &str) -> Promise<Response> {
    let reply = send(world, node, "INCR count");
    wait(world, INSTANT);
    expect(world, "durability", !reply.is_resolved(), &format!("an append is acknowledged without {missing_vote}"));
    reply
}

/// Checks that a plain read would find the head and this many entries.
fn expect_committed(world: &mut World, entries: u64, otherwise: &str) {
    let replicas = (0..world.nodes.len()).filter(|node| world.internal_keys_at(*node) > entries).count();
    expect(world, "serial", replicas >= 2, otherwise);
}

/// Round trips and syncs take fixed times, so the duration of a command shows how many it has waited for.
pub(super) fn waits_are_counted(seed: u64, print_trace: bool) -> Vec<Violation> {
    const ROUND_TRIP: u64 = 8_000;
    const SYNC: u64 = 5_000;
    const WRITES: usize = 7;

    let mut plan = serial_plan(seed);
    // The frames that leave together are handled in one batch, as they are after one read of a socket.
    plan.network.delay_max = plan.network.delay_min;
    plan.tuning.batch_delay = Some(100);
    let (mut world, owners) = start_journal::<3>(plan, print_trace);
    for node in &mut world.nodes {
        node.link_delay = ROUND_TRIP / 4;
    }

    for owner in owners {
        set_disk_delays(&mut world, SYNC);
        check(&mut world, owner, "GET other", bulk("0"));
        wait(&mut world, SECOND);
        let time = time_of(&mut world, owner, "GET other", bulk("0"));
        expect_time(&mut world, "a read of a settled journal", time, ROUND_TRIP);

        // A single write may also wait for a new segment of a log.
        let mut times = Vec::from_iter((0..WRITES).map(|value| time_of(&mut world, owner, &format!("SET key {value}"), OK)));
        times.sort_unstable();
        expect_time(&mut world, "the median write", times[WRITES / 2], ROUND_TRIP + SYNC);

        set_disk_delays(&mut world, 10 * SYNC);
        let stalled = send(&mut world, owner, "SET key last");
        wait(&mut world, 2 * ROUND_TRIP);
        let time = time_of(&mut world, owner, "GET other", bulk("0"));
        expect_time(&mut world, "a read beside a stalled write", time, ROUND_TRIP);
        expect(&mut world, "scenario", !stalled.is_resolved(), "the write has not stalled");
        expect_reply(&mut world, stalled, OK);
    }

    set_disk_delays(&mut world, 0);
    finish(world)
}

fn set_disk_delays(world: &mut World, delay: u64) {
    for node in &mut world.nodes {
        node.disk_delay = delay;
    }
}

fn time_of(world: &mut World, node: usize, command: &str, expected: Response) -> u64 {
    let began = world.time;
    check(world, node, command, expected);
    world.time - began
}

fn expect_time(world: &mut World, what: &str, time: u64, expected: u64) {
    /// The plan's own delays. They are less than a sync, and than one message.
    const OVERHEAD_MAX: u64 = 3_000;
    let is_expected = (expected..expected + OVERHEAD_MAX).contains(&time);
    expect(world, "serial", is_expected, &format!("{what} has taken {time} µs, and not {expected}"));
}

/// No commit leaves a. All peers then lose power, and the other two must find the acknowledged entries in their registers.
pub(super) fn power_fails_before_the_commits(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_journal(serial_plan(seed), print_trace);
    block_applies(&mut world, |_, _, _| true);
    for count in 1..=3 {
        check(&mut world, a, "INCR count", Integer(count));
    }
    wait(&mut world, MOMENT);

    for (node, seconds) in [(a, 8), (b, 1), (c, 1)] {
        world.go_down_for(node, Down::PowerCut, seconds * SECOND);
    }
    world.stop_intercepting();
    wait(&mut world, 5 * SECOND);
    check(&mut world, b, "GET count", bulk("3"));
    finish(world)
}

/// No commit leaves a. All peers then lose power, and a backup reads the directories of the other two.
pub(super) fn backup_follows_a_power_cut(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_journal(serial_plan(seed), print_trace);
    block_applies(&mut world, |_, _, _| true);
    for key in 0..3 {
        check(&mut world, a, &format!("SET key{key} value"), OK);
    }
    for node in [a, b, c] {
        world.go_down_for(node, Down::PowerCut, SECOND);
    }

    let stores = [b, c].map(|node| {
        let store = StoppedStore::open(world.nodes[node].disk.copy()).expect("a power cut corrupts nothing");
        (world.nodes[node].name.clone(), store)
    });
    let mut copies = Copies::new(Vec::from(stores)).expect("the directories belong to one cluster");
    let keys = saved_serial_keys(&mut copies, DatabaseId::default());
    expect(&mut world, "durability", keys == Some(5), &format!("a backup has {keys:?} of five acknowledged keys"));

    world.stop_intercepting();
    wait(&mut world, 5 * SECOND);
    finish(world)
}

/// No commit leaves a, whose client keeps writing large values.
pub(super) fn commits_fall_behind(seed: u64, print_trace: bool) -> Vec<Violation> {
    const VALUE_BYTES: usize = 4 << 10;
    /// The repeated deltas, a new entry, and its head.
    const BATCH_BYTES_MAX: usize = (16 << 10) + VALUE_BYTES + (1 << 10);

    let (mut world, [a, b, _]) = start_journal(serial_plan(seed), print_trace);
    block_applies(&mut world, |_, _, _| true);
    let client = world.serial_client(a, async |mut connection, _| {
        for _ in 0..8 {
            connection.send(format!("LPUSH jobs {}", "x".repeat(VALUE_BYTES))).await;
        }
    });
    let client = world.spawn(a, client);
    wait(&mut world, 2 * MOMENT);

    let bytes = world.unsettled_bytes(b, world.journal_partition());
    expect(&mut world, "scenario", bytes > 2 * VALUE_BYTES, "no deltas were repeated");
    expect(&mut world, "serial", bytes <= BATCH_BYTES_MAX, &format!("a batch has grown to {bytes} bytes"));

    world.stop_intercepting();
    world.join(client);
    check(&mut world, b, "LLEN jobs", Integer(8));
    finish(world)
}

/// Plain reads may follow a journal's first append, a read of its head, or a refused append. Each must leave the entries readable.
pub(super) fn plain_reads_follow(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_empty(serial_plan(seed), print_trace);
    check(&mut world, b, "GET count", Response::Null);
    find_room(&mut world, a);
    check(&mut world, a, "INCR count", Integer(1));
    expect_committed(&mut world, 1, "the first append is acknowledged before its commit");
    wait(&mut world, INSTANT);
    check(&mut world, b, "GET count", bulk("1"));

    check(&mut world, a, "INCR count", Integer(2));
    check(&mut world, c, "GET count", bulk("2"));

    find_room(&mut world, a);
    check(&mut world, a, "INCR count", Integer(3));
    hold_replies(&mut world, c);
    let loser = send(&mut world, c, "INCR count");
    wait(&mut world, INSTANT);
    expect_committed(&mut world, 3, "an append is refused before the commit of the winner");

    resume(&mut world);
    expect_reply(&mut world, loser, Integer(4));
    finish(world)
}

/// Runs an unrelated transaction in the journal's partition, after which no append needs a read to check for room.
fn find_room(world: &mut World, node: usize) {
    let mut keys = (0..1_000).map(|number| format!("hash{number}"));
    let key = keys.find(|key| world.partition_of(key.as_bytes()) == world.journal_partition()).expect("there are few partitions");
    let command = format!("HINCRBY {key} field 1");
    world.run_task(node, async |task: Task| Connection::new(&Frontend::new(task)).send(command).await);
}

/// Peers b and c ignore a batch until it is sent again, as they do on full disks. Later b takes over.
pub(super) fn batch_is_ignored_once(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_journal(serial_plan(seed), print_trace);
    hold(&mut world, |_, _, message| matches!(message, Accept { .. }));
    let resent = increment_without_quorum(&mut world, a, "a second vote");
    drop_held_messages(&mut world);
    expect_reply(&mut world, resent, Integer(1));

    // A full replica would serve the read of this catch-up.
    wait(&mut world, 4 * MOMENT);
    check(&mut world, b, "GET count", bulk("1"));
    expect_check_for_room(&mut world, b, 2, "a resend");

    world.go_down_for(a, Down::Kill, 4 * SECOND);
    wait(&mut world, 3 * SECOND);
    expect_check_for_room(&mut world, b, 3, "a takeover");
    finish(world)
}

fn expect_check_for_room(world: &mut World, node: usize, count: i64, cause: &str) {
    watch(world, |_, message| matches!(message, Read(read) if read.adds_data));
    check(world, node, "INCR count", Integer(count));
    let has_checked = has_seen_any(world);
    expect(world, "serial", has_checked, &format!("the append after {cause} has not asked the replicas for room"));
}

/// Peer b takes over, and finds room with another key. It must still read the head, which may differ from that in the registers
/// after a loss of data.
pub(super) fn successor_finds_room_elsewhere(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_journal(serial_plan(seed), print_trace);
    world.go_down_for(a, Down::Kill, 6 * SECOND);
    let head = [journal_prefix(), vec![b'h']].concat();
    watch(&mut world, move |_, message| matches!(message, Read(read) if read.keys.iter().any(|(key, _)| key.starts_with(&head))));
    wait(&mut world, 3 * SECOND);

    find_room(&mut world, b);
    check(&mut world, b, "INCR count", Integer(1));
    let has_read_head = has_seen_any(&mut world);
    expect(&mut world, "serial", has_read_head, "a new proposer has appended without reading the head");
    finish(world)
}

/// Peer c sends three appends, for which b does not vote. Each also lacks a synced vote of a or of c for a while.
pub(super) fn votes_are_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_journal(serial_plan(seed), print_trace);
    hold(&mut world, move |_, to, message| to == b && matches!(message, Accept { .. }));
    for (slow, count, missing_vote) in [(a, 1, "the proposer's synced vote"), (c, 2, "the sender's synced vote")] {
        world.nodes[slow].disk_delay = 2 * INSTANT;
        let reply = increment_without_quorum(&mut world, c, missing_vote);
        world.nodes[slow].disk_delay = 0;
        expect_reply(&mut world, reply, Integer(count));
        wait(&mut world, INSTANT);
    }

    hold(&mut world, |_, _, message| matches!(message, Accept { .. }));
    let reply = increment_without_quorum(&mut world, c, "the sender's vote");
    resume(&mut world);
    expect_reply(&mut world, reply, Integer(3));
    finish(world)
}

/// Only the proposer and the sender vote for an append, but the journal has five owners.
pub(super) fn two_of_five_vote(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, ..]) = start_journal::<5>(Plan { peers: 5, replicas: 5, ..serial_plan(seed) }, print_trace);
    hold(&mut world, move |_, to, message| to != b && matches!(message, Accept { .. }));
    let reply = increment_without_quorum(&mut world, b, "a third vote");
    resume(&mut world);
    expect_reply(&mut world, reply, Integer(1));
    finish(world)
}

/// Peer b misses an append, and c then loses its disk and cannot recover its votes. It counts neither in a peek nor as a sender.
pub(super) fn owner_has_a_new_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_journal(serial_plan(seed), print_trace);
    let is_held = move |from: usize, to: usize, message: &ConsensusMessage| match message {
        Accept { .. } | PeekResult(_) => (from, to) == (a, b),
        _ => matches!(message, Survey { .. }),
    };
    hold(&mut world, is_held);
    check(&mut world, a, "INCR count", Integer(1));
    wait(&mut world, 6 * MOMENT);
    world.lose_disk(c);
    wait(&mut world, 3 * SECOND);
    world.wait_until("all peers reconnect", World::is_fully_connected);

    let read = send(&mut world, b, "GET count");
    wait(&mut world, INSTANT);
    hold(&mut world, |_, _, message| matches!(message, Survey { .. }));
    expect_reply(&mut world, read, bulk("1"));

    check(&mut world, c, "INCR count", Integer(2));
    let is_voter = world.is_voter(c, world.journal_partition());
    expect(&mut world, "scenario", !is_voter, "the new disk has recovered its votes");
    hold(&mut world, is_held);
    let reply = increment_without_quorum(&mut world, c, "a second voter");
    drop_held_messages(&mut world);
    expect_reply(&mut world, reply, Integer(3));
    finish(world)
}

/// Peer b writes a key with a TTL, and dies. Peer c leaves its deletion to b for a second, and no longer.
pub(super) fn last_writer_dies(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_journal(serial_plan(seed), print_trace);
    check(&mut world, b, "SET lease 1 PX 200", OK);
    check(&mut world, c, "EXISTS lease", Integer(1));
    world.go_down_for(b, Down::Kill, 3 * SECOND);

    watch(&mut world, move |from, message| from == c && is_write(message));
    for (is_due, otherwise) in [(false, "an idle peer races with the last writer"), (true, "an expired key is never deleted")] {
        wait(&mut world, SECOND);
        let has_written = has_seen_any(&mut world);
        expect(&mut world, "serial", has_written == is_due, otherwise);
    }
    finish(world)
}
