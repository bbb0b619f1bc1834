//! Pins storage format 3. tests/fixtures/format-3/README.md describes the fixture.

use crate::harness::fixture::{Driver, Fixture, ME, entry, initial_ring, key, log_options};
use bytes::Bytes;
use henge::message::ObjectId;
use henge::unstable::consensus::{Batch, Delta, Register};
use henge::unstable::membership::paxos::Ballot;
use henge::unstable::message::Manifest;
use henge::unstable::object::Record;
use henge::unstable::ring::{PartitionId, partition_of};
use henge::unstable::server::file_disk::FileDisk;
use henge::unstable::storage::{StoreBounds, check, replace};
use henge::unstable::vclock::{Actor, DotSet, Entry, Generation, Kind, Version, pack};

const FIXTURE: Fixture = Fixture { format: 3, name: "peer", write: write_directory, assert: assert_directory };
const KEYS: u64 = 10;
const KEPT: PartitionId = PartitionId(0);
const FILM: &[u8] = b"film.txt";
const FILM_DATA: &[u8] = b"five chunks in three stripes";

/// A register whose batch follows one of another proposer.
fn unsettled(round: u64) -> Register {
    let ballot = Ballot { round, actor: Actor(22) };
    let earlier = Batch::default().followed_by(Ballot { round: 1, actor: Actor(23) }, 1, Vec::new());
    let deltas = [round, round + 1].map(|number| Delta { key: key(number), entry: pack(&entry(number)) });
    let mut register = Register::BLANK;
    register.accept(ballot, earlier.followed_by(ballot, 1_000 + round, deltas.into())).unwrap();
    register
}

fn settled(round: u64) -> Register {
    let mut register = unsettled(round);
    register.settle(register.promised().unwrap());
    register
}

fn recovering(mut register: Register) -> Register {
    register.set_recovering(true);
    register
}

fn manifest() -> Manifest {
    let id = ObjectId::new(FILM, 0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
    let fields = (id, FILM_DATA.len(), 6, 2, twox_hash::XxHash3_64::oneshot(FILM_DATA), "text/plain");
    Manifest::decode(&rmp_serde::to_vec(&fields).unwrap()).unwrap()
}

/// The record, manifest and chunks of a published object.
fn object() -> Vec<(Bytes, Entry)> {
    let manifest = manifest();
    let mut values = vec![
        (manifest.id.record_key(), Kind::Bytes, Record::Published(FILM.into()).encode()),
        (FILM.into(), Kind::Typed, manifest.to_typed().as_packed().clone()),
    ];
    let chunks = FILM_DATA.chunks(manifest.chunk_bytes as usize).zip((0..).step_by(manifest.chunk_bytes as usize));
    values.extend(chunks.map(|(chunk, offset)| (manifest.chunk_key(offset), Kind::Bytes, chunk.into())));
    let to_entry = |((key, kind, value), number)| {
        (key, Entry::new([Version { kind, value, ..entry(number).live()[0].clone() }], DotSet::new()))
    };
    values.into_iter().zip(100..).map(to_entry).collect()
}

fn write_directory(disk: FileDisk) {
    replace(&disk, &log_options(1), (ME, Generation(1)), &initial_ring()).unwrap();
    let mut driver = Driver::open(disk, 2);
    for number in 0..KEYS {
        driver.store.apply(KEPT, &key(number), &pack(&entry(number)), None).unwrap();
    }
    driver.store.record_exchange(KEPT, None, &[]);
    for (partition, register) in [(0, settled(2)), (1, unsettled(20)), (2, unsettled(30))] {
        driver.store.set_register(PartitionId(partition), register);
    }
    driver.store.set_bounds(StoreBounds { checkpoint_bytes_min: 1, ..StoreBounds::default() });
    driver.idle_for_a_minute();
    assert_eq!(driver.store.checkpoint_lag(), 0);

    driver.store.set_register(PartitionId(2), settled(30));
    driver.store.set_register(PartitionId(3), recovering(unsettled(40)));
    driver.store.reset_partition(PartitionId(1));
    for (key, entry) in object() {
        driver.store.apply(partition_of(&key, 4), &key, &pack(&entry), None).unwrap();
    }
    driver.write_log();
}

fn assert_directory(disk: FileDisk) {
    let report = check(&disk).unwrap();
    assert_eq!(report.findings, []);
    assert!(matches!(&report.notes[..], [note] if note.starts_with("partitions with unsettled transactions: 2.")), "{report:?}");
    let holds = report.holds.unwrap();
    assert_eq!((holds.keys, holds.has_images), (KEYS + 1, true));

    let mut driver = Driver::open(disk, 3);
    assert!(driver.store.checkpoint_lag() > 0);
    let registers = [0, 1, 2, 3].map(|partition| driver.store.register(PartitionId(partition)).clone());
    assert_eq!(registers, [settled(2), unsettled(20), settled(30), recovering(unsettled(40))]);
    assert_eq!(registers.map(|register| register.unsettled().len()), [0, 2, 0, 2]);
    for number in 0..KEYS {
        assert_eq!(driver.with_reads(|store| store.read(KEPT, &key(number))).0.live(), entry(number).live());
    }
    let mut read = |key: &[u8]| driver.with_reads(|store| store.read(partition_of(key, 4), key)).0;
    for (key, entry) in object() {
        assert_eq!(read(&key).live(), entry.live(), "{key:?}");
    }
    assert_eq!(Manifest::stored_in(&read(FILM).live()[0]), Some(manifest()));
    assert_eq!(Record::decode(&read(&manifest().id.record_key()).live()[0].value), Some(Record::Published(FILM.into())));
}

#[tokio::test]
async fn the_fixture_opens_with_its_registers_and_its_object() {
    FIXTURE.verify().await;
}

#[tokio::test]
#[ignore = "overwrites the fixture"]
async fn generate_fixture() {
    FIXTURE.generate().await;
}
