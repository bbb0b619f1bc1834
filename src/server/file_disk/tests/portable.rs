//! Runs the file disk without its Linux-only methods, as other platforms compile it.

use super::*;
use crate::storage::{
    DiskDone, DiskJob, OpenFiles, OpenOptions, PrepareSegment, Record, begin_read, execute, open, try_read_inline,
};

struct Portable(FileDisk);

macro_rules! delegate {
    ($($method:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        $(fn $method(&self, $($argument: $type),*) -> Result<$output, DiskError> { self.0.$method($($argument),*) })*
    };
}

impl Disk for Portable {
    type File = OpenFile;

    delegate! {
        make_dir(path: &str) -> ();
        open(path: &str, mode: Mode) -> OpenFile;
        read_at(file: &OpenFile, offset: u64, into: &mut [u8]) -> usize;
        write_at(file: &OpenFile, offset: u64, bytes: &[u8]) -> ();
        sync(file: &OpenFile) -> ();
        sync_dir(path: &str) -> ();
        rename(from: &str, to: &str) -> ();
        remove(path: &str) -> ();
        list(path: &str) -> Vec<String>;
        size(file: &OpenFile) -> u64;
    }

    fn free(&self) -> u64 {
        self.0.free()
    }
}

#[test]
fn the_log_grows_reads_and_recovers_with_portable_calls_only() {
    let dir = tempdir().unwrap();
    let (disk, mut files) = (Portable(FileDisk::open(dir.path()).unwrap()), OpenFiles::default());
    let options = OpenOptions { segment_bytes_min: 8 << 10, ..OpenOptions::new(0, 1) };
    let mut log = open(&disk, &options, &mut |_, _, _| {}).unwrap().log;
    let record = Record::Clock { partition: 1, epoch: 1, clock: &[7; 9_000] };
    let location = log.append(&record).unwrap().location;

    // Linux would allocate this segment with fallocate.
    let prepare = PrepareSegment { with_zeros: false, ..log.take_prepare(0, 0).expect("the record needs a second segment") };
    let DiskDone::Prepared(done) = execute(&disk, &mut files, DiskJob::Prepare(prepare)) else { unreachable!() };
    log.on_prepared(done).unwrap();
    while let Some(write) = log.take_write(true) {
        let DiskDone::Written(done) = execute(&disk, &mut files, DiskJob::Write(write)) else { unreachable!() };
        log.on_write_done(done).unwrap();
    }

    let read = log.read_job(0, location);
    begin_read(&disk, &mut files, &read);
    assert!(try_read_inline(&disk, &mut files, &read).is_none(), "reads go to a disk thread");
    let DiskDone::Read(done) = execute(&disk, &mut files, DiskJob::Read(read)) else { unreachable!() };
    assert_eq!(Record::read(&done.result.unwrap()).unwrap().1, record);

    let mut recovered = Vec::new();
    open(&disk, &options, &mut |_, _, found| recovered.push(*found == record)).unwrap();
    assert_eq!(recovered, [true]);
}
