//! Directed runs for the reads that a sequencer answers beside its rounds. Peer a is the proposer, and no notices arrive.

use super::appends::{INSTANT, has_seen_any, start_journal, watch};
use super::directed::wait;
use super::ring_changes::{commit, expect, finish};
use super::serial::{bulk, check, drop_held_messages, expect_reply, hold_replies, is_write, resume, send, serial_plan};
use super::transactions::{MOMENT, hold};
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::serial::journal_prefix;
use crate::world::tasks::Promise;
use bytes::Bytes;
use henge::unstable::consensus::ConsensusMessage::{Accept, Peek, PeekResult, Propose};
use henge::unstable::limits::HEDGE_MS_UNKNOWN;
use henge::unstable::membership::Command;
use henge::unstable::redis::Response;
use henge::unstable::redis::Response::{Array, Integer, Null};

fn hold_writes(world: &mut World, node: usize) {
    hold(world, move |from, _, message| from == node && is_write(message));
}

/// Sends two commands on one connection, `pause` microseconds apart, and lets them get as far as they can.
fn send_pair(world: &mut World, node: usize, commands: [&'static str; 2], pause: u64) -> Promise<Response> {
    let client =
        world.serial_client(node, async move |mut connection, _| Array(connection.send_apart(commands, pause).await.into()));
    let replies = world.spawn(node, client);
    wait(world, pause + INSTANT);
    replies
}

/// Peer b has missed an append, so the first response to its peek has the head of its copy.
pub(super) fn reader_has_missed_a_batch(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_journal(serial_plan(seed), print_trace);
    hold(&mut world, move |_, to, message| to == b && matches!(message, Accept { .. }));
    check(&mut world, a, "INCR count", Integer(1));
    check(&mut world, b, "GET count", bulk("1"));
    drop_held_messages(&mut world);
    finish(world)
}

/// A peek at b asks only a, and then c if a does not answer.
pub(super) fn asked_owner_is_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_journal(serial_plan(seed), print_trace);
    hold(&mut world, move |_, to, message| to == c && matches!(message, Peek(_)));
    check(&mut world, b, "GET count", bulk("0"));
    let has_asked_all = has_seen_any(&mut world);
    expect(&mut world, "traffic", !has_asked_all, "a peek has asked more than a majority");

    hold(&mut world, move |from, _, message| from == a && matches!(message, PeekResult(_)));
    let read = send(&mut world, b, "GET count");
    wait(&mut world, HEDGE_MS_UNKNOWN * 1_000 + INSTANT);
    expect(&mut world, "liveness", read.is_resolved(), "a peek has waited beyond the hedging delay");
    resume(&mut world);
    expect_reply(&mut world, read, bulk("0"));
    finish(world)
}

/// Peer b catches up on an entry that is only in the registers. If it took that for lost, it would reload its copy, which fails
/// every WATCH.
pub(super) fn reader_needs_an_uncommitted_entry(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_journal(serial_plan(seed), print_trace);
    let watcher = world.serial_client(b, async |mut connection, task| {
        connection.send("WATCH other".to_string()).await;
        task.wait(2 * MOMENT).await;
        connection.send(Request::Block(vec!["GET other".into(), "GET count".into()])).await
    });
    let watcher = world.spawn(b, watcher);

    wait(&mut world, MOMENT);
    check(&mut world, a, "INCR count", Integer(1));
    expect_reply(&mut world, watcher, Array(vec![bulk("0"), bulk("1")]));
    finish(world)
}

/// A reader misses the start of a ring change. Its list of owners may be out of date, so it must ask the proposer.
pub(super) fn reader_has_missed_an_epoch(seed: u64, print_trace: bool) -> Vec<Violation> {
    let plan = Plan { ring: Some(RingPlan::scripted(3)), ..serial_plan(seed) };
    let (mut world, [_, b, c]) = start_journal(plan, print_trace);
    // Peer 0 proposes the change. Only a weight changes, since the handshake of a new peer would show the ring to the reader.
    let reader = b.max(c);
    world.nodes[reader].drops_control = true;
    let mut target = Vec::from_iter(world.nodes.iter().map(|node| node.founder()));
    target[0].weight = 10;
    commit(&mut world, Command::Reshape(target));
    wait(&mut world, MOMENT);

    watch(&mut world, move |from, message| from == reader && matches!(message, Propose(_)));
    check(&mut world, reader, "GET count", bulk("0"));
    let has_asked_proposer = has_seen_any(&mut world);
    expect(&mut world, "serial", has_asked_proposer, "a peek has counted the owners of another epoch");

    world.nodes[reader].drops_control = false;
    finish(world)
}

/// Peer b shows the effect of an append whose sender c still waits for the reply.
pub(super) fn own_append_is_visible_elsewhere(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_journal(serial_plan(seed), print_trace);
    for (command, reply, count) in [("INCR count", Integer(1), bulk("1")), ("FLUSHDB", OK, Null)] {
        hold_replies(&mut world, c);
        let write = send(&mut world, c, command);
        wait(&mut world, INSTANT);
        check(&mut world, b, "GET count", count.clone());

        let read = send(&mut world, c, "GET count");
        wait(&mut world, INSTANT);
        expect(&mut world, "scenario", !write.is_resolved(), "the append has ended");
        resume(&mut world);
        expect_reply(&mut world, read, count);
        expect_reply(&mut world, write, reply);
    }
    finish(world)
}

/// A position gets another entry than a peer expects. First the journal starts over, as it can after the loss of a majority. Then
/// a takes the position of c's append.
pub(super) fn position_has_another_entry(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_journal(serial_plan(seed), print_trace);
    let key = |kind: u8, number: u64| Bytes::from([&journal_prefix()[..], &[kind], &number.to_be_bytes()].concat());
    world.delete_journal_keys(&[key(b'h', 0), key(b'e', 1)]);
    check(&mut world, a, "SET count 7", OK);
    check(&mut world, c, "GET count", bulk("7"));

    hold_writes(&mut world, c);
    let write = send(&mut world, c, "SET other 1");
    wait(&mut world, INSTANT);
    check(&mut world, a, "INCR count", Integer(8));
    let read = send(&mut world, c, "GET count");
    wait(&mut world, INSTANT);

    resume(&mut world);
    expect_reply(&mut world, read, bulk("8"));
    expect_reply(&mut world, write, OK);
    finish(world)
}

/// In three pipelines at c, the first command is held up while the second could run.
pub(super) fn pipelines_are_held_up(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_journal(serial_plan(seed), print_trace);
    hold_writes(&mut world, c);
    let replies = send_pair(&mut world, c, ["INCR count", "GET count"], INSTANT);
    resume(&mut world);
    expect_reply(&mut world, replies, Array(vec![Integer(1), bulk("1")]));

    hold(&mut world, move |_, to, message| to == c && matches!(message, PeekResult(_)));
    let replies = send_pair(&mut world, c, ["GET count", "INCR count"], INSTANT);
    resume(&mut world);
    expect_reply(&mut world, replies, Array(vec![bulk("1"), Integer(2)]));

    // The first read finds an expired key, and so joins a round, which loses a race.
    check(&mut world, a, "SET lease 1 EX 20", OK);
    check(&mut world, c, "EXISTS lease", Integer(1));
    world.nodes[c].clock.set_wall_offset(world.time, 30_000);
    hold_writes(&mut world, c);
    let replies = send_pair(&mut world, c, ["MGET lease count", "GET count"], 0);
    check(&mut world, a, "INCR count", Integer(3));
    resume(&mut world);
    expect_reply(&mut world, replies, Array(vec![Array(vec![Null, bulk("3")]), bulk("3")]));
    finish(world)
}
