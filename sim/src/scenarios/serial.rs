//! Directed runs for the rules of a serial database. Its journal has the owners a, b and c, and no notices arrive.

use super::channels::{expect_received, subscribe_to};
use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::transactions::{hold, plan, release};
use crate::node::Down;
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::serial::{HOLD_TIMEOUT, journal_prefix};
use crate::world::tasks::Promise;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::message::{SubscriberId, Topic};
use henge::unstable::ops::JournalSettings;
use henge::unstable::redis::Response;
use henge::unstable::redis::Response::Integer;
use std::time::Duration;

pub(super) fn serial_plan(seed: u64) -> Plan {
    Plan { redis: Some(RedisPlan::default()), ..plan(seed, 3) }
}

pub(crate) fn start_owners(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let world = start(serial_plan(seed), print_trace);
    let owners = world.owners_of(world.journal_partition()).try_into().expect("there are three owners");
    (world, owners)
}

pub(super) fn send(world: &mut World, node: usize, command: &str) -> Promise<Response> {
    let command = command.to_string();
    let client = world.serial_client(node, async |mut connection, _| connection.send(command).await);
    world.spawn(node, client)
}

pub(super) fn call(world: &mut World, node: usize, command: &str) -> Option<Response> {
    let reply = send(world, node, command);
    world.join(reply)
}

pub(super) fn expect_reply(world: &mut World, reply: Promise<Response>, expected: Response) {
    let reply = world.join(reply);
    expect(world, "serial", reply.as_ref() == Some(&expected), &format!("the reply is {reply:?}, and not {expected:?}"));
}

pub(super) fn check(world: &mut World, node: usize, command: &str, expected: Response) {
    let reply = send(world, node, command);
    expect_reply(world, reply, expected);
}

pub(super) fn check_fails(world: &mut World, node: usize, command: &str, reason: &str) {
    let reply = call(world, node, command);
    let has_failed = matches!(&reply, Some(Response::Error(error)) if error.to_string().contains(reason));
    expect(world, "serial", has_failed, &format!("the reply is {reply:?}, and not an error with {reason:?}"));
}

pub(super) fn bulk(text: &'static str) -> Response {
    Response::Bulk(text.into())
}

/// True for the proposal of a write. Only those have tickets, and the fields of a proposal are private.
pub(super) fn is_write(message: &ConsensusMessage) -> bool {
    matches!(message, ConsensusMessage::Propose(proposal) if format!("{proposal:?}").contains("Ticket"))
}

/// Holds the outcomes of the transactions that a peer forwards.
pub(super) fn hold_replies(world: &mut World, node: usize) {
    use ConsensusMessage::{Forwarded, Tentative};
    hold(world, move |_, to, message| to == node && matches!(message, Forwarded { .. } | Tentative(_)));
}

/// Delivers the held messages, and holds no more.
pub(super) fn resume(world: &mut World) {
    world.stop_intercepting();
    release(world);
}

pub(super) fn drop_held_messages(world: &mut World) {
    world.take_held_messages();
    world.stop_intercepting();
}

/// Makes a peer begin its rounds with the exclusive lock for the next second. Requires: it has a copy, and gets no notices.
pub(super) fn lose_a_race(world: &mut World, loser: usize, winner: usize) {
    check(world, winner, "SET race won", OK);
    check(world, loser, "SET race lost", OK);
}

/// Peer b is frozen while the entries after its copy are replaced by a snapshot.
pub(super) fn copy_falls_behind_a_trim(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    check(&mut world, b, "SADD members first", Integer(1));
    world.nodes[b].paused_until = world.time + 60 * SECOND;
    for member in 0..14 {
        check(&mut world, c, &format!("SADD members {member}"), Integer(1));
    }
    world.poll_until(3 * SECOND, "serial", "the journal is trimmed", |world| world.internal_keys_at(a) < 8);

    world.resume(b);
    wait(&mut world, 3 * SECOND / 2);
    check(&mut world, b, "SADD members last", Integer(1));
    for node in [b, a, c] {
        check(&mut world, node, "SCARD members", Integer(16));
    }
    finish(world)
}

/// Peer c has the lock when it finds its copy behind a trim. Each of its reads then takes three seconds.
pub(super) fn holder_reloads(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "SADD members first", Integer(1));
    for member in 0..14 {
        check(&mut world, b, &format!("SADD members {member}"), Integer(1));
    }
    world.poll_until(3 * SECOND, "serial", "the journal is trimmed", |world| world.internal_keys_at(a) < 8);

    hold_replies(&mut world, c);
    let slow = send(&mut world, c, "SADD members last");
    wait(&mut world, SECOND / 10);
    // The refusal of its append makes c take the lock.
    release(&mut world);
    let other = send(&mut world, b, "INCR count");
    wait(&mut world, 3 * SECOND);
    release(&mut world);
    wait(&mut world, 3 * SECOND);
    expect(&mut world, "fairness", other.is_resolved(), "a write waits for the reload of another peer");

    resume(&mut world);
    expect_reply(&mut world, slow, Integer(1));
    expect_reply(&mut world, other, Integer(1));
    finish(world)
}

/// The subscriber at b gets the events of all peers in one order, until a snapshot replaces some that b has not read.
pub(super) fn events_are_trimmed(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    check(&mut world, b, "CONFIG SET notify-keyspace-events Es", OK);
    subscribe_to(&mut world, b, Topic::Channel("__keyevent@0__:sadd".into()));
    for (node, key) in [(c, "first"), (b, "second"), (a, "third")] {
        check(&mut world, node, &format!("SADD {key} member"), Integer(1));
    }
    check(&mut world, b, "SADD first member", Integer(0));
    expect_received(&mut world, b, &["first", "second", "third"]);

    world.nodes[b].paused_until = world.time + 60 * SECOND;
    for member in 0..14 {
        check(&mut world, c, &format!("SADD members {member}"), Integer(1));
    }
    world.poll_until(3 * SECOND, "serial", "the journal is trimmed", |world| world.internal_keys_at(a) < 8);
    world.resume(b);
    wait(&mut world, 3 * SECOND / 2);

    // The pause may have ended the subscription too, and a new one must also learn of the missing events.
    let subscriber = SubscriberId(b as u64);
    world.take_disconnection(subscriber);
    subscribe_to(&mut world, b, Topic::Channel("__keyevent@0__:sadd".into()));
    check(&mut world, b, "SCARD members", Integer(14));
    wait(&mut world, SECOND / 10);

    let has_all = world.deliveries.get(&subscriber).is_some_and(|keys| keys.len() == 14);
    let is_told = world.take_disconnection(subscriber);
    expect(&mut world, "serial", has_all || is_told, "a subscriber has missed events, and is still connected");
    finish(world)
}

/// The clock of c is an hour ahead: for a moment, and then from its start on.
pub(super) fn clock_is_an_hour_ahead(seed: u64, print_trace: bool) -> Vec<Violation> {
    const HOUR_MS: i64 = 3_600_000;

    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "SET session ada EX 1800", OK);
    world.set_clock_offset(c, HOUR_MS);
    check_fails(&mut world, c, "GET session", "clock");
    world.set_clock_offset(c, 0);
    check(&mut world, a, "GET session", bulk("ada"));

    world.go_down_for(c, Down::Kill, SECOND);
    world.set_clock_offset(c, HOUR_MS);
    world.wait_until("the peer has started", |world| world.nodes[c].peer.is_some());
    call(&mut world, c, "GET session");
    check(&mut world, a, "GET session", bulk("ada"));

    world.set_clock_offset(c, 0);
    wait(&mut world, 3 * SECOND);
    check(&mut world, c, "GET session", bulk("ada"));
    check(&mut world, c, "DEL session", Integer(1));
    finish(world)
}

/// A client waits in XREAD at c. At b, one client adds an entry, and another deletes the stream right behind it.
pub(super) fn entry_is_deleted_at_once(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    let read = send(&mut world, c, "XREAD BLOCK 5000 STREAMS log $");
    wait(&mut world, SECOND);

    world.nodes[c].paused_until = world.time + SECOND / 4;
    send(&mut world, b, "XADD log 1-1 f v");
    check(&mut world, b, "DEL log", Integer(1));

    let entry = Response::Array(vec![bulk("1-1"), Response::Array(vec![bulk("f"), bulk("v")])]);
    expect_reply(&mut world, read, Response::Keyed(vec![(bulk("log"), Response::Array(vec![entry]))]));
    finish(world)
}

/// Peer c dies within a record of several entries, and then b within a snapshot.
pub(super) fn writers_die_halfway(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    let value = "x".repeat(8_000);
    send(&mut world, c, &format!("SET lost {value}"));
    world.wait_until("the record has begun", |world| world.journal_keys_named(b'e') >= 3);
    world.go_down_for(c, Down::Kill, SECOND);
    wait(&mut world, 4 * SECOND);

    check(&mut world, b, "EXISTS lost", Integer(0));
    check(&mut world, b, &format!("SET large {value}"), OK);
    world.wait_until("the snapshot has begun", |world| world.journal_keys_named(b'p') >= 3);
    world.go_down_for(b, Down::Kill, SECOND);

    check(&mut world, a, "STRLEN large", Integer(8_000));
    finish(world)
}

/// Commands at c follow writes at b, which its copy lacks.
pub(super) fn stale_copy_answers(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "INCR count", Integer(1));
    check(&mut world, b, "SADD members m", Integer(1));
    check(&mut world, c, "SREM members m", Integer(1));

    // The first read runs beside the rounds, and the second in one.
    for (write, read, expected) in [("SET first 1", "EXISTS first", 1), ("SET second 1", "DBSIZE", 3)] {
        hold(&mut world, move |_, to, message| to == c && matches!(message, ConsensusMessage::PeekResult(_)));
        send(&mut world, c, read);
        wait(&mut world, SECOND / 20);
        check(&mut world, b, write, OK);
        let later = send(&mut world, c, read);
        wait(&mut world, 1_000);

        resume(&mut world);
        expect_reply(&mut world, later, Integer(expected));
    }
    finish(world)
}

/// Peer c finds a key expired that b's clock would keep.
pub(super) fn key_expires_at_a_fast_clock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, b, "SET lease 1 EX 20", OK);
    check(&mut world, c, "EXISTS lease", Integer(1));
    world.nodes[c].clock.set_wall_offset(world.time, 30_000);
    check(&mut world, c, "EXISTS lease", Integer(0));
    world.go_down_for(c, Down::Kill, SECOND);
    check(&mut world, b, "EXISTS lease", Integer(0));
    finish(world)
}

/// Clients of b wait for a key and watch it, and c takes the push.
pub(super) fn another_peer_pushes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    let watcher = world.serial_client(b, async |mut connection, task| {
        connection.send("WATCH watched".to_string()).await;
        task.wait(3 * SECOND).await;
        connection.send(Request::Block(vec!["DEL watched".into()])).await
    });
    let watcher = world.spawn(b, watcher);
    let worker = send(&mut world, b, "BRPOPLPUSH jobs active 2");

    wait(&mut world, SECOND / 2);
    check(&mut world, c, "LPUSH jobs job", Integer(1));
    check(&mut world, c, "LPUSH watched job", Integer(1));
    expect_reply(&mut world, worker, bulk("job"));
    expect_reply(&mut world, watcher, Response::NullArray);
    finish(world)
}

/// The replies of pops are delivered, dropped, lost with their peer, or overtaken by a delete.
pub(super) fn pops_are_not_delivered(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    let rest = Response::Array(vec![bulk("1"), bulk("3")]);
    check(&mut world, b, "RPUSH jobs 1 2 3", Integer(3));

    let first = call(&mut world, c, "LPOP jobs");
    if let Some(Response::Held(_, receipt)) = call(&mut world, c, "LPOP jobs") {
        receipt.confirm();
    }
    wait(&mut world, SECOND);
    drop(first);
    wait(&mut world, SECOND);
    check(&mut world, b, "LRANGE jobs 0 -1", rest.clone());

    let _unsent = [(); 2].map(|()| call(&mut world, c, "LPOP jobs"));
    world.go_down_for(c, Down::Kill, SECOND);
    check(&mut world, b, "LLEN jobs", Integer(0));
    wait(&mut world, HOLD_TIMEOUT + SECOND);
    check(&mut world, b, "LRANGE jobs 0 -1", rest);

    let purged = call(&mut world, b, "LPOP jobs 2");
    check(&mut world, b, "DEL jobs", Integer(0));
    drop(purged);
    wait(&mut world, SECOND);
    check(&mut world, b, "LLEN jobs", Integer(0));
    finish(world)
}

/// A record of c stalls after its first entry, for longer than b would yield to a writer without the lock.
pub(super) fn long_record_stalls(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "INCR count", Integer(1));

    hold_replies(&mut world, c);
    let large = send(&mut world, c, &format!("SET large {}", "x".repeat(1_000)));
    wait(&mut world, SECOND / 10);
    let small = send(&mut world, b, "INCR count");
    wait(&mut world, SECOND * 8 / 10);
    expect(&mut world, "serial", !small.is_resolved(), "the record has been interrupted");

    resume(&mut world);
    expect_reply(&mut world, large, OK);
    expect_reply(&mut world, small, Integer(2));
    finish(world)
}

/// The commits of c are slow, and a short pause within its record costs it the lock, for which b waits.
pub(super) fn record_outlasts_its_lock(seed: u64, print_trace: bool) -> Vec<Violation> {
    const ENTRIES: usize = 24;
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "INCR count", Integer(1));

    hold_replies(&mut world, c);
    let large = send(&mut world, c, &format!("SET large {}", "x".repeat((ENTRIES - 1) * 512)));
    wait(&mut world, SECOND / 10);
    let small = send(&mut world, b, "INCR count");
    world.nodes[c].paused_until = world.time + SECOND * 4 / 10;
    for _ in 0..ENTRIES + 2 {
        wait(&mut world, SECOND * 3 / 10);
        let held = world.take_held_messages();
        world.deliver_held(held);
    }

    expect(&mut world, "serial", large.is_resolved(), "the record has been interrupted");
    world.stop_intercepting();
    let held = world.take_held_messages();
    world.deliver_held(held);
    expect_reply(&mut world, large, OK);
    expect_reply(&mut world, small, Integer(2));
    finish(world)
}

/// The commits of c are held up beyond the deadlines of two blocked clients, one of which has been served.
pub(super) fn blocked_clients_time_out(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, _, c]) = start_owners(seed, print_trace);
    let served = send(&mut world, c, "BRPOPLPUSH jobs active 1");
    let idle = send(&mut world, c, "BRPOPLPUSH nothing active 1");
    wait(&mut world, SECOND / 2);

    // After this read, no other is due before the commit.
    check(&mut world, c, "LLEN jobs", Integer(0));
    hold(&mut world, move |from, _, _| from == c);
    let push = send(&mut world, c, "LPUSH jobs job");
    wait(&mut world, SECOND * 6 / 10);
    expect(&mut world, "serial", idle.is_resolved(), "a blocked client has not timed out");

    resume(&mut world);
    expect_reply(&mut world, idle, Response::NullArray);
    expect_reply(&mut world, push, Integer(1));
    expect_reply(&mut world, served, bulk("job"));
    finish(world)
}

/// All disks fill up during one consensus round.
pub(super) fn journal_fills_equal_disks(seed: u64, print_trace: bool) -> Vec<Violation> {
    fill_disks(serial_plan(seed), print_trace, [1 << 20; 3])
}

/// The disk of c fills up first, so that c lacks entries.
pub(super) fn journal_fills_unequal_disks(seed: u64, print_trace: bool) -> Vec<Violation> {
    fill_disks(serial_plan(seed), print_trace, [3 << 19, 3 << 19, 1 << 20])
}

/// The proposer has room for an append that both other owners ignore.
pub(super) fn journal_fills_the_other_disks(seed: u64, print_trace: bool) -> Vec<Violation> {
    // Without snapshots, no ordinary round finds the full disks first.
    let mut plan = serial_plan(seed);
    plan.serial.journal = Some(JournalSettings { retention: Duration::from_millis(500), ..JournalSettings::default() });
    fill_disks(plan, print_trace, [3 << 19, 1 << 20, 1 << 20])
}

/// A queue fills the disks. Reads go on, and a flush leaves only the head, the catalog and the floor.
fn fill_disks(plan: Plan, print_trace: bool, free_bytes: [u64; 3]) -> Vec<Violation> {
    let mut world = start(plan, print_trace);
    let [a, b, c] = world.owners_of(world.journal_partition()).try_into().expect("there are three owners");
    for (node, bytes) in [a, b, c].into_iter().zip(free_bytes) {
        world.nodes[node].limit_free_space(bytes);
    }

    let push = format!("LPUSH jobs {}", "x".repeat(4_000));
    let mut jobs = 0;
    while call(&mut world, b, &push) == Some(Integer(jobs + 1)) {
        jobs += 1;
    }
    check_fails(&mut world, c, "RPOP jobs", "nothing was written");

    let [_, length] = [&push, "LLEN jobs"].map(|command| send(&mut world, c, command));
    expect_reply(&mut world, length, Integer(jobs));
    check(&mut world, c, "FLUSHDB ASYNC", OK);
    check(&mut world, b, "LLEN jobs", Integer(0));

    world.poll_until(5 * SECOND, "serial", "the journal is trimmed", |world| world.internal_keys_at(a) <= 3);
    finish(world)
}

/// An entry is missing, as it can be after the loss of a majority. Peer b already has a copy, and c cannot load one.
pub(super) fn journal_is_damaged(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    for length in 1..=3 {
        check(&mut world, b, "LPUSH jobs job", Integer(length));
    }
    world.delete_journal_keys(&[[&journal_prefix()[..], b"e", &2u64.to_be_bytes()].concat().into()]);

    check_fails(&mut world, c, "LLEN jobs", "unreadable");
    check_fails(&mut world, c, "FLUSHDB NOW", "unreadable");
    check(&mut world, c, "FLUSHDB", OK);
    for (node, length) in [b, c, a].into_iter().zip(1..) {
        check(&mut world, node, "LPUSH jobs job", Integer(length));
    }
    finish(world)
}
