//! Tests of the file disk, in temporary directories.

mod portable;

use super::*;
use crate::storage::{DiskJob, OpenOptions, Record, execute, open, try_read_inline};
use tempfile::{NamedTempFile, tempdir};

#[test]
fn the_data_directory_lock_is_exclusive() {
    let dir = tempdir().unwrap();
    let disk = FileDisk::open(dir.path()).unwrap();
    let error = FileDisk::open(dir.path()).err().expect("the directory is locked").to_string();
    assert!(error.contains(&format!("pid {}", std::process::id())), "{error}");
    drop(disk);
    FileDisk::open(dir.path()).unwrap();
}

#[test]
fn the_error_for_an_unusable_directory_includes_its_path() {
    let file = NamedTempFile::new().unwrap();
    let error = FileDisk::open(file.path()).err().expect("the path is a file").to_string();
    assert!(error.contains(file.path().to_str().unwrap()), "{error}");
}

#[test]
fn files_are_written_read_moved_listed_and_removed() {
    let dir = tempdir().unwrap();
    let disk = FileDisk::open(dir.path()).unwrap();
    disk.make_dir("log").unwrap();
    disk.make_dir("log").unwrap();
    assert_eq!(disk.open("log/a", Mode::Write).err().map(|error| error.reason), Some(Reason::NotFound));
    let file = disk.open("log/a", Mode::Create).unwrap();
    disk.write_at(&file, 3, b"abc").unwrap();
    disk.sync(&file).unwrap();
    assert_eq!(disk.size(&file), Ok(6));
    let mut bytes = [9; 8];
    assert_eq!(disk.read_at(&file, 0, &mut bytes), Ok(6));
    assert_eq!(&bytes, b"\0\0\0abc\x09\x09");
    assert_eq!(disk.read_at(&file, 7, &mut bytes), Ok(0));
    // Some file systems do not support non-blocking page cache reads.
    let found = disk.read_in_memory(&file, 3, &mut bytes).unwrap();
    assert!(bytes.starts_with(&b"abc"[..found]) && (found == 0 || found == 3));
    let reopened = disk.open("log/a", Mode::Write).unwrap();
    assert!(Arc::ptr_eq(&reopened.file, &disk.open("log/a", Mode::Write).unwrap().file), "the descriptor is shared");
    disk.rename("log/a", "log/b").unwrap();
    assert_eq!(disk.open("log/a", Mode::Write).err().map(|error| error.reason), Some(Reason::NotFound), "the file was renamed");
    disk.sync_dir("log").unwrap();
    disk.make_dir("log/subdir").unwrap();
    assert_eq!(disk.list("log"), Ok(vec!["b".to_string()]));
    disk.remove("log/b").unwrap();
    assert_eq!(disk.remove("log/b").err().map(|error| error.reason), Some(Reason::NotFound));
    assert_eq!(disk.list("log"), Ok(vec![]));
}

#[test]
fn preallocation_keeps_existing_data_and_reads_as_zeros() {
    let dir = tempdir().unwrap();
    let disk = FileDisk::open(dir.path()).unwrap();
    let file = disk.open("a", Mode::Create).unwrap();
    disk.write_at(&file, 0, b"abc").unwrap();
    if disk.set_aside(&file, 8_192).unwrap() {
        let mut bytes = vec![9; 8_192];
        assert_eq!((disk.size(&file), disk.read_at(&file, 0, &mut bytes)), (Ok(8_192), Ok(8_192)));
        assert!(bytes.starts_with(b"abc") && bytes[3..].iter().all(|byte| *byte == 0));
    }
}

#[test]
fn pipe_preserves_order() {
    let dir = tempdir().unwrap();
    let disk = FileDisk::open(dir.path()).unwrap();
    let mut consumed = Vec::new();
    let produced = disk.pipe(|emit| (0..1_000).map(emit).count(), |number| consumed.push(number));
    assert_eq!((produced, consumed), (1_000, (0..1_000).collect()));
}

#[test]
fn a_written_record_is_recovered_on_reopen() {
    let dir = tempdir().unwrap();
    let disk = FileDisk::open(dir.path()).unwrap();
    let options = OpenOptions { segment_bytes_min: 8 << 10, ..OpenOptions::new(0, 1) };
    let mut log = open(&disk, &options, &mut |_, _, _| {}).unwrap().log;
    let appended = log.append(&Record::Clock { partition: 1, epoch: 1, clock: b"clock" }).unwrap();
    let mut files = crate::storage::OpenFiles::default();
    let write = log.take_write(true).expect("a write is pending");
    execute(&disk, &mut files, DiskJob::Write(write));
    let read = log.read_job(7, appended.location);
    if let Some(inline) = try_read_inline(&disk, &mut files, &read) {
        let read = execute(&disk, &mut files, DiskJob::Read(read));
        assert_eq!(format!("{inline:?}"), format!("{read:?}"), "inline and pooled reads agree");
    }
    let mut found = 0;
    open(&disk, &options, &mut |_, _, record| {
        assert_eq!(*record, Record::Clock { partition: 1, epoch: 1, clock: b"clock" });
        found += 1;
    })
    .unwrap();
    assert_eq!(found, 1);
}
