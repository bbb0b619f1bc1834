//! Registers on every recovery path. The property tests of checkpoints, compaction and unloading also replace registers.

use crate::consensus::{Batch, Delta, Heads, Register};
use crate::membership::paxos::Ballot;
use crate::message::journal_key::JournalKey;
use crate::message::{DatabaseId, SyncMode};
use crate::ring::PartitionId;
use crate::storage::checkpoint::{Part, checkpoint_path};
use crate::storage::testing::harness::{Harness, accepted, copy, manifest_of, open, options};
use crate::storage::{Record, Store, StoreOpenError, StoreOptions, check};
use crate::vclock::Actor;

const PARTITION: PartitionId = PartitionId(2);
/// A harness step that writes a value to `PARTITION`.
const PUT: (u8, u8, u16) = (3, 2, 2);

fn vote(harness: &mut Harness, register: &Register) {
    let position = harness.store.set_register(PARTITION, register.clone());
    harness.store.want_durable(position);
    harness.run_until_idle();
}

/// A register whose batch moves the head of a journal.
fn appended(round: u64) -> Register {
    let ballot = Ballot { round, actor: Actor(9) };
    let deltas = vec![Delta { key: JournalKey::Head.of(DatabaseId::default()), entry: "head".into() }];
    let batch = Batch { heads: Heads(deltas.clone()), ..Batch::default().followed_by(ballot, round, deltas) };

    let mut register = Register::BLANK;
    register.accept(ballot, batch).unwrap();
    register
}

fn with_sync_mode(sync: SyncMode) -> Harness {
    let mut harness = Harness::new(1);
    harness.store = Store::open(&harness.disk, &StoreOptions { sync, ..options(40) }).unwrap().0;
    harness
}

fn path_of(harness: &Harness, part: Part) -> String {
    checkpoint_path(manifest_of(&harness.disk).entries[&part].number)
}

#[test]
fn a_register_is_synced_on_request_and_survives_a_reset() {
    let (mut harness, register) = (with_sync_mode(SyncMode::Never), accepted(1, 10));
    let position = harness.store.set_register(PARTITION, register.clone());
    harness.run_until_idle();
    assert!(harness.store.durable() < position);
    assert_eq!([harness.store.set_register(PARTITION, register.clone()), harness.store.changed_at(PARTITION)], [position; 2]);
    harness.store.want_durable(position);
    harness.write();
    assert!(harness.store.durable() >= position);

    harness.store.reset_partition(PARTITION);
    harness.write();
    for store in [&harness.store, &open(&harness.disk, 2).0] {
        assert_eq!([store.register(PARTITION), store.register(PartitionId(1))], [&register, &Register::BLANK]);
        assert!(store.changed_at(PARTITION) <= store.durable());
    }
}

#[test]
fn the_spare_of_a_checkpoint_has_the_registers() {
    let mut harness = Harness::new(1);
    vote(&mut harness, &accepted(1, 10));
    harness.checkpoint();
    harness.disk.flip(&path_of(&harness, Part::Global), 100);
    assert!(harness.restart().has_images);
    assert_eq!(harness.store.register(PARTITION), &accepted(1, 10));
}

#[test]
fn quarantine_keeps_the_newest_appends_but_not_as_a_voter() {
    let mut harness = Harness::new(1);
    vote(&mut harness, &appended(1));
    harness.checkpoint();
    vote(&mut harness, &appended(2));
    vote(&mut harness, &appended(3));
    harness.corrupt_in_log(&appended(2).encode());
    harness.quarantine();

    let register = harness.store.register(PARTITION);
    assert_eq!(register.votes(), appended(3).votes());
    assert!(register.is_recovering());
}

#[test]
fn votes_neither_load_nor_rewrite_their_partition() {
    let mut harness = Harness::new(1);
    harness.step(PUT);
    harness.unload();
    harness.idle();
    let path = path_of(&harness, Part::Partition(PARTITION.0));
    (1..=20).for_each(|round| vote(&mut harness, &accepted(round, 100)));
    harness.checkpoint();
    assert!(!harness.store.is_loaded(PARTITION));
    assert_eq!(path_of(&harness, Part::Partition(PARTITION.0)), path);
    assert_eq!(harness.store.register(PARTITION), &accepted(20, 100));
}

#[test]
fn old_votes_are_reclaimed_and_the_newest_outlives_the_partitions_file() {
    let mut harness = Harness::new(1);
    harness.compact_from(5_000);
    harness.step(PUT);
    (1..=1_000).for_each(|round| vote(&mut harness, &accepted(round, 500)));
    harness.checkpoint();
    assert!(harness.disk.used() < 200_000, "{} bytes", harness.disk.used());
    harness.disk.flip(&path_of(&harness, Part::Partition(PARTITION.0)), 100);
    assert_eq!(harness.restart().lost_partitions, 1);
    assert_eq!(harness.store.register(PARTITION), &accepted(1_000, 500));
}

#[test]
fn a_large_batch_is_recovered_and_counts_as_memory_until_it_is_settled() {
    const BYTES: usize = 14 << 20;
    let (mut harness, mut register) = (Harness::new(1), accepted(1, BYTES));
    vote(&mut harness, &register);
    assert!(harness.restart().has_images);
    assert!(harness.store.register(PARTITION) == &register);
    harness.store.account_memory(0);
    assert!(harness.store.memory().held > BYTES);

    register.settle(register.promised().unwrap());
    harness.store.set_register(PARTITION, register);
    harness.store.account_memory(0);
    assert!(harness.store.memory().held < BYTES / 2);
}

#[test]
fn a_corrupt_last_vote_prevents_startup_until_quarantine_in_every_sync_mode() {
    for sync in [SyncMode::Always, SyncMode::Interval(50), SyncMode::Never] {
        let mut harness = with_sync_mode(sync);
        vote(&mut harness, &accepted(1, 10));
        harness.checkpoint();
        vote(&mut harness, &accepted(2, 10));
        vote(&mut harness, &accepted(3, 10));
        harness.corrupt_in_log(&accepted(3, 10).encode());
        assert!(matches!(Store::open(&copy(&harness.disk), &options(2)), Err(StoreOpenError::Log(_))), "{sync:?}");
        assert!(check(&harness.disk).unwrap().findings.iter().any(|finding| finding.prevents_start));
        harness.quarantine();
        assert_eq!((harness.store.register(PARTITION), harness.store.is_complete(PARTITION)), (&Register::BLANK, false));
    }
}

#[test]
fn a_corrupt_register_is_rewritten_from_memory_even_if_blank() {
    for register in [accepted(2, 10), Register::BLANK] {
        let mut harness = Harness::new(1);
        vote(&mut harness, &accepted(1, 10));
        let digest = harness.store.digest();
        vote(&mut harness, &register);
        assert_ne!(harness.store.digest(), digest);
        harness.corrupt_in_log(&register.encode());
        harness.scrub(2);
        assert!(harness.store.log_repaired_ranges());
        harness.write();
        assert!(!harness.restart().has_images);
        assert_eq!(harness.store.register(PARTITION), &register);
    }
}

#[test]
fn an_invalid_register_record_prevents_startup() {
    for (partition, encoded, expected) in [
        (PARTITION, vec![0xc1], "register cannot be decoded"),
        (PartitionId(u16::MAX), accepted(1, 10).encode(), "no partition 65535"),
    ] {
        let mut harness = Harness::new(1);
        harness.store.append(&Record::Register { partition, register: &encoded });
        harness.write();
        let error = Store::open(&harness.disk, &options(2)).map(drop).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
