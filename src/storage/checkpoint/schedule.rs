//! Schedules checkpoint writes in a running store.

use super::MANIFEST_PATHS;
use super::dedup::DedupLog;
use super::file::{FileKind, Header};
use super::file::{MANIFEST_VERSION, version_for};
use super::global::{GlobalEncoder, GlobalState, encode_spare};
use super::job::{StoreCheckpointFile, StoreManifest};
use super::manifest::{Manifest, ManifestEntry, Part, checkpoint_path, spare_path};
use super::partition::PartitionEncoder;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{
    CHECKPOINT_BATCH_BYTES, CHECKPOINT_BATCH_FILES, CHECKPOINT_BYTES_MIN, CHECKPOINT_LOG_RATIO, CHECKPOINT_RECORDS_MAX,
};
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::index::Index;
use crate::storage::io::disk::{DiskError, Reason};
use crate::storage::log::corrupt_range::CorruptRange;
use crate::storage::log::flush::FlushPolicy;
use crate::storage::log::record::{DedupRecord, Record};
use crate::storage::log::writer::Log;
use crate::storage::meta::fences::Fences;
use crate::storage::meta::members::Members;
use crate::vclock::{Actor, Generation};
use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

/// Calls `each` with the parts that a record modifies. Part 0 is the store-wide tables; part n is partition n − 1.
pub(in crate::storage) fn parts_of(record: &Record<'_>, each: &mut impl FnMut(usize)) {
    let part_of = |partition: u16| usize::from(partition) + 1;
    match record {
        Record::Entry { partition, retry: dedup_entry, .. } | Record::Delta { partition, retry: dedup_entry, .. } => {
            each(part_of(*partition));
            if dedup_entry.is_some() {
                each(0);
            }
        }
        Record::PartitionDropped { partition, .. } => {
            each(part_of(*partition));
            each(0);
        }
        Record::Clock { partition, .. }
        | Record::Hint { partition, .. }
        | Record::HintDelivered { partition, .. }
        | Record::Completeness { partition, .. } => each(part_of(*partition)),
        Record::Moved { moves, .. } => {
            for moved in moves.iter() {
                each(part_of(moved.partition.0));
            }
        }
        Record::Formation(_)
        | Record::RingState(_)
        | Record::Register { .. }
        | Record::Fence { .. }
        | Record::Member(_)
        | Record::Repaired { .. } => each(0),
        Record::Batch(batch) => {
            for record in batch.iter() {
                parts_of(&record, each);
            }
        }
        Record::Mark { .. } | Record::Seal { .. } => {}
    }
}

/// Per part, the first LSN missing from its checkpoint file; `None` if the part is clean.
#[derive(Clone, Debug, Default)]
pub(in crate::storage) struct DirtyParts(Vec<Option<Lsn>>);

impl DirtyParts {
    /// Marks a part dirty as of `position`, unless it already is.
    #[inline]
    pub fn note(&mut self, part: usize, position: Lsn) {
        if part >= self.0.len() {
            self.0.resize(part + 1, None);
        }
        self.0[part].get_or_insert(position);
    }

    fn get(&self, part: usize) -> Option<Lsn> {
        self.0.get(part).copied().flatten()
    }

    fn set(&mut self, part: usize, lag: Option<Lsn>) {
        match (self.0.get_mut(part), lag) {
            (Some(slot), lag) => *slot = lag,
            (None, Some(lag)) => self.note(part, lag),
            (None, None) => {}
        }
    }
}

/// A new checkpoint file that is not in the manifest yet.
#[derive(Clone, Copy, Debug)]
struct PendingFile {
    entry: ManifestEntry,
    /// The first LSN missing from the file.
    dirty_from: Option<Lsn>,
}

/// A checkpoint file that is being encoded.
#[derive(Debug)]
struct UnfinishedFile {
    part: usize,
    header: Header,
    encoder: Encoder,
    spare: Option<Bytes>,
}

#[derive(Debug)]
enum Encoder {
    Global(GlobalEncoder),
    Partition(PartitionEncoder),
}

/// The state of the checkpoint writer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Idle until the WAL has grown enough.
    Idle,
    /// Writing a batch of files; the fields are its remaining budget.
    Encoding { bytes: u64, files: usize },
    /// A file write is in flight.
    Storing { part: usize, bytes: u64, files: usize },
    /// Waiting for the WAL to be durable up to the LSN that the new files reflect.
    Waiting { until: Lsn },
    /// The manifest write is in flight.
    WritingManifest,
}

/// The store's state as of one LSN.
pub(in crate::storage) struct Snapshot<'a> {
    pub writer: (Actor, Generation),
    pub position: Lsn,
    pub index: &'a mut Index,
    pub fences: &'a Fences,
    pub members: &'a Members,
    pub repaired: &'a BTreeSet<CorruptRange>,
}

/// The checkpoints of a store.
#[derive(Debug)]
pub(in crate::storage) struct Checkpoints {
    /// The files in the durable manifest, indexed by part.
    entries: Vec<ManifestEntry>,
    /// The first LSN missing from each of those files.
    dirty: DirtyParts,
    /// Each part's last LSN in this generation.
    last: Vec<Lsn>,
    pending: BTreeMap<usize, PendingFile>,
    stage: Stage,
    unfinished: Option<UnfinishedFile>,
    /// The last LSN when the current batch began.
    batch_start: Lsn,
    /// Round-robin cursor over the parts.
    cursor: usize,
    /// The number of the next file.
    next: u64,
    /// Files replaced before any manifest listed them.
    superseded: Vec<u64>,
    /// Obsolete files available for reuse. New files overwrite them, which bounds the list to one batch.
    reusable: Vec<u64>,
    /// WAL bytes not yet matched by checkpoint work.
    backlog: u64,
    /// Bytes by which the last batch exceeded its budget; delays the next batch.
    overshoot: u64,
    /// The WAL's appended byte count when `backlog` was last updated.
    counted: u64,
    /// WAL bytes per round over all parts.
    round_bytes: u64,
    round_bytes_min: u64,
    /// Total size of the files in the manifest.
    file_bytes: u64,
    /// Checkpoint bytes written since startup.
    written_bytes: u64,
    /// The minimum reflected LSN of the durable manifest, and of the manifest in flight.
    reflected: (Lsn, Lsn),
    dedup: DedupLog,
    rng: ChaCha8Rng,
}

impl Checkpoints {
    /// Creates the state after recovery, which loaded `files` and replayed `read_bytes` of WAL.
    pub fn new(files: Vec<ManifestEntry>, dirty: DirtyParts, next: u64, read_bytes: u64, seed: u64) -> Checkpoints {
        Checkpoints {
            file_bytes: files.iter().map(|entry| entry.bytes).sum(),
            reflected: (files.iter().map(|entry| entry.reflects).min().unwrap_or_default(), Lsn(0)),
            written_bytes: 0,
            entries: files,
            dirty,
            last: Vec::new(),
            pending: BTreeMap::new(),
            stage: Stage::Idle,
            unfinished: None,
            batch_start: Lsn(0),
            cursor: 0,
            next,
            superseded: Vec::new(),
            reusable: Vec::new(),
            backlog: read_bytes,
            overshoot: 0,
            counted: 0,
            round_bytes: CHECKPOINT_BYTES_MIN,
            round_bytes_min: CHECKPOINT_BYTES_MIN,
            dedup: DedupLog::default(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Tracks a record appended to the WAL.
    pub fn note(&mut self, record: &Record<'_>, position: Lsn) {
        parts_of(record, &mut |part| self.mark_dirty(part, position));

        match record {
            // The writes that these dedup entries refer to may have been dropped with the partition.
            Record::Batch(batch) => {
                for record in batch.iter() {
                    if let Record::PartitionDropped { partition, .. } = record {
                        self.dedup.remove_partition(PartitionId(partition));
                        self.unfinished.take_if(|file| file.part == usize::from(partition) + 1);
                    }
                }
            }
            // Only a full replay can skip a repaired range, so checkpoint past it as soon as possible.
            Record::Repaired { .. } => self.expedite(),
            _ => {}
        }
    }

    /// Keeps a dedup record for the next checkpoint.
    #[inline]
    pub fn push_dedup(&mut self, partition: PartitionId, dedup_entry: &DedupRecord<'_>) {
        self.dedup.push(partition, dedup_entry);
    }

    /// The dedup records that the next checkpoint will contain.
    #[inline]
    pub fn dedup_log(&self) -> &DedupLog {
        &self.dedup
    }

    /// Tracks an appended record that modifies `part`.
    #[inline(always)]
    pub fn mark_dirty(&mut self, part: usize, position: Lsn) {
        self.dirty.note(part, position);
        if part >= self.last.len() {
            self.last.resize(part + 1, Lsn(0));
        }
        self.last[part] = position;

        if let Some(pending) = self.pending.get_mut(&part) {
            pending.dirty_from.get_or_insert(position);
        }
    }

    /// The part's last LSN in this generation, or 0 if there is none.
    pub fn last(&self, part: usize) -> Lsn {
        self.last.get(part).copied().unwrap_or_default()
    }

    /// Schedules an immediate rewrite of a part whose file is corrupt or missing. `next` is the WAL's next LSN.
    pub fn rewrite(&mut self, part: usize, next: Lsn) {
        self.dirty.note(part, next);
        self.expedite();
    }

    /// Makes the next round due immediately.
    pub fn expedite(&mut self) {
        self.backlog = u64::MAX / 2;
    }

    /// True while a batch is due, including after `expedite`.
    pub fn is_due(&self) -> bool {
        self.backlog >= self.step_bytes(self.entries.len())
    }

    /// True while the write of a file or of the manifest is in flight.
    pub fn is_writing(&self) -> bool {
        matches!(self.stage, Stage::Storing { .. } | Stage::WritingManifest)
    }

    /// True while a manifest write is in flight.
    pub fn is_writing_manifest(&self) -> bool {
        self.stage == Stage::WritingManifest
    }

    /// Maps each file that must exist to its part. The manifest counts as part 0, since rewriting the tables rewrites it too.
    pub fn files(&self) -> BTreeMap<String, usize> {
        let entries = self.entries.iter().enumerate().filter(|(_, entry)| entry.number > 0);
        let files = entries.clone().map(|(part, entry)| (checkpoint_path(entry.number), part));
        let spares = entries.filter(|(part, _)| *part == 0).map(|(part, entry)| (spare_path(entry.number), part));
        let manifests = MANIFEST_PATHS.into_iter().filter(|_| self.file_bytes > 0).map(|path| (path.to_string(), 0));
        files.chain(spares).chain(manifests).collect()
    }

    /// The LSN up to which startup no longer needs the WAL.
    pub fn reflected(&self) -> Lsn {
        self.reflected.0
    }

    /// The manifest entry for a part.
    pub fn entry(&self, part: usize) -> ManifestEntry {
        self.entries.get(part).copied().unwrap_or_default()
    }

    /// True if the part's file in the manifest is up to date and no replacement is pending.
    pub fn is_clean(&self, part: usize) -> bool {
        self.entry(part).number > 0 && self.dirty.get(part).is_none() && !self.pending.contains_key(&part)
    }

    /// Checkpoint bytes written since startup.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// WAL bytes until the next batch is due.
    fn step_bytes(&self, parts: usize) -> u64 {
        let batches = (self.file_bytes / CHECKPOINT_BATCH_BYTES).max((parts / CHECKPOINT_BATCH_FILES) as u64) + 1;
        let step = (self.round_bytes / batches).max(1);
        (step + step.saturating_mul(self.overshoot) / CHECKPOINT_BATCH_BYTES).min(self.round_bytes)
    }

    /// The next dirty part in round-robin order. A bulk load dirties the same partition again during every file write, so it gets
    /// only one file per part and batch.
    fn next_part(&self, parts: usize, is_bulk_load: bool) -> Option<usize> {
        let dirty_from = |part: usize| match self.pending.get(&part) {
            Some(pending) => pending.dirty_from.is_some() && !is_bulk_load,
            None => self.dirty.get(part).is_some(),
        };
        (0..parts).map(|step| (self.cursor + step) % parts).find(|part| dirty_from(*part))
    }

    /// The files that the next manifest makes obsolete.
    fn obsolete_files(&self) -> Vec<u64> {
        let replaced = self.pending.keys().map(|part| self.entry(*part).number).filter(|number| *number > 0);
        replaced.chain(self.superseded.iter().copied()).collect()
    }

    fn header(&mut self, version: u32, kind: FileKind, writer: (Actor, Generation), position: Lsn) -> Header {
        let (actor, generation) = writer;
        let number = self.next;
        self.next += 1;
        Header { version, kind, number, salt: self.rng.next_u64(), actor, generation, position }
    }

    /// Sets the minimum number of WAL bytes per checkpoint round.
    pub fn set_bytes_min(&mut self, index: &Index, bytes: u64) {
        self.round_bytes_min = bytes;
        self.update_round(index);
    }

    /// Recomputes the round length, trading write amplification against replay time at startup.
    pub fn update_round(&mut self, index: &Index) {
        let keys = index.partitions().iter().map(|partition| partition.summary().count).sum::<u64>().max(1);
        let replay_limit = (index.live_bytes() / keys).saturating_mul(CHECKPOINT_RECORDS_MAX);
        let amplification_target = self.file_bytes.saturating_mul(CHECKPOINT_LOG_RATIO);

        // However large the index, checkpoints write no more than the WAL. Replay then reads as much as loading them does.
        self.round_bytes = amplification_target.min(replay_limit).max(self.file_bytes).max(self.round_bytes_min);
    }

    /// The part to write next, if one is due. Requests a sync when the batch ends.
    pub fn next_file(&mut self, log: &Log, flush: &mut FlushPolicy, parts: usize) -> Option<usize> {
        if self.stage == Stage::Idle {
            let appended = log.appended_bytes();
            self.backlog = (self.backlog + (appended - self.counted)).min(self.round_bytes);
            self.counted = appended;

            let step = self.step_bytes(parts);
            if self.backlog < step {
                return None;
            }

            self.backlog -= step;
            self.batch_start = log.last();
            self.stage = Stage::Encoding { bytes: CHECKPOINT_BATCH_BYTES, files: CHECKPOINT_BATCH_FILES };
        }

        if let Stage::Encoding { bytes, files } = self.stage {
            match self.next_part(parts, flush.is_bulk_load()).filter(|_| bytes > 0 && files > 0) {
                Some(part) => return Some(part),
                None if self.pending.is_empty() => self.stage = Stage::Idle,
                None => {
                    // Recovery takes the manifest as proof of durability, so the WAL must be synced first.
                    let until = log.last();
                    flush.want_sync(until);
                    self.stage = Stage::Waiting { until };
                }
            }
        }
        None
    }

    /// The manifest job, once the WAL is durable up to the LSN that the new files reflect.
    pub fn take_manifest(&mut self, log: &Log, writer: (Actor, Generation), parts: usize) -> Option<StoreManifest> {
        let Stage::Waiting { until } = self.stage else { return None };
        if unless_mutant!(ManifestAhead, until, Lsn(0)) > log.progress().durable {
            return None;
        }
        Some(self.make_manifest(log, writer, parts))
    }

    pub fn batch_start(&self) -> Lsn {
        self.batch_start
    }

    /// True while [`Checkpoints::continue_file`] has work to do.
    pub fn is_encoding(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Starts the file that [`Checkpoints::next_file`] chose. Returns its job if the `budget` of one step is enough.
    pub fn begin_file(&mut self, snapshot: Snapshot<'_>, part: usize, budget: &mut usize) -> Option<StoreCheckpointFile> {
        let Snapshot { writer, position, index, fences, members, repaired } = snapshot;
        let partition = part.checked_sub(1).map(|partition| partition as u16);
        let header =
            self.header(version_for(index.ring_state()), partition.map_or(FileKind::Global, FileKind::Partition), writer, position);

        let (encoder, spare) = match partition {
            None => {
                let view = GlobalState {
                    membership: index.membership(),
                    ring_state: index.ring_state(),
                    registers: index.registers(),
                    fences,
                    members,
                    repaired,
                    dedup: &self.dedup,
                };
                (Encoder::Global(GlobalEncoder::new(&header, &view, budget)), Some(encode_spare(&header, &view)))
            }
            Some(partition) => (Encoder::Partition(PartitionEncoder::new(&header, index, PartitionId(partition), budget)), None),
        };

        self.unfinished = Some(UnfinishedFile { part, header, encoder, spare });
        self.continue_file(index, budget)
    }

    /// Encodes more of the file, and returns its job once it is complete.
    pub fn continue_file(&mut self, index: &mut Index, budget: &mut usize) -> Option<StoreCheckpointFile> {
        let contents = match &mut self.unfinished.as_mut()?.encoder {
            Encoder::Global(encoder) => encoder.advance(&self.dedup, budget),
            Encoder::Partition(encoder) => encoder.advance(index, budget),
        }?;

        let UnfinishedFile { part, header: Header { number, position, .. }, spare, .. } = self.unfinished.take()?;
        let Stage::Encoding { bytes, files } = self.stage else { unreachable!("a file is encoded as part of a batch") };

        let size = contents.len() as u64;
        self.cursor = (part + 1) % (index.partitions().len() + 1);
        self.written_bytes += size;
        self.overshoot = size.saturating_sub(bytes);
        self.stage = Stage::Storing { part, bytes: bytes.saturating_sub(size), files: files - 1 };

        let entry = ManifestEntry { number, bytes: size, position, reflects: position };
        // The part may have changed between the steps of encoding. The file holds only the state at `position`.
        let dirty_from = unless_mutant!(CheckpointStepsClean, (self.last(part) > position).then_some(Lsn(position.0 + 1)), None);
        if let Some(old) = self.pending.insert(part, PendingFile { entry, dirty_from }) {
            self.superseded.push(old.entry.number);
        }
        Some(StoreCheckpointFile { number, over: self.reusable.pop(), bytes: contents, spare })
    }

    fn make_manifest(&mut self, log: &Log, writer: (Actor, Generation), parts: usize) -> StoreManifest {
        let durable = unless_mutant!(ManifestAhead, log.progress().durable, log.last());
        let header = self.header(MANIFEST_VERSION, FileKind::Manifest, writer, durable);

        let files = (0..parts).map(|part| {
            let (entry, dirty_from) = match self.pending.get(&part) {
                Some(pending) => (pending.entry, pending.dirty_from),
                None => (self.entry(part), self.dirty.get(part)),
            };
            let reflects = unless_mutant!(
                ReflectsMore,
                dirty_from.map_or(durable, |dirty_from| Lsn(dirty_from.0 - 1).min(durable)),
                dirty_from.unwrap_or(durable).min(durable)
            );
            let name = part.checked_sub(1).map_or(Part::Global, |partition| Part::Partition(partition as u16));
            (name, ManifestEntry { reflects, ..entry })
        });
        let manifest = Manifest { header, entries: files.collect() };

        let obsolete = self.obsolete_files();
        self.stage = Stage::WritingManifest;
        self.reflected.1 = manifest.min_reflected();
        StoreManifest { bytes: manifest.encode(), needless: obsolete }
    }

    /// Completes a checkpoint file write. A full disk is not an error: the write is retried after the WAL has grown.
    pub fn on_file_stored(&mut self, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let Stage::Storing { part, bytes, files } = self.stage else { panic!("a checkpoint file write must be in progress") };
        match result {
            Ok(()) => self.stage = Stage::Encoding { bytes, files },
            Err(error) if error.reason == Reason::Full => {
                self.pending.remove(&part);
                self.stage = Stage::Idle;
                self.backlog = 0;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Completes a manifest write.
    pub fn on_manifest_stored(&mut self, index: &Index, result: Result<(), DiskError>) -> Result<(), DiskError> {
        self.stage = Stage::Idle;
        match result {
            Ok(()) => {}
            Err(error) if error.reason == Reason::Full => {
                self.backlog = 0;
                return Ok(());
            }
            Err(error) => return Err(error),
        }

        let reusable = self.obsolete_files();
        self.reusable.extend(reusable);
        self.superseded.clear();
        self.reflected.0 = self.reflected.1;

        for (part, pending) in std::mem::take(&mut self.pending) {
            if part >= self.entries.len() {
                self.entries.resize(part + 1, ManifestEntry::default());
            }
            let old = std::mem::replace(&mut self.entries[part], pending.entry);
            self.file_bytes = self.file_bytes - old.bytes + pending.entry.bytes;
            // Records appended since the snapshot are not in the file, so they keep the part dirty.
            self.dirty.set(part, pending.dirty_from);
            mutant!(LagForgotten, self.dirty.set(part, None));
        }

        self.update_round(index);
        Ok(())
    }

    /// A lower bound on the number of WAL records that a restart would replay now.
    pub fn lag(&self, log: &Log, index: &Index) -> u64 {
        let parts = index.partitions().len() + 1;
        let dirty = (0..parts).filter_map(|part| self.dirty.get(part));
        dirty.map(|first| log.last().0 + 1 - first.0).max().unwrap_or(0)
    }

    /// Total size of the files in the manifest.
    pub fn bytes(&self) -> u64 {
        self.file_bytes
    }
}
