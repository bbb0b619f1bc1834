//! Directed runs for clients that cache their reads at peer b. No notices arrive.

use super::directed::{SECOND, wait};
use super::ring_changes::{expect, finish};
use super::serial::{bulk, check, drop_held_messages, expect_reply, start_owners};
use super::transactions::hold;
use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::plan::serial::CacheScope;
use crate::world::World;
use crate::world::serial::cache::pad;
use crate::world::serial::tracking::{HEALTHY_STALE_MAX, STALE_MAX};
use crate::world::tasks::Promise;
use henge::unstable::redis::Response;
use henge::unstable::redis::Response::{Array, Integer, Null};

/// The time that a client gives each of its pipelines.
const PAUSE: u64 = SECOND / 10;
const LIMIT_BYTES: usize = 32 << 10;

/// Starts a client that sends these pipelines and then listens for three seconds. Returns once it has sent them.
fn track(world: &mut World, node: usize, options: &str, stale_max: u64, pipelines: &[&[&str]]) -> Promise<()> {
    let length = PAUSE * pipelines.len() as u64;
    let pipelines = Vec::from_iter(pipelines.iter().map(|commands| Vec::from_iter(commands.iter().map(ToString::to_string))));
    let client = world.tracking_client(node, options.into(), stale_max, async move |mut tracker| {
        for commands in pipelines {
            commands.iter().for_each(|command| tracker.send(command));
            tracker.listen(PAUSE).await;
        }
        tracker.listen(3 * SECOND).await;
    });

    let client = world.spawn(node, client);
    wait(world, length);
    client
}

/// Like [`track`], for a client that must then have a value in its cache.
fn cache(world: &mut World, node: usize, options: &str, stale_max: u64, pipelines: &[&[&str]]) -> Promise<()> {
    let client = track(world, node, options, stale_max, pipelines);
    let has_cached = world.has_cached_values();
    expect(world, "scenario", has_cached, "the client has cached nothing");
    client
}

/// Like [`check`], and shows the reply to the tracking oracle.
fn observe(world: &mut World, node: usize, command: &str, expected: Response) {
    let client = world.observing_client(node, command.into());
    let reply = world.spawn(node, client);
    expect_reply(world, reply, expected);
}

/// One batch has a read and then a write of its key, so the invalidation is ready as soon as the read's reply.
pub(super) fn write_follows_in_the_batch(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    check(&mut world, b, "SET page old", OK);
    let client = track(&mut world, b, "ON", HEALTHY_STALE_MAX, &[&["GET page", "SET page new"]]);
    observe(&mut world, c, "GET page", bulk("new"));
    world.join(client);
    finish(world)
}

/// Peer c overwrites a key that is cached in either mode. Then a key and a field expire.
pub(super) fn another_peer_writes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    for (options, value) in [("ON", "first"), ("ON BCAST PREFIX pa", "second")] {
        let client = cache(&mut world, b, options, HEALTHY_STALE_MAX, &[&["GET page"]]);
        observe(&mut world, c, &format!("SET page {value}"), OK);
        world.join(client);
    }

    check(&mut world, c, "SET page third PX 500", OK);
    check(&mut world, c, "HSET session token 1 user ada", Integer(2));
    check(&mut world, c, "HPEXPIRE session 500 FIELDS 1 token", Array(vec![Integer(1)]));
    let client = cache(&mut world, b, "ON", HEALTHY_STALE_MAX, &[&["GET page", "HGET session token"]]);
    wait(&mut world, SECOND / 2);
    observe(&mut world, c, "GET page", Null);
    observe(&mut world, c, "HGET session token", Null);
    world.join(client);
    finish(world)
}

/// Peer c evicts a cached key.
pub(super) fn another_peer_evicts(seed: u64, print_trace: bool) -> Vec<Violation> {
    const BALLAST_BYTES: usize = LIMIT_BYTES / 100 * 87;

    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    world.plan.serial.memory_bytes_max = Some(LIMIT_BYTES);
    world.plan.serial.cache = Some(CacheScope::AllWithPrefix);
    check(&mut world, c, "SET cache:page 1", OK);

    let client = cache(&mut world, b, "ON", HEALTHY_STALE_MAX, &[&["GET cache:page"]]);
    check(&mut world, c, &pad("ballast", BALLAST_BYTES), Integer(BALLAST_BYTES as i64));
    wait(&mut world, SECOND);
    observe(&mut world, c, "GET cache:page", Null);
    world.join(client);
    finish(world)
}

/// No entry that b reads names the cached key: first c flushes, and then a snapshot replaces its write while b is frozen.
pub(super) fn copy_is_replaced(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    check(&mut world, c, "SET page old", OK);
    let client = cache(&mut world, b, "ON", HEALTHY_STALE_MAX, &[&["GET page"]]);
    observe(&mut world, c, "FLUSHDB", OK);
    observe(&mut world, c, "GET page", Null);
    world.join(client);

    let client = cache(&mut world, b, "ON", STALE_MAX, &[&["GET page"]]);
    world.nodes[b].paused_until = world.time + 60 * SECOND;
    observe(&mut world, c, "SET page new", OK);
    for member in 0..14 {
        check(&mut world, c, &format!("SADD members {member}"), Integer(1));
    }
    world.poll_until(3 * SECOND, "serial", "the journal is trimmed", |world| world.internal_keys_at(a) < 8);
    world.resume(b);
    world.join(client);
    finish(world)
}

/// A key is cached before the database has an entry. Peer b is frozen for less than a second, and then finds a snapshot.
pub(super) fn first_copy_is_a_snapshot(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    let client = cache(&mut world, b, "ON", STALE_MAX, &[&["GET page"]]);
    world.nodes[b].paused_until = world.time + 60 * SECOND;
    observe(&mut world, a, "SET page new", OK);
    for member in 0..14 {
        check(&mut world, a, &format!("SADD members {member}"), Integer(1));
    }
    world.poll_until(SECOND, "serial", "a snapshot is written", |world| world.journal_keys_named(b'p') > 0);
    wait(&mut world, PAUSE);

    // A write makes b catch up at once, before its copy has been unconfirmed for a second.
    world.resume(b);
    check(&mut world, b, "SADD members last", Integer(1));
    world.join(client);
    finish(world)
}

/// Peer b gets no answer to its peeks, while the others change a cached key.
pub(super) fn peer_is_cut_off(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    check(&mut world, a, "SET page old", OK);
    let client = cache(&mut world, b, "ON", STALE_MAX, &[&["GET page"]]);

    hold(&mut world, move |from, to, _| from == b || to == b);
    observe(&mut world, a, "SET page new", OK);
    world.join(client);
    drop_held_messages(&mut world);
    finish(world)
}

/// A client reads more keys than the table of tracked keys has memory for.
pub(super) fn table_is_full(seed: u64, print_trace: bool) -> Vec<Violation> {
    const KEYS: usize = 16;

    let (mut world, [_, b, c]) = start_owners(seed, print_trace);
    world.plan.serial.memory_bytes_max = Some(LIMIT_BYTES);
    let keys = Vec::from_iter((0..KEYS).map(|key| format!("page{key}")));
    check(&mut world, c, &format!("MSET {} old", keys.join(" old ")), OK);

    let reads = Vec::from_iter(keys.iter().map(|key| format!("GET {key}")));
    let client = cache(&mut world, b, "ON", HEALTHY_STALE_MAX, &[&Vec::from_iter(reads.iter().map(String::as_str))]);
    observe(&mut world, c, &format!("DEL {}", keys.join(" ")), Integer(KEYS as i64));
    world.join(client);
    finish(world)
}

/// A cached key changes while its client waits in BLPOP.
pub(super) fn client_is_blocked(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, _]) = start_owners(seed, print_trace);
    let client = cache(&mut world, b, "ON", HEALTHY_STALE_MAX, &[&["GET page"], &["BLPOP nothing 2"]]);
    observe(&mut world, b, "SET page new", OK);
    world.join(client);
    finish(world)
}
