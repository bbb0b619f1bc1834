//! A corrupt checkpoint file affects only its own partition, and partial recovery keeps only provable state.

use crate::message::SyncMode;
use crate::ring::PartitionId;
use crate::storage::checkpoint::{Part, checkpoint_path};
use crate::storage::testing::harness::{Harness, OTHER, THIRD, copy, manifest_of, open, state, with_checkpoint};
use crate::storage::testing::memory_disk::MemoryDisk;
use crate::storage::{LostRecord, OpenOptions, Store, StoreOptions};
use bytes::Bytes;

const PARTITIONS: u16 = 4;

/// A checkpointed store, and a copy of its disk without the obsolete start of the log. Each of the first three partitions has a key
/// newer than its checkpoint file.
fn with_truncated_log() -> (Harness, MemoryDisk) {
    let mut harness = with_checkpoint();
    // The identity records the newest segment at the last startup, which must exist.
    harness.restart();
    for partition in (0..PARTITIONS).map(PartitionId) {
        harness.store.reset_partition(partition);
        for other in [OTHER, THIRD] {
            harness.store.record_exchange(partition, Some((other, true)), &[OTHER, THIRD]);
        }
    }
    for number in 0..300u16 {
        harness.step(((number % 10) as u8, (number * 7 % 256) as u8, number));
        harness.work(2);
    }
    harness.run_until_idle();
    for key in 33..36u8 {
        harness.step((5, key, 3));
    }
    harness.write();
    let expected = state(&harness.store);
    let disk = copy(&harness.disk);
    for (path, _) in harness.disk.files("log/") {
        let trial = copy(&disk);
        trial.forget(&path);
        let options = StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log: OpenOptions::new(1_700_000_000_000, 900) };
        let opened = Store::open(&copy(&trial), &options).map(|(store, recovery)| (recovery, state(&store)));
        match opened {
            Ok((recovery, state)) if recovery.has_images && state == expected => disk.forget(&path),
            // This segment is still needed.
            _ if disk.files("log/").len() < harness.disk.files("log/").len() => break,
            Ok((recovery, state)) => panic!("{path} is needed: {recovery:?}\n{state}\n{expected}"),
            Err(error) => panic!("{path} is needed: {error}"),
        }
    }
    (harness, disk)
}

/// The path of a partition's checkpoint file.
fn checkpoint_path_of(disk: &MemoryDisk, partition: u16) -> String {
    checkpoint_path(manifest_of(disk).entries[&Part::Partition(partition)].number)
}

fn keys(store: &Store, partition: u16) -> Vec<(Vec<u8>, LostRecord)> {
    let (listed, _) = store.list(&[partition], &[], &[], 10_000);
    let lost = |key: &[u8]| store.lost_record(PartitionId(partition), key).expect("a listed key is live");
    listed.into_iter().map(|listed| (listed.key.clone(), lost(&listed.key))).collect()
}

#[test]
fn a_dropped_partition_stays_incomplete_although_its_old_checkpoint_file_is_corrupt() {
    let (mut harness, _) = Harness::open(with_truncated_log().1, 901);
    harness.store.reset_partition(PartitionId(1));
    harness.write();
    harness.disk.flip(&checkpoint_path_of(&harness.disk, 1), 300);
    assert!(harness.restart().has_images);
    harness.store.checkpoints_mut().expedite();
    harness.run_until_idle();
    harness.restart();
    assert!(!harness.store.is_complete(PartitionId(1)));
}

#[test]
fn a_corrupt_checkpoint_file_rebuilds_only_its_partition_from_the_remaining_log() {
    let (harness, disk) = with_truncated_log();
    let mut forgotten = 0;
    for (partition, is_missing) in (0..3).flat_map(|partition| [(partition, false), (partition, true)]) {
        let disk = copy(&disk);
        let path = checkpoint_path_of(&disk, partition);
        if is_missing {
            disk.forget(&path)
        } else {
            disk.flip(&path, 300)
        }
        let (store, recovery) = open(&disk, 901);
        assert_eq!((recovery.lost_partitions, recovery.has_images, recovery.is_checkpoint_hurt), (1, true, true));
        assert_eq!(disk.files("quarantine/").len(), usize::from(!is_missing), "the corrupt file is quarantined");
        assert_eq!(store.actor(), harness.store.actor());
        for other in (0..PARTITIONS).filter(|other| *other != partition) {
            assert_eq!(store.summary(PartitionId(other)), harness.store.summary(PartitionId(other)));
            assert_eq!(store.clock(PartitionId(other)), harness.store.clock(PartitionId(other)));
            assert!(store.is_complete(PartitionId(other)));
        }
        assert!(!store.is_complete(PartitionId(partition)));
        let (before, after) = (keys(&harness.store, partition), keys(&store, partition));
        assert!(!after.is_empty() && after.len() <= before.len(), "keys recovered: {} of {}", after.len(), before.len());
        forgotten += before.len() - after.len();
        for (key, lost) in &before {
            match after.iter().find(|(other, _)| other == key) {
                Some((_, left)) => assert_eq!(left.hash, lost.hash, "a recovered key has its latest state"),
                // A lost dot in the clock would mark a version as deleted that other owners still hold.
                None => assert!(lost.dot.is_none_or(|dot| !store.clock(PartitionId(partition)).contains(dot)), "{key:?}"),
            }
        }
    }
    assert!(forgotten > 0, "some keys existed only in the checkpoint");
}

#[test]
fn partial_recovery_survives_a_crash_at_each_stage() {
    let (_, disk) = with_truncated_log();
    disk.flip(&checkpoint_path_of(&disk, 1), 300);
    // Crash before anything is written: recovery repeats with the same result.
    let first = state(&open(&disk, 901).0);
    let (mut harness, recovery) = Harness::open(disk, 902);
    assert_eq!((recovery.lost_partitions, state(&harness.store) == first), (1, true));
    // Once written, the log holds the partition's full state, including later changes.
    harness.write();
    harness
        .store
        .merge_clock(PartitionId(1), &[crate::vclock::Dot { actor: crate::vclock::Actor(5), counter: 77 }].into_iter().collect());
    harness.step((2, 1, 5));
    harness.write();
    let (before_checkpoint, recovery) = open(&copy(&harness.disk), 903);
    assert_eq!((recovery.lost_partitions, state(&before_checkpoint) == state(&harness.store)), (0, true));
    // A new checkpoint file follows soon.
    harness.run_until_idle();
    let (with_checkpoint, recovery) = open(&copy(&harness.disk), 904);
    assert_eq!(
        (recovery.is_checkpoint_hurt, recovery.has_images, state(&with_checkpoint) == state(&harness.store)),
        (false, true, true)
    );
}

#[test]
fn two_corrupt_partition_files_lose_two_partitions_but_no_metadata() {
    let (harness, disk) = with_truncated_log();
    let global = checkpoint_path(manifest_of(&disk).entries[&Part::Global].number);
    disk.flip(&checkpoint_path_of(&disk, 0), 300);
    disk.flip(&checkpoint_path_of(&disk, 2), 300);
    disk.flip(&global, 100);
    disk.flip("checkpoint/MANIFEST.1", 70);
    let (store, recovery) = open(&disk, 901);
    assert_eq!((recovery.lost_partitions, store.membership() == harness.store.membership()), (2, true));
    assert_eq!(store.fences().count(), harness.store.fences().count());
    let (key, _) = keys(&harness.store, 1).remove(0);
    assert!(store.lost_record(PartitionId(1), &Bytes::from(key)).is_some());
}
