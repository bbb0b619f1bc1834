//! Directed runs in which the proposer of a transaction fails. The owners are a, b and c, and c takes the request.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::transactions::{MOMENT, X, audit, create, delete, hold, let_settle, owners, plan, run, send, sever};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use henge::unstable::consensus::ConsensusMessage;

fn start_owners(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    let world = start(Plan { redis: Some(RedisPlan::default()), ..plan(seed, 3) }, print_trace);
    let owners = owners(&world);
    (world, owners)
}

/// Commits a write of c, and holds back its reply.
fn commit_silently(world: &mut World, [a, _, c]: [usize; 3]) {
    hold(world, move |from, _, message| from == a && matches!(message, ConsensusMessage::Forwarded { .. }));
    send(world, c, [create("c")]);
    let_settle(world);
    world.take_held_messages();
}

/// The proposer freezes, is killed or loses its disk before it replies.
pub(super) fn reply_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, ..]) = start_owners(seed, print_trace);
    commit_silently(&mut world, owners);

    let evaluated = world.stats.transactions.evaluated();
    match seed % 3 {
        0 => world.nodes[a].paused_until = world.time + 3 * SECOND,
        1 => world.go_down_for(a, Down::PowerCut, 3 * SECOND),
        _ => world.lose_disk(a),
    }
    let is_answered = world.run_until(SECOND, |world| world.stats.transactions.evaluated() > evaluated);
    expect(&mut world, "liveness", is_answered, "a write has no result one second after its proposer has failed");
    audit(world)
}

/// Peer c loses the majority instead of getting the reply.
pub(super) fn retry_finds_no_majority(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, b, c]) = start_owners(seed, print_trace);
    commit_silently(&mut world, owners);
    sever(&mut world, c, b);
    sever(&mut world, c, a);
    wait(&mut world, 11 * SECOND);
    audit(world)
}

/// A retry finds its condition false. That has become true when the first proposer wakes, and c may have dropped the receipt.
pub(super) fn first_attempt_wakes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    for deleter in [b, c] {
        run(&mut world, b, [create("b")]);
        world.nodes[a].paused_until = world.time + SECOND;
        run(&mut world, c, [create("c")]);
        wait(&mut world, MOMENT);
        run(&mut world, deleter, [delete(X)]);
        wait(&mut world, 3 * SECOND);
    }
    audit(world)
}

/// Peer c sends many transactions at once, and then none.
pub(super) fn burst_ends(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    for number in 0..100 {
        let pairs = String::from_iter((0..8).map(|key| format!(" {X}{number}-{key} 1")));
        world.spawn(c, async move |task| Connection::new(&Frontend::new(task)).send(format!("MSETNX{pairs}")).await);
    }
    wait(&mut world, 2 * SECOND);

    let partition = world.partition_of(X.as_bytes());
    let bytes = world.nodes[a].peer.as_ref().map_or(0, |peer| peer.store().register(partition).encode().len());
    expect(&mut world, "transaction", bytes < 200, &format!("an idle register has {bytes} bytes"));
    finish(world)
}

/// The proposer freezes before it returns a large value, which only the last command needs for its reply.
pub(super) fn large_reply_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, _, c]) = start_owners(seed, print_trace);
    let large = "x".repeat(5_000);
    for setup in [format!("HSET {X}hash large {large}"), format!("SET {X}text {large}"), format!("SET {X}other {large}")] {
        world.run_task(c, async move |task| Connection::new(&Frontend::new(task)).send(setup).await);
    }

    for (command, expected) in [
        (format!("HINCRBY {X}hash n 7").into(), "Integer(7)"),
        (Request::Block(vec![format!("SET {X}other 1"), format!("SET {X}small 1")]), "OK"),
        (format!("GETDEL {X}text").into(), "was applied"),
    ] {
        hold(&mut world, move |from, _, message| {
            from == a && matches!(message, ConsensusMessage::Forwarded { outcome, .. } if outcome.fencing_token != 0)
        });
        let started = world.spawn(c, async move |task| Connection::new(&Frontend::new(task)).send(command).await);
        wait(&mut world, MOMENT);
        world.nodes[a].paused_until = world.time + SECOND;

        let reply = format!("{:?}", world.join(started));
        expect(&mut world, "redis", reply.contains(expected), &format!("a failover gave {reply} instead of {expected}"));
        wait(&mut world, 3 * SECOND);
    }
    finish(world)
}
