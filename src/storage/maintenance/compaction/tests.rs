//! Tests that moved records stay readable, including after a restart, and that dead records are reclaimed.

use super::Stage;
use super::picker::QUIET_MS_MAX;
use crate::ring::PartitionId;
use crate::storage::index::usage::Usage;
use crate::storage::log::segment::{HEADER_BYTES, cold, segment_path};
use crate::storage::testing::harness::{Harness, check_property, copy, open, state, steps};
use crate::storage::{DiskJob, Location, Store, check, execute};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Entry, ExpiresAt, Kind, Path, Timestamp, pack};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use std::cell::Cell;

/// Recomputes segment usage from the index.
fn usage(store: &Store) -> Usage {
    let mut usage = Usage::default();
    for partition in store.index().partitions() {
        let slots = partition.trie().scan(&[], None);
        slots.for_each(|(_, slot)| usage.add(Location { segment: slot.segment, offset: slot.offset, class: slot.class }));
    }
    store.index().hints().iter().for_each(|(_, hint)| usage.add(hint.location));
    usage
}

fn assert_counted(store: &Store) {
    let counted = usage(store);
    assert_eq!(store.index().live_bytes(), counted.bytes());
    let by_partition: u64 = store.index().partitions().iter().map(|partition| partition.record_bytes()).sum();
    assert_eq!(by_partition + store.index().hints().usage().bytes(), counted.bytes());
    let full: u64 = store.log().full_segments(0).map(|(segment, _)| segment.size - super::job::FIRST_RECORD_OFFSET).sum();
    assert_eq!(store.log().full_capacity(), full);
    assert_eq!(store.compaction().bytes(), store.compaction().cold_segments().map(|segment| segment.end).sum::<u64>());
    let ids = store.log().full_segments(0).map(|(segment, _)| segment.id).chain(store.compaction().cold.keys().copied());
    ids.for_each(|id| assert_eq!(store.index().bytes_of(id), counted.segment_bytes(id), "segment {id:x}"));
}

#[test]
fn moved_records_survive_a_crash_at_any_point() {
    let (moved, dropped) = (Cell::new(0), Cell::new(0));
    check_property(60, &vec(steps(200), 1..6), |runs| {
        let mut harness = Harness::new(1);
        harness.compact_from(5_000);
        harness.concurrency = 3;
        for (number, run) in runs.iter().enumerate() {
            for step in run {
                harness.step(*step);
                harness.work(usize::from(step.2 % 4));
            }
            if number % 2 == 0 {
                harness.run_until_idle();
                prop_assert_eq!(&state(&open(&copy(&harness.disk), 900).0), &state(&harness.store));
            }
            harness.store.release_detached(&mut { usize::MAX });
            assert_counted(&harness.store);
            moved.set(moved.get() + harness.store.compacted_bytes());
            dropped.set(
                dropped.get() + u64::from(harness.disk.files("log/").first().is_some_and(|(path, _)| !path.ends_with("01.seg"))),
            );
            let checked = check(&harness.disk).expect("the check runs");
            prop_assert_eq!(&checked.findings, &vec![]);
            harness.restart();
            assert_counted(&harness.store);
        }
        Ok(())
    });
    assert!(
        moved.get() > 100_000 && dropped.get() > 20,
        "{} bytes moved, {} logs whose first segment was dropped",
        moved.get(),
        dropped.get()
    );
}

#[test]
fn disk_usage_is_bounded_under_continuous_writes() {
    let mut harness = Harness::new(3);
    harness.compact_from(30_000);
    let mut sizes = Vec::new();
    for round in 0..40u16 {
        for number in 0..150u16 {
            harness.step((3, (number % 256) as u8, number + round));
            harness.work(3);
        }
        harness.run_until_idle();
        if round % 7 == 0 {
            harness.restart();
        }
        sizes.push(harness.disk.files("").iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>());
    }
    let live = harness.store.index().live_bytes();
    let max = sizes.iter().max().copied().unwrap_or_default();
    assert!(max < 4 * live + 250_000, "{live} bytes are live, and up to {max} are on the disk: {sizes:?}");
}

#[test]
fn throttled_compaction_keeps_up_with_writes() {
    let mut harness = Harness::new(9);
    harness.checkpoint_from(10_000);
    harness.compact_from(20_000);
    let (mut scanning_writes, mut scanned) = (0, 0);
    for number in 0..6_000u32 {
        put(&mut harness, &Bytes::from(format!("key {}", number.wrapping_mul(2_654_435_761) % 300)));
        harness.ms += 1;
        harness.write();
        let mut pieces = 0;
        while let Some(job) = harness.store.take_background_job(harness.ms, 0) {
            pieces += usize::from(matches!(job, DiskJob::Gather(_)));
            harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
        }
        if number > 2_000 {
            (scanning_writes, scanned) = (scanning_writes + usize::from(pieces > 0), scanned + pieces);
        }
    }
    let (garbage, live) = (harness.store.garbage(), harness.store.index().live_bytes());
    println!("{scanned} pieces after {scanning_writes} of 4,000 writes; {garbage} bytes of garbage, {live} live");
    assert!(scanned > 1_000 && scanned < 4 * scanning_writes, "{scanned} pieces after {scanning_writes} writes");
    assert!(garbage < live + 100_000, "{garbage} bytes of garbage, {live} live");
    assert_counted(&harness.store);

    assert!(harness.store.take_background_job(harness.ms, 0).is_none(), "throttled compaction waits for more writes or idleness");
    harness.store.on_space_measured(0);
    harness.store.on_wake();
    let next = harness.store.take_background_job(harness.ms, 0);
    assert!(matches!(next, Some(DiskJob::Gather(_))), "a full disk lifts the throttle: {next:?}");
}

#[test]
fn idle_store_checkpoints_to_reclaim_garbage() {
    let mut harness = Harness::new(4);
    harness.checkpoint_from(10_000_000);
    harness.compact_from(20_000);
    // No segment is prepared meanwhile, so they grow with the backlog, and the active one takes up to half of the records.
    for number in 0..800 {
        put(&mut harness, &Bytes::from(format!("key {}", number % 10)));
        harness.write();
    }
    harness.work(3);
    let under_load = harness.store.garbage();
    assert!(under_load > 150_000, "garbage stays until the next checkpoint: {under_load}");
    let wake = harness.store.next_wake().expect("a compaction timer is set");
    assert!(wake <= harness.store.flush().active_ms() + QUIET_MS_MAX, "in {} ms", wake - harness.store.flush().active_ms());
    // Repeat, because the store also writes its own WAL marks in between.
    for _ in 0..3 {
        harness.sleep(2 * QUIET_MS_MAX);
        harness.run_until_idle();
    }
    assert!(harness.store.garbage() <= 40_000, "{} bytes are left", harness.store.garbage());
    assert_counted(&harness.store);
}

#[test]
fn a_torn_cold_segment_that_nothing_uses_is_dropped_below_the_threshold() {
    let mut harness = Harness::new(4);
    put(&mut harness, &Bytes::from("key"));
    harness.run_until_idle();
    harness.disk.put(&segment_path(cold(99)), b"torn".to_vec());
    harness.restart();

    harness.sleep(2 * QUIET_MS_MAX);
    harness.run_until_idle();
    assert!(!harness.store.is_verifying() && harness.store.compaction().cold.is_empty());
}

#[test]
fn idle_compaction_terminates() {
    let mut harness = Harness::new(5);
    harness.checkpoint_from(10_000_000);
    harness.compact_from(5_000);
    let keys: Vec<Bytes> = (0..400).map(|number| Bytes::from(format!("key {number}"))).collect();
    for number in 0..4_000 {
        // 90% of the writes go to 10% of the keys.
        put(&mut harness, &keys[if number % 10 == 0 { number / 10 } else { number * 7 % 40 }]);
        harness.write();
    }
    for _ in 0..5 {
        harness.sleep(2 * QUIET_MS_MAX);
        harness.run_until_idle();
    }
    let (garbage, live) = (harness.store.garbage(), harness.store.index().live_bytes());
    assert!(garbage <= live / 10, "{garbage} bytes of garbage, {live} live");
    let (written_bytes, checkpoint_bytes) = (harness.store.checkpoints().written_bytes(), harness.store.checkpoint_bytes());
    assert!(written_bytes <= 3 * checkpoint_bytes, "wrote {written_bytes} bytes for a checkpoint of {checkpoint_bytes}");
    assert!(harness.store.next_wake().is_none_or(|wake| wake > harness.ms + 1_000), "maintenance has finished");
    assert_counted(&harness.store);
}

#[test]
fn idle_store_reclaims_garbage_despite_high_checkpoint_cost() {
    let mut harness = Harness::new(7);
    harness.compact_from(20_000);
    for number in 0..2_000 {
        put_value(&mut harness, &Bytes::from(format!("key {}", number % 200)), Bytes::from_static(b"x"));
        if number % 20 == 0 {
            harness.store.checkpoints_mut().expedite();
        }
        harness.write();
        harness.work(3);
    }
    assert!(
        !harness.store.compaction().has_spare_io(harness.store.log(), harness.store.checkpoints()),
        "checkpoints have used up the idle I/O budget"
    );
    let under_load = harness.store.garbage();
    assert!(under_load > 40_000, "more garbage is tolerated under load: {under_load}");
    for _ in 0..3 {
        harness.sleep(2 * QUIET_MS_MAX);
        harness.run_until_idle();
    }
    assert!(harness.store.garbage() <= 40_000, "{} bytes are left", harness.store.garbage());
    assert_counted(&harness.store);
}

#[test]
fn either_identity_slot_suffices_after_segments_are_dropped() {
    let mut harness = Harness::new(8);
    harness.compact_from(5_000);
    let first_segment = |harness: &Harness| harness.disk.files("log/").first().map(|(path, _)| path.clone());
    for generation in 0..4 {
        let first = first_segment(&harness);
        for number in 0..600 {
            put(&mut harness, &Bytes::from(format!("key {}", number % 10)));
            harness.work(3);
        }
        harness.run_until_idle();
        assert_ne!(first_segment(&harness), first, "generation {generation} drops its predecessor's segments");
        for slot in ["NODE.0", "NODE.1"] {
            let disk = copy(&harness.disk);
            disk.flip(slot, 50);
            assert_eq!(state(&open(&disk, 900).0), state(&harness.store), "generation {generation} without {slot}");
        }
        harness.restart();
    }
}

const PARTITION: PartitionId = PartitionId(1);

fn put(harness: &mut Harness, key: &Bytes) {
    put_value(harness, key, Bytes::from(vec![b'x'; 500]));
}

fn put_value(harness: &mut Harness, key: &Bytes, value: Bytes) {
    let dot = harness.store.issue_dots(PARTITION, 1);
    let version = Version {
        dot,
        path: Path::ROOT,
        kind: Kind::Bytes,
        value,
        time: Timestamp(1),
        expires_at: ExpiresAt::NEVER,
        life: Life::OWN,
        whole: Default::default(),
    };
    let entry = pack(&Entry::new(vec![version], harness.store.clock(PARTITION).clone()));
    harness.with_reads(|store| store.apply(PARTITION, key, &entry, None)).expect("the entry is applied");
}

fn remove(harness: &mut Harness, key: &Bytes) {
    let seen = harness.store.read_dots(PARTITION, key).expect("a plain dot needs no disk read").0.dots().collect();
    let removal = pack(&Entry::new(Vec::new(), seen));
    harness.with_reads(|store| store.apply(PARTITION, key, &removal, None)).expect("the entry is applied");
}

#[test]
fn concurrent_scan_and_copy_lose_no_records() {
    let mut harness = Harness::new(6);
    harness.compact_from(5_000);
    // Small pieces, so that each segment takes several copies.
    harness.store.compaction_mut().set_bounds(5_000, 200);
    harness.concurrency = 3;
    let value = |round: usize| Bytes::from(vec![round as u8; 100]);
    let mut written = vec![0; 600];
    let (mut overlapping, mut while_full) = (0, 0);
    for round in 1..60 {
        for number in (0..written.len()).filter(|number| round == 1 || number * 5 % 7 == round % 7) {
            put_value(&mut harness, &Bytes::from(format!("key {number}")), value(round));
            written[number] = round;
            // Periodically make the disk full.
            harness.disk.set_capacity(if number % 50 < 5 { harness.disk.used() } else { 0 });
            for _ in 0..6 {
                harness.work(1);
                let compaction = harness.store.compaction();
                let is_gathering = compaction.stage == Stage::Scanning;
                overlapping += u32::from(is_gathering && compaction.copying.is_some());
                while_full += u32::from(is_gathering && compaction.is_full);
            }
        }
    }
    println!("{overlapping} steps with scan and copy in flight, {while_full} after a copy hit a full disk");
    assert!(overlapping > 20 && while_full > 0, "{overlapping} {while_full}");
    harness.disk.set_capacity(0);
    harness.run_until_idle();
    assert_counted(&harness.store);
    for _ in 0..2 {
        for (number, round) in written.iter().enumerate() {
            let key = Bytes::from(format!("key {number}"));
            let (entry, _) = harness.with_reads(|store| store.read(PARTITION, &key)).expect("the read succeeds");
            assert_eq!(entry.live().first().map(|version| &version.value), Some(&value(*round)), "key {number}");
        }
        harness.restart();
    }
}

fn still_full(harness: &mut Harness) -> bool {
    harness.work(500);
    harness.store.is_full()
}

#[test]
fn full_disk_accepts_deletes_and_recovers_space() {
    let mut harness = Harness::new(5);
    let capacity = 1_000_000;
    harness.disk.set_capacity(capacity);
    let keys: Vec<Bytes> = (0..5_000).map(|number| Bytes::from(format!("key {number}"))).collect();
    for round in 0..3 {
        let mut written = 0;
        // Write until the disk stays full even after compaction.
        while !harness.store.is_full() || !still_full(&mut harness) {
            put(&mut harness, &keys[written]);
            written += 1;
            harness.work(20);
        }
        let left = capacity - harness.disk.used();
        assert!(written > 600 && left > 32 << 10, "round {round}: {written} keys, {left} bytes are left");
        // Delete across the whole WAL, so that no segment empties without compaction.
        for (number, key) in keys[..written].iter().enumerate().filter(|(number, _)| number % 3 == round) {
            assert!(harness.store.accepts_deletes(), "round {round}: key {number} cannot be deleted");
            remove(&mut harness, key);
            harness.work(20);
        }
        harness.work(2_000);
        assert!(!harness.store.is_full(), "round {round}: {} bytes are left", capacity - harness.disk.used());
        assert_counted(&harness.store);
        harness.restart();
        let remaining = keys[..written].iter().filter(|key| harness.store.may_contain(PARTITION, key)).count();
        assert_eq!(remaining, (0..written).filter(|number| number % 3 != round).count());
    }
}

#[test]
fn an_idle_store_of_many_slices_finds_the_garbage_in_any() {
    let keys = Vec::from_iter((0..3 * 3 * super::survey::SLICE_SEGMENTS).map(|number| Bytes::from(format!("key {number}"))));
    for third in keys.chunks(keys.len() / 3) {
        let mut harness = Harness::new(4);
        harness.compact_from(100_000);
        harness.checkpoint_from(1 << 20);
        for key in &keys {
            put_value(&mut harness, key, Bytes::from(vec![0; 3_900]));
            harness.run_until_idle();
        }
        for (_, key) in third.iter().enumerate().filter(|(number, _)| number % 3 != 0) {
            remove(&mut harness, key);
        }

        let allowed = harness.store.index().live_bytes() / 100 * 21;
        assert!(harness.store.garbage() > allowed / 4 * 5);
        let end_ms = harness.ms + 30_000;
        while harness.ms < end_ms {
            harness.run_until_idle();
            harness.ms = harness.store.next_wake().unwrap_or(end_ms).max(harness.ms + 1);
            harness.store.on_wake();
        }
        assert!(harness.store.garbage() < allowed, "{} bytes of garbage, {allowed} allowed", harness.store.garbage());
        assert_counted(&harness.store);
    }
}

#[test]
fn segment_without_records_stays_while_replay_reads_the_seal_that_names_it() {
    let mut harness = Harness::new(1);
    harness.checkpoint_from(1 << 30);
    let sealed = harness.store.log().current_segment();
    let mut keys = (0..).map(|number| Bytes::from(format!("key {number}")));
    while harness.store.log().current_segment() == sealed {
        put(&mut harness, &keys.next().unwrap());
        harness.run_until_idle();
    }

    // A power cut tears the first write to the next segment, so the log continues in a third.
    let torn = segment_path(harness.store.log().current_segment());
    let (_, mut bytes) = harness.disk.files(&torn).remove(0);
    bytes[HEADER_BYTES as usize + 8..].fill(0);
    harness.disk.put(&torn, bytes);
    harness.restart();

    // The store is never idle, which would start a checkpoint. It writes enough to recycle any segment that it releases.
    harness.compact_from(1);
    let key = keys.next().unwrap();
    for _ in 0..100 {
        put(&mut harness, &key);
        harness.ms += 1;
        harness.write();
        while let Some(job) = harness.store.take_background_job(harness.ms, 0) {
            harness.store.on_disk(execute(&harness.disk, &mut harness.files, job));
        }
    }
    assert_eq!(open(&copy(&harness.disk), 900).0.keys(), harness.store.keys());
    assert!(harness.store.log().full_segments(0).any(|(segment, _)| segment_path(segment.id) == torn));
}
