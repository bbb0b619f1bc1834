//! The state files of `watch` and `mirror`, which one process uses at a time, and replaces whole.

use super::output_file::OutputFile;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Opens or creates a file, and locks it. `None` if another process has it.
pub(super) fn lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::options().read(true).append(true).create(true).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file; choose another name"));
    }
    match file.try_lock() {
        // The other process has replaced the file meanwhile, and holds the new one.
        Ok(()) if file.metadata()?.ino() != fs::metadata(path)?.ino() => Ok(None),
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Replaces a locked file durably. The new one is locked before it gets the name, which must be absolute.
pub(super) fn replace(path: &Path, contents: &[u8]) -> io::Result<File> {
    let mut output = OutputFile::create(path)?;
    let file = output.file().try_clone()?;
    file.try_lock()?;
    output.write(contents)?;
    output.commit_durably().map_err(io::Error::other)?;
    Ok(file)
}
