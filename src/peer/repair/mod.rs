//! Replica repair: hinted handoff, anti-entropy, clock-gap sealing, and recovery from corruption and data loss.

mod catch_up;
pub(super) mod clock_gaps;
pub(super) mod completeness;
pub(super) mod corruption;
mod exchange;
mod handoff;
mod transfer;

#[cfg(test)]
mod tests;

use super::Now;
use super::cluster::Cluster;
use crate::anti_entropy::{GapSealer, OrphanDetector, PullResponder, PullScheduler, Pulls, Transfer};
use crate::message::ExchangeMessage;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use crate::vclock::Generation;
use corruption::RecordRepairs;
use handoff::HintSender;
use std::collections::{BTreeSet, VecDeque};

/// The state of all repair mechanisms.
#[derive(Debug)]
pub(super) struct Repair {
    pub hints: HintSender,
    pub anti_entropy: AntiEntropy,
    pub records: RecordRepairs,
}

impl Repair {
    pub fn new(now: Now) -> Self {
        Repair { hints: HintSender::default(), anti_entropy: AntiEntropy::new(now), records: RecordRepairs::default() }
    }

    /// The next timer of any mechanism (monotonic milliseconds).
    pub fn next_wake(&self, cluster: &Cluster, store: &Store) -> Option<u64> {
        [self.hints.next_wake(store), self.anti_entropy.next_wake(cluster), self.records.next_wake()].into_iter().flatten().min()
    }
}

/// Anti-entropy exchanges, and the mechanisms that wait for their results: clock-gap sealing, completeness and ring changes.
#[derive(Debug)]
pub(super) struct AntiEntropy {
    /// Anti-entropy schedule.
    scheduler: PullScheduler,
    pulls: Pulls,
    gap_sealing: GapSealer,
    orphans: OrphanDetector,
    responder: PullResponder,
    /// Messages waiting for a partition's index to load.
    deferred: Vec<(MemberId, Generation, ExchangeMessage)>,
    /// Partitions that count as complete though acknowledged writes may be missing.
    doubtful: BTreeSet<PartitionId>,
    transfer: Transfer,
    /// Replicas of partitions that this peer no longer holds.
    to_drop: VecDeque<PartitionId>,
    next_drop_ms: u64,
    is_ring_settled: bool,
}

impl AntiEntropy {
    fn new(now: Now) -> AntiEntropy {
        AntiEntropy {
            scheduler: PullScheduler::default(),
            pulls: Pulls::default(),
            gap_sealing: GapSealer::new(now.monotonic_ms),
            orphans: OrphanDetector::default(),
            responder: PullResponder::default(),
            deferred: Vec::new(),
            doubtful: BTreeSet::new(),
            transfer: Transfer::default(),
            to_drop: VecDeque::new(),
            next_drop_ms: 0,
            is_ring_settled: true,
        }
    }

    pub fn scheduler(&self) -> &PullScheduler {
        &self.scheduler
    }

    pub fn pulls(&self) -> &Pulls {
        &self.pulls
    }

    pub fn take_deferred(&mut self) -> Vec<(MemberId, Generation, ExchangeMessage)> {
        std::mem::take(&mut self.deferred)
    }

    fn next_wake(&self, cluster: &Cluster) -> Option<u64> {
        let gaps = cluster.placement().is_some().then(|| self.gap_sealing.next_wake());
        [gaps, self.scheduler.next_wake(), self.pulls.next_wake()].into_iter().flatten().min()
    }

    /// Schedules a search for clock gaps, which can be sealed only while all members are up.
    pub fn on_member_up(&mut self, now: Now) {
        self.gap_sealing.on_cluster_change(now.monotonic_ms);
    }

    pub fn on_member_down(&mut self, now: Now, member: MemberId) {
        self.gap_sealing.on_member_down(now.monotonic_ms, member);
    }
}
