//! Rebuilds the in-memory state at startup from the checkpoint and the log records after it.
//!
//! One thread reads and verifies the log while another applies it ([`Disk::pipe`]). Lookups of consecutive keys are interleaved;
//! otherwise memory latency would dominate startup.

use super::deltas::{DirtyKey, PendingDeltas, apply_pending};
use super::load_checkpoint::{CheckpointCorruption, LoadedCheckpoint, load};
use super::partial::PartialPartition;
use super::repair_marker::digest;
use super::scan::{Recovered, ScanBounds, read_log};
use crate::base::msgpack;
use crate::broken::mutant;
use crate::consensus::Register;
use crate::membership::{Agent, PlanError, RingState, Topology};
use crate::message::Lsn;
use crate::ring::{self, PartitionId};
use crate::storage::checkpoint::Manifest;
use crate::storage::checkpoint::schedule::{DirtyParts, parts_of};
use crate::storage::index::{Index, LoggedHint};
use crate::storage::io::disk::Disk;
use crate::storage::log::corrupt_range::CorruptRange;
use crate::storage::log::error::{BadRecord, RecoveryError};
use crate::storage::log::fields::decode_dots;
use crate::storage::log::location::Location;
use crate::storage::log::record::{Batch, DedupRecord, HINT_DELTA_EPOCH, Record};
use crate::storage::log::segment::is_cold;
use crate::storage::meta::completeness::ReplicaCompleteness;
use crate::storage::meta::dedup::DedupEntry;
use crate::storage::meta::fences::Fences;
use crate::storage::meta::identity::Identity;
use crate::storage::meta::members::Members;
use crate::storage::trie::LOOKUP_BATCH;
use crate::vclock::{Actor, Dot, plain, unpack};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// The result of replay.
pub(in crate::storage) struct Replayed {
    pub replay: Replay,
    pub recovered: Recovered,
    /// The manifest of the loaded checkpoint; `None` if the whole log was replayed.
    pub manifest: Option<Manifest>,
    /// The corruption found in the checkpoint.
    pub corruption: CheckpointCorruption,
    /// True if part of the checkpoint was rejected.
    pub is_checkpoint_corrupt: bool,
}

/// Recovers a store's state and validates the result.
pub(in crate::storage) fn replay_log<D: Disk>(disk: &D, identity: &Identity) -> Result<Replayed, RecoveryError> {
    let mut replayed = load_and_replay(disk, identity)?;
    let Replay { index, invalid, deltas, dirty_keys, .. } = &mut replayed.replay;
    if let Some(index) = index.as_mut().filter(|_| invalid.is_none()) {
        *dirty_keys = apply_pending(disk, index, &replayed.recovered.segments, std::mem::take(deltas))?;
    }

    if invalid.is_none()
        && let Some(index) = index.as_ref()
    {
        *invalid = validate_ring_state(index, identity).err().map(|error| format!("the stored ring state is invalid: {error}"));
    }
    Ok(replayed)
}

/// Checks the configurations that the peer may act on: the current one, and the one it has voted for. Superseded ring states are
/// not checked, because each would cost a placement.
fn validate_ring_state(index: &Index, identity: &Identity) -> Result<(), PlanError> {
    let Some((formed, state)) = index.membership().first().zip(index.ring_state()) else { return Ok(()) };
    let agent = Agent::new(identity.member, identity.actor, state.clone());
    let accepted = agent.status_of(identity.member).and_then(|status| status.votes.value().cloned());

    Topology::new(formed, state.config().clone(), None)
        .and_then(|current| accepted.map_or(Ok(()), |next| Topology::new(formed, next, Some(&current)).map(drop)))
}

/// Loads the checkpoint and replays the log after it.
///
/// If part of the checkpoint has no intact copy, falls back to replaying the whole log. If that is no longer available, partitions
/// with corrupt checkpoint files are partially recovered from the remaining log ([`PartialPartition`]).
fn load_and_replay<D: Disk>(disk: &D, identity: &Identity) -> Result<Replayed, RecoveryError> {
    let checkpoint = load(disk, identity)?;
    let bounds = ScanBounds { newest_segment: identity.segment, proven: checkpoint.proven, ..ScanBounds::default() };
    let mut corruption = CheckpointCorruption { files: checkpoint.rejected, ..CheckpointCorruption::default() };
    let mut is_checkpoint_corrupt = !corruption.files.is_empty();

    let mut partial_checkpoint = None;
    if let Some(loaded) = checkpoint.loaded {
        corruption.files = loaded.corruption.files.clone();
        is_checkpoint_corrupt = true;
        if loaded.corruption.partitions.is_empty() {
            match replay_after(disk, bounds, *loaded) {
                Ok(Some(replayed)) => return Ok(replayed),
                Err(error @ (RecoveryError::Disk(_) | RecoveryError::Newer { .. })) => return Err(error),
                Ok(None) => tracing::warn!("the checkpoint does not match the log; replaying the whole log"),
                Err(error) => tracing::warn!(%error, "cannot read the log from the checkpoint onward; replaying the whole log"),
            }
        } else {
            partial_checkpoint = Some(loaded);
        }
    }

    let mut replay = Replay::default();
    match (replay_into(disk, bounds, &mut replay), partial_checkpoint) {
        (Ok(recovered), _) => Ok(Replayed { replay, recovered, manifest: None, corruption, is_checkpoint_corrupt }),
        (Err(error @ (RecoveryError::Disk(_) | RecoveryError::Newer { .. })), _) | (Err(error), None) => Err(error),
        (Err(error), Some(loaded)) => replay_after(disk, bounds, *loaded)?.ok_or(error),
    }
}

/// Replays the log on top of a loaded checkpoint. `None` if the two are inconsistent.
fn replay_after<D: Disk>(disk: &D, bounds: ScanBounds, loaded: LoadedCheckpoint) -> Result<Option<Replayed>, RecoveryError> {
    let LoadedCheckpoint { mut replay, manifest, corruption } = loaded;
    let recovered = replay_into(disk, ScanBounds { reflected: manifest.min_reflected(), ..bounds }, &mut replay)?;

    let exists = |id: u32| recovered.segments.binary_search_by_key(&id, |segment| segment.id).is_ok();
    let fits = replay.segments().all(exists) && replay.invalid.is_none();
    let is_checkpoint_corrupt = !corruption.files.is_empty();
    Ok(fits.then(|| Replayed { replay, recovered, manifest: Some(manifest), corruption, is_checkpoint_corrupt }))
}

fn replay_into<D: Disk>(disk: &D, bounds: ScanBounds, replay: &mut Replay) -> Result<Recovered, RecoveryError> {
    let reflects = replay.reflects.clone();
    let read = disk.pipe(
        |send| {
            let mut chunk = RecordChunk::default();
            let read = read_log(disk, bounds, &mut |scanned| {
                if !is_needed(&reflects, scanned.position, &scanned.record) {
                    return;
                }
                chunk.push(scanned.location, scanned.bytes);
                if chunk.bytes.len() >= CHUNK_BYTES {
                    send(std::mem::take(&mut chunk));
                }
            });
            send(chunk);
            read
        },
        |chunk| replay.apply(&chunk),
    )?;
    read.finish(disk, replay.matches_digest())
}

/// Records are passed to the applying thread in chunks of this size.
const CHUNK_BYTES: usize = 256 << 10;

/// A chunk of records in log order.
#[derive(Default)]
struct RecordChunk {
    bytes: Vec<u8>,
    /// Each record's disk location and end offset in `bytes`.
    records: Vec<(Location, usize)>,
}

impl RecordChunk {
    fn push(&mut self, location: Location, record: &[u8]) {
        self.bytes.extend_from_slice(record);
        self.records.push((location, self.bytes.len()));
    }

    fn records(&self) -> impl Iterator<Item = (Location, Lsn, Record<'_>)> {
        let mut begin = 0;
        self.records.iter().map(move |(location, end)| {
            let bytes = &self.bytes[std::mem::replace(&mut begin, *end)..*end];
            let (position, record) = Record::read(bytes).expect("the record was already decoded");
            (*location, position, record)
        })
    }
}

/// The store state being rebuilt.
#[derive(Default)]
pub(in crate::storage) struct Replay {
    pub index: Option<Index>,
    /// Dedup records, each with the partition of its dots.
    pub dedup: Vec<(PartitionId, DedupEntry)>,
    /// The error for the first invalid record, if any.
    pub invalid: Option<String>,
    pub fences: Fences,
    pub members: Members,
    /// Repaired corrupt ranges.
    pub repaired: BTreeSet<CorruptRange>,
    /// Whether the replayed state matched the digest in the last repair record.
    digest_matches: bool,
    /// Per checkpoint part, the last LSN that its file includes. Empty without a checkpoint.
    pub reflects: Vec<Lsn>,
    /// How far each checkpoint file lags the log.
    pub dirty: DirtyParts,
    /// Partitions with corrupt checkpoint files, and their data recovered from the log.
    pub lost: BTreeMap<PartitionId, PartialPartition>,
    /// The deltas after each key's last `Entry` record, until replay ends.
    deltas: PendingDeltas,
    /// The states of those keys afterwards.
    pub dirty_keys: Vec<DirtyKey>,
}

/// True if the checkpoint does not include all of the record's effects.
fn is_needed(reflects: &[Lsn], position: Lsn, record: &Record<'_>) -> bool {
    let mut is_needed = matches!(record, Record::Repaired { .. });
    parts_of(record, &mut |part| is_needed |= lacks(reflects, part, position));
    is_needed
}

/// True if the part's checkpoint file does not include the record at `position`.
fn lacks(reflects: &[Lsn], part: usize, position: Lsn) -> bool {
    reflects.get(part).is_none_or(|reflected| position > *reflected)
}

impl Replay {
    /// Applies the next chunk of records.
    fn apply(&mut self, chunk: &RecordChunk) {
        let mut records = chunk.records();
        let mut batch: SmallVec<_, LOOKUP_BATCH> = SmallVec::new();
        loop {
            batch.clear();
            batch.extend(records.by_ref().take(LOOKUP_BATCH));
            if batch.is_empty() {
                return;
            }

            self.prefetch(&batch);
            for (location, position, record) in &batch {
                self.visit(*location, *position, record);
            }
        }
    }

    /// Prefetches the trie nodes that these records will update.
    fn prefetch(&self, records: &[(Location, Lsn, Record<'_>)]) {
        let Some(index) = &self.index else { return };
        let keys = records.iter().filter_map(|(_, position, record)| match record {
            Record::Entry { partition, key, .. } if lacks(&self.reflects, usize::from(*partition) + 1, *position) => {
                Some((PartitionId(*partition), *key)).filter(|(partition, _)| index.has(*partition))
            }
            _ => None,
        });
        index.locations(&keys.collect::<SmallVec<_, LOOKUP_BATCH>>());
    }

    fn visit(&mut self, location: Location, position: Lsn, record: &Record<'_>) {
        if self.invalid.is_some() {
            return;
        }

        if let Err(reason) = self.try_record(location, position, record) {
            self.invalid = Some(format!("record {} at {location:?} is invalid: {reason}", position.0));
        }

        // Mark parts dirty after applying the record: a drop ends partial recovery, and the partition then needs a new file.
        parts_of(record, &mut |part| {
            let is_lost = part.checked_sub(1).is_some_and(|partition| self.lost.contains_key(&PartitionId(partition as u16)));
            if lacks(&self.reflects, part, position) && !is_lost {
                self.dirty.note(part, position);
            }
        });
    }

    /// True if all records were valid and the state matched the digest in the last repair record.
    fn matches_digest(&self) -> bool {
        self.digest_matches && self.invalid.is_none()
    }

    /// The log segments that contain live records.
    fn segments(&self) -> impl Iterator<Item = u32> {
        self.index.iter().flat_map(Index::segments).filter(|id| !is_cold(*id))
    }

    /// Applies a record embedded in the checkpoint's tables file.
    pub(in crate::storage) fn apply_from_checkpoint(&mut self, position: Lsn, record: &Record<'_>) -> Result<(), BadRecord> {
        self.try_record(Location { segment: 0, offset: 0, class: 0 }, position, record)
    }

    /// Marks a partition's checkpoint file as corrupt. The tables file must already be loaded.
    pub(in crate::storage) fn mark_lost(&mut self, partition: PartitionId) {
        if let Some(index) = &mut self.index {
            index.partition_mut(partition).set_completeness(ReplicaCompleteness::lost());
        }
        self.reflects[usize::from(partition.0) + 1] = Lsn(0);
        self.lost.insert(partition, PartialPartition::default());
    }

    /// The partial recovery state of the record's partition, if its checkpoint file is corrupt. `PartitionDropped` ends partial
    /// recovery, since the log after it holds the partition's full state.
    fn partial_for(&mut self, record: &Record<'_>) -> Option<&mut PartialPartition> {
        let partition = match record {
            _ if self.lost.is_empty() => return None,
            Record::PartitionDropped { partition, .. } => {
                self.lost.remove(&PartitionId(*partition));
                return None;
            }
            Record::Entry { partition, .. }
            | Record::Delta { partition, .. }
            | Record::Clock { partition, .. }
            | Record::Hint { partition, .. }
            | Record::HintDelivered { partition, .. }
            | Record::Completeness { partition, .. } => *partition,
            _ => return None,
        };
        self.lost.get_mut(&PartitionId(partition))
    }

    fn global_lacks(&self, position: Lsn) -> bool {
        lacks(&self.reflects, 0, position)
    }

    /// True if the record can be skipped because its checkpoint part already includes it.
    fn is_reflected(&self, position: Lsn, record: &Record<'_>) -> bool {
        match record {
            Record::Clock { partition, .. }
            | Record::Hint { partition, .. }
            | Record::HintDelivered { partition, .. }
            | Record::Completeness { partition, .. } => !lacks(&self.reflects, usize::from(*partition) + 1, position),
            Record::Formation(_) | Record::RingState(_) | Record::Register { .. } | Record::Fence { .. } | Record::Member(_) => {
                !self.global_lacks(position)
            }
            _ => false,
        }
    }

    fn try_record(&mut self, location: Location, position: Lsn, record: &Record<'_>) -> Result<(), BadRecord> {
        if let Some(partial) = self.partial_for(record) {
            return partial.apply(position, record);
        }
        if self.is_reflected(position, record) {
            return Ok(());
        }

        match record {
            Record::RingState(encoded) => {
                let state = RingState::decode(encoded).ok_or(BadRecord::RingState)?;
                let index = self.index.as_mut().ok_or(BadRecord::BeforeMembership)?;
                index.set_ring_state(state);
                Ok(())
            }
            Record::Register { partition, register } => {
                let register = Register::decode(register).ok_or(BadRecord::Register)?;
                self.index(*partition)?.registers_mut().insert(*partition, register, Lsn(0));
                Ok(())
            }
            Record::Formation(change) => {
                let change = msgpack::decode(change)?;
                ring::validate_changes(std::slice::from_ref(&change))?;
                self.index.get_or_insert_default().apply_membership(change);
                Ok(())
            }
            Record::Entry { partition, key, entry, gone, retry: dedup_entry, .. }
            | Record::Delta { partition, key, entry, gone, retry: dedup_entry } => {
                if lacks(&self.reflects, usize::from(*partition) + 1, position) {
                    match record {
                        Record::Delta { .. } => self.on_delta(PartitionId(*partition), key, entry, gone)?,
                        _ => self.on_entry(PartitionId(*partition), key, entry, gone, location)?,
                    }
                }
                if let Some(dedup_entry) = dedup_entry
                    && self.global_lacks(position)
                {
                    self.on_retry(PartitionId(*partition), dedup_entry)?;
                }
                Ok(())
            }
            Record::Clock { partition, clock, .. } => {
                mutant!(ClockUnreplayed, return Ok(()));
                let clock = decode_dots(clock)?;
                self.index(PartitionId(*partition))?.partition_mut(PartitionId(*partition)).clock_mut().union_with(&clock);
                Ok(())
            }
            Record::Hint { partition, epoch, since_ms, hint_targets: targets, key, entry } => {
                let hint_key = (PartitionId(*partition), Bytes::copy_from_slice(key));
                let logged = LoggedHint { since_ms: *since_ms, targets, packed: entry, is_delta: *epoch == HINT_DELTA_EPOCH };
                self.index(hint_key.0)?.replay_hint(hint_key, logged, location, position)
            }
            Record::HintDelivered { partition, member, position, key, .. } => {
                let hint_key = (PartitionId(*partition), Bytes::copy_from_slice(key));
                self.index(hint_key.0)?.replay_hint_delivered(&hint_key, *member, *position);
                Ok(())
            }
            Record::PartitionDropped { partition, .. } => {
                let partition = PartitionId(*partition);
                if lacks(&self.reflects, usize::from(partition.0) + 1, position) {
                    let index = self.index(partition)?;
                    index.clear(partition);
                    index.release_detached(&mut { usize::MAX }, drop);
                    self.deltas.remove(&partition);
                }
                if self.global_lacks(position) {
                    // These writes may have been dropped with the replica, so their outcome is now unknown.
                    self.dedup.retain(|(other, _)| *other != partition);
                }
                Ok(())
            }
            Record::Fence { actor, member, below } => {
                self.fences.insert(*actor, *member, *below, Lsn(0));
                Ok(())
            }
            Record::Completeness { partition, incomplete, partners, .. } => {
                mutant!(StandingUnreplayed, return Ok(()));
                let completeness = ReplicaCompleteness::decode(*incomplete, partners);
                self.index(PartitionId(*partition))?.partition_mut(PartitionId(*partition)).set_completeness(completeness);
                Ok(())
            }
            Record::Member(logged) => {
                self.members.replay_or_warn(logged);
                Ok(())
            }
            Record::Repaired { range, hints, digest: expected } => {
                let index = self.index.as_mut().ok_or(BadRecord::BeforeMembership)?;
                let reflects = &self.reflects;
                if *hints == 0 {
                    if reflects.is_empty() {
                        index.hints_mut().clear();
                    } else {
                        index.hints_mut().clear_partitions(|partition| lacks(reflects, usize::from(partition.0) + 1, position));
                    }
                }

                // A checkpoint may be newer than this record, which makes the digest meaningless. Only a full replay may skip the
                // range.
                self.digest_matches = reflects.is_empty() && digest(index, &self.fences) == *expected;
                self.repaired.insert(*range);
                Ok(())
            }
            Record::Moved { from, to, moves } => {
                mutant!(MovedUnreplayed, return Ok(()));
                for moved in moves.iter() {
                    if lacks(&self.reflects, usize::from(moved.partition.0) + 1, position) {
                        let to = Location { segment: *to, offset: moved.to, class: moved.class };
                        self.index(moved.partition)?.relocate(moved.partition, moved.key, (*from, moved.from), to);
                    }
                }
                Ok(())
            }
            Record::Batch(batch) => self.on_batch(location, position, batch),
            Record::Mark { .. } | Record::Seal { .. } => Ok(()),
        }
    }

    fn on_batch(&mut self, location: Location, position: Lsn, batch: &Batch<'_>) -> Result<(), BadRecord> {
        for record in batch.iter() {
            self.try_record(location, position, &record)?;
        }
        Ok(())
    }

    fn on_entry(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        packed: &[u8],
        gone: &[u8],
        location: Location,
    ) -> Result<(), BadRecord> {
        let gone = decode_dots(gone)?;
        if let Some(keys) = self.deltas.get_mut(&partition) {
            keys.remove(key);
        }

        let index = self.index(partition)?;
        if let Some(plain) = plain(packed) {
            index.put(partition, key, None, index.summarize_plain(key, packed, &plain), location);
            index.partition_mut(partition).remove_context(key);
            index.partition_mut(partition).clock_mut().insert(plain.dot);
        } else {
            let entry = match packed {
                [] => Default::default(),
                packed => unpack(&Bytes::copy_from_slice(packed))?,
            };
            let clock = index.partition_mut(partition).clock_mut();
            clock.extend(entry.dots());
            mutant!(
                RemovalUnreplayed,
                if packed.is_empty() {
                    clock.union_with(&gone);
                    return Ok(());
                }
            );
            index.update(partition, &Bytes::copy_from_slice(key), None, &entry, location);
        }

        mutant!(GoneUnreplayed, return Ok(()));
        index.partition_mut(partition).clock_mut().union_with(&gone);
        Ok(())
    }

    /// Updates the clock and the key's context. Its versions wait until replay ends.
    fn on_delta(&mut self, partition: PartitionId, key: &[u8], packed: &[u8], gone: &[u8]) -> Result<(), BadRecord> {
        mutant!(DeltaUnreplayed, return Ok(()));
        let key = Bytes::copy_from_slice(key);
        let (entry, gone) = self.deltas.entry(partition).or_default().entry(key.clone()).or_default().push(packed, gone)?;

        let state = self.index(partition)?.partition_mut(partition);
        state.clock_mut().extend(entry.dots());
        state.clock_mut().union_with(&gone);
        state.set_context(&key, entry.split().1);
        Ok(())
    }

    pub(in crate::storage) fn on_retry(&mut self, partition: PartitionId, dedup_entry: &DedupRecord<'_>) -> Result<(), BadRecord> {
        let superseded = decode_dots(dedup_entry.covered)?;
        // The actor is that of the versions written. A delete writes none and needs no actor.
        let logged = DedupEntry {
            session: dedup_entry.session,
            number: dedup_entry.number,
            digest: dedup_entry.digest,
            wall_ms: dedup_entry.wall_ms,
            // The actor is filled in later from the store's identity.
            first: Dot { actor: Actor(0), counter: dedup_entry.first_counter },
            count: dedup_entry.count,
            covered: superseded,
        };
        self.dedup.push((partition, logged));
        Ok(())
    }

    fn index(&mut self, partition: PartitionId) -> Result<&mut Index, BadRecord> {
        let index = self.index.as_mut().ok_or(BadRecord::BeforeMembership)?;
        if index.has(partition) { Ok(index) } else { Err(BadRecord::NoPartition(partition.0)) }
    }
}
