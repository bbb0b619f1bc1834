//! A scrub round finds all corruption, repairs it from memory where possible, and reports no false positives.

use super::scheduled_offset;
use crate::limits::{SCRUB_PAUSE_MS_MAX, SCRUB_ROUND_MS, SCRUB_STEP_BYTES};
use crate::ring::PartitionId;
use crate::storage::checkpoint::verify_files;
use crate::storage::log::corrupt_range::ScanSegment;
use crate::storage::log::corrupt_range::{SegmentFindings, scan_segment};
use crate::storage::meta::identity::slots;
use crate::storage::testing::harness::{Harness, open, with_checkpoint};
use crate::storage::{LostRecord, StoreBounds, segment_path};
use bytes::Bytes;

/// A harness step that writes a value to partition 1.
const PUT: (u8, u8, u16) = (3, 4, 2);

fn scrubbing() -> Harness {
    let mut harness = with_checkpoint();
    let bounds = StoreBounds { scrub_pause_ms_max: 1, checkpoint_bytes_min: 3_000, ..StoreBounds::default() };
    harness.store.set_bounds(bounds);
    harness
}

/// A live key whose record is only on disk.
fn oldest_key(harness: &Harness) -> ((PartitionId, Bytes), LostRecord) {
    let (listed, _) = harness.store.list(&[1], b"user:", &[], 100);
    let lost = |key: &[u8]| harness.store.lost_record(PartitionId(1), key).expect("a listed key is live");
    let keys = listed.into_iter().map(|listed| ((PartitionId(1), Bytes::from(listed.key.clone())), lost(&listed.key)));
    keys.min_by_key(|(_, lost)| lost.location).expect("there are keys")
}

#[test]
fn concurrent_writes_cause_no_false_positives() {
    let mut harness = scrubbing();
    for number in 0..600u16 {
        harness.step(((number % 24) as u8, (number * 7 % 256) as u8, number));
        harness.work(3);
    }
    let metrics = harness.store.scrub_metrics();
    assert!(metrics.rounds > 3 && metrics.bytes > 100_000 && metrics.damaged == 0, "{metrics:?}");
}

#[test]
fn a_corrupt_file_outside_the_log_is_rewritten_from_memory() {
    let paths = scrubbing().disk.clone_files().into_keys().filter(|path| !path.starts_with("log/") && !path.starts_with("tmp/"));
    for path in paths {
        let mut harness = scrubbing();
        harness.disk.flip(&path, 40);
        harness.scrub(3);
        assert!(harness.store.scrub_metrics().damaged > 0, "{path}");
        let files = verify_files(&harness.disk, harness.store.actor()).expect("the read succeeds");
        assert!(files.len() > 5 && files.iter().all(|(.., bad)| bad.is_none()), "{path}: {files:?}");
        assert!(
            slots(&harness.disk).expect("the slots are readable").iter().all(|(_, is_intact)| *is_intact != Some(false)),
            "{path}"
        );
        let before = harness.store.digest();
        let (store, found) = open(&harness.disk, 905);
        assert_eq!((found.is_checkpoint_hurt, store.digest()), (false, before), "{path}");
    }
}

#[test]
fn an_unread_corrupt_record_is_found_and_queued_for_repair() {
    let mut harness = scrubbing();
    let (key, lost) = oldest_key(&harness);
    assert!(!harness.store.is_in_corrupt_range(&key));
    harness.disk.flip(&segment_path(lost.location.segment), lost.location.byte() as usize + 20);
    harness.scrub(2);
    assert!(harness.store.is_in_corrupt_range(&key));
    let corruptions = harness.store.scrub_metrics().damaged;
    harness.scrub(2);
    assert_eq!((corruptions, harness.store.scrub_metrics().damaged), (1, 1), "it is counted once");
}

#[test]
fn corruption_is_found_before_a_number_that_a_cold_segment_took() {
    for is_restarted in [false, true] {
        let mut harness = Harness::new(1);
        harness.checkpoint_from(1 << 30);
        harness.store.log_mut().rotate();
        let taken = harness.store.log_mut().allocate_segment_number();
        // No mark follows this record in its segment.
        harness.step(PUT);
        harness.store.log_mut().rotate();
        harness.run_until_idle();
        if is_restarted {
            harness.restart();
        }
        let (key, lost) = oldest_key(&harness);
        assert_eq!(lost.location.segment + 1, taken);
        harness.disk.flip(&segment_path(lost.location.segment), lost.location.byte() as usize + 20);
        harness.scrub(2);
        assert!(harness.store.is_in_corrupt_range(&key), "restarted: {is_restarted}");
    }
}

#[test]
fn corruption_is_told_from_an_unsealed_end_before_a_dropped_segment() {
    let mut harness = Harness::new(1);
    harness.step(PUT);
    for _ in 0..2 {
        harness.run_until_idle();
        harness.restart();
    }
    harness.run_until_idle();
    let (key, lost) = oldest_key(&harness);
    harness.store.log_mut().release_segment(lost.location.segment + 1, false);
    harness.scrub(2);
    assert_eq!(harness.store.scrub_metrics().damaged, 0);
    harness.disk.flip(&segment_path(lost.location.segment), lost.location.byte() as usize + 20);
    harness.scrub(2);
    assert!(harness.store.is_in_corrupt_range(&key));
}

#[test]
fn findings_do_not_depend_on_slice_size() {
    let harness = with_checkpoint();
    let (_, lost) = oldest_key(&harness);
    let id = lost.location.segment;
    let job = harness.store.log().scan_job(id).expect("it exists");
    let scan = |bytes_max: u64| {
        let (mut ranges, mut from, mut slices) = (Vec::new(), None, 0);
        loop {
            let found = scan_segment(&harness.disk, &ScanSegment { from, bytes_max, ..job.clone() }).expect("the read succeeds");
            let SegmentFindings { gaps: slice_ranges, next, is_open, is_header_worn } = found;
            assert!(!is_open && !is_header_worn);
            ranges.extend(slice_ranges);
            slices += 1;
            match next {
                Some(next) => from = Some(next),
                None => return (ranges, slices),
            }
        }
    };
    assert_eq!(scan(u64::MAX), (Vec::new(), 1));
    harness.disk.flip(&segment_path(id), lost.location.byte() as usize + 20);
    let (ranges, _) = scan(u64::MAX);
    assert!(ranges.len() == 1 && ranges[0].contains(lost.location), "{ranges:?}");
    for bytes_max in [1, 8, 100, 1_000] {
        let (found, slices) = scan(bytes_max);
        assert!(found == ranges && slices > 3, "{bytes_max}: {found:?} in {slices} slices");
    }
}

#[test]
fn a_growing_store_that_restarts_every_hour_is_still_scrubbed_whole() {
    const HOUR_MS: u64 = 3_600_000;
    for size in [300u64 << 20, 5 << 30, 400 << 30] {
        let mut is_covered = vec![false; (size / SCRUB_STEP_BYTES) as usize];
        for hour in 0..2 * SCRUB_ROUND_MS / HOUR_MS {
            let bytes = size + hour * 1_000;
            let pause_ms = (SCRUB_ROUND_MS * SCRUB_STEP_BYTES / bytes).min(SCRUB_PAUSE_MS_MAX);
            let first = scheduled_offset(bytes, pause_ms, 1_800_000_000_000 + hour * HOUR_MS) / SCRUB_STEP_BYTES;
            for slice in first..=first + HOUR_MS / pause_ms {
                is_covered[(slice % (size / SCRUB_STEP_BYTES)) as usize] = true;
            }
        }
        assert!(!is_covered.contains(&false), "{size} bytes");
    }
}
