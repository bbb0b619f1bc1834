//! The conditions of a run's serial database. Some runs have one fault alone, since only then must every client be served.

use super::{Plan, SECOND};
use crate::rng::SimRng;

const STREAM: u64 = 1 << 45;
/// Fraction of the eligible runs that have a lone fault.
const LONE_FAULT_FRACTION: f64 = 0.7;
/// The `--memory` of a run that fills it.
const SCARCE_MEMORY_BYTES: usize = 16 << 20;

/// The conditions of a serial database. The default has no limit, long batch or fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct SerialPlan {
    /// A `--serial-memory` that the clients fill.
    pub memory_bytes_max: Option<usize>,
    /// The longest time for which one request blocks its sequencer (microseconds).
    pub work_max: Option<u64>,
    /// The fault that replaces all others.
    pub lone_fault: Option<LoneFault>,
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
            self.serial.memory_bytes_max = rng.chance(0.3).then(|| rng.log_uniform(1 << 10, 8 << 10) as usize);
            // The requests of all clients together end before the hold of a confirmed pop times out.
            self.serial.work_max = rng.chance(0.3).then_some(SECOND * 7 / 10);
        }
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
