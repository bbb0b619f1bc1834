//! Directed runs with one impaired peer of five. Requests of every kind at the others must succeed without waiting for it.

use super::directed::{SECOND, start, wait};
use super::objects;
use super::prior_reads::call;
use super::ring_changes::expect;
use crate::node::pace::Slowdown;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::request::NativeRequest;
use crate::world::World;
use crate::world::calls::{Call, Response};
use crate::world::objects::{DownloadSpec, UploadEnd, object_key};
use bytes::Bytes;
use henge::message::{Body, Expiry, Get, KeyOperation, List, Mutation, Put, Quorum, Remove, Transaction};
use henge::unstable::message::{Reply, Stage};
use henge::unstable::ring::PartitionId;
use std::collections::BTreeMap;

const PEERS: usize = 5;
const MEMORY_BYTES: usize = 128 << 20;
/// The time until a peer counts as impaired, and two round trips (microseconds).
const DETECTION: u64 = 305_000;
/// The time for one request or transfer. Any wait for the impaired peer would take longer (microseconds).
const NO_WAIT: u64 = 100_000;
/// Longer than a run.
const FAULT: u64 = 60 * SECOND;

fn put(key: &Bytes, bytes: usize) -> Call {
    let (key, body, context, w) = (key.clone(), Body::Bytes(vec![0; bytes].into()), Bytes::new(), Quorum::Default);
    let put = Put { key, body, context, w, deadline_ms: 0, retry: None, strict: false, ttl_ms: 0, wants_context: false };
    Call::Request(NativeRequest::Put(put).into())
}

/// One key for each partition. They are outside the workload's key space.
fn keys(world: &World) -> Vec<Bytes> {
    let keys = (0..100).map(|number| Bytes::from(format!("isolated-{number}")));
    BTreeMap::<PartitionId, Bytes>::from_iter(keys.map(|key| (world.partition_of(&key), key))).into_values().collect()
}

fn calls(key: &Bytes) -> [Call; 5] {
    let (path, none, quorum, deadline_ms) = (String::new, Bytes::new, Quorum::Default, 0);
    let get = Get {
        key: key.clone(),
        path: path(),
        r: quorum,
        session: none(),
        last_writer_wins: true,
        deadline_ms,
        wants_context: false,
    };
    let write = KeyOperation::new(key.clone()).then(Mutation::Put(Body::Bytes("1".into()), Expiry::Never));
    let list = List { prefix: key.clone(), after: none(), limit: 1, r: quorum, deadline_ms };
    let remove = Remove { key: key.clone(), path: path(), context: none(), w: quorum, deadline_ms, retry: None, strict: false };
    [
        put(key, 1),
        Call::Request(NativeRequest::Get(get).into()),
        Call::Transaction(Transaction::new([write])),
        Call::Request(NativeRequest::List(list).into()),
        Call::Request(NativeRequest::Remove(remove).into()),
    ]
}

/// Liveness oracle: `request` returns true, in time.
fn expect_prompt(world: &mut World, what: &str, request: impl FnOnce(&mut World) -> bool) {
    let began = world.time;
    let has_succeeded = request(world);
    let time = world.time - began;
    expect(world, "liveness", has_succeeded && time <= NO_WAIT, &format!("{what} took {time} µs; it succeeded: {has_succeeded}"));
}

fn expect_service(world: &mut World, peer: usize) {
    for request in keys(world).iter().flat_map(calls) {
        expect_prompt(world, &format!("{request:?} at peer {peer}"), |world| match call(world, peer, request.clone()) {
            Response::Request(reply) => matches!(reply, Reply::Written(_) | Reply::Found(_) | Reply::Listed(_)),
            Response::Transaction(reply) => reply.is_ok(),
            _ => false,
        });
    }
    expect_prompt(world, &format!("an upload at peer {peer}"), |world| {
        world.run_task(peer, async |task| task.upload(objects::object()).await) == Some(Ok(UploadEnd::Stored))
    });
    expect_prompt(world, &format!("a download at peer {peer}"), |world| {
        world.run_task(peer, async |task| task.download_all(&object_key(0), Quorum::Default, DownloadSpec::WHOLE).await)
            == Some(Ok(1))
    });
}

/// Impairs the first owner of the object's key.
fn run(seed: u64, print_trace: bool, impair: fn(&mut World, usize)) -> Vec<Violation> {
    run_plan(objects::plan(seed, PEERS), print_trace, impair)
}

fn run_plan(mut plan: Plan, print_trace: bool, impair: fn(&mut World, usize)) -> Vec<Violation> {
    plan.tuning.bounds.memory_bytes = MEMORY_BYTES;
    let mut world = start(plan, print_trace);
    let victim = world.owners_of(world.partition_of(&object_key(0)))[0];
    expect_service(&mut world, victim);
    // Nobody has a request in flight that could reveal the fault.
    wait(&mut world, SECOND);
    impair(&mut world, victim);
    wait(&mut world, DETECTION);
    others(victim).for_each(|peer| expect_service(&mut world, peer));
    world.violations
}

fn others(victim: usize) -> impl Iterator<Item = usize> {
    (0..PEERS).filter(move |peer| *peer != victim)
}

/// Drops all messages, while the link stays open.
fn cut(world: &mut World, a: usize, b: usize) {
    world.network.set_cut(a, b, true);
    world.network.set_cut(b, a, true);
}

pub(super) fn frozen(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| world.nodes[victim].paused_until = world.time + FAULT)
}

pub(super) fn cut_off_from_all(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| others(victim).for_each(|peer| cut(world, victim, peer)))
}

/// The peer that still reaches it is no owner of the object's key.
pub(super) fn cut_off_from_all_but_one(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| {
        let owners = world.owners_of(world.partition_of(&object_key(0)));
        let spared = others(victim).find(|peer| !owners.contains(peer));
        others(victim).filter(|peer| Some(*peer) != spared).for_each(|peer| cut(world, victim, peer));
    })
}

pub(super) fn receives_nothing(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| others(victim).for_each(|peer| world.network.set_cut(peer, victim, true)))
}

/// Each heartbeat still arrives soon after the last.
pub(super) fn congested_links(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| {
        for step in 1..=8 {
            world.nodes[victim].link_delay = step * SECOND / 20;
            wait(world, SECOND / 5);
        }
    })
}

/// The delay shows with the next write.
fn delay_disk(world: &mut World, victim: usize, delay: u64) {
    world.nodes[victim].disk_delay = delay;
    let key = key_of(world, victim);
    call(world, victim, put(&key, 1));
}

fn key_of(world: &World, owner: usize) -> Bytes {
    let key = keys(world).into_iter().find(|key| world.owners_of(world.partition_of(key)).contains(&owner));
    key.expect("each peer owns a partition")
}

pub(super) fn stalled_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| delay_disk(world, victim, FAULT))
}

/// The requests begin just after a write has ended.
pub(super) fn slow_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| {
        delay_disk(world, victim, SECOND / 2);
        wait(world, SECOND * 6 / 10 - DETECTION);
    })
}

/// Keeps writing at the other peers until a slow one has stepped back.
pub(super) fn await_step_back(world: &mut World, victim: usize, slowdown: Slowdown) {
    world.slow_down(victim, slowdown);
    let end = world.time + 10 * SECOND;
    let key = key_of(world, victim);
    let writers = Vec::from_iter(world.owners_of(world.partition_of(&key)).into_iter().filter(|peer| *peer != victim));
    for writer in writers.into_iter().cycle() {
        if world.stage_of(victim) == Some(Stage::SteppedBack) || world.time > end {
            break;
        }
        call(world, writer, put(&key, 1));
        wait(world, SECOND / 20);
    }
    expect(world, "pace", world.time <= end, "a slow peer has not stepped back");
}

pub(super) fn disk_has_stepped_back(seed: u64, print_trace: bool) -> Vec<Violation> {
    let plan = objects::plan(seed, PEERS);
    run_plan(plan, print_trace, |world, victim| await_step_back(world, victim, Slowdown::Disk(200_000)))
}

pub(super) fn stutter_has_stepped_back(seed: u64, print_trace: bool) -> Vec<Violation> {
    let plan = objects::plan(seed, PEERS);
    run_plan(plan, print_trace, |world, victim| {
        await_step_back(world, victim, Slowdown::Stutter { stopped: 180_000, period: 230_000 })
    })
}

/// One disk fills up.
pub fn full_disk(seed: u64) -> Vec<Violation> {
    run(seed, false, |world, victim| {
        world.nodes[victim].limit_free_space(0);
        for number in 0..1_000 {
            if world.has_space() {
                call(world, (victim + 1) % PEERS, put(&format!("filler-{number}").into(), 8 << 10));
            }
        }
        expect(world, "scenario", !world.has_space(), "the disk is not full");
    })
}

pub(super) fn no_memory(seed: u64, print_trace: bool) -> Vec<Violation> {
    run(seed, print_trace, |world, victim| {
        world.nodes[victim].peer.as_mut().expect("the peer is up").set_memory_overhead(MEMORY_BYTES);
    })
}
