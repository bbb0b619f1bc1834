//! Every way to write a value meets every way to change it. Each such *cell* has a key of its own, whose value, type and expiry are
//! compared with the [`model`](super::model) afterwards.

use super::Store;
use super::model::Key;
use super::requests::{Attempt, Outcome};
use super::sources::{BUCKET, Batch, Life, Source, VALUES};
use super::tables::{Interface, Tables, Variant};
use crate::harness::s3::S3;
use crate::harness::sized;
use crate::resp_client::Redis;
use futures_util::future::join_all;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The rows that are checked at a time.
const WORKERS: usize = 8;

/// The cells whose keys are written alike.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    /// An index into [`VALUES`].
    value: usize,
    life: Life,
    source: Source,
}

#[tokio::test]
async fn no_route_command_or_parameter_is_left_out_of_the_cross() {
    let mut store = Store::start("values-tables").await;
    let mut tables = Tables::read(&mut store).await;
    assert_eq!(tables.omissions(), [""; 0], "cross these in tests/values/changes.rs, or exclude them there with a reason");
    assert_eq!(tables.leftovers(), [""; 0], "tests/values/changes.rs names these, but the product does not");

    tables.add("POST /doc/{key}", ["?ttl=halve", ".multiply"]);
    tables.add("henge rename", ["--ttl"]);
    assert_eq!(tables.omissions(), ["POST /doc/{key} .multiply", "POST /doc/{key} ?ttl=halve", "henge rename"]);
}

#[tokio::test]
async fn every_way_to_write_a_value_meets_every_way_to_change_it() {
    let mut store = Store::start("values-cross").await;
    let variants = Tables::read(&mut store).await.variants();
    let s3 = S3::clients(&store.cluster).await.remove(0);
    s3.call(&format!("PUT /{BUCKET}")).ok();

    let rows = rows(&variants);
    let cells: usize = rows.values().map(Vec::len).sum();
    println!("{} variants in {cells} cells", variants.len());

    let queue = RefCell::new(rows.iter().rev().enumerate());
    let next = || queue.borrow_mut().next();
    let workers = (0..WORKERS).map(|worker| {
        let (store, s3, next) = (&store, &s3, &next);
        async move {
            let mut redis = Redis::connect(store.cluster.peers[worker % 3].resp()).await;
            let mut failures = Vec::new();
            while let Some((number, (row, variants))) = next() {
                failures.extend(row.check(number, variants, store, &mut redis, s3).await);
            }
            failures
        }
    });

    let mut failures = join_all(workers).await.concat();
    failures.sort();
    assert!(failures.is_empty(), "{} of {cells} cells are wrong:\n{}", failures.len(), failures.join("\n"));
    store.cluster.check_events();
}

/// The variants that each row meets. The sources of a value take turns.
fn rows(variants: &[Variant]) -> BTreeMap<Row, Vec<&Variant>> {
    let mut rows: BTreeMap<Row, Vec<&Variant>> = BTreeMap::new();
    let starts =
        VALUES.iter().enumerate().flat_map(|(index, (value, _))| Life::all_of(value).iter().map(move |life| (index, *life)));

    for (shift, (value, life)) in starts.enumerate() {
        let (parts, sources) = VALUES[value];
        let key = life.given_to(parts);
        let is_richest = Life::all_of(parts).last() == Some(&life);
        let is_checked = |(index, variant): &(usize, &Variant)| {
            variant.applies_to(&key) && (index + shift).is_multiple_of(stride(variant, &key, is_richest))
        };
        for ((_, variant), source) in variants.iter().enumerate().filter(is_checked).zip(sources.iter().cycle()) {
            rows.entry(Row { value, life, source: *source }).or_default().push(variant);
        }
    }
    rows
}

/// One in this many cells of a kind is checked. Even in the small run, every change with every option for its expiry meets every
/// small value in its *richest* life, which has the most expiries. The strides are primes, so that they do not keep in step with
/// the options.
fn stride(variant: &Variant, key: &Key, is_richest: bool) -> usize {
    let is_large = key.is_large() || variant.request.contains("$LARGE");
    let needs_process = Interface::of(variant.request) == Interface::CommandLine;
    match (variant.has_other_option(), is_large) {
        (true, true) => sized(101, 11),
        (true, false) => sized(if needs_process { 37 } else { 17 }, 1),
        (false, true) => sized(7, 3),
        (false, false) if is_richest => 1,
        (false, false) => sized(7, 1),
    }
}

impl Row {
    /// Returns a line for each cell that is wrong.
    async fn check(&self, number: usize, variants: &[&Variant], store: &Store, redis: &mut Redis, s3: &S3) -> Vec<String> {
        let Row { value, life, source } = *self;
        let value = VALUES[value].0;
        let prefix = if source == Source::S3 { format!("{BUCKET}/row{number}-") } else { format!("row{number}-") };
        let keys = Vec::from_iter((0..variants.len()).map(|column| format!("{prefix}{column}")));

        let before = life.given_to(value);
        Batch { store, prefix: &prefix, keys: &keys, value, life }.write(source, redis, s3).await;
        assert_eq!(store.parts(&keys[0]).await, before, "from {source:?}");

        let mut failures = Vec::new();
        for (variant, key) in variants.iter().zip(&keys) {
            if let Err(failure) = check_cell(Attempt { store, variant, key, before: &before }, redis).await {
                failures.push(format!("{} on {before:?} from {source:?}: {failure}", Vec::from_iter(variant.words()).join(" ")));
            }
        }
        failures
    }
}

async fn check_cell(attempt: Attempt<'_>, redis: &mut Redis) -> Result<(), String> {
    let Attempt { store, variant, key, before } = attempt;
    let versions = store.settled_versions(key).await;
    let outcome = attempt.send(redis).await;

    let expected = variant.expected(before);
    let is_right = match (&expected, &outcome) {
        (Some(expected), Outcome::Done) => store.parts(key).await == *expected,
        (None, Outcome::Refused(_)) => store.settled_versions(key).await == versions,
        _ => false,
    };
    if is_right {
        return Ok(());
    }

    let expected = expected.map_or("a refusal".into(), |key| format!("{key:?}"));
    let outcome = match &outcome {
        Outcome::Done => "success",
        Outcome::Refused(message) | Outcome::Failed(message) => message.trim_end(),
    };
    Err(format!("expected {expected}, but found {:?} after {outcome}", store.parts(key).await))
}
