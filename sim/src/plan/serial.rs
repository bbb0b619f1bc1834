//! The conditions of a run's serial database. Some runs have one fault alone, since only then must every client be served.

use super::{Plan, SECOND};
use crate::rng::SimRng;
use henge::unstable::ops::JournalSettings;
use henge::unstable::redis::{MaxmemoryPolicy, SerialEviction};
use henge::unstable::ring::DatabaseId;

/// The start of the keys that the clients of a cache write.
pub(crate) const CACHE_PREFIX: &str = "cache:";

const STREAM: u64 = 1 << 45;
/// RNG stream for the cache, and for the differences between the peers' limits.
const MEMORY_STREAM: u64 = STREAM + 1;
/// Fraction of the runs without a lone fault or a full database that have a cache.
const CACHE_FRACTION: f64 = 0.5;
/// Fraction of the eligible runs that have a lone fault.
const LONE_FAULT_FRACTION: f64 = 0.7;
/// The `--memory` of a run that fills it.
const SCARCE_MEMORY_BYTES: usize = 16 << 20;

/// The conditions of a serial database. The default has no limit, cache, long batch or fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct SerialPlan {
    /// A `--serial-memory` that the clients fill.
    pub memory_bytes_max: Option<usize>,
    /// True if only the first peer has that limit, and each further peer a higher one.
    pub has_unequal_limits: bool,
    /// The keys that may be evicted.
    pub cache: Option<CacheScope>,
    /// The longest time for which one request blocks its sequencer (microseconds).
    pub work_max: Option<u64>,
    /// The sizes of the journal, in place of the tiny ones.
    pub journal: Option<JournalSettings>,
    /// The fault that replaces all others.
    pub lone_fault: Option<LoneFault>,
    /// Whether some clients cache their reads, with CLIENT TRACKING.
    pub has_tracking: bool,
    /// Whether some clients give TTLs to hash fields.
    pub has_field_ttls: bool,
}

/// A combination of `--serial-evict` and `--maxmemory-policy` that is safe beside a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CacheScope {
    /// `volatile-lru` in the whole database.
    Volatile,
    /// `volatile-lru` within a prefix.
    VolatileWithPrefix,
    /// `allkeys-lru` within a prefix.
    AllWithPrefix,
}

/// A fault that lasts, or recurs at one peer, until healing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoneFault {
    /// An owner of the journal lacks one link.
    CutLink,
    /// An owner of the journal is down.
    DeadOwner,
    /// A wall clock jumps by an hour, and back.
    ClockJump,
    /// A peer starts with such a clock.
    ClockAtStart,
    /// No peer has memory for new keys.
    FullMemory,
}

impl SerialPlan {
    /// The `--serial-memory` of a peer.
    pub(crate) fn memory_bytes_at(&self, node: usize) -> usize {
        let lowest = self.memory_bytes_max.unwrap_or(1 << 30);
        if self.has_unequal_limits { lowest + lowest / 4 * node } else { lowest }
    }

    /// The eviction settings of every peer.
    pub(crate) fn eviction(&self) -> SerialEviction {
        let (prefix, policy) = match self.cache {
            None => return SerialEviction::default(),
            Some(CacheScope::Volatile) => ("", MaxmemoryPolicy::VolatileLru),
            Some(CacheScope::VolatileWithPrefix) => (CACHE_PREFIX, MaxmemoryPolicy::VolatileLru),
            Some(CacheScope::AllWithPrefix) => (CACHE_PREFIX, MaxmemoryPolicy::AllkeysLru),
        };
        SerialEviction { scopes: vec![(DatabaseId::DEFAULT, prefix.into())], policy }
    }

    /// Whether the lone fault is a wrong clock.
    pub fn has_wrong_clock(&self) -> bool {
        matches!(self.lone_fault, Some(LoneFault::ClockJump | LoneFault::ClockAtStart))
    }

    /// Whether busy clients compete for the database, and each must get its turn.
    pub fn checks_fairness(&self) -> bool {
        matches!(self.lone_fault, Some(LoneFault::CutLink | LoneFault::DeadOwner))
    }
}

impl Plan {
    pub(super) fn add_serial_conditions(&mut self) {
        use LoneFault::{ClockAtStart, ClockJump, CutLink, DeadOwner, FullMemory};
        let rng = &mut SimRng::new(self.seed, STREAM);

        // These have drawn their parameters for the faults of the run.
        let has_other_clients = self.transactions.is_some() || self.redis.is_some() || self.objects.is_some() || self.s3.is_some();
        let is_plain_cluster = self.ring.is_none() && self.sites.is_none() && self.old_peers.is_empty();
        if !has_other_clients && is_plain_cluster && rng.chance(LONE_FAULT_FRACTION) {
            self.keep_only(*rng.pick(&[CutLink, DeadOwner, ClockJump, ClockAtStart, FullMemory]));
        } else {
            self.serial.memory_bytes_max = rng.chance(0.3).then(|| rng.log_uniform(256, 1_536) as usize);
            // The requests of all clients together end before the hold of a confirmed pop times out.
            self.serial.work_max = rng.chance(0.3).then_some(SECOND * 7 / 10);
            self.vary_serial_memory();

            // An append is only in the registers for a moment, so few blackouts meet one.
            if self.process.crash_interval.is_some() && !has_other_clients && is_plain_cluster {
                self.process.blackout_interval = Some(rng.log_uniform(2 * SECOND, 6 * SECOND));
            }
        }
    }

    fn vary_serial_memory(&mut self) {
        use CacheScope::{AllWithPrefix, Volatile, VolatileWithPrefix};
        let rng = &mut SimRng::new(self.seed, MEMORY_STREAM);

        if self.serial.memory_bytes_max.is_none() && rng.chance(CACHE_FRACTION) {
            self.serial.cache = Some(*rng.pick(&[Volatile, Volatile, VolatileWithPrefix, VolatileWithPrefix, AllWithPrefix]));
            // The keys of the other clients must leave room for the cache.
            self.serial.memory_bytes_max = Some(rng.log_uniform(4 << 10, 12 << 10) as usize);
        }
        self.serial.has_unequal_limits = self.serial.memory_bytes_max.is_some() && rng.chance(0.4);
    }

    fn keep_only(&mut self, fault: LoneFault) {
        self.remove_faults();
        self.has_rolling_restarts = false;
        self.replicas = self.replicas.max(3);
        self.serial.lone_fault = Some(fault);

        if self.serial.checks_fairness() {
            self.serial.work_max = Some(SECOND);
            self.fault_phase = 12 * SECOND;
            // Faster links would multiply the commands of the busy clients, and slower ones would blur the bound on their waits.
            self.network.delay_min = 1_000;
            self.network.delay_max = 2_000;
            self.disk.latency_max = self.disk.latency_min;
            self.tuning.batch_delay = None;
        }
        if fault == LoneFault::FullMemory {
            self.tuning.bounds.memory_bytes = SCARCE_MEMORY_BYTES;
        }
    }
}
