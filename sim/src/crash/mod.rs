//! Exhaustive crash testing of a small store's WAL: every power cut, failed call and bit flip.
//!
//! Recovery must yield a prefix of the appended records that includes everything acknowledged as synced. Corruption of durable data
//! must be reported, never truncated away.

mod checkpoints;
mod corruption;
mod faults;
mod power_cuts;
mod repair;
mod wal_run;

pub use wal_run::{History, Violation};

use henge::message::{ClusterId, MemberId, MemberInfo};
use henge::unstable::ring::Change;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The other member of a cluster of two.
const OTHER: MemberId = MemberId(77);

/// The bootstrap membership change of that cluster.
fn bootstrap_change(me: MemberId) -> Change {
    let founder =
        |member, name: &str| MemberInfo { member, name: name.into(), address: format!("{name}:1"), zone: String::new(), weight: 1 };
    Change::Formed {
        cluster: ClusterId(5),
        secret: *b"sixteen byte key",
        partitions: 4,
        replicas: 3,
        placement_rule: 1,
        founders: vec![founder(me, "one"), founder(OTHER, "other")],
    }
}

/// Test size and sampling rates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CrashConfig {
    /// Number of histories, each with different record sizes.
    pub histories: u64,
    /// One state in this many gets a second crash, during or soon after recovery.
    pub second_crash_stride: usize,
    /// Stride between flipped bits.
    pub bit_stride: usize,
    /// Stride between torn-write offsets, in bytes.
    pub byte_stride: usize,
    /// Stride between failed calls.
    pub call_stride: usize,
    /// Maximum subsets of unsynced pieces per power cut. Exhaustive up to this limit.
    pub subsets_max: usize,
    /// Worker threads.
    pub threads: usize,
}

impl CrashConfig {
    /// The full run.
    pub fn full() -> CrashConfig {
        let threads = std::thread::available_parallelism().map_or(1, |count| count.get());
        CrashConfig {
            histories: 4,
            second_crash_stride: 61,
            bit_stride: 1,
            byte_stride: 1,
            call_stride: 1,
            subsets_max: 4_096,
            threads,
        }
    }

    /// A sample that takes a few seconds in a debug build.
    pub fn sample() -> CrashConfig {
        CrashConfig {
            histories: 1,
            second_crash_stride: 131,
            bit_stride: 127,
            byte_stride: 89,
            call_stride: 31,
            subsets_max: 16,
            ..CrashConfig::full()
        }
    }
}

/// How many states of each kind were tried.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    /// Power cuts with a subset of the unsynced pieces kept.
    pub subsets: u64,
    /// Power cuts during or soon after recovery from a first crash.
    pub second_crashes: u64,
    /// Writes torn at a byte.
    pub torn: u64,
    /// States following an I/O error or a power cut during a call.
    pub faults: u64,
    /// Bit flips that made recovery refuse to open.
    pub flips_refused: u64,
    /// Bit flips that affected no record.
    pub flips_harmless: u64,
    /// Bit flips in the final batch, which no durability mark follows.
    pub flips_in_last_batch: u64,
    /// Zeroed, stale or swapped sectors; missing, emptied, truncated or extended files.
    pub corruptions: u64,
    /// Power cuts during corruption repair.
    pub repairs: u64,
    /// The subset of `repairs` after which the store opened without intervention.
    pub repaired: u64,
    /// Startups of a checkpointing store after a power cut, failed call or bit flip.
    pub checkpoints: u64,
    /// The subset of `checkpoints` that loaded checkpoint files.
    pub from_checkpoint: u64,
    /// The subset of `checkpoints` that rejected a checkpoint. Allowed only after a bit flip.
    pub checkpoints_rejected: u64,
}

impl Counts {
    /// All states together.
    pub fn total(&self) -> u64 {
        let flips = self.flips_refused + self.flips_harmless + self.flips_in_last_batch;
        self.subsets + self.second_crashes + self.torn + self.faults + flips + self.corruptions + self.repairs + self.checkpoints
    }

    fn add(&mut self, other: Counts) {
        self.subsets += other.subsets;
        self.second_crashes += other.second_crashes;
        self.torn += other.torn;
        self.faults += other.faults;
        self.flips_refused += other.flips_refused;
        self.flips_harmless += other.flips_harmless;
        self.flips_in_last_batch += other.flips_in_last_batch;
        self.corruptions += other.corruptions;
        self.repairs += other.repairs;
        self.repaired += other.repaired;
        self.checkpoints += other.checkpoints;
        self.from_checkpoint += other.from_checkpoint;
        self.checkpoints_rejected += other.checkpoints_rejected;
    }
}

/// Runs every crash test, stopping at the first violation.
pub fn run_all(config: CrashConfig) -> Result<Counts, Violation> {
    let mut counts = Counts::default();
    for seed in 0..config.histories {
        counts.add(power_cuts::power_cuts(seed, config)?);
        counts.add(power_cuts::torn_writes(seed, config)?);
        counts.add(faults::failing_calls(seed, config)?);
        counts.add(corruption::bit_flips(seed, config)?);
        counts.add(corruption::sectors_and_files(seed, config)?);
        counts.add(repair::interrupted_repairs(seed, config)?);
        counts.add(checkpoints::checkpoints(seed, config)?);
    }
    Ok(counts)
}

/// Negative control: true if the oracle detects a disk with no-op syncs.
pub fn detects_noop_syncs() -> bool {
    power_cuts::noop_syncs(0).is_err()
}

/// Runs `work` on each item in parallel. Returns the summed counts, or the violation with the lowest index.
fn run_parallel<T: Sync>(
    config: CrashConfig,
    items: &[T],
    work: impl Fn(usize, &T) -> Result<Counts, Violation> + Sync,
) -> Result<Counts, Violation> {
    let next = AtomicUsize::new(0);
    let done = Mutex::new((Counts::default(), Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..config.threads.max(1) {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(index) else { break };
                    let result = work(index, item);
                    let mut done = done.lock().expect("the lock is not poisoned");
                    match result {
                        Ok(counts) => done.0.add(counts),
                        Err(violation) => done.1.push((index, violation)),
                    }
                }
            });
        }
    });
    let (counts, mut violations) = done.into_inner().expect("the lock is not poisoned");
    violations.sort_by_key(|(index, _)| *index);
    violations.into_iter().next().map_or(Ok(counts), |(_, violation)| Err(violation))
}
