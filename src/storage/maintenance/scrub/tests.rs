//! A scrub round finds all corruption, repairs it from memory where possible, and reports no false positives.

use crate::ring::PartitionId;
use crate::storage::checkpoint::images;
use crate::storage::log::corrupt_range::{Surveyed, survey};
use crate::storage::meta::identity::slots;
use crate::storage::testing::harness::{Harness, open, with_checkpoint};
use crate::storage::{Lost, StoreBounds, SurveySegment, segment_path};
use bytes::Bytes;

fn scrubbing() -> Harness {
    let mut harness = with_checkpoint();
    let bounds = StoreBounds { scrub_pause_ms_max: 1, checkpoint_bytes_min: 3_000, ..StoreBounds::default() };
    harness.store.set_bounds(bounds);
    harness
}

/// Runs `count` more scrub rounds.
fn rounds(harness: &mut Harness, count: u64) {
    let until = harness.store.scrubbed().rounds + count;
    for _ in 0..100_000 {
        if harness.store.scrubbed().rounds >= until {
            return;
        }
        harness.work(1);
    }
    panic!("a round does not end: {:?}", harness.store.scrubbed());
}

/// A live key whose record is only on disk.
fn a_key(harness: &Harness) -> ((PartitionId, Bytes), Lost) {
    let (listed, _) = harness.store.list(&[1], b"user:", &[], 100);
    let lost = |key: &[u8]| harness.store.lost(PartitionId(1), key).expect("it is listed");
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
    let scrubbed = harness.store.scrubbed();
    assert!(scrubbed.rounds > 3 && scrubbed.bytes > 100_000 && scrubbed.damaged == 0, "{scrubbed:?}");
}

#[test]
fn a_corrupt_file_outside_the_log_is_rewritten_from_memory() {
    let paths = scrubbing().disk.clone_files().into_keys().filter(|path| !path.starts_with("log/") && !path.starts_with("tmp/"));
    for path in paths {
        let mut harness = scrubbing();
        harness.disk.flip(&path, 40);
        rounds(&mut harness, 3);
        assert!(harness.store.scrubbed().damaged > 0, "{path}");
        let files = images(&harness.disk, harness.store.actor()).expect("it can be read");
        assert!(files.len() > 5 && files.iter().all(|(.., bad)| bad.is_none()), "{path}: {files:?}");
        assert!(slots(&harness.disk).expect("they can be read").iter().all(|(_, is_whole)| *is_whole != Some(false)), "{path}");
        let before = harness.store.digest();
        let (store, found) = open(&harness.disk, 905);
        assert_eq!((found.is_checkpoint_hurt, store.digest()), (false, before), "{path}");
    }
}

#[test]
fn an_unread_corrupt_record_is_found_and_queued_for_repair() {
    let mut harness = scrubbing();
    let (place, lost) = a_key(&harness);
    assert!(!harness.store.is_in_gap(&place));
    harness.disk.flip(&segment_path(lost.location.segment), lost.location.byte() as usize + 20);
    rounds(&mut harness, 2);
    assert!(harness.store.is_in_gap(&place));
    let damaged = harness.store.scrubbed().damaged;
    rounds(&mut harness, 2);
    assert_eq!((damaged, harness.store.scrubbed().damaged), (1, 1), "it is counted once");
}

#[test]
fn findings_do_not_depend_on_slice_size() {
    let harness = with_checkpoint();
    let (_, lost) = a_key(&harness);
    let id = lost.location.segment;
    let whole = harness.store.log().survey_job(id).expect("it is there");
    let surveyed = |bytes_max: u64| {
        let (mut gaps, mut from, mut slices) = (Vec::new(), None, 0);
        loop {
            let found = survey(&harness.disk, &SurveySegment { from, bytes_max, ..whole.clone() }).expect("it can be read");
            let Surveyed { gaps: some, next, is_open, is_header_worn } = found;
            assert!(!is_open && !is_header_worn);
            gaps.extend(some);
            slices += 1;
            match next {
                Some(next) => from = Some(next),
                None => return (gaps, slices),
            }
        }
    };
    assert_eq!(surveyed(u64::MAX), (Vec::new(), 1));
    harness.disk.flip(&segment_path(id), lost.location.byte() as usize + 20);
    let (gaps, _) = surveyed(u64::MAX);
    assert!(gaps.len() == 1 && gaps[0].holds(lost.location), "{gaps:?}");
    for bytes_max in [1, 8, 100, 1_000] {
        let (found, slices) = surveyed(bytes_max);
        assert!(found == gaps && slices > 3, "{bytes_max}: {found:?} in {slices} slices");
    }
}
