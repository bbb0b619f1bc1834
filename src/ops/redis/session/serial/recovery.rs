//! Brings back a database whose journal lacks an entry or a part, as it can after the loss of a majority.
//!
//! A peer that cannot load the journal first tells the others, since any that still has a whole copy in memory can write a snapshot
//! beyond the damage. If none does, the peer truncates the journal to its readable part.

use super::notice::Notice;
use super::sequencer::Sequencer;
use crate::broken::mutant;
use crate::message::RequestError;
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::Catalog;
use std::time::Duration;

/// The first protocol whose notices report damage.
const PROTOCOL_DAMAGE_NOTICES: u16 = 8;
/// How long the catalog must stay unchanged before the journal is truncated. Each part of another peer's snapshot changes it.
const RESCUE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two loads that no client has asked for. Each reads the journal up to the damage.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A sequencer's knowledge of its damaged journal. Times are monotonic.
pub(super) struct Damage {
    catalog: Catalog,
    unchanged_since: Duration,
    pub retry_at: Duration,
}

impl<B: RedisBackend> Sequencer<'_, B> {
    /// Handles a load that has found the journal of this catalog damaged.
    pub(super) async fn recover(&mut self, catalog: Catalog) {
        let now = self.runtime().monotonic();
        let unchanged_since = match &self.damage {
            Some(known) if known.catalog == catalog => known.unchanged_since,
            _ => now,
        };

        self.ask_for_snapshot(&catalog);
        if now >= unchanged_since + RESCUE_TIMEOUT
            && let Err(failure) = self.truncate(&catalog).await
        {
            tracing::debug!(db = %self.journal.database, %failure, "a damaged journal was not truncated; trying again");
        }

        let retry_at = self.runtime().monotonic() + RETRY_INTERVAL;
        self.set_damage(Some(Damage { catalog, unchanged_since, retry_at }));
    }

    pub(super) fn set_damage(&mut self, damage: Option<Damage>) {
        self.databases.usage.condition.set_unreadable(self.journal.database, damage.is_some());
        self.damage = damage;
    }

    fn ask_for_snapshot(&mut self, catalog: &Catalog) {
        mutant!(WholeCopyIgnored, return);
        if self.journal.backend.cluster_protocol() >= Some(PROTOCOL_DAMAGE_NOTICES) {
            let notice = Notice { damaged: Some(catalog.snapshot.clone()), ..Notice::new(self.journal.database, self.copy.head) };
            self.outbox.send(self.journal.backend, &notice);
        }
    }

    async fn truncate(&mut self, catalog: &Catalog) -> Result<(), RequestError> {
        let journal = self.journal;
        let condition = &self.databases.usage.condition;
        self.await_peer(journal.truncate(catalog, || condition.record_loss(journal.database))).await
    }
}
