//! Files for keys, certificates and tokens. An existing file is never overwritten by accident, and a failure leaves nothing behind.

use super::Exit;
use crate::server::file_sync::{sync_if_supported, sync_parent};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use tempfile::TempPath;

/// A file that has been written and synced. It is removed when dropped, unless it is kept.
pub(super) struct NewFile(TempPath);

impl NewFile {
    /// Creates a file that only its owner can read.
    pub(super) fn private(path: &Path, contents: &[u8]) -> Result<NewFile, Exit> {
        NewFile::create(path, contents, 0o600)
    }

    pub(super) fn public(path: &Path, contents: &[u8]) -> Result<NewFile, Exit> {
        NewFile::create(path, contents, 0o644)
    }

    pub(super) fn keep(mut self) {
        self.0.disable_cleanup(true);
    }

    /// Keeps the file under another name, replacing any file there.
    pub(super) fn rename(self, target: &Path) -> Result<(), Exit> {
        self.0.persist(target).map_err(|error| failed(target, &error.error))?;
        sync_parent(target).map_err(|error| failed(target, &error))
    }

    fn create(path: &Path, contents: &[u8], mode: u32) -> Result<NewFile, Exit> {
        let mut file = File::options().write(true).create_new(true).mode(mode).open(path).map_err(|error| failed(path, &error))?;
        let created = NewFile(TempPath::try_from_path(path).map_err(|error| failed(path, &error))?);
        let written = file.write_all(contents).and_then(|()| sync_if_supported(&file));
        written.and_then(|()| sync_parent(path)).map_err(|error| failed(path, &error))?;
        Ok(created)
    }
}

fn failed(path: &Path, error: &io::Error) -> Exit {
    let advice = if error.kind() == io::ErrorKind::AlreadyExists { "; remove it, or choose another name" } else { "" };
    Exit::new(Exit::REFUSED, format!("cannot write {}: {error}{advice}", path.display()))
}
