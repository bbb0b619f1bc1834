//! The time of the cluster's last complete backup, as `henge backup` has reported it. Only the metrics use it.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const FILE: &str = "LAST_BACKUP";

#[derive(Default)]
pub(super) struct LastBackup {
    file: PathBuf,
    /// `None` if no backup is known.
    pub unix_seconds: Option<u64>,
}

impl LastBackup {
    /// A file that is missing or damaged means that no backup is known.
    pub fn load(dir: &Path) -> LastBackup {
        let file = dir.join(FILE);
        let unix_seconds = fs::read_to_string(&file).ok().and_then(|text| text.strip_suffix('\n')?.parse().ok());
        LastBackup { file, unix_seconds }
    }

    pub fn record(&mut self, unix_seconds: u64) {
        self.unix_seconds = Some(unix_seconds);
        let file = self.file.clone();
        tokio::task::spawn_blocking(move || {
            let opened = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(file);
            if let Err(error) = opened.and_then(|mut file| writeln!(file, "{unix_seconds}")) {
                tracing::warn!(%error, "cannot store the time of the last backup; a restart will forget it");
            }
        });
    }
}
