//! Opening a store: the log is replayed into tries and clocks.

use super::checkpoint::keeping::Checkpoints;
use super::checkpoint::loading::sweep;
use super::compaction::{ColdSegment, Compaction, cold};
use super::mending::Mending;
use super::open::{begin, complete};
use super::renewal::quarantine;
use super::replay::{Replayed, replay_log};
use super::segment::is_cold;
use super::store::{RetryNote, Store, coded};
use super::tables::Tables;
use super::{Disk, OpenError, OpenOptions, RecoveryError};
use crate::broken::{Rule, is_broken};
use crate::limits::{
    CHECKPOINT_BYTES_MIN, COMPACTION_BYTES_MIN, COMPACTION_PIECE_BYTES, HINT_BYTES_MAX, HINTS_MAX, LOG_PENDING_BYTES_FULL,
    RETRY_MEMORY_MS, SCRUB_PAUSE_MS_MAX, UNLOAD_AFTER_MS, UNLOAD_BYTES_MIN,
};
use crate::message::{Position, SyncMode};
use crate::ring::{MemberId, PartitionId};
use std::collections::BTreeSet;

/// How a store is to be opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreOptions {
    /// How its log is synced.
    pub sync: SyncMode,
    /// Bytes of records kept in memory for reads.
    pub cache_bytes: usize,
    /// How its log is opened.
    pub log: OpenOptions,
}

/// Bounds of a store that it meets only when a disk or the memory is full, or many are down: smaller ones are met in a rehearsal, too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreBounds {
    /// What it keeps for owners that are down, in bytes of its records.
    pub hint_bytes_max: u64,
    /// The same, in keys.
    pub hints_max: usize,
    /// Bytes that may wait for a full disk before it refuses what other peers send.
    pub waiting_bytes_full: usize,
    /// Images of all that it holds are made in so many bytes of log, or more.
    pub checkpoint_bytes_min: u64,
    /// So many bytes of records that have been replaced are let be, whatever is live; more while it is written to.
    pub compaction_bytes_min: u64,
    /// Compaction looks through so many bytes at a time.
    pub compaction_piece_bytes: usize,
    /// The longest pause between two slices of the disk that are looked through for damage (milliseconds).
    pub scrub_pause_ms_max: u64,
    /// Keys of a partition go from memory when nobody has asked for any for so long (milliseconds).
    pub unload_after_ms: u64,
    /// Those of one that takes less memory stay (bytes).
    pub unload_bytes_min: usize,
    /// Memory that the whole process may take.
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
            compaction_piece_bytes: COMPACTION_PIECE_BYTES,
            scrub_pause_ms_max: SCRUB_PAUSE_MS_MAX,
            unload_after_ms: UNLOAD_AFTER_MS,
            unload_bytes_min: UNLOAD_BYTES_MIN,
            memory_bytes: usize::MAX,
        }
    }
}

/// What was found when a store was opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Found {
    /// Records replayed.
    pub records: u64,
    /// Bytes cut from a torn end.
    pub cut_bytes: u64,
    /// True if the last start stopped cleanly.
    pub was_clean: bool,
    /// True if images of a checkpoint were read, and of the log only what they lack.
    pub has_images: bool,
    /// True if something of the checkpoint was not believed. No crash leads to that, only damage does.
    pub is_checkpoint_hurt: bool,
    /// Partitions that were begun anew, incomplete, since their images are bad and the log does not reach back to its beginning.
    pub lost_partitions: usize,
}

/// Why a store could not be opened. Nothing on the disk was changed but the start number.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreOpenError {
    /// The log could not be opened.
    #[error(transparent)]
    Log(#[from] super::OpenError),
    /// A record has a right checksum and makes no sense.
    #[error(
        "{0}; it may have been written by a newer version of henge: start that one, or move the folder aside and start the peer empty"
    )]
    Senseless(String),
    /// The identity names a cluster of which the log knows nothing.
    #[error(
        "NODE.0 and NODE.1 name a cluster of which the log knows nothing: the log is not this peer's, or has lost its beginning. Put the right \
         log/ back, or move the folder aside and take its place with an empty one: `henge serve --replace {0} --from ADDR`"
    )]
    ForeignLog(MemberId),
}

impl Store {
    /// Opens a store: takes a new start and replays the log. Blocks.
    pub fn open<D: Disk>(disk: &D, options: &StoreOptions) -> Result<(Store, Found), StoreOpenError> {
        let begun = begin(disk, &options.log)?;
        let Replayed { mut replay, recovered, manifest, wear, is_checkpoint_hurt } =
            replay_log(disk, &begun.identity).map_err(OpenError::from)?;
        let opened = complete(disk, &options.log, begun, recovered)?;
        if let Some(reason) = replay.senseless {
            return Err(StoreOpenError::Senseless(reason));
        }
        if opened.identity.cluster.is_some() && replay.tables.is_none() {
            return Err(StoreOpenError::ForeignLog(opened.identity.member));
        }
        let identity = opened.identity;
        quarantine(disk, identity.start, &wear.files).map_err(OpenError::from)?;
        let next = sweep(disk, manifest.as_ref(), !wear.manifest).map_err(OpenError::from)?;
        let tables = replay.tables.unwrap_or_default();
        let has_images = manifest.is_some();
        let images = manifest.map(|manifest| wear.usable_images(manifest)).unwrap_or_default();
        // Other numbers than those that opening draws from the same seed.
        let seed = options.log.seed.rotate_left(32) ^ u64::from_le_bytes(*b"HENGECHK");
        let checkpoints = Checkpoints::new(images, replay.lags, (next, opened.recovered.bytes, seed));
        let compaction = Compaction::new(cold_segments(disk, &tables).map_err(OpenError::from)?, !seed);
        let mut store = Store::new(identity, options.sync, opened.log, options.cache_bytes, (tables, checkpoints, compaction));
        replay.retries.retain(|(partition, _)| !replay.lost.contains_key(partition));
        store.remember(replay.retries, options.log.wall_ms);
        store.fences = replay.fences;
        store.members = replay.members;
        let noted = if opened.recovered.gaps.is_empty() { Position(0) } else { opened.recovered.last };
        store.mending = Mending::new(replay.healed, noted);
        if !opened.recovered.gaps.is_empty() {
            let gaps = opened.recovered.gaps.len();
            tracing::warn!(
                gaps,
                "damaged places of the log were passed over: all that counted in them has been written anew since"
            );
        }
        if is_broken(Rule::SkipSeen) && !opened.stopped_cleanly {
            store.skip_seen();
        }
        store.strip_contexts();
        if is_broken(Rule::NoStart) {
            store.tables.partitions.iter_mut().for_each(|partition| partition.go_on(identity.actor, identity.start));
        }
        if wear.tables {
            store.checkpoints.renew(0, Position(store.appended().0 + 1));
        }
        let lost_partitions = replay.lost.len();
        for (partition, remains) in replay.lost {
            store.checkpoints.renew(usize::from(partition.0) + 1, Position(store.appended().0 + 1));
            store.begin_with(partition, remains);
        }
        store.note_fullness(false);
        let (records, cut_bytes) = (opened.recovered.records, opened.recovered.cut_bytes);
        let was_clean = opened.stopped_cleanly;
        Ok((store, Found { records, cut_bytes, was_clean, has_images, is_checkpoint_hurt, lost_partitions }))
    }

    /// Keeps what is remembered of clients' writes, unless it is too old.
    fn remember(&mut self, retries: Vec<(PartitionId, RetryNote)>, wall_ms: u64) {
        for (partition, mut note) in retries {
            if note.wall_ms.saturating_add(RETRY_MEMORY_MS) > wall_ms {
                // Not the author of whatever dot of the entry has this count: others count from 1 too.
                note.first.actor = self.identity.actor;
                let covered = coded(&note.covered);
                self.checkpoints.retries.push(partition, &note.record(&covered));
                self.retries.push(note);
            }
        }
    }

    /// From now on these bounds, in the place of the usual ones.
    pub fn set_bounds(&mut self, bounds: StoreBounds) {
        self.tables.hints.set_bounds(bounds.hint_bytes_max, bounds.hints_max);
        self.room.waiting_bytes_max = bounds.waiting_bytes_full;
        self.set_checkpoint_bytes_min(bounds.checkpoint_bytes_min);
        self.compaction.set_bounds(bounds.compaction_bytes_min, bounds.compaction_piece_bytes);
        self.mending.scrub.set_pause_ms_max(bounds.scrub_pause_ms_max);
        self.unloading.set_bounds(bounds.unload_after_ms, bounds.unload_bytes_min);
        self.set_memory(bounds.memory_bytes);
    }
}

/// The cold segments of a store. One that is needed and not there is among them: whoever asks for a record in it finds it damaged.
fn cold_segments<D: Disk>(disk: &D, tables: &Tables) -> Result<Vec<ColdSegment>, RecoveryError> {
    let mut found = cold::find(disk)?;
    let is_missing = |id: &u32| is_cold(*id) && found.iter().all(|segment| segment.info.id != *id);
    let missing: BTreeSet<u32> = tables.segments().filter(is_missing).collect();
    found.extend(missing.into_iter().map(ColdSegment::missing));
    Ok(found)
}
