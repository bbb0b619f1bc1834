//! Randomized store and peer settings, scaled down so that a run of seconds reaches their limits.

use crate::rng::SimRng;
use henge::unstable::limits::COLLECTION_BYTES_MIN;
use henge::unstable::storage::StoreBounds;

/// RNG stream for settings that have no stream of their own.
const STREAM: u64 = 21;
/// RNG stream for the scrub rate.
const SCRUB_STREAM: u64 = 26;
/// RNG stream for the checkpoint threshold.
const CHECKPOINT_STREAM: u64 = 24;
/// RNG stream for the compaction threshold.
const COMPACTION_STREAM: u64 = 25;

/// RNG stream for the batching delay.
const BATCH_STREAM: u64 = 27;
/// RNG stream for the compaction chunk size.
const CHUNK_STREAM: u64 = 28;
/// RNG stream for the delay before idle partitions are unloaded.
const UNLOAD_STREAM: u64 = 29;
/// RNG stream for the size of a collection.
const COLLECTION_STREAM: u64 = 62;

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
    /// The record size from which changes are logged as deltas (bytes).
    pub collection_bytes_min: usize,
    /// Duration of an anti-entropy round (milliseconds); `None` for the default.
    pub anti_entropy_round_ms: Option<u64>,
    /// Whether slow reads are hedged to another replica.
    pub hedges: bool,
    /// Maximum time that an input waits for its batch, modelling a busy peer (microseconds). `None` handles each input immediately.
    pub batch_delay: Option<u64>,
}

impl Tuning {
    /// Settings for scripted runs: small segments to force rotation, and a small cache to force disk reads.
    pub fn fault_free() -> Tuning {
        Tuning {
            segment_bytes_min: 32 << 10,
            segment_bytes_max: 256 << 10,
            cache_bytes: 2 << 10,
            bounds: StoreBounds::default(),
            collection_bytes_min: COLLECTION_BYTES_MIN,
            anti_entropy_round_ms: None,
            hedges: true,
            batch_delay: None,
        }
    }

    /// Draws the settings for a seed. `fills_up` marks a run with full-disk faults, which smaller segments hit sooner.
    pub fn draw(seed: u64, fills_up: bool) -> Tuning {
        let rng = &mut SimRng::new(seed, STREAM);
        let smallest = *rng.pick(&[8, 16, 32, 32, 64_u64]);
        let growth = *rng.pick(&[1, 2, 8, 32_u64]);
        let cache_bytes = *rng.pick(&[256, 2 << 10, 2 << 10, 32 << 10, 1 << 20]);
        let hints_max = rng.between(1, 3) as usize;
        let has_few_hints = rng.chance(0.25);
        let waiting_bytes_full = rng.log_uniform(200, 20_000) as usize;
        let has_small_queue = rng.chance(0.7);
        let anti_entropy_round_ms = *rng.pick(&[None, None, Some(5_000), Some(20_000), Some(2_000)]);
        let hedges = rng.chance(0.8);
        let defaults = StoreBounds::default();
        // Separate streams, so that these draws do not shift the others.
        let checkpoint_rng = &mut SimRng::new(seed, CHECKPOINT_STREAM);
        let bytes = checkpoint_rng.log_uniform(500, 50_000);
        let checkpoint_bytes_min = if checkpoint_rng.chance(0.6) { bytes } else { defaults.checkpoint_bytes_min };
        let compaction_rng = &mut SimRng::new(seed, COMPACTION_STREAM);
        let bytes = compaction_rng.log_uniform(500, 25_000);
        let compaction_bytes_min = if compaction_rng.chance(0.6) { bytes } else { defaults.compaction_bytes_min };
        let unload_rng = &mut SimRng::new(seed, UNLOAD_STREAM);
        // A peer visits every partition in this period, so a shorter one would dominate the run.
        let unload_after_ms = unload_rng.log_uniform(200, 20_000);
        let unloads = unload_rng.chance(0.5);
        let smallest = if fills_up { smallest.min(16) } else { smallest };
        Tuning {
            segment_bytes_min: smallest << 10,
            segment_bytes_max: (smallest * if fills_up { growth.min(2) } else { growth }) << 10,
            cache_bytes,
            bounds: StoreBounds {
                hints_max: if has_few_hints { hints_max } else { defaults.hints_max },
                waiting_bytes_full: if has_small_queue { waiting_bytes_full } else { defaults.waiting_bytes_full },
                checkpoint_bytes_min,
                compaction_bytes_min,
                compaction_piece_bytes: SimRng::new(seed, CHUNK_STREAM).log_uniform(200, 200_000) as usize,
                unload_after_ms: if unloads { unload_after_ms } else { defaults.unload_after_ms },
                unload_bytes_min: 1,
                scrub_pause_ms_max: SimRng::new(seed, SCRUB_STREAM).log_uniform(50, 60_000),
                ..defaults
            },
            collection_bytes_min: *SimRng::new(seed, COLLECTION_STREAM).pick(&[0, 0, 0, 200, COLLECTION_BYTES_MIN]),
            anti_entropy_round_ms,
            hedges,
            batch_delay: *SimRng::new(seed, BATCH_STREAM).pick(&[None, Some(50), Some(500), Some(5_000)]),
        }
    }
}
