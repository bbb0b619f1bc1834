//! The in-memory index: the membership list, and each partition's trie, clock, contexts and register.

mod aliases;
pub(crate) mod changes;
pub(super) mod contexts;
mod detached;
pub(super) mod expiry;
pub(crate) mod fields;
pub(super) mod hints;
pub(super) mod object_changes;
pub(super) mod partition;
mod prefixes;
pub(super) mod registers;
pub(super) mod usage;
pub(super) mod walk;
pub(super) mod watches;

use crate::broken::mutant;
use crate::membership::RingState;
use crate::message::Lsn;
use crate::ring::{Change, MemberId, PartitionId};
use crate::storage::log::error::BadRecord;
use crate::storage::log::fields::decode_targets;
use crate::storage::log::location::Location;
use crate::storage::trie::{Descent, LOOKUP_BATCH, LeafRef, Slot, descend_interleaved};
use crate::vclock::{
    Actor, Dot, DotSet, Entry, Generation, Kind, PlainHeader, leaf_hash, needs_general_form, plain_leaf_hash, unpack,
};
use aliases::AuthorAliases;
use bytes::Bytes;
use changes::ChangeLogs;
use detached::Detached;
use expiry::Expiry;
use fields::{FieldIndexes, IndexName, StaleKey};
use hints::{Hint, Hints};
use partition::Partition;
use registers::Registers;
use smallvec::SmallVec;
use std::collections::VecDeque;
use usage::Usage;

/// A store's in-memory index. Apart from the change logs and the indexes of fields, it is derived from the WAL and rebuilt at startup.
#[derive(Debug, Default)]
pub(super) struct Index {
    membership: Vec<Change>,
    ring_state: Option<RingState>,
    partitions: Vec<Partition>,
    registers: Registers,
    /// Hints for owners that are down.
    hints: Hints,
    /// No key expires earlier.
    earliest_expiry_ms: Option<u64>,
    authors: AuthorAliases,
    /// Bytes per segment that the tries reference.
    usage: Usage,
    /// The keys of dropped and unloaded partitions that have not been accounted for yet.
    detached: VecDeque<Detached>,
    changes: ChangeLogs,
    fields: FieldIndexes,
    hash_key: [u8; 16],
}

/// The index's metadata for the versions of a key.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct EntrySummary {
    pub hash: u64,
    pub expiry: Option<Expiry>,
    /// Present if there is only one version, and that is at the root.
    pub root: Option<(Dot, Kind)>,
}

/// Slot flag for a single version at the root path, whose dot is stored in the slot.
pub(super) const PLAIN: u8 = 1;
/// Slot flag, beside [`PLAIN`], for a version that is an amount of a counter. Releases before 0.5.0 neither set nor read it.
pub(super) const AMOUNT: u8 = 2;
const NO_DOT: Dot = Dot { actor: Actor(0), counter: 0 };

impl Index {
    /// The membership list; empty until the cluster is formed.
    #[inline]
    pub fn membership(&self) -> &[Change] {
        &self.membership
    }

    /// All partitions, indexed by ID.
    #[inline]
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    #[inline]
    pub fn partitions_mut(&mut self) -> &mut [Partition] {
        &mut self.partitions
    }

    #[inline]
    pub fn hints(&self) -> &Hints {
        &self.hints
    }

    #[inline]
    pub fn hints_mut(&mut self) -> &mut Hints {
        &mut self.hints
    }

    #[inline]
    pub fn registers(&self) -> &Registers {
        &self.registers
    }

    pub fn registers_mut(&mut self) -> &mut Registers {
        &mut self.registers
    }

    #[inline]
    pub fn changes(&self) -> &ChangeLogs {
        &self.changes
    }

    pub fn changes_mut(&mut self) -> &mut ChangeLogs {
        &mut self.changes
    }

    #[inline]
    pub fn fields(&self) -> &FieldIndexes {
        &self.fields
    }

    pub fn fields_mut(&mut self) -> &mut FieldIndexes {
        &mut self.fields
    }

    /// The next keys that an index of a field must read. Requires: the partitions of its prefix are loaded.
    pub fn next_stale_keys(&mut self, name: &IndexName, may_walk: bool, budget: &mut usize) -> Vec<StaleKey> {
        self.fields.next_stale_keys(name, &self.partitions, may_walk, budget)
    }

    /// Reports that the hash of a key has changed. That of an absent key is 0.
    #[inline]
    fn note_change(&mut self, partition: PartitionId, key: &[u8], old_hash: u64, new_hash: u64) {
        self.changes.record(partition, key, old_hash, new_hash);
        self.fields.record(partition, key);
    }

    /// All authors, indexed by alias.
    #[inline]
    pub fn authors(&self) -> &[(Actor, Generation)] {
        self.authors.all()
    }

    /// An author's alias, assigned on first use; `None` if aliases are exhausted.
    #[inline]
    pub fn alias_of(&mut self, author: (Actor, Generation)) -> Option<u16> {
        self.authors.alias_of(author)
    }

    pub fn apply_membership(&mut self, change: Change) {
        let Change::Formed { secret, partitions, .. } = &change;
        self.hash_key = *secret;
        self.partitions = (0..*partitions).map(|_| Partition::default()).collect();
        self.membership.push(change);
    }

    pub fn ring_state(&self) -> Option<&RingState> {
        self.ring_state.as_ref()
    }

    pub fn set_ring_state(&mut self, state: RingState) {
        self.ring_state = Some(state);
    }

    /// The number of members in the newest known configuration.
    pub fn member_count(&self) -> usize {
        if let Some(state) = &self.ring_state {
            return state.config().participants().count();
        }
        self.membership
            .iter()
            .map(|change| match change {
                Change::Formed { founders, .. } => founders.len(),
            })
            .sum()
    }

    pub fn has(&self, partition: PartitionId) -> bool {
        usize::from(partition.0) < self.partitions.len()
    }

    pub fn partition(&self, partition: PartitionId) -> &Partition {
        &self.partitions[usize::from(partition.0)]
    }

    pub fn partition_mut(&mut self, partition: PartitionId) -> &mut Partition {
        &mut self.partitions[usize::from(partition.0)]
    }

    /// Live bytes in a segment.
    pub fn bytes_of(&self, segment: u32) -> u64 {
        self.usage.segment_bytes(segment) + self.hints.usage().segment_bytes(segment)
    }

    /// Total size of all live records.
    pub fn live_bytes(&self) -> u64 {
        self.usage.bytes() + self.hints.usage().bytes()
    }

    /// The segments that contain live records.
    pub fn segments(&self) -> impl Iterator<Item = u32> {
        self.usage.segments().chain(self.hints.usage().segments())
    }

    /// Points a key at its moved record. Does nothing and returns false if the record has since been replaced.
    pub fn relocate(&mut self, partition: PartitionId, key: &[u8], from: (u32, u32), to: Location) -> bool {
        let trie = self.partitions[usize::from(partition.0)].trie_mut();
        let Some((slot, leaf)) = trie.look_up(key).filter(|(slot, _)| (slot.segment, slot.offset) == from) else { return false };

        let moved = Slot { segment: to.segment, offset: to.offset, class: to.class, ..slot };
        match leaf {
            Some(leaf) => Some(trie.replace(&leaf, moved)),
            None => trie.insert(key, moved),
        };

        self.retain(partition, to);
        self.release(partition, Some(slot));
        true
    }

    /// Installs a partition loaded from its checkpoint file. The existing partition must be empty.
    pub fn put_partition(&mut self, partition: PartitionId, mut state: Partition, usage: Usage) {
        state.add_record_bytes(usage.bytes());
        self.usage.absorb(usage);
        self.note_expiry(state.earliest_expiry_ms());

        let before = &mut self.partitions[usize::from(partition.0)];
        state.supersede(before);
        *before = state;
    }

    pub fn issue_dots(&mut self, partition: PartitionId, actor: Actor, generation: Generation, count: u32) -> Dot {
        self.partition_mut(partition).issue_dots(actor, generation, count)
    }

    /// The location of a live key's record.
    pub fn location(&self, partition: PartitionId, key: &[u8]) -> Option<Location> {
        self.partition(partition).trie().get(key).map(location_of)
    }

    /// Like `location` for several keys, with the lookups interleaved.
    pub fn locations(&self, keys: &[(PartitionId, &[u8])]) -> SmallVec<Option<Location>, LOOKUP_BATCH> {
        let mut descents: SmallVec<Descent<'_>, LOOKUP_BATCH> = SmallVec::new();
        descents.extend(keys.iter().map(|(partition, key)| self.partition(*partition).trie().begin_descent(key)));
        descend_interleaved(&mut descents);
        descents.iter().map(|descent| Some(location_of(descent.end()?.0))).collect()
    }

    /// The location of a live key's record, and its dot if the slot holds it.
    pub fn locate_with_dot(&self, partition: PartitionId, key: &[u8]) -> Option<(Location, Option<Dot>)> {
        let slot = self.partition(partition).trie().get(key)?;
        Some((location_of(slot), self.dot_of(slot)))
    }

    /// The dot of a slot, if it holds one.
    #[inline]
    pub fn dot_of(&self, slot: Slot) -> Option<Dot> {
        (slot.flags & PLAIN != 0).then(|| self.authors.dot(slot.author, slot.count))
    }

    /// The explicit context of a key.
    pub fn context(&self, partition: PartitionId, key: &[u8]) -> DotSet {
        let contexts = self.partition(partition).contexts();
        if contexts.is_empty() { DotSet::new() } else { contexts.get(key).cloned().unwrap_or_default() }
    }

    /// Updates the trie, contexts and expiries for the record at `location`. Returns the previous record's location. `leaf` is
    /// the key's trie position, which may be stale.
    pub fn update(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        leaf: Option<&LeafRef>,
        entry: &Entry,
        location: Location,
    ) -> Option<Location> {
        self.partition_mut(partition).set_context(key, entry.context().clone());
        if !entry.live().is_empty() {
            return self.put(partition, key, leaf, self.summarize(key, entry), location);
        }

        self.set_expiry(partition, key, leaf, None);
        let old = self.partition_mut(partition).trie_mut().remove(key);
        self.note_change(partition, key, old.map_or(0, |old| old.hash), 0);
        self.release(partition, old)
    }

    /// Like `update`, for a live key whose entry need not be decoded. Keeps the explicit context.
    #[inline(always)]
    pub fn put(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        leaf: Option<&LeafRef>,
        EntrySummary { hash, expiry, root }: EntrySummary,
        location: Location,
    ) -> Option<Location> {
        // Once the aliases are exhausted, a slot cannot hold the dot of a new author.
        let slot = match root {
            Some((dot, kind)) if let Some(author) = self.authors.alias(dot) => slot(location, hash, author, dot, plain_flags(kind)),
            _ => slot(location, hash, 0, NO_DOT, 0),
        };

        let trie = self.partition_mut(partition).trie_mut();
        let old = match leaf.filter(|leaf| trie.at(leaf).is_some()) {
            Some(leaf) => Some(trie.replace(leaf, slot)),
            None => trie.insert(key, slot),
        };
        self.note_change(partition, key, old.map_or(0, |old| old.hash), hash);
        self.retain(partition, location);
        let old = self.release(partition, old);

        mutant!(ExpiryUnindexed, return old);
        self.set_expiry(partition, key, leaf, expiry);
        old
    }

    /// Requires: the entry has a version.
    pub fn summarize(&self, key: &[u8], entry: &Entry) -> EntrySummary {
        let root = entry.live().first().filter(|_| !needs_general_form(entry)).map(|only| (only.dot, only.kind));
        EntrySummary { hash: self.leaf_hash(key, entry), expiry: Expiry::from_entry(entry), root }
    }

    /// Like `summarize`, from the header of a packed entry.
    #[inline(always)]
    pub fn summarize_plain(&self, key: &[u8], packed: &[u8], plain: &PlainHeader) -> EntrySummary {
        let &PlainHeader { dot, kind, expiry_ms, .. } = plain;
        let hash = plain_leaf_hash(key, dot, kind, expiry_ms, &packed[plain.value.clone()], &self.hash_key);
        EntrySummary { hash, expiry: Expiry::from_plain(expiry_ms), root: Some((dot, kind)) }
    }

    /// Like `put`, with the entry's explicit context.
    pub fn update_collection(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        hash: u64,
        context: DotSet,
        expiry: Option<Expiry>,
        location: Location,
    ) -> Option<Location> {
        self.partition_mut(partition).set_context(key, context);
        self.put(partition, key, None, EntrySummary { hash, expiry, root: None }, location)
    }

    /// Updates the hash and expiry of a live key that has changed without a new `Entry` record.
    pub fn update_in_place(&mut self, partition: PartitionId, key: &[u8], hash: u64, expiry: Option<Expiry>) {
        let trie = self.partition_mut(partition).trie_mut();
        if let Some(slot) = trie.get(key) {
            trie.insert(key, Slot { hash, flags: slot.flags & !PLAIN, ..slot });
            self.note_change(partition, key, slot.hash, hash);
            self.set_expiry(partition, key, None, expiry);
        }
    }

    /// Adds a record to the live bytes.
    #[inline(always)]
    fn retain(&mut self, partition: PartitionId, location: Location) {
        self.usage.add(location);
        self.partition_mut(partition).add_record_bytes(location.bytes_max() as u64);
    }

    /// Subtracts a replaced slot's record from the live bytes and returns its location.
    #[inline(always)]
    fn release(&mut self, partition: PartitionId, old: Option<Slot>) -> Option<Location> {
        let old = old.map(location_of)?;
        self.usage.remove(old);
        self.partition_mut(partition).remove_record_bytes(old.bytes_max() as u64);
        Some(old)
    }

    /// The keyed hash of a key's live state.
    pub fn leaf_hash(&self, key: &[u8], entry: &Entry) -> u64 {
        leaf_hash(key, entry, &self.hash_key)
    }

    /// The secret key for leaf hashes.
    pub fn hash_key(&self) -> &[u8; 16] {
        &self.hash_key
    }

    /// Replays a hint record.
    pub fn replay_hint(
        &mut self,
        hint_key: hints::HintKey,
        logged: LoggedHint<'_>,
        location: Location,
        position: Lsn,
    ) -> Result<(), BadRecord> {
        let LoggedHint { since_ms, targets, packed, is_delta } = logged;
        mutant!(HintUnreplayed, return Ok(()));
        let targets = decode_targets(targets).ok_or(BadRecord::UnsortedTargets)?;
        let entry = unpack(&Bytes::copy_from_slice(packed))?;

        // A delta lacks its hint if that was in a repaired range. A later record then replaces both.
        if !(is_delta && self.hints.add_delta(&hint_key, packed, &targets, position)) {
            let hint = Hint::new(&hint_key.1, &entry, packed, targets, since_ms);
            self.hints.set(&hint_key, Hint { location, position, ..hint }, entry.dots());
        }
        Ok(())
    }

    /// Replays a hint delivery record.
    pub fn replay_hint_delivered(&mut self, hint_key: &hints::HintKey, member: u128, position: Lsn) {
        self.hints.mark_delivered(hint_key, MemberId(member), position);
    }
}

/// The fields of a hint record, apart from its key.
pub(super) struct LoggedHint<'a> {
    /// Creation time in Unix milliseconds.
    pub since_ms: u64,
    /// The encoded targets.
    pub targets: &'a [u8],
    pub packed: &'a [u8],
    /// True if the entry is merged with the key's earlier hint instead of replacing it.
    pub is_delta: bool,
}

fn plain_flags(kind: Kind) -> u8 {
    if kind == Kind::Amount { PLAIN | AMOUNT } else { PLAIN }
}

fn slot(location: Location, hash: u64, author: u16, dot: Dot, flags: u8) -> Slot {
    let count = (dot.counter & 0xffff_ffff) as u32;
    Slot { hash, segment: location.segment, offset: location.offset, class: location.class, author, count, flags }
}

pub(super) fn location_of(slot: Slot) -> Location {
    Location { segment: slot.segment, offset: slot.offset, class: slot.class }
}
