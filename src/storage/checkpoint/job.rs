//! Disk jobs that write checkpoint files and the manifest.

use super::manifest::{checkpoint_path, spare_path};
use super::{CHECKPOINT_DIR, MANIFEST_PATHS};
use crate::broken::mutant;
use crate::storage::io::disk::{Disk, DiskError, Mode, Reason};
use crate::storage::log::segment::TMP_DIR;
use bytes::Bytes;
use std::fmt;

/// A job that writes a checkpoint file.
#[derive(Clone, PartialEq)]
pub struct StoreCheckpointFile {
    /// The number of its file.
    pub number: u64,
    /// An obsolete file to reuse, so that a busy store does not keep creating and deleting files.
    pub over: Option<u64>,
    /// The file's contents.
    pub bytes: Bytes,
    /// The contents of the spare copy; only for the store-wide tables.
    pub spare: Option<Bytes>,
}

/// A job that replaces the manifest.
#[derive(Clone, PartialEq)]
pub struct StoreManifest {
    /// The file's contents.
    pub bytes: Bytes,
    /// Obsolete checkpoint files, set aside for reuse once the manifest is durable.
    pub needless: Vec<u64>,
}

impl fmt::Debug for StoreCheckpointFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let crc = crc32c::crc32c(&self.bytes);
        write!(f, "StoreCheckpointFile({}, over {:?}, {} bytes, CRC {crc:08x})", self.number, self.over, self.bytes.len())
    }
}

impl fmt::Debug for StoreManifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let crc = crc32c::crc32c(&self.bytes);
        write!(f, "StoreManifest({} bytes, CRC {crc:08x}, without {:?})", self.bytes.len(), self.needless)
    }
}

/// Bytes per write and sync; small enough not to stall a concurrent WAL sync.
const CHUNK_BYTES: usize = 1 << 20;

/// Writes a checkpoint file. Its contents are durable on return; `store_manifest` syncs its directory entry.
pub(in crate::storage) fn store_checkpoint_file<D: Disk>(disk: &D, job: &StoreCheckpointFile) -> Result<(), DiskError> {
    if let Some(spare) = &job.spare {
        let path = spare_path(job.number);
        store(disk, &temporary(&path), &path, spare, true)?;
    }

    let written = temporary(&checkpoint_path(job.over.unwrap_or(job.number)));
    mutant!(ImageUnsynced, return store(disk, &written, &checkpoint_path(job.number), &job.bytes, false));
    store(disk, &written, &checkpoint_path(job.number), &job.bytes, true)
}

/// Writes both copies of the manifest in sequence, then sets obsolete files aside. At every point, one copy is intact and all the
/// files it lists exist.
pub(in crate::storage) fn store_manifest<D: Disk>(disk: &D, job: &StoreManifest) -> Result<(), DiskError> {
    mutant!(ImagesRemovedEarly, retire(disk, &job.needless)?);

    // Make the new files' directory entries durable before listing them.
    disk.sync_dir(CHECKPOINT_DIR)?;
    for path in MANIFEST_PATHS {
        store(disk, &temporary(path), path, &job.bytes, true)?;
        disk.sync_dir(CHECKPOINT_DIR)?;
    }

    // Retire files last: until both copies are durable, startup may use a manifest that lists them.
    retire(disk, &job.needless)
}

/// Writes to the temporary path `written`, then renames it to `path`.
fn store<D: Disk>(disk: &D, written: &str, path: &str, bytes: &[u8], is_synced: bool) -> Result<(), DiskError> {
    write(disk, written, bytes, is_synced)?;
    disk.rename(written, path)
}

/// The path of a file that is being written or awaits reuse. Startup clears this directory.
fn temporary(path: &str) -> String {
    path.replacen(CHECKPOINT_DIR, TMP_DIR, 1)
}

fn retire<D: Disk>(disk: &D, numbers: &[u64]) -> Result<(), DiskError> {
    let ignore_missing = |done| match done {
        Err(DiskError { reason: Reason::NotFound, .. }) => Ok(()),
        done => done,
    };

    for number in numbers {
        let path = checkpoint_path(*number);
        let renamed = disk.rename(&path, &temporary(&path));
        if renamed.is_ok() {
            // Free its space now, since an idle store may never reuse it. Reuse truncates it again and reports any error.
            let _ = disk.open(&temporary(&path), Mode::Create);
        }
        ignore_missing(renamed)?;
        ignore_missing(disk.remove(&spare_path(*number)))?;
    }
    Ok(())
}

fn write<D: Disk>(disk: &D, path: &str, bytes: &[u8], is_synced: bool) -> Result<(), DiskError> {
    let write_all = || {
        let file = disk.open(path, Mode::Create)?;
        for (index, chunk) in bytes.chunks(CHUNK_BYTES).enumerate() {
            disk.write_at(&file, (index * CHUNK_BYTES) as u64, chunk)?;
            if is_synced {
                disk.sync(&file)?;
            }
        }
        Ok(())
    };

    let written = write_all();
    if written.is_err() {
        // Free the space in case the disk is full, and report the original error.
        let _ = disk.remove(path);
    }
    written
}
