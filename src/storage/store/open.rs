//! Opening a store: the log is replayed into tries and clocks.

use super::Store;
use crate::broken::mutant;
use crate::limits::STEP_BYTES_PER_KEY;
use crate::limits::{
    CHECKPOINT_BYTES_MIN, COMPACTION_BYTES_MIN, COMPACTION_STEP_BYTES, DEDUP_TTL_MS, HINT_BYTES_MAX, HINTS_MAX,
    LOG_PENDING_BYTES_FULL, SCRUB_PAUSE_MS_MAX, UNLOAD_AFTER_MS, UNLOAD_BYTES_MIN,
};
use crate::message::{Lsn, SyncMode};
use crate::ring::{Change, MemberId, PartitionId};
use crate::storage::checkpoint::Manifest;
use crate::storage::checkpoint::reader::remove_obsolete;
use crate::storage::checkpoint::schedule::Checkpoints;
use crate::storage::index::Index;
use crate::storage::io::disk::Disk;
use crate::storage::io::quarantine::quarantine;
use crate::storage::log::error::RecoveryError;
use crate::storage::log::fields::encode_dots;
use crate::storage::log::segment::is_cold;
use crate::storage::maintenance::compaction::{ColdSegment, Compaction, cold};
use crate::storage::maintenance::repair::Repair;
use crate::storage::meta::dedup::DedupEntry;
use crate::storage::recovery::deltas::DirtyKey;
use crate::storage::recovery::open_log::{OpenError, OpenOptions, begin, complete};
use crate::storage::recovery::partial::PartialPartition;
use crate::storage::recovery::replay::{Replayed, replay_log};
use crate::vclock::{Entry, pack};
use std::collections::BTreeSet;

/// Options for opening a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreOptions {
    /// The log's sync mode.
    pub sync: SyncMode,
    /// Size limit of the record cache.
    pub cache_bytes: usize,
    /// Options for opening the log.
    pub log: OpenOptions,
}

/// Limits normally reached only when disk or memory is full or many peers are down. Tests and the simulator lower them to reach
/// those cases.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreBounds {
    /// Maximum total size of hint records.
    pub hint_bytes_max: u64,
    /// Maximum number of hinted keys.
    pub hints_max: usize,
    /// Bytes that may be queued on a full disk before writes from other peers are rejected.
    pub waiting_bytes_full: usize,
    /// Minimum log bytes per full checkpoint round.
    pub checkpoint_bytes_min: u64,
    /// Garbage tolerated regardless of live size. More is tolerated under write load.
    pub compaction_bytes_min: u64,
    /// Bytes that compaction scans at a time.
    pub compaction_piece_bytes: usize,
    /// The longest pause between two scrub slices.
    pub scrub_pause_ms_max: u64,
    /// Idle time after which a partition is unloaded.
    pub unload_after_ms: u64,
    /// Partitions using less memory than this are never unloaded.
    pub unload_bytes_min: usize,
    /// Memory limit for the whole process.
    pub memory_bytes: usize,
}

impl Default for StoreBounds {
    fn default() -> StoreBounds {
        StoreBounds {
            hint_bytes_max: HINT_BYTES_MAX,
            hints_max: HINTS_MAX,
            waiting_bytes_full: LOG_PENDING_BYTES_FULL,
            checkpoint_bytes_min: CHECKPOINT_BYTES_MIN,
            compaction_bytes_min: COMPACTION_BYTES_MIN,
            compaction_piece_bytes: COMPACTION_STEP_BYTES,
            scrub_pause_ms_max: SCRUB_PAUSE_MS_MAX,
            unload_after_ms: UNLOAD_AFTER_MS,
            unload_bytes_min: UNLOAD_BYTES_MIN,
            memory_bytes: usize::MAX,
        }
    }
}

/// A summary of recovery at startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecoverySummary {
    /// Records replayed.
    pub records: u64,
    /// Bytes discarded from a torn tail.
    pub cut_bytes: u64,
    /// True if the previous shutdown was clean.
    pub was_clean: bool,
    /// True if a checkpoint was loaded and only later records were replayed.
    pub has_images: bool,
    /// True if part of the checkpoint was rejected. Only corruption causes this, never a crash.
    pub is_checkpoint_hurt: bool,
    /// Partitions reset to incomplete because their checkpoint files are corrupt and the start of the log is gone.
    pub lost_partitions: usize,
}

/// Why a store could not be opened. Nothing on disk has changed except the generation.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreOpenError {
    /// The log could not be opened.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// A record has a valid checksum but invalid contents.
    #[error(
        "{0}; it may have been written by a newer version of henge: use that version, or move the data directory aside and start \
         the peer empty"
    )]
    Invalid(String),
    /// The identity has a cluster ID, but the log has no membership record.
    #[error(
        "NODE.0 and NODE.1 name a cluster that is not recorded in the log: the log is not this peer's, or has lost its \
         beginning. Restore the correct log/, or move the data directory aside and replace the member: `henge serve --replace \
         {0} --from ADDR`"
    )]
    ForeignLog(MemberId),
}

impl Store {
    /// Opens a store: starts a new generation and replays the log. Blocks.
    pub fn open<D: Disk>(disk: &D, options: &StoreOptions) -> Result<(Store, RecoverySummary), StoreOpenError> {
        let startup = begin(disk, &options.log)?;
        let Replayed { mut replay, recovered, manifest, corruption, is_checkpoint_corrupt } =
            replay_log(disk, &startup.identity).map_err(OpenError::from)?;
        let mut opened = complete(disk, &options.log, startup, recovered)?;
        if let Some(reason) = replay.invalid {
            return Err(StoreOpenError::Invalid(reason));
        }
        if opened.identity.cluster.is_some() && replay.index.is_none() {
            return Err(StoreOpenError::ForeignLog(opened.identity.member));
        }

        let identity = opened.identity;
        quarantine(disk, identity.generation, &corruption.files).map_err(OpenError::from)?;
        let next = remove_obsolete(disk, manifest.as_ref(), !corruption.manifest).map_err(OpenError::from)?;

        let index = replay.index.unwrap_or_default();
        opened.log.note_replayed_after(manifest.as_ref().map_or(Lsn(0), Manifest::min_reflected));
        let has_checkpoint = manifest.is_some();
        let entries = manifest.map(|manifest| corruption.usable_entries(manifest)).unwrap_or_default();
        // Use a different random stream from the one that opening the log derives from this seed.
        let seed = options.log.seed.rotate_left(32) ^ u64::from_le_bytes(*b"HENGECHK");
        let checkpoints = Checkpoints::new(entries, replay.dirty, next, opened.recovered.bytes, seed);
        let compaction = Compaction::new(cold_segments(disk, &index).map_err(OpenError::from)?, !seed);
        let mut store = Store::new(identity, options.sync, opened.log, options.cache_bytes, index, checkpoints, compaction);

        // The writes to a lost partition may be gone, so their retries must get an unknown outcome.
        replay.dedup.retain(|(partition, _)| !replay.lost.contains_key(partition));
        store.restore_dedup(replay.dedup, options.log.wall_ms);
        store.fences = replay.fences;
        store.members = replay.members;
        for DirtyKey { partition, key, packed, delta_bytes } in replay.dirty_keys {
            store.restore_collection(partition, key, packed, delta_bytes);
        }

        let last_marker_lsn = if opened.recovered.gaps.is_empty() { Lsn(0) } else { opened.recovered.last };
        store.repair = Repair::new(replay.repaired, last_marker_lsn);
        if !opened.recovered.gaps.is_empty() {
            let ranges = opened.recovered.gaps.len();
            tracing::warn!(gaps = ranges, "skipped corrupt log regions whose live records were already rewritten");
        }

        mutant!(
            SkipSeen,
            if !opened.stopped_cleanly {
                store.skip_seen()
            }
        );
        store.strip_contexts();
        mutant!(
            NoStart,
            for partition in store.index.partitions_mut() {
                partition.resume_counter(identity.actor, identity.generation);
            }
        );

        // A crash may have come between the formation and the identity that names its cluster.
        if let (None, Some(Change::Formed { cluster, .. })) = (identity.cluster, store.index.membership().first()) {
            store.identity.schedule_cluster(*cluster, store.log.last());
        }

        if corruption.global {
            store.checkpoints.rewrite(0, Lsn(store.appended().0 + 1));
        }
        let lost_partitions = replay.lost.len();
        for (partition, partial) in replay.lost {
            store.checkpoints.rewrite(usize::from(partition.0) + 1, Lsn(store.appended().0 + 1));
            store.restore_partial(partition, partial);
        }

        let garbage = store.garbage();
        if store.ring_state().is_some_and(|state| state.config().epoch > 0) && garbage > store.index.live_bytes() {
            // The restart may have interrupted the cleanup after a ring change.
            store.compaction.note_dropped(&store.index, garbage);
        }
        store.on_space_changed(false);

        let summary = RecoverySummary {
            records: opened.recovered.records,
            cut_bytes: opened.recovered.cut_bytes,
            was_clean: opened.stopped_cleanly,
            has_images: has_checkpoint,
            is_checkpoint_hurt: is_checkpoint_corrupt,
            lost_partitions,
        };
        Ok((store, summary))
    }

    /// Restores the dedup records that have not expired.
    fn restore_dedup(&mut self, dedup: Vec<(PartitionId, DedupEntry)>, wall_ms: u64) {
        for (partition, mut entry) in dedup {
            if entry.wall_ms.saturating_add(DEDUP_TTL_MS) > wall_ms {
                // The actor cannot be inferred from the entry's dots, since other actors may use the same counter.
                entry.first.actor = self.actor();
                let superseded = encode_dots(&entry.covered);
                self.checkpoints.push_dedup(partition, &entry.record(&superseded));
                self.dedup.push(entry);
            }
        }
    }

    /// Overrides the default limits.
    pub fn set_bounds(&mut self, bounds: StoreBounds) {
        self.index.hints_mut().set_bounds(bounds.hint_bytes_max, bounds.hints_max);
        self.space.set_waiting_bytes_max(bounds.waiting_bytes_full);
        self.checkpoints.set_bytes_min(&self.index, bounds.checkpoint_bytes_min);
        self.compaction.set_bounds(bounds.compaction_bytes_min, bounds.compaction_piece_bytes);
        self.steps.keys = bounds.compaction_piece_bytes.div_ceil(STEP_BYTES_PER_KEY).max(1);
        self.scrub.set_pause_ms_max(bounds.scrub_pause_ms_max);
        self.unloader.set_bounds(bounds.unload_after_ms, bounds.unload_bytes_min);
        self.set_memory(bounds.memory_bytes);
    }

    /// Resets a partition and applies the recovered data. These records precede in the log anything this generation will
    /// acknowledge.
    pub(super) fn restore_partial(&mut self, partition: PartitionId, partial: PartialPartition) {
        let (entries, hints) = partial.into_parts();
        let keys = entries.len();
        tracing::warn!(
            partition = partition.0,
            keys,
            hints = hints.len(),
            "rebuilding a partition with a corrupt checkpoint file from the remaining log; it is incomplete until repaired from \
             the other owners"
        );

        self.reset_partition(partition);
        for (key, entry) in entries {
            if let Err(error) = self.apply(partition, &key, &pack(&entry), None) {
                tracing::warn!(?error, "cannot restore a key of the partition; it will be repaired from the other owners");
            }
        }
        for (key, hint) in hints.into_iter().filter(|(_, hint)| !hint.targets.is_empty()) {
            let entry = pack(&hint.entries.merge_into(Entry::default()));
            if let Err(error) = self.store_hint(partition, &key, &entry, &hint.targets, hint.since_ms) {
                tracing::warn!(?error, "cannot restore a hint");
            }
        }
    }
}

/// The store's cold segments, including referenced ones whose files are missing. Reads from those report corruption.
fn cold_segments<D: Disk>(disk: &D, index: &Index) -> Result<Vec<ColdSegment>, RecoveryError> {
    let mut found = cold::find(disk)?;
    let is_missing = |id: &u32| is_cold(*id) && found.iter().all(|segment| segment.info.id != *id);
    let missing: BTreeSet<u32> = index.segments().filter(is_missing).collect();
    found.extend(missing.into_iter().map(ColdSegment::missing));
    Ok(found)
}
