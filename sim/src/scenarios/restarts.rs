//! Directed runs for graceful restarts. Most count as healthy, so every command must succeed and be ordered.

use super::directed::{SECOND, start, wait};
use super::ordering::{PLAIN, begin, begin_stalling_increment, owners, plan, race, start_with_delegate};
use super::redis::block_writes;
use super::ring_changes::{expect, finish};
use super::transactions::{MOMENT, block_applies, sever};
use crate::node::Down;
use crate::oracle::Violation;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use henge::message::Body;
use henge::unstable::ops::{Change, Runtime, Write, WriteOptions};
use henge::unstable::redis::Response;
use std::cell::Cell;
use std::rc::Rc;

/// The longest that a transaction may take across a handover between sites.
const HANDOVER_MS_MAX: u128 = 1_500;

fn start_healthy(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let mut world = start(plan(seed, true), print_trace);
    wait(&mut world, SECOND);
    let owners = owners(&world, PLAIN);
    (world, owners)
}

fn stop(world: &mut World, peer: usize) {
    world.nodes[peer].stays_down = true;
    world.drain(peer);
    world.wait_until("the peer stops", |world| world.nodes[peer].peer.is_none());
    wait(world, 2 * SECOND);
}

/// Starts a stopped peer, and waits for its links to all others but those that it cannot reach yet.
fn start_without(world: &mut World, peer: usize, unreachable: &[usize]) {
    for other in unreachable {
        world.network.set_cut(peer, *other, true);
        world.network.set_cut(*other, peer, true);
    }
    world.nodes[peer].stays_down = false;
    world.start_node(peer);

    let others = Vec::from_iter((0..world.nodes.len()).filter(|other| *other != peer && !unreachable.contains(other)));
    for other in &others {
        world.dial_after(1_000, peer, *other);
    }
    world.wait_until("the peer links", |world| others.iter().all(|other| world.network.link(peer, *other).is_up));
}

/// Starts an increment between the read and the write of another.
fn overlap(world: &mut World, holder: usize, other: usize) {
    let slow = begin_stalling_increment(world, PLAIN, holder, SECOND);
    race(world, PLAIN, &[(other, "INCR $")]);
    world.join(slow);
}

/// In each stage of the server's stop, a command finds the lock held since the stage before.
pub(super) fn holders_outlast_stages(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_healthy(seed, print_trace);
    let slow = begin_stalling_increment(&mut world, PLAIN, third, SECOND);
    world.drain(first);
    wait(&mut world, MOMENT);

    let next = begin_stalling_increment(&mut world, PLAIN, second, SECOND);
    world.join(slow);
    wait(&mut world, MOMENT);
    race(&mut world, PLAIN, &[(third, "INCR $")]);
    world.join(next);
    wait(&mut world, 3 * SECOND);
    finish(world)
}

/// The server stops, and later returns, while its queue is longer than a lock may be held. Servers are asked in the order of
/// their ids, so in one of the two cases the next commands wait in that queue with the other server's lock.
pub(super) fn long_queue_moves(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_healthy(seed, print_trace);
    for is_stopping in [true, false] {
        // The increments of one peer would be combined.
        let others = (0..world.nodes.len()).filter(|peer| *peer != first);
        let queue = Vec::from_iter(others.map(|peer| begin_stalling_increment(&mut world, PLAIN, peer, 2 * SECOND)));
        if is_stopping {
            world.nodes[first].stays_down = true;
            world.drain(first);
        } else {
            start_without(&mut world, first, &[]);
        }
        wait(&mut world, MOMENT);

        race(&mut world, PLAIN, &[(second, "INCR $"), (third, "INCR $")]);
        for increment in queue {
            world.join(increment);
        }
        wait(&mut world, 3 * SECOND);
    }
    finish(world)
}

/// Commands overlap while the server is down, and while only one of their peers has linked to it again.
pub(super) fn server_links_slowly(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_healthy(seed, print_trace);
    stop(&mut world, first);
    // Gossip may have declared it dead.
    wait(&mut world, seed % 2 * 60 * SECOND);
    overlap(&mut world, third, second);

    start_without(&mut world, first, &[third]);
    wait(&mut world, MOMENT);
    let slow = begin_stalling_increment(&mut world, PLAIN, third, 2 * MOMENT);
    race(&mut world, PLAIN, &[(second, "INCR $")]);
    world.join(slow);
    finish(world)
}

/// Commands run at every instant of the server's return, long after gossip has declared it dead.
pub(super) fn server_returns_from_the_dead(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_with_delegate(seed, print_trace, 0);
    stop(&mut world, first);
    wait(&mut world, 60 * SECOND);

    let slow = begin_stalling_increment(&mut world, PLAIN, third, 2 * SECOND);
    world.nodes[first].stays_down = false;
    world.start_node(first);
    for number in 0..150 {
        let command = format!("SET {}{number} 1", PLAIN.prefix());
        world.spawn(second, async move |task| Connection::new(&Frontend::new(task)).send(command).await);
        wait(&mut world, MOMENT / 10);
    }
    race(&mut world, PLAIN, &[(second, "INCR $")]);
    world.join(slow);
    finish(world)
}

/// A peer takes a command before it has linked to the server.
pub(super) fn holder_links_slowly(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_healthy(seed, print_trace);
    stop(&mut world, second);
    start_without(&mut world, second, &[first]);

    let slow = begin_stalling_increment(&mut world, PLAIN, third, SECOND);
    let early = begin(&mut world, PLAIN, second, "INCR $");
    wait(&mut world, MOMENT);
    world.network.heal();
    world.dial_after(1_000, first, second);
    world.join(slow);
    world.join(early);
    finish(world)
}

/// The next server has missed the last write, and its clock is seconds behind.
pub(super) fn successor_has_slow_clock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_healthy(seed, print_trace);
    world.set_clock_offset(first, 20_000);
    block_writes(&mut world, [first, third, second]);
    race(&mut world, PLAIN, &[(first, "SET $ 1")]);

    stop(&mut world, first);
    race(&mut world, PLAIN, &[(second, "SET $ 2")]);
    world.stop_intercepting();
    race(&mut world, PLAIN, &[(third, "GET $")]);
    finish(world)
}

/// A fallback node acknowledges a write sooner than the last owner, and has yet to deliver it when the server is back.
pub(super) fn hint_overtakes_an_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_healthy(seed, print_trace);
    stop(&mut world, first);
    block_applies(&mut world, move |_, to, _| to == first || to == third);
    let hinted = begin(&mut world, PLAIN, second, "INCR $");
    wait(&mut world, MOMENT);

    start_without(&mut world, first, &[]);
    wait(&mut world, MOMENT);
    let next = begin(&mut world, PLAIN, third, "INCR $");
    wait(&mut world, MOMENT);
    world.stop_intercepting();
    world.join(hinted);
    world.join(next);
    finish(world)
}

/// A restart after a crash.
pub(super) fn killed_owner_returns(seed: u64, print_trace: bool) -> Vec<Violation> {
    read_at_returning_owner(start(plan(seed, false), print_trace), |world, peer| {
        world.nodes[peer].stays_down = true;
        world.go_down_for(peer, Down::Kill, SECOND);
        wait(world, 5 * SECOND);
    })
}

/// While an owner is away, a write reaches only its coordinator and a fallback node. The owner returns, and a read asks the two
/// owners that lack the write, so it must not have been acknowledged yet.
fn read_at_returning_owner(mut world: World, take_down: fn(&mut World, usize)) -> Vec<Violation> {
    wait(&mut world, SECOND);
    let [first, second, third] = world.owners_of(world.partition_of(b"cart")).try_into().expect("there are three owners");
    take_down(&mut world, first);
    block_applies(&mut world, move |_, to, _| to == first || to == third);

    let is_acknowledged = Rc::new(Cell::new(false));
    let outcome = is_acknowledged.clone();
    let write = world.spawn(second, async move |task| {
        let put = Write { key: "cart".into(), change: Change::Put(Body::Bytes("milk".into())), options: WriteOptions::default() };
        outcome.set(put.send(&Frontend::new(task)).await.is_ok());
    });
    wait(&mut world, MOMENT);

    start_without(&mut world, first, &[]);
    wait(&mut world, MOMENT);
    let must_be_seen = is_acknowledged.get();
    sever(&mut world, first, second);
    let read = world.run_task(first, async |task| Connection::new(&Frontend::new(task)).send("GET cart".to_string()).await);
    let is_current = read == Some(Response::Bulk("milk".into())) || (read == Some(Response::Null) && !must_be_seen);
    expect(&mut world, "quorum-read", is_current, &format!("a read at the returning owner got {read:?}"));

    world.stop_intercepting();
    world.join(write);
    expect(&mut world, "liveness", is_acknowledged.get(), "the write failed although two owners were up");
    finish(world)
}

/// Clients in three sites keep a partition busy with transactions while its proposer restarts.
pub(super) fn busy_proposer_restarts(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, ..]) = start_with_delegate(seed, print_trace, 0);
    race(&mut world, PLAIN, &[(first, "SETNX $ 1")]);

    let mut clients = Vec::new();
    for peer in (0..world.nodes.len()).filter(|peer| *peer != first) {
        clients.push(world.spawn(peer, async move |task| {
            let frontend = Frontend::new(task);
            let mut connection = Connection::new(&frontend);
            let mut longest_ms = 0;
            for number in 0..25 {
                let began = frontend.monotonic();
                connection.send(format!("SETNX {}{peer}-{number} 1", PLAIN.prefix())).await;
                longest_ms = longest_ms.max((frontend.monotonic() - began).as_millis());
            }
            longest_ms
        }));
    }

    wait(&mut world, SECOND);
    stop(&mut world, first);
    start_without(&mut world, first, &[]);
    let longest_ms = clients.into_iter().filter_map(|client| world.join(client)).max().unwrap_or(0);
    expect(&mut world, "liveness", longest_ms <= HANDOVER_MS_MAX, &format!("a transaction took {longest_ms} ms"));
    finish(world)
}
