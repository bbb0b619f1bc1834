//! Directed runs in which a peer is short of memory or disk, and evicts keys.

use super::directed::{SECOND, start, wait};
use super::isolation::await_step_back;
use super::objects;
use super::requests::{is_found, is_written, persist, put};
use super::ring_changes::expect;
use super::slow::SLOW_DISK;
use super::transactions::{self, MOMENT, X, block_applies, hold, owners};
use crate::network::CutShape;
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::request::NativeRequest;
use crate::rng::SimRng;
use crate::world::objects::{UploadSpec, object_key};
use crate::world::{Action, World};
use henge::message::{Body, Expiry, Put};
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::message::Reply;
use henge::unstable::peer::{Call, EvictionPolicy};

const MEMORY_BYTES: usize = 128 << 20;
const DAY_MS: u64 = 86_400_000;

fn start_cache(seed: u64, print_trace: bool, peers: usize) -> World {
    start_with(transactions::plan(seed, peers), print_trace)
}

fn start_with(mut plan: Plan, print_trace: bool) -> World {
    plan.tuning.bounds.memory_bytes = MEMORY_BYTES;
    let mut world = start(plan, print_trace);

    let policy = EvictionPolicy { prefixes: vec!["".into()], exempt: vec!["lock:".into()], lease_ms: DAY_MS };
    for node in &mut world.nodes {
        node.eviction = policy.clone();
        node.peer.as_mut().expect("the peer is up").set_eviction_policy(policy.clone());
    }
    world
}

/// Above the level at which eviction starts, but below that at which new keys are refused.
fn fill(world: &mut World, peer: usize) {
    if let Some(peer) = &mut world.nodes[peer].peer {
        peer.set_memory_overhead(MEMORY_BYTES / 4 * 3);
    }
}

fn write(world: &mut World, peer: usize, request: NativeRequest) {
    let is_acked = is_written(world, peer, request);
    expect(world, "scenario", is_acked, "a scripted write was not acknowledged");
}

fn expect_kept(world: &mut World, key: &str, is_kept: bool) {
    let is_found = is_found(world, 0, key);
    expect(world, "eviction", is_found == is_kept, &format!("{key} was {}", if is_found { "kept" } else { "evicted" }));
}

pub(super) fn slow_peer_is_full(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cache(seed, print_trace, 3);
    write(&mut world, 0, NativeRequest::Put(put("page", DAY_MS)));
    await_step_back(&mut world, 1, SLOW_DISK);

    fill(&mut world, 1);
    wait(&mut world, 2 * SECOND);
    expect_kept(&mut world, "page", false);
    world.violations
}

pub(super) fn only_the_cache_goes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cache(seed, print_trace, 3);
    let keys = [
        ("page", DAY_MS, false),
        ("pages/1", DAY_MS, false),
        ("permanent", 0, true),
        ("lock:1", DAY_MS, true),
        (".buckets/photos", 0, true),
        ("photos/1", DAY_MS, true),
        (".uploads/photos/1", DAY_MS, true),
    ];
    for (key, ttl_ms, _) in keys {
        write(&mut world, 0, NativeRequest::Put(put(key, ttl_ms)));
    }

    fill(&mut world, 1);
    wait(&mut world, SECOND);
    for (key, _, is_kept) in keys {
        expect_kept(&mut world, key, is_kept);
    }
    world.violations
}

pub(super) fn full_owner_misses_persist(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cache(seed, print_trace, 3);
    let [a, _, c] = owners(&world);
    write(&mut world, a, NativeRequest::Put(put(X, DAY_MS)));
    wait(&mut world, MOMENT);
    block_applies(&mut world, move |_, to, _| to == c);
    write(&mut world, a, persist(X));

    fill(&mut world, c);
    wait(&mut world, SECOND);
    expect_kept(&mut world, X, true);
    world.violations
}

/// The key that expires first is read at one peer, while another must evict a few keys.
pub(super) fn key_is_read_elsewhere(seed: u64, print_trace: bool) -> Vec<Violation> {
    const IDLE_KEY_BYTES: usize = 4_000;

    let mut world = start_cache(seed, print_trace, 3);
    write(&mut world, 0, NativeRequest::Put(put("hot", DAY_MS / 4)));
    write(&mut world, 0, NativeRequest::Put(put("idle", DAY_MS / 2)));
    for number in 0..50 {
        write(&mut world, 0, NativeRequest::Put(put(&format!("{number:x<IDLE_KEY_BYTES$}"), DAY_MS)));
    }
    expect_kept(&mut world, "hot", true);
    wait(&mut world, SECOND);

    // Eviction starts at 11/16 of the memory.
    let peer = world.nodes[1].peer.as_mut().expect("the peer is up");
    peer.set_memory_overhead(0);
    let held = peer.store().memory().held;
    peer.set_memory_overhead(MEMORY_BYTES / 16 * 11 - held + 10 * IDLE_KEY_BYTES);
    wait(&mut world, SECOND);

    expect_kept(&mut world, "hot", true);
    expect_kept(&mut world, "idle", false);
    world.violations
}

/// PERSIST arrives between the read of an eviction and its commit.
pub(super) fn persist_races(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cache(seed, print_trace, 3);
    let [a, b, _] = owners(&world);
    // The first round of a proposer has an `Accept` before its read.
    transactions::run(&mut world, a, [transactions::delete(X)]);
    write(&mut world, a, NativeRequest::Put(put(X, DAY_MS)));
    hold(&mut world, |_, _, message| matches!(message, ConsensusMessage::Accept { .. }));
    fill(&mut world, a);
    wait(&mut world, 3 * MOMENT);

    let reply = world.spawn(b, async |task| task.call_locally(Call::Request(persist(X).into())).await.into_reply());
    wait(&mut world, MOMENT);
    let held = world.take_held_messages();
    expect(&mut world, "scenario", !held.is_empty(), "no eviction was held");
    world.intercept_consensus(|_, _, _| Action::Send);
    world.deliver_held(held);

    let is_acked = matches!(world.join(reply), Some(Reply::Written(_)));
    wait(&mut world, SECOND);
    expect_kept(&mut world, X, is_acked);
    world.violations
}

/// The disks fill with small keys. Evicting one of two large objects, which expire sooner, makes enough room at all owners.
pub(super) fn one_object_makes_room(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_with(objects::plan(seed, 3), print_trace);
    for (node, extra) in world.nodes.iter_mut().zip(0..) {
        node.limit_free_space((4 << 20) + extra * (32 << 10));
    }
    for number in [0, 2] {
        let spec = UploadSpec { expiry: Expiry::After(DAY_MS / 2), ..UploadSpec::new(object_key(number), 512 << 10) };
        world.run_task(0, async |task| task.upload(spec).await);
    }

    let evicted = |world: &World| world.nodes.iter().filter_map(|node| node.peer.as_ref()?.evicted_keys()).sum::<u64>();
    let mut further_writes = 0;
    for number in 0..500 {
        further_writes += u64::from(evicted(&world) > 0);
        if further_writes < 20 {
            let body = Body::Bytes(vec![0; 8 << 10].into());
            write(&mut world, 0, NativeRequest::Put(Put { body, ..put(&format!("small:{number}"), DAY_MS) }));
        }
    }

    wait(&mut world, SECOND);
    let count = evicted(&world);
    expect(&mut world, "eviction", count == 1, &format!("{count} keys were evicted"));
    expect_kept(&mut world, "small:0", true);
    world.violations
}

/// One large value is replaced so often that its garbage would fill the disks within a lease.
pub(super) fn garbage_outgrows_the_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = objects::plan(seed, 3);
    plan.objects.as_mut().expect("the plan has objects").settings.lease_ms = 24_000;
    let mut world = start_with(plan, print_trace);
    world.start_collectors();
    for node in &mut world.nodes {
        node.limit_free_space(4 << 20);
    }

    write(&mut world, 0, NativeRequest::Put(put("page", DAY_MS)));
    let uploads = world.spawn(1, async |task| {
        for _ in 0..40 {
            _ = task.upload(UploadSpec::new(object_key(0), 128 << 10)).await;
            task.wait(SECOND / 3).await;
        }
    });
    for _ in 0..30 {
        wait(&mut world, SECOND);
        let has_space = world.has_space();
        expect(&mut world, "eviction", has_space, "a disk is full");
    }

    world.join(uploads);
    expect_kept(&mut world, "page", true);
    world.violations
}

/// Keys are written, and half of them made permanent, while peers crash and links are cut.
pub fn eviction_under_faults(seed: u64) -> Vec<Violation> {
    const PEERS: u64 = 5;
    let mut world = start_cache(seed, false, PEERS as usize);
    let rng = &mut SimRng::new(seed, super::STREAM);
    world.faults_active = true;

    let mut expected = Vec::new();
    for number in 0..200 {
        let [full, writer, persister] = [(); 3].map(|()| rng.below(PEERS) as usize);
        fill(&mut world, full);
        if rng.chance(0.05) {
            world.go_down(full, Down::PowerCut);
        } else if rng.chance(0.02) {
            let directions = world.network.draw_cut(CutShape::Halves, 0.0, rng);
            world.cut_links(directions, SECOND, 0, SimRng::new(seed, number));
        }

        let key = format!("cache:{number}");
        is_written(&mut world, writer, NativeRequest::Put(put(&key, DAY_MS)));
        wait(&mut world, rng.below(MOMENT));
        if number % 2 == 0 {
            expected.push((key, false));
        } else if is_written(&mut world, persister, persist(&key)) {
            expected.push((key, true));
        }
    }

    world.wait_until("all peers reconnect", World::is_fully_connected);
    for peer in 0..PEERS {
        fill(&mut world, peer as usize);
    }
    wait(&mut world, 20 * SECOND);

    expect(&mut world, "scenario", expected.iter().any(|(_, is_kept)| *is_kept), "no PERSIST was acknowledged");
    for (key, is_kept) in expected {
        expect_kept(&mut world, &key, is_kept);
    }
    world.violations
}
