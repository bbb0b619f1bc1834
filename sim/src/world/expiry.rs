//! End-of-run checks that expired values are purged everywhere, and never early.

use super::World;
use crate::history::{Values, key_name};
use crate::oracle::expiry;
use crate::plan::EPOCH_MS;
use henge::unstable::limits::EXPIRY_GRACE_MS;
use henge::unstable::message::FetchMode;
use std::collections::BTreeSet;

/// Allowance for the expiry sweep, which runs once a second on a limited number of keys (milliseconds).
const SWEEP_ALLOWANCE_MS: u64 = 3_000;
/// Maximum wait for a future expiry (milliseconds). Later ones were set by a clock that was years ahead.
const EXPIRY_WAIT_MAX_MS: u64 = 200_000;

impl World {
    /// Whether all peers are up and none distrusts its own clock.
    pub(crate) fn clocks_are_trusted(&self) -> bool {
        self.members().all(|node| node.peer.as_ref().is_some_and(|peer| peer.clock_skew_warning().is_none()))
    }

    /// The time (microseconds) by which all values that expire soon must be purged, or now if the plan does not wait for that. All
    /// clocks must be correct.
    pub(crate) fn purge_deadline(&self) -> u64 {
        if !self.plan.expiry.as_ref().is_some_and(|expiry| expiry.waits_for_purge) {
            return self.time;
        }
        let now_ms = EPOCH_MS + self.time / 1_000;
        let expiries = self.history.writes().iter().map(|write| write.expiry).filter(|expiry| expiry.is_known);
        let last_ms = expiries.map(|expiry| expiry.at_ms).filter(|at_ms| *at_ms <= now_ms + EXPIRY_WAIT_MAX_MS).max();
        let dropped_ms = last_ms.map_or(now_ms, |last_ms| last_ms + EXPIRY_GRACE_MS + SWEEP_ALLOWANCE_MS);
        self.time.max(dropped_ms.saturating_sub(EPOCH_MS) * 1_000)
    }

    /// Expiry oracle: no owner holds a value past its purge time. All clocks must have been correct for several seconds.
    pub(crate) fn check_expired_purged(&mut self) {
        if self.plan.expiry.is_none() {
            return;
        }
        let due_ms = (EPOCH_MS + self.time / 1_000).saturating_sub(EXPIRY_GRACE_MS + SWEEP_ALLOWANCE_MS);
        let mut kept = BTreeSet::new();
        for key in self.keys().collect::<Vec<_>>() {
            let partition = self.partition(key).0;
            let mut held = Values::new();
            for owner in self.owners(key) {
                let Some(entry) = self.fetch_entry(owner, &key_name(key), FetchMode::Full) else { continue };
                let dots: Vec<_> = entry.dots().collect();
                held.extend(self.dots.values(partition, &dots));
                self.violations.extend(expiry::check_purged(&self.nodes[owner].name, key, &entry, due_ms));
            }
            let wall_ms = self.latest_wall();
            self.violations.extend(expiry::check_no_early_purge(&self.history, key, &held, wall_ms, self.clocks_jumped));
            kept.extend(held);
        }
        let acked = self.history.writes().iter().filter(|write| write.is_acked() && write.expiry.is_known);
        let due = acked.filter(|write| write.may_have_expired(due_ms)).flat_map(|write| &write.values);
        self.stats.dropped = due.filter(|(_, value)| !kept.contains(value)).count() as u64;
    }
}
