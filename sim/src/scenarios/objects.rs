//! Directed runs for large objects under one key. Its owners are a, b and c, in the order of preference.
//!
//! Anti-entropy is blocked until the end, when the object oracle reads every visible object and looks for garbage.

use super::directed::{SECOND, start, wait};
use super::prior_reads::call;
use super::ring_changes::{expect, finish};
use super::transactions::{self, MOMENT, block_applies, sever};
use crate::node::Down;
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::objects::ObjectPlan;
use crate::plan::tuning::Tuning;
use crate::world::calls::Call;
use crate::world::objects::{DownloadSpec, UploadEnd, UploadSpec, object_key};
use crate::world::tasks::Promise;
use crate::world::{Action, World};
use bytes::Bytes;
use henge::message::{Failure, KeyOperation, Quorum, SyncMode, Transaction};
use henge::unstable::consensus::ConsensusMessage;
use henge::unstable::message::InternalKey;
use henge::unstable::object::Settings;
use std::fmt::Debug;

const LEASE: u64 = 6 * SECOND;
const CHUNK_BYTES: u64 = 4 << 10;
/// The chunks of an object, which make three stripes.
const CHUNKS: u64 = 10;

pub(super) fn plan(seed: u64, peers: usize) -> Plan {
    let mut settings = Settings::default();
    (settings.chunk_bytes, settings.stripe_chunks, settings.lease_ms) = (CHUNK_BYTES as u32, 4, LEASE / 1_000);
    // A disk keeps several segments in reserve, so they must be small beside the data that fills it.
    let tuning = Tuning { segment_bytes_max: 64 << 10, ..Tuning::fault_free() };
    Plan { tuning, objects: Some(ObjectPlan { clients: 0, keys: 1, think_time: 0, settings }), ..transactions::plan(seed, peers) }
}

fn key() -> Bytes {
    object_key(0)
}

fn start_owners(plan: Plan, print_trace: bool) -> (World, [usize; 3]) {
    let mut world = start(plan, print_trace);
    block_applies(&mut world, |_, _, _| false);
    world.start_collectors();
    let owners = world.owners_of(world.partition_of(&key())).try_into().expect("there are three owners");
    (world, owners)
}

fn non_owner(owners: [usize; 3]) -> usize {
    (0..4).find(|n| !owners.contains(n)).expect("one of four peers is no owner")
}

pub(super) fn object() -> UploadSpec {
    UploadSpec::new(key(), CHUNKS * CHUNK_BYTES)
}

/// Starts an upload, and lets it get as far as it can.
fn begin_upload(world: &mut World, peer: usize, spec: UploadSpec) -> Promise<Result<UploadEnd, Failure>> {
    let upload = world.spawn(peer, async |task| task.upload(spec).await);
    wait(world, MOMENT);
    upload
}

fn expect_result<T: PartialEq + Debug>(world: &mut World, task: Promise<Result<T, Failure>>, expected: T) {
    let result = world.join(task);
    let what = format!("a scripted operation ended with {result:?} instead of {expected:?}");
    expect(world, "object", result == Some(Ok(expected)), &what);
}

fn store(world: &mut World, peer: usize, spec: UploadSpec) {
    let upload = begin_upload(world, peer, spec);
    expect_result(world, upload, UploadEnd::Stored);
}

fn delete(world: &mut World, peer: usize) {
    let delete = world.spawn(peer, async |task| task.delete(key(), Bytes::new(), Quorum::Default).await);
    expect_result(world, delete, ());
}

fn expect_objects(world: &mut World, peer: usize, count: usize) {
    let download = world.spawn(peer, async |task| task.download_all(&key(), Quorum::Default, DownloadSpec::WHOLE).await);
    expect_result(world, download, count);
}

/// The last chunk reaches only the uploading peer, which then loses its disk.
pub(super) fn last_chunk_is_lost(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, ..]) = start_owners(plan(seed, 3), print_trace);
    block_applies(&mut world, |_, _, key| matches!(InternalKey::parse(key), Some(InternalKey::Chunk(_, 1))));
    begin_upload(&mut world, a, UploadSpec::new(key(), 2 * CHUNK_BYTES));
    world.lose_disk(a);
    finish(world)
}

/// The chunks are collected before the client finishes.
pub(super) fn upload_outlasts_lease(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, ..]) = start_owners(plan(seed, 3), print_trace);
    let upload = begin_upload(&mut world, a, UploadSpec { stall: LEASE + SECOND, ..object() });
    world.join(upload);
    expect_objects(&mut world, a, 0);
    finish(world)
}

/// Peer b does not learn that its publication succeeded, and finds out from the record.
pub(super) fn publication_is_unanswered(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [_, b, _]) = start_owners(plan(seed, 3), print_trace);
    let upload = begin_upload(&mut world, b, UploadSpec { stall: 2 * MOMENT, ..object() });
    world.intercept_consensus(|_, _, message| match message {
        ConsensusMessage::Forwarded { outcome, .. } if outcome.results.len() == 2 => Action::Drop,
        _ => Action::Send,
    });
    expect_result(&mut world, upload, UploadEnd::Stored);
    expect_objects(&mut world, b, 1);
    finish(world)
}

/// An owner dies during a download and an upload at a peer that is no owner. The download then goes on for more than a lease after
/// the upload has replaced its object.
pub(super) fn streams_outlive_a_peer(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners) = start_owners(plan(seed, 4), print_trace);
    let (peer, victim) = (non_owner(owners), owners[seed as usize % 3]);
    store(&mut world, peer, object());
    let slow = DownloadSpec { prefetch: 0, pause: LEASE / 3, ..DownloadSpec::WHOLE };
    let download = world.spawn(peer, async |task| task.download_all(&key(), Quorum::Default, slow).await);
    let upload = begin_upload(&mut world, peer, UploadSpec { piece_bytes: CHUNK_BYTES, pause: MOMENT / 2, ..object() });
    world.nodes[victim].stays_down = true;
    world.go_down(victim, Down::PowerCut);
    expect_result(&mut world, upload, UploadEnd::Stored);
    expect_result(&mut world, download, 1);
    expect_objects(&mut world, peer, 1);
    finish(world)
}

/// Peer a has the chunks but misses their publication. It first finds its record expired, and then the key without a manifest.
pub(super) fn collector_misses_publication(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(plan(seed, 3), print_trace);
    let upload = begin_upload(&mut world, b, UploadSpec { stall: 3 * MOMENT, ..object() });
    sever(&mut world, a, b);
    expect_result(&mut world, upload, UploadEnd::Stored);
    wait(&mut world, 2 * LEASE + 2 * SECOND);
    finish(world)
}

/// Two uploads have the same context.
pub(super) fn sibling_objects(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, _]) = start_owners(plan(seed, 3), print_trace);
    store(&mut world, a, object());
    let read = world.run_task(a, async |task| task.read(&key(), Quorum::All).await);
    let context = read.and_then(Result::ok).unwrap_or_default().context;
    for peer in [a, b] {
        store(&mut world, peer, UploadSpec { context: context.clone(), ..object() });
    }
    wait(&mut world, LEASE + SECOND);
    expect_objects(&mut world, a, 2);
    finish(world)
}

/// Peer c changes the TTL but replicates nothing, and is then cut off while the object is deleted and collected.
pub(super) fn expire_races_with_delete(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(plan(seed, 3), print_trace);
    store(&mut world, a, object());
    block_applies(&mut world, move |from, _, _| from == c);
    world.spawn(c, async |task| task.expire(key(), Some(3_600_000)).await);
    wait(&mut world, MOMENT);
    sever(&mut world, a, c);
    sever(&mut world, b, c);
    delete(&mut world, a);
    wait(&mut world, LEASE + SECOND);
    finish(world)
}

/// Peer c clears the TTL, but replicates nothing until a transaction has run after the old expiry, as a retirement does.
pub(super) fn persist_races_with_expiry(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, b, c]) = start_owners(plan(seed, 3), print_trace);
    store(&mut world, a, object());
    let expire = world.spawn(a, async |task| task.expire(key(), Some(1_000)).await);
    expect_result(&mut world, expire, ());
    wait(&mut world, MOMENT);

    block_applies(&mut world, move |from, _, _| from == c);
    let persist = world.spawn(c, async |task| task.expire(key(), None).await);
    wait(&mut world, MOMENT);
    sever(&mut world, a, c);
    wait(&mut world, SECOND);
    call(&mut world, a, Call::Transaction(Transaction::new([KeyOperation::new(key())])));

    world.stop_intercepting();
    expect_result(&mut world, persist, ());
    expect_objects(&mut world, b, 1);
    finish(world)
}

/// In sync mode `never`, all peers lose power after acknowledging the chunks.
pub(super) fn power_fails_before_publication(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, ..]) = start_owners(Plan { sync: SyncMode::Never, ..plan(seed, 3) }, print_trace);
    begin_upload(&mut world, a, UploadSpec { stall: SECOND, ..object() });
    owners.into_iter().for_each(|n| world.go_down(n, Down::PowerCut));
    wait(&mut world, MOMENT);
    let has_all = world.internal_keys() == 3 * (CHUNKS + 1);
    expect(&mut world, "object", has_all, "a power cut lost acknowledged chunks");
    finish(world)
}

/// An upload fills the disks and fails. The old object is intact, and is then deleted. The space of both comes back.
pub(super) fn disks_fill_up(seed: u64, print_trace: bool) -> Vec<Violation> {
    const FREE_BYTES: u64 = 1 << 20;
    let mut world = start(plan(seed, 3), print_trace);
    store(&mut world, 0, object());
    world.nodes.iter_mut().for_each(|node| node.limit_free_space(FREE_BYTES));
    let upload = begin_upload(&mut world, 0, UploadSpec::new(key(), 2 * FREE_BYTES));
    let is_full = matches!(world.join(upload), Some(Err(_))) && !world.has_space();
    expect(&mut world, "scenario", is_full, "the upload did not fill the disks");
    expect_objects(&mut world, 1, 1);
    delete(&mut world, 1);
    world.start_collectors();
    world.poll_until(4 * LEASE, "object", "the full disks have space again", |world| {
        world.internal_keys() == 0 && world.has_space()
    });
    store(&mut world, 2, object());
    finish(world)
}

/// Only a's disk is full. Uploads go on without it, and b and c collect the garbage that it never sees.
pub(super) fn first_owner_is_full(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, owners @ [a, b, c]) = start_owners(plan(seed, 4), print_trace);
    world.nodes[a].limit_free_space(4 * CHUNK_BYTES);
    (0..4).for_each(|_| store(&mut world, non_owner(owners), object()));
    let is_full = !world.has_space();
    expect(&mut world, "scenario", is_full, "the uploads did not fill the disk");
    delete(&mut world, b);
    world.poll_until(5 * LEASE, "object", "b and c have no garbage", |world| {
        world.internal_keys_at(b) + world.internal_keys_at(c) == 0
    });
    finish(world)
}

/// An object is retired while all clocks are a year ahead.
pub(super) fn retired_in_the_future(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, ..]) = start_owners(plan(seed, 3), print_trace);
    store(&mut world, a, object());
    world.clocks_jumped = true;
    world.nodes.iter_mut().for_each(|node| node.clock.set_wall_offset(world.time, 365 * 86_400_000));
    delete(&mut world, a);
    wait(&mut world, SECOND);
    finish(world)
}

/// Objects are deleted at different phases of the collectors' walks, and none waits for a walk.
pub(super) fn garbage_needs_no_walk(seed: u64, print_trace: bool) -> Vec<Violation> {
    let (mut world, [a, ..]) = start_owners(plan(seed, 5), print_trace);
    for phase in 1..=4 {
        store(&mut world, a, object());
        wait(&mut world, phase * LEASE / 4);
        delete(&mut world, a);

        wait(&mut world, LEASE / 6);
        let stored = world.stored_object_bytes();
        expect(&mut world, "object", stored == 0, &format!("the collectors still count {stored} bytes as stored"));
        world.poll_until(LEASE + LEASE / 6, "object", "the garbage is gone", |world| world.internal_keys() == 0);
    }
    finish(world)
}

/// Small objects have one hash tag. Their chunks must still be spread beyond the owners of that tag.
pub(super) fn tagged_objects(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(plan(seed, 5), print_trace);
    for _ in 0..20 {
        store(&mut world, 0, UploadSpec::new(object_key(1), 2 * CHUNK_BYTES));
    }

    let holders = (0..5).filter(|n| world.internal_keys_at(*n) > 0).count();
    expect(&mut world, "object", holders > 3, &format!("only {holders} peers have chunks"));
    world.violations
}
