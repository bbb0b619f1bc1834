//! Directed runs for the rules that keep a large cluster cheap, and the life of one.

use super::directed::{SECOND, quiet_plan, start, wait};
use super::requests::{is_written, put, remove, send};
use super::ring_changes::{commit, expect, finish, reshape};
use super::transactions::{self, MOMENT, block_applies, sever};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::request::NativeRequest;
use crate::world::World;
use bytes::Bytes;
use henge::message::{KeyOperation, List, Put, Quorum, Transaction};
use henge::unstable::limits::EXPIRY_GRACE_MS;
use henge::unstable::membership::Command;
use henge::unstable::message::{Direction, Reply, Request};
use henge::unstable::ops::Backend;
use henge::unstable::peer::Call;
use std::num::NonZeroU64;

/// Longer than a link stays busy.
const IDLE: u64 = 7 * SECOND;

/// The heartbeats of all peers while `action` runs.
fn heartbeats_during(world: &mut World, action: impl FnOnce(&mut World)) -> u64 {
    let before = world.stats.heartbeats;
    action(world);
    world.stats.heartbeats - before
}

pub(super) fn links_fall_idle(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 5, 1), print_trace);
    is_written(&mut world, 0, NativeRequest::Put(put("once", 0)));
    wait(&mut world, IDLE);

    let count = heartbeats_during(&mut world, |world| wait(world, 10 * SECOND));
    expect(&mut world, "traffic", (180..=240).contains(&count), &format!("20 idle links carried {count} heartbeats in 10 s"));
    world.violations
}

/// A write with a short timeout is not late on an idle link, and a frozen proposer is left as quickly as on a busy one.
pub(super) fn requests_on_idle_links(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(transactions::plan(seed, 4), print_trace);
    let owners = world.owners_of(world.partition_of(b"idle"));
    let peer = (0..4).find(|n| !owners.contains(n)).expect("one of four peers is no owner");

    for phase in 0..5 {
        wait(&mut world, IDLE + phase * SECOND / 5);
        let is_acked = is_written(&mut world, peer, NativeRequest::Put(Put { deadline_ms: 100, ..put("idle", 0) }));
        expect(&mut world, "liveness", is_acked, "a write on an idle link failed");

        wait(&mut world, IDLE + phase * SECOND / 5);
        let began = world.time;
        world.nodes[owners[0]].paused_until = began + 2 * SECOND;
        let read = Transaction::new([KeyOperation::new("idle")]);
        let reply = world.run_task(peer, async |task| task.transact(read.into()).await);
        let time = world.time - began;
        expect(&mut world, "liveness", matches!(reply, Some(Ok(_))) && time < 4 * MOMENT, &format!("{reply:?} took {time} µs"));
    }
    world.violations
}

/// Each broken link is news that its ends would send to all members.
pub(super) fn links_flap(seed: u64, print_trace: bool) -> Vec<Violation> {
    const PEERS: usize = 20;
    let mut world = start(quiet_plan(seed, PEERS, 1), print_trace);
    let count = heartbeats_during(&mut world, |world| {
        for step in 0..500 {
            world.break_link(0, 1 + step % (PEERS - 1), 1_000);
            wait(world, SECOND / 100);
        }
    });

    let while_busy = 50 * (PEERS * (PEERS - 1)) as u64;
    expect(&mut world, "traffic", count < while_busy, &format!("{count} heartbeats in 5 s, and busy links carry {while_busy}"));
    world.violations
}

/// The listing peer has missed the deletes of the first key of two folders, one of which has another key.
pub(super) fn stale_owner_lists_folders(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    for key in ["{f}a/1", "{f}a/2", "{f}b/1", "{f}c/1", "{f}c/2"] {
        is_written(&mut world, 1, NativeRequest::Put(Put { w: Quorum::All, ..put(key, 0) }));
    }
    block_applies(&mut world, |_, to, _| to == 0);
    for key in ["{f}a/1", "{f}b/1"] {
        is_written(&mut world, 1, remove(key));
    }

    let keys = world.run_task(0, async |task| {
        let mut list = List { prefix: "{f}".into(), after: Bytes::new(), limit: 10, r: Quorum::Default, deadline_ms: 0 };
        let mut keys = Vec::new();
        let folders =
            |list: &List| Call::Request(Request::Scan { list: list.clone(), delimiter: "/".into(), direction: Direction::Forward });
        while let Reply::Listed(page) = task.call_locally(folders(&list)).await.into_reply() {
            keys.extend(page.keys);
            list.after = page.resume_after;
            if !page.more {
                break;
            }
        }
        keys
    });
    expect(&mut world, "scan", keys.as_ref().is_some_and(|keys| *keys == ["{f}a/2", "{f}c/1"]), &format!("listed {keys:?}"));
    world.violations
}

/// Two owners are down, in turn for each of several keys.
pub(super) fn fallbacks_span_zones(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(Plan { zones: 3, ..quiet_plan(seed, 9, 1) }, print_trace);
    for number in 0..12 {
        let key = format!("zoned-{number}");
        let owners = world.owners_of(world.partition_of(key.as_bytes()));
        for owner in &owners[1..] {
            world.go_down_for(*owner, Down::Kill, 3 * SECOND);
        }
        wait(&mut world, 2 * SECOND);

        let fallbacks = match send(&mut world, owners[0], NativeRequest::Put(put(&key, 0))) {
            Some(Reply::Written(receipt)) => receipt.stood_in.iter().filter_map(|it| world.index_of(it.member)).collect(),
            _ => Vec::new(),
        };
        let spans_zones = fallbacks.iter().any(|n| world.nodes[*n].founder().zone != world.nodes[owners[0]].founder().zone);
        expect(&mut world, "placement", spans_zones, &format!("{key} went to owner {} and to {fallbacks:?}", owners[0]));
        world.wait_until("all peers reconnect", World::is_fully_connected);
        wait(&mut world, 3 * SECOND);
    }
    world.violations
}

/// A peer with clients and a low repair rate was cut off while the others reclaimed many keys.
pub(super) fn busy_peer_reclaims_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(quiet_plan(seed, 3, 1), print_trace);
    world.nodes[0].peer.as_mut().expect("the peer is up").set_repair_rate(NonZeroU64::new(256 << 10));
    world.run_task(0, async |task| {
        for number in 0..2_000 {
            _ = task.request(NativeRequest::Put(put(&format!("brief-{number}"), 1_000))).await;
        }
    });
    let serve = |world: &mut World, time: u64| {
        let end = world.time + time;
        while world.time < end {
            is_written(world, 0, NativeRequest::Put(Put { w: Quorum::Exactly(1), ..put("busy", 0) }));
            wait(world, MOMENT / 10);
        }
        world.nodes[0].peer.as_ref().map_or(0, |peer| peer.store().keys())
    };

    sever(&mut world, 0, 1);
    sever(&mut world, 0, 2);
    wait(&mut world, (EXPIRY_GRACE_MS + 2_000) * 1_000);
    let before = serve(&mut world, SECOND);

    for (from, to) in [(0, 1), (1, 0), (0, 2), (2, 0)] {
        world.network.set_cut(from, to, false);
    }
    let after = serve(&mut world, 4 * SECOND);
    expect(&mut world, "liveness", before > 2_000 && after < 10, &format!("{after} of {before} keys remain"));
    world.violations
}

/// This many peers form a cluster and serve clients, while one is lost and another joins.
pub fn large_cluster(seed: u64, peers: usize) -> Vec<Violation> {
    let mut plan = Plan::fault_free(seed, peers + 1);
    plan.ring = Some(RingPlan::scripted(peers));
    plan.partitions = (peers as u16 * 10 / 3).next_power_of_two();
    plan.idles_after_healing = false;
    plan.clients.keys = 200;

    let mut world = start(plan, false);
    world.start_clients();
    wait(&mut world, 2 * SECOND);

    let lost = peers - 1;
    world.nodes[lost].stays_down = true;
    world.go_down(lost, Down::PowerCut);
    wait(&mut world, 2 * SECOND);
    let remove = Command::Remove([world.nodes[lost].founder().member].into());
    commit(&mut world, remove);
    world.wait_until("the removal ends", World::is_ring_stable);

    let join = reshape(&world, &Vec::from_iter((0..=peers).filter(|n| *n != lost)));
    commit(&mut world, join);
    world.wait_until("the join ends", World::is_ring_stable);

    let acked = world.stats.acked;
    expect(&mut world, "scenario", acked > 100, &format!("only {acked} writes were acknowledged"));
    finish(world)
}
