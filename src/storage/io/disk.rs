//! The file system interface used by the log, recovery and the disk threads.

use std::fmt;

/// Blocking access to a data directory. Paths are relative to it and separated by `/`.
///
/// Writes are durable only after a successful [`sync`](Disk::sync) of the file; creations, renames and removals only after
/// [`sync_dir`](Disk::sync_dir) of the directory. After a failed `sync`, nothing written since the last successful one can be
/// trusted, even if a later `sync` succeeds: the pages may have been marked clean and dropped (Rebello et al., ATC 2020).
pub trait Disk: Send + Sync {
    /// An open file.
    type File: Send + Sync;

    /// Creates a directory unless it exists.
    fn make_dir(&self, path: &str) -> Result<(), DiskError>;
    /// Opens a file. Fails with `Reason::NotFound` if it is missing and `mode` requires it to exist.
    fn open(&self, path: &str, mode: Mode) -> Result<Self::File, DiskError>;
    /// Reads at `offset` until `into` is full or the file ends. Returns the number of bytes read.
    fn read_at(&self, file: &Self::File, offset: u64, into: &mut [u8]) -> Result<usize, DiskError>;
    /// Like `read_at`, but reads only from the page cache and never blocks. Returns 0 if unsupported.
    fn read_in_memory(&self, _file: &Self::File, _offset: u64, _into: &mut [u8]) -> Result<usize, DiskError> {
        Ok(0)
    }
    /// Starts asynchronous readahead of a byte range, if supported.
    fn begin_read(&self, _file: &Self::File, _offset: u64, _bytes: usize) {}
    /// Writes all of `bytes` at `offset`, growing the file if needed.
    fn write_at(&self, file: &Self::File, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;
    /// Preallocates a file up to this size; unwritten parts read as zeros. If unsupported, does nothing and returns false, and the
    /// caller writes the zeros.
    fn set_aside(&self, _file: &Self::File, _size: u64) -> Result<bool, DiskError> {
        Ok(false)
    }
    /// Makes the file's bytes and its size durable.
    fn sync(&self, file: &Self::File) -> Result<(), DiskError>;
    /// Makes a directory's entries durable. The empty path is the data directory itself.
    fn sync_dir(&self, path: &str) -> Result<(), DiskError>;
    /// Renames a file, replacing any existing target.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Removes a file.
    fn remove(&self, path: &str) -> Result<(), DiskError>;
    /// The file names in a directory, sorted.
    fn list(&self, path: &str) -> Result<Vec<String>, DiskError>;
    /// The size of a file in bytes.
    fn size(&self, file: &Self::File) -> Result<u64, DiskError>;
    /// Free space in bytes, or `u64::MAX` if unknown.
    fn free(&self) -> u64;

    /// Feeds the items produced by `make` to `take`, in order, and returns the result of `make`. The default runs both on the
    /// calling thread; an implementation with threads overlaps them.
    fn pipe<T: Send, R: Send>(&self, make: impl FnOnce(&mut dyn FnMut(T)) -> R + Send, mut take: impl FnMut(T) + Send) -> R {
        make(&mut take)
    }
}

/// How a file is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Read-only; the file must exist.
    Read,
    /// Read-write; the file must exist.
    Write,
    /// Read-write; creates or truncates the file.
    Create,
}

/// A failed file system call.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the disk failed to {call} {path:?}: {message}")]
pub struct DiskError {
    /// The operation that failed.
    pub call: Call,
    /// The path, relative to the data directory.
    pub path: String,
    /// The kind of failure.
    pub reason: Reason,
    /// The operating system's error message.
    pub message: String,
}

/// The failure kinds that callers distinguish.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// There is no such file.
    NotFound,
    /// The disk is full or the quota is exhausted.
    Full,
    /// Anything else.
    Other,
}

/// The calls of a [`Disk`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Call {
    /// `make_dir`
    MakeDir,
    /// `open`
    Open,
    /// `read_at`
    Read,
    /// `write_at`
    Write,
    /// `sync`
    Sync,
    /// `sync_dir`
    SyncDir,
    /// `rename`
    Rename,
    /// `remove`
    Remove,
    /// `list`
    List,
    /// `size`
    Size,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Call::MakeDir => "create the directory",
            Call::Open => "open",
            Call::Read => "read",
            Call::Write => "write",
            Call::Sync => "sync",
            Call::SyncDir => "sync the directory",
            Call::Rename => "rename",
            Call::Remove => "remove",
            Call::List => "list",
            Call::Size => "get the size of",
        })
    }
}
