//! Brings back a database whose journal lacks an entry or a part, as it can after the loss of a majority.
//!
//! A peer that cannot load the journal first tells the others, since any that still has a whole copy in memory can write a snapshot
//! beyond the damage. If none does, the peer truncates the journal to its readable part.

use super::copy::LocalCopy;
use super::env::Env;
use super::notice::{Notice, Outbox, Report};
use super::waiters::Waiters;
use crate::broken::mutant;
use crate::limits::SERIAL_HOLD_MS;
use crate::message::{Reply, Request, ViewState};
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::serial::{Catalog, Head, Snapshot};
use std::time::Duration;

/// How long all members must be up, and the catalog unchanged, before the journal is truncated. Each part of another peer's snapshot
/// changes the catalog, but that peer may first have to finish a long script.
const RESCUE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout at a peer with an earlier copy in memory. That peer goes first, since it may have more than any disk.
const RESCUE_TIMEOUT_WITH_COPY: Duration = Duration::from_secs(10);
/// The pause between two loads that no client has asked for. Each reads the journal up to the damage.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// A sequencer's knowledge of the damage of its journal.
#[derive(Default)]
pub(super) struct Recovery {
    /// Set while this peer cannot load the journal.
    damage: Option<Damage>,
    /// A snapshot from which another peer cannot reach the head, until the compactor has been told.
    reported_snapshot: Option<Snapshot>,
}

/// Times are monotonic.
struct Damage {
    catalog: Catalog,
    /// Since when every member could have rescued the journal of `catalog`. `None` while some member cannot be asked.
    waiting_since: Option<Duration>,
    retry_at: Duration,
}

impl Recovery {
    /// True if a damaged journal is not to be loaded again yet, unless a client asks for it.
    pub fn is_pausing(&self, now: Duration) -> bool {
        self.damage.as_ref().is_some_and(|damage| now < damage.retry_at)
    }

    /// Notes that another peer cannot reach the head from this snapshot.
    pub fn on_report(&mut self, snapshot: Snapshot) {
        self.reported_snapshot = Some(snapshot);
    }

    pub fn take_report(&mut self) -> Option<Snapshot> {
        self.reported_snapshot.take()
    }

    /// Handles a load that has succeeded.
    pub fn on_loaded(&mut self, env: &Env<'_, impl RedisBackend>) {
        self.set_damage(env, None);
    }

    /// Handles a load that has found the journal of this catalog damaged.
    pub async fn on_damaged<'a>(
        &mut self,
        env: &Env<'a, impl RedisBackend>,
        copy: &LocalCopy,
        outbox: &mut Outbox<'a>,
        waiters: &mut Waiters,
        catalog: Catalog,
    ) {
        ask_for_snapshot(env, outbox, copy.head(), &catalog);

        let has_asked_all = are_all_members_up(env.backend()).await;
        let now = env.runtime().monotonic();
        let mut waiting_since = match &self.damage {
            _ if !has_asked_all => None,
            Some(known) if known.catalog == catalog => known.waiting_since.or(Some(now)),
            _ => Some(now),
        };

        let timeout = if copy.earlier().is_some() { RESCUE_TIMEOUT_WITH_COPY } else { RESCUE_TIMEOUT };
        // A raised `--script-time` extends the timeout of holds, for the same reason.
        let for_scripts = env.databases.settings.hold_timeout.saturating_sub(Duration::from_millis(SERIAL_HOLD_MS));
        if waiting_since.is_some_and(|since| now >= since + timeout + for_scripts) {
            let on_loss = || env.usage().condition.record_loss(env.database());
            let truncation = env.journal.truncate(&catalog, copy.earlier().cloned(), on_loss);
            if let Err(failure) = waiters.time_out_during(env.runtime(), truncation).await {
                tracing::debug!(db = %env.database(), %failure, "a damaged journal was not truncated; trying again");
            }
            waiting_since = Some(env.runtime().monotonic());
        }

        let retry_at = env.runtime().monotonic() + RETRY_INTERVAL;
        self.set_damage(env, Some(Damage { catalog, waiting_since, retry_at }));
    }

    /// Handles a load that has failed for another reason, such as a cut. No member could have rescued the journal meanwhile.
    pub fn on_failure(&mut self) {
        if let Some(damage) = &mut self.damage {
            damage.waiting_since = None;
        }
    }

    fn set_damage(&mut self, env: &Env<'_, impl RedisBackend>, damage: Option<Damage>) {
        env.usage().condition.set_unreadable(env.database(), damage.is_some());
        self.damage = damage;
    }
}

fn ask_for_snapshot<'a>(env: &Env<'a, impl RedisBackend>, outbox: &mut Outbox<'a>, head: Head, catalog: &Catalog) {
    mutant!(WholeCopyIgnored, return);
    let report = Some(Report::Damaged(catalog.snapshot.clone()));
    let notice = Notice { report, ..Notice::new(env.database(), head) };
    outbox.send(env.backend(), &notice);
}

/// Any member may have a copy, whether or not it owns the journal.
async fn are_all_members_up(backend: &impl RedisBackend) -> bool {
    mutant!(TruncationAsksMajority, return true);
    let Reply::Status(status) = backend.call(Request::Status).await else { return false };
    status.links.iter().all(|link| link.up) && status.gossip.others.iter().all(|view| view.state == ViewState::Alive)
}
