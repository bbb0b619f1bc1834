//! Directed runs for S3 requests on one object. Its owners are a, b and c, in the order of preference. The object oracle judges its
//! history.

pub(super) mod lifecycle;

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::transactions::{self, MOMENT, block_applies, hold, release, sever};
use crate::linearizability::register::Condition;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::objects::ObjectPlan;
use crate::plan::s3::S3Plan;
use crate::world::World;
use crate::world::s3::{Client, Data, Multipart, key_of};
use crate::world::tasks::Promise;
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::object::Settings;
use henge::unstable::s3::{Code, Error, Sizes};
use std::rc::Rc;

const NAME: &str = "object";
const LEASE: u64 = 2 * SECOND;
const CHUNK_BYTES: usize = 8;

fn start_owners(seed: u64, print_trace: bool) -> (World, [usize; 3]) {
    start_peers(transactions::plan(seed, 3), print_trace)
}

/// Starts a cluster and creates the bucket. Also returns the object's owners.
fn start_peers(plan: Plan, print_trace: bool) -> (World, [usize; 3]) {
    start_with_upload_lifetime(plan, print_trace, 10 * LEASE / 1_000)
}

fn start_with_upload_lifetime(plan: Plan, print_trace: bool, lifetime_ms: u64) -> (World, [usize; 3]) {
    let mut settings = Settings::default();
    settings.chunk_bytes = CHUNK_BYTES as u32;
    settings.lease_ms = LEASE / 1_000;
    settings.upload_lifetime_ms = lifetime_ms;

    let objects = Some(ObjectPlan { clients: 0, keys: 0, think_time: 0, settings });
    let sizes = Sizes { inline_bytes_max: CHUNK_BYTES as u64, part_bytes_min: 1 };
    let s3 = Some(S3Plan { clients: 0, keys: 1, think_time: 0, starts_with_bucket: true, sizes });
    let mut world = start(Plan { objects, s3, ..plan }, print_trace);
    world.start_collectors();
    world.create_bucket();
    wait(&mut world, SECOND);
    let owners = world.owners_of(world.partition_of(&key_of(NAME))).try_into().expect("there are three owners");
    (world, owners)
}

fn inline(byte: u8) -> Data {
    Data { bytes: vec![byte].into(), stall: 0 }
}

fn two_chunks(byte: u8) -> Data {
    Data { bytes: vec![byte; CHUNK_BYTES + 1].into(), stall: 0 }
}

fn begin<T: 'static>(
    world: &mut World,
    peer: usize,
    requests: impl AsyncFnOnce(Client) -> Result<T, Error> + 'static,
) -> Promise<Result<T, Error>> {
    world.spawn(peer, async |task| requests(Client::connect(task).await?).await)
}

/// Runs requests that must succeed.
fn run<T: 'static>(world: &mut World, peer: usize, requests: impl AsyncFnOnce(Client) -> Result<T, Error> + 'static) -> Option<T> {
    let task = begin(world, peer, requests);
    let result = world.join(task)?;
    result.map_err(|error| world.violations.push(Violation::new("object", format!("a scripted request failed: {error}")))).ok()
}

/// Waits for requests, and returns the code of their error.
fn error_of<T>(world: &mut World, task: Promise<Result<T, Error>>) -> Option<Code> {
    world.join(task)?.err().map(|error| error.code)
}

fn upload_one_part(world: &mut World, peer: usize) -> Option<Rc<Multipart>> {
    run(world, peer, async |client| {
        let upload = client.create_upload(NAME).await?;
        client.upload_part(&upload, 1, two_chunks(b'a')).await.map(|()| upload)
    })
}

/// An upload is idle for more than two leases, and is then completed.
pub(super) fn upload_is_idle(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    let Some(upload) = upload_one_part(&mut world, a) else { return world.violations };
    wait(&mut world, 2 * LEASE + SECOND);
    run(&mut world, b, async move |client| client.complete(&upload, &[1], Condition::Always).await);
    finish(world)
}

/// Aborts follow completions by growing delays, so that some fall between the read of the table and the commit.
pub(super) fn abort_races_with_completion(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    for delay in [0, 500, 1_000, 2_000, 4_000] {
        let Some(upload) = upload_one_part(&mut world, a) else { return world.violations };
        let aborted = upload.clone();
        let completion = begin(&mut world, a, async move |client| client.complete(&upload, &[1], Condition::Always).await);
        wait(&mut world, delay);
        let abort = begin(&mut world, b, async move |client| client.abort(&aborted).await);
        let errors = [completion, abort].map(|task| error_of(&mut world, task));
        let has_one_winner = errors.contains(&None) && errors.contains(&Some(Code::NoSuchUpload));
        expect(&mut world, "object", has_one_winner, &format!("a completion and an abort ended with {errors:?}"));
    }
    finish(world)
}

/// A completion is sent twice. After one request has read the table, the part is collected and the inline object is replaced.
pub(super) fn completion_outlasts_its_parts(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    let upload = run(&mut world, a, async |client| {
        let upload = client.create_upload(NAME).await?;
        client.upload_part(&upload, 1, inline(b'a')).await.map(|()| upload)
    });
    let Some(upload) = upload else { return world.violations };

    let is_table = |message: &_| matches!(message, ConsensusMessage::Forwarded { outcome, .. } if outcome.results.len() > 2);
    hold(&mut world, move |_, to, message| to == b && is_table(message));
    let repeated = upload.clone();
    let late = begin(&mut world, b, async move |client| client.complete(&repeated, &[1], Condition::Always).await);
    wait(&mut world, MOMENT);
    run(&mut world, a, async move |client| client.complete(&upload, &[1], Condition::Always).await);
    run(&mut world, a, async |client| client.put(NAME, Condition::Always, inline(b'b')).await);
    world.poll_until(LEASE, "scenario", "the part is collected", |world| world.internal_keys() == 0);

    release(&mut world);
    let error = error_of(&mut world, late);
    expect(&mut world, "object", error == Some(Code::NoSuchUpload), &format!("a repeated completion ended with {error:?}"));
    finish(world)
}

/// One part is replaced, one is not listed, and the last is empty.
pub(super) fn parts_are_left_over(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    let Some(upload) = upload_one_part(&mut world, a) else { return world.violations };
    run(&mut world, b, async move |client| {
        let empty = Data { bytes: Vec::new().into(), stall: 0 };
        for (number, data) in [(3, two_chunks(b'b')), (1, two_chunks(b'c')), (2, two_chunks(b'd')), (4, empty)] {
            client.upload_part(&upload, number, data).await?;
        }
        client.complete(&upload, &[1, 3, 4], Condition::Absent).await?;
        client.get(NAME, 0..u64::MAX).await
    });
    world.poll_until(LEASE, "object", "each owner has only the record and four chunks", |world| world.internal_keys() == 3 * 5);
    finish(world)
}

/// Two PUTs match the same ETag, and both test it before either has sent its data.
pub(super) fn matching_puts_race(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    run(&mut world, a, async |client| client.put(NAME, Condition::Absent, inline(b'a')).await);
    let puts = [(b, b'b'), (c, b'c')].map(|(peer, byte)| {
        begin(&mut world, peer, async move |client| {
            let etag = client.head(NAME).await?.map(|object| object.attributes.etag.to_string()).unwrap_or_default();
            client.put(NAME, Condition::ETag(etag), Data { stall: MOMENT, ..two_chunks(byte) }).await
        })
    });
    let errors = puts.map(|put| error_of(&mut world, put));
    expect(&mut world, "scenario", errors.contains(&None), "neither PUT succeeded");
    finish(world)
}

/// A PUT is applied only at a. One read asks a, and a later one only the others.
pub(super) fn put_reaches_one_owner(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(seed, print_trace);
    block_applies(&mut world, move |from, _, _| from == a);
    begin(&mut world, a, async |client| client.put(NAME, Condition::Always, inline(b'a')).await);
    wait(&mut world, MOMENT);
    begin(&mut world, a, async |client| client.head(NAME).await);
    wait(&mut world, MOMENT);
    // The votes for the PUT then stay unrecovered, unless the read itself is a transaction.
    let read = begin(&mut world, b, async |client| {
        client.task.wait(2 * MOMENT).await;
        client.head(NAME).await
    });
    sever(&mut world, a, b);
    sever(&mut world, a, c);
    world.join(read);
    finish(world)
}

/// A PUT's data arrives `stall` microseconds after the deletion of its bucket began. Exactly one of them succeeds.
fn put_races_with_bucket_deletion(seed: u64, print_trace: bool, stall: u64) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    let put = begin(&mut world, b, async move |client| client.put(NAME, Condition::Always, Data { stall, ..inline(b'a') }).await);
    wait(&mut world, MOMENT / 10);
    let deletion = begin(&mut world, a, async |client| client.bucket.delete().await);
    let errors = [put, deletion].map(|task| error_of(&mut world, task));
    let has_one_winner = matches!(errors, [None, Some(Code::BucketNotEmpty)] | [Some(Code::NoSuchBucket), None]);
    expect(&mut world, "object", has_one_winner, &format!("a PUT and the deletion of its bucket ended with {errors:?}"));
    finish(world)
}

/// The PUT commits while its peer still has the bucket cached.
pub(super) fn put_into_cached_bucket(seed: u64, print_trace: bool) -> Vec<Violation> {
    put_races_with_bucket_deletion(seed, print_trace, MOMENT)
}

/// The PUT commits after the bucket is gone, and must be undone.
pub(super) fn put_into_deleted_bucket(seed: u64, print_trace: bool) -> Vec<Violation> {
    put_races_with_bucket_deletion(seed, print_trace, SECOND)
}

/// The creation of a bucket is committed, but applied only at its first owner. A PUT elsewhere finds the bucket there before its
/// commit, and not afterwards. Undoing it would delete the acknowledged object that it replaced.
pub fn bucket_reaches_one_owner(seed: u64) -> Vec<Violation> {
    const KEY: &[u8] = b".buckets/bucket";
    let (mut world, _) = start_peers(transactions::plan(seed, 4), false);
    run(&mut world, 0, async |client| client.bucket.delete().await);
    let owners = world.owners_of(world.partition_of(KEY));
    let (first, other) = (owners[0], (0..4).find(|n| !owners.contains(n)).expect("one of four peers is no owner"));
    block_applies(&mut world, |_, _, key| key == KEY);
    begin(&mut world, first, async |_| Ok(()));
    wait(&mut world, MOMENT);
    run(&mut world, first, async |client| client.put(NAME, Condition::Always, inline(b'a')).await);
    let slow = Data { stall: 5 * MOMENT, ..inline(b'b') };
    let put = begin(&mut world, other, async |client| client.put(NAME, Condition::Always, slow).await);
    wait(&mut world, MOMENT);
    (0..4).filter(|n| *n != first).for_each(|n| sever(&mut world, first, n));
    block_applies(&mut world, |_, _, _| false);
    world.join(put);
    finish(world)
}

pub(super) fn proposer_thaws_late(seed: u64, print_trace: bool) -> Vec<Violation> {
    proposer_thaws(seed, print_trace, 10 * SECOND)
}

pub(super) fn proposer_thaws_at_once(seed: u64, print_trace: bool) -> Vec<Violation> {
    proposer_thaws(seed, print_trace, 0)
}

/// A DELETE is forwarded to a frozen proposer, which thaws this long after the client's next PUT.
fn proposer_thaws(seed: u64, print_trace: bool, delay: u64) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(seed, print_trace);
    // Gossip takes a random time to declare it dead.
    for byte in b'a'..=b'e' {
        world.nodes[a].paused_until = world.time + 30 * SECOND;
        let delete = begin(&mut world, b, async |client| client.delete(NAME, Condition::Always).await);
        let error = error_of(&mut world, delete);
        expect(&mut world, "scenario", error.is_none(), &format!("the DELETE ended with {error:?}"));
        run(&mut world, b, async move |client| client.put(NAME, Condition::Always, inline(byte)).await);
        wait(&mut world, delay);
        world.resume(a);
        wait(&mut world, 10 * SECOND);
        let exists = run(&mut world, b, async |client| client.get(NAME, 0..u64::MAX).await);
        expect(&mut world, "object", exists == Some(true), "a DELETE took effect after its client's next PUT");
    }
    finish(world)
}
