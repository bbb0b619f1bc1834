//! Whether a peer's serial databases are loaded and whole, for its readiness and its alarms.

use crate::message::DatabaseId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

#[derive(Default, Debug)]
pub(crate) struct Condition {
    is_loading: AtomicBool,
    is_unreadable: [AtomicBool; DatabaseId::COUNT],
    /// The alarms for lost changes that the peer has yet to raise.
    losses: Mutex<Vec<String>>,
}

impl Condition {
    /// True while the peer loads the databases that existed when it started or joined.
    pub fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Relaxed)
    }

    pub fn set_loading(&self, is_loading: bool) {
        self.is_loading.store(is_loading, Ordering::Relaxed);
    }

    /// The alarm for a damaged journal, while the damage lasts.
    pub fn alarm(&self) -> Option<String> {
        let database = DatabaseId::all().find(|database| self.is_unreadable[database.index()].load(Ordering::Relaxed))?;
        Some(format!(
            "serial database {database} is unreadable: start or replace the peers that are down. If all are up and repaired and \
             this lasts, run `henge restore --overwrite`, or FLUSHDB"
        ))
    }

    pub fn take_losses(&self) -> Vec<String> {
        std::mem::take(&mut self.losses.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn set_unreadable(&self, database: DatabaseId, is_unreadable: bool) {
        self.is_unreadable[database.index()].store(is_unreadable, Ordering::Relaxed);
    }

    pub(super) fn record_loss(&self, database: DatabaseId) {
        self.losses.lock().unwrap_or_else(PoisonError::into_inner).push(format!(
            "serial database {database} has lost acknowledged changes: no owner has its whole journal, so it goes on from the \
             readable part; see docs/operate/recover.md"
        ));
    }
}
