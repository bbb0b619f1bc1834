//! Per-test directories.

use super::machine;
use std::path::{Path, PathBuf};

/// A test's directory. Removed on drop unless the test fails.
pub struct Folder {
    path: PathBuf,
}

impl Folder {
    /// Creates an empty directory. `name` must be unique within the process.
    ///
    /// Every test that starts processes needs one first, so this is also where it waits for its share of the machine.
    pub fn new(name: &str) -> Folder {
        machine::share_a_core();

        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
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
