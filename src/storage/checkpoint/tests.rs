//! Tests that recovery from a checkpoint equals a full replay, and that corrupt checkpoint files are rejected.

use super::manifest::Part;
use super::{CHECKPOINT_DIR, HEADER_BYTES};
use crate::long::sized;
use crate::message::SyncMode;
use crate::ring::PartitionId;
use crate::storage::codec::recompute_checksum;
use crate::storage::log::frame;
use crate::storage::log::segment::TMP_DIR;
use crate::storage::testing::harness::{Harness, WALL_MS, check_property, copy, manifest_of, open, state, steps, with_checkpoint};
use crate::storage::testing::memory_disk::MemoryDisk;
use crate::storage::{
    DiskJob, OpenError, OpenOptions, RecoverySummary, Store, StoreOpenError, StoreOptions, execute, store_refusal,
};
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;

fn without_checkpoint(disk: &MemoryDisk) -> MemoryDisk {
    let mut files = disk.clone_files();
    files.retain(|path, _| !path.starts_with(CHECKPOINT_DIR));
    let copy = MemoryDisk::default();
    copy.restore(&files);
    copy
}

#[test]
fn checkpoint_recovery_matches_full_replay_and_live_state() {
    let (startups, short, file_count) = (Cell::new(0), Cell::new(0), Cell::new(0));
    check_property(60, &vec(steps(120), 1..5), |runs| {
        let mut harness = Harness::new(1);
        for (number, run) in runs.iter().enumerate() {
            run.iter().for_each(|step| harness.step(*step));
            // Every other run crashes with work in flight.
            if number % 2 == 0 {
                harness.run_until_idle();
                let live = state(&harness.store);
                prop_assert_eq!(&state(&open(&copy(&harness.disk), 900).0), &live);
            }
            let (with, recovery) = open(&copy(&harness.disk), 900);
            let (without, all) = open(&without_checkpoint(&harness.disk), 900);
            prop_assert_eq!(state(&with), state(&without));
            prop_assert_eq!(with.appended(), without.appended());
            startups.set(startups.get() + 1);
            short.set(short.get() + u32::from(recovery.records < all.records));
            file_count.set(file_count.get() + harness.disk.files(CHECKPOINT_DIR).len());
            harness.restart();
        }
        Ok(())
    });
    assert!(short.get() * 3 > startups.get(), "{} startups, of which only {} skipped part of the log", startups.get(), short.get());
    assert!(file_count.get() > 0);
}

#[test]
fn obsolete_checkpoint_files_are_reused() {
    let mut harness = with_checkpoint();
    let files = |harness: &Harness| harness.disk.files(CHECKPOINT_DIR).len() + harness.disk.files(TMP_DIR).len();
    let (mut file_count, mut new, before) = (0, 0, files(&harness));
    for number in 0..400u16 {
        harness.step(((number % 6) as u8, (number * 7 % 256) as u8, number));
        for _ in 0..12 {
            harness.ms += 1_000;
            let job = harness.store.take_log_write(harness.ms).or_else(|| harness.store.take_background_job(harness.ms, 0));
            let Some(job) = job else { break };
            if let DiskJob::StoreImage(file) = &job {
                file_count += 1;
                new += u32::from(file.over.is_none());
            }
            harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
        }
    }
    assert!(file_count > 10 && new == 0, "{new} of {file_count} checkpoint files were not recycled");
    assert_eq!(files(&harness), before);
}

#[test]
fn replay_length_is_independent_of_total_writes() {
    let mut harness = Harness::new(3);
    let mut read = Vec::new();
    for round in 0..12u16 {
        for number in 0..150u16 {
            harness.step(((number % 4) as u8, (number % 256) as u8, number + round));
            harness.work(2);
        }
        harness.run_until_idle();
        read.push(harness.restart().records);
    }
    let all = open(&without_checkpoint(&harness.disk), 900).1.records;
    let max = read[3..].iter().max().copied().unwrap_or_default();
    assert!(max * 4 < all, "of {all} records up to {max} are read: {read:?}");
}

/// How startup handles corruption of a checkpoint file.
#[derive(PartialEq, Debug)]
enum Remedy {
    /// Startup uses the second copy.
    SecondCopy,
    /// Startup does not notice: the file is a spare or is never read.
    Unnoticed,
    /// Startup replays the whole WAL.
    WholeLog,
}

fn remedy_for(disk: &MemoryDisk, path: &str) -> Remedy {
    let global = manifest_of(disk).entries[&Part::Global].number;
    match path {
        path if path.ends_with(".spare") || path.starts_with("tmp/") => Remedy::Unnoticed,
        path if path.contains("MANIFEST") || path == super::manifest::checkpoint_path(global) => Remedy::SecondCopy,
        _ => Remedy::WholeLog,
    }
}

#[test]
fn checkpoint_bit_flips_are_detected_and_recovered_from() {
    let harness = with_checkpoint();
    let expected = state(&harness.store);
    let (short, all) = (open(&copy(&harness.disk), 900).1.records, open(&without_checkpoint(&harness.disk), 900).1.records);
    assert!(short < all);
    let dense_stride = sized(23, 5);
    let sparse_stride = sized(1_249, 311);
    let mut flips = 0;
    for (path, bytes) in harness.disk.files(CHECKPOINT_DIR) {
        let remedy = remedy_for(&harness.disk, &path);
        // Sample densely at both ends of the file and sparsely in between.
        let ends = |bit: usize| bit < 8 * (HEADER_BYTES + 24) || bit + 8 * 24 > 8 * bytes.len();
        for bit in (0..bytes.len() * 8).filter(|bit| ends(*bit) && bit % dense_stride == 0 || bit % sparse_stride == 0) {
            let disk = copy(&harness.disk);
            let mut corrupted = bytes.clone();
            corrupted[bit / 8] ^= 1 << (bit % 8);
            disk.put(&path, corrupted.clone());
            let (store, recovery) = open(&disk, 900);
            assert_eq!(recovery.is_checkpoint_hurt, remedy != Remedy::Unnoticed, "{path}, bit {bit}");
            assert_eq!(
                recovery.records,
                if remedy == Remedy::WholeLog { all } else { short },
                "{path}, bit {bit}: the corruption went undetected"
            );
            if flips % 50 == 0 {
                // The spare copy omits the dedup table.
                let is_global = remedy == Remedy::SecondCopy && !path.contains("MANIFEST");
                assert!(is_global || state(&store) == expected, "{path}, bit {bit}");
                assert_eq!(store.digest(), harness.store.digest());
            }
            if remedy != Remedy::Unnoticed {
                assert_eq!(disk.files("quarantine/").into_iter().map(|(_, kept)| kept).collect::<Vec<_>>(), [corrupted], "{path}");
                // The store-wide tables are rewritten only once the store is running.
                let is_rewritten = !path.ends_with(".img") || remedy == Remedy::WholeLog;
                assert_eq!(open(&disk, 901).1.is_checkpoint_hurt, !is_rewritten, "second startup: {path}, bit {bit}");
            }
            flips += 1;
        }
    }
    assert!(flips > sized(200, 900), "{flips}");
}

/// Opens a copy of the disk with `--quarantine`, after corrupting the WAL's membership record.
fn open_without_membership(
    disk: &MemoryDisk,
    change: impl FnOnce(&MemoryDisk),
) -> Result<(Store, RecoverySummary), StoreOpenError> {
    let copy = copy(disk);
    let log = copy.files("log/");
    let (path, bytes) = &log[0];
    let needle = b"sixteen byte key";
    let at = bytes.windows(needle.len()).position(|window| window == needle).expect("the membership record contains the secret");
    copy.flip(path, at);
    change(&copy);
    let log = OpenOptions {
        segment_bytes_min: 8 << 10,
        segment_bytes_max: 16 << 10,
        quarantine: true,
        ..OpenOptions::new(WALL_MS + 5_000_000, 901)
    };
    Store::open(&copy, &StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log })
}

#[test]
fn wal_rebuild_recovers_membership_from_the_checkpoint() {
    let harness = with_checkpoint();
    let refuse = |disk: &MemoryDisk| store_refusal(disk, "it is an old copy").expect("the write succeeds");
    let (store, _) = open_without_membership(&harness.disk, refuse).expect("the checkpoint has the membership");
    assert_eq!((store.keys(), store.has_partition(PartitionId(0))), (0, true));
    assert!(!store.is_complete(PartitionId(0)) && store.actor() != harness.store.actor());
    let lost = open_without_membership(&harness.disk, |disk| {
        refuse(disk);
        disk.forget(CHECKPOINT_DIR);
    });
    assert!(matches!(lost, Err(StoreOpenError::Log(OpenError::MembersLost(_)))), "no copy of the membership remains");
}

#[test]
fn missing_truncated_or_swapped_files_are_rejected() {
    let harness = with_checkpoint();
    let (short, all) = (open(&copy(&harness.disk), 900).1.records, open(&without_checkpoint(&harness.disk), 900).1.records);
    let files = harness.disk.files(CHECKPOINT_DIR);
    for (at, (path, bytes)) in files.iter().enumerate() {
        let other = &files[(at + 2) % files.len()].1;
        for corrupted in [None, Some(bytes[..bytes.len() - 8].to_vec()), Some([&bytes[..], &[0; 8]].concat()), Some(other.clone())]
        {
            let mut left = harness.disk.clone_files();
            match corrupted {
                Some(corrupted) => drop(left.insert(path.clone(), corrupted)),
                None => drop(left.remove(path)),
            }
            let disk = MemoryDisk::default();
            disk.restore(&left);
            let (store, recovery) = open(&disk, 900);
            assert_eq!(store.digest(), harness.store.digest(), "{path}");
            let kept = disk.files(CHECKPOINT_DIR);
            if remedy_for(&harness.disk, path) == Remedy::WholeLog {
                assert_eq!((recovery.records, kept.len()), (all, 0), "{path}: a rejected checkpoint is removed");
            } else {
                assert_eq!(recovery.records, short, "{path}");
                assert!(manifest_of(&disk) == manifest_of(&harness.disk), "both manifest copies are restored");
            }
        }
    }
}

#[test]
fn newer_format_version_is_rejected_with_the_file_name() {
    let harness = with_checkpoint();
    for (path, bytes) in harness.disk.clone_files() {
        // Byte ranges of the headers. The version follows the magic, and the checksum comes last.
        let headers: &[(usize, usize)] = match &path {
            path if path.starts_with("NODE") => &[(0, 128)],
            path if path.starts_with("log/") => &[(0, 64), (2_048, 2_112)],
            path if remedy_for(&harness.disk, path) == Remedy::Unnoticed => continue,
            _ => &[(0, HEADER_BYTES)],
        };
        let disk = copy(&harness.disk);
        let mut newer = bytes.clone();
        for (begin, end) in headers {
            newer[begin + 8] = 10;
            recompute_checksum(&mut newer[*begin..*end]);
        }
        disk.put(&path, newer);
        let before = disk.clone_files();
        let log = OpenOptions::new(WALL_MS, 900);
        let refused = Store::open(&disk, &StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log }).expect_err("refused");
        let message = refused.to_string();
        assert!(message.contains(&path) && message.contains("format version 10") && message.contains("newer henge"), "{message}");
        // Only the generation number and temporary files may change.
        let may_change = |path: &str| path.starts_with("NODE") || path.starts_with("tmp/");
        let is_kept = |(path, bytes): (&String, &Vec<u8>)| may_change(path) || disk.clone_files().get(path) == Some(bytes);
        assert!(before.iter().all(is_kept), "nothing is changed");
    }
}

#[test]
fn wal_ending_before_the_manifest_lsn_is_corruption() {
    let harness = with_checkpoint();
    let mut files = harness.disk.clone_files();
    // Zero the last two used segments, leaving no evidence in the WAL that they were ever written.
    let begun = |bytes: &Vec<u8>| bytes[4_096..].iter().any(|byte| *byte != 0);
    let used: Vec<String> =
        files.iter().filter(|(path, bytes)| path.starts_with("log/") && begun(bytes)).map(|(path, _)| path.clone()).collect();
    for path in &used[used.len() - 2..] {
        files.get_mut(path).expect("it exists")[4_096..].fill(0);
    }
    let disk = MemoryDisk::default();
    disk.restore(&files);
    let log = OpenOptions::new(WALL_MS, 900);
    let options = StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log };
    let manifest = manifest_of(&disk);
    let end = open(&without_checkpoint(&disk), 900).0.appended();
    assert!(end < manifest.proven(), "the log must end before the manifest's LSN: {end:?} {:?}", manifest.proven());
    let refused = Store::open(&disk, &options).expect_err("startup fails").to_string();
    assert!(refused.contains("the checkpoint was made when the log was durable"), "{refused}");
}

/// Recomputes the header and block checksums.
fn recompute_block_checksums(bytes: &mut [u8]) {
    recompute_checksum(&mut bytes[..HEADER_BYTES]);
    let salt = u64::from_le_bytes(bytes[24..32].try_into().expect("eight bytes"));
    let (mut at, mut number) = (HEADER_BYTES, 0);
    while let Some(Ok(size)) = bytes[at..].first_chunk::<8>().map(|head| frame::size(head, (bytes.len() - at) as u64)) {
        number += 1;
        frame::stamp(&mut bytes[at..at + size], salt, at as u64, crate::message::Lsn(number));
        at += size;
    }
}

#[test]
fn malformed_checkpoint_with_valid_checksums_never_panics() {
    let harness = with_checkpoint();
    let manifest = manifest_of(&harness.disk);
    let file_count: Vec<_> = manifest.entries.iter().filter(|(_, entry)| entry.number > 0).collect();
    assert!(file_count.iter().any(|(part, _)| **part == Part::Global) && file_count.len() > 3);
    let (refused, accepted) = (Cell::new(0), Cell::new(0));
    let all = open(&without_checkpoint(&harness.disk), 900).1.records;
    check_property(
        400,
        &(any::<prop::sample::Index>(), vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)),
        |(file, changes)| {
            let number = file_count[file.index(file_count.len())].1.number;
            let path = super::manifest::checkpoint_path(number);
            let mut bytes = harness.disk.files(&path).remove(0).1;
            for (at, with) in changes {
                let at = HEADER_BYTES + at.index(bytes.len() - HEADER_BYTES);
                bytes[at] ^= with;
            }
            recompute_block_checksums(&mut bytes);
            let disk = copy(&harness.disk);
            disk.put(&path, bytes);
            let log = OpenOptions::new(WALL_MS, 900);
            if let Ok((store, recovery)) = Store::open(&disk, &StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log }) {
                let count = if recovery.records == all { &refused } else { &accepted };
                count.set(count.get() + 1);
                store.index().partitions().iter().for_each(|partition| {
                    partition.trie().check().expect("an accepted trie is valid");
                    assert_eq!(partition.trie().scan(&[], None).count() as u64, partition.trie().len());
                });
            }
            Ok(())
        },
    );
    assert!(refused.get() > 50 && accepted.get() > 50, "{} {}", refused.get(), accepted.get());
}
