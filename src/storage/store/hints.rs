//! Hint storage: a fallback node keeps entries for owners that are down (Dynamo, SOSP 2007, §4.6).
//!
//! A hint carries only its explicit context. Delivered hints are discarded, so a clock over past hints would mark versions as
//! deleted that are still live elsewhere (mutant `standin_clock`).
//!
//! A hint is one record, which a change rewrites. A small change to a large hint is logged as a *delta* instead. Deltas stay in
//! memory and in checkpoints, so only replay reads their records. They are folded into a new record once they outweigh the old one.

use super::{ApplyOutcome, KeyState, Store, StoreError};
use crate::broken::{mutant, unless_mutant};
use crate::limits::RECORD_BYTES_MAX;
use crate::message::Lsn;
use crate::ring::{MemberId, PartitionId};
use crate::storage::index::hints::{Hint, HintKey, bytes_of};
use crate::storage::log::fields::encode_targets;
use crate::storage::log::location::Location;
use crate::storage::log::record::{HINT_DELTA_EPOCH, Record};
use crate::vclock::{Actor, DotSet, Entry, Generation, PackError, pack, unpack};
use bytes::Bytes;

/// A hint of up to this many times the size of a change is cheap to rewrite.
const REWRITE_FACTOR_MAX: usize = 4;

/// A hint awaiting delivery to a target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingHint {
    /// The partition of its key.
    pub partition: PartitionId,
    /// The hinted key.
    pub key: Bytes,
    /// The LSN of its record. An update gives the hint a new LSN, above all others.
    pub position: Lsn,
    /// The hint's approximate size, in bytes.
    pub bytes: u64,
}

/// The in-memory metadata of a hint whose record is unreadable.
#[derive(Clone, PartialEq, Debug)]
pub struct LostHint {
    /// The record's location.
    pub location: Location,
    /// The dots of its versions.
    pub live: DotSet,
    /// The hint's explicit context.
    pub context: DotSet,
}

/// A summary of the pending hints for one target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HintBacklog {
    /// The hint target.
    pub member: MemberId,
    /// Number of hints.
    pub hints: u64,
    /// The approximate total size of the hints, in bytes.
    pub bytes: u64,
    /// Creation time of the hint with the oldest record, in Unix milliseconds.
    pub since_ms: u64,
}

impl Store {
    /// Stores an entry as a hint for `targets`, merging entry and targets with any existing hint. `wall_ms` is the
    /// current time. The result reports no versions, since a fallback node does not know the key's full state.
    ///
    /// # Errors
    /// `Cold` and `Unreadable` as for [`Store::apply`]; `HintsFull` if hint storage is full, in which case nothing is stored.
    pub fn store_hint(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        incoming: &Bytes,
        targets: &[MemberId],
        wall_ms: u64,
    ) -> Result<ApplyOutcome, StoreError> {
        let malformed = |error: PackError| StoreError::Unreadable(format!("cannot decode the incoming entry: {error}"));
        let received = unpack(incoming).map_err(malformed)?;
        let newest = received.live().iter().map(|version| version.time).max().unwrap_or_default();

        // Copy the key to avoid pinning a large buffer.
        let hint_key = (partition, Bytes::copy_from_slice(key));
        let before = self.index.hints().get(&hint_key).cloned();
        let (entry, packed) = match &before {
            // Copy the entry to avoid pinning a large buffer.
            None => (received, Bytes::copy_from_slice(incoming)),
            Some(hint) => {
                let stored = self.entry_of(hint)?;
                let mut merged = unless_mutant!(HintOverwritten, stored.clone(), Entry::default());
                merged.merge(received);

                let is_new = merged.live() != stored.live() || merged.context() != stored.context();
                if !is_new && targets.iter().all(|member| hint.targets.contains(member)) {
                    return Ok(ApplyOutcome { position: self.hint_barrier(hint), held: KeyState::Absent, newest });
                }
                let packed = pack(&merged);
                (merged, packed)
            }
        };

        let members = union(before.as_ref().map_or(&[], |hint| &hint.targets), targets);
        if packed.len() > RECORD_BYTES_MAX / 2 {
            let message = "the merged hint exceeds the log record size limit: resolve the key's siblings";
            return Err(StoreError::Unreadable(message.to_string()));
        }
        let bytes = bytes_of(key, &packed, members.len());
        if self.index.hints().would_overflow(before.as_ref().map(|hint| hint.bytes), bytes) {
            return Err(StoreError::HintsFull);
        }

        let since_ms = before.as_ref().map_or(wall_ms, |hint| hint.since_ms);
        let position = self.write_hint(&hint_key, &entry, packed, members, since_ms);
        Ok(ApplyOutcome { position, held: KeyState::Absent, newest })
    }

    /// Like [`Store::store_hint`], but logs a small change to a large hint as a delta.
    pub fn patch_hint(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        incoming: &Bytes,
        targets: &[MemberId],
        wall_ms: u64,
    ) -> Result<ApplyOutcome, StoreError> {
        let hints = self.index.hints();
        let hint_key = (partition, Bytes::copy_from_slice(key));
        let has_room = |hint: &&Hint| {
            let bytes = hint.bytes + incoming.len() as u64;
            let is_within_limits = bytes <= RECORD_BYTES_MAX as u64 / 4 && !hints.would_overflow(Some(hint.bytes), bytes);
            is_within_limits && hints.has_memory_for_delta() && 2 * hint.deltas.bytes() as u64 <= hint.bytes
        };

        let hint = hints.get(&hint_key).filter(has_room).filter(|_| self.is_hint_costly(partition, key, incoming));
        let Some((hint, Ok(entry))) = hint.map(|hint| (hint, unpack(incoming))) else {
            return self.store_hint(partition, key, incoming, targets, wall_ms);
        };

        let position = self.write_hint_delta(&hint_key, incoming, &union(&hint.targets, targets), hint.since_ms);
        let newest = entry.live().iter().map(|version| version.time).max().unwrap_or_default();
        Ok(ApplyOutcome { position, held: KeyState::Absent, newest })
    }

    /// True if rewriting the key's hint with `incoming` would cost far more than the size of that. A hint grows with each member
    /// that is added to a collection, and with each version that a patch supersedes.
    pub(crate) fn is_hint_costly(&self, partition: PartitionId, key: &Bytes, incoming: &Bytes) -> bool {
        let bytes_max = self.collections.record_bytes_min.max(REWRITE_FACTOR_MAX * incoming.len());
        let Some(hint) = self.index.hints().get(&(partition, key.clone())).filter(|hint| hint.bytes > bytes_max as u64) else {
            return false;
        };
        hint.dots.len() > bytes_max || unpack(incoming).is_ok_and(|entry| !hint.dots().0.is_subset_of(entry.context()))
    }

    /// Reads a key's hint and the LSN that must be durable before responding. The context is explicit and must never be filled from
    /// a clock.
    ///
    /// # Errors
    /// `Cold` and `Unreadable`.
    pub fn read_hint(&mut self, partition: PartitionId, key: &[u8]) -> Result<Option<(Entry, Lsn)>, StoreError> {
        let hint_key = (partition, Bytes::copy_from_slice(key));
        let stored = match self.index.hints().get(&hint_key).cloned() {
            Some(hint) => Some((self.entry_of(&hint)?, self.hint_barrier(&hint))),
            None => None,
        };
        mutant!(
            StandInClock,
            if let Some(mutant_clock) = self.index.hints().mutant_clock(partition) {
                let (mut entry, position) = stored.unwrap_or_default();
                entry.fill(mutant_clock);
                return Ok(Some((entry, position)));
            }
        );
        Ok(stored)
    }

    /// The remaining targets of a key's hint.
    pub fn targets_of_hint(&self, partition: PartitionId, key: &[u8]) -> Vec<MemberId> {
        let hint_key = (partition, Bytes::copy_from_slice(key));
        self.index.hints().get(&hint_key).map(|hint| hint.targets.to_vec()).unwrap_or_default()
    }

    /// A key's packed hint for delivery, and the LSN that identifies it. `None` if the hint no longer exists.
    ///
    /// # Errors
    /// `Cold` and `Unreadable`.
    pub fn hint_to_deliver(&mut self, partition: PartitionId, key: &Bytes) -> Result<Option<(Bytes, Lsn)>, StoreError> {
        let Some(hint) = self.index.hints().get(&(partition, key.clone())).cloned() else { return Ok(None) };
        let packed = if hint.deltas.is_empty() { self.packed_at(hint.location)? } else { pack(&self.entry_of(&hint)?) };
        Ok(Some((packed, hint.position)))
    }

    /// Records that `member` has durably stored the hint with this LSN, and drops the hint if no target remains. Synced in every
    /// mode. Returns false without writing if `member` is not a target or the hint has since been updated.
    pub fn mark_hint_delivered(&mut self, partition: PartitionId, key: &Bytes, member: MemberId, position: Lsn) -> bool {
        let (is_delivered, obsolete) = self.index.hints_mut().mark_delivered(&(partition, key.clone()), member, position);
        if let Some(location) = obsolete {
            self.cache.remove(location);
        }

        if is_delivered {
            let (appended, _) =
                self.append(&Record::HintDelivered { partition: partition.0, epoch: 0, member: member.0, position, key });
            self.want_sync(appended);
        }
        is_delivered
    }

    /// Replaces the target `old` of a key's hint with `new`, in one record that is synced in every mode. Drops the hint if no
    /// target remains, and does nothing if `old` is not a target. The limits on hint storage do not apply.
    ///
    /// # Errors
    /// `Cold` and `Unreadable`, in which case nothing has changed.
    pub fn readdress_hint(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        old: MemberId,
        new: &[MemberId],
    ) -> Result<(), StoreError> {
        let hint_key = (partition, Bytes::copy_from_slice(key));
        let Some(hint) = self.index.hints().get(&hint_key).filter(|hint| hint.targets.contains(&old)).cloned() else {
            return Ok(());
        };

        if new.iter().all(|member| hint.targets.contains(member)) {
            if !new.contains(&old) {
                self.mark_hint_delivered(partition, key, old, hint.position);
            }
            return Ok(());
        }

        let targets = union(&Vec::from_iter(hint.targets.iter().copied().filter(|member| *member != old)), new);
        let entry = self.entry_of(&hint)?;
        let position = self.write_hint(&hint_key, &entry, pack(&entry), targets, hint.since_ms);
        self.want_sync(position);
        Ok(())
    }

    /// True if any key of the partition has a pending hint.
    pub fn has_hints_in(&self, partition: PartitionId) -> bool {
        self.index.hints().in_partition(partition).next().is_some()
    }

    /// A hint's in-memory metadata; `None` if the key has no hint.
    pub fn lost_hint(&self, partition: PartitionId, key: &Bytes) -> Option<LostHint> {
        let hint = self.index.hints().get(&(partition, key.clone()))?;
        let (live, context) = hint.dots();
        Some(LostHint { location: hint.location, live, context })
    }

    /// Replaces a hint's unreadable record with `entry`, keeping the remaining targets. Does nothing and returns `None` if the
    /// record has since been replaced, no target remains, or the entry is too large for a record.
    pub fn repair_hint(&mut self, partition: PartitionId, key: &Bytes, lost: &LostHint, entry: &Entry) -> Option<Lsn> {
        let hint_key = (partition, Bytes::copy_from_slice(key));
        let hint = self.index.hints().get(&hint_key).filter(|hint| hint.location == lost.location)?;

        let entry = &hint.deltas.merge_into(entry.clone());
        let targets = hint.targets.clone();
        let since_ms = hint.since_ms;
        let packed = pack(entry);
        if packed.len() > RECORD_BYTES_MAX / 2 {
            return None;
        }

        let position = self.write_hint(&hint_key, entry, packed, targets, since_ms);
        self.schedule_repair_scan(lost.location, position);
        Some(position)
    }

    /// Appends a hint to the log again, given the entry of its record.
    pub(super) fn rewrite_hint(&mut self, hint_key: &HintKey, packed: Bytes, hint: Hint) {
        if let Ok(entry) = unpack(&packed) {
            let entry = hint.deltas.merge_into(entry);
            let packed = if hint.deltas.is_empty() { packed } else { pack(&entry) };
            self.write_hint(hint_key, &entry, packed, hint.targets, hint.since_ms);
        }
    }

    /// Logs the deltas of all hints again, since a corrupt range may hold their records.
    pub(super) fn append_hint_deltas(&mut self) {
        let with_deltas = self.index.hints().iter().filter(|(_, hint)| !hint.deltas.is_empty());
        for (hint_key, hint) in Vec::from_iter(with_deltas.map(|(hint_key, hint)| (hint_key.clone(), hint.clone()))) {
            self.write_hint_delta(&hint_key, &pack(&hint.deltas.merge_into(Entry::default())), &hint.targets, hint.since_ms);
        }
    }

    fn write_hint_delta(&mut self, hint_key: &HintKey, entry: &[u8], targets: &[MemberId], since_ms: u64) -> Lsn {
        let (partition, key) = hint_key;
        let encoded = encode_targets(targets);
        let record = Record::Hint { partition: partition.0, epoch: HINT_DELTA_EPOCH, since_ms, hint_targets: &encoded, key, entry };
        let (position, _) = self.append(&record);
        self.index.hints_mut().add_delta(hint_key, entry, targets, position);
        position
    }

    /// Logs and indexes a hint, replacing the key's previous one.
    fn write_hint(&mut self, hint_key: &HintKey, entry: &Entry, packed: Bytes, targets: Vec<MemberId>, since_ms: u64) -> Lsn {
        let (partition, key) = hint_key;
        let hint = Hint::new(key, entry, &packed, targets, since_ms);
        let targets = encode_targets(&hint.targets);
        let (position, location) =
            self.append(&Record::Hint { partition: partition.0, epoch: 0, since_ms, hint_targets: &targets, key, entry: &packed });

        let old = self.index.hints_mut().set(hint_key, Hint { location, position, ..hint }, entry.dots());
        self.evict(old);
        position
    }

    /// The first pending hint for `member` with an LSN above `after`.
    pub fn next_hint_for(&self, member: MemberId, after: Lsn) -> Option<PendingHint> {
        let (position, hint_key, hint) = self.index.hints().pending_for(member, after).next()?;
        Some(PendingHint { partition: hint_key.0, key: hint_key.1.clone(), position, bytes: hint.bytes })
    }

    /// Summaries of pending hints per target, ordered by member ID.
    pub fn hint_backlogs(&self) -> impl Iterator<Item = HintBacklog> {
        let hints = self.index.hints();
        hints.targets().map(|(member, queue)| {
            let since_ms = hints.pending_for(member, Lsn(0)).next().map_or(0, |(_, _, hint)| hint.since_ms);
            HintBacklog { member, hints: queue.count(), bytes: queue.bytes(), since_ms }
        })
    }

    /// Targets with pending hints, ordered by member ID.
    pub fn hint_targets(&self) -> impl Iterator<Item = MemberId> {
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
    pub fn partitions_with_hinted_dots(&self, actor: Actor, below: Generation) -> Vec<PartitionId> {
        self.index.hints().partitions_with_dots(actor, below)
    }

    /// The LSN that must be durable before a response that depends on a hint.
    fn hint_barrier(&self, hint: &Hint) -> Lsn {
        if hint.deltas.is_empty() { self.unsynced.position_of(hint.location) } else { hint.position }
    }

    fn entry_of(&mut self, hint: &Hint) -> Result<Entry, StoreError> {
        let Hint { location, deltas, .. } = hint;
        let entry = unpack(&self.packed_at(*location)?).map_err(|error| {
            StoreError::Unreadable(format!("the hint at {location:?} has a valid checksum but cannot be decoded: {error}"))
        })?;
        Ok(deltas.merge_into(entry))
    }
}

/// The members of both lists, sorted and deduplicated.
fn union(some: &[MemberId], others: &[MemberId]) -> Vec<MemberId> {
    let mut members = [some, others].concat();
    members.sort_unstable();
    members.dedup();
    members
}

#[cfg(test)]
mod tests;
