//! Directed runs in which peers compete for one lock and one partition, whose owners are a, b and c.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::serial::lose_a_race;
use super::transactions::{self, MOMENT, sever};
use crate::node::Down;
use crate::node::pace::Slowdown;
use crate::oracle::Violation;
use crate::oracle::fairness::SETTLING;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use crate::world::tasks::{Promise, Task};
use crate::world::turns::long_increment;
use henge::unstable::message::Stage;
use henge::unstable::redis::Response;

const KEY: &str = "{busy}count";
/// The time until a peer counts as impaired, and two attempts of a command (microseconds).
const FAILOVER: u64 = 400_000;

#[derive(Clone, Copy)]
enum Port {
    Serial,
    Sharded,
}

fn start_owners(seed: u64, print_trace: bool, port: Port) -> (World, [usize; 3]) {
    start_with(transactions::plan(seed, 3), print_trace, port)
}

fn start_with(mut plan: Plan, print_trace: bool, port: Port) -> (World, [usize; 3]) {
    plan.redis = Some(RedisPlan::default());
    // On faster links, the busy clients would send thousands of commands.
    plan.network.delay_min = 1_000;
    plan.network.delay_max = 2_000;

    let mut world = start(plan, print_trace);
    let partition = match port {
        Port::Serial => world.journal_partition(),
        Port::Sharded => world.partition_of(KEY.as_bytes()),
    };
    let owners: [usize; 3] = world.owners_of(partition).try_into().expect("there are three owners");
    for owner in owners {
        expect_increment(&mut world, port, owner, FAILOVER);
    }
    (world, owners)
}

fn connect<T: 'static>(
    world: &mut World,
    port: Port,
    node: usize,
    body: impl AsyncFnOnce(Connection, Task) -> T + 'static,
) -> Promise<T> {
    match port {
        Port::Serial => {
            let client = world.serial_client(node, body);
            world.spawn(node, client)
        }
        Port::Sharded => world.spawn(node, async |task: Task| body(Connection::new(&Frontend::new(task.clone())), task).await),
    }
}

fn send(world: &mut World, port: Port, node: usize, command: String) -> Promise<Response> {
    connect(world, port, node, async |mut connection, task| task.send_timed(&mut connection, command).await)
}

fn keep_sending(world: &mut World, port: Port, node: usize, command: String, length: u64) -> Promise<()> {
    let until = world.time + length;
    connect(world, port, node, async move |mut connection, task| task.keep_sending(&mut connection, &command, until).await)
}

fn expect_increment(world: &mut World, port: Port, node: usize, time_max: u64) {
    let began = world.time;
    let reply = send(world, port, node, format!("INCR {KEY}"));
    let reply = world.join(reply);

    let time = world.time - began;
    let is_served = matches!(reply, Some(Response::Integer(_))) && time <= time_max;
    expect(world, "fairness", is_served, &format!("an increment has replied {reply:?} after {time} µs"));
}

/// Requires: any fault has just begun. One peer then runs a long script, while a client of another keeps writing its key.
fn work_beside_writer(mut world: World, port: Port, [worker, writer]: [usize; 2], length: u64) -> Vec<Violation> {
    let began = world.time;
    wait(&mut world, SETTLING);

    let writes = keep_sending(&mut world, port, writer, format!("INCR {KEY}"), 2 * length + SECOND / 2);
    wait(&mut world, MOMENT);
    let reply = send(&mut world, port, worker, long_increment(KEY, 0, length));
    let reply = world.join(reply);
    world.join(writes);

    world.check_turns(&(began..world.time));
    let has_worked = matches!(reply, Some(Response::Integer(_))) && !world.turns.runs.is_empty();
    expect(&mut world, "scenario", has_worked, &format!("the script has replied {reply:?}, or has taken no time"));
    finish(world)
}

/// The busy writer c has lost no race, and so never asks for the exclusive lock.
pub(super) fn long_batch_loses_a_race(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (world, [_, b, c]) = start_owners(seed, print_trace, Port::Serial);
    work_beside_writer(world, Port::Serial, [b, c], SECOND / 4)
}

/// The dead owner depends on the seed.
fn work_beside_dead_owner(seed: u64, print_trace: bool, port: Port) -> Vec<Violation> {
    let (mut world, mut owners) = start_owners(seed, print_trace, port);
    owners.rotate_left(seed as usize % 3);
    let [dead, writer, worker] = owners;

    world.go_down_for(dead, Down::Kill, 60 * SECOND);
    work_beside_writer(world, port, [worker, writer], 2 * SECOND)
}

pub(super) fn long_batch_beside_dead_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    work_beside_dead_owner(seed, print_trace, Port::Serial)
}

pub(super) fn long_script_beside_dead_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    work_beside_dead_owner(seed, print_trace, Port::Sharded)
}

/// The batch takes longer than a lock without renewals lasts, even if nobody waits for it.
pub(super) fn batch_outlasts_all_timeouts(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace, Port::Serial);
    lose_a_race(&mut world, c, b);
    let long = send(&mut world, Port::Serial, c, long_increment(KEY, 0, 33 * SECOND));
    wait(&mut world, MOMENT);
    send(&mut world, Port::Serial, b, format!("INCR {KEY}"));

    let reply = world.join(long);
    expect(&mut world, "fairness", reply == Some(Response::Integer(4)), &format!("the batch has lost its turn: {reply:?}"));
    finish(world)
}

/// Neither writer hears of the other's entries.
pub(super) fn turns_without_notices(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace, Port::Serial);
    let earlier = world.turns.commands.len();
    let clients = [b, c].map(|node| keep_sending(&mut world, Port::Serial, node, long_increment(KEY, 0, 10_000), 2 * SECOND));
    for client in clients {
        world.join(client);
    }

    let (commands, runs) = (world.turns.commands.len() - earlier, world.turns.runs.len());
    expect(&mut world, "fairness", commands > 20 && 4 * runs < 5 * commands, &format!("{commands} scripts have run {runs} times"));
    finish(world)
}

/// Peer c gets the lock at once, and so does not peek. Another command of b begins to wait while its script runs in vain.
pub(super) fn turn_on_a_stale_copy(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace, Port::Serial);
    lose_a_race(&mut world, c, b);
    expect_increment(&mut world, Port::Serial, b, FAILOVER);
    let script = send(&mut world, Port::Serial, c, long_increment(KEY, 0, SECOND / 3));
    wait(&mut world, MOMENT);
    let later = send(&mut world, Port::Serial, b, format!("INCR {KEY}"));

    let replies = [script, later].map(|reply| world.join(reply));
    let is_in_order = replies == [5, 6].map(|count| Some(Response::Integer(count)));
    expect(&mut world, "fairness", is_in_order, &format!("the script has lost its turn: {replies:?}"));
    finish(world)
}

/// Peer c waits behind a long script of b, with more than one batch takes. Then a begins to wait.
pub(super) fn full_batch_after_a_long_wait(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace, Port::Serial);
    lose_a_race(&mut world, c, a);
    lose_a_race(&mut world, b, a);

    let increment = || format!("INCR {KEY}");
    let filler = format!("APPEND text {}", "x".repeat(400));
    let commands = [(b, long_increment(KEY, 0, 2 * SECOND)), (c, filler), (c, increment()), (a, increment())];
    let replies = commands.map(|(node, command)| {
        wait(&mut world, MOMENT);
        send(&mut world, Port::Serial, node, command)
    });

    let replies = replies.map(|reply| world.join(reply));
    let is_in_order = replies == [4, 400, 5, 6].map(|count| Some(Response::Integer(count)));
    expect(&mut world, "fairness", is_in_order, &format!("a command has missed its turn: {replies:?}"));
    finish(world)
}

/// The notice of a record of several entries has none of them. Peer c waits for the lock behind that of a, and behind b.
pub(super) fn notice_follows_a_gap(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, b, c]) = start_owners(seed, print_trace, Port::Serial);
    lose_a_race(&mut world, b, a);
    lose_a_race(&mut world, c, a);
    world.enable_notices();
    wait(&mut world, MOMENT);
    for owner in owners {
        world.slow_down(owner, Slowdown::Disk(100_000));
    }

    let commands = [(a, format!("APPEND text {}", "x".repeat(1_000))), (b, format!("INCR {KEY}")), (c, format!("INCR {KEY}"))];
    let replies = commands.map(|(node, command)| {
        wait(&mut world, MOMENT / 10);
        send(&mut world, Port::Serial, node, command)
    });
    for reply in replies {
        world.join(reply);
    }

    let [.., before, last] = &world.turns.commands[..] else { unreachable!("three commands have had a reply") };
    let turn = last.during.end - before.during.end;
    expect(&mut world, "fairness", turn < SECOND / 4, &format!("a turn behind a gap has taken {turn} µs"));

    for owner in owners {
        world.speed_up(owner);
    }
    finish(world)
}

/// Two peers take long turns. The third has been idle, so it runs its command without the lock.
fn join_turns(seed: u64, print_trace: bool, command: String) -> Vec<Violation> {
    let (mut world, mut peers) = start_owners(seed, print_trace, Port::Serial);
    peers.rotate_left(seed as usize % 3);
    let [idle, busy @ ..] = peers;
    let clients = busy.map(|node| keep_sending(&mut world, Port::Serial, node, long_increment(KEY, 0, SECOND / 3), 4 * SECOND));
    wait(&mut world, 2 * SECOND);

    let earlier = world.turns.runs.len();
    let reply = send(&mut world, Port::Serial, idle, command);
    let reply = world.join(reply);
    expect(&mut world, "fairness", matches!(reply, Some(Response::Integer(_))), &format!("a command has replied {reply:?}"));
    let runs = world.turns.runs[earlier..].iter().filter(|run| run.during.end < world.time).count();
    expect(&mut world, "fairness", runs <= 2, &format!("a command has waited for {runs} turns of two other peers"));

    for client in clients {
        world.join(client);
    }
    finish(world)
}

pub(super) fn writer_joins_turns(seed: u64, print_trace: bool) -> Vec<Violation> {
    join_turns(seed, print_trace, format!("INCR {KEY}"))
}

pub(super) fn long_record_joins_turns(seed: u64, print_trace: bool) -> Vec<Violation> {
    join_turns(seed, print_trace, format!("APPEND text {}", "x".repeat(1_000)))
}

/// A snapshot of many parts is due, while every majority includes a slow disk.
pub(super) fn snapshot_on_slow_disks(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, ..]) = start_owners(seed, print_trace, Port::Serial);
    let filled = send(&mut world, Port::Serial, a, format!("SET text {}", "x".repeat(16_000)));
    world.join(filled);
    for owner in owners {
        world.slow_down(owner, Slowdown::Disk(50_000));
    }

    let earlier = world.turns.commands.len();
    let client = keep_sending(&mut world, Port::Serial, a, format!("INCR {KEY}"), 3 * SECOND);
    world.join(client);
    let commands = world.turns.commands.len() - earlier;
    expect(&mut world, "fairness", commands > 30, &format!("beside a snapshot, the writer has had {commands} rounds"));

    for owner in owners {
        world.speed_up(owner);
    }
    finish(world)
}

/// The holder c is frozen or killed in the middle of a long batch.
pub(super) fn working_holder_fails(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace, Port::Serial);
    lose_a_race(&mut world, c, b);
    send(&mut world, Port::Serial, c, long_increment(KEY, 0, 3 * SECOND));
    wait(&mut world, SECOND);

    if seed.is_multiple_of(2) {
        world.nodes[c].paused_until = world.time + 3 * SECOND;
    } else {
        world.go_down_for(c, Down::Kill, 3 * SECOND);
    }
    expect_increment(&mut world, Port::Serial, b, FAILOVER);
    finish(world)
}

/// The holder a is also the proposer, so its commit waits for its own stalled disk.
pub(super) fn holder_waits_for_its_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace, Port::Serial);
    // Each peer soon reads the catalog. During the stall, that would make another proposer finish the commit.
    wait(&mut world, SECOND);
    lose_a_race(&mut world, a, b);
    world.nodes[a].disk_delay = 4 * SECOND;
    send(&mut world, Port::Serial, a, format!("INCR {KEY}"));
    wait(&mut world, FAILOVER);

    // The copy of b is stale, so it passes over the holder twice.
    expect_increment(&mut world, Port::Serial, b, 2 * FAILOVER);
    world.nodes[a].disk_delay = 0;
    finish(world)
}

/// Depending on the seed, a link of the first owner closes, falls silent, or loses one direction. Returns its ends.
fn cut_link(world: &mut World, [a, b, c]: [usize; 3]) -> [usize; 2] {
    let seed = world.plan.seed;
    let other = if seed.is_multiple_of(2) { b } else { c };

    world.network.set_cut(a, other, true);
    match seed % 3 {
        0 => sever(world, a, other),
        1 => world.network.set_cut(other, a, true),
        _ => {}
    }
    [other, a]
}

pub(super) fn long_batch_across_a_cut(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_owners(seed, print_trace, Port::Serial);
    let ends = cut_link(&mut world, owners);
    work_beside_writer(world, Port::Serial, ends, SECOND)
}

/// Peer a waits behind a long script of b when it loses its link to c, where a client then keeps writing.
pub(super) fn cut_while_waiting(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace, Port::Serial);
    lose_a_race(&mut world, a, c);
    lose_a_race(&mut world, b, c);
    let holder = send(&mut world, Port::Serial, b, long_increment(KEY, 0, 3 * SECOND / 2));
    wait(&mut world, MOMENT);
    let waiter = send(&mut world, Port::Serial, a, long_increment(KEY, 1, SECOND / 2));
    wait(&mut world, MOMENT);

    sever(&mut world, a, c);
    world.join(holder);
    wait(&mut world, MOMENT);
    let writes = keep_sending(&mut world, Port::Serial, c, format!("INCR {KEY}"), SECOND);
    world.join(waiter);
    world.join(writes);

    let runs = world.turns.runs.iter().filter(|run| run.request == 1).count();
    expect(&mut world, "fairness", runs == 1, &format!("the script that has waited has run {runs} times"));
    world.network.heal();
    finish(world)
}

/// A client of each peer keeps writing, from before the cut until after it has healed.
fn write_across_a_cut(seed: u64, print_trace: bool, port: Port) -> Vec<Violation> {
    let (mut world, owners) = start_owners(seed, print_trace, port);
    let began = world.time;
    let clients = owners.map(|owner| keep_sending(&mut world, port, owner, format!("HINCRBY {KEY}{owner} field 1"), 6 * SECOND));
    wait(&mut world, MOMENT);

    cut_link(&mut world, owners);
    wait(&mut world, SETTLING);
    let unsettled = world.turns.commands.len();
    wait(&mut world, 3 * SECOND);

    let counts = owners.map(|owner| world.turns.commands[unsettled..].iter().filter(|command| command.peer == owner).count());
    // The peers of a serial database take turns.
    let parts = if let Port::Serial = port { 3.5 } else { 6.0 };
    let is_fair = counts.iter().all(|count| parts * *count as f64 > counts.iter().sum::<usize>() as f64);
    expect(&mut world, "fairness", is_fair, &format!("the peers have served {counts:?} commands"));

    world.network.heal();
    for client in clients {
        world.join(client);
    }
    world.check_turns(&(began..world.time));
    finish(world)
}

pub(super) fn busy_database_across_a_cut(seed: u64, print_trace: bool) -> Vec<Violation> {
    write_across_a_cut(seed, print_trace, Port::Serial)
}

pub(super) fn busy_partition_across_a_cut(seed: u64, print_trace: bool) -> Vec<Violation> {
    write_across_a_cut(seed, print_trace, Port::Sharded)
}

/// The bridge b has a slow disk, so a finds each of its prepares in its own register before b can reject anything.
pub(super) fn slow_bridge_takes_over(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, b, c]) = start_owners(seed, print_trace, Port::Sharded);
    let clients =
        owners.map(|owner| keep_sending(&mut world, Port::Sharded, owner, format!("HINCRBY {KEY}{owner} f 1"), 4 * SECOND));
    let prepares = |world: &World| world.nodes[a].peer.as_ref().expect("the peer is up").transaction_stats().prepares;
    wait(&mut world, MOMENT);

    world.slow_down(b, Slowdown::Disk(100_000));
    sever(&mut world, a, c);
    wait(&mut world, SECOND / 2);
    let before = prepares(&world);
    for client in clients {
        world.join(client);
    }
    let count = prepares(&world) - before;
    expect(&mut world, "fairness", count <= 1, &format!("the former proposer has competed {count} times"));

    world.speed_up(b);
    world.network.heal();
    finish(world)
}

/// Reads are not hedged. The first owner falls silent for another owner, and for a peer that forwards its reads.
pub(super) fn unhedged_reads_meet_a_cut(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = transactions::plan(seed, 4);
    plan.tuning.hedges = false;
    let (mut world, owners) = start_with(plan, print_trace, Port::Sharded);
    let outsider = (0..4).find(|node| !owners.contains(node)).expect("one peer is no owner");
    let readers = [outsider, owners[1]];

    let began = world.time;
    let clients = readers.map(|node| keep_sending(&mut world, Port::Sharded, node, format!("TTL {KEY}"), SECOND));
    wait(&mut world, MOMENT);
    for node in readers {
        world.network.set_cut(owners[0], node, true);
    }
    for client in clients {
        world.join(client);
    }

    world.check_turns(&(began..world.time));
    world.network.heal();
    finish(world)
}

/// The only bridge has stepped back. Its return waits for the locks that were held when the link was cut.
pub(super) fn bridge_returns_from_stepping_back(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, b, c]) = start_owners(seed, print_trace, Port::Serial);
    let clients = owners.map(|owner| keep_sending(&mut world, Port::Serial, owner, format!("INCR {KEY}"), 7 * SECOND));
    world.slow_down(b, Slowdown::LossyLinks);
    let has_stepped_back = world.run_until(4 * SECOND, |world| world.stage_of(b) == Some(Stage::SteppedBack));
    expect(&mut world, "scenario", has_stepped_back, "the slow peer has not stepped back");

    let began = world.time;
    sever(&mut world, a, c);
    let has_returned = world.run_until(SETTLING + SECOND / 2, |world| world.stage_of(b) == Some(Stage::Serving));
    expect(&mut world, "fairness", has_returned, "the bridge has not returned");

    world.speed_up(b);
    world.network.heal();
    for client in clients {
        world.join(client);
    }
    world.check_turns(&(began..world.time));
    finish(world)
}

/// Peer b loses its link to a shortly before that to c. The partition must keep its proposer.
pub(super) fn loss_is_noticed_in_steps(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace, Port::Sharded);
    let client = keep_sending(&mut world, Port::Sharded, c, format!("HINCRBY {KEY}s field 1"), SECOND);
    sever(&mut world, a, b);
    wait(&mut world, MOMENT / 2);
    sever(&mut world, c, b);
    world.join(client);

    let batches = world.nodes[c].peer.as_ref().expect("the peer is up").transaction_stats().batches;
    expect(&mut world, "liveness", batches == 0, &format!("another owner has proposed {batches} times"));
    finish(world)
}
