//! Temporary directories for clusters.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// A cluster's directory. Removed on drop, unless marked as kept or the thread is panicking.
pub(super) struct TempDir {
    pub(super) path: PathBuf,
    pub(super) is_kept: bool,
}

/// Directory name prefix, followed by the harness's PID.
const DIR_PREFIX: &str = "henge-chaos-";
/// Marker file in a directory kept for inspection.
const KEEP_MARKER: &str = "KEPT";

impl TempDir {
    pub(super) fn new(parent: &Path) -> io::Result<TempDir> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        std::fs::create_dir_all(parent)?;
        remove_stale_dirs(parent);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = parent.join(format!("{DIR_PREFIX}{}-{number}", std::process::id()));
        match std::fs::remove_dir_all(&path) {
            // Left by an earlier process with the same PID.
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        std::fs::create_dir_all(&path)?;
        Ok(TempDir { path, is_kept: false })
    }
}

/// Removes directories left by killed harness runs. Skips kept directories and those of live processes.
fn remove_stale_dirs(parent: &Path) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let pid = name.strip_prefix(DIR_PREFIX).and_then(|rest| rest.split('-').next()?.parse::<u32>().ok());
        let is_dead = pid.is_some_and(|pid| Path::new("/proc/self").exists() && !Path::new(&format!("/proc/{pid}")).exists());
        if is_dead && !entry.path().join(KEEP_MARKER).exists() {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if self.is_kept || std::thread::panicking() {
            let _ = std::fs::write(self.path.join(KEEP_MARKER), b"kept for inspection; safe to delete\n");
        } else {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}
