//! Replica repair: hinted handoff, anti-entropy, clock-gap sealing, and recovery from corruption and data loss.

mod clock_gaps;
mod completeness;
mod corruption;
mod exchange;
mod handoff;
mod losses;
#[cfg(test)]
mod tests;

use super::Now;
use super::cluster::Cluster;
use crate::anti_entropy::{Closing, Rounds, Strangers};
use crate::hinted_handoff::Handoff;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use corruption::RecordRepairs;
use exchange::Pulls;
use losses::Losses;
use std::collections::BTreeSet;

/// The state of all repair mechanisms.
#[derive(Debug)]
pub(super) struct Repair {
    /// Hint delivery state.
    handoff: Handoff,
    /// Anti-entropy schedule.
    rounds: Rounds,
    pulls: Pulls,
    gap_sealing: Closing,
    orphans: Strangers,
    record_repairs: RecordRepairs,
    losses: Losses,
    /// Partitions that count as complete though acknowledged writes may be missing.
    doubtful: BTreeSet<PartitionId>,
}

impl Repair {
    pub fn new(now: Now) -> Repair {
        Repair {
            handoff: Handoff::default(),
            rounds: Rounds::default(),
            pulls: Pulls::default(),
            gap_sealing: Closing::new(now.monotonic_ms),
            orphans: Strangers::default(),
            record_repairs: RecordRepairs::default(),
            losses: Losses::default(),
            doubtful: BTreeSet::new(),
        }
    }

    pub fn rounds(&self) -> &Rounds {
        &self.rounds
    }

    pub fn pulls(&self) -> &Pulls {
        &self.pulls
    }

    pub fn record_repairs(&self) -> &RecordRepairs {
        &self.record_repairs
    }

    pub fn losses(&self) -> &Losses {
        &self.losses
    }

    /// The next timer of any repair mechanism (monotonic milliseconds).
    pub fn next_wake(&self, cluster: &Cluster, store: &Store) -> Option<u64> {
        // Hints wait while the disk has no space to record a delivery.
        let hints = if store.takes_removals() { self.handoff.next_wake() } else { None };
        let gaps = cluster.placement().is_some().then(|| self.gap_sealing.next_wake());
        [hints, gaps, self.rounds.next_wake(), self.pulls.next_wake(), self.record_repairs.next_wake()].into_iter().flatten().min()
    }

    pub fn wake_handoff(&mut self, now: Now) {
        self.handoff.on_wake(now.monotonic_ms);
    }

    /// Schedules a search for clock gaps, which can be sealed only while all members are up.
    pub fn on_member_up(&mut self, now: Now) {
        self.gap_sealing.look_soon(now.monotonic_ms);
    }

    pub fn on_member_down(&mut self, now: Now, member: MemberId) {
        self.gap_sealing.on_member_down(now.monotonic_ms, member);
    }
}
