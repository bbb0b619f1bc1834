//! Decides the end of each held pop: it is released once its reply has been delivered, and undone otherwise.

use crate::broken::mutant;
use crate::ops::redis::execution::workspace::Workspace;
use crate::serial::{Dataset, Effect, HoldId, Replay};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

/// A batch returns no further pop after this many bytes. Until its commit, the elements are in memory four times.
pub(super) const RETURNED_BYTES_MAX: usize = 512 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum HoldOutcome {
    Delivered,
    Undelivered,
}

/// One peer's knowledge of the holds of a database.
#[derive(Default)]
pub(super) struct Holds {
    outcomes: BTreeMap<HoldId, HoldOutcome>,
    /// In monotonic time.
    first_seen: BTreeMap<HoldId, Duration>,
    /// Until this monotonic time, a worker of this peer may still have to record a job whose pop is no longer held.
    expects_record_until: Cell<Duration>,
}

impl Holds {
    pub fn record(&mut self, ids: &[HoldId], outcome: HoldOutcome) {
        self.outcomes.extend(ids.iter().map(|id| (*id, outcome)));
    }

    /// Restarts the timeouts of these holds, even if they have run out.
    pub fn renew(&mut self, ids: impl IntoIterator<Item = HoldId>) {
        for id in ids {
            self.first_seen.remove(&id);
            if self.outcomes.get(&id) == Some(&HoldOutcome::Undelivered) {
                self.outcomes.remove(&id);
            }
        }
    }

    /// Forgets the holds that have ended. One whose entry the copy may yet get is kept.
    pub fn prune(&mut self, copy: &Replay) {
        self.outcomes.retain(|id, _| id.position >= copy.position() || copy.dataset.holds().contains(id));
    }

    /// Gives up on the holds that have been unconfirmed for too long. Returns true if any hold has lasted for over `delay`, and
    /// can be ended. Younger ones are likely to end with some peer's next write.
    pub fn review(&mut self, dataset: &Dataset, now: Duration, timeout: Duration, delay: Duration) -> bool {
        let earlier = std::mem::take(&mut self.first_seen);
        self.first_seen = dataset.holds().keys().map(|id| (id, earlier.get(&id).copied().unwrap_or(now))).collect();

        for (id, _) in self.first_seen.iter().filter(|(_, since)| now >= **since + timeout) {
            self.outcomes.entry(*id).or_insert(HoldOutcome::Undelivered);
        }
        self.first_seen.iter().any(|(id, since)| now > *since + delay && self.outcomes.contains_key(id))
    }

    /// Notes that a worker has taken a job, and may record it until this monotonic time.
    pub fn expect_record(&self, until: Duration) {
        self.expects_record_until.set(until);
    }

    pub fn expects_record(&self, now: Duration) -> bool {
        now < self.expects_record_until.get()
    }

    pub fn has_outcomes(&self) -> bool {
        !self.outcomes.is_empty()
    }

    /// Ends the holds whose outcome is known, and returns how many were undone.
    ///
    /// Undoes no more once the batch has [`RETURNED_BYTES_MAX`] of effects.
    pub fn settle(&self, workspace: &mut Workspace) -> u64 {
        let mut returned = 0;
        // The latest first, which restores the order of a list.
        for (id, outcome) in self.outcomes.iter().rev() {
            if !workspace.dataset().holds().contains(id) {
                continue;
            }
            if *outcome == HoldOutcome::Undelivered {
                if workspace.effect_bytes() >= RETURNED_BYTES_MAX {
                    continue;
                }
                returned += 1;
                let hold = workspace.dataset().holds().get(id).expect("the hold exists");
                workspace.return_popped(&hold);
                mutant!(ReturnKeepsHold, continue);
            }

            mutant!(
                ConfirmsEarlierHolds,
                for earlier in workspace.dataset().holds().clone().keys().filter(|earlier| earlier < id) {
                    workspace.apply(Effect::Release(earlier));
                }
            );
            workspace.apply(Effect::Release(*id));
        }
        returned
    }
}

/// Undoes as many of these pops as fit in the batch, and returns their number.
pub(super) fn undo(workspace: &mut Workspace, ids: &[HoldId]) -> u64 {
    let outcomes = ids.iter().map(|id| (*id, HoldOutcome::Undelivered)).collect();
    Holds { outcomes, ..Holds::default() }.settle(workspace)
}
