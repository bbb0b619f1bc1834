//! A seed's disk faults: I/O errors, temporarily full disks and bit flips. Drawn from a separate RNG stream.

use super::EnvBug;
use crate::rng::SimRng;
use henge::message::SyncMode;

const SECOND: u64 = 1_000_000;
/// RNG stream number.
const STREAM: u64 = 20;

/// Disk fault rates. Probabilities are from 0 to 1, times in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskFaultPlan {
    /// Probability that a WAL batch's sync fails. Other syncs (segments, the identity file) are rare and fail ten times as often.
    pub failed_syncs: f64,
    /// Probability that a failed sync is followed by a power cut shortly after the restart.
    pub power_cut_after_failed_sync: f64,
    /// Probability that a WAL batch is only partly written. Other writes fail ten times as often.
    pub failed_writes: f64,
    /// Probability that a record read fails.
    pub failed_reads: f64,
    /// Probability that one of the first disk calls of a startup fails.
    pub failed_starts: f64,
    /// Mean time between full-disk faults.
    pub full_interval: Option<u64>,
    /// Probability that a disaster is a single bit flip.
    pub flips: f64,
}

impl DiskFaultPlan {
    /// Draws the plan for a seed. A failed sync or write ends the process, so both are disabled in sync modes where that may lose
    /// acknowledged writes.
    pub fn draw(seed: u64, env_bug: EnvBug, sync: SyncMode) -> DiskFaultPlan {
        let rng = &mut SimRng::new(seed, STREAM);
        let failed_syncs = swarm(rng, |rng| rng.log_uniform(200, 5_000) as f64 / 1e6);
        let failed_writes = swarm(rng, |rng| rng.log_uniform(100, 2_000) as f64 / 1e6);
        let failed_reads = swarm(rng, |rng| rng.unit() * 0.05);
        let failed_starts = swarm(rng, |rng| rng.unit() * 0.4);
        let full_interval = swarm(rng, |rng| rng.log_uniform(SECOND, 6 * SECOND) as f64) as u64;
        let flips = swarm(rng, |rng| rng.unit() * 0.6);
        let power_cut_after_failed_sync = rng.unit();
        let plan = DiskFaultPlan {
            failed_syncs,
            power_cut_after_failed_sync,
            failed_writes,
            failed_reads,
            failed_starts,
            full_interval: (full_interval > 0).then_some(full_interval),
            flips,
        };
        match (env_bug, sync) {
            (EnvBug::None, SyncMode::Always) => plan,
            (EnvBug::None, _) => DiskFaultPlan { failed_reads, full_interval: plan.full_interval, ..DiskFaultPlan::default() },
            _ => DiskFaultPlan::default(),
        }
    }
}

/// Enables a fault in half of the seeds. The value is always drawn, so that later draws do not shift.
fn swarm(rng: &mut SimRng, on: impl FnOnce(&mut SimRng) -> f64) -> f64 {
    let value = on(rng);
    if rng.chance(0.5) { value } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_on_in_half_the_seeds_and_fatal_faults_need_sync_always() {
        let plans: Vec<_> = (0..400).map(|seed| DiskFaultPlan::draw(seed, EnvBug::None, SyncMode::Always)).collect();
        let on = |condition: &dyn Fn(&DiskFaultPlan) -> bool| plans.iter().filter(|plan| condition(plan)).count();
        for count in [
            on(&|plan| plan.failed_syncs > 0.0),
            on(&|plan| plan.failed_writes > 0.0),
            on(&|plan| plan.failed_reads > 0.0),
            on(&|plan| plan.failed_starts > 0.0),
            on(&|plan| plan.full_interval.is_some()),
            on(&|plan| plan.flips > 0.0),
        ] {
            assert!((150..250).contains(&count), "{count}");
        }
        for seed in 0..100 {
            let lazy = DiskFaultPlan::draw(seed, EnvBug::None, SyncMode::Interval(50));
            assert_eq!((lazy.failed_syncs, lazy.failed_writes, lazy.failed_starts, lazy.flips), (0.0, 0.0, 0.0, 0.0));
        }
    }
}
