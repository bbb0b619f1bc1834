//! The services that all components share, and the context through which a handler borrows them.

use super::cluster::Cluster;
use super::cluster::health::Health;
use super::cluster::latency::LatencyTracker;
use super::cluster::reports::Reports;
use super::outgoing::Outgoing;
use super::sequence::Sequences;
use super::stats::Stats;
use super::{Effect, Now, PeerConfig, PeerMessage};
use crate::abandonment::Interruptions;
use crate::consensus::ConsensusMessage;
use crate::message::lock::LockMessage;
use crate::message::{Lsn, OperationId};
use crate::ring::MemberId;
use crate::storage::Store;
use crate::vclock::{CheckedTime, HybridClock};
use std::sync::Arc;

/// The shared services.
#[derive(Debug)]
pub(super) struct Env {
    /// The time of the latest event.
    pub now: Now,
    pub clock: HybridClock,
    pub sequences: Sequences,
    pub cluster: Cluster,
    pub latency: LatencyTracker,
    reports: Reports,
    pub outgoing: Outgoing,
    pub stats: Stats,
    pub interruptions: Arc<Interruptions>,
}

/// The context of a handler: the time, the shared services and the driver's outbox. Only `Peer` changes the cluster view.
pub(super) struct Cx<'a> {
    pub now: Now,
    pub clock: &'a mut HybridClock,
    sequences: &'a mut Sequences,
    pub cluster: &'a Cluster,
    pub latency: &'a mut LatencyTracker,
    pub reports: &'a mut Reports,
    pub outgoing: &'a mut Outgoing,
    pub stats: &'a mut Stats,
    pub interruptions: &'a Interruptions,
    pub outbox: &'a mut Vec<Effect>,
}

impl Env {
    pub fn new(store: &Store, config: PeerConfig, seed: u64, now: Now) -> Env {
        Env {
            now,
            clock: HybridClock::default(),
            sequences: Sequences::new(store.generation(), seed),
            latency: LatencyTracker::new(config.hedges),
            cluster: Cluster::new(store, config, seed),
            reports: Reports::default(),
            outgoing: Outgoing::default(),
            stats: Stats::new(now),
            interruptions: Arc::new(Interruptions::new(now.monotonic_ms)),
        }
    }

    pub fn health(&self) -> Health<'_> {
        Health { cluster: &self.cluster, latency: &self.latency, reports: &self.reports, now: self.now }
    }

    #[inline]
    pub fn cx<'a>(&'a mut self, now: Now, outbox: &'a mut Vec<Effect>) -> Cx<'a> {
        let Env { clock, sequences, cluster, latency, reports, outgoing, stats, interruptions, .. } = self;
        Cx { now, clock, sequences, cluster, latency, reports, outgoing, stats, interruptions, outbox }
    }
}

impl Cx<'_> {
    /// The event's wall time, if the other members' clocks confirm it.
    pub fn checked_time(&self) -> Option<CheckedTime> {
        self.cluster.checked_time(self.now)
    }

    #[inline]
    pub fn next_operation_id(&mut self) -> OperationId {
        self.sequences.next_operation_id()
    }

    /// The id that [`Cx::next_operation_id`] will return.
    pub fn upcoming_operation(&self) -> OperationId {
        self.sequences.upcoming_operation()
    }

    /// Sends the messages queued by the state machines.
    #[inline]
    pub fn send_queued(&mut self) {
        self.outgoing.flush(self.cluster, self.latency, self.now.monotonic_ms, self.outbox);
    }

    /// Queues a consensus message for members, which may include this peer.
    pub fn send_consensus(&mut self, to: impl IntoIterator<Item = MemberId>, message: ConsensusMessage) {
        self.outgoing.send_consensus(self.cluster, to.into_iter().collect(), message);
    }

    /// Sends a lock message at once, ahead of the queued messages.
    #[inline]
    pub fn send_lock_message(&mut self, to: MemberId, message: LockMessage) {
        self.outbox.push(Effect::Send { to: [to].into(), message: PeerMessage::Lock(Box::new(message)), after: Lsn(0) });
    }

    #[inline]
    pub fn health(&self) -> Health<'_> {
        Health { cluster: self.cluster, latency: self.latency, reports: self.reports, now: self.now }
    }
}
