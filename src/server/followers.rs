//! How far the continuous backups and mirrors have got, as they have reported it. Only the status and the metrics use this.
//!
//! It is stored, so that a follower that has stopped is still missed after a restart.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const FILE: &str = "FOLLOWERS";
const FOLLOWERS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 256;
/// Progress alone is stored this often.
const STORE_INTERVAL_MS: u64 = 10_000;

/// All times are in Unix milliseconds.
#[derive(Default)]
pub(super) struct Followers {
    file: PathBuf,
    as_of_ms: BTreeMap<String, u64>,
    stored_ms: u64,
}

impl Followers {
    /// A file that is missing or damaged means that no follower is known.
    pub fn load(dir: &Path) -> Followers {
        let file = dir.join(FILE);
        let as_of_ms = fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        Followers { file, as_of_ms, stored_ms: 0 }
    }

    /// Without a time, it forgets the follower. The error is the reason for a refusal.
    pub fn record(&mut self, name: &str, as_of_ms: Option<u64>, now_ms: u64) -> Result<(), String> {
        let count = self.as_of_ms.len();
        match as_of_ms {
            None => _ = self.as_of_ms.remove(name),
            // The metrics would need escapes for these.
            Some(_) if name.len() > NAME_BYTES_MAX || name.contains(|c: char| c.is_control() || c == '"' || c == '\\') => {
                return Err(format!(
                    "its name must have at most {NAME_BYTES_MAX} bytes, and no quote, backslash or control character"
                ));
            }
            Some(_) if count >= FOLLOWERS_MAX && !self.as_of_ms.contains_key(name) => {
                return Err(format!("the peer knows {count} followers; remove one with `henge cluster forget-follower`"));
            }
            Some(as_of_ms) => _ = self.as_of_ms.insert(name.to_string(), as_of_ms.min(now_ms)),
        }

        if count != self.as_of_ms.len() || now_ms.abs_diff(self.stored_ms) >= STORE_INTERVAL_MS {
            self.stored_ms = now_ms;
            self.store();
        }
        Ok(())
    }

    /// The milliseconds by which each follower is behind.
    pub fn lags_ms(&self, now_ms: u64) -> BTreeMap<String, u64> {
        self.as_of_ms.iter().map(|(name, as_of_ms)| (name.clone(), now_ms.saturating_sub(*as_of_ms))).collect()
    }

    fn store(&self) {
        let file = self.file.clone();
        let text = serde_json::to_vec(&self.as_of_ms).expect("maps with string keys serialize");
        tokio::task::spawn_blocking(move || {
            let opened = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(file);
            if let Err(error) = opened.and_then(|mut file| file.write_all(&text)) {
                tracing::debug!(%error, "cannot store the progress of the followers; a restart will forget it");
            }
        });
    }
}
