//! Directed runs for the memory limit of a serial database, and for its cache. No notices arrive unless a run enables them.
//!
//! Most runs add a *ballast*: a string that cannot be evicted, and that alone is above the target of eviction. Every key that may
//! be evicted must then go, whatever its size and its hash.

use super::directed::{SECOND, wait};
use super::ring_changes::{expect, finish};
use super::serial::{bulk, call, check, check_fails, expect_reply, start_owners};
use crate::node::Down;
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::serial::CacheScope;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::serial::cache::pad;
use henge::unstable::redis::Response::Integer;
use henge::unstable::redis::{MeasuredMemory, Response};

const LIMIT_BYTES: usize = 32 << 10;
/// Eviction starts at 85% of the limit. An allocator rounds this size up to seven eighths, which leaves room for a few short keys.
const BALLAST_BYTES: usize = LIMIT_BYTES / 100 * 87;

fn start_cache(seed: u64, print_trace: bool, scope: CacheScope) -> (World, [usize; 3]) {
    let (mut world, owners) = start_owners(seed, print_trace);
    world.plan.serial.memory_bytes_max = Some(LIMIT_BYTES);
    world.plan.serial.cache = Some(scope);
    (world, owners)
}

fn check_block(world: &mut World, node: usize, commands: Vec<String>, expected: Vec<Response>) {
    let client = world.serial_client(node, async |mut connection, _| connection.send(Request::Block(commands)).await);
    let reply = world.spawn(node, client);
    expect_reply(world, reply, Response::Array(expected));
}

fn add_string(world: &mut World, node: usize, key: &str, bytes: usize) {
    check(world, node, &pad(key, bytes), Integer(bytes as i64));
}

/// Gives eviction the time to finish, and checks that it has taken only one of two keys.
fn expect_eviction(world: &mut World, node: usize, victim: &str, survivor: &str) {
    wait(world, SECOND);
    for (key, count, otherwise) in [(survivor, 1, "has been evicted"), (victim, 0, "has not been evicted")] {
        let reply = call(world, node, &format!("EXISTS {key}"));
        expect(world, "serial", reply == Some(Integer(count)), &format!("{key} {otherwise}: EXISTS has replied {reply:?}"));
    }
}

/// Peer b has four times the memory of c, and may use it only once c has been down for a while.
pub(super) fn one_peer_is_smaller(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    for (node, bytes) in [(b, 4 * LIMIT_BYTES), (c, LIMIT_BYTES)] {
        // A port opens with its first command, and keeps the limit of that time.
        world.plan.serial.memory_bytes_max = Some(bytes);
        check(&mut world, node, "DBSIZE", Integer(0));
    }
    world.enable_notices();
    wait(&mut world, 3 * SECOND);

    add_string(&mut world, b, "small", LIMIT_BYTES / 2);
    check_fails(&mut world, b, &pad("large", LIMIT_BYTES), "the peer that has the least");

    world.go_down_for(c, Down::Kill, 20 * SECOND);
    wait(&mut world, 15 * SECOND);
    add_string(&mut world, b, "large", LIMIT_BYTES);
    finish(world)
}

/// Like [`one_peer_is_smaller`], but b writes before c has first reported its limit.
pub(super) fn smaller_peer_has_yet_to_report(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    for (node, bytes) in [(b, 4 * LIMIT_BYTES), (c, LIMIT_BYTES)] {
        world.plan.serial.memory_bytes_max = Some(bytes);
        check(&mut world, node, "DBSIZE", Integer(0));
    }
    world.enable_notices();
    world.serial_port_of(b).expect_reports(1);

    add_string(&mut world, b, "small", LIMIT_BYTES / 2);
    check_fails(&mut world, b, &pad("large", LIMIT_BYTES), "the peer that has the least");
    finish(world)
}

/// The resident size of c is over its budget, although its keys are far below its limit.
pub(super) fn one_peer_is_over_its_budget(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    world.plan.serial.memory_bytes_max = Some(LIMIT_BYTES);
    check(&mut world, b, "RPUSH jobs first second", Integer(2));
    add_string(&mut world, c, "old", LIMIT_BYTES / 2);
    world.enable_notices();

    // A simulated port has no driver that moves the workers' margin up to its keys, so the limit falls only a little below them.
    world.serial_port_of(c).on_measurement(MeasuredMemory { waste: LIMIT_BYTES, key_bytes_max: Some(LIMIT_BYTES / 32 * 15) });
    wait(&mut world, 3 * SECOND);
    check_fails(&mut world, c, "SET new 1", "raise --memory");
    check_fails(&mut world, b, "SET new 1", "the peer that has the least");

    // A worker still has its margin, and the copy that c has defragmented is unchanged.
    let take = vec!["LMOVE jobs active LEFT LEFT".into(), pad("receipt", LIMIT_BYTES / 8)];
    check_block(&mut world, b, take, vec![bulk("first"), Integer(LIMIT_BYTES as i64 / 8)]);
    check(&mut world, c, "LINDEX jobs 0", bulk("second"));
    check(&mut world, b, "DEL old", Integer(1));

    world.serial_port_of(c).on_measurement(MeasuredMemory::default());
    wait(&mut world, 3 * SECOND);
    add_string(&mut world, b, "new", LIMIT_BYTES / 2);
    finish(world)
}

/// One batch removes the TTL of a key, and fills the database.
pub(super) fn batch_persists_a_victim(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, _]) = start_cache(seed, print_trace, CacheScope::VolatileWithPrefix);
    check(&mut world, b, "SET cache:page 1 EX 30", OK);
    check(&mut world, b, "SET cache:kept 1 EX 30", OK);

    let commands = vec!["PERSIST cache:kept".into(), pad("ballast", BALLAST_BYTES)];
    check_block(&mut world, b, commands, vec![Integer(1), Integer(BALLAST_BYTES as i64)]);
    expect_eviction(&mut world, b, "cache:page", "cache:kept");
    finish(world)
}

/// Peer c picks its victims in a copy that lacks a PERSIST at b.
pub(super) fn stale_copy_evicts(seed: u64, print_trace: bool) -> Vec<Violation> {
    evict_behind_a_persist(seed, print_trace, |_, _| {})
}

/// Like [`stale_copy_evicts`], but the entry of the PERSIST has been trimmed, so only the head shows that the copy is stale.
pub(super) fn stale_copy_evicts_behind_a_trim(seed: u64, print_trace: bool) -> Vec<Violation> {
    evict_behind_a_persist(seed, print_trace, |world, writer| {
        for count in 1..=11 {
            check(world, writer, "INCR count", Integer(count));
        }
        world.poll_until(3 * SECOND, "scenario", "the journal is trimmed", |world| world.internal_keys_at(writer) < 8);
    })
}

fn evict_behind_a_persist(seed: u64, print_trace: bool, after_persist: fn(&mut World, usize)) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_cache(seed, print_trace, CacheScope::VolatileWithPrefix);
    check(&mut world, c, "SET cache:page 1 EX 3600", OK);
    check(&mut world, c, "SET cache:kept 1 EX 3600", OK);
    check(&mut world, b, "PERSIST cache:kept", Integer(1));
    after_persist(&mut world, b);

    add_string(&mut world, c, "ballast", BALLAST_BYTES);
    for node in [c, b, a] {
        expect_eviction(&mut world, node, "cache:page", "cache:kept");
    }
    finish(world)
}

/// The database fills up at b while c holds a pop from a sorted set in the cache. The reply of that pop is then lost.
pub(super) fn victim_has_a_held_pop(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_cache(seed, print_trace, CacheScope::AllWithPrefix);
    check(&mut world, b, "ZADD cache:board 1 first 2 second", Integer(2));
    check(&mut world, b, "ZADD cache:jobs 1 first 2 second", Integer(2));
    let popped = call(&mut world, c, "ZPOPMIN cache:jobs");
    expect(&mut world, "scenario", matches!(popped, Some(Response::Held(..))), "the pop is not held");

    add_string(&mut world, b, "ballast", BALLAST_BYTES);
    expect_eviction(&mut world, b, "cache:board", "cache:jobs");

    // Without its hold, the key may be evicted like any other.
    check(&mut world, b, "DEL ballast", Integer(1));
    drop(popped);
    wait(&mut world, SECOND);
    check(&mut world, b, "ZCARD cache:jobs", Integer(2));
    finish(world)
}

/// A cache without a prefix shares its database with the lock of a job, which is also a string with a TTL.
pub(super) fn cache_is_beside_a_lock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, _]) = start_cache(seed, print_trace, CacheScope::Volatile);
    check(&mut world, b, "SET page 1 EX 3600", OK);
    check(&mut world, b, "SET lock 1 EX 30", OK);

    add_string(&mut world, b, "ballast", BALLAST_BYTES);
    expect_eviction(&mut world, b, "page", "lock");
    finish(world)
}

/// A job fits only once much of the cache has gone. A second one does not fit even then, and must not wait forever.
pub(super) fn job_needs_the_memory_of_the_cache(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_cache(seed, print_trace, CacheScope::AllWithPrefix);
    for key in 0..40 {
        add_string(&mut world, b, &format!("cache:{key}"), LIMIT_BYTES / 32);
    }

    let push = format!("LPUSH jobs {}", "x".repeat(LIMIT_BYTES / 5 * 3));
    check(&mut world, b, &push, Integer(1));
    check_fails(&mut world, b, &push, "the serial databases are full");
    check(&mut world, c, "LLEN jobs", Integer(1));
    finish(world)
}

/// A few keys are read only at c, while b writes enough new ones for its eviction to pass over all keys.
pub(super) fn keys_are_read_at_another_peer(seed: u64, print_trace: bool) -> Vec<Violation> {
    const VALUE_BYTES: usize = 128;
    const KEYS_PER_STEP: usize = 4;
    const KEYS: usize = 3 * LIMIT_BYTES / VALUE_BYTES;

    let (mut world, [_, b, c]) = start_cache(seed, print_trace, CacheScope::AllWithPrefix);
    check(&mut world, b, "MSET cache:a 1 cache:b 1 cache:c 1 cache:d 1", OK);
    check(&mut world, c, "DBSIZE", Integer(4));
    world.enable_notices();
    wait(&mut world, SECOND);

    for first in (0..KEYS).step_by(KEYS_PER_STEP) {
        let writes = (first..first + KEYS_PER_STEP).map(|key| pad(&format!("cache:{key}"), VALUE_BYTES));
        check_block(&mut world, b, writes.collect(), vec![Integer(VALUE_BYTES as i64); KEYS_PER_STEP]);
        check(&mut world, c, "MGET cache:a cache:b cache:c cache:d", Response::Array(vec![bulk("1"); 4]));
        if !world.violations.is_empty() {
            break;
        }

        // Reads are announced at most every 20 ms.
        wait(&mut world, SECOND / 40);
    }
    finish(world)
}

/// Every value of a full database is replaced just after b has begun a snapshot, which then keeps all the old values in memory.
pub(super) fn snapshot_is_short_of_memory(seed: u64, print_trace: bool) -> Vec<Violation> {
    /// The snapshot of this much data outlasts several of its pauses.
    const MEMORY_BYTES: usize = 256 << 10;
    const VALUE_BYTES: usize = 1 << 10;
    /// A write that nothing holds up takes as long as a few parts.
    const PAUSE_PARTS_MIN: usize = 30;

    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    world.plan.serial.memory_bytes_max = Some(MEMORY_BYTES);
    let length = Integer(VALUE_BYTES as i64);

    // The delete of this string leaves room for the counters.
    add_string(&mut world, b, "spare", 4 * VALUE_BYTES);
    let fits = |key: &usize| call(&mut world, b, &pad(&key.to_string(), VALUE_BYTES)).as_ref() == Some(&length);
    let keys = (0..MEMORY_BYTES / VALUE_BYTES).take_while(fits).count();
    check(&mut world, b, "DEL spare", Integer(1));

    write_until_a_snapshot_begins(&mut world, b);
    check_block(&mut world, b, (0..keys).map(|key| format!("SETRANGE {key} 0 new")).collect(), vec![length; keys]);

    // If the snapshot never let the writers go on, only the first would wait.
    let mut awaited_parts = Vec::new();
    for (node, count) in [b, c, c, b, b, c, c, b].into_iter().zip(1..) {
        let parts = world.journal_keys_named(b'p');
        check(&mut world, node, "INCR count", Integer(count));
        awaited_parts.push(world.journal_keys_named(b'p') - parts);
    }
    let pauses = awaited_parts.iter().filter(|parts| **parts >= PAUSE_PARTS_MIN).count();
    expect(&mut world, "serial", pauses >= 2, &format!("writes and snapshot do not take turns: {awaited_parts:?} parts per write"));

    world.poll_until(20 * SECOND, "serial", "the snapshot has replaced most entries", |world| {
        world.internal_keys_at(a) < (world.journal_keys_named(b'p') + world.journal_keys_named(b'e') / 2) as u64
    });
    check(&mut world, a, "INCR count", Integer(9));
    check_block(&mut world, a, (0..keys).map(|key| format!("GETRANGE {key} 0 2")).collect(), vec![bulk("new"); keys]);
    finish(world)
}

fn write_until_a_snapshot_begins(world: &mut World, node: usize) {
    const WRITES_MAX: i64 = 1_000;

    let parts = world.journal_keys_named(b'p');
    for count in 1..=WRITES_MAX {
        check(world, node, "INCR writes", Integer(count));
        if world.journal_keys_named(b'p') > parts || !world.violations.is_empty() {
            return;
        }
    }
    expect(world, "scenario", false, "no snapshot has begun");
}
