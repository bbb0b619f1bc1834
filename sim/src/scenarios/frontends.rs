//! Directed runs in which the requests of other frontends meet Redis commands, or small quorums.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{block, expect, finish};
use super::sites::{self, TAG};
use super::transactions::{self, X, block_applies};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::replication::applies;
use crate::request::NativeRequest;
use crate::workload::redis::Request;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use bytes::Bytes;
use henge::message::{Body, FailureKind, Get, Quorum};
use henge::unstable::message::{Apply, Reply};
use henge::unstable::ops::{Change, Scan, Write, WriteOptions};
use henge::unstable::redis::{Quorums, Response};
use henge::unstable::vclock::unpack;

/// Less than the delay between any two sites (microseconds).
const STEP: u64 = 15_000;

/// A delete that takes no lock, and an increment in another site that compacts the count.
#[derive(Clone, Copy)]
struct Race {
    is_block: bool,
    has_context: bool,
}

pub(super) fn counter_is_deleted_without_its_lock(seed: u64, print_trace: bool) -> Vec<Violation> {
    Race { is_block: false, has_context: false }.run(seed, print_trace)
}

pub(super) fn counter_is_deleted_during_a_block(seed: u64, print_trace: bool) -> Vec<Violation> {
    Race { is_block: true, has_context: false }.run(seed, print_trace)
}

pub(super) fn counter_is_deleted_with_a_context(seed: u64, print_trace: bool) -> Vec<Violation> {
    [false, true].into_iter().flat_map(|is_block| Race { is_block, has_context: true }.run(seed, print_trace)).collect()
}

impl Race {
    /// Begins the delete at each moment around the increment.
    fn run(self, seed: u64, print_trace: bool) -> Vec<Violation> {
        let mut world = start(sites::plan(seed, RedisPlan::default()), print_trace);
        wait(&mut world, SECOND);
        let owners = world.owners_of(world.partition_of(TAG.as_bytes()));

        // A block takes more round trips.
        let first_lead = if self.is_block { -24 } else { -8 };
        for (deleter, counter) in [(owners[1], owners[0]), (owners[2], owners[0]), (owners[0], owners[1]), (owners[0], owners[2])] {
            let deletes = (first_lead..8).filter(|lead| self.run_once(&mut world, deleter, counter, *lead)).count();
            expect(&mut world, "redis", deletes > 0, "a delete was refused although it came first");
        }
        finish(world)
    }

    /// The delete begins `lead` steps before the increment. False if it is refused.
    fn run_once(self, world: &mut World, deleter: usize, counter: usize, lead: i64) -> bool {
        let key = format!("{TAG}{deleter}-{counter}-{lead}");
        let send = |request: Request| {
            async move |task| Connection::with_quorums(&Frontend::new(task), Quorums::default()).send(request).await
        };
        let increment = |amount: u32| {
            let text = format!("INCRBY {key} {amount}");
            send(if self.is_block { Request::Block(vec![text]) } else { text.into() })
        };
        world.run_task(counter, increment(100));
        wait(world, SECOND / 10);

        let context = if self.has_context { read_context(world, deleter, &key) } else { Bytes::new() };
        let change = Change::Delete { path: String::new() };
        let write = Write { key: key.clone().into(), change, options: WriteOptions { context, ..WriteOptions::default() } };
        let delete = async move |task| write.send(&Frontend::new(task)).await.map(drop).map_err(|failure| failure.kind);

        let (incremented, deleted) = if lead < 0 {
            let incremented = world.spawn(counter, increment(1));
            wait(world, lead.unsigned_abs() * STEP);
            (incremented, world.spawn(deleter, delete))
        } else {
            let deleted = world.spawn(deleter, delete);
            wait(world, lead.unsigned_abs() * STEP);
            (world.spawn(counter, increment(1)), deleted)
        };
        let has_incremented = matches!(world.join(incremented), Some(Response::Integer(_) | Response::Array(_)));
        let deleted = world.join(deleted);

        let left = world.run_task(counter, send(format!("GET {key}").into()));
        let is_right = match deleted {
            Some(Ok(())) => left == Some(Response::Bulk("1".into())) || (left == Some(Response::Null) && !self.has_context),
            Some(Err(FailureKind::TooManySiblings)) => self.has_context && left == Some(Response::Bulk("101".into())),
            _ => false,
        };
        expect(
            world,
            "redis",
            has_incremented && is_right,
            &format!("{key} is {left:?} after a delete with the result {deleted:?}"),
        );
        deleted == Some(Ok(()))
    }
}

fn read_context(world: &mut World, peer: usize, key: &str) -> Bytes {
    let get = NativeRequest::Get(Get {
        key: key.to_string().into(),
        path: String::new(),
        r: Quorum::Default,
        session: Bytes::new(),
        last_writer_wins: false,
        deadline_ms: 0,
        wants_context: true,
    });
    match world.run_task(peer, async move |task| Frontend::new(task).request(get).await) {
        Some(Reply::Found(found)) => found.context,
        other => {
            expect(world, "scenario", false, &format!("the read of {key} has returned {other:?}"));
            Bytes::new()
        }
    }
}

/// A block creates a key and deletes it again, while the replicas receive no deletes.
pub(super) fn plain_read_meets_a_block(seed: u64, print_trace: bool) -> Vec<Violation> {
    let plan = Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 3) };
    let mut world = start(plan, print_trace);
    let is_delete = |apply: &Apply| unpack(&apply.entry).is_ok_and(|entry| entry.dots().next().is_none());
    block(&mut world, move |_, _, message| applies(message).into_iter().any(is_delete));

    let commands = [format!("INCR {X}"), format!("PEXPIREAT {X} 1")];
    let sent = world.send_pipeline(0, vec![Request::Block(commands.into())]);
    wait(&mut world, SECOND / 2);

    for peer in 0..3 {
        let quorums = Quorums { r: Quorum::Exactly(1), ..Quorums::default() };
        let read = async move |task| Connection::with_quorums(&Frontend::new(task), quorums).send(format!("GET {X}")).await;
        let value = world.run_task(peer, read);
        expect(&mut world, "redis", value == Some(Response::Null), &format!("a read has found {value:?} in the middle of a block"));
    }

    block(&mut world, |_, _, _| false);
    let replies = format!("{:?}", world.join(sent.replies));
    expect(&mut world, "redis", replies.contains("[Integer(1), Integer(1)]"), &format!("the block has returned {replies}"));
    finish(world)
}

/// Each owner alone has one key. A scan of all replicas must list them all, as a read of all replicas finds them.
pub(super) fn scan_of_all_replicas(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, 3) }, print_trace);
    block_applies(&mut world, |from, to, _| from != to);

    let keys = Vec::from_iter((0..3).map(|peer| Bytes::from(format!("lone{peer}"))));
    for (peer, key) in keys.iter().enumerate() {
        let options = WriteOptions { w: Quorum::Exactly(1), ..WriteOptions::default() };
        let write = Write { key: key.clone(), change: Change::Put(Body::Bytes("v".into())), options };
        world.run_task(peer, async move |task| write.send(&Frontend::new(task)).await.is_ok());
    }

    let scan = Scan { r: Quorum::All, ..Scan::of("lone".into()) };
    let listed = world.run_task(0, async move |task| scan.page(&Frontend::new(task)).await.ok()).flatten().map(|page| page.keys);
    expect(&mut world, "scan", listed.as_ref() == Some(&keys), &format!("a scan of all replicas has listed {listed:?}"));
    finish(world)
}
