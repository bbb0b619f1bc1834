//! Hint storage: a fallback node keeps entries for owners that are down (Dynamo, SOSP 2007, §4.6).
//!
//! A hint carries only its explicit context. Delivered hints are discarded, so a clock over past hints would mark versions as
//! deleted that are still live elsewhere (mutant `standin_clock`).

use super::{Held, Store, StoreError, Taken};
use crate::broken::mutant;
use crate::limits::RECORD_BYTES_MAX;
use crate::message::Position;
use crate::ring::{MemberId, PartitionId};
use crate::storage::index::hints::{Hint, Place, bytes_of};
use crate::storage::log::fields::encode_targets;
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::vclock::{Actor, Entry, PackError, Seen, Start, pack, unpack};
use bytes::Bytes;

/// A hint awaiting delivery to a target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwedHint {
    /// The partition of its key.
    pub partition: PartitionId,
    /// Its key.
    pub key: Bytes,
    /// The LSN of its record. An update gives the hint a new LSN, above all others.
    pub position: Position,
    /// Its approximate size.
    pub bytes: u64,
}

/// The in-memory metadata of a hint whose record is unreadable.
#[derive(Clone, PartialEq, Debug)]
pub struct LostHint {
    /// The record's location.
    pub location: Location,
    /// The dots of its versions.
    pub live: Seen,
    /// Its explicit context.
    pub context: Seen,
}

/// A summary of the pending hints for one target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Debt {
    /// The hint target.
    pub member: MemberId,
    /// Number of hints.
    pub hints: u64,
    /// Their approximate total size.
    pub bytes: u64,
    /// Creation time of the hint with the oldest record, in Unix milliseconds.
    pub since_ms: u64,
}

impl Store {
    /// Stores an entry as a hint for the targets in `owed`, merging entry and targets with any existing hint. `wall_ms` is the
    /// current time. The result reports no versions, since a fallback node does not know the key's full state.
    ///
    /// # Errors
    /// `Cold` and `Unreadable` as for [`Store::take`]; `HintsFull` if hint storage is full, in which case nothing is stored.
    pub fn take_hint(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        incoming: &Bytes,
        owed: &[MemberId],
        wall_ms: u64,
    ) -> Result<Taken, StoreError> {
        let malformed = |error: PackError| StoreError::Unreadable(format!("cannot decode the incoming entry: {error}"));
        let arrived = unpack(incoming).map_err(malformed)?;
        let newest = arrived.versions().iter().map(|version| version.time).max().unwrap_or_default();
        // Copy the key to avoid pinning a large buffer.
        let place = (partition, Bytes::copy_from_slice(key));
        let before = self.index.hints().get(&place).cloned();
        let (entry, packed) = match &before {
            // Copy the entry to avoid pinning a large buffer.
            None => (arrived, Bytes::copy_from_slice(incoming)),
            Some(hint) => {
                let held = self.entry_at(hint.location)?;
                let mut merged = held.clone();
                mutant!(HintOverwritten, merged = Entry::default());
                merged.merge(arrived);
                let is_new = merged.versions() != held.versions() || merged.context() != held.context();
                if !is_new && owed.iter().all(|member| hint.owed.contains(member)) {
                    return Ok(Taken { position: self.unsynced.position_of(hint.location), held: Held::Absent, newest });
                }
                let packed = pack(&merged);
                (merged, packed)
            }
        };
        let mut members: Vec<MemberId> = before.iter().flat_map(|hint| hint.owed.iter()).chain(owed).copied().collect();
        members.sort_unstable();
        members.dedup();
        if packed.len() > RECORD_BYTES_MAX / 2 {
            let message = "the merged hint exceeds the log record size limit: resolve the key's siblings";
            return Err(StoreError::Unreadable(message.to_string()));
        }
        let bytes = bytes_of(key, &packed, members.len());
        if self.index.hints().would_overflow(before.as_ref().map(|hint| hint.bytes), bytes) {
            return Err(StoreError::HintsFull);
        }
        let since_ms = before.as_ref().map_or(wall_ms, |hint| hint.since_ms);
        let position = self.write_hint(&place, &entry, packed, members, since_ms);
        Ok(Taken { position, held: Held::Absent, newest })
    }

    /// Reads a key's hint and the LSN that must be durable before responding. The context is explicit and must never be filled from
    /// a clock.
    ///
    /// # Errors
    /// `Cold` and `Unreadable`.
    pub fn read_hint(&mut self, partition: PartitionId, key: &[u8]) -> Result<Option<(Entry, Position)>, StoreError> {
        let place = (partition, Bytes::copy_from_slice(key));
        let held = match self.index.hints().get(&place).map(|hint| hint.location) {
            Some(location) => Some((self.entry_at(location)?, self.unsynced.position_of(location))),
            None => None,
        };
        mutant!(
            StandInClock,
            if let Some(ghost) = self.index.hints().ghost(partition) {
                let (mut entry, position) = held.unwrap_or_default();
                entry.fill(ghost);
                return Ok(Some((entry, position)));
            }
        );
        Ok(held)
    }

    /// The remaining targets of a key's hint.
    pub fn hint_owed(&self, partition: PartitionId, key: &[u8]) -> Vec<MemberId> {
        let place = (partition, Bytes::copy_from_slice(key));
        self.index.hints().get(&place).map(|hint| hint.owed.to_vec()).unwrap_or_default()
    }

    /// A key's packed hint for delivery, and the LSN that identifies it. `None` if the hint no longer exists.
    ///
    /// # Errors
    /// `Cold` and `Unreadable`.
    pub fn hint_to_pay(&mut self, partition: PartitionId, key: &Bytes) -> Result<Option<(Bytes, Position)>, StoreError> {
        let Some(hint) = self.index.hints().get(&(partition, key.clone())) else { return Ok(None) };
        let (location, position) = (hint.location, hint.position);
        Ok(Some((self.packed_at(location)?, position)))
    }

    /// Records that `member` has durably stored the hint with this LSN, and drops the hint if no target remains. Synced in every
    /// mode. Returns false without writing if `member` is not a target or the hint has since been updated.
    pub fn pay_hint(&mut self, partition: PartitionId, key: &Bytes, member: MemberId, position: Position) -> bool {
        let (is_paid, needless) = self.index.hints_mut().mark_delivered(&(partition, key.clone()), member, position);
        if let Some(location) = needless {
            self.cache.remove(location);
        }
        if is_paid {
            let (appended, _) =
                self.append(&Record::HintPaid { partition: partition.0, epoch: 0, member: member.0, position, key });
            self.want_sync(appended);
        }
        is_paid
    }

    /// A hint's in-memory metadata; `None` if the key has no hint.
    pub fn lost_hint(&self, partition: PartitionId, key: &Bytes) -> Option<LostHint> {
        let hint = self.index.hints().get(&(partition, key.clone()))?;
        let (live, context) = hint.dots();
        Some(LostHint { location: hint.location, live, context })
    }

    /// Replaces a hint's unreadable record with `entry`, keeping the remaining targets. Does nothing and returns `None` if the
    /// record has since been replaced, no target remains, or the entry is too large for a record.
    pub fn mend_hint(&mut self, partition: PartitionId, key: &Bytes, lost: &LostHint, entry: &Entry) -> Option<Position> {
        let place = (partition, Bytes::copy_from_slice(key));
        let hint = self.index.hints().get(&place).filter(|hint| hint.location == lost.location)?;
        let (owed, since_ms, packed) = (hint.owed.clone(), hint.since_ms, pack(entry));
        if packed.len() > RECORD_BYTES_MAX / 2 {
            return None;
        }
        let position = self.write_hint(&place, entry, packed, owed, since_ms);
        self.schedule_repair_scan(lost.location, position);
        Some(position)
    }

    /// Appends an unchanged hint to the log again.
    pub(super) fn rewrite_hint(&mut self, place: &Place, packed: Bytes, hint: Hint) {
        if let Ok(entry) = unpack(&packed) {
            self.write_hint(place, &entry, packed, hint.owed, hint.since_ms);
        }
    }

    /// Logs and indexes a hint, replacing the key's previous one.
    fn write_hint(&mut self, place: &Place, entry: &Entry, packed: Bytes, owed: Vec<MemberId>, since_ms: u64) -> Position {
        let (partition, key) = place;
        let hint = Hint::new(key, entry, &packed, owed, since_ms);
        let owed = encode_targets(&hint.owed);
        let (position, location) =
            self.append(&Record::Hint { partition: partition.0, epoch: 0, since_ms, owed: &owed, key, entry: &packed });
        let old = self.index.hints_mut().set(place, Hint { location, position, ..hint }, entry.dots());
        self.evict(old);
        position
    }

    /// The first pending hint for `member` with an LSN above `after`.
    pub fn next_hint_for(&self, member: MemberId, after: Position) -> Option<OwedHint> {
        let (position, place, hint) = self.index.hints().pending_for(member, after).next()?;
        Some(OwedHint { partition: place.0, key: place.1.clone(), position, bytes: hint.bytes })
    }

    /// Summaries of pending hints per target, ordered by member ID.
    pub fn debts(&self) -> impl Iterator<Item = Debt> {
        let hints = self.index.hints();
        hints.targets().map(|(member, debts)| {
            let since_ms = hints.pending_for(member, Position(0)).next().map_or(0, |(_, _, hint)| hint.since_ms);
            Debt { member, hints: debts.count(), bytes: debts.bytes(), since_ms }
        })
    }

    /// Targets with pending hints, ordered by member ID.
    pub fn debtors(&self) -> impl Iterator<Item = MemberId> {
        self.index.hints().targets().map(|(member, _)| member)
    }

    /// Number of stored hints.
    pub fn hints(&self) -> usize {
        self.index.hints().len()
    }

    /// Approximate total size of the hint records.
    pub fn hint_bytes(&self) -> u64 {
        self.index.hints().bytes()
    }

    /// True if hint storage is full or nearly so.
    pub fn hints_full(&self) -> bool {
        self.index.hints().is_full()
    }

    /// The partitions, in order, with a hint that holds a live dot of `actor` from a generation before `below`.
    pub fn hints_hold(&self, actor: Actor, below: Start) -> Vec<PartitionId> {
        self.index.hints().hold(actor, below)
    }

    fn entry_at(&mut self, location: Location) -> Result<Entry, StoreError> {
        let packed = self.packed_at(location)?;
        unpack(&packed).map_err(|error| {
            StoreError::Unreadable(format!("the hint at {location:?} has a valid checksum but cannot be decoded: {error}"))
        })
    }
}
