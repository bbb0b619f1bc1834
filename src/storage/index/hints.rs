//! The hint index: each hinted key's targets and record location.

use super::usage::Usage;
use crate::broken::mutant;
use crate::limits::{HINT_BYTES_MAX, HINTS_MAX};
use crate::message::Position;
use crate::ring::{MemberId, PartitionId};
use crate::storage::log::location::Location;
use crate::vclock::{Actor, Dot, Entry, Seen, Start, decode_seen, encode_seen};
use bytes::Bytes;
use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet};

/// A key of a partition.
pub(in crate::storage) type Place = (PartitionId, Bytes);

/// All hints of a store. Derived entirely from the log.
#[derive(Debug)]
pub(in crate::storage) struct Hints {
    hints: BTreeMap<Place, Hint>,
    queues: BTreeMap<MemberId, TargetQueue>,
    /// Per (actor, generation) and partition, the number of hints with live dots from that author.
    authors: BTreeMap<(Actor, Start), BTreeMap<PartitionId, u32>>,
    /// Live hint bytes per segment.
    usage: Usage,
    bytes: u64,
    /// Bytes of keys, dots and contexts that are in memory.
    memory_bytes: usize,
    bytes_max: u64,
    count_max: usize,
    /// Every dot ever stored in a hint. Populated only under the mutant `standin_clock`.
    ghosts: BTreeMap<PartitionId, Seen>,
}

/// One hint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::storage) struct Hint {
    pub location: Location,
    /// The LSN of its record, which changes with every update.
    pub position: Position,
    /// Creation time in Unix milliseconds.
    pub since_ms: u64,
    /// Approximate record size.
    pub bytes: u64,
    /// The remaining targets, sorted.
    pub owed: Vec<MemberId>,
    /// The (actor, generation) pairs of its live versions, sorted and deduplicated.
    pub authors: Vec<(Actor, Start)>,
    /// Its encoded live dots and context, needed for repair if the record becomes unreadable.
    pub dots: Box<[u8]>,
}

/// The pending hints for one target.
#[derive(Debug, Default)]
pub(in crate::storage) struct TargetQueue {
    /// In log order.
    by_position: BTreeSet<(Position, Place)>,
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
            ghosts: BTreeMap::new(),
        }
    }
}

impl Hint {
    pub fn new(key: &[u8], entry: &Entry, packed: &[u8], owed: Vec<MemberId>, since_ms: u64) -> Hint {
        let mut authors: Vec<(Actor, Start)> = entry.dots().map(|dot| (dot.actor, dot.start())).collect();
        authors.sort_unstable();
        authors.dedup();
        let (bytes, mut dots) = (bytes_of(key, packed, owed.len()), Vec::new());
        encode_seen(&entry.dots().collect(), &mut dots);
        encode_seen(entry.context(), &mut dots);
        let location = Location { segment: 0, offset: 0, class: 0 };
        Hint { location, position: Position(0), since_ms, bytes, owed, authors, dots: dots.into() }
    }

    /// Its live dots, and its context.
    pub fn dots(&self) -> (Seen, Seen) {
        let mut coded = &*self.dots;
        let mut next = || decode_seen(&mut coded).expect("a locally encoded hint is valid");
        (next(), next())
    }
}

/// Approximate size of a hint record.
pub(in crate::storage) fn bytes_of(key: &[u8], packed: &[u8], owed: usize) -> u64 {
    const FRAME_BYTES: usize = 32;
    (FRAME_BYTES + key.len() + packed.len() + owed * size_of::<MemberId>()) as u64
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
        const PLACES_BYTES: usize = 400;
        self.hints.len() * PLACES_BYTES + self.memory_bytes
    }

    pub fn get(&self, place: &Place) -> Option<&Hint> {
        self.hints.get(place)
    }

    /// Inserts or replaces a key's hint. Returns the location of the replaced record.
    pub fn set(&mut self, place: &Place, hint: Hint, dots: impl Iterator<Item = Dot>) -> Option<Location> {
        mutant!(StandInClock, {
            let ghost = self.ghosts.entry(place.0).or_default();
            dots.for_each(|dot| ghost.insert(dot));
        });
        let old = self.remove(place);
        self.bytes += hint.bytes;
        self.usage.add(hint.location);
        self.memory_bytes += place.1.len() + hint.dots.len();
        for author in &hint.authors {
            *self.authors.entry(*author).or_default().entry(place.0).or_default() += 1;
        }
        for member in &hint.owed {
            let queue = self.queues.entry(*member).or_default();
            queue.by_position.insert((hint.position, place.clone()));
            queue.bytes += hint.bytes;
        }
        self.hints.insert(place.clone(), hint);
        old.map(|old| old.location)
    }

    /// Removes all hints.
    pub fn clear(&mut self) {
        (self.hints, self.queues, self.authors, self.usage) = Default::default();
        (self.bytes, self.memory_bytes) = Default::default();
    }

    /// Marks a hint as delivered to `member`, and removes it if no target remains. Returns false if `member` is not a target or the
    /// hint has since been updated. The location is that of the removed hint's record.
    pub fn mark_delivered(&mut self, place: &Place, member: MemberId, position: Position) -> (bool, Option<Location>) {
        let Some(hint) = self.hints.get_mut(place).filter(|hint| hint.position == position) else { return (false, None) };
        let Some(at) = hint.owed.iter().position(|owed| *owed == member) else { return (false, None) };
        if hint.owed.len() == 1 {
            return (true, self.remove(place).map(|hint| hint.location));
        }
        hint.owed.remove(at);
        let bytes = hint.bytes;
        self.dequeue(member, (position, place.clone()), bytes);
        (true, None)
    }

    fn remove(&mut self, place: &Place) -> Option<Hint> {
        let hint = self.hints.remove(place)?;
        self.bytes -= hint.bytes;
        self.usage.remove(hint.location);
        self.memory_bytes -= place.1.len() + hint.dots.len();
        for author in &hint.authors {
            mutant!(AuthorsStay, break);
            if let Slot::Occupied(mut partitions) = self.authors.entry(*author) {
                if let Slot::Occupied(mut count) = partitions.get_mut().entry(place.0) {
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
        for member in &hint.owed {
            self.dequeue(*member, (hint.position, place.clone()), hint.bytes);
        }
        Some(hint)
    }

    fn dequeue(&mut self, member: MemberId, row: (Position, Place), bytes: u64) {
        if let Slot::Occupied(mut queue) = self.queues.entry(member) {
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
    pub fn pending_for(&self, member: MemberId, after: Position) -> impl Iterator<Item = (Position, &Place, &Hint)> {
        let from = (Position(after.0.saturating_add(1)), (PartitionId(0), Bytes::new()));
        let queue = self.queues.get(&member).into_iter().flat_map(move |queue| queue.by_position.range(from.clone()..));
        queue.filter_map(|(position, place)| Some((*position, place, self.hints.get(place)?)))
    }

    /// The partitions, in order, with a hint that holds a live dot of `actor` from a generation before `below`.
    pub fn hold(&self, actor: Actor, below: Start) -> Vec<PartitionId> {
        let starts = self.authors.range((actor, Start(0))..(actor, below));
        let mut partitions: Vec<PartitionId> = starts.flat_map(|(_, partitions)| partitions.keys().copied()).collect();
        partitions.sort_unstable();
        partitions.dedup();
        partitions
    }

    /// True if storing a hint of `after` bytes, replacing one of `before` bytes if any, would exceed a limit.
    pub fn would_overflow(&self, before: Option<u64>, after: u64) -> bool {
        let grows = after > before.unwrap_or(0);
        (before.is_none() && self.hints.len() >= self.count_max)
            || (grows && self.bytes - before.unwrap_or(0) + after > self.bytes_max)
    }

    /// True if hint storage is full or nearly so.
    pub fn is_full(&self) -> bool {
        // The last 1/64 counts as full: small hints still fit there, but larger ones are rejected.
        self.hints.len() >= self.count_max || self.bytes >= self.bytes_max - self.bytes_max / 64
    }

    pub fn len(&self) -> usize {
        self.hints.len()
    }

    /// All hints, ordered by partition and key.
    pub fn iter(&self) -> impl Iterator<Item = (&Place, &Hint)> {
        self.hints.iter()
    }

    /// A partition's hints, in key order.
    pub fn of(&self, partition: PartitionId) -> impl Iterator<Item = (&Bytes, &Hint)> {
        let from = (partition, Bytes::new());
        let hints = self.hints.range(from..).take_while(move |((of, _), _)| *of == partition);
        hints.map(|((_, key), hint)| (key, hint))
    }

    /// Removes the hints of all matching partitions.
    pub fn clear_of(&mut self, is_match: impl Fn(PartitionId) -> bool) {
        let places: Vec<Place> = self.hints.keys().filter(|place| is_match(place.0)).cloned().collect();
        places.iter().for_each(|place| drop(self.remove(place)));
    }

    pub fn set_bounds(&mut self, bytes_max: u64, count_max: usize) {
        (self.bytes_max, self.count_max) = (bytes_max, count_max);
    }

    /// The clock from which the mutant `standin_clock` fills hint contexts.
    pub fn ghost(&self, partition: PartitionId) -> Option<&Seen> {
        self.ghosts.get(&partition)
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
