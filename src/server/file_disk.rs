//! The file system implementation of [`Disk`].
//!
//! `preadv2`, `fadvise` and `fallocate` are used on Linux only. Other platforms get the trait's default methods.

use super::data_dir::{self, DIR_MODE, FILE_MODE};
use crate::storage::{Call, Disk, DiskError, Mode, Reason};
#[cfg(target_os = "linux")]
use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
#[cfg(target_os = "linux")]
use rustix::io::{Errno, ReadWriteFlags, preadv2, retry_on_intr};
use std::collections::HashMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;

/// Capacity of the channel in `pipe`.
const PIPE_CAPACITY: usize = 4;

/// A data directory, locked exclusively by this process.
pub struct FileDisk {
    root: PathBuf,
    /// Files currently open in `Mode::Write`, by path, so that threads share one descriptor.
    shared: Mutex<HashMap<String, Weak<File>>>,
    /// The directory lock. The operating system releases it however the process exits.
    _lock: File,
}

/// An open file, with its path for error messages.
pub struct OpenFile {
    file: Arc<File>,
    path: String,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileDiskError {
    /// Another process holds its lock.
    #[error("another henge process ({holder}) is using the data directory {root:?}; stop it, or use a different directory")]
    InUse {
        /// The data directory.
        root: PathBuf,
        /// The lock holder, as `pid N` if known.
        holder: String,
    },
    /// The data directory cannot be created, read or written.
    #[error("the data directory {root:?} cannot be used: {}; choose a directory that this user can write to", describe(error))]
    Io {
        /// The data directory.
        root: PathBuf,
        /// The operating system error.
        error: io::Error,
    },
}

/// Rewords the misleading system error (`File exists`) for a file in place of a directory.
fn describe(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory => "the path or one of its parents is a file".to_string(),
        _ => error.to_string(),
    }
}

impl FileDisk {
    /// Opens the data directory, creating it if needed, and locks it until the disk is dropped. Fails if it is locked or
    /// inaccessible.
    pub fn open(root: &Path) -> Result<FileDisk, FileDiskError> {
        let failed = |error| FileDiskError::Io { root: root.into(), error };
        data_dir::create(root).map_err(failed)?;

        let path = root.join("LOCK");
        let mut lock =
            File::options().read(true).write(true).create(true).truncate(false).mode(FILE_MODE).open(path).map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                let known = lock.read_to_string(&mut pid).is_ok() && !pid.trim().is_empty();
                let holder = if known { format!("pid {}", pid.trim()) } else { "pid unknown".into() };
                return Err(FileDiskError::InUse { root: root.into(), holder });
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }

        // Overwritten in place, which needs no new block. The pid is informational, so a full disk does not prevent the start.
        let pid = format!("{}\n", std::process::id());
        match lock.write_all_at(pid.as_bytes(), 0).and_then(|()| lock.set_len(pid.len() as u64)) {
            Err(error) if is_full(&error) => drop(lock.set_len(0)),
            written => written.map_err(failed)?,
        }

        Ok(FileDisk { root: root.into(), shared: Mutex::default(), _lock: lock })
    }

    /// Opens a data directory without writing to it, and keeps peers from starting in it. Returns `None` if one is running.
    pub(crate) fn open_stopped(root: &Path) -> io::Result<Option<FileDisk>> {
        let lock = match File::open(root.join("LOCK")) {
            Err(error) if error.kind() == ErrorKind::NotFound => File::open(root)?,
            lock => lock?,
        };
        // Other errors come from file systems without locks, which may well hold copies.
        let is_running = matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
        Ok((!is_running).then(|| FileDisk { root: root.into(), shared: Mutex::default(), _lock: lock }))
    }

    /// The data directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn shared(&self) -> MutexGuard<'_, HashMap<String, Weak<File>>> {
        // Entries are independent, so a panic cannot leave the map inconsistent.
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn error(call: Call, path: &str, error: io::Error) -> DiskError {
    let reason = match error.kind() {
        ErrorKind::NotFound => Reason::NotFound,
        _ if is_full(&error) => Reason::Full,
        _ => Reason::Other,
    };
    DiskError { call, path: path.into(), reason, message: error.to_string() }
}

/// The space that the file system of a directory has left for this user.
pub(super) fn free_bytes(dir: &Path) -> Option<u64> {
    rustix::fs::statvfs(dir).ok().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

impl Disk for FileDisk {
    type File = OpenFile;

    fn make_dir(&self, path: &str) -> Result<(), DiskError> {
        fs::DirBuilder::new().recursive(true).mode(DIR_MODE).create(self.root.join(path)).map_err(|e| error(Call::MakeDir, path, e))
    }

    fn open(&self, path: &str, mode: Mode) -> Result<OpenFile, DiskError> {
        if mode == Mode::Write
            && let Some(file) = self.shared().get(path).and_then(Weak::upgrade)
        {
            return Ok(OpenFile { file, path: path.into() });
        }

        let mut options = File::options();
        match mode {
            Mode::Read => options.read(true),
            Mode::Write => options.read(true).write(true),
            Mode::Create => options.read(true).write(true).create(true).truncate(true).mode(FILE_MODE),
        };
        let file = Arc::new(options.open(self.root.join(path)).map_err(|e| error(Call::Open, path, e))?);

        if mode == Mode::Write {
            // These files get random single-record reads, so readahead is wasted. The advice is best effort.
            #[cfg(target_os = "linux")]
            let _ = fadvise(&*file, 0, None, Advice::Random);
            self.shared().insert(path.into(), Arc::downgrade(&file));
        }
        Ok(OpenFile { file, path: path.into() })
    }

    fn read_at(&self, file: &OpenFile, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let mut done = 0;
        while done < into.len() {
            match file.file.read_at(&mut into[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(error(Call::Read, &file.path, e)),
            }
        }
        Ok(done)
    }

    #[cfg(target_os = "linux")]
    fn read_in_memory(&self, file: &OpenFile, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let mut into = [io::IoSliceMut::new(into)];
        // On any error, fall back to an ordinary read, which reports it properly.
        Ok(preadv2(&*file.file, &mut into, offset, ReadWriteFlags::NOWAIT).unwrap_or(0))
    }

    #[cfg(target_os = "linux")]
    fn begin_read(&self, file: &OpenFile, offset: u64, bytes: usize) {
        // Best effort.
        let _ = fadvise(&*file.file, offset, std::num::NonZeroU64::new(bytes as u64), Advice::WillNeed);
    }

    fn write_at(&self, file: &OpenFile, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        file.file.write_all_at(bytes, offset).map_err(|e| error(Call::Write, &file.path, e))
    }

    #[cfg(target_os = "linux")]
    fn set_aside(&self, file: &OpenFile, size: u64) -> Result<bool, DiskError> {
        // Some file systems return `EINTR` when the process gets a signal.
        match retry_on_intr(|| fallocate(&*file.file, FallocateFlags::empty(), 0, size)) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
            Err(e) => Err(error(Call::Write, &file.path, e.into())),
        }
    }

    fn sync(&self, file: &OpenFile) -> Result<(), DiskError> {
        file.file.sync_data().map_err(|e| error(Call::Sync, &file.path, e))
    }

    fn sync_dir(&self, path: &str) -> Result<(), DiskError> {
        let dir = File::open(self.root.join(path)).map_err(|e| error(Call::SyncDir, path, e))?;
        dir.sync_all().map_err(|e| error(Call::SyncDir, path, e))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        // Hold the lock so that no thread gets a cached handle for either path during the rename.
        let mut shared = self.shared();
        shared.remove(from);
        shared.remove(to);
        fs::rename(self.root.join(from), self.root.join(to)).map_err(|e| error(Call::Rename, from, e))
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        self.shared().remove(path);
        fs::remove_file(self.root.join(path)).map_err(|e| error(Call::Remove, path, e))
    }

    fn list(&self, path: &str) -> Result<Vec<String>, DiskError> {
        let failed = |e| error(Call::List, path, e);
        let mut names = Vec::new();
        for entry in fs::read_dir(self.root.join(path)).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if entry.file_type().map_err(failed)?.is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn size(&self, file: &OpenFile) -> Result<u64, DiskError> {
        Ok(file.file.metadata().map_err(|e| error(Call::Size, &file.path, e))?.len())
    }

    fn free(&self) -> u64 {
        free_bytes(&self.root).unwrap_or(u64::MAX)
    }

    fn pipe<T: Send, R: Send>(&self, produce: impl FnOnce(&mut dyn FnMut(T)) -> R + Send, consume: impl FnMut(T) + Send) -> R {
        thread::scope(|scope| {
            let (into, from) = sync_channel(PIPE_CAPACITY);
            // The send fails only if the consumer panicked, and that panic propagates.
            let producer = scope.spawn(move || produce(&mut |produced| drop(into.send(produced))));
            from.into_iter().for_each(consume);
            producer.join().unwrap_or_else(|panic| resume_unwind(panic))
        })
    }
}

#[cfg(test)]
mod tests;
