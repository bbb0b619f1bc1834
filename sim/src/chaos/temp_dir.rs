//! Temporary directories for clusters.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// A cluster's directory. Removed on drop, unless marked as kept or the thread is panicking.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) is_kept: bool,
}

/// Directory name prefix, followed by the harness's PID.
const FOLDERS: &str = "henge-chaos-";
/// Marker file in a directory kept for inspection.
const KEPT: &str = "KEPT";

impl Folder {
    pub(super) fn new(parent: &Path) -> io::Result<Folder> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        std::fs::create_dir_all(parent)?;
        tidy_up(parent);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = parent.join(format!("{FOLDERS}{}-{number}", std::process::id()));
        match std::fs::remove_dir_all(&path) {
            // Left by an earlier process with the same PID.
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        std::fs::create_dir_all(&path)?;
        Ok(Folder { path, is_kept: false })
    }
}

/// Removes directories left by killed harness runs. Skips kept directories and those of live processes.
fn tidy_up(parent: &Path) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let process = name.strip_prefix(FOLDERS).and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
        let is_dead =
            process.is_some_and(|process| Path::new("/proc/self").exists() && !Path::new(&format!("/proc/{process}")).exists());
        if is_dead && !entry.path().join(KEPT).exists() {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_kept || std::thread::panicking() {
            let _ = std::fs::write(self.path.join(KEPT), b"for somebody to look at; nobody else needs it\n");
        } else {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}
