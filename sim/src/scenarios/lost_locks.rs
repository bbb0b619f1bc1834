//! Directed runs for Redis commands whose lock does not hold, or whose peer reaches only fallback nodes.

use super::directed::{SECOND, start, wait};
use super::redis::{block_writes, cut_off};
use super::ring_changes::{expect, finish};
use super::transactions::{self, MOMENT, block_applies, sever};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::replication::applies;
use crate::world::redis::{Connection, Frontend};
use crate::world::{Action, World};
use henge::unstable::redis::Response;

const KEY: &str = "k";

/// Five peers, and the key's owners. The first serves its lock.
fn start_owners(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let world = start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 5) }, print_trace);
    let owners = world.owners_of(world.partition_of(KEY.as_bytes())).try_into().expect("there are three owners");
    (world, owners)
}

fn send(world: &mut World, peer: usize, command: &'static str) -> Option<Response> {
    world.run_task(peer, async move |task| Connection::new(&Frontend::new(task)).send(command.to_string()).await)
}

/// Holds back the writes that a peer replicates.
fn hold_writes(world: &mut World, peer: usize) {
    world.intercept(move |from, _, message| if from == peer && !applies(message).is_empty() { Action::Hold } else { Action::Send });
}

fn release_writes(world: &mut World) {
    world.stop_intercepting();
    let held = world.take_held_messages();
    world.deliver_held(held);
}

fn expect_one_first(world: &mut World, command: &str, replies: [Option<Response>; 2]) {
    let firsts = replies.iter().filter(|reply| **reply == Some(Response::Integer(1))).count();
    expect(world, "redis", firsts == 1, &format!("two clients of {command} got {replies:?}"));
}

/// The holder of the lock loses its link to the server, which passes the lock on.
pub(super) fn increment_loses_its_lock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [server, holder, third]) = start_owners(seed, print_trace);
    hold_writes(&mut world, holder);
    let held = world.spawn(holder, async |task| Connection::new(&Frontend::new(task)).send("INCR k".to_string()).await);
    wait(&mut world, MOMENT / 2);
    sever(&mut world, holder, server);

    let other = send(&mut world, third, "INCR k");
    release_writes(&mut world);
    let replies = [other, world.join(held)];
    expect_one_first(&mut world, "INCR", replies);
    world.violations
}

/// The lock's server is down, so a command does not wait long for the holder.
pub(super) fn additions_race_without_their_server(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [server, second, third]) = start_owners(seed, print_trace);
    world.go_down_for(server, Down::Kill, 10 * SECOND);
    wait(&mut world, 2 * SECOND);
    let stalled =
        world.spawn(second, async |task| Connection::new(&Frontend::new(task).stalling(SECOND)).send("SADD k x".to_string()).await);
    wait(&mut world, MOMENT / 2);

    let replies = [send(&mut world, third, "SADD k x"), world.join(stalled)];
    expect_one_first(&mut world, "SADD", replies);
    world.violations
}

/// The holder of the lock freezes while its write is on the way to the other owners.
pub(super) fn holder_freezes_during_its_write(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [server, holder, _]) = start_owners(seed, print_trace);
    hold_writes(&mut world, holder);
    let frozen = world.spawn(holder, async |task| Connection::new(&Frontend::new(task)).send("SADD k x".to_string()).await);
    wait(&mut world, MOMENT / 2);
    world.nodes[holder].paused_until = world.time + SECOND;

    let other = send(&mut world, server, "SADD k x");
    release_writes(&mut world);

    let replies = [other, world.join(frozen)];
    expect_one_first(&mut world, "SADD", replies);
    finish(world)
}

/// An owner that has missed a DEL reaches only fallback nodes.
pub(super) fn deleted_key_is_read_at_a_cut_off_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [first, _, stale]) = start_owners(seed, print_trace);
    send(&mut world, first, "SET k session");
    wait(&mut world, SECOND);
    block_writes(&mut world, owners);
    send(&mut world, first, "DEL k");
    cut_off(&mut world, owners);

    let reply = send(&mut world, stale, "GET k");
    expect(&mut world, "redis", !matches!(reply, Some(Response::Bulk(_))), &format!("a deleted key was read as {reply:?}"));
    world.violations
}

/// The coordinator of a SET loses its links to the other owners before they have the value.
pub(super) fn write_is_left_with_fallback_nodes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, third]) = start_owners(seed, print_trace);
    block_applies(&mut world, move |_, to, _| to == second || to == third);
    let write = world.spawn(first, async |task| Connection::new(&Frontend::new(task)).send("SET k new".to_string()).await);
    wait(&mut world, MOMENT / 2);
    cut_off(&mut world, [second, third, first]);

    let reply = world.join(write);
    expect(&mut world, "redis", matches!(reply, Some(Response::Error(_))), &format!("a SET at one owner got {reply:?}"));
    world.violations
}

/// A pipeline has a transaction, and then a plain write of a key with another hash tag.
pub(super) fn plain_write_follows_a_transaction(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [first, second, _]) = start_owners(seed, print_trace);
    transactions::hold(&mut world, |_, _, _| true);
    let commands = vec!["HINCRBY k count 1".to_string(), "SET ready 1".to_string()];
    let pipeline = world.spawn(first, async |task| Connection::new(&Frontend::new(task)).send_all(commands).await);
    wait(&mut world, MOMENT);

    let reply = send(&mut world, second, "GET ready");
    expect(&mut world, "redis", reply == Some(Response::Null), &format!("a SET has overtaken its HINCRBY: {reply:?}"));
    world.stop_intercepting();
    transactions::release(&mut world);
    world.join(pipeline);
    finish(world)
}
