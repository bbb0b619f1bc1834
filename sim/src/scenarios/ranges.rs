//! Directed runs for scans with values, in reverse or with a filter, for deletes of a prefix, and for the increments of transactions.

use super::directed::{SECOND, start, wait};
use super::ring_changes::{expect, finish};
use super::transactions::{self, block_applies};
use crate::oracle::Violation;
use crate::plan::Plan;
use crate::plan::redis::RedisPlan;
use crate::world::World;
use crate::world::redis::Frontend;
use crate::world::redis::ranges::{delete_prefix, entries_of};
use bytes::Bytes;
use henge::message::{Body, FailureKind, Quorum};
use henge::unstable::message::{Direction, Operation, TransactionRequest};
use henge::unstable::ops::{Backend, Change, Filter, Range, Scan, Write, WriteOptions};
use henge::unstable::vclock::Path;

fn start_cluster(seed: u64, peers: usize, print_trace: bool) -> World {
    start(Plan { redis: Some(RedisPlan::default()), ..transactions::plan(seed, peers) }, print_trace)
}

fn write(world: &mut World, peer: usize, key: &str, change: Change, w: Quorum) {
    let write = Write { key: key.to_string().into(), change, options: WriteOptions { w, ..WriteOptions::default() } };
    let is_written = world.run_task(peer, async move |task| write.send(&Frontend::new(task)).await.is_ok());
    expect(world, "scenario", is_written == Some(true), &format!("the write of {key} has failed"));
}

fn put(world: &mut World, key: &str) {
    write(world, 0, key, Change::Put(Body::Json("{}".into())), Quorum::All);
}

fn keys_of(world: &mut World, peer: usize, range: Range) -> Option<Result<Vec<String>, FailureKind>> {
    let entries = world.run_task(peer, async move |task| entries_of(&Frontend::new(task), range).await)?;
    Some(entries.map(|entries| entries.into_iter().map(|(key, _)| key).collect()).map_err(|failure| failure.kind))
}

pub(super) fn expect_keys(world: &mut World, peer: usize, range: Range, expected: &[String]) {
    let keys = keys_of(world, peer, range.clone());
    expect(world, "scan", keys == Some(Ok(expected.to_vec())), &format!("{range:?} has returned {keys:?}, not {expected:?}"));
}

/// Each owner alone has one field of a document, and its own value of another.
pub(super) fn filter_meets_divergent_replicas(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 4, print_trace);
    let owners = world.owners_of(world.partition_of(b"order"));
    block_applies(&mut world, |from, to, _| from != to);
    for (number, owner) in owners.iter().enumerate() {
        let patch = format!(r#"{{"field{number}":1,"status":{number}}}"#);
        write(&mut world, *owner, "order", Change::Merge(patch.into()), Quorum::Exactly(1));
    }

    let mut filter = Filter::default();
    for condition in ["field0=1", "field1=1", "field2=1", "status=0", "status=2"] {
        filter.parse(condition).expect("a condition");
    }

    // An owner would repair its own replica while it lists the key.
    let outsider = (0..4).find(|peer| !owners.contains(peer)).expect("three of four peers are owners");
    let range = Range { filter, ..Range::of(Scan { r: Quorum::All, ..Scan::of("order".into()) }) };
    expect_keys(&mut world, outsider, range, &["order".into()]);
    finish(world)
}

/// Both directions equal the model, between any bounds and in any pages, although one owner has missed some puts and deletes.
pub(super) fn scans_equal_the_model(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 5, print_trace);
    let names = Vec::from_iter((0..40).map(|number| format!("k{}", number * 7)));
    for name in names.iter().step_by(2).map(String::as_str).chain(["j", "l"]) {
        put(&mut world, name);
    }

    block_applies(&mut world, |_, to, _| to == 4);
    let mut model = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let is_deleted = number % 3 == 0;
        let change = if is_deleted { Change::Delete { path: String::new() } } else { Change::Put(Body::Json("{}".into())) };
        write(&mut world, 0, name, change, Quorum::Default);
        model.extend((!is_deleted).then(|| name.clone()));
    }
    model.sort();

    for (lower, upper, page_keys, page_bytes) in
        [("", "", 1_000, 50), ("", "", 1, 1 << 20), ("k14", "k28", 3, 1), ("a", "k2", 7, 99)]
    {
        let is_inside = |key: &&String| key.as_str() > lower && (upper.is_empty() || key.as_str() < upper);
        let mut expected = Vec::from_iter(model.iter().filter(is_inside).cloned());
        for direction in [Direction::Forward, Direction::Reverse] {
            let scan = Scan { page_keys, ..Scan::of("k".into()) }.between(lower.into(), upper.into(), direction);
            expect_keys(&mut world, 0, Range { page_bytes, ..Range::of(scan) }, &expected);
            expected.reverse();
        }
    }
    finish(world)
}

/// Pages in the order of a field equal the model, although one owner has only the earlier value of each document.
pub(super) fn orders_equal_the_model(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 4, print_trace);
    let document = |rank: u64| Change::Put(Body::Json(format!(r#"{{"rank":{rank}}}"#).into()));
    for number in 0..12 {
        write(&mut world, 0, &format!("k{number}"), document(number), Quorum::All);
    }
    put(&mut world, "k without a rank");

    block_applies(&mut world, |_, to, _| to == 3);
    let mut model = Vec::from_iter((0..12).map(|number| (number * 7 % 5, format!("k{number}"))));
    for (rank, key) in &model {
        write(&mut world, 0, key, document(*rank), Quorum::Default);
    }
    model.sort();

    let mut filter = Filter::default();
    filter.order_by(Path::parse("rank").expect("a path"));
    let mut expected = Vec::from_iter(model.into_iter().map(|(_, key)| key));
    for direction in [Direction::Forward, Direction::Reverse] {
        for (page_keys, page_bytes) in [(5, 1 << 20), (1_000, 200)] {
            let scan = Scan { page_keys, direction, ..Scan::of("k".into()) };
            expect_keys(&mut world, 3, Range { filter: filter.clone(), page_bytes, ..Range::of(scan) }, &expected);
        }
        expected.reverse();
    }
    finish(world)
}

pub(super) fn prefix_delete_meets_a_bucket(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 3, print_trace);
    let kept = [".buckets/acme-files", "acme-files/1", "acme-files/2", "acmf"].map(String::from);
    for key in kept.iter().map(String::as_str).chain(["acme", "acme/1", "acme:1"]) {
        put(&mut world, key);
    }

    let counts = world.run_task(1, async |task| delete_prefix(&Frontend::new(task), "acme", 2).await.ok()).flatten();
    // The first page ends inside the bucket, so its second object is never listed.
    expect(&mut world, "scan", counts == Some((3, 1)), &format!("the delete has deleted and skipped {counts:?} keys"));
    wait(&mut world, SECOND);
    expect_keys(&mut world, 0, Range::of(Scan::of(Bytes::new())), &kept);
    world.violations
}

/// Adds 2 at each path of a key in one transaction, and returns the sums.
fn add_to_json(world: &mut World, paths: &[&str]) -> Option<Result<Vec<Option<i64>>, FailureKind>> {
    let transaction = TransactionRequest::on_key("k".into(), paths.iter().map(|path| Operation::AddToJson(path.to_string(), 2)));
    let outcome = world.run_task(0, async move |task| Frontend::new(task).transact(transaction).await)?;
    Some(outcome.map(|outcome| outcome.results.iter().map(|result| result.number).collect()).map_err(|failure| failure.kind))
}

pub(super) fn json_addition_meets_a_number_above_it(seed: u64, print_trace: bool) -> Vec<Violation> {
    let mut world = start_cluster(seed, 3, print_trace);
    let cases = [
        (&["a.b", "a.b"][..], Ok(vec![Some(2), Some(4)])),
        (&["a.b", "a.b.c.d"], Err(FailureKind::BadRequest)),
        (&["a.b"], Ok(vec![Some(6)])),
    ];
    for (paths, expected) in cases {
        let sums = add_to_json(&mut world, paths);
        expect(&mut world, "transaction", sums == Some(expected), &format!("additions at {paths:?} have returned {sums:?}"));
    }
    finish(world)
}
