//! Directed runs for native increments of plain values, and for renewals of a key's expiry.

use super::directed::{SECOND, start, wait};
use super::prior_reads::call;
use super::ring_changes::{expect, finish};
use super::transactions::{self, block_applies};
use crate::oracle::Violation;
use crate::oracle::redis::sessions::Ending;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::calls::Call;
use crate::world::redis::{Frontend, native};
use henge::message::{Body, Expiry, KeyOperation, Mutation, Transaction, Value};
use henge::unstable::message::Reply;
use henge::unstable::ops::{Change, Write, WriteOptions};

const KEY: &str = "k";
/// The owner that misses writes.
const STALE: usize = 2;

fn start_peers(seed: u64, print_trace: bool) -> World {
    start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 3) }, print_trace)
}

fn write(world: &mut World, change: Change, options: WriteOptions) {
    let write = Write { key: KEY.into(), change, options };
    let written = world.run_task(0, async move |task| write.send(&Frontend::new(task)).await);
    expect(world, "scenario", matches!(written, Some(Ok(_))), &format!("a scripted write ended as {written:?}"));
    wait(world, SECOND / 10);
}

fn put(world: &mut World, json: &'static str, expiry: Expiry) {
    write(world, Change::Put(Body::Json(json.into())), WriteOptions { expiry, ..WriteOptions::default() });
}

fn increment(world: &mut World, peer: usize) {
    world.run_task(peer, async |task| native::increment(&Frontend::new(task), KEY, "", 1, Expiry::Never).await);
}

fn renew(world: &mut World, patch: &'static str, ttl_ms: u64, expected: Ending) {
    let renewal = async move |task| native::renew(&Frontend::new(task), KEY, patch.to_string(), Expiry::After(ttl_ms)).await;
    let ending = world.run_task(1, renewal);
    expect(world, "redis", ending == Some(Ok(expected)), &format!("a renewal ended as {ending:?}, and not as {expected:?}"));
}

/// Expects these siblings, in any order.
fn expect_values(world: &mut World, expected: &[Value]) {
    let values = match world.read_siblings(KEY, "") {
        Some(Reply::Found(found)) => found.value.into_iter().chain(found.conflicts.into_iter().flat_map(|it| it.values)).collect(),
        _ => Vec::new(),
    };
    let holds = values.len() == expected.len() && expected.iter().all(|value| values.contains(value));
    expect(world, "redis", holds, &format!("the key holds {values:?}, and not {expected:?}"));
}

/// An owner that has missed the put of an integer coordinates its increment.
pub(super) fn stale_owner_meets_an_integer(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    block_applies(&mut world, |from, to, _| from != STALE && to == STALE);
    put(&mut world, "10", Expiry::Never);

    increment(&mut world, STALE);
    expect_values(&mut world, &[Value::Json("11".into())]);
    finish(world)
}

/// An owner that has missed the delete of a string coordinates an increment.
pub(super) fn stale_owner_has_a_deleted_string(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    put(&mut world, r#""text""#, Expiry::Never);
    block_applies(&mut world, |from, to, _| from != STALE && to == STALE);
    write(&mut world, Change::Delete { path: String::new() }, WriteOptions::default());

    increment(&mut world, STALE);
    expect_values(&mut world, &[Value::Counter("1".into())]);
    finish(world)
}

/// The transaction of an increment finds a counter that its coordinator had not seen beside the integer.
pub(super) fn sum_meets_a_hidden_counter(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    let Some(Reply::Missing(before)) = world.read_siblings(KEY, "") else { return world.violations };
    increment(&mut world, 0);
    wait(&mut world, SECOND / 10);
    write(&mut world, Change::Put(Body::Json("10".into())), WriteOptions { context: before.context, ..WriteOptions::default() });

    call(&mut world, 0, Call::Transaction(Transaction::new([KeyOperation::new(KEY).then(Mutation::Add(1))])));
    expect_values(&mut world, &[Value::Counter("1".into()), Value::Json("10".into())]);
    finish(world)
}

/// A session is renewed, ends, and then gets a late request.
pub(super) fn session_is_renewed_and_ends(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    put(&mut world, r#"{"user":1}"#, Expiry::After(2_000));
    renew(&mut world, r#"{"seen":1}"#, 6_000, Ending::Applied);
    wait(&mut world, 3 * SECOND);
    expect_values(&mut world, &[Value::Json(r#"{"seen":1,"user":1}"#.into())]);

    wait(&mut world, 4 * SECOND);
    expect_values(&mut world, &[]);
    renew(&mut world, r#"{"seen":2}"#, 6_000, Ending::Missing);
    expect_values(&mut world, &[]);
    finish(world)
}
