//! Tests that recovery from a checkpoint equals a full replay, and that corrupt checkpoint files are rejected.

use super::manifest::Part;
use super::{CHECKPOINT_DIR, HEADER_BYTES};
use crate::message::SyncMode;
use crate::ring::PartitionId;
use crate::storage::codec::mend_checksum;
use crate::storage::log::frame;
use crate::storage::log::segment::TMP_DIR;
use crate::storage::testing::harness::{Harness, WALL_MS, check_property, copy, manifest_of, open, state, steps, with_checkpoint};
use crate::storage::testing::memory_disk::MemoryDisk;
use crate::storage::{DiskJob, Found, OpenError, OpenOptions, Store, StoreOpenError, StoreOptions, execute, store_refusal};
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
    let (starts, short, images) = (Cell::new(0), Cell::new(0), Cell::new(0));
    check_property(60, &vec(steps(120), 1..5), |lives| {
        let mut harness = Harness::new(1);
        for (number, life) in lives.iter().enumerate() {
            life.iter().for_each(|step| harness.step(*step));
            // Every other run crashes with work in flight.
            if number % 2 == 0 {
                harness.settle();
                let live = state(&harness.store);
                prop_assert_eq!(&state(&open(&copy(&harness.disk), 900).0), &live);
            }
            let (with, found) = open(&copy(&harness.disk), 900);
            let (without, all) = open(&without_checkpoint(&harness.disk), 900);
            prop_assert_eq!(state(&with), state(&without));
            prop_assert_eq!(with.appended(), without.appended());
            starts.set(starts.get() + 1);
            short.set(short.get() + u32::from(found.records < all.records));
            images.set(images.get() + harness.disk.files(CHECKPOINT_DIR).len());
            harness.restart();
        }
        Ok(())
    });
    assert!(short.get() * 3 > starts.get(), "of {} starts {} read less than all of the log", starts.get(), short.get());
    assert!(images.get() > 0);
}

#[test]
fn obsolete_checkpoint_files_are_reused() {
    let mut harness = with_checkpoint();
    let files = |harness: &Harness| harness.disk.files(CHECKPOINT_DIR).len() + harness.disk.files(TMP_DIR).len();
    let (mut images, mut new, before) = (0, 0, files(&harness));
    for number in 0..400u16 {
        harness.step(((number % 6) as u8, (number * 7 % 256) as u8, number));
        for _ in 0..12 {
            harness.ms += 1_000;
            let job = harness.store.take_log_write(harness.ms).or_else(|| harness.store.take_background_job(harness.ms, 0));
            let Some(job) = job else { break };
            if let DiskJob::StoreImage(image) = &job {
                images += 1;
                new += u32::from(image.over.is_none());
            }
            harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
        }
    }
    assert!(images > 10 && new == 0, "{new} of {images} images are new files");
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
        harness.settle();
        read.push(harness.restart().records);
    }
    let all = open(&without_checkpoint(&harness.disk), 900).1.records;
    let most = read[3..].iter().max().copied().unwrap_or_default();
    assert!(most * 4 < all, "of {all} records up to {most} are read: {read:?}");
}

/// How startup handles corruption of a checkpoint file.
#[derive(PartialEq, Debug)]
enum Remedy {
    /// It uses the second copy.
    Twofold,
    /// It does not notice: the file is a spare or is never read.
    Unread,
    /// It replays the whole WAL.
    WholeLog,
}

fn remedy_for(disk: &MemoryDisk, path: &str) -> Remedy {
    let tables = manifest_of(disk).images[&Part::Tables].number;
    match path {
        path if path.ends_with(".spare") || path.starts_with("tmp/") => Remedy::Unread,
        path if path.contains("MANIFEST") || path == super::manifest::image_path(tables) => Remedy::Twofold,
        _ => Remedy::WholeLog,
    }
}

#[test]
fn checkpoint_bit_flips_are_detected_and_recovered_from() {
    let harness = with_checkpoint();
    let expected = state(&harness.store);
    let (short, all) = (open(&copy(&harness.disk), 900).1.records, open(&without_checkpoint(&harness.disk), 900).1.records);
    assert!(short < all);
    let mut flips = 0;
    for (path, bytes) in harness.disk.files(CHECKPOINT_DIR) {
        let remedy = remedy_for(&harness.disk, &path);
        // Sample densely at both ends of the file and sparsely in between.
        let ends = |bit: usize| bit < 8 * (HEADER_BYTES + 24) || bit + 8 * 24 > 8 * bytes.len();
        for bit in (0..bytes.len() * 8).filter(|bit| ends(*bit) && bit % 5 == 0 || bit % 311 == 0) {
            let disk = copy(&harness.disk);
            let mut hurt = bytes.clone();
            hurt[bit / 8] ^= 1 << (bit % 8);
            disk.put(&path, hurt.clone());
            let (store, found) = open(&disk, 900);
            assert_eq!(found.is_checkpoint_hurt, remedy != Remedy::Unread, "{path}, bit {bit}");
            assert_eq!(found.records, if remedy == Remedy::WholeLog { all } else { short }, "{path}, bit {bit}: it was believed");
            if flips % 50 == 0 {
                // The spare copy omits the dedup table.
                let is_of_tables = remedy == Remedy::Twofold && !path.contains("MANIFEST");
                assert!(is_of_tables || state(&store) == expected, "{path}, bit {bit}");
                assert_eq!(store.digest(), harness.store.digest());
            }
            if remedy != Remedy::Unread {
                assert_eq!(disk.files("quarantine/").into_iter().map(|(_, kept)| kept).collect::<Vec<_>>(), [hurt], "{path}");
                // The store-wide tables are rewritten only once the store is running.
                let is_anew = !path.ends_with(".img") || remedy == Remedy::WholeLog;
                assert_eq!(open(&disk, 901).1.is_checkpoint_hurt, !is_anew, "the next start: {path}, bit {bit}");
            }
            flips += 1;
        }
    }
    assert!(flips > 900, "{flips}");
}

/// Opens a copy of the disk with `--quarantine`, after corrupting the WAL's membership record.
fn opened_without_the_list(disk: &MemoryDisk, change: impl FnOnce(&MemoryDisk)) -> Result<(Store, Found), StoreOpenError> {
    let copy = copy(disk);
    let log = copy.files("log/");
    let (path, bytes) = &log[0];
    let needle = b"sixteen byte key";
    let at = bytes.windows(needle.len()).position(|window| window == needle).expect("the list of members begins with it");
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
    let refuse = |disk: &MemoryDisk| store_refusal(disk, "it is an old copy").expect("it is stored");
    let (store, _) = opened_without_the_list(&harness.disk, refuse).expect("the checkpoint knows the list");
    assert_eq!((store.keys(), store.has_partition(PartitionId(0))), (0, true));
    assert!(!store.is_complete(PartitionId(0)) && store.actor() != harness.store.actor());
    let lost = opened_without_the_list(&harness.disk, |disk| {
        refuse(disk);
        disk.forget(CHECKPOINT_DIR);
    });
    assert!(matches!(lost, Err(StoreOpenError::Log(OpenError::MembersLost(_)))), "nobody knows it");
}

#[test]
fn missing_truncated_or_swapped_files_are_rejected() {
    let harness = with_checkpoint();
    let (short, all) = (open(&copy(&harness.disk), 900).1.records, open(&without_checkpoint(&harness.disk), 900).1.records);
    let files = harness.disk.files(CHECKPOINT_DIR);
    for (at, (path, bytes)) in files.iter().enumerate() {
        let other = &files[(at + 2) % files.len()].1;
        for hurt in [None, Some(bytes[..bytes.len() - 8].to_vec()), Some([&bytes[..], &[0; 8]].concat()), Some(other.clone())] {
            let mut left = harness.disk.clone_files();
            match hurt {
                Some(hurt) => drop(left.insert(path.clone(), hurt)),
                None => drop(left.remove(path)),
            }
            let disk = MemoryDisk::default();
            disk.restore(&left);
            let (store, found) = open(&disk, 900);
            assert_eq!(store.digest(), harness.store.digest(), "{path}");
            let kept = disk.files(CHECKPOINT_DIR);
            if remedy_for(&harness.disk, path) == Remedy::WholeLog {
                assert_eq!((found.records, kept.len()), (all, 0), "{path}: what is not believed is removed");
            } else {
                assert_eq!(found.records, short, "{path}");
                assert!(manifest_of(&disk) == manifest_of(&harness.disk), "both copies are there again");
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
            path if remedy_for(&harness.disk, path) == Remedy::Unread => continue,
            _ => &[(0, HEADER_BYTES)],
        };
        let disk = copy(&harness.disk);
        let mut newer = bytes.clone();
        for (begin, end) in headers {
            newer[begin + 8] = 2;
            mend_checksum(&mut newer[*begin..*end]);
        }
        disk.put(&path, newer);
        let before = disk.clone_files();
        let log = OpenOptions::new(WALL_MS, 900);
        let refused = Store::open(&disk, &StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log }).expect_err("refused");
        let message = refused.to_string();
        assert!(message.contains(&path) && message.contains("format version 2") && message.contains("newer henge"), "{message}");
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
        files.get_mut(path).expect("it is there")[4_096..].fill(0);
    }
    let disk = MemoryDisk::default();
    disk.restore(&files);
    let log = OpenOptions::new(WALL_MS, 900);
    let options = StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log };
    let manifest = manifest_of(&disk);
    let end = open(&without_checkpoint(&disk), 900).0.appended();
    assert!(end < manifest.proven(), "the log is cut before what was named: {end:?} {:?}", manifest.proven());
    let refused = Store::open(&disk, &options).expect_err("it is refused").to_string();
    assert!(refused.contains("the checkpoint was made when the log was durable"), "{refused}");
}

/// Recomputes the header and block checksums.
fn mend_blocks(bytes: &mut [u8]) {
    mend_checksum(&mut bytes[..HEADER_BYTES]);
    let salt = u64::from_le_bytes(bytes[24..32].try_into().expect("eight bytes"));
    let (mut at, mut number) = (HEADER_BYTES, 0);
    while let Some(Ok(size)) = bytes[at..].first_chunk::<8>().map(|head| frame::size(head, (bytes.len() - at) as u64)) {
        number += 1;
        frame::place(&mut bytes[at..at + size], salt, at as u64, crate::message::Position(number));
        at += size;
    }
}

#[test]
fn malformed_checkpoint_with_valid_checksums_never_panics() {
    let harness = with_checkpoint();
    let manifest = manifest_of(&harness.disk);
    let images: Vec<_> = manifest.images.iter().filter(|(_, named)| named.number > 0).collect();
    assert!(images.iter().any(|(part, _)| **part == Part::Tables) && images.len() > 3);
    let (refused, taken) = (Cell::new(0), Cell::new(0));
    let all = open(&without_checkpoint(&harness.disk), 900).1.records;
    check_property(
        400,
        &(any::<prop::sample::Index>(), vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)),
        |(file, changes)| {
            let number = images[file.index(images.len())].1.number;
            let path = super::manifest::image_path(number);
            let mut bytes = harness.disk.files(&path).remove(0).1;
            for (at, with) in changes {
                let at = HEADER_BYTES + at.index(bytes.len() - HEADER_BYTES);
                bytes[at] ^= with;
            }
            mend_blocks(&mut bytes);
            let disk = copy(&harness.disk);
            disk.put(&path, bytes);
            let log = OpenOptions::new(WALL_MS, 900);
            if let Ok((store, found)) = Store::open(&disk, &StoreOptions { sync: SyncMode::Always, cache_bytes: 1 << 12, log }) {
                let count = if found.records == all { &refused } else { &taken };
                count.set(count.get() + 1);
                store.index().partitions().iter().for_each(|place| {
                    place.trie().check().expect("a trie that was taken is sound");
                    assert_eq!(place.trie().scan(&[], None).count() as u64, place.trie().len());
                });
            }
            Ok(())
        },
    );
    assert!(refused.get() > 50 && taken.get() > 50, "{} {}", refused.get(), taken.get());
}
