//! Directed runs in which the requests of other frontends meet Redis commands, or small quorums.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::sites::{self, TAG};
use super::transactions::{self, block_applies};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::redis::{Connection, Frontend};
use bytes::Bytes;
use henge::message::{Body, Quorum};
use henge::unstable::redis::{Quorums, Response};
use henge::unstable::{Change, Scan, Write, WriteOptions};

/// Less than the delay between any two sites (microseconds).
const STEP: u64 = 15_000;

fn command(world: &mut World, peer: usize, text: String) -> Option<Response> {
    world.run_task(peer, async move |task| Connection::with_quorums(&Frontend::new(task), Quorums::default()).send(text).await)
}

/// A delete that takes no lock begins at each moment around an increment in another site, which compacts the count.
pub(super) fn counter_is_deleted_without_its_lock(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start(Plan { is_upgraded: true, ..sites::plan(seed, RedisPlan::default()) }, print_trace);
    wait(&mut world, SECOND);
    let owners = world.owners_of(world.partition_of(TAG.as_bytes()));

    for (deleter, counter) in [(owners[1], owners[0]), (owners[2], owners[0]), (owners[0], owners[1]), (owners[0], owners[2])] {
        for lead in -8..8_i64 {
            let key = format!("{TAG}{deleter}-{counter}-{lead}");
            command(&mut world, counter, format!("INCRBY {key} 100"));
            wait(&mut world, SECOND / 10);

            let text = format!("INCR {key}");
            let increment = async move |task| Connection::with_quorums(&Frontend::new(task), Quorums::default()).send(text).await;
            let change = Change::Delete { path: String::new() };
            let write = Write { key: key.clone().into(), change, options: WriteOptions::default() };
            let delete = async move |task| write.send(&Frontend::new(task)).await.is_ok();

            let (incremented, deleted) = if lead < 0 {
                let incremented = world.spawn(counter, increment);
                wait(&mut world, lead.unsigned_abs() * STEP);
                (incremented, world.spawn(deleter, delete))
            } else {
                let deleted = world.spawn(deleter, delete);
                wait(&mut world, lead.unsigned_abs() * STEP);
                (world.spawn(counter, increment), deleted)
            };
            let has_incremented = matches!(world.join(incremented), Some(Response::Integer(_)));
            let has_deleted = world.join(deleted) == Some(true);
            expect(&mut world, "redis", has_incremented && has_deleted, &format!("a write of {key} has failed"));

            let left = command(&mut world, counter, format!("GET {key}"));
            let is_reset = left == Some(Response::Null) || left == Some(Response::Bulk("1".into()));
            expect(&mut world, "redis", is_reset, &format!("{key} is {left:?} after its delete"));
        }
    }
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
