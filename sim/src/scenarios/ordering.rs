//! Directed runs for the order of Redis commands. The Redis oracle judges their histories.
//!
//! In a command, `$` and `%` stand for the two keys of a group.

use super::directed::{SECOND, exchange_partition, start, wait};
use super::redis::{block_writes, cut_off};
use super::ring_changes::{begin_change, block, expect, finish, reshape};
use super::sites;
use super::transactions::{self, MOMENT, sever};
use crate::oracle::Violation;
use crate::oracle::redis::Outcome;
use crate::plan::Plan;
use crate::plan::objects::ObjectPlan;
use crate::plan::redis::RedisPlan;
use crate::plan::ring::RingPlan;
use crate::replication::has_applies;
use crate::workload::redis::Request;
use crate::workload::redis::races::Group;
use crate::workload::redis::scripts::{FAIL, MIRROR, TRESPASS};
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use crate::world::sites::LOCAL;
use crate::world::tasks::Promise;
use henge::unstable::limits::VALUE_BYTES_MAX;
use henge::unstable::object::Settings;
use henge::unstable::redis::Response;
use henge::unstable::ring::DatabaseId;
use std::cell::Cell;
use std::rc::Rc;

pub(super) const PLAIN: Group = Group { is_linearizable: false, number: 0, database: DatabaseId::DEFAULT };
const LINEARIZABLE: Group = Group { is_linearizable: true, ..PLAIN };
/// The time until a peer counts as silent, and some round trips (microseconds).
const FAILOVER: u64 = 320_000;
/// Some round trips (microseconds).
const NO_WAIT: u64 = 20_000;
/// The shortest stall. With any, an increment is a plain write.
pub(super) const PLAIN_INCREMENTS: u64 = 1;
/// A SET that is not handed over, because of its absolute expiry. That is 100 days after the start of a run.
const DELEGATED_SET: &str = "SET $ 3 EXAT 1808640000";

pub(super) fn plan(seed: u64, is_healthy: bool) -> Plan {
    Plan { redis: Some(RedisPlan { is_healthy, ..RedisPlan::default() }), ..transactions::plan(seed, 5) }
}

pub(super) fn owners(world: &World, group: Group) -> [usize; 3] {
    world.owners_of(world.partition_of(group.prefix().as_bytes())).try_into().expect("there are three owners")
}

/// Several commands, separated by `;`, are a block.
fn request(group: Group, text: &str) -> Request {
    let [a, b] = group.keys();
    let text = text.replace('$', &a).replace('%', &b);
    if text.contains(';') { Request::Block(text.split(';').map(String::from).collect()) } else { text.into() }
}

/// An increment runs as a plain write, since a transaction would be right even without its lock.
pub(super) fn begin(world: &mut World, group: Group, peer: usize, text: &str) -> Promise<Response> {
    let (recording, request) = (world.record_racing_connection(group), request(group, text));
    let stall = if text.starts_with("INCR") && !text.contains(';') { PLAIN_INCREMENTS } else { 0 };
    world.spawn(peer, async move |task| recording.connect_stalling(&task, stall).send(request).await)
}

/// Lets an increment read, and delays its plain write by `stall` microseconds.
pub(super) fn begin_stalling_increment(world: &mut World, group: Group, peer: usize, stall: u64) -> Promise<Response> {
    let (recording, increment) = (world.record_racing_connection(group), request(group, "INCR $"));
    let response = world.spawn(peer, async move |task| recording.connect_stalling(&task, stall).send(increment).await);
    wait(world, MOMENT);
    response
}

/// Starts the commands together, each at its peer, and waits for them. Returns whether all have run.
pub(super) fn race(world: &mut World, group: Group, commands: &[(usize, &str)]) -> bool {
    let started = Vec::from_iter(commands.iter().map(|(peer, text)| begin(world, group, *peer, text)));
    let responses = Vec::from_iter(started.into_iter().map(|response| world.join(response)));
    responses.into_iter().all(|response| matches!(response.map(Outcome::from), Some(Outcome::Replied(_))))
}

/// Increments start together at all owners, and several at one of them.
pub(super) fn increments_race(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let [first, second, third] = owners(&world, PLAIN);
    race(&mut world, PLAIN, &[first, second, third, third, third, third].map(|peer| (peer, "INCR $")));
    finish(world)
}

/// The clock of the block's peer is behind the proposer's. The new member must not expire before the others.
pub(super) fn member_follows_new_ttl(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let [_, second, _] = owners(&world, PLAIN);
    world.set_clock_offset(second, -500);

    for commands in ["ZADD $ 1 x 2 y", "EXPIRE $ 8640000;ZREM $ x;ZINCRBY $ 1 z"] {
        race(&mut world, PLAIN, &[(second, commands)]);
    }
    finish(world)
}

/// A blind write, and then a transaction, arrives between the read and the write of an increment.
pub(super) fn write_during_increment(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    for (group, command) in groups().zip(["SET $ 5", "SETNX $ 5"]) {
        let [_, second, third] = owners(&world, group);
        let slow = begin_stalling_increment(&mut world, group, third, 2 * MOMENT);
        race(&mut world, group, &[(second, command)]);
        world.join(slow);
    }
    finish(world)
}

/// The clients of a rate limiter run blocks on one key, which a client at each peer increments until they are done. The history is
/// too wide for the checker, but each increment must get a count of its own.
pub(super) fn hot_key(seed: u64, print_trace: bool) -> Vec<Violation> {
    const CLIENTS: usize = 64;
    let mut world = start(plan(seed, true), print_trace);
    let blocks_left = Rc::new(Cell::new(CLIENTS));
    let clients = Vec::from_iter((0..CLIENTS + 3).map(|index| {
        let blocks_left = blocks_left.clone();
        world.spawn(index % 3, async move |task| {
            let (mut connection, mut counts) = (Connection::new(&Frontend::new(task)), Vec::new());
            if index < CLIENTS {
                if let Response::Array(mut replies) = connection.send(request(PLAIN, "INCR $;EXPIRE $ 8640000 NX")).await {
                    counts.push(replies.remove(0));
                }
                blocks_left.update(|left| left - 1);
            }
            while index >= CLIENTS && blocks_left.get() > 0 {
                counts.push(connection.send(request(PLAIN, "INCR $")).await);
            }
            counts
        })
    }));
    let counts = Vec::from_iter(clients.into_iter().filter_map(|client| world.join(client)).flatten());
    let are_distinct = (1..=counts.len() as i64).all(|count| counts.contains(&Response::Integer(count)));
    expect(&mut world, "redis", are_distinct, &format!("the increments got the counts {counts:?}"));
    finish(world)
}

/// Each command runs after the previous one, at an owner that has missed it and whose clock is seconds behind.
pub(super) fn stale_owner_with_slow_clock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let owners @ [first, _, stale] = owners(&world, PLAIN);
    world.clocks_jumped = true;
    world.nodes[stale].clock.set_wall_offset(world.time, -5_000);
    block_writes(&mut world, owners);
    for (missed, next) in [
        ("INCR $", "INCR $"),
        ("SET $ 1 EX 8640000", "SET $ 2"),
        ("SADD % x", "SREM % x"),
        ("SADD % y", "SET % 3"),
        ("SET $ 4", "EXPIRE $ 8640000"),
    ] {
        race(&mut world, PLAIN, &[(first, missed)]);
        race(&mut world, PLAIN, &[(stale, next)]);
        race(&mut world, PLAIN, &[(first, "GET $;PTTL $;GET %")]);
    }
    finish(world)
}

/// The lock server misses each increment of another holder, and then runs its own in a pipeline: first while it must wait for the
/// lock, and then when the lock is free.
pub(super) fn pipeline_at_stale_server(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let [server, second, third] = owners(&world, PLAIN);
    let beside = groups().find(|group| [second, third].contains(&owners(&world, *group)[0])).expect("another owner serves a lock");
    block_writes(&mut world, [second, third, server]);

    for (stall, count) in [(2 * MOMENT, 2), (PLAIN_INCREMENTS, 4)] {
        let earlier = world.spawn(second, async move |task| {
            Connection::new(&Frontend::new(task).stalling(stall)).send(request(PLAIN, "INCR $")).await
        });
        wait(&mut world, MOMENT);

        let pipeline = [PLAIN, beside].map(|group| request(group, "INCR $"));
        let replies = world.run_task(server, async move |task| {
            Connection::new(&Frontend::new(task).stalling(PLAIN_INCREMENTS)).send_requests(&pipeline).await
        });
        world.join(earlier);

        let is_next = replies.as_ref().is_some_and(|replies| replies[0] == Response::Integer(count));
        expect(&mut world, "redis", is_next, &format!("increment {count} got {replies:?}"));
    }
    finish(world)
}

/// Starts three distant sites, in which the clock of the last owner is off by this many milliseconds.
pub(super) fn start_with_delegate(seed: u64, print_trace: bool, offset_ms: i64) -> (World, [usize; 3]) {
    let mut world = start(sites::plan(seed, RedisPlan { is_healthy: true, ..RedisPlan::default() }), print_trace);
    // The round trips must have been measured.
    wait(&mut world, SECOND);
    let owners @ [.., delegate] = owners(&world, PLAIN);
    world.clocks_jumped = true;
    world.nodes[delegate].clock.set_wall_offset(world.time, offset_ms);
    (world, owners)
}

/// A peer without a replica writes through the owner of its site, which has missed the previous write.
pub(super) fn slow_delegate(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, delegate]) = start_with_delegate(seed, print_trace, -5_000);
    block_writes(&mut world, owners);
    for (missed, next) in [("SET $ 1", DELEGATED_SET), ("SET $ 1", "SET $ 2"), ("INCR %", "INCR %")] {
        for (peer, command) in [(first, missed), (sites::neighbour(delegate), next), (first, "GET $;GET %")] {
            race(&mut world, PLAIN, &[(peer, command)]);
        }
    }
    finish(world)
}

/// The lock server misses such a write, and makes the next one.
pub(super) fn fast_delegate(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, delegate]) = start_with_delegate(seed, print_trace, 5_000);
    block_writes(&mut world, [delegate, second, first]);
    for set in [DELEGATED_SET, "SET $ 1"] {
        for (peer, command) in [(sites::neighbour(delegate), set), (first, "SET $ 2"), (second, "GET $")] {
            race(&mut world, PLAIN, &[(peer, command)]);
        }
    }
    finish(world)
}

/// Scripts start together at all peers, some of which fail or are stopped between others that share their commit.
pub(super) fn scripts_race(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let [mirror, fail, trespass] =
        [format!("EVAL {MIRROR} 2 $ %"), format!("EVAL {FAIL} 2 $ % 50"), format!("EVAL {TRESPASS} 2 $ % 70")];
    race(&mut world, PLAIN, &[(0, "SET $ 1"), (0, "SET % 1")]);
    race(&mut world, PLAIN, &[0, 1, 2, 3, 4, 4].map(|peer| (peer, &mirror[..])));
    race(&mut world, PLAIN, &[(4, &mirror), (4, &trespass), (4, &mirror), (4, &fail), (3, &mirror)]);
    race(&mut world, PLAIN, &[(0, &trespass)]);
    race(&mut world, PLAIN, &[(1, "GET $;GET %")]);
    finish(world)
}

/// Every peer reads what one owner has missed, in turn and often enough to ask that owner.
pub(super) fn reads_beside_a_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let owners @ [first, ..] = owners(&world, PLAIN);
    block_writes(&mut world, owners);
    for round in 0..12 {
        race(&mut world, PLAIN, &[(first, if round % 3 == 2 { "DEL $".into() } else { format!("SET $ {round}") }.as_str())]);
        for peer in (0..5).cycle().skip(round).take(5) {
            race(&mut world, PLAIN, &[(peer, "GET $")]);
        }
        wait(&mut world, NO_WAIT);
    }
    finish(world)
}

/// A SET reaches two owners, and each in turn has a slow disk. Until that has synced, a GET must not return the value: a power cut
/// would leave it on one owner, which the next read could miss.
pub(super) fn read_of_an_unsynced_write(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 3) }, print_trace);
    let owners @ [reader, other, _] = owners(&world, PLAIN);
    cut_off(&mut world, owners);
    wait(&mut world, FAILOVER);

    for (slow, value) in [(other, "1"), (reader, "2")] {
        world.nodes[slow].disk_delay = MOMENT;
        begin(&mut world, PLAIN, reader, &format!("SET $ {value}"));
        wait(&mut world, NO_WAIT);
        let read = begin(&mut world, PLAIN, reader, "GET $");
        wait(&mut world, NO_WAIT);

        let is_early = read.is_resolved() && world.join(read) == Some(Response::Bulk(value.into()));
        expect(&mut world, "durability", !is_early, "a GET returned a value that only one owner had synced");
        world.nodes[slow].disk_delay = 0;
        wait(&mut world, 2 * SECOND);
    }
    finish(world)
}

/// The disk of the client's peer stalls, and the other owners acknowledge a SET. A GET must not wait for that disk.
pub(super) fn read_beside_a_stalled_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, false), print_trace);
    let [reader, ..] = owners(&world, PLAIN);
    world.nodes[reader].disk_delay = 3 * SECOND;
    race(&mut world, PLAIN, &[(reader, "SET $ 1")]);

    let read = begin(&mut world, PLAIN, reader, "GET $");
    wait(&mut world, SECOND);
    expect(&mut world, "liveness", read.is_resolved(), "a GET waits for the stalled disk of its peer");
    world.nodes[reader].disk_delay = 0;
    finish(world)
}

/// Each block runs at an owner that has missed the last write. On the old value, the first would write nothing.
pub(super) fn blocks_at_a_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let owners @ [first, _, stale] = owners(&world, PLAIN);
    block_writes(&mut world, owners);
    for (missed, block) in
        [("SET $ 1", "GET $;EXPIRE $ 8640000 NX"), ("SET $ 2", "INCR $;EXPIRE $ 8640000 NX"), ("DEL $", "INCR $;GET $")]
    {
        race(&mut world, PLAIN, &[(first, missed)]);
        race(&mut world, PLAIN, &[(stale, block)]);
        race(&mut world, PLAIN, &[(first, "GET $;PTTL $")]);
    }
    finish(world)
}

/// A block on two keys races with plain writes of each.
pub(super) fn block_races_on_each_key(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    for number in 0..8 {
        let group = Group { number, ..PLAIN };
        let [first, second, third] = owners(&world, group);
        let block = begin(&mut world, group, first, "INCR $;INCR %");
        wait(&mut world, 400 * number);
        for _ in 0..2 {
            race(&mut world, group, &[(second, "INCR $"), (third, "INCR %")]);
        }
        world.join(block);
    }
    finish(world)
}

/// An MSET waits for the lock of one of its keys, and must not have written the other meanwhile.
pub(super) fn mset_waits_for_one_key(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, true), print_trace);
    let [first, second, third] = owners(&world, PLAIN);
    let increment = begin_stalling_increment(&mut world, PLAIN, third, 2 * MOMENT);
    let mset = begin(&mut world, PLAIN, second, "MSET $ 10 % 10");
    wait(&mut world, NO_WAIT);

    let read = begin(&mut world, PLAIN, first, "EXISTS %");
    let is_unwritten = world.join(read) == Some(Response::Integer(0));
    expect(&mut world, "redis", is_unwritten, "a part of an MSET took effect while the rest was waiting");
    world.join(increment);
    world.join(mset);
    finish(world)
}

/// An owner that has missed a write of a linearizable key is cut off from the others. Its client has R = 1 and W = 1.
pub(super) fn linearizable_key_at_a_stale_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, false), print_trace);
    let owners @ [first, _, stale] = owners(&world, LINEARIZABLE);
    race(&mut world, LINEARIZABLE, &[(first, "SADD $ x")]);
    wait(&mut world, SECOND);
    block_writes(&mut world, owners);
    race(&mut world, LINEARIZABLE, &[(first, "SADD $ y")]);
    cut_off(&mut world, owners);
    for command in ["SMEMBERS $", "SADD $ y"] {
        let recording = world.record_racing_connection(LINEARIZABLE);
        let request = request(LINEARIZABLE, command);
        world.run_task(stale, async move |task| recording.with_quorums(LOCAL).connect(&task).send(request).await);
    }
    finish(world)
}

/// The first two owners of a linearizable key have no link, so each serves its own locks. Their increments overlap.
pub(super) fn linearizable_key_with_two_servers(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, false), print_trace);
    let [first, second, _] = owners(&world, LINEARIZABLE);
    sever(&mut world, first, second);
    let slow = begin_stalling_increment(&mut world, LINEARIZABLE, first, SECOND);
    race(&mut world, LINEARIZABLE, &[(second, "INCR $")]);
    world.join(slow);
    finish(world)
}

pub(super) fn unordered_commands(world: &World) -> u64 {
    world.nodes.iter().filter_map(|node| node.peer.as_ref()).map(|peer| peer.unordered_commands()).sum()
}

/// Redis oracle: the commands succeed in time, and this many are counted as unordered.
fn expect_available(world: &mut World, commands: &[(usize, &str)], time_max: u64, unordered: u64) {
    let (began, before) = (world.time, unordered_commands(world));
    let have_run = race(world, PLAIN, commands);
    let time = world.time - began;
    wait(world, NO_WAIT);
    let counted = unordered_commands(world) - before;
    let what = format!("{commands:?}: {time} µs, {counted} counted as unordered; all have run: {have_run}");
    expect(world, "redis", have_run && time <= time_max && counted == unordered, &what);
}

/// The first owner stops answering for two seconds, while its links stay open.
fn silent_server(seed: u64, print_trace: bool, silence: fn(&mut World, usize)) -> Vec<Violation> {
    let mut world = start(plan(seed, false), print_trace);
    let [first, second, third] = owners(&world, PLAIN);
    let commands = [(second, "INCR $"), (third, "INCR $"), (second, "SADD % x"), (third, "SADD % y")];
    expect_available(&mut world, &commands, NO_WAIT, 0);
    silence(&mut world, first);
    expect_available(&mut world, &commands, FAILOVER, 4);
    expect_available(&mut world, &[(second, "SET $ 1"), (third, "SREM % x"), (third, "DEL $")], NO_WAIT, 3);
    wait(&mut world, 2 * SECOND);
    world.network.heal();
    wait(&mut world, 5 * SECOND);
    expect_available(&mut world, &[(second, "DEL $"), (third, "SADD % z")], NO_WAIT, 0);
    finish(world)
}

pub(super) fn first_owner_is_frozen(seed: u64, print_trace: bool) -> Vec<Violation> {
    silent_server(seed, print_trace, |world, first| world.nodes[first].paused_until = world.time + 2 * SECOND)
}

pub(super) fn first_owner_is_cut_off(seed: u64, print_trace: bool) -> Vec<Violation> {
    silent_server(seed, print_trace, |world, first| {
        for other in (0..world.nodes.len()).filter(|other| *other != first) {
            world.network.set_cut(first, other, true);
            world.network.set_cut(other, first, true);
        }
    })
}

/// A peer freezes while it has a lock.
pub(super) fn holder_is_frozen(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, false), print_trace);
    let [first, second, third] = owners(&world, PLAIN);
    let frozen = begin(&mut world, PLAIN, third, "INCR $");
    world.wait_until("the lock is granted", |world| world.nodes[first].peer.as_ref().is_some_and(|peer| peer.locks_in_use() > 0));
    world.nodes[third].paused_until = world.time + 2 * SECOND;
    expect_available(&mut world, &[(second, "INCR $")], FAILOVER, 1);
    world.join(frozen);
    finish(world)
}

/// The peers 0 to 3 are members before and after a change, in which peers 4 and 5 join.
const GROWN: [usize; 6] = [0, 1, 2, 3, 4, 5];

fn start_ring(seed: u64, print_trace: bool) -> World {
    start(Plan { peers: 6, partitions: 16, ring: Some(RingPlan::scripted(4)), ..plan(seed, true) }, print_trace)
}

/// Enough groups to cover the partitions.
fn groups() -> impl Iterator<Item = Group> {
    (0..200).map(|number| Group { number, ..PLAIN })
}

/// Returns groups whose first owner is to change.
fn start_growing(seed: u64, print_trace: bool) -> (World, Vec<Group>) {
    let world = start_ring(seed, print_trace);
    let planned = world.plan_command(0, &reshape(&world, &GROWN)).expect("the change is valid");
    let moves = |group: &Group| {
        let route = &planned.routes()[usize::from(world.partition_of(group.prefix().as_bytes()).0)];
        route.old()[0] != route.target()[0]
    };
    let groups = groups().filter(moves).collect();
    (world, groups)
}

/// In each phase of a ring change, increments race at a peer that has entered it and at one that has not.
pub(super) fn peers_are_a_phase_apart(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, groups) = start_growing(seed, print_trace);
    begin_change(&mut world, &GROWN);
    for &group in &groups {
        let epoch = Some(world.config().epoch);
        if let Some(behind) = (0..4).find(|n| world.nodes[*n].epoch != epoch) {
            world.nodes[behind].drops_control = true;
            wait(&mut world, MOMENT);
            let increments = Vec::from_iter((0..4).map(|peer| (peer, "INCR $")));
            for _ in 0..3 {
                race(&mut world, group, &increments);
            }
            world.nodes[behind].drops_control = false;
        }
        if world.config().phase().is_none() {
            break;
        }
        world.wait_until("the next phase begins", |world| Some(world.config().epoch) > epoch);
    }
    finish(world)
}

/// An increment stalls between its read and its write, for longer than a ring change takes. Another follows the change.
pub(super) fn holder_outlasts_ring_change(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, groups) = start_growing(seed, print_trace);
    let slow = begin_stalling_increment(&mut world, groups[0], 0, 20 * SECOND);
    begin_change(&mut world, &GROWN);
    world.wait_until("the change ends", World::is_ring_stable);
    race(&mut world, groups[0], &[(1, "INCR $")]);
    world.join(slow);
    finish(world)
}

/// The first owner has a fast clock, and leaves. Its successor has missed the last SET, and takes the next.
pub(super) fn fast_first_owner_leaves(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, rest, leaver) = (start_ring(seed, print_trace), [0, 1, 2], 3);
    let planned = world.plan_command(0, &reshape(&world, &rest)).expect("the change is valid");
    let handover = |group: Group| {
        let partition = world.partition_of(group.prefix().as_bytes());
        let successor = world.index_of(planned.routes()[usize::from(partition.0)].target()[0])?;
        let owners = owners(&world, group);
        (owners[0] == leaver && owners.contains(&successor)).then_some((group, partition, successor))
    };
    let (group, partition, successor) = groups().find_map(handover).expect("the leaver is the first owner of some partition");
    world.clocks_jumped = true;
    world.nodes[leaver].clock.set_wall_offset(world.time, 50_000);
    block(&mut world, move |from, to, message| {
        (from == leaver && to == successor && has_applies(message))
            || (from == successor && exchange_partition(message) == Some(partition))
    });
    race(&mut world, group, &[(leaver, "SET $ 1")]);
    begin_change(&mut world, &rest);
    world.wait_until("the change ends", World::is_ring_stable);
    race(&mut world, group, &[(successor, "SET $ 2")]);
    finish(world)
}

/// Writes of a string above the size of an ordinary value race with small ones. The object oracle then looks for garbage.
pub fn large_string_races(seed: u64) -> Vec<Violation> {
    let mut settings = Settings::default();
    (settings.chunk_bytes, settings.lease_ms) = (256 << 10, 6_000);
    let objects = Some(ObjectPlan { clients: 0, keys: 0, think_time: 0, settings });
    let mut world = start(Plan { objects, ..plan(seed, true) }, false);
    world.start_collectors();
    let large = format!("SET $ {}", "x".repeat(VALUE_BYTES_MAX + 1));
    for (number, small) in (0..).zip(["SET $ 1 EX 8640000", "EXPIRE $ 8640000", "DEL $", "APPEND $ y"]) {
        let group = Group { number, ..PLAIN };
        let [first, second, third] = owners(&world, group);
        race(&mut world, group, &[(first, &large)]);
        race(&mut world, group, &[(second, &large), (third, small), (first, "APPEND $ z")]);
        for command in ["STRLEN $", "PTTL $", "DEL $"] {
            race(&mut world, group, &[(third, command)]);
        }
    }
    finish(world)
}
