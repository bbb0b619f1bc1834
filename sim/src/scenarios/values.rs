//! Directed runs for native increments of plain values, for patches, and for renewals of a key's expiry.

use super::directed::{SECOND, start, wait};
use super::prior_reads::call;
use super::ring_changes::{expect, finish};
use super::transactions::{self, MOMENT, block_applies, hold, release};
use crate::oracle::Violation;
use crate::oracle::redis::sessions::Ending;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::calls::Call;
use crate::world::redis::{Frontend, native};
use henge::message::{Body, Expiry, KeyOperation, Mutation, Quorum, Transaction, Value};
use henge::unstable::consensus::ConsensusMessage;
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
    write(world, Change::Put(Body::Json(json.into())), WriteOptions { expiry: Some(expiry), ..WriteOptions::default() });
}

fn increment(world: &mut World, peer: usize) {
    world.run_task(peer, async |task| native::increment(&Frontend::new(task), KEY, "", 1, None).await);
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

/// True if the patch is acknowledged.
fn patch(world: &mut World, peer: usize, json: &'static str, expiry: Option<Expiry>) -> bool {
    let write =
        Write { key: KEY.into(), change: Change::Merge(json.into()), options: WriteOptions { expiry, ..WriteOptions::default() } };
    let written = world.run_task(peer, async move |task| write.send(&Frontend::new(task)).await);
    wait(world, MOMENT);
    matches!(written, Some(Ok(_)))
}

/// An owner that has missed the put of a session coordinates its patch.
pub(super) fn stale_owner_patches_a_session(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    block_applies(&mut world, |from, to, _| from != STALE && to == STALE);
    put(&mut world, r#"{"user":1}"#, Expiry::After(2_000));

    patch(&mut world, STALE, r#"{"seen":1}"#, None);
    expect_values(&mut world, &[Value::Json(r#"{"seen":1,"user":1}"#.into())]);
    wait(&mut world, 3 * SECOND);
    expect_values(&mut world, &[]);
    finish(world)
}

/// A field with a TTL of its own is changed.
pub(super) fn short_lived_field_is_patched(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    put(&mut world, r#"{"user":1}"#, Expiry::Never);
    patch(&mut world, 0, r#"{"code":1}"#, Some(Expiry::After(2_000)));
    patch(&mut world, 1, r#"{"code":2,"name":3}"#, None);

    wait(&mut world, 3 * SECOND);
    expect_values(&mut world, &[Value::Json(r#"{"name":3,"user":1}"#.into())]);
    finish(world)
}

/// An owner that has missed the put of bytes coordinates a patch.
pub(super) fn stale_owner_patches_bytes(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    block_applies(&mut world, |from, to, _| from != STALE && to == STALE);
    write(&mut world, Change::Put(Body::Bytes(r#"{"user":1}"#.into())), WriteOptions::default());

    patch(&mut world, STALE, r#"{"seen":1}"#, None);
    expect_values(&mut world, &[Value::Bytes(r#"{"user":1}"#.into())]);
    finish(world)
}

/// Reads are not hedged. A patch to all owners arrives while one of them syncs the put before it, and another write follows.
pub(super) fn patch_needs_a_slow_disk(seed: u64, print_trace: bool) -> Vec<Violation> {
    const SYNC: u64 = 2 * MOMENT;
    let mut plan = Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 3) };
    plan.tuning.hedges = false;
    let mut world = start(plan, print_trace);

    for slow in [1, 2, 1, 2] {
        world.nodes[slow].disk_delay = SYNC;
        put(&mut world, r#"{"user":1}"#, Expiry::Never);
        let other = Write { key: "other".into(), change: Change::Put(Body::Bytes("1".into())), options: WriteOptions::default() };
        world.spawn(0, async move |task| other.send(&Frontend::new(task)).await);

        let began = world.time;
        let options = WriteOptions { w: Quorum::All, ..WriteOptions::default() };
        let patch = Write { key: KEY.into(), change: Change::Merge(r#"{"seen":1}"#.into()), options };
        let written = world.run_task(0, async move |task| patch.send(&Frontend::new(task)).await);
        let time = world.time - began;
        let is_prompt = matches!(written, Some(Ok(_))) && time < 2 * SYNC;
        expect(&mut world, "liveness", is_prompt, &format!("a patch ended as {written:?} after {time} µs"));

        world.nodes[slow].disk_delay = 0;
        wait(&mut world, 2 * SECOND);
    }
    finish(world)
}

/// Two clients put a document with the same context, and a third patches it.
pub(super) fn whole_puts_race(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    put(&mut world, r#"{"id":1}"#, Expiry::Never);
    let Some(Reply::Found(read)) = world.read_siblings(KEY, "") else { return world.violations };
    for json in [r#"{"id":1,"paid":true}"#, r#"{"id":1,"cancelled":true}"#] {
        write(
            &mut world,
            Change::Put(Body::Json(json.into())),
            WriteOptions { context: read.context.clone(), ..WriteOptions::default() },
        );
    }

    let paid = world.read_siblings(KEY, "paid");
    let is_disputed = matches!(&paid, Some(Reply::Found(found)) if found.value.is_none());
    expect(&mut world, "blend", is_disputed, &format!("a field that only one sibling has is read as {paid:?}"));

    patch(&mut world, 1, r#"{"note":2}"#, None);
    let expected = [r#"{"id":1,"note":2,"paid":true}"#, r#"{"cancelled":true,"id":1,"note":2}"#];
    expect_values(&mut world, &expected.map(|json| Value::Json(json.into())));
    finish(world)
}

/// Two owners each get one of two large documents, and a read asks for a field that only the first has.
pub(super) fn large_siblings_are_apart(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    block_applies(&mut world, |from, to, _| from != to);
    let padding: String = (0..600).map(|field| format!(r#","field{field}":0"#)).collect();
    for (peer, field) in ["paid", "cancelled"].into_iter().enumerate() {
        let change = Change::Put(Body::Json(format!(r#"{{"{field}":true{padding}}}"#).into()));
        let put = Write { key: KEY.into(), change, options: WriteOptions { w: Quorum::Exactly(1), ..WriteOptions::default() } };
        world.run_task(peer, async move |task| put.send(&Frontend::new(task)).await.is_ok());
    }

    let paid = world.run_task(0, async |task| native::read_siblings(&Frontend::new(task), KEY, "paid", Quorum::All).await);
    let is_disputed = matches!(&paid, Some(Reply::Found(found)) if found.value.is_none());
    expect(&mut world, "blend", is_disputed, &format!("a field that only one sibling has is read as {paid:?}"));
    finish(world)
}

/// A session is deleted after the transaction of its renewal has read it.
pub(super) fn delete_meets_a_renewal<const HAS_COUNTER: bool>(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    put(&mut world, r#"{"user":1}"#, Expiry::Never);
    if HAS_COUNTER {
        write(&mut world, Change::Increment { path: "visits".into(), amount: 1 }, WriteOptions::default());
    }
    renew(&mut world, "{}", 600_000, Ending::Applied);

    hold(&mut world, |_, _, message| matches!(message, ConsensusMessage::Accept { .. }));
    let patch = r#"{"seen":1}"#.to_string();
    let renewal = world.spawn(1, async move |task| native::renew(&Frontend::new(task), KEY, patch, Expiry::Never).await);
    wait(&mut world, MOMENT / 2);
    let delete = Write { key: KEY.into(), change: Change::Delete { path: String::new() }, options: WriteOptions::default() };
    let delete = world.spawn(2, async move |task| delete.send(&Frontend::new(task)).await.is_ok());
    wait(&mut world, MOMENT / 2);

    world.stop_intercepting();
    release(&mut world);
    world.join(renewal);
    world.join(delete);
    expect_values(&mut world, &[]);
    finish(world)
}

/// A client puts back a document whose counter it has not changed, and another has incremented meanwhile.
pub(super) fn revision_meets_an_increment(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    let count_visit =
        |world: &mut World| write(world, Change::Increment { path: "visits".into(), amount: 1 }, WriteOptions::default());
    put(&mut world, r#"{"user":1}"#, Expiry::Never);
    count_visit(&mut world);
    let Some(Reply::Found(read)) = world.read_siblings(KEY, "") else { return world.violations };
    count_visit(&mut world);

    let options = WriteOptions { expiry: Some(Expiry::Keep), context: read.context, ..WriteOptions::default() };
    write(&mut world, Change::Put(Body::Json(r#"{"user":2,"visits":1}"#.into())), options);
    expect_values(&mut world, &[Value::Json(r#"{"user":2,"visits":2}"#.into())]);
    finish(world)
}

/// Two clients put a document with the same context, and patches overwrite the only field of the later one.
pub(super) fn later_put_is_overwritten(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    put(&mut world, r#"{"admin":true}"#, Expiry::Never);
    let Some(Reply::Found(read)) = world.read_siblings(KEY, "") else { return world.violations };
    for json in [r#"{"admin":true,"seen":1}"#, r#"{"seen":2}"#] {
        write(
            &mut world,
            Change::Put(Body::Json(json.into())),
            WriteOptions { context: read.context.clone(), ..WriteOptions::default() },
        );
    }

    patch(&mut world, 1, r#"{"seen":3}"#, None);
    patch(&mut world, 2, r#"{"seen":4}"#, None);
    expect_values(&mut world, &[r#"{"admin":true,"seen":4}"#, r#"{"seen":4}"#].map(|json| Value::Json(json.into())));
    finish(world)
}

/// A permanent empty document gets a field and an object that have TTLs, and then a new field beside and in those.
pub(super) fn parts_have_their_own_ttls(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_peers(seed, print_trace);
    put(&mut world, "{}", Expiry::Never);
    patch(&mut world, 0, r#"{"ada":1}"#, Some(Expiry::After(4_000)));
    let lease = Change::Set { path: "lease".into(), json: r#"{"owner":1}"#.into() };
    write(&mut world, lease, WriteOptions { expiry: Some(Expiry::After(3_000)), ..WriteOptions::default() });
    patch(&mut world, 1, r#"{"lease":{"step":2},"title":3}"#, None);

    wait(&mut world, 5 * SECOND);
    expect_values(&mut world, &[Value::Json(r#"{"title":3}"#.into())]);
    finish(world)
}
