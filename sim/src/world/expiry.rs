//! End-of-run checks that expired values are purged everywhere, and never early.

use super::World;
use crate::history::{KeyId, Outcome, Values, Write, key_name};
use crate::oracle::{Violation, expiry, explained};
use crate::plan::EPOCH_MS;
use henge::limits::EXPIRY_GRACE_MS;
use henge::message::FetchMode;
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
            self.check_no_early_purge(key, &held);
            kept.extend(held);
        }
        let acked = self.history.writes().iter().filter(|write| write.is_acked() && write.expiry.is_known);
        let due = acked.filter(|write| write.may_have_expired(due_ms)).flat_map(|write| &write.values);
        self.stats.dropped = due.filter(|(_, value)| !kept.contains(value)).count() as u64;
    }

    /// Whether a later write may have superseded this expired value. A causal context includes stored values that were hidden from
    /// the client because they had expired.
    fn may_be_superseded_while_hidden(&self, expired: &Write, path: &str) -> bool {
        let latest_wall_ms = |later: &Write| if self.clocks_jumped { u64::MAX } else { EPOCH_MS + later.invoked / 1_000 + 1 };
        let covers = |later: &&Write| {
            later.context.is_some()
                && later.outcome != Outcome::Refused
                && later.invoked > expired.invoked
                && later.scope.may_replace(path)
                && expired.may_have_expired(latest_wall_ms(later))
        };
        self.history.of_key(expired.key).any(|later| covers(&later))
    }

    /// Expiry oracle: until some clock passes its purge time, an acknowledged value is either superseded or held by an owner, even
    /// if hidden.
    fn check_no_early_purge(&mut self, key: KeyId, held: &Values) {
        let wall_ms = self.latest_wall().saturating_sub(EXPIRY_GRACE_MS);
        // An expired value that was superseded while hidden still explains the absence of the values that it superseded.
        let written = self.history.of_key(key).flat_map(|write| write.values.iter().map(move |value| (write, value)));
        let unseen =
            written.filter(|(write, (path, _))| self.may_be_superseded_while_hidden(write, path)).map(|(_, (_, value))| *value);
        let accounted_for: Values = held.iter().copied().chain(unseen).collect();
        let explained = explained(&self.history, (key, ""), &accounted_for, u64::MAX, wall_ms);
        let acked = self.history.of_key(key).filter(|write| write.is_acked());
        let missing: Vec<_> = acked.flat_map(|write| &write.values).filter(|(_, value)| !explained.contains(value)).collect();
        if let Some((path, value)) = missing.first() {
            let what = format!("{value} of key {} path `{path}` was purged early; left {held:?}", key.0);
            self.violations.push(Violation::new("expiry", what));
        }
    }
}
