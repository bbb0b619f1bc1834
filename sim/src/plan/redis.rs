//! The Redis workload of a run. It changes no other parameter.

use super::Plan;
use super::objects::OBJECT_SEEDS;
use crate::rng::SimRng;

/// Adding this to a seed gives one with Redis clients. Of the others, one in five has them, unless it has objects.
pub const REDIS_SEEDS: u64 = 2 * OBJECT_SEEDS;
const STREAM: u64 = 44;

/// The numbers of Redis clients of each kind; 0 in a scripted run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RedisPlan {
    /// Clients that race with atomic commands and blocks.
    pub atomic_clients: u64,
    /// Clients that race with INCRBY, SADD, HSET, compare-and-swap and patches, and scan their keys.
    pub adding_clients: u64,
    /// Clients that each change the members and expiries of their own keys.
    pub expiry_clients: u64,
    /// The racing clients start their commands near multiples of this time (microseconds).
    pub period: u64,
}

pub(super) fn has_redis(seed: u64) -> bool {
    seed / REDIS_SEEDS % 2 == 1 || seed % 5 == 3
}

impl Plan {
    pub(super) fn with_redis(self) -> Plan {
        let rng = &mut SimRng::new(self.seed, STREAM);
        let (atomic_clients, period) = (rng.between(2, 4), rng.log_uniform(300_000, 900_000));
        // A run without plain clients cuts power in a sync mode in which only transactions survive that.
        let has_plain_writes = self.clients.count > 0;
        let adding_clients = if has_plain_writes { 2 } else { 0 };
        let expiry_clients = if has_plain_writes && self.process.clock_interval.is_none() { 2 } else { 0 };
        Plan { redis: Some(RedisPlan { atomic_clients, adding_clients, expiry_clients, period }), ..self }
    }

    /// Whether values may expire and be purged, which their owners do at slightly different times.
    pub fn has_expiries(&self) -> bool {
        self.expiry.is_some() || self.redis.is_some()
    }
}
