//! Validating and creating a data directory.

use super::file_disk::FileDiskError;
use super::file_sync::{is_unsupported, sync_parent};
use rustix::fs::{Access, access};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Only the owner has access: the log holds the cluster's key as well as the data.
pub(super) const DIR_MODE: u32 = 0o700;
pub(super) const FILE_MODE: u32 = 0o600;

/// Entries that file systems and operating systems put into an otherwise empty volume.
const VOLUME_ENTRIES: [&str; 8] =
    ["lost+found", ".snapshot", ".snapshots", ".zfs", ".DS_Store", ".fseventsd", ".Spotlight-V100", ".Trashes"];

/// Why a directory cannot serve as the data directory.
#[derive(Debug, thiserror::Error)]
pub(super) enum DataDirError {
    #[error(transparent)]
    Inaccessible(#[from] FileDiskError),
    #[error(
        "the file system of {} cannot sync directories, so a power cut could lose acknowledged writes; give --dir a directory \
         on a local file system, such as ext4 or XFS",
        .dir.display()
    )]
    NoDirectorySync { dir: PathBuf },
    #[error(
        "the directory {} is not empty and is not a henge data directory ({}); give --dir an empty or new directory",
        .dir.display(),
        .examples.join(", ")
    )]
    NotEmpty { dir: PathBuf, examples: Vec<String> },
}

/// Checks, without writing, that `dir` is a peer's directory, is empty, or can be created.
pub(super) fn check(dir: &Path) -> Result<(), DataDirError> {
    let names = list_writable(dir).map_err(|error| FileDiskError::Io { root: dir.into(), error })?;
    if lacks_directory_sync(dir) {
        return Err(DataDirError::NoDirectorySync { dir: dir.into() });
    }

    if names.is_empty() || names.iter().any(|name| name.starts_with("NODE.") || name == "LOCK") {
        return Ok(());
    }
    Err(DataDirError::NotEmpty { dir: dir.into(), examples: names.into_iter().take(3).collect() })
}

/// Tries `dir`, or else its nearest existing ancestor.
fn lacks_directory_sync(dir: &Path) -> bool {
    let existing = std::path::absolute(dir).ok().and_then(|dir| File::open(dir.ancestors().find(|path| path.is_dir())?).ok());
    existing.is_some_and(|directory| directory.sync_data().is_err_and(|error| is_unsupported(&error)))
}

/// Lists `dir`, ignoring `VOLUME_ENTRIES`. Fails unless it, or else its nearest existing ancestor, is writable.
fn list_writable(dir: &Path) -> io::Result<Vec<String>> {
    let dir = std::path::absolute(dir)?;
    let mut names: Vec<String> = match fs::read_dir(&dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect(),
    };
    names.retain(|name| !VOLUME_ENTRIES.contains(&name.as_str()));
    let existing = dir.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(&dir);
    access(existing, Access::WRITE_OK | Access::EXEC_OK)?;
    Ok(names)
}

/// Creates `dir` as a private directory, and missing ancestors as ordinary ones. An existing directory keeps its mode.
///
/// Syncs the parent of each: otherwise a power cut could lose the directory with all the synced files in it.
pub(crate) fn create(dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let missing = dir.ancestors().take_while(|path| !path.exists()).count();
    dir.parent().map_or(Ok(()), fs::create_dir_all)?;
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(&dir)?;
    // An existing directory may have been created a moment ago, but may also be a mount point whose parent cannot be synced.
    for created in dir.ancestors().take(missing.max(1)) {
        match sync_parent(created) {
            Err(error) if missing > 0 => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Warns if every user can reach the log. Modes are not changed: a backup job may rely on them.
pub(super) fn warn_if_exposed(dir: &Path) {
    let is_open = |path: &Path| fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o001 != 0);
    if is_open(dir) && is_open(&dir.join("log")) {
        tracing::warn!(dir = %dir.display(), "the data directory holds the cluster's key and is open to other users; run chmod 700 on it");
    }
}
