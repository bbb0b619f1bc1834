//! Files for keys, certificates and tokens. An existing file is never overwritten by accident, and a failure leaves nothing behind.

use super::Exit;
use crate::server::file_sync::{sync_if_supported, sync_parent};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A file that has been written and synced. It is removed when dropped, unless it is kept.
pub(super) struct NewFile {
    /// `None` once the file is kept.
    path: Option<PathBuf>,
}

impl NewFile {
    /// Creates a file that only its owner can read.
    pub(super) fn private(path: &Path, contents: &[u8]) -> Result<NewFile, Exit> {
        NewFile::create(path, contents, 0o600)
    }

    pub(super) fn public(path: &Path, contents: &[u8]) -> Result<NewFile, Exit> {
        NewFile::create(path, contents, 0o644)
    }

    pub(super) fn keep(mut self) {
        self.path = None;
    }

    /// Keeps the file under another name, replacing any file there.
    pub(super) fn rename(self, target: &Path) -> Result<(), Exit> {
        if let Some(path) = &self.path {
            fs::rename(path, target).map_err(|error| failed(target, &error))?;
        }
        self.keep();
        sync_parent(target).map_err(|error| failed(target, &error))
    }

    fn create(path: &Path, contents: &[u8], mode: u32) -> Result<NewFile, Exit> {
        let mut file = File::options().write(true).create_new(true).mode(mode).open(path).map_err(|error| failed(path, &error))?;
        let created = NewFile { path: Some(path.to_path_buf()) };
        let written = file.write_all(contents).and_then(|()| sync_if_supported(&file));
        written.and_then(|()| sync_parent(path)).map_err(|error| failed(path, &error))?;
        Ok(created)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            let _ = fs::remove_file(path);
        }
    }
}

fn failed(path: &Path, error: &io::Error) -> Exit {
    let advice = if error.kind() == io::ErrorKind::AlreadyExists { "; remove it, or choose another name" } else { "" };
    Exit::new(Exit::REFUSED, format!("cannot write {}: {error}{advice}", path.display()))
}
