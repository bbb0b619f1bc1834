//! This peer's copy of the token table, and the `TOKENS` file that keeps it across restarts.

use super::Access;
use crate::auth::TokenTable;
use crate::server::ServeError;
use crate::server::driver::SharedDriver;
use crate::server::file_disk::FileDisk;
use crate::storage::{Disk, DiskError, Mode};
use crate::system::wall_ms;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const FILE: &str = "TOKENS";
const TEMPORARY_FILE: &str = "TOKENS.new";
/// Delay after a failed write, usually caused by a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timers do not follow the wall clock, which may be set at any time.
const CLOCK_POLL_MS: u64 = 1_000;

pub(in crate::server) struct TokenReplica {
    access: Arc<Access>,
    table: TokenTable,
    digest: u64,
    /// The digest of the table in the file.
    stored: u64,
    /// Identifies this process in the dots of the tokens that it creates.
    actor: u64,
    /// Fires when the table changes, or any member reports it stored.
    progress: watch::Sender<()>,
}

impl TokenReplica {
    /// Reads the file. If it is corrupt, no token is valid until another member sends the table.
    pub(in crate::server) fn open(disk: &FileDisk, access: Arc<Access>) -> Result<TokenReplica, ServeError> {
        let path = disk.root().join(FILE);
        let unusable = |reason: String| ServeError::Store { reason: format!("cannot read {}: {reason}", path.display()) };
        let table = match std::fs::read(&path).map(|file| TokenTable::decode(&file)) {
            Ok(Ok(Some(table))) => table,
            Ok(Ok(None)) => {
                tracing::error!(file = %path.display(), "the token file is corrupt; refusing all tokens until another member sends them");
                TokenTable::default()
            }
            Ok(Err(version)) => {
                return Err(unusable(format!("it has format version {version}; run the newer henge that wrote it")));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => TokenTable::default(),
            Err(error) => return Err(unusable(error.to_string())),
        };

        access.install(&table, wall_ms());
        let digest = table.digest();
        Ok(TokenReplica { access, table, digest, stored: digest, actor: rand::random(), progress: watch::Sender::default() })
    }

    pub(in crate::server) fn table(&self) -> &TokenTable {
        &self.table
    }

    pub(in crate::server) fn digest(&self) -> u64 {
        self.digest
    }

    pub(in crate::server) fn stored_digest(&self) -> u64 {
        self.stored
    }

    /// Runs `change` with the table and this process's actor. The result takes effect at once, and is stored in the background.
    pub(in crate::server) fn update<T>(&mut self, change: impl FnOnce(&mut TokenTable, u64) -> T) -> T {
        let result = change(&mut self.table, self.actor);
        let digest = self.table.digest();
        if std::mem::replace(&mut self.digest, digest) != digest {
            self.access.install(&self.table, wall_ms());
        }
        self.progress.send_replace(());
        result
    }

    /// Installs the tokens that are valid now, and updates the names of those that are not. Returns the milliseconds until the next
    /// call is due; `None` if no token has an expiry.
    fn follow_clock(&self, expired: &mut BTreeSet<String>) -> Option<u64> {
        let now_ms = wall_ms();
        let expiries = || self.table.with_extras().filter_map(|(record, extras)| Some((&record.name, extras.expires_ms?)));
        if expiries().next().is_none() {
            expired.clear();
            return None;
        }

        self.access.install(&self.table, now_ms);
        let before = std::mem::take(expired);
        expired.extend(expiries().filter(|(_, expires_ms)| *expires_ms <= now_ms).map(|(name, _)| name.clone()));
        for name in expired.difference(&before) {
            tracing::warn!(token = %name, "token expired");
        }

        let remaining = expiries().map(|(_, expires_ms)| expires_ms.saturating_sub(now_ms)).filter(|ms| *ms > 0);
        Some(remaining.fold(CLOCK_POLL_MS, u64::min))
    }

    pub(super) fn watch(&self) -> watch::Receiver<()> {
        self.progress.subscribe()
    }
}

/// Writes the table whenever it has changed, and then tells the other members. The weak reference lets a stopping server release its
/// directory.
pub(in crate::server) async fn store_tokens(driver: SharedDriver, disk: Weak<FileDisk>) {
    let mut progress = driver.borrow().tokens.watch();
    let mut has_failed = false;
    loop {
        let unstored = {
            let tokens = &driver.borrow().tokens;
            (tokens.stored != tokens.digest).then(|| (tokens.table.encode(), tokens.digest))
        };
        let Some((contents, digest)) = unstored else {
            let Ok(()) = progress.changed().await else { return };
            continue;
        };

        let Some(disk) = disk.upgrade() else { return };
        let Ok(written) = tokio::task::spawn_blocking(move || replace_file(&disk, &contents)).await else { return };
        match written {
            Ok(()) => {
                let mut driver = driver.borrow_mut();
                driver.tokens.stored = digest;
                has_failed = false;
                driver.tokens.progress.send_replace(());
                driver.announce_stored_tokens();
            }
            Err(error) => {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::error!(%error, "cannot store the tokens; they are in effect until a restart, and the write is retried");
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Ends each token at its expiry. One that has expired by a wrong clock is valid again once that is corrected.
pub(in crate::server) async fn expire_tokens(driver: SharedDriver) {
    let mut progress = driver.borrow().tokens.watch();
    let mut expired = BTreeSet::new();
    loop {
        let wait_ms = driver.borrow().tokens.follow_clock(&mut expired);
        match wait_ms {
            Some(ms) => _ = timeout(Duration::from_millis(ms), progress.changed()).await,
            None => _ = progress.changed().await,
        }
    }
}

fn replace_file(disk: &FileDisk, contents: &[u8]) -> Result<(), DiskError> {
    let file = disk.open(TEMPORARY_FILE, Mode::Create)?;
    disk.write_at(&file, 0, contents)?;
    disk.sync(&file)?;
    disk.rename(TEMPORARY_FILE, FILE)?;
    disk.sync_dir("")
}
