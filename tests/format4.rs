//! Pins storage format 4. tests/fixtures/format-4/README.md describes the fixture.

use crate::harness::fixture::{Driver, Fixture, ME, WALL_MS, entry, initial_ring, key, log_options};
use henge::unstable::ring::PartitionId;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{DedupEntry, StoreBounds, check, replace};
use henge::unstable::vclock::{Dot, DotSet, Entry, ExpiresAt, Generation, Kind, Path, Selection, Version, pack};
use std::ops::Range;

const FIXTURE: Fixture = Fixture { format: 4, name: "peer", write: write_directory, assert: assert_directory };
const PARTITION: PartitionId = PartitionId(0);
/// Superseded by a delta, and never seen.
const UNSEEN: u64 = 999;

fn dot(number: u64) -> Dot {
    entry(number).live()[0].dot
}

fn fields(numbers: Range<u64>) -> Vec<Version> {
    let field = |number: u64| Version {
        path: Path::parse(&format!("field{number:03}")).unwrap(),
        kind: Kind::Scalar,
        expires_at: if number == 41 { ExpiresAt::at(WALL_MS + 1_000) } else { ExpiresAt::NEVER },
        ..entry(number).live()[0].clone()
    };
    numbers.map(field).collect()
}

fn dedup_entry() -> DedupEntry {
    DedupEntry { session: 5, number: 6, digest: 7, wall_ms: WALL_MS, first: dot(41), count: 1, covered: DotSet::new() }
}

fn patch(driver: &mut Driver, name: u64, added: Range<u64>, removed: &[u64], dedup_entry: Option<&DedupEntry>) {
    let patch = pack(&Entry::new(fields(added), removed.iter().copied().map(dot).collect()));
    driver.with_reads(|store| store.apply_patch(PARTITION, (&key(name), &Selection::default()), &patch, dedup_entry, 0));
}

fn write_directory(disk: FileDisk) {
    replace(&disk, &log_options(1), (ME, Generation(1)), &initial_ring()).unwrap();
    let mut driver = Driver::open(disk, 2);
    patch(&mut driver, 0, 0..40, &[], None);
    driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
    driver.idle_for_a_minute();
    assert_eq!(driver.store.checkpoint_lag(), 0);

    driver.store.set_bounds(StoreBounds::default());
    patch(&mut driver, 0, 40..41, &[0], None);
    patch(&mut driver, 0, 41..42, &[1, UNSEEN], Some(&dedup_entry()));
    patch(&mut driver, 1, 100..140, &[], None);
    patch(&mut driver, 1, 140..142, &[], None);
    patch(&mut driver, 1, 0..0, &[100, 141], None);
    driver.idle_for_a_minute();
    assert_eq!(driver.store.work().deltas, 4);
}

fn assert_directory(disk: FileDisk) {
    let report = check(&disk).unwrap();
    assert_eq!(report.findings, []);
    assert!(report.holds.is_some_and(|holds| holds.keys == 2 && holds.has_images));

    let mut driver = Driver::open(disk, 3);
    let [first, second] = [0, 1].map(|name| driver.with_reads(|store| store.read(PARTITION, &key(name))).0);
    assert_eq!((first.live(), second.live()), (&fields(2..42)[..], &fields(101..141)[..]));
    assert!(first.context().dots().eq([dot(UNSEEN)]));
    assert!(driver.store.clock(PARTITION).dots().eq((0..42).chain(100..142).map(dot)));
    assert_eq!(driver.store.next_expiry(), Some(WALL_MS + 1_000));
    assert!(matches!(&driver.store.take_dedup_entries()[..], [DedupEntry { session: 5, number: 6, digest: 7, .. }]));
}

#[tokio::test]
async fn the_fixture_opens_with_its_deltas_applied() {
    FIXTURE.verify().await;
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    FIXTURE.generate().await;
}
