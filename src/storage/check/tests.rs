//! Tests that the offline check finds corruption, predicts recovery and modifies nothing.

use super::*;
use crate::long::sized;
use crate::storage::meta::identity::store_identity;
use crate::storage::testing::harness::{Harness, copy, with_checkpoint};
use crate::storage::testing::memory_disk::MemoryDisk;

/// An idle store with data, hints and a checkpoint.
fn populated_store() -> Harness {
    let mut harness = with_checkpoint();
    for number in 2_000..2_040u16 {
        harness.step((3, (number % 256) as u8, number));
        harness.step((8, (number % 256) as u8, number));
    }
    harness.run_until_idle();
    // Write the second identity slot, as a restart would.
    let identity = load_identity(&harness.disk).expect("the read succeeds").expect("it exists");
    store_identity(&harness.disk, identity).expect("the write succeeds");
    harness
}

fn check_unmodified(disk: &MemoryDisk) -> CheckReport {
    let before = disk.clone_files();
    let checked = check(disk).expect("the check runs");
    assert!(disk.clone_files() == before, "the check must not modify the disk");
    checked
}

fn state_of(checked: &CheckReport) -> &RecoveredState {
    checked.holds.as_ref().expect("startup succeeds")
}

#[test]
fn intact_directory_matches_the_store_and_has_no_findings() {
    let harness = populated_store();
    let intact = check_unmodified(&harness.disk);
    assert_eq!((&intact.findings[..], &intact.notes[..]), (&[][..], &[][..]));
    let state = state_of(&intact);
    assert_eq!((state.keys, state.hints), (harness.store.keys(), harness.store.hints() as u64));
    assert_eq!((state.members, state.partitions, state.has_images, state.torn_bytes), (3, 4, true, 0));
    assert!(state.keys > 10 && state.hints > 0 && state.bytes > 1_000, "{state:?}");
    let last = intact.segments.iter().filter_map(|segment| segment.positions).next_back();
    assert_eq!(last.map(|(_, last)| last), Some(harness.store.appended().0));
    assert!(intact.images.len() >= 5 && intact.images.iter().all(|(_, bytes, bad)| *bytes > 0 && bad.is_none()));
}

#[test]
fn bit_flips_are_reported_with_the_file_name() {
    let harness = populated_store();
    let intact = check_unmodified(&harness.disk);
    let stride = sized(149, 37);
    let (mut flips, mut torn) = (0, 0);
    for (path, bytes) in harness.disk.clone_files() {
        // The header's two copies, and the records.
        let used: &[(usize, usize)] = match intact.segments.iter().find(|segment| segment.file == path) {
            Some(segment) if segment.positions.is_some() => &[(0, 64), (2_048, 2_112), (4_096, segment.end as usize)],
            Some(_) => &[(0, 64), (2_048, 2_112)],
            None if path.starts_with("NODE") => &[(0, 128)],
            // Never read.
            None if path.starts_with("tmp/") => &[],
            None => &[(0, bytes.len())],
        };
        for at in used.iter().flat_map(|(from, to)| (*from..*to).step_by(stride)) {
            let disk = copy(&harness.disk);
            disk.flip(&path, at);
            let report = check_unmodified(&disk);
            flips += 1;
            let is_named = report.findings.iter().any(|finding| {
                let is_log_finding = finding.file == "log" && finding.what.contains(&path);
                finding.file == path || is_log_finding
            }) || report.notes.iter().any(|note| note.contains(&path));
            // After the last durability proof, corruption is indistinguishable from a torn write.
            let is_torn = report.holds.as_ref().is_some_and(|state| state.torn_bytes > 0);
            assert!(is_named || is_torn, "{path} at byte {at}: {:?}", report.findings);
            torn += u32::from(is_torn);
        }
    }
    assert!(flips > sized(125, 500) && torn * 10 < flips, "{torn} of {flips}");
}

#[test]
fn corruption_before_the_checkpoint_is_reported_with_affected_keys() {
    let harness = populated_store();
    let disk = copy(&harness.disk);
    // The oldest live record.
    let keys = (0..3)
        .flat_map(|partition| harness.store.list(&[partition], b"user:", &[], 100).0.into_iter().map(move |key| (partition, key)));
    let locations =
        keys.filter_map(|(partition, listed)| Some(harness.store.lost_record(PartitionId(partition), &listed.key)?.location));
    let location = locations.min().expect("there is a key");
    let path = segment_path(location.segment);
    disk.flip(&path, location.byte() as usize + 20);
    let report = check_unmodified(&disk);
    let file_findings: Vec<_> = report.findings.iter().filter(|finding| finding.file == path).collect();
    assert!(file_findings.iter().any(|finding| finding.what.contains("are corrupt: a checksum of")), "{file_findings:?}");
    assert!(file_findings.iter().any(|finding| finding.what.contains("the record of key \"user:")), "{file_findings:?}");
    assert!(report.findings.iter().all(|finding| !finding.prevents_start) && report.holds.is_some());
    let options = OpenOptions::new(1_800_000_000_000, 5);
    assert_eq!(repair(&disk, &options), Ok(false), "startup succeeds");
}

#[test]
fn repair_allows_startup_and_deletes_nothing() {
    let harness = populated_store();
    let disk = copy(&harness.disk);
    let (path, bytes) = disk.files("log/").remove(0);
    disk.forget("checkpoint/");
    for at in (5_000..bytes.len()).step_by(500) {
        disk.flip(&path, at);
    }
    let report = check_unmodified(&disk);
    assert!(report.holds.is_none() && report.findings.iter().any(|finding| finding.prevents_start), "{:?}", report.findings);
    let log = disk.files("log/");
    assert_eq!(repair(&disk, &OpenOptions::new(1_800_000_000_000, 5)), Ok(true));
    let repaired = check_unmodified(&disk);
    assert_eq!(repaired.findings, []);
    assert!(state_of(&repaired).keys > 0 && state_of(&repaired).incomplete == 4, "{:?}", repaired.holds);
    let kept: Vec<Vec<u8>> = disk.files("quarantine/").into_iter().map(|(_, bytes)| bytes).collect();
    assert!(log.iter().all(|(_, bytes)| kept.contains(bytes)), "the whole old log is quarantined");
}

#[test]
fn empty_directory_reports_no_store() {
    assert_eq!(check(&MemoryDisk::default()), Err(CheckError::NoStore));
}

#[test]
fn torn_write_before_a_dropped_segment_is_no_damage() {
    let mut harness = Harness::new(1);
    harness.checkpoint_from(1 << 30);
    let write_batch = |harness: &mut Harness| {
        (1..4).for_each(|number| harness.step((3, 2, 900 + number)));
        harness.write();
    };

    // A power cut tears the first record of a batch, and leaves the others intact.
    write_batch(&mut harness);
    harness.corrupt_in_log(b"901 x");
    harness.restart();
    let dropped = segment_path(harness.store.log().current_segment());
    write_batch(&mut harness);
    harness.restart();
    write_batch(&mut harness);

    let mut files = harness.disk.clone_files();
    files.remove(&dropped).expect("the segment exists");
    harness.disk.restore(&files);
    for segment in segments::check_segments(&harness.disk).expect("the check runs") {
        assert_eq!(segment.damage, []);
    }
}
