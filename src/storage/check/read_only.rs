//! A read-only view of a disk.

use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::log::segment::{COLD_DIR, LOG_DIR, parse_file_name};

/// Wraps a disk and discards all writes. Missing directories list as empty. Segments below `first_segment` are hidden, because the
/// next startup would move them aside.
pub(super) struct ReadOnlyDisk<'a, D> {
    pub disk: &'a D,
    pub first_segment: u32,
}

impl<D: Disk> Disk for ReadOnlyDisk<'_, D> {
    type File = D::File;

    fn make_dir(&self, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn open(&self, path: &str, _: Mode) -> Result<D::File, DiskError> {
        self.disk.open(path, Mode::Read)
    }

    fn read_at(&self, file: &D::File, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        self.disk.read_at(file, offset, into)
    }

    fn write_at(&self, _: &D::File, _: u64, _: &[u8]) -> Result<(), DiskError> {
        Ok(())
    }

    fn sync(&self, _: &D::File) -> Result<(), DiskError> {
        Ok(())
    }

    fn sync_dir(&self, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn rename(&self, _: &str, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn remove(&self, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn list(&self, path: &str) -> Result<Vec<String>, DiskError> {
        let mut names = match self.disk.list(path) {
            Err(error) if error.reason == Reason::NotFound => Vec::new(),
            listed => listed?,
        };
        if path == LOG_DIR || path == COLD_DIR {
            names.retain(|name| parse_file_name(name).is_none_or(|id| id >= self.first_segment));
        }
        Ok(names)
    }

    fn size(&self, file: &D::File) -> Result<u64, DiskError> {
        self.disk.size(file)
    }

    fn free(&self) -> u64 {
        self.disk.free()
    }

    fn pipe<T: Send, R: Send>(&self, make: impl FnOnce(&mut dyn FnMut(T)) -> R + Send, take: impl FnMut(T) + Send) -> R {
        self.disk.pipe(make, take)
    }
}
