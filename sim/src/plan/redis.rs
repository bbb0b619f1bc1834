//! The Redis workload of a run. In some runs it removes the faults, since only a healthy cluster orders plain commands.

use super::Plan;
use super::ring::RingAction;
use crate::rng::SimRng;

const STREAM: u64 = 44;
/// Fraction of the runs with Redis clients and faults whose faults are removed.
const HEALTHY_FRACTION: f64 = 0.3;
/// The longest delay in a healthy cluster. A round trip stays below the time after which a peer is unresponsive (microseconds).
const RESPONSIVE_DELAY_MAX: u64 = 100_000;

/// The numbers of Redis clients of each kind; 0 in a scripted run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RedisPlan {
    /// Clients that race with atomic commands and blocks.
    pub atomic_clients: u64,
    /// Clients that race with INCRBY, SADD, HSET, compare-and-swap and patches, and scan their keys.
    pub adding_clients: u64,
    /// Clients that each change the members and expiries of their own keys.
    pub expiry_clients: u64,
    /// The atomic and adding clients start their commands near multiples of this time (microseconds).
    pub period: u64,
    /// Clients that race with every write command.
    pub racing_clients: u64,
    /// The period of the racing clients (microseconds).
    pub racing_period: u64,
    /// The most connections that one of them opens at once; at least 2.
    pub burst_max: u64,
    /// Fraction of their bursts that use linearizable keys.
    pub linearizable_share: f64,
    /// True if every peer is responsive throughout, so that plain commands must be ordered.
    pub is_healthy: bool,
    /// Whether a wall clock may be off by years.
    pub has_clock_faults: bool,
}

impl Plan {
    pub(super) fn with_redis(mut self) -> Plan {
        let rng = &mut SimRng::new(self.seed, STREAM);
        let (atomic_clients, period) = (rng.between(2, 4), rng.log_uniform(300_000, 900_000));
        // A run without plain clients cuts power in a sync mode in which only transactions survive that.
        let has_plain_writes = self.clients.count > 0;
        let adding_clients = if has_plain_writes { 2 } else { 0 };
        let is_healthy = self.is_fault_free() || (has_plain_writes && rng.chance(HEALTHY_FRACTION));
        if is_healthy {
            self.make_healthy(rng);
        }
        if is_healthy && rng.chance(0.5) {
            self.skew_ms_max = rng.log_uniform(20, 3_000);
        }
        let has_clock_faults = self.process.clock_interval.is_some();
        let redis = RedisPlan {
            atomic_clients,
            adding_clients,
            expiry_clients: if has_plain_writes && self.has_exact_clocks() { 2 } else { 0 },
            period,
            racing_clients: if is_healthy { rng.between(2, 4) } else { 2 },
            racing_period: if is_healthy { period / 6 } else { period },
            burst_max: if is_healthy { 4 } else { 3 },
            linearizable_share: match (is_healthy, has_plain_writes) {
                (true, _) => 0.15,
                (false, true) => 0.75,
                (false, false) => 1.0,
            },
            is_healthy,
            has_clock_faults,
        };
        Plan { redis: Some(redis), ..self }
    }

    /// Removes the faults, but keeps the ring changes that lose no member. Two runs in three get slow links.
    fn make_healthy(&mut self, rng: &mut SimRng) {
        self.remove_faults();
        if let Some(ring) = &mut self.ring {
            ring.actions.retain(|it| !matches!(it, RingAction::LoseJoiner | RingAction::LoseMember | RingAction::LoseMajority));
            ring.is_fault_free = true;
        }
        if let Some(transactions) = &mut self.transactions {
            transactions.is_healthy = self.ring.is_none();
        }
        let network = &mut self.network;
        match rng.below(3) {
            0 => network.delay_max = rng.log_uniform(RESPONSIVE_DELAY_MAX / 10, RESPONSIVE_DELAY_MAX).max(network.delay_max),
            // Some messages take a hundred times longer than others, which leaves replicas stale.
            1 => (network.delay_min, network.delay_max, network.tail) = (100, RESPONSIVE_DELAY_MAX / 100, 0.1),
            _ => {}
        }
    }

    /// Whether values may expire and be purged, which their owners do at slightly different times.
    pub fn has_expiries(&self) -> bool {
        self.expiry.is_some() || self.redis.is_some() || self.s3.is_some()
    }
}
