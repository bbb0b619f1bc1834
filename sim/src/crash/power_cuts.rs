//! Power cuts after each disk call, with every subset of the unsynced pieces surviving.

use super::wal_run::{Halt, History, Step, Violation, WalRun, must_open, script, second_script};
use super::{Counts, CrashConfig, run_parallel};
use crate::disk::{Faults, SimDisk, WriteFate};
use henge::unstable::storage::Call;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, RngExt, SeedableRng};

/// A disk snapshot after one call, and the history that recovery must match.
struct Snapshot {
    call: Call,
    disk: SimDisk,
    history: History,
}

/// Batches in the first run; enough to fill several segments.
pub(super) const BATCHES: usize = 24;

/// Runs `steps` and returns a snapshot for each call that changed the disk.
fn snapshots(disk: &SimDisk, history: &History, steps: &[Step]) -> Result<Vec<Snapshot>, Violation> {
    disk.start_recording();
    let mut run = WalRun::new(disk, history.clone());
    run.run(steps).map_err(|halt| match halt {
        Halt::Violation(violation) => violation,
        other => Violation::new(other.to_string(), "a fault-free run"),
    })?;
    let opened = run.progress.get(1).map_or(usize::MAX, |progress| progress.recorded);
    let snapshots = disk.take_recording().into_iter().enumerate().map(|(index, (call, disk))| {
        // Until recovery completes, any record of the previous run may still be found.
        let history = if index + 1 < opened { history.clone() } else { run.history_at(index) };
        Snapshot { call, disk, history }
    });
    Ok(snapshots.collect())
}

/// Visits the post-crash disk for every subset of unsynced pieces. Above `subsets_max`, visits edge cases and a random sample.
fn subsets(
    disk: &SimDisk,
    subsets_max: usize,
    seed: u64,
    mut visit: impl FnMut(u64, SimDisk) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let pieces = disk.unsynced().min(64);
    let mut masks: Vec<u64> = Vec::new();
    if pieces < 63 && 1u64 << pieces <= subsets_max as u64 {
        masks.extend(0..1u64 << pieces);
    } else {
        let all = u64::MAX >> (64 - pieces);
        masks.extend([0, all]);
        masks.extend(
            (0..pieces).flat_map(|piece| [1 << piece, all & !(1 << piece), all >> (pieces - piece - 1), all << piece & all]),
        );
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let count = subsets_max.saturating_sub(masks.len()).min(512);
        masks.extend((0..count).map(|_| rng.next_u64() & all));
        masks.truncate(subsets_max);
    }
    for mask in masks {
        let cut =
            disk.after_power_cut(|piece| if piece < 64 && mask >> piece & 1 == 1 { WriteFate::Kept } else { WriteFate::Lost });
        visit(mask, cut)?;
    }
    Ok(())
}

/// Cuts power after each call of a first run and, for a sample of the resulting disks, after each call of a second run.
pub(super) fn power_cuts(seed: u64, config: CrashConfig) -> Result<Counts, Violation> {
    let first = snapshots(&SimDisk::new(), &History::default(), &script(seed, BATCHES))?;
    run_parallel(config, &first, |index, snapshot| {
        let mut counts = Counts::default();
        // Vary the sample between snapshots.
        let mut state = index * 7;
        subsets(&snapshot.disk, config.subsets_max, index as u64, |mask, cut| {
            let scenario = || format!("history {seed}, power cut after call {index} ({:?}), kept {mask:b}", snapshot.call);
            counts.subsets += 1;
            state += 1;
            if state.is_multiple_of(config.second_crash_stride) {
                counts.second_crashes += second_crashes(&cut.copy(), &snapshot.history, state as u64, config, &scenario)?;
            }
            must_open(&cut, &snapshot.history, &scenario).map(|_| ())
        })?;
        Ok(counts)
    })
}

/// Restarts on a post-crash disk and cuts power after each call, including those made during recovery.
fn second_crashes(
    disk: &SimDisk,
    history: &History,
    seed: u64,
    config: CrashConfig,
    scenario: &dyn Fn() -> String,
) -> Result<u64, Violation> {
    let mut states = 0;
    for (index, snapshot) in snapshots(disk, history, &second_script(seed))?.iter().enumerate() {
        subsets(&snapshot.disk, config.subsets_max.min(64), seed, |mask, cut| {
            states += 1;
            let scenario = || format!("{}, then after call {index} ({:?}), kept {mask:b}", scenario(), snapshot.call);
            must_open(&cut, &snapshot.history, &scenario).map(|_| ())
        })?;
    }
    Ok(states)
}

/// Tears each write at each byte, keeping only the bytes before it.
pub(super) fn torn_writes(seed: u64, config: CrashConfig) -> Result<Counts, Violation> {
    let first = snapshots(&SimDisk::new(), &History::default(), &script(seed, BATCHES))?;
    let writes: Vec<_> = first.into_iter().filter(|snapshot| snapshot.call == Call::Write).collect();
    run_parallel(config, &writes, |index, snapshot| {
        let mut counts = Counts::default();
        for (torn, size) in snapshot.disk.unsynced_sizes().into_iter().enumerate() {
            for byte in (index % config.byte_stride..size).step_by(config.byte_stride) {
                let cut = snapshot.disk.after_power_cut(|piece| match piece.cmp(&torn) {
                    std::cmp::Ordering::Less => WriteFate::Kept,
                    std::cmp::Ordering::Equal => WriteFate::Torn(byte),
                    std::cmp::Ordering::Greater => WriteFate::Lost,
                });
                let scenario = || format!("history {seed}, write {index} torn in piece {torn} at byte {byte}");
                must_open(&cut, &snapshot.history, &scenario)?;
                counts.torn += 1;
            }
        }
        Ok(counts)
    })
}

/// Runs on a disk with no-op syncs, and cuts power after each call, losing all non-durable data.
pub(super) fn noop_syncs(seed: u64) -> Result<(), Violation> {
    let disk = SimDisk::new();
    disk.set_faults(Faults { sync_lies: true, ..Faults::default() });
    for snapshot in snapshots(&disk, &History::default(), &script(seed, BATCHES))? {
        let cut = snapshot.disk.after_power_cut(|_| WriteFate::Lost);
        must_open(&cut, &snapshot.history, &|| "a disk with no-op syncs".into())?;
    }
    Ok(())
}

/// A power cut that keeps a seeded random subset of the unsynced pieces.
pub(super) fn random_cut(disk: &SimDisk, seed: u64) -> SimDisk {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    disk.after_power_cut(|_| if rng.random_bool(0.5) { WriteFate::Kept } else { WriteFate::Lost })
}
