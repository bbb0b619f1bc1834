//! Per-test directories.

use super::machine;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

/// A test's directory. Removed on drop unless the test fails.
pub struct Folder {
    path: PathBuf,
}

impl Folder {
    /// Creates an empty directory, which no other test uses even if it passes the same name.
    ///
    /// Every test that starts processes needs one first, so this is also where it waits for its share of the machine.
    pub fn new(name: &str) -> Folder {
        static CREATED: AtomicUsize = AtomicUsize::new(0);

        machine::share_a_core();

        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}-{number}", std::process::id()));
        // Left by an earlier process with the same PID.
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).expect("target/tmp is writable");
        Folder { path }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("kept the failed test's directory: {}", self.path.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}
