//! Syncing where a file system may not support it, as with some network and FUSE mounts.

use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::path::Path;

/// True if a sync failed because the file system has no such operation. Nothing has been lost then.
pub(super) fn is_unsupported(error: &io::Error) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| [Errno::INVAL, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS].contains(&errno))
}

/// Syncs a file, if its file system can.
pub(crate) fn sync_if_supported(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
}

/// Makes the name of `path` durable, if its directory can be opened and synced.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    match File::open(path.parent().unwrap_or(&path)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        directory => sync_if_supported(&directory?),
    }
}
