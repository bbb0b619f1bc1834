//! The target of `--output`. A regular file is replaced by a rename once it is complete; devices and pipes are written directly.
//!
//! The `atomic-write-file` crate cannot do this job: it fails on the network and FUSE mounts that have no sync.

use crate::server::file_sync::{sync_if_supported, sync_parent};
use rustix::fs::{Access, AtFlags, CWD};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tempfile::{NamedTempFile, TempPath};

/// The name that selects standard output.
pub(super) const STDOUT: &str = "-";
/// The paths that name open descriptors, which would not follow a rename of their file.
const DESCRIPTOR_PATHS: [&str; 4] = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"];

/// A destination that is being written. Dropping it before [`OutputFile::commit`] leaves an existing regular file intact.
pub(super) struct OutputFile {
    file: File,
    replacement: Option<Replacement>,
}

struct Replacement {
    target: PathBuf,
    /// `None` if the file gets a name only when it is complete, so that no signal can leave it behind.
    temporary: Option<TempPath>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CommitError {
    /// The target was not replaced.
    #[error(transparent)]
    Write(#[from] io::Error),
    /// The file is complete and has its name, but a power cut could still undo that.
    #[error(transparent)]
    DirectorySync(io::Error),
}

impl OutputFile {
    pub(super) fn create(path: &Path) -> io::Result<OutputFile> {
        OutputFile::create_with_mode(path, 0o666)
    }

    /// Like `create`, but a regular file is accessible only to its owner, whatever the mode of the one it replaces.
    pub(super) fn create_private(path: &Path) -> io::Result<OutputFile> {
        let output = OutputFile::create_with_mode(path, 0o600)?;
        if output.replacement.is_some() {
            // Some file systems have no modes.
            let _ = output.file.set_permissions(fs::Permissions::from_mode(0o600));
        }
        Ok(output)
    }

    fn create_with_mode(path: &Path, mode: u32) -> io::Result<OutputFile> {
        let direct = |file| Ok(OutputFile { file, replacement: None });
        if path == Path::new(STDOUT) {
            return direct(io::stdout().as_fd().try_clone_to_owned()?.into());
        }

        match fs::metadata(path) {
            Ok(old) if old.is_file() && !DESCRIPTOR_PATHS.iter().any(|prefix| path.starts_with(prefix)) => {
                rustix::fs::access(path, Access::WRITE_OK)?;
                let output = OutputFile::replacing(fs::canonicalize(path)?, 0o600)?;
                // Only root may give a file away, and some file systems have neither owners nor modes.
                let _ = std::os::unix::fs::fchown(&output.file, None, Some(old.gid()));
                let _ = std::os::unix::fs::fchown(&output.file, Some(old.uid()), None);
                let _ = output.file.set_permissions(fs::Permissions::from_mode(old.mode() & 0o777));
                Ok(output)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => match fs::read_link(path) {
                Ok(target) => OutputFile::create_with_mode(&path.with_file_name(target), mode),
                Err(_) => OutputFile::replacing(std::path::absolute(path)?, mode),
            },
            _ => direct(File::create(path)?),
        }
    }

    fn replacing(target: PathBuf, mode: u32) -> io::Result<OutputFile> {
        let (file, temporary) = match target.parent().and_then(|directory| create_unnamed(directory, mode)) {
            Some(file) => (file, None),
            None => {
                let create = |path: &Path| File::options().write(true).create_new(true).mode(mode).open(path);
                let (file, path) = create_beside(&target, create)?.into_parts();
                (file, Some(path))
            }
        };
        Ok(OutputFile { file, replacement: Some(Replacement { target, temporary }) })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    pub(super) fn commit(self) -> io::Result<()> {
        let Some(Replacement { target, temporary }) = self.replacement else { return Ok(()) };
        // A power cut must not replace the old contents with unwritten ones.
        if target.exists() {
            sync_if_supported(&self.file)?;
        }

        let link = |path: &Path| Ok(rustix::fs::linkat(CWD, descriptor_path(&self.file), CWD, path, AtFlags::SYMLINK_FOLLOW)?);
        let temporary = match temporary {
            Some(path) => path,
            None => create_beside(&target, link)?.into_temp_path(),
        };
        Ok(temporary.persist(target)?)
    }

    /// Like `commit`, but a regular file also survives a power cut, as far as its file system can sync.
    pub(super) fn commit_durably(self) -> Result<(), CommitError> {
        if self.file.metadata()?.is_file() {
            sync_if_supported(&self.file)?;
        }
        let target = self.replacement.as_ref().map(|replacement| replacement.target.clone());
        self.commit()?;
        target.map_or(Ok(()), |target| sync_parent(&target).map_err(CommitError::DirectorySync))
    }

    /// Writes contents that are already in memory. A file that is a mount point or in a read-only directory is overwritten in place.
    pub(super) fn save(path: &Path, bytes: &[u8]) -> io::Result<()> {
        use ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
        match OutputFile::create(path).and_then(|mut output| output.write(bytes).and_then(|()| output.commit())) {
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy) && path.is_file() => {
                fs::write(path, bytes)
            }
            result => result,
        }
    }
}

/// Calls `create` with an unused name in the directory of `target`.
fn create_beside<F>(target: &Path, create: impl FnMut(&Path) -> io::Result<F>) -> io::Result<NamedTempFile<F>> {
    tempfile::Builder::new().prefix(".henge-").suffix(".part").make_in(target.parent().unwrap_or(target), create)
}

fn descriptor_path(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(target_os = "linux")]
fn create_unnamed(directory: &Path, mode: u32) -> Option<File> {
    let flags = rustix::fs::OFlags::TMPFILE.bits().cast_signed();
    File::options().write(true).custom_flags(flags).mode(mode).open(directory).ok().filter(|file| descriptor_path(file).exists())
}

#[cfg(not(target_os = "linux"))]
fn create_unnamed(_directory: &Path, _mode: u32) -> Option<File> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_replaces_a_file_and_it_keeps_the_mode_and_symbolic_links() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let (file, link) = (directory.path().join("file"), directory.path().join("link"));
        std::os::unix::fs::symlink("file", &link)?;
        OutputFile::save(&link, b"old")?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640))?;

        OutputFile::create(&link)?.write(b"abandoned")?;
        assert_eq!(fs::read(&file)?, b"old");
        OutputFile::save(&link, b"new")?;
        assert_eq!((fs::read(&file)?, fs::metadata(&file)?.mode() & 0o777), (b"new".to_vec(), 0o640));
        assert_eq!(fs::read_dir(&directory)?.count(), 2);
        Ok(())
    }
}
