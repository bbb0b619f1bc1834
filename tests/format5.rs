//! Pins storage format 5. tests/fixtures/format-5/README.md describes the fixture.

use crate::harness::fixture::{Driver, Fixture, ME, WALL_MS, entry, initial_ring, key, log_options};
use henge::message::MemberId;
use henge::unstable::ring::PartitionId;
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoreBounds, check, replace};
use henge::unstable::vclock::{Entry, Generation, Kind, Path, Version, pack};
use std::ops::Range;

const FIXTURE: Fixture = Fixture { format: 5, name: "peer", write: write_directory, assert: assert_directory };
const PARTITION: PartitionId = PartitionId(0);
const TARGETS: [MemberId; 2] = [MemberId(2), MemberId(3)];

fn change(added: Range<u64>, removed: Range<u64>) -> Entry {
    let field = |number: u64| Version {
        path: Path::parse(&format!("field{number:03}")).unwrap(),
        kind: Kind::Scalar,
        ..entry(number).live()[0].clone()
    };
    Entry::new(Vec::from_iter(added.map(field)), removed.map(|number| field(number).dot).collect())
}

/// Returns the number of bytes logged.
fn patch(driver: &mut Driver, change: &Entry, target: MemberId) -> u64 {
    let before = driver.store.work().log_bytes;
    driver.with_reads(|store| store.patch_hint(PARTITION, &key(0), &pack(change), &[target], WALL_MS));
    driver.store.work().log_bytes - before
}

fn write_directory(disk: FileDisk) {
    replace(&disk, &log_options(1), (ME, Generation(1)), &initial_ring()).unwrap();
    let mut driver = Driver::open(disk, 2);
    patch(&mut driver, &change(0..40, 0..0), TARGETS[0]);
    assert!(patch(&mut driver, &change(40..41, 0..1), TARGETS[0]) < 1_000);
    driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
    driver.idle_for_a_minute();
    assert_eq!(driver.store.checkpoint_lag(), 0);

    driver.store.set_bounds(StoreBounds::default());
    assert!(patch(&mut driver, &change(41..42, 1..2), TARGETS[1]) < 1_000);
    driver.idle_for_a_minute();
}

fn assert_directory(disk: FileDisk) {
    let report = check(&disk).unwrap();
    assert_eq!(report.findings, []);
    assert!(report.holds.is_some_and(|holds| holds.hints == 1 && holds.has_images));

    let mut driver = Driver::open(disk, 3);
    assert_eq!(driver.with_reads(|store| store.read_hint(PARTITION, &key(0))).unwrap().0, change(2..42, 0..2));
    assert_eq!(driver.store.targets_of_hint(PARTITION, &key(0)), TARGETS);
}

#[tokio::test]
async fn the_fixture_opens_with_the_deltas_of_its_hint() {
    FIXTURE.verify().await;
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    FIXTURE.generate().await;
}
