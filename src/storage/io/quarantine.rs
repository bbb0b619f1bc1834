//! The quarantine directory, where discarded files are kept for inspection.

use super::disk::{Disk, DiskError, Mode, Reason};
use crate::vclock::Generation;
use std::collections::BTreeSet;

/// Directory where discarded files are kept for inspection.
pub(in crate::storage) const QUARANTINE_DIR: &str = "quarantine";

/// Moves files to the quarantine directory, skipping missing ones.
pub(in crate::storage) fn quarantine<D: Disk>(disk: &D, generation: Generation, paths: &[String]) -> Result<(), DiskError> {
    if paths.is_empty() {
        return Ok(());
    }

    let dir = format!("{QUARANTINE_DIR}/{}", generation.0);
    disk.make_dir(&dir)?;
    disk.sync_dir(QUARANTINE_DIR)?;

    let parent_dir = |path: &str| path.rsplit_once('/').map_or(String::new(), |(parent, _)| parent.to_string());
    for path in paths {
        let name = path.rsplit('/').next().unwrap_or(path);
        if exists(disk, path)? {
            disk.rename(path, &format!("{dir}/{name}"))?;
        }
    }

    disk.sync_dir(&dir)?;
    let parent_dirs: BTreeSet<String> = paths.iter().map(|path| parent_dir(path)).collect();
    for parent in &parent_dirs {
        disk.sync_dir(parent)?;
    }
    Ok(())
}

pub(in crate::storage) fn exists<D: Disk>(disk: &D, path: &str) -> Result<bool, DiskError> {
    match disk.open(path, Mode::Read) {
        Ok(_) => Ok(true),
        Err(error) if error.reason == Reason::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
