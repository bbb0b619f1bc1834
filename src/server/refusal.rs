//! Lifetime of the `REFUSED` marker, which makes `--quarantine` set all data aside.
//!
//! The marker describes only the latest startup. Every startup that opens the store removes it; a peer whose data directory really
//! is stale is refused again and rewrites it.

use super::file_disk::FileDisk;
use crate::storage::{Disk, DiskError, REFUSED_FILE, Reason, store_refusal};
use std::fs;

/// Distinguishes our markers from those of earlier versions, which never removed theirs.
const HEADING: &str = "The latest start of this peer was refused.\n";

/// Appended to the error of a refused peer, whose text comes from another peer and recommends `--quarantine`.
pub(super) const BACKUP_WARNING: &str = "WARNING: --quarantine sets ALL data of this peer aside and refills it from the others. Use it on \
    one peer at a time, and only while the others hold current data. If you are restoring backups that were copied peer by peer, do not \
    use it: keys would be lost. Merge the copies with `henge backup FILE --from-dir DIR...`, and restore that file into a new \
    cluster (see docs/operate/backup.md)";

/// Writes the marker.
pub(super) fn record(disk: &FileDisk, reason: &str) -> Result<(), DiskError> {
    store_refusal(disk, &format!("{HEADING}{reason}"))
}

/// Removes the marker, if there is one.
pub(super) fn clear(disk: &FileDisk) -> Result<(), DiskError> {
    match disk.remove(REFUSED_FILE) {
        Err(error) if error.reason == Reason::NotFound => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir("")),
    }
}

/// Removes an earlier version's marker if the peer has been started since. Call before opening the store, which rewrites the
/// identity files.
pub(crate) fn discard_if_stale(disk: &FileDisk) -> Result<(), DiskError> {
    let Ok(text) = fs::read(disk.root().join(REFUSED_FILE)) else { return Ok(()) };
    if text.starts_with(HEADING.as_bytes()) {
        return Ok(());
    }
    let modified = |name| fs::metadata(disk.root().join(name)).and_then(|file| file.modified()).ok();
    if modified(REFUSED_FILE) < modified("NODE.0").max(modified("NODE.1")) {
        tracing::info!("removing a stale REFUSED file: the peer has been started since it was written");
        return clear(disk);
    }
    // It must still count after an interrupted `--quarantine`.
    record(disk, &String::from_utf8_lossy(&text))
}
