//! The hint index: each hinted key's targets and record location.

use super::usage::Usage;
use crate::broken::mutant;
use crate::limits::{HINT_BYTES_MAX, HINTS_MAX};
use crate::message::Lsn;
use crate::ring::{MemberId, PartitionId};
use crate::storage::log::location::Location;
use crate::vclock::{Actor, Dot, DotSet, Entry, Generation, decode_dot_set, encode_dot_set, unpack};
use bytes::Bytes;
use std::collections::btree_map::Entry as MapEntry;
use std::collections::{BTreeMap, BTreeSet};

/// Memory of a delta apart from its packed entry, and about the framing of its record.
const DELTA_OVERHEAD_BYTES: usize = 64;

/// A key of a partition.
pub(in crate::storage) type HintKey = (PartitionId, Bytes);

/// All hints of a store. Derived entirely from the log.
#[derive(Debug)]
pub(in crate::storage) struct Hints {
    hints: BTreeMap<HintKey, Hint>,
    queues: BTreeMap<MemberId, TargetQueue>,
    /// Per (actor, generation) and partition, the number of hints with live dots from that author.
    authors: BTreeMap<(Actor, Generation), BTreeMap<PartitionId, u32>>,
    /// Live hint bytes per segment.
    usage: Usage,
    bytes: u64,
    /// Bytes of keys, dots, contexts and deltas that are in memory.
    memory_bytes: usize,
    bytes_max: u64,
    count_max: usize,
    /// The limit of [`Hints::memory_bytes`].
    memory_bytes_max: usize,
    /// Every dot ever stored in a hint. Populated only under the mutant `standin_clock`.
    mutant_clocks: BTreeMap<PartitionId, DotSet>,
}

/// One hint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::storage) struct Hint {
    pub location: Location,
    /// The LSN of its last record, which changes with every update.
    pub position: Lsn,
    /// Creation time in Unix milliseconds.
    pub since_ms: u64,
    /// Approximate size of its record and deltas.
    pub bytes: u64,
    /// The remaining targets, sorted.
    pub targets: Vec<MemberId>,
    /// The (actor, generation) pairs of its live versions, and of any that its deltas supersede. Sorted and deduplicated.
    pub authors: Vec<(Actor, Generation)>,
    /// The encoded live dots and context of its record, needed for repair if that becomes unreadable.
    pub dots: Box<[u8]>,
    pub deltas: HintDeltas,
}

/// The packed entries that have been added to a hint since its record was written. They are kept in memory.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(in crate::storage) struct HintDeltas {
    entries: Vec<Bytes>,
    bytes: usize,
}

impl HintDeltas {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Approximate memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn iter(&self) -> impl Iterator<Item = &Bytes> {
        self.entries.iter()
    }

    /// Copies a packed entry, and returns it decoded. `None` if it is invalid.
    pub fn push(&mut self, packed: &[u8]) -> Option<Entry> {
        let packed = Bytes::copy_from_slice(packed);
        let entry = unpack(&packed).ok()?;
        self.bytes += packed.len() + DELTA_OVERHEAD_BYTES;
        self.entries.push(packed);
        Some(entry)
    }

    /// The whole hint, given the entry of its record.
    pub fn merge_into(&self, mut entry: Entry) -> Entry {
        mutant!(HintDeltasIgnored, return entry);
        if !self.is_empty() {
            entry.merge(merge_all(&self.entries));
        }
        entry
    }
}

/// Merges by halves, since each merge takes a pass over both sides.
fn merge_all(entries: &[Bytes]) -> Entry {
    if let [packed] = entries {
        return unpack(packed).expect("a delta was decoded when it was added");
    }

    let (first, second) = entries.split_at(entries.len() / 2);
    let mut merged = merge_all(first);
    merged.merge(merge_all(second));
    merged
}

/// The pending hints for one target.
#[derive(Debug, Default)]
pub(in crate::storage) struct TargetQueue {
    /// In log order.
    by_position: BTreeSet<(Lsn, HintKey)>,
    bytes: u64,
}

impl Default for Hints {
    fn default() -> Hints {
        Hints {
            hints: BTreeMap::new(),
            queues: BTreeMap::new(),
            authors: BTreeMap::new(),
            usage: Usage::default(),
            bytes: 0,
            memory_bytes: 0,
            bytes_max: HINT_BYTES_MAX,
            count_max: HINTS_MAX,
            memory_bytes_max: usize::MAX,
            mutant_clocks: BTreeMap::new(),
        }
    }
}

impl Hint {
    pub fn new(key: &[u8], entry: &Entry, packed: &[u8], targets: Vec<MemberId>, since_ms: u64) -> Hint {
        let mut authors: Vec<(Actor, Generation)> = entry.dots().map(|dot| (dot.actor, dot.generation())).collect();
        authors.sort_unstable();
        authors.dedup();

        let bytes = bytes_of(key, packed, targets.len());
        let mut dots = Vec::new();
        encode_dot_set(&entry.dots().collect(), &mut dots);
        encode_dot_set(entry.context(), &mut dots);

        let location = Location { segment: 0, offset: 0, class: 0 };
        Hint { location, position: Lsn(0), since_ms, bytes, targets, authors, dots: dots.into(), deltas: HintDeltas::default() }
    }

    /// The live dots and the context of its record.
    pub fn dots(&self) -> (DotSet, DotSet) {
        let mut encoded = &*self.dots;
        let mut next = || decode_dot_set(&mut encoded).expect("a locally encoded hint is valid");
        (next(), next())
    }
}

/// Approximate size of a hint record.
pub(in crate::storage) fn bytes_of(key: &[u8], packed: &[u8], targets: usize) -> u64 {
    const FRAME_BYTES: usize = 32;
    (FRAME_BYTES + key.len() + packed.len() + targets * size_of::<MemberId>()) as u64
}

impl Hints {
    /// Approximate total size of the hint records.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Live hint bytes per segment.
    pub fn usage(&self) -> &Usage {
        &self.usage
    }

    /// Approximate memory usage of the index. The records themselves are on disk.
    pub fn memory_bytes(&self) -> usize {
        // Map entries, target list and author list.
        const OVERHEAD_BYTES: usize = 400;
        self.hints.len() * OVERHEAD_BYTES + self.memory_bytes
    }

    pub fn get(&self, hint_key: &HintKey) -> Option<&Hint> {
        self.hints.get(hint_key)
    }

    /// Inserts or replaces a key's hint. Returns the location of the replaced record.
    pub fn set(&mut self, hint_key: &HintKey, hint: Hint, dots: impl Iterator<Item = Dot>) -> Option<Location> {
        mutant!(StandInClock, {
            let mutant_clock = self.mutant_clocks.entry(hint_key.0).or_default();
            for dot in dots {
                mutant_clock.insert(dot);
            }
        });

        let old = self.remove(hint_key);
        self.bytes += hint.bytes;
        self.usage.add(hint.location);
        self.memory_bytes += hint_key.1.len() + hint.dots.len() + hint.deltas.bytes();

        for author in &hint.authors {
            *self.authors.entry(*author).or_default().entry(hint_key.0).or_default() += 1;
        }
        for member in &hint.targets {
            let queue = self.queues.entry(*member).or_default();
            queue.by_position.insert((hint.position, hint_key.clone()));
            queue.bytes += hint.bytes;
        }

        self.hints.insert(hint_key.clone(), hint);
        old.map(|old| old.location)
    }

    /// Adds a valid packed entry to the key's hint, which gets these targets and this LSN. Returns false if there is no hint.
    pub fn add_delta(&mut self, hint_key: &HintKey, packed: &[u8], targets: &[MemberId], position: Lsn) -> bool {
        let Some(mut hint) = self.remove(hint_key) else { return false };

        let entry = hint.deltas.push(packed).expect("the caller has decoded the entry");
        hint.authors.extend(entry.dots().map(|dot| (dot.actor, dot.generation())));
        hint.authors.sort_unstable();
        hint.authors.dedup();
        hint.bytes += (packed.len() + DELTA_OVERHEAD_BYTES) as u64;

        self.set(hint_key, Hint { position, targets: targets.to_vec(), ..hint }, entry.dots());
        true
    }

    /// True if there is memory for another delta.
    pub fn has_memory_for_delta(&self) -> bool {
        self.memory_bytes() < self.memory_bytes_max
    }

    /// Removes all hints.
    pub fn clear(&mut self) {
        self.hints.clear();
        self.queues.clear();
        self.authors.clear();
        self.usage = Usage::default();
        self.bytes = 0;
        self.memory_bytes = 0;
    }

    /// Marks a hint as delivered to `member`, and removes it if no target remains. Returns false if `member` is not a target or the
    /// hint has since been updated. The location is that of the removed hint's record.
    pub fn mark_delivered(&mut self, hint_key: &HintKey, member: MemberId, position: Lsn) -> (bool, Option<Location>) {
        let Some(hint) = self.hints.get_mut(hint_key).filter(|hint| hint.position == position) else { return (false, None) };
        let Some(at) = hint.targets.iter().position(|targets| *targets == member) else { return (false, None) };
        if hint.targets.len() == 1 {
            return (true, self.remove(hint_key).map(|hint| hint.location));
        }

        hint.targets.remove(at);
        let bytes = hint.bytes;
        self.dequeue(member, (position, hint_key.clone()), bytes);
        (true, None)
    }

    fn remove(&mut self, hint_key: &HintKey) -> Option<Hint> {
        let hint = self.hints.remove(hint_key)?;
        self.bytes -= hint.bytes;
        self.usage.remove(hint.location);
        self.memory_bytes -= hint_key.1.len() + hint.dots.len() + hint.deltas.bytes();

        for author in &hint.authors {
            mutant!(AuthorsStay, break);
            if let MapEntry::Occupied(mut partitions) = self.authors.entry(*author) {
                if let MapEntry::Occupied(mut count) = partitions.get_mut().entry(hint_key.0) {
                    *count.get_mut() -= 1;
                    if *count.get() == 0 {
                        count.remove();
                    }
                }
                if partitions.get().is_empty() {
                    partitions.remove();
                }
            }
        }

        for member in &hint.targets {
            self.dequeue(*member, (hint.position, hint_key.clone()), hint.bytes);
        }
        Some(hint)
    }

    fn dequeue(&mut self, member: MemberId, row: (Lsn, HintKey), bytes: u64) {
        if let MapEntry::Occupied(mut queue) = self.queues.entry(member) {
            if queue.get_mut().by_position.remove(&row) {
                queue.get_mut().bytes -= bytes;
            }
            if queue.get().by_position.is_empty() {
                queue.remove();
            }
        }
    }

    /// Targets with pending hints, ordered by member ID.
    pub fn targets(&self) -> impl Iterator<Item = (MemberId, &TargetQueue)> {
        self.queues.iter().map(|(member, queue)| (*member, queue))
    }

    /// The pending hints for `member` with an LSN above `after`, in log order.
    pub fn pending_for(&self, member: MemberId, after: Lsn) -> impl Iterator<Item = (Lsn, &HintKey, &Hint)> {
        let from = (Lsn(after.0.saturating_add(1)), (PartitionId(0), Bytes::new()));
        let queue = self.queues.get(&member).into_iter().flat_map(move |queue| queue.by_position.range(from.clone()..));
        queue.filter_map(|(position, hint_key)| Some((*position, hint_key, self.hints.get(hint_key)?)))
    }

    /// The partitions, in order, with a hint that holds a live dot of `actor` from a generation before `below`.
    pub fn partitions_with_dots(&self, actor: Actor, below: Generation) -> Vec<PartitionId> {
        let generations = self.authors.range((actor, Generation(0))..(actor, below));
        let mut partitions: Vec<PartitionId> = generations.flat_map(|(_, partitions)| partitions.keys().copied()).collect();
        partitions.sort_unstable();
        partitions.dedup();
        partitions
    }

    /// True if storing a hint of `after` bytes, replacing one of `before` bytes if any, would exceed a limit.
    pub fn would_overflow(&self, before: Option<u64>, after: u64) -> bool {
        let grows = after > before.unwrap_or(0);
        (before.is_none() && self.is_index_full()) || (grows && self.bytes - before.unwrap_or(0) + after > self.bytes_max)
    }

    /// True if hint storage is full or nearly so.
    pub fn is_full(&self) -> bool {
        // The keys of a full cache leave no memory for hints, which is no trouble for a peer that gets none.
        let is_index_full = if self.hints.is_empty() { self.count_max == 0 } else { self.is_index_full() };
        // The last 1/64 counts as full: small hints still fit there, but larger ones are rejected.
        is_index_full || self.bytes >= self.bytes_max - self.bytes_max / 64
    }

    fn is_index_full(&self) -> bool {
        self.hints.len() >= self.count_max || self.memory_bytes() >= self.memory_bytes_max
    }

    pub fn len(&self) -> usize {
        self.hints.len()
    }

    /// All hints, ordered by partition and key.
    pub fn iter(&self) -> impl Iterator<Item = (&HintKey, &Hint)> {
        self.hints.iter()
    }

    /// A partition's hints, in key order.
    pub fn in_partition(&self, partition: PartitionId) -> impl Iterator<Item = (&Bytes, &Hint)> {
        let from = (partition, Bytes::new());
        let hints = self.hints.range(from..).take_while(move |((hint_partition, _), _)| *hint_partition == partition);
        hints.map(|((_, key), hint)| (key, hint))
    }

    /// Removes the hints of all matching partitions.
    pub fn clear_partitions(&mut self, is_match: impl Fn(PartitionId) -> bool) {
        let keys: Vec<HintKey> = self.hints.keys().filter(|hint_key| is_match(hint_key.0)).cloned().collect();
        for hint_key in &keys {
            self.remove(hint_key);
        }
    }

    pub fn set_bounds(&mut self, bytes_max: u64, count_max: usize) {
        self.bytes_max = bytes_max;
        self.count_max = count_max;
    }

    /// Limits the memory for new hints. Those that are stored stay.
    pub fn set_memory_bytes_max(&mut self, bytes: usize) {
        self.memory_bytes_max = bytes;
    }

    /// The clock from which the mutant `standin_clock` fills hint contexts.
    pub fn mutant_clock(&self, partition: PartitionId) -> Option<&DotSet> {
        self.mutant_clocks.get(&partition)
    }
}

impl TargetQueue {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn count(&self) -> u64 {
        self.by_position.len() as u64
    }
}

#[cfg(test)]
mod tests;
