//! The large-object workload of a run.

use super::Plan;
use super::transactions::TransactionPlan;
use crate::rng::SimRng;
use henge::unstable::object::Settings;

const STREAM: u64 = 43;

/// The clients that stream objects, and the sizes that make a few bytes large.
#[derive(Clone, Copy, Debug)]
pub struct ObjectPlan {
    /// Number of clients; 0 in a scripted run.
    pub clients: u64,
    /// How many keys they share.
    pub keys: u64,
    /// The mean time between two operations of one client (microseconds).
    pub think_time: u64,
    /// The settings of every peer.
    pub settings: Settings,
}

impl Plan {
    /// Objects are built on transactions, so they take the faults of that workload even without its clients.
    pub(super) fn with_faults_of_transactions(self) -> Plan {
        let mut plan = self.with_transactions();
        plan.transactions = plan.transactions.map(|transactions| TransactionPlan { clients: 0, tags: 0, ..transactions });
        plan
    }

    pub(super) fn with_objects(self) -> Plan {
        let rng = &mut SimRng::new(self.seed, STREAM);
        let mut settings = Settings::default();
        settings.chunk_bytes = rng.log_uniform(4, 400) as u32;
        settings.stripe_chunks = rng.between(1, 4) as u32;
        settings.window = rng.between(1, 4) as usize;
        settings.lease_ms = rng.log_uniform(if self.is_fault_free() { 5_000 } else { 1_500 }, 8_000);
        // Healing steps the clocks, which shortens a lease. Real leases are far longer than any skew.
        settings.lease_ms += 4 * self.skew_ms_max;
        let (clients, keys, think_time) = (rng.between(2, 4), rng.between(1, 4), rng.log_uniform(100_000, 500_000));
        Plan { objects: Some(ObjectPlan { clients, keys, think_time, settings }), ..self }
    }
}
