//! Salvages the readable records of a corrupt log. An unknown part is lost, so a record is evidence only of its own contents.
//!
//! Each key keeps its latest readable entry, and the readable deltas after it. Those may not be the last ones written, so only
//! their live dots and explicit contexts are used. The partition clock, and the deletions it implies, are discarded (mutants
//! `hole_clock`, `hole_fill`).
//!
//! Every partition of the rebuilt store is incomplete, so it recovers its votes from the other owners. A register is kept only if
//! it may have the last copy of a journal's acknowledged entries.

use super::deltas::Deltas;
use crate::broken::mutant;
use crate::consensus::Register;
use crate::membership::RingState;
use crate::message::Lsn;
use crate::ring::{MemberId, PartitionId};
use crate::storage::checkpoint::reader::{salvage_global, salvage_hints};
use crate::storage::index::hints::HintDeltas;
use crate::storage::io::disk::{Disk, DiskError, Mode};
use crate::storage::io::window::Window;
use crate::storage::log::error::RecoveryError;
use crate::storage::log::fields::{decode_dots, decode_targets};
use crate::storage::log::frame::{self, FRAME_BYTES, MARK_BYTES};
use crate::storage::log::record::{HINT_DELTA_EPOCH, Malformed, Record};
use crate::storage::log::segment::{BadHeader, HEADER_BYTES, LOG_DIR, SegmentInfo, decode_header, parse_file_name, segment_path};
use crate::storage::maintenance::compaction::cold;
use crate::storage::meta::members::Members;
use crate::vclock::{Actor, DotSet, Entry, Generation, unpack};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The segment and byte offset of a readable record.
#[derive(Clone, Copy)]
pub(in crate::storage) struct RecordOffset {
    info: SegmentInfo,
    at: u64,
}

/// A key's latest readable `Entry` record.
pub(in crate::storage) struct SalvagedEntry {
    pub location: RecordOffset,
    position: Lsn,
}

/// A hint's latest readable record, and the readable deltas after it.
pub(in crate::storage) struct SalvagedHint {
    pub location: RecordOffset,
    pub deltas: HintDeltas,
    /// The LSN of the last delta, or of the record if there is none.
    position: Lsn,
    /// The remaining targets.
    pub targets: Vec<MemberId>,
}

/// The state salvaged from a corrupt log.
#[derive(Default)]
pub(in crate::storage) struct Salvaged {
    /// The encoded formation.
    pub formation: Option<Vec<u8>>,
    /// The newest readable ring state, and the LSN at which it was current.
    pub ring_state: Option<(RingState, Lsn)>,
    /// Each partition's newest readable register.
    pub registers: BTreeMap<PartitionId, Register>,
    /// Each key's latest readable record.
    pub entries: BTreeMap<(u16, Vec<u8>), SalvagedEntry>,
    /// The readable deltas after that record, if there is one.
    pub deltas: BTreeMap<(u16, Vec<u8>), Deltas>,
    /// Each key's latest readable hint.
    pub hints: BTreeMap<(u16, Vec<u8>), SalvagedHint>,
    /// Each fenced actor's member and lowest accepted generation.
    pub fences: BTreeMap<Actor, (MemberId, Generation)>,
    /// The members' gossip records.
    pub members: Members,
    /// Number of readable records.
    pub records: u64,
    /// The partition clocks from before the corruption. Used only by mutants.
    pub clocks: BTreeMap<u16, DotSet>,
}

impl Salvaged {
    /// Collects all readable records without modifying the disk.
    ///
    /// # Errors
    /// An I/O error, or a readable record from a newer version of henge.
    pub(in crate::storage) fn find<D: Disk>(disk: &D) -> Result<Salvaged, RecoveryError> {
        let mut salvaged = Salvaged::default();
        for segment in cold::find(disk)? {
            let info = segment.info;
            cold::for_each_record(disk, &segment, |at, position, record, _| {
                salvaged.records += 1;
                salvaged.apply(record, RecordOffset { info, at }, position);
            })?;
        }

        let segments = readable_segments(disk)?;
        let mut last = Lsn(0);
        for (at, (info, first)) in segments.iter().enumerate() {
            // After a torn tail the log continues in the next segment, and records here from that LSN on were never reported as
            // durable. A later segment starting at LSN 1 is left over from an interrupted rebuild and is not a successor.
            let first_lsn = last.max(first.unwrap_or(Lsn(1))).max(Lsn(1));
            let next = segments[at + 1..].iter().find_map(|(_, first)| first.filter(|first| *first > first_lsn));
            let limit = next.unwrap_or(Lsn(u64::MAX));
            last = salvaged.scan(disk, *info, last, limit)?;
        }

        salvage_global(disk, |position, record| salvaged.apply_from_checkpoint(position, record));
        // Compaction drops the records of deltas that a checkpoint holds.
        for ((partition, key), hint) in salvage_hints(disk, salvaged.hints.keys().map(|(partition, _)| *partition).collect()) {
            if let Some(pending) = salvaged.hints.get_mut(&(partition.0, key.to_vec())) {
                for packed in hint.deltas.iter() {
                    pending.deltas.push(packed);
                }
            }
        }
        Ok(salvaged)
    }

    /// Merges metadata from the checkpoint that may be missing from the log.
    fn apply_from_checkpoint(&mut self, position: Lsn, record: &Record<'_>) {
        match record {
            Record::RingState(state) => self.offer_ring_state(position, state),
            Record::Register { partition, register } => self.offer_register(*partition, register),
            Record::Formation(formation) => {
                self.formation.get_or_insert_with(|| formation.to_vec());
            }
            Record::Fence { actor, member, below } => {
                let (_, known) = self.fences.entry(*actor).or_insert((*member, *below));
                *known = (*known).max(*below);
            }
            Record::Member(logged) => self.members.replay_or_warn(logged),
            _ => {}
        }
    }

    /// Keeps the newer ring state. The epoch ranks first, because a checkpoint may carry the LSNs of an abandoned log.
    fn offer_ring_state(&mut self, position: Lsn, encoded: &[u8]) {
        let offered = RingState::decode(encoded).map(|state| (state, position));
        self.ring_state = self.ring_state.take().into_iter().chain(offered).max_by_key(|(state, lsn)| (state.config().epoch, *lsn));
    }

    /// Keeps the newer register. Under one promise, a register can only accept a batch and then settle it.
    fn offer_register(&mut self, partition: PartitionId, encoded: &[u8]) {
        let Some(offered) = Register::decode(encoded) else { return };
        let rank = |register: &Register| (register.promised(), register.votes().accepted_ballot(), register.unsettled().is_empty());

        let known = self.registers.entry(partition).or_default();
        if rank(&offered) > rank(known) {
            *known = offered;
        }
    }

    /// Tries every aligned offset in a segment for records with an LSN between `last` and `limit`, exclusive. Returns the last LSN
    /// found.
    fn scan<D: Disk>(&mut self, disk: &D, info: SegmentInfo, mut last: Lsn, limit: Lsn) -> Result<Lsn, RecoveryError> {
        let file = disk.open(&segment_path(info.id), Mode::Read)?;
        let mut window = Window::new(disk, &file, info.size);
        let mut at = HEADER_BYTES;
        while at < info.size {
            let Some(size) = plausible(window.get(at, FRAME_BYTES)?, info.size - at, last, limit) else {
                at += frame::UNIT as u64;
                continue;
            };
            let bytes = window.get(at, size)?;
            if bytes.len() < size || frame::verify(bytes, info.salt, at).is_err() {
                at += frame::UNIT as u64;
                continue;
            }

            match Record::read(bytes) {
                Ok((position, record)) => {
                    last = position;
                    self.records += 1;
                    self.apply(&record, RecordOffset { info, at }, position);
                }
                Err(unknown @ Malformed::Unknown { .. }) => {
                    let file = segment_path(info.id);
                    let found = unknown.to_string();
                    return Err(RecoveryError::Newer { file, offset: at, found });
                }
                Err(Malformed::Body { .. }) => {}
            }
            at += size as u64;
        }
        Ok(last)
    }

    fn apply(&mut self, record: &Record<'_>, location: RecordOffset, position: Lsn) {
        match record {
            Record::RingState(state) => self.offer_ring_state(position, state),
            Record::Register { partition, register } => self.offer_register(*partition, register),
            Record::Formation(formation) => self.formation = Some(formation.to_vec()),
            Record::Entry { partition, key, entry, gone, .. } => {
                mutant!(HoleClock, self.remember_clock(*partition, entry, gone));
                mutant!(HoleFill, self.remember_clock(*partition, entry, gone));
                let key = (*partition, key.to_vec());
                // Compacted records keep their LSNs, so records are not visited in LSN order.
                if self.entries.get(&key).is_some_and(|known| known.position > position) {
                    return;
                }

                self.deltas.remove(&key);
                if entry.is_empty() {
                    self.entries.remove(&key);
                } else {
                    self.entries.insert(key, SalvagedEntry { location, position });
                }
            }
            Record::Delta { partition, key, entry, gone, .. } => {
                let key = (*partition, key.to_vec());
                if self.entries.get(&key).is_none_or(|known| known.position < position) {
                    // An undecodable delta is as good as an unreadable one.
                    let _ = self.deltas.entry(key).or_default().push(entry, gone);
                }
            }
            Record::Hint { partition, epoch, hint_targets: targets, key, entry, .. } => {
                let hint_key = (*partition, key.to_vec());
                let targets = decode_targets(targets).unwrap_or_default();
                if let Some(hint) = self.hints.get_mut(&hint_key).filter(|_| *epoch == HINT_DELTA_EPOCH) {
                    hint.deltas.push(entry);
                    hint.position = position;
                    hint.targets = targets;
                } else {
                    self.hints.insert(hint_key, SalvagedHint { location, deltas: HintDeltas::default(), position, targets });
                }
            }
            Record::HintDelivered { partition, member, position: delivered, key, .. } => {
                if let Some(hint) = self.hints.get_mut(&(*partition, key.to_vec())).filter(|hint| hint.position == *delivered) {
                    hint.targets.retain(|target| target.0 != *member);
                }
            }
            Record::PartitionDropped { partition, .. } => {
                self.entries.retain(|(record_partition, _), known| record_partition != partition || known.position > position);
                self.deltas.retain(|(record_partition, _), _| record_partition != partition);
                self.hints.retain(|(record_partition, _), _| record_partition != partition);
            }
            Record::Fence { actor, member, below } => {
                self.fences.insert(*actor, (*member, *below));
            }
            Record::Member(logged) => self.members.replay_or_warn(logged),
            Record::Batch(batch) => {
                for record in batch.iter() {
                    self.apply(&record, location, position);
                }
            }
            Record::Clock { partition, clock, .. } => {
                mutant!(HoleClock, self.remember_clock(*partition, &[], clock));
                mutant!(HoleFill, self.remember_clock(*partition, &[], clock));
            }
            Record::Completeness { .. }
            | Record::Mark { .. }
            | Record::Seal { .. }
            | Record::Repaired { .. }
            | Record::Moved { .. } => {}
        }
    }

    /// Collects the partition clocks for the mutants `hole_clock` and `hole_fill`.
    fn remember_clock(&mut self, partition: u16, entry: &[u8], seen: &[u8]) {
        let clock = self.clocks.entry(partition).or_default();
        if let Ok(seen) = decode_dots(seen) {
            clock.union_with(&seen);
        }
        if let Ok(entry) = unpack(&Bytes::copy_from_slice(entry)) {
            clock.extend(entry.dots());
        }
    }

    /// Rereads a key's salvaged entry. `None` if it cannot be decoded.
    pub(in crate::storage) fn read<D: Disk>(
        &self,
        disk: &D,
        partition: u16,
        key: &[u8],
        location: RecordOffset,
    ) -> Result<Option<Entry>, DiskError> {
        let bytes = reread(disk, location)?;
        let Ok((_, record)) = Record::read(&bytes) else { return Ok(None) };

        let mut packed: &[u8] = &[];
        entry_of(&record, partition, key, &mut packed);
        let Ok(mut entry) = unpack(&Bytes::copy_from_slice(packed)) else { return Ok(None) };
        mutant!(
            HoleFill,
            if let Some(clock) = self.clocks.get(&partition) {
                entry.fill(clock)
            }
        );
        Ok(Some(entry))
    }
}

/// Rereads a salvaged hint's creation time and packed entry. `None` if it cannot be decoded.
pub(in crate::storage) fn read_hint<D: Disk>(
    disk: &D,
    partition: u16,
    key: &[u8],
    location: RecordOffset,
) -> Result<Option<(u64, Bytes)>, DiskError> {
    let bytes = reread(disk, location)?;
    let mut found = None;
    if let Ok((_, record)) = Record::read(&bytes) {
        hint_of(&record, partition, key, &mut found);
    }
    Ok(found.map(|(since_ms, packed)| (since_ms, Bytes::copy_from_slice(packed))))
}

/// A record's bytes; empty if they no longer verify.
fn reread<D: Disk>(disk: &D, location: RecordOffset) -> Result<Vec<u8>, DiskError> {
    let RecordOffset { info, at } = location;
    let file = disk.open(&segment_path(info.id), Mode::Read)?;
    let mut head = [0; FRAME_BYTES];
    disk.read_at(&file, at, &mut head)?;
    let Ok(size) = frame::size(&head, info.size - at) else { return Ok(Vec::new()) };

    let mut bytes = vec![0; size];
    let found = disk.read_at(&file, at, &mut bytes)?;
    let is_valid = found == size && frame::verify(&bytes, info.salt, at).is_ok();
    Ok(if is_valid { bytes } else { Vec::new() })
}

pub(in crate::storage) fn hint_of<'a>(record: &Record<'a>, partition: u16, key: &[u8], found: &mut Option<(u64, &'a [u8])>) {
    match record {
        Record::Hint { partition: record_partition, key: record_key, entry, since_ms, .. }
            if *record_partition == partition && *record_key == key =>
        {
            *found = Some((*since_ms, entry));
        }
        Record::Batch(batch) => {
            for record in batch.iter() {
                hint_of(&record, partition, key, found);
            }
        }
        _ => {}
    }
}

/// The packed entry of a key in a record; the last one, if a batch holds several.
pub(in crate::storage) fn entry_of<'a>(record: &Record<'a>, partition: u16, key: &[u8], found: &mut &'a [u8]) {
    match record {
        Record::Entry { partition: record_partition, key: record_key, entry, .. }
            if *record_partition == partition && *record_key == key =>
        {
            *found = entry
        }
        Record::Batch(batch) => {
            for record in batch.iter() {
                entry_of(&record, partition, key, found);
            }
        }
        _ => {}
    }
}

/// The size of a candidate record. Requiring an LSN not far ahead of `last` rejects nearly all garbage before the body is read.
fn plausible(head: &[u8], available: u64, last: Lsn, limit: Lsn) -> Option<usize> {
    let head: &[u8; FRAME_BYTES] = head.try_into().ok()?;
    let position = u64::from_le_bytes(head[8..16].try_into().expect("eight bytes"));
    let is_ahead = position > last.0 && position - last.0 <= POSITIONS_AHEAD_MAX && position < limit.0;
    if is_ahead { frame::size(head, available).ok() } else { None }
}

/// The most records that one hole is assumed to span.
const POSITIONS_AHEAD_MAX: u64 = 1 << 32;

/// The segments with a readable header, in order, each with its first LSN if readable.
fn readable_segments<D: Disk>(disk: &D) -> Result<Vec<(SegmentInfo, Option<Lsn>)>, RecoveryError> {
    let mut ids: Vec<u32> = disk.list(LOG_DIR)?.iter().filter_map(|name| parse_file_name(name)).collect();
    ids.sort_unstable();

    let mut segments = Vec::new();
    for id in ids {
        let path = segment_path(id);
        let file = disk.open(&path, Mode::Read)?;
        let mut head = vec![0; HEADER_BYTES as usize + MARK_BYTES];
        let count = disk.read_at(&file, 0, &mut head)?;
        head.truncate(count);

        match decode_header(&head, id) {
            Ok(info) => {
                let size = disk.size(&file)?.min(info.size);
                let first = head.get(HEADER_BYTES as usize..).and_then(|bytes| frame::read_proof(bytes, info.salt, HEADER_BYTES));
                segments.push((SegmentInfo { size, ..info }, first.map(|(position, _)| position)));
            }
            Err(bad @ BadHeader::Version(_)) => return Err(RecoveryError::Newer { file: path, offset: 0, found: bad.to_string() }),
            Err(BadHeader::Corrupt | BadHeader::Misplaced(_)) => {}
        }
    }
    Ok(segments)
}
