//! Directed runs for the change feed. Their consumers wait for a minute, so only a notice brings a change in time.

use super::directed::{SECOND, quiet_plan, start, wait};
use super::ring_changes::{begin_change, commit, expect, finish};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::ring::RingPlan;
use crate::rng::SimRng;
use crate::world::World;
use crate::world::redis::Frontend;
use henge::message::{Body, Expiry};
use henge::unstable::changes::{Follower, Subject};
use henge::unstable::membership::Command;
use henge::unstable::ops::{Change, Write, WriteOptions};
use henge::unstable::server::DRAIN_TIMEOUT;

fn plan(seed: u64, peers: usize) -> Plan {
    Plan { idles_after_healing: false, ..quiet_plan(seed, peers, 20) }
}

/// Two clients write about twenty times a second each.
fn with_light_load(mut plan: Plan) -> Plan {
    (plan.clients.count, plan.clients.think_time) = (2, 50_000);
    plan
}

fn follower(subject: Subject) -> Follower {
    let mut follower = Follower::new(subject);
    follower.request.wait_ms = 60_000;
    follower
}

fn prefix(text: &'static str) -> Follower {
    follower(Subject::Prefix(text.into()))
}

/// Starts a consumer at one peer, and lets it catch up.
fn follow_at(world: &mut World, peer: usize, follower: Follower) -> usize {
    let c = world.add_consumer(follower);
    world.consumers[c].contact = Some(peer);
    wait(world, SECOND);
    c
}

fn put(world: &mut World, peer: usize, key: &str, expiry: Expiry) {
    put_with(world, peer, key, "{}", WriteOptions { expiry: Some(expiry), ..WriteOptions::default() });
}

fn put_with(world: &mut World, peer: usize, key: &str, json: &'static str, options: WriteOptions) {
    let write = Write { key: key.to_string().into(), change: Change::Put(Body::Json(json.into())), options };
    let is_written = world.run_task(peer, async move |task| write.send(&Frontend::new(task)).await.is_ok());
    expect(world, "scenario", is_written == Some(true), &format!("the write of {key} has failed"));
}

/// Within this time, the copy must have a key or lack it.
fn expect_in_copy(world: &mut World, c: usize, key: &str, is_present: bool, limit: u64) {
    let is_right = world.run_until(limit, |world| world.consumers[c].consumer.copy.contains_key(key.as_bytes()) == is_present);
    expect(world, "feed", is_right, &format!("a consumer has not learned of {key} within {} ms", limit / 1_000));
}

fn finish_without_reset(mut world: World) -> Vec<Violation> {
    wait(&mut world, SECOND);
    let events = world.stats.feed_events;
    let resets = world.stats.feed_resets;
    expect(&mut world, "scenario", events > 0, "no consumer has got an event");
    expect(&mut world, "feed", resets == 0, "a running consumer had to start again");
    finish(world)
}

/// Beside a consumer that moves from peer to peer, one waits at each peer for a key that never changes.
fn start_with_consumers(plan: Plan, print_trace: bool) -> World {
    let mut world = start(with_light_load(plan), print_trace);
    world.start_clients();
    world.add_consumer(prefix("key"));
    for peer in 0..world.plan.founders() {
        let c = world.add_consumer(prefix("idle"));
        world.consumers[c].contact = Some(peer);
    }
    wait(&mut world, SECOND);
    world
}

pub(super) fn peers_restart_in_turn(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_with_consumers(plan(seed, 5), print_trace);
    for peer in 0..5 {
        world.drain(peer);
        let has_stopped = world.run_until(DRAIN_TIMEOUT.as_micros() as u64 / 2, |world| world.nodes[peer].peer.is_none());
        expect(&mut world, "feed", has_stopped, "a waiting request has delayed a shutdown");
        world.wait_until("the peer is back", World::is_fully_connected);
        wait(&mut world, SECOND / 2);
    }
    finish_without_reset(world)
}

fn settle_ring(world: &mut World) {
    let has_ended = world.run_until(30 * SECOND, World::is_ring_stable);
    expect(world, "feed", has_ended, "a waiting request has delayed a ring change");
}

/// The cluster doubles, and then half of it leaves.
pub(super) fn members_change(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_with_consumers(Plan { ring: Some(RingPlan::scripted(4)), partitions: 32, ..plan(seed, 8) }, print_trace);
    for members in [&[0, 1, 2, 3, 4, 5, 6, 7][..], &[0, 5, 6, 7]] {
        begin_change(&mut world, members);
        settle_ring(&mut world);
    }
    finish_without_reset(world)
}

/// No owner that knew the cursor before the change serves reads after it.
pub(super) fn all_members_are_replaced(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = Plan { ring: Some(RingPlan::scripted(3)), partitions: 8, ..plan(seed, 6) };
    (plan.clients.count, plan.clients.think_time) = (2, 20_000);
    let mut world = start(plan, print_trace);
    world.start_clients();
    world.add_consumer(prefix("key"));
    wait(&mut world, SECOND / 2);

    begin_change(&mut world, &[3, 4, 5]);
    settle_ring(&mut world);
    finish_without_reset(world)
}

pub(super) fn replication_factor_changes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let ring = Some(RingPlan { replication_factors: vec![1, 5], ..RingPlan::scripted(5) });
    let mut world = start_with_consumers(Plan { ring, partitions: 32, ..plan(seed, 5) }, print_trace);
    for replicas in [5, 1, 3] {
        let command = Command::Replicate(world.config().members.clone(), replicas);
        commit(&mut world, command);
        settle_ring(&mut world);
    }
    finish_without_reset(world)
}

/// The full peer refuses writes, so its state falls further and further behind.
pub(super) fn one_disk_is_full(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, 3), print_trace);
    let c = follow_at(&mut world, 0, prefix("k"));
    world.nodes[2].limit_free_space(0);
    for number in 0..300 {
        put(&mut world, 0, &format!("k{number}"), Expiry::Never);
        wait(&mut world, SECOND / 50);
    }

    let is_full = !world.has_space();
    expect(&mut world, "scenario", is_full, "the disk is not full");
    expect_in_copy(&mut world, c, "k299", true, SECOND / 2);
    let cursor_bytes = world.consumers[c].consumer.follower.request.cursor.len();
    expect(&mut world, "feed", cursor_bytes < 2_000, &format!("the cursor has grown to {cursor_bytes} bytes"));
    finish_without_reset(world)
}

/// The owners forget who waits for a change.
pub(super) fn owners_restart_during_a_wait(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, 4), print_trace);
    let owners = world.owners_of(world.partition_of(b"k"));
    let outsider = (0..4).find(|peer| !owners.contains(peer)).expect("three of four peers are owners");
    let c = follow_at(&mut world, outsider, follower(Subject::Key("k".into())));
    for owner in owners {
        world.go_down(owner, Down::Kill);
        wait(&mut world, 5 * SECOND);
    }

    put(&mut world, outsider, "k", Expiry::Never);
    expect_in_copy(&mut world, c, "k", true, SECOND);
    finish_without_reset(world)
}

/// Each key has one owner, whose notice may arrive while the comparison waits for the other peers.
pub(super) fn writes_meet_comparisons(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut plan = Plan { replicas: 1, ..plan(seed, 3) };
    (plan.network.delay_min, plan.network.delay_max) = (5_000, 30_000);
    let mut world = start(plan, print_trace);
    let c = follow_at(&mut world, 0, prefix("k"));

    let rng = &mut SimRng::new(seed, super::STREAM);
    for key in (0..40).map(|number| format!("k{number}")) {
        wait(&mut world, rng.below(SECOND / 10));
        put(&mut world, 0, &key, Expiry::Never);
        expect_in_copy(&mut world, c, &key, true, SECOND);
    }
    finish_without_reset(world)
}

pub(super) fn value_expires(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, 3), print_trace);
    let c = follow_at(&mut world, 0, prefix("k"));
    put(&mut world, 1, "k", Expiry::After(2_000));
    expect_in_copy(&mut world, c, "k", true, SECOND / 2);
    expect_in_copy(&mut world, c, "k", false, 2 * SECOND + SECOND / 10);
    world.violations
}

/// The value stays as it is, but its ETag changes.
pub(super) fn equal_sibling_expires(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, 3), print_trace);
    let c = follow_at(&mut world, 0, prefix("k"));
    put(&mut world, 1, "k", Expiry::Never);
    expect_in_copy(&mut world, c, "k", true, SECOND / 2);

    let context = world.consumers[c].consumer.copy[&b"k"[..]].context.clone();
    for expiry in [Expiry::Never, Expiry::After(2_000)] {
        put_with(
            &mut world,
            1,
            "k",
            "true",
            WriteOptions { expiry: Some(expiry), context: context.clone(), ..WriteOptions::default() },
        );
    }
    for count in [2, 1] {
        let has_count = world.run_until(3 * SECOND, |world| world.consumers[c].consumer.copy[&b"k"[..]].dots.len() == count);
        expect(&mut world, "feed", has_count, &format!("a consumer's ETag never covers just {count} of the versions"));
    }
    world.violations
}

/// Each request of a slow consumer has new keys to refresh.
pub(super) fn values_keep_expiring(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, 3), print_trace);
    for number in 0..200 {
        put(&mut world, 1, &format!("k{number}"), Expiry::After(2_000 + 30 * number));
    }
    let c = follow_at(&mut world, 0, prefix("k"));
    world.consumers[c].pause_max = SECOND / 2;
    // The comparisons of a quick one are paced, so values expire between its request and its page.
    world.add_consumer(prefix("k"));
    expect_in_copy(&mut world, c, "k0", false, 3 * SECOND);

    let written_ms = world.true_wall_ms();
    put(&mut world, 1, "k", Expiry::Never);
    expect_in_copy(&mut world, c, "k", true, 2 * SECOND);
    let has_caught_up = world.run_until(2 * SECOND, |world| world.consumers[c].consumer.as_of_ms >= Some(written_ms));
    expect(&mut world, "feed", has_caught_up, "expiring values have kept as_of from advancing");
    world.violations
}

/// The coordinator holds no key with a TTL, and so has no reason to refuse the request.
pub(super) fn coordinator_has_a_fast_clock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, 4), print_trace);
    let owners = world.owners_of(world.partition_of(b"k"));
    let outsider = (0..4).find(|peer| !owners.contains(peer)).expect("three of four peers are owners");
    put(&mut world, owners[0], "k", Expiry::After(600_000));
    wait(&mut world, 15 * SECOND);

    let time = world.time;
    world.nodes[outsider].clock.set_wall_offset(time, 3_600_000);
    let c = follow_at(&mut world, outsider, prefix("k"));
    world.consumers[c].contact = Some(owners[0]);
    expect_in_copy(&mut world, c, "k", true, 70 * SECOND);
    world.violations
}
