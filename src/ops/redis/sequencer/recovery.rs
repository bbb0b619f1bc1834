//! Brings back a database whose journal lacks an entry or a part, as it can after the loss of a majority.
//!
//! A peer that cannot load the journal first tells the others, since any that still has a whole copy in memory can write a snapshot
//! beyond the damage. If none does, the peer truncates the journal to its readable part.

use super::notice::{Notice, PROTOCOL_REPORTS, Report};
use super::task::Sequencer;
use crate::broken::mutant;
use crate::limits::SERIAL_HOLD_MS;
use crate::message::{PlainReply, PlainRequest, RequestError, ViewState};
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::Catalog;
use std::time::Duration;

/// How long all members must be up, and the catalog unchanged, before the journal is truncated. Each part of another peer's snapshot
/// changes the catalog, but that peer may first have to finish a long script.
const RESCUE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout at a peer with an earlier copy in memory. That peer goes first, since it may have more than any disk.
const RESCUE_TIMEOUT_WITH_COPY: Duration = Duration::from_secs(10);
/// The pause between two loads that no client has asked for. Each reads the journal up to the damage.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A sequencer's knowledge of its damaged journal. Times are monotonic.
pub(super) struct Damage {
    catalog: Catalog,
    /// Since when every member could have rescued the journal of `catalog`. `None` while some member cannot be asked.
    waiting_since: Option<Duration>,
    pub retry_at: Duration,
}

impl<B: RedisBackend> Sequencer<'_, B> {
    /// Handles a load that has found the journal of this catalog damaged.
    pub(super) async fn recover(&mut self, catalog: Catalog) {
        // An older peer cannot be asked for its copy, so nothing may be discarded.
        let is_upgraded = self.journal.backend.cluster_protocol() >= Some(PROTOCOL_REPORTS);
        if is_upgraded {
            self.ask_for_snapshot(&catalog);
        }

        let has_asked_all = is_upgraded && self.are_all_members_up().await;
        let now = self.runtime().monotonic();
        let mut waiting_since = match &self.damage {
            _ if !has_asked_all => None,
            Some(known) if known.catalog == catalog => known.waiting_since.or(Some(now)),
            _ => Some(now),
        };

        let timeout = if self.earlier_copy.is_some() { RESCUE_TIMEOUT_WITH_COPY } else { RESCUE_TIMEOUT };
        // A raised `--script-time` extends the timeout of holds, for the same reason.
        let for_scripts = self.databases.settings.hold_timeout.saturating_sub(Duration::from_millis(SERIAL_HOLD_MS));
        if waiting_since.is_some_and(|since| now >= since + timeout + for_scripts) {
            if let Err(failure) = self.truncate(&catalog).await {
                tracing::debug!(db = %self.journal.database, %failure, "a damaged journal was not truncated; trying again");
            }
            waiting_since = Some(self.runtime().monotonic());
        }

        let retry_at = self.runtime().monotonic() + RETRY_INTERVAL;
        self.set_damage(Some(Damage { catalog, waiting_since, retry_at }));
    }

    /// Handles a load that has failed for another reason, such as a cut. No member could have rescued the journal meanwhile.
    pub(super) fn postpone_truncation(&mut self) {
        if let Some(damage) = &mut self.damage {
            damage.waiting_since = None;
        }
    }

    pub(super) fn set_damage(&mut self, damage: Option<Damage>) {
        self.databases.usage.condition.set_unreadable(self.journal.database, damage.is_some());
        self.damage = damage;
    }

    fn ask_for_snapshot(&mut self, catalog: &Catalog) {
        mutant!(WholeCopyIgnored, return);
        let report = Some(Report::Damaged(catalog.snapshot.clone()));
        let notice = Notice { report, ..Notice::new(self.journal.database, self.copy.head) };
        self.outbox.send(self.journal.backend, &notice);
    }

    /// Any member may have a copy, whether or not it owns the journal.
    async fn are_all_members_up(&self) -> bool {
        mutant!(TruncationAsksMajority, return true);
        let PlainReply::Status(status) = self.journal.backend.call(PlainRequest::Status).await else { return false };
        status.links.iter().all(|link| link.up) && status.gossip.others.iter().all(|view| view.state == ViewState::Alive)
    }

    async fn truncate(&mut self, catalog: &Catalog) -> Result<(), RequestError> {
        let journal = self.journal;
        let condition = &self.databases.usage.condition;
        let earlier = self.earlier_copy.clone();
        self.await_peer(journal.truncate(catalog, earlier, || condition.record_loss(journal.database))).await
    }
}
