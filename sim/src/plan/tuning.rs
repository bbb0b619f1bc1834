//! Randomized store and peer settings, scaled down so that a run of seconds reaches their limits.

use crate::rng::Dice;
use henge::storage::StoreBounds;

/// RNG stream for settings that have no stream of their own.
const CONCERN: u64 = 21;
/// RNG stream for the scrub rate.
const SCRUBBING: u64 = 26;
/// RNG stream for the checkpoint threshold.
const IMAGES: u64 = 24;
/// RNG stream for the compaction threshold.
const GARBAGE: u64 = 25;

/// RNG stream for the batching delay.
const TURNS: u64 = 27;
/// RNG stream for the compaction chunk size.
const PIECES: u64 = 28;
/// RNG stream for the delay before idle partitions are unloaded.
const UNLOADING: u64 = 29;

/// Settings shared by all peers of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tuning {
    /// The size of the first segment after a start (bytes).
    pub segment_bytes_min: u64,
    /// The size up to which segments double (bytes).
    pub segment_bytes_max: u64,
    /// Bytes of records kept in memory for reads.
    pub cache_bytes: usize,
    /// Store limits, such as those on hints and on writes queued for a full disk.
    pub bounds: StoreBounds,
    /// Duration of an anti-entropy round (milliseconds); `None` for the default.
    pub compare_round_ms: Option<u64>,
    /// Whether slow reads are hedged to another replica.
    pub hedges: bool,
    /// Maximum time that an input waits for its batch, modelling a busy peer (microseconds). `None` handles each input immediately.
    pub turn: Option<u64>,
}

impl Tuning {
    /// Settings for scripted runs: small segments to force rotation, and a small cache to force disk reads.
    pub fn calm() -> Tuning {
        Tuning {
            segment_bytes_min: 32 << 10,
            segment_bytes_max: 256 << 10,
            cache_bytes: 2 << 10,
            bounds: StoreBounds::default(),
            compare_round_ms: None,
            hedges: true,
            turn: None,
        }
    }

    /// Draws the settings for a seed. `fills_up` marks a run with full-disk faults, which smaller segments hit sooner.
    pub fn draw(seed: u64, fills_up: bool) -> Tuning {
        let dice = &mut Dice::of(seed, CONCERN);
        let smallest = *dice.pick(&[8, 16, 32, 32, 64_u64]);
        let times = *dice.pick(&[1, 2, 8, 32_u64]);
        let cache_bytes = *dice.pick(&[256, 2 << 10, 2 << 10, 32 << 10, 1 << 20]);
        let hints_max = dice.between(1, 3) as usize;
        let has_few_hints = dice.chance(0.25);
        let waiting_bytes_full = dice.spread(200, 20_000) as usize;
        let waits_for_little = dice.chance(0.7);
        let compare_round_ms = *dice.pick(&[None, None, Some(5_000), Some(20_000), Some(2_000)]);
        let hedges = dice.chance(0.8);
        let usual = StoreBounds::default();
        // Separate streams, so that these draws do not shift the others.
        let of_images = &mut Dice::of(seed, IMAGES);
        let bytes = of_images.spread(500, 50_000);
        let checkpoint_bytes_min = if of_images.chance(0.6) { bytes } else { usual.checkpoint_bytes_min };
        let of_garbage = &mut Dice::of(seed, GARBAGE);
        let bytes = of_garbage.spread(500, 25_000);
        let compaction_bytes_min = if of_garbage.chance(0.6) { bytes } else { usual.compaction_bytes_min };
        let of_unloading = &mut Dice::of(seed, UNLOADING);
        // A peer visits every partition in this period, so a shorter one would dominate the run.
        let unload_after_ms = of_unloading.spread(200, 20_000);
        let unloads = of_unloading.chance(0.5);
        let smallest = if fills_up { smallest.min(16) } else { smallest };
        Tuning {
            segment_bytes_min: smallest << 10,
            segment_bytes_max: (smallest * if fills_up { times.min(2) } else { times }) << 10,
            cache_bytes,
            bounds: StoreBounds {
                hints_max: if has_few_hints { hints_max } else { usual.hints_max },
                waiting_bytes_full: if waits_for_little { waiting_bytes_full } else { usual.waiting_bytes_full },
                checkpoint_bytes_min,
                compaction_bytes_min,
                compaction_piece_bytes: Dice::of(seed, PIECES).spread(200, 200_000) as usize,
                unload_after_ms: if unloads { unload_after_ms } else { usual.unload_after_ms },
                unload_bytes_min: 1,
                scrub_pause_ms_max: Dice::of(seed, SCRUBBING).spread(50, 60_000),
                ..usual
            },
            compare_round_ms,
            hedges,
            turn: *Dice::of(seed, TURNS).pick(&[None, Some(50), Some(500), Some(5_000)]),
        }
    }
}
