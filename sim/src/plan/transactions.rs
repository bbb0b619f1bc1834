//! The transactional workload of a run.

use super::ring::RingAction;
use super::{Plan, SECOND};
use crate::rng::SimRng;
use henge::message::SyncMode;

const STREAM: u64 = 42;

/// The clients that send transactions.
#[derive(Clone, Copy, Debug)]
pub struct TransactionPlan {
    /// Number of clients; 0 in a scripted run.
    pub clients: u64,
    /// How many hash tags their keys have.
    pub tags: u64,
    /// The mean time between two transactions of one client (microseconds).
    pub think_time: u64,
    /// Whether some values have a TTL.
    pub has_leases: bool,
    /// True if there are neither faults nor ring changes, so that no attempt may fail.
    pub is_healthy: bool,
}

impl TransactionPlan {
    /// A plan whose transactions are sent by a script.
    pub const SCRIPTED: TransactionPlan =
        TransactionPlan { clients: 0, tags: 0, think_time: 1_000, has_leases: true, is_healthy: false };
}

impl Plan {
    /// Whether healing must correct the wall clocks. A skewed peer neither purges expired values nor proposes transactions.
    pub fn needs_correct_clocks(&self) -> bool {
        self.expiry.is_some() || self.checks_linearizability()
    }

    /// Whether a workload with shared keys relies on transactions.
    pub fn checks_linearizability(&self) -> bool {
        self.transactions.is_some() || self.redis.is_some() || self.has_serial_clients
    }

    /// Whether every acknowledged write is synced. Transactions are, in every sync mode.
    pub fn syncs_every_write(&self) -> bool {
        self.sync == SyncMode::Always || (self.clients.count == 0 && !self.crdts)
    }

    pub(super) fn with_transactions(mut self) -> Plan {
        let rng = &mut SimRng::new(self.seed, STREAM);
        let is_healthy = rng.chance(0.1) && self.ring.is_none();
        self.transactions = Some(TransactionPlan {
            clients: rng.between(2, 4),
            tags: rng.between(1, 2),
            think_time: rng.log_uniform(40_000, 200_000),
            has_leases: rng.chance(0.5),
            is_healthy,
        });
        if is_healthy {
            self.remove_faults();
        } else if rng.chance(0.3) && !self.is_fault_free() {
            self.lose_power_without_syncs(rng);
        }
        self
    }

    /// Whether the run has no faults, so that no request may fail within its client's retries.
    pub fn is_fault_free(&self) -> bool {
        self.ring.as_ref().is_some_and(|ring| ring.is_fault_free)
            || self.transactions.is_some_and(|it| it.is_healthy)
            || self.redis.is_some_and(|it| it.is_healthy)
    }

    /// Combines crashes with a sync mode in which only transactions survive them, and so removes the other clients.
    fn lose_power_without_syncs(&mut self, rng: &mut SimRng) {
        self.sync = *rng.pick(&[SyncMode::Interval(50), SyncMode::Interval(1_000), SyncMode::Never, SyncMode::Never]);
        (self.clients.count, self.crdts, self.expiry) = (0, false, None);
        self.process.crash_interval = Some(rng.log_uniform(SECOND, 6 * SECOND));
        self.process.blackout_interval = Some(rng.log_uniform(3 * SECOND, 10 * SECOND));
        if let Some(ring) = &mut self.ring {
            // The epoch oracle can tell only in mode `always` when a sole voter's choice is durable.
            ring.founders = ring.founders.max(2);
            ring.actions.retain(|it| matches!(it, RingAction::Join | RingAction::Leave | RingAction::Set | RingAction::Cancel));
        }
    }
}
