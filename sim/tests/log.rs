//! The WAL on a simulated disk: normal operation and error reporting.

use henge::unstable::limits::RECORD_BYTES_MAX;
use henge::unstable::message::Lsn;
use henge::unstable::storage::{
    DiskDone, DiskJob, Log, OpenError, OpenFiles, OpenOptions, Opened, ReadError, Record, RecoveryError, execute, open,
    segment_path,
};
use henge::unstable::vclock::Generation;
use sim::disk::{Faults, SimDisk, WriteFate};

fn options(wall_ms: u64) -> OpenOptions {
    OpenOptions { segment_bytes_min: 8 << 10, segment_bytes_max: 32 << 10, ..OpenOptions::new(wall_ms, wall_ms + 1) }
}

/// Opens the store and also returns the recovered keys and LSNs.
fn open_at(disk: &SimDisk, wall_ms: u64) -> (Opened, Vec<(Vec<u8>, Lsn)>) {
    let mut found = Vec::new();
    let opened = open(disk, &options(wall_ms), &mut |_, lsn, record| match record {
        Record::Entry { key, .. } => found.push((key.to_vec(), lsn)),
        other => panic!("{other:?} was not appended"),
    });
    (opened.unwrap_or_else(|error| panic!("{error}")), found)
}

fn open_error(disk: &SimDisk) -> OpenError {
    open(disk, &options(0), &mut |_, _, _| {}).err().expect("the store refuses to open")
}

fn entry<'a>(key: &'a [u8], entry: &'a [u8]) -> Record<'a> {
    Record::Entry { partition: 1, epoch: 1, key, entry, gone: &[], retry: None }
}

/// Runs all pending disk jobs. Returns the number of batches written and the number synced.
fn run_disk_jobs(disk: &SimDisk, log: &mut Log, sync: bool) -> (usize, usize) {
    let mut files = OpenFiles::default();
    let (mut batches, mut synced) = (0, 0);
    loop {
        if let Some(prepare) = log.take_prepare(0, 0) {
            let DiskDone::Prepared(done) = execute(disk, &mut files, DiskJob::Prepare(prepare)) else { unreachable!() };
            log.on_prepared(done).expect("the disk works");
        } else if let Some(write) = log.take_write(sync) {
            batches += 1;
            synced += usize::from(write.sync);
            let DiskDone::Written(done) = execute(disk, &mut files, DiskJob::Write(write)) else { unreachable!() };
            log.on_write_done(done).expect("the disk works");
        } else {
            return (batches, synced);
        }
    }
}

#[test]
fn all_records_are_recovered_across_segments_and_restarts() {
    let disk = SimDisk::new();
    let mut expected = Vec::new();
    for generation in 0..5u32 {
        let (opened, found) = open_at(&disk, 0);
        assert_eq!(found, expected);
        assert_eq!(opened.stopped_cleanly, generation > 0);
        assert_eq!(
            (opened.identity.generation, opened.previous),
            (Generation(generation + 1), (generation > 0).then_some(Generation(generation)))
        );
        let mut log = opened.log;
        for number in 0..100u32 {
            let key = [generation.to_be_bytes(), number.to_be_bytes()].concat();
            let appended = log.append(&entry(&key, &vec![7; number as usize * 5])).expect("the record fits");
            expected.push((key, appended.position));
            if number % 7 == 0 {
                run_disk_jobs(&disk, &mut log, true);
            }
        }
        log.stop();
        run_disk_jobs(&disk, &mut log, true);
        assert!(log.is_stopped());
    }
    let (opened, _) = open_at(&disk, 0);
    assert!(opened.recovered.segments.len() > 10 && opened.recovered.cut_bytes == 0);
}

#[test]
fn a_backlog_of_many_segments_takes_few_syncs() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    for number in 0..1_000u32 {
        log.append(&entry(&number.to_be_bytes(), &[7; 1_000])).expect("the record fits");
    }

    let (_, syncs) = run_disk_jobs(&disk, &mut log, true);
    assert!(syncs <= 8, "{syncs}");
    assert_eq!(open_at(&disk, 0).1.len(), 1_000);
}

#[test]
fn a_clean_stop_applies_only_to_its_own_generation() {
    let disk = SimDisk::new();
    let (mut opened, _) = open_at(&disk, 0);
    opened.log.stop();
    run_disk_jobs(&disk, &mut opened.log, true);
    // The next generation writes nothing and does not stop cleanly, but it may have issued dots.
    let (opened, _) = open_at(&disk, 0);
    assert!(opened.stopped_cleanly);
    let (opened, _) = open_at(&disk, 0);
    assert_eq!((opened.stopped_cleanly, opened.recovered.clean), (false, Some(Generation(1))));
}

#[test]
fn generations_follow_the_wall_clock_but_never_decrease() {
    let disk = SimDisk::new();
    assert_eq!(open_at(&disk, 50_000).0.identity.generation, Generation(50));
    let (first, second) = (open_at(&disk, 50_000).0.identity, open_at(&disk, 9_000).0.identity);
    assert_eq!((first.generation, second.generation), (Generation(51), Generation(52)));
    assert_eq!((first.member, first.actor), (second.member, second.actor));
}

#[test]
fn appends_during_a_write_form_the_next_batch() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    let mut files = OpenFiles::default();
    let first = log.append(&entry(b"a", b"1")).expect("the record fits");
    let write = log.take_write(true).expect("a batch is pending");
    let second = log.append(&entry(b"b", b"2")).expect("the record fits");
    let third = log.append(&entry(b"c", b"3")).expect("the record fits");
    assert_eq!(log.take_write(true), None);
    assert_eq!(log.progress().durable, Lsn(0));
    for (appended, key) in [(first, b"a"), (second, b"b"), (third, b"c")] {
        let (lsn, record) =
            Record::read(log.peek(appended.location).expect("the record is pending")).expect("the record is intact");
        assert!(lsn == appended.position && matches!(record, Record::Entry { key: got, .. } if got == key));
    }
    let DiskDone::Written(done) = execute(&disk, &mut files, DiskJob::Write(write)) else { unreachable!() };
    assert_eq!(log.on_write_done(done).map(|progress| progress.durable), Ok(first.position));
    assert_eq!(log.peek(first.location), None);
    assert_eq!(run_disk_jobs(&disk, &mut log, true), (1, 1));
    assert_eq!(log.progress().durable, third.position);
    for appended in [first, second, third] {
        let DiskDone::Read(read) = execute(&disk, &mut files, DiskJob::Read(log.read_job(5, appended.location))) else {
            unreachable!()
        };
        let bytes = read.result.expect("the record is on disk");
        assert_eq!(Record::read(&bytes).map(|(lsn, _)| lsn), Ok(appended.position));
    }
}

#[test]
fn written_records_are_not_durable_until_synced() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    let appended = log.append(&entry(b"a", b"1")).expect("the record fits");
    assert_eq!(run_disk_jobs(&disk, &mut log, false), (1, 0));
    assert_eq!((log.progress().written, log.progress().durable), (appended.position, Lsn(0)));
    assert_eq!(log.take_write(false), None);
    assert!(!log.needs_idle_mark());
    assert_eq!(run_disk_jobs(&disk, &mut log, true), (1, 1));
    assert!(log.progress().durable > appended.position);
    assert_eq!(log.take_write(true), None);
    let cut = disk.after_power_cut(|_| WriteFate::Lost);
    assert_eq!(open_at(&cut, 0).1, [(b"a".to_vec(), appended.position)]);
}

#[test]
fn an_idle_log_syncs_one_mark_and_then_nothing() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    assert_eq!(log.take_idle_mark(), None);
    let appended = log.append(&entry(b"a", b"1")).expect("the record fits");
    assert_eq!(log.take_idle_mark(), None);
    run_disk_jobs(&disk, &mut log, true);
    let write = log.take_idle_mark().expect("no mark follows the last batch");
    assert!(write.sync);
    let DiskDone::Written(done) = execute(&disk, &mut OpenFiles::default(), DiskJob::Write(write)) else { unreachable!() };
    log.on_write_done(done).expect("the disk works");
    assert_eq!(log.take_idle_mark(), None);
    // The mark distinguishes corruption of that batch from a torn write.
    disk.damage(&segment_path(1), |bytes| bytes[appended.location.byte() as usize + 20] ^= 1);
    let OpenError::Recovery(RecoveryError::Rot(corruption)) = open_error(&disk) else { panic!("expected a corruption error") };
    assert_eq!(
        (corruption.file, corruption.offset, corruption.position),
        (segment_path(1), appended.location.byte(), appended.position)
    );
}

#[test]
fn a_failed_sync_ends_the_log() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    log.append(&entry(b"a", b"1")).expect("the record fits");
    let write = log.take_write(true).expect("a batch is pending");
    // The calls are open, write, sync; fail the sync.
    disk.set_faults(Faults { fail: Some(2), ..Faults::default() });
    let DiskDone::Written(done) = execute(&disk, &mut OpenFiles::default(), DiskJob::Write(write)) else { unreachable!() };
    assert!(log.on_write_done(done).is_err());
    log.append(&entry(b"b", b"2")).expect("the record fits");
    assert_eq!((log.take_write(true), log.take_idle_mark(), log.take_prepare(0, 0)), (None, None, None));
    assert_eq!(log.progress().durable, Lsn(0));
}

#[test]
fn writes_resume_without_loss_after_a_full_disk() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    disk.set_faults(Faults { capacity: Some(20 << 10), ..Faults::default() });
    let appended: Vec<_> = (0..40u8).map(|number| log.append(&entry(&[number], &[7; 500])).expect("the record fits")).collect();
    run_disk_jobs(&disk, &mut log, true);
    assert!(log.is_full() && log.progress().durable < appended[0].position);
    assert_eq!(log.take_prepare(500, 0), None);
    disk.set_faults(Faults::default());
    let prepare = log.take_prepare(1_000, 0).expect("allocation is retried after a second");
    let DiskDone::Prepared(done) = execute(&disk, &mut OpenFiles::default(), DiskJob::Prepare(prepare)) else { unreachable!() };
    log.on_prepared(done).expect("the disk has space again");
    assert!(!log.is_full());
    run_disk_jobs(&disk, &mut log, true);
    assert_eq!(open_at(&disk.after_power_cut(|_| WriteFate::Lost), 0).1.len(), 40);
}

#[test]
fn a_record_larger_than_a_segment_gets_one_that_holds_it() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    let large = vec![3; 2 << 20];
    let appended = log.append(&entry(b"large", &large)).expect("the record fits");
    log.append(&entry(b"small", b"1")).expect("the record fits");
    run_disk_jobs(&disk, &mut log, true);
    let DiskDone::Read(read) = execute(&disk, &mut OpenFiles::default(), DiskJob::Read(log.read_job(0, appended.location))) else {
        unreachable!()
    };
    let bytes = read.result.expect("the record is on disk");
    assert!(matches!(Record::read(&bytes), Ok((_, Record::Entry { entry, .. })) if entry == large));
    let too_large = vec![3; RECORD_BYTES_MAX];
    assert!(log.append(&entry(b"too large", &too_large)).is_err());
    log.append(&entry(b"small again", b"2")).expect("the record fits");
    run_disk_jobs(&disk, &mut log, true);
    assert_eq!(open_at(&disk, 0).1.len(), 3);
}

/// Writes two records in one multi-sector batch. Returns the disk before and after the batch is durable.
fn two_records_in_one_batch() -> (SimDisk, SimDisk) {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    log.append(&entry(b"first", &[1; 500])).expect("the record fits");
    log.append(&entry(b"second", &[2; 700])).expect("the record fits");
    let write = log.take_write(false).expect("a batch is pending");
    execute(&disk, &mut OpenFiles::default(), DiskJob::Write(write));
    (disk.copy(), disk.after_power_cut(|_| WriteFate::Kept))
}

#[test]
fn the_tail_of_a_torn_batch_never_joins_a_later_batch() {
    let (unsynced, _) = two_records_in_one_batch();
    // Lose the sector with the mark and most of the first record. The second record stays intact.
    let disk = unsynced.after_power_cut(|piece| if piece == 0 { WriteFate::Lost } else { WriteFate::Kept });
    let (mut opened, found) = open_at(&disk, 0);
    assert!(found.is_empty() && opened.recovered.cut_bytes > 700);
    // Append the first record again. It ends where the stale second record begins, which has the next LSN.
    opened.log.append(&entry(b"first", &[1; 500])).expect("the record fits");
    run_disk_jobs(&disk, &mut opened.log, true);
    let keys: Vec<_> = open_at(&disk, 0).1.into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, [b"first".to_vec()]);
}

#[test]
fn a_reappearing_sector_does_not_resurrect_truncated_records() {
    let (unsynced, intact) = two_records_in_one_batch();
    let disk = unsynced.after_power_cut(|piece| if piece == 2 { WriteFate::Lost } else { WriteFate::Kept });
    let (mut opened, found) = open_at(&disk, 0);
    assert_eq!(found.len(), 1);
    opened.log.append(&entry(b"third", &[3; 50])).expect("the record fits");
    run_disk_jobs(&disk, &mut opened.log, true);
    let path = segment_path(1);
    let bytes = intact.durable_files().into_iter().find(|(name, _)| *name == path).expect("the segment exists").1;
    disk.damage(&path, |to| to.copy_from_slice(&bytes));
    let keys: Vec<_> = open_at(&disk, 0).1.into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, [b"first".to_vec(), b"third".to_vec()]);
}

#[test]
fn a_damaged_record_is_not_read() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    let appended = log.append(&entry(b"a", &[7; 100])).expect("the record fits");
    run_disk_jobs(&disk, &mut log, true);
    let path = segment_path(appended.location.segment);
    for byte in appended.location.byte()..appended.location.byte() + 100 {
        let copy = disk.copy();
        copy.damage(&path, |bytes| bytes[byte as usize] ^= 0x10);
        let job = DiskJob::Read(log.read_job(0, appended.location));
        let DiskDone::Read(read) = execute(&copy, &mut OpenFiles::default(), job) else { unreachable!() };
        assert!(matches!(read.result, Err(ReadError::Damaged { .. })), "byte {byte}");
    }
    disk.lose(&path);
    let job = DiskJob::Read(log.read_job(0, appended.location));
    let DiskDone::Read(read) = execute(&disk, &mut OpenFiles::default(), job) else { unreachable!() };
    assert!(matches!(read.result, Err(ReadError::Damaged { .. })));
}

#[test]
fn unknown_files_are_kept_and_temporary_files_removed() {
    let disk = SimDisk::new();
    let mut log = open_at(&disk, 0).0.log;
    log.append(&entry(b"a", b"1")).expect("the record fits");
    run_disk_jobs(&disk, &mut log, true);
    use henge::unstable::storage::{Disk, Mode};
    disk.open("log/notes.txt", Mode::Create).expect("the file is created");
    disk.open("tmp/half", Mode::Create).expect("the file is created");
    let (opened, found) = open_at(&disk, 0);
    assert_eq!((opened.recovered.strangers, found.len()), (vec!["notes.txt".to_string()], 1));
    assert_eq!(disk.list("tmp"), Ok(vec![]));
    assert_eq!(disk.list("log").expect("the directory is readable").len(), 3);
}

#[test]
fn one_corrupt_identity_slot_is_tolerated_but_not_two() {
    let disk = SimDisk::new();
    let identity = open_at(&disk, 0).0.identity;
    for slot in ["NODE.0", "NODE.1"] {
        let copy = disk.copy();
        copy.damage(slot, |bytes| bytes.truncate(7));
        let reopened = open_at(&copy, 0).0.identity;
        assert_eq!((reopened.member, reopened.generation), (identity.member, Generation(2)));
    }
    let both = disk.copy();
    ["NODE.0", "NODE.1"].into_iter().for_each(|slot| both.damage(slot, |bytes| bytes[30] ^= 1));
    assert!(matches!(open_error(&both), OpenError::Identity(_)));
    let none = disk.copy();
    ["NODE.0", "NODE.1"].into_iter().for_each(|slot| none.lose(slot));
    assert!(matches!(open_error(&none), OpenError::Nameless(_)));
}

#[test]
fn the_same_seed_writes_the_same_bytes() {
    let write = || {
        let disk = SimDisk::new();
        let mut log = open_at(&disk, 5_000).0.log;
        (0..50u8).for_each(|number| {
            log.append(&entry(&[number], &[number; 300])).expect("the record fits");
            run_disk_jobs(&disk, &mut log, number % 3 == 0);
        });
        disk.durable_files()
    };
    assert_eq!(write(), write());
}
