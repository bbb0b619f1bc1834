//! Directed runs for lives and deadlines, in the notation and layout of [`splits`].

use super::directed::{SECOND, start, wait};
use super::ring_changes::{block, expect, finish};
use super::transactions::{self, block_applies};
use crate::idioms::splits::{self, Phase, SITE, Step};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::replication::{applies, has_applies};
use crate::request::NativeRequest;
use crate::world::redis::{Connection, Frontend};
use crate::world::sites::LOCAL;
use crate::world::{Action, World};
use bytes::Bytes;
use henge::message::{Expire, PatchBody, Quorum, TTL_NEVER, Update};
use henge::unstable::limits::EXPIRY_GRACE_MS;
use henge::unstable::message::{FetchMode, Reply};
use henge::unstable::peer_message::PeerMessage;
use henge::unstable::redis::Quorums;

const KEY: Bytes = Bytes::from_static(b"k");
/// Long enough for everything that has expired to be reclaimed (microseconds).
const RECLAIMED: u64 = (EXPIRY_GRACE_MS + 10_000) * 1_000;

fn start_peers(seed: u64, print_trace: bool, peers: usize) -> World {
    start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, peers) }, print_trace)
}

fn run_steps(world: &mut World, steps: impl IntoIterator<Item = Step>) {
    for step in steps {
        world.run_step(&step, if step.peer == SITE { LOCAL } else { Quorums::default() });
    }
    wait(world, SECOND / 10);
}

fn run(world: &mut World, steps: &str) {
    run_steps(world, steps.split("; ").map(Step::parse));
}

fn add_members(world: &mut World, key: &str, count: usize) {
    run(world, &format!("a SADD {key}{}", String::from_iter((0..count).map(|member| format!(" {member:x<80}")))));
}

fn call(world: &mut World, peer: usize, request: NativeRequest) -> Option<Reply> {
    world.run_task(peer, async move |task| Frontend::new(task).request(request).await)
}

fn cut_off(world: &mut World, side: &[usize]) {
    for far in (0..world.nodes.len()).filter(|far| !side.contains(far)) {
        for &near in side {
            world.network.set_cut(near, far, true);
            world.network.set_cut(far, near, true);
            world.break_link(near, far, 1_000);
        }
    }
    wait(world, SECOND);
}

fn heal(world: &mut World) {
    world.network.heal();
    wait(world, 20 * SECOND);
}

/// `site_offset_ms` is how far the clock of the cut-off peer is ahead of the others.
fn run_splits(mut world: World, site_offset_ms: i64, is_brief: bool) -> Vec<Violation> {
    let skew_ms = site_offset_ms.unsigned_abs();
    for peer in (0..3).filter(|peer| skew_ms > 0 && (*peer == SITE) == (site_offset_ms > 0)) {
        world.set_clock_offset(peer, skew_ms as i64);
    }

    let soon_ms = world.true_wall_ms() + skew_ms + 10_000;
    let run_phase = |world: &mut World, phase| run_steps(world, splits::steps(phase, soon_ms, is_brief));

    run_phase(&mut world, Phase::Connected);
    cut_off(&mut world, &[SITE]);
    run_phase(&mut world, Phase::Cut);
    wait(&mut world, (skew_ms + 10_000) * 1_000);
    run_phase(&mut world, Phase::Expired);

    wait(&mut world, if is_brief { 0 } else { 2 * RECLAIMED });
    let has_alarm = |world: &World| {
        let node = &world.nodes[SITE];
        node.peer.as_ref().is_some_and(|peer| !peer.status(node.now(world.time)).member.alarms.is_empty())
    };
    let is_expected = has_alarm(&world) != is_brief;
    expect(&mut world, "expiry", is_expected, "a cut-off peer must raise an alarm once, and only once, reclaiming is overdue");

    heal(&mut world);
    run_phase(&mut world, Phase::Healed);
    wait(&mut world, RECLAIMED);
    run_phase(&mut world, Phase::Healed);

    let left = world.fetch_entry(0, &"split0".into(), FetchMode::Full);
    let is_clean = !has_alarm(&world) && left.is_some_and(|entry| entry.live().is_empty());
    expect(&mut world, "expiry", is_clean, "the alarm, or the deadline of a deleted key, remains");
    finish(world)
}

pub(super) fn splits<const IS_BRIEF: bool>(seed: u64, print_trace: bool) -> Vec<Violation> {
    run_splits(start_peers(seed, print_trace, 3), 0, IS_BRIEF)
}

/// Runs the cases across a long cut, with the cut-off peer's clock this far ahead.
pub fn splits_with_skew(seed: u64, site_offset_ms: i64) -> Vec<Violation> {
    run_splits(start_peers(seed, false, 3), site_offset_ms, false)
}

/// With default quorums, an owner and a fallback node still increment a count that the majority deletes.
pub(super) fn count_is_deleted_in_a_split(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 5);
    let owners = world.owners_of(world.partition_of(&KEY));
    let fallback = (0..5).find(|peer| !owners.contains(peer)).expect("two peers are no owners");
    let run_at = |world: &mut World, peer: usize, command: &str| {
        world.run_step(&Step::parse(&format!("{} {command}", &"abcde"[peer..=peer])), Quorums::default());
    };

    call(&mut world, owners[0], NativeRequest::Update(Update::increment(KEY, "", 100)));
    cut_off(&mut world, &[owners[0], fallback]);
    run_at(&mut world, owners[1], "DEL k -> 1");
    call(&mut world, owners[0], NativeRequest::Update(Update::increment(KEY, "", 1)));
    heal(&mut world);
    run_at(&mut world, owners[1], "GET k -> 1");
    finish(world)
}

/// The hybrid clocks are ahead, and run slower, so the set is created again before its deadline has ended by them.
pub(super) fn key_is_created_again_under_skew(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    world.set_clock_offset(0, 45_000);
    run(&mut world, "a SADD k x");
    world.set_clock_offset(0, 0);

    run(&mut world, "b EXPIRE k 4 -> 1");
    wait(&mut world, 4 * SECOND);
    run(&mut world, "b SADD k y -> 1; b SCARD k -> 1; b TTL k -> -1");
    finish(world)
}

/// A field with a TTL of its own ends between two changes of the key's expiry.
pub(super) fn field_expires_between_extensions(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    run(&mut world, "a HSET k x 1; a EXPIRE k 9000");
    let field = Update::of(KEY, PatchBody::Merge { json: r#"{"y":"1"}"#.into() });
    call(&mut world, 0, NativeRequest::Update(Update { ttl_ms: 1_000, ..field }));

    run(&mut world, "a HLEN k -> 2");
    wait(&mut world, SECOND);
    run(&mut world, "a EXPIRE k 9000 -> 1; a HLEN k -> 1");
    finish(world)
}

/// Between the read and the write of an HSET, the key is extended and gets a field of a later life.
pub(super) fn later_life_arrives_during_an_addition(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    run(&mut world, "a HSET k x 1; a EXPIRE k 3 -> 1");
    let addition =
        world.spawn(0, async |task| Connection::new(&Frontend::new(task).stalling(SECOND)).send("HSET k z 1".to_string()).await);
    wait(&mut world, SECOND / 10);

    let extension = Expire::of(KEY, world.true_wall_ms() + 9_000_000);
    call(&mut world, 0, NativeRequest::Expire(extension));
    let field = Update::of(KEY, PatchBody::Merge { json: r#"{"y":"1"}"#.into() });
    call(&mut world, 0, NativeRequest::Update(Update { ttl_ms: TTL_NEVER, ..field }));
    world.join(addition);

    wait(&mut world, 3 * SECOND);
    run(&mut world, "a HLEN k -> 3");
    finish(world)
}

/// A replica that has missed a set is sent its deadline, and then deletes the key.
pub(super) fn stale_replica_deletes_a_deadline<const MEMBERS: usize>(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    block_applies(&mut world, |_, to, _| to == SITE);
    add_members(&mut world, "k", MEMBERS);

    // Reads would repair it.
    block(&mut world, |_, to, message| to == SITE && !has_applies(message));
    run(&mut world, "a EXPIRE k 3 -> 1");
    run(&mut world, "c DEL k");
    world.stop_intercepting();
    wait(&mut world, 3 * SECOND);
    run(&mut world, "a EXISTS k -> 0");
    finish(world)
}

/// A replica that has missed a large string is sent its second deadline alone, and then deletes the key.
pub(super) fn stale_replica_deletes_a_string_deadline(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    block_applies(&mut world, |_, to, _| to == SITE);
    run(&mut world, &format!("a SET k {}; a EXPIRE k 9000 -> 1", "x".repeat(8_000)));

    block(&mut world, |_, to, message| to == SITE && !has_applies(message));
    run(&mut world, "a EXPIRE k 3 -> 1");
    run(&mut world, "c DEL k");
    world.stop_intercepting();
    wait(&mut world, 3 * SECOND);
    run(&mut world, "a EXISTS k -> 0");
    finish(world)
}

/// A set's deadline needs the ack of a replica that has missed the set. When its refusal arrives, the set has left the cache.
pub(super) fn deadline_of_uncached_set_is_declined(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    block_applies(&mut world, |_, to, _| to == SITE);
    add_members(&mut world, "k", 100);

    let is_missed = |to: usize, message: &PeerMessage| match &applies(message)[..] {
        [] => to == SITE,
        applies => to != SITE && applies.iter().any(|apply| apply.key == KEY),
    };
    block(&mut world, move |from, to, message| is_missed(to, message) || from == SITE);
    let expire = Expire::of(KEY, world.true_wall_ms() + 9_000_000);
    let pending = world.spawn(0, async move |task| Frontend::new(task).request(NativeRequest::Expire(expire)).await);
    wait(&mut world, SECOND / 2);

    // A set enters the cache of collections with its second write.
    for other in ["x", "y", "z"] {
        add_members(&mut world, other, 100);
        add_members(&mut world, other, 101);
    }

    block(&mut world, move |_, to, message| is_missed(to, message));
    let reply = world.join(pending);
    expect(&mut world, "liveness", matches!(reply, Some(Reply::Written(_))), &format!("the change of expiry got {reply:?}"));
    finish(world)
}

/// Also returns a key whose proposer is not [`SITE`]. Every key counts as large, so a round waits as long as it may for all owners.
fn start_for_rounds(seed: u64, print_trace: bool) -> (World, String) {
    let mut plan = Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 3) };
    plan.tuning.collection_bytes_min = 0;
    let world = start(plan, print_trace);

    let mut keys = (0..100).map(|number| format!("set{number}"));
    let key = keys.find(|key| world.owners_of(world.partition_of(key.as_bytes()))[0] != SITE).expect("the ring is balanced");
    (world, key)
}

/// Also stops intercepting messages.
fn expect_no_lone_deadline(world: &mut World, key: &str) {
    world.stop_intercepting();
    let entry = world.fetch_entry(SITE, &key.to_string().into(), FetchMode::Full);
    expect(world, "expiry", entry.is_none_or(|entry| entry.live().len() != 1), "a replica has a deadline without its values");
}

/// A replica misses a set and the round that gives it a TTL, except for the commit.
pub(super) fn stale_replica_gets_a_committed_deadline(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, key) = start_for_rounds(seed, print_trace);
    block_applies(&mut world, |_, to, _| to == SITE);
    add_members(&mut world, &key, 100);

    block(&mut world, |_, to, message| to == SITE && !applies(message).iter().any(|apply| apply.needs_sync));
    world.intercept_consensus(|_, to, _| if to == SITE { Action::Drop } else { Action::Send });
    run(&mut world, &format!("a EXPIRE {key} 9000 & EXISTS {key}"));
    expect_no_lone_deadline(&mut world, &key);
    finish(world)
}

/// An owner loses its disk between the read and the commit of a round that gives a set a TTL.
pub(super) fn rebuilt_owner_gets_a_committed_deadline(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, key) = start_for_rounds(seed, print_trace);
    add_members(&mut world, &key, 100);

    block_applies(&mut world, |_, _, _| true);
    let request = Step::parse(&format!("a EXPIRE {key} 30 & EXISTS {key}")).request;
    let pending = world.spawn(0, async move |task| Connection::new(&Frontend::new(task)).send(request).await);
    wait(&mut world, SECOND / 2);

    world.lose_disk(SITE);
    block_applies(&mut world, |_, to, _| to != SITE);
    wait(&mut world, 5 * SECOND);
    expect_no_lone_deadline(&mut world, &key);

    world.join(pending);
    wait(&mut world, 30 * SECOND);
    run(&mut world, &format!("b EXISTS {key} -> 0"));
    finish(world)
}

/// An extension with W = 1 reaches no other owner, and those then reclaim the key.
pub(super) fn extension_stays_at_one_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    run(&mut world, "a SET k v EX 9");
    block_applies(&mut world, |_, _, _| true);
    let reply = call(&mut world, SITE, NativeRequest::Expire(Expire { w: Quorum::Exactly(1), ..Expire::of(KEY, 0) }));

    cut_off(&mut world, &[SITE]);
    world.stop_intercepting();
    wait(&mut world, RECLAIMED + 9 * SECOND);
    heal(&mut world);
    run(&mut world, if matches!(reply, Some(Reply::Written(_))) { "a EXISTS k -> 1" } else { "a EXISTS k -> 0" });
    finish(world)
}

/// A fast peer pulls 40 s after the expiry by its clock, and is cut off. The others then extend the key, in time by theirs.
pub(super) fn slow_clocks_extend_after_a_pull(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    world.set_clock_offset(SITE, 55_000);
    run(&mut world, "a SET k v EX 15");
    world.break_link(0, SITE, 1_000);
    wait(&mut world, 8 * SECOND);

    cut_off(&mut world, &[SITE]);
    run(&mut world, "a PERSIST k -> 1");
    wait(&mut world, RECLAIMED);
    heal(&mut world);
    run(&mut world, "a GET k -> v");
    finish(world)
}

/// The native protocol increments without a read, at an owner that has missed the counter.
pub(super) fn stale_owner_increments(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    block_applies(&mut world, |from, to, _| from != SITE && to == SITE);
    call(&mut world, 0, NativeRequest::Update(Update { ttl_ms: 2_000, ..Update::increment(KEY, "", 100) }));
    call(&mut world, SITE, NativeRequest::Update(Update::increment(KEY, "", 1)));

    run(&mut world, "a GET k -> 101");
    wait(&mut world, 2 * SECOND);
    run(&mut world, "a GET k -> nil");
    finish(world)
}

/// A site folds its amounts before it notices the cut, while a block adds to them.
pub(super) fn block_races_with_a_fold(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace, 3);
    let increments = ["c INCR k"; 6].join("; ");
    run(&mut world, &increments);
    block_applies(&mut world, |from, _, _| from == SITE);
    run(&mut world, &increments);

    cut_off(&mut world, &[SITE]);
    run(&mut world, "a INCR k & EXISTS k");
    world.stop_intercepting();
    heal(&mut world);
    run(&mut world, "a GET k -> 13");
    finish(world)
}
