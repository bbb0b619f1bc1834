//! What a store tells: entries, dots, lists of keys; and on which position of the log that stands.

use super::tables::{PLAIN, location_of};
use super::trie::{Place, Scan, Slot, Trie, Walk, go_together};
use super::{Listed, Location, Record, Store, StoreError};
use crate::broken::{Rule, is_broken};
use crate::fetch::{fetch, fetch_bytes};
use crate::limits::{INPUTS_PER_TURN_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::{Position, ScanAsk};
use crate::ring::PartitionId;
use crate::vclock::{Dot, Entry, Kind, PackError, Path, Plain, Timestamp, Version, plain, unpack};
use bytes::{Buf, Bytes};
use smallvec::SmallVec;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

/// Where a key was found, if it was. To be asked with is always right, and quicker as long as no other key has come to its partition or gone from it.
#[derive(Clone, Copy, Default, Debug)]
pub struct Whereabouts {
    /// The partition of the key, if it has been looked up.
    pub partition: Option<PartitionId>,
    place: Option<Place>,
}

/// A key that is looked up.
#[derive(Clone, Copy)]
struct Sought<'a> {
    partition: Option<PartitionId>,
    trie: &'a Trie,
    key: &'a [u8],
    /// Its value is read, too.
    is_read: bool,
}

impl Store {
    /// Looks these keys up, and the values of some of them, for those who will ask for them one after the other in a moment: then all of it is in the
    /// processor's caches. Says of each where it is; what is none is nowhere, and of an empty one only the partition is told.
    pub fn look_ahead<'a>(&'a self, of: impl Iterator<Item = Option<(PartitionId, &'a [u8], bool)>>) -> Vec<Whereabouts> {
        let nowhere = Sought { partition: None, trie: const { &Trie::new() }, key: &[], is_read: false };
        let sought = |(partition, key, is_read): (PartitionId, &'a [u8], bool)| {
            let trie = if key.is_empty() { nowhere.trie } else { self.tables.partition(partition).at_hand() };
            Sought { partition: Some(partition), trie, key, is_read }
        };
        let mut keys: SmallVec<[Sought<'a>; INPUTS_PER_TURN_MAX]> = SmallVec::new();
        keys.extend(of.map(|key| key.map_or(nowhere, sought)));
        keys.iter().for_each(|key| key.trie.fetch());
        // Filled where it stands: what is collected is moved once more.
        let mut walks: SmallVec<[Walk<'a>; INPUTS_PER_TURN_MAX]> = SmallVec::new();
        walks.extend(keys.iter().map(|Sought { trie, key, .. }| trie.walk_to(key)));
        go_together(&mut walks);
        let mut locations: SmallVec<[(Location, bool); INPUTS_PER_TURN_MAX]> = SmallVec::new();
        let mut found = Vec::with_capacity(walks.len());
        for (walk, Sought { partition, is_read, .. }) in walks.iter().zip(&keys) {
            let end = walk.end();
            found.push(Whereabouts { partition: *partition, place: end.and_then(|(_, place)| place) });
            if let Some((slot, _)) = end {
                let location = location_of(slot);
                self.cache.fetch(location);
                locations.push((location, *is_read));
            }
        }
        for (location, is_read) in &locations {
            match is_read {
                true => self.in_memory(*location).into_iter().for_each(fetch_bytes),
                // Who writes takes it out of the cache.
                false => self.cache.peek(*location).and_then(<[u8]>::first).into_iter().for_each(fetch),
            }
        }
        found
    }

    /// What the tables have of a key, and where, if that has a place. `found`: where it was found before.
    #[inline]
    pub(super) fn slot_at(&self, partition: PartitionId, key: &[u8], found: Whereabouts) -> Option<(Slot, Option<Place>)> {
        let trie = self.tables.partition(partition).trie();
        match found.place.and_then(|place| Some((trie.at(&place)?, Some(place)))) {
            Some(known) => Some(known),
            None => trie.look_up(key),
        }
    }

    /// What most keys hold: one plain version. What is known of it, its value, and what has to be durable before they may be told. None if the key holds
    /// anything else, or its record is not in memory: then [`Store::read`] says more.
    pub fn read_plain(&mut self, partition: PartitionId, key: &[u8], found: Whereabouts) -> Option<(Plain, Bytes, Position)> {
        let (slot, _) = self.slot_at(partition, key, found)?;
        let location = location_of(Some(slot).filter(|slot| slot.flags & PLAIN != 0)?);
        let mut value = self.packed_at(location).ok()?;
        let plain = plain(&value)?;
        value.advance(plain.value.start);
        Some((plain, value, self.relied_on(partition, location)))
    }

    /// The bytes of a record that is kept for reads.
    fn in_memory(&self, location: Location) -> Option<&[u8]> {
        let recent = || self.log.recent.at(location).map(|rest| &rest[..rest.len().min(location.bytes_max())]);
        self.cache.peek(location).or_else(recent)
    }

    /// What a key holds, and what has to be durable before it may be told. The context is explicit, not filled.
    pub fn read(&mut self, partition: PartitionId, key: &[u8]) -> Result<(Entry, Position), StoreError> {
        self.read_with_hash(partition, key).map(|(entry, position, _)| (entry, position))
    }

    /// The same, and the hash of the live state (`vclock::leaf_hash`); 0: there is none.
    pub fn read_with_hash(&mut self, partition: PartitionId, key: &[u8]) -> Result<(Entry, Position, u64), StoreError> {
        let Some(slot) = self.tables.partition(partition).trie().get(key) else {
            let (entry, position) = self.absent(partition, key);
            return Ok((entry, position, 0));
        };
        let location = location_of(slot);
        let packed = self.packed_at(location)?;
        let undecodable = |error: PackError| {
            StoreError::Unreadable(format!("the record at {location:?} has a right checksum and makes no sense: {error}"))
        };
        let (versions, _) = unpack(&packed).map_err(undecodable)?.into_parts();
        Ok((Entry::new(versions, self.tables.context(partition, key)), self.relied_on(partition, location), slot.hash))
    }

    /// What a key holds, with the values left out where that saves reading the record.
    pub fn read_dots(&mut self, partition: PartitionId, key: &[u8]) -> Result<(Entry, Position), StoreError> {
        match self.tables.glance(partition, key) {
            None => Ok(self.absent(partition, key)),
            Some((_, None)) => self.read(partition, key),
            Some((location, Some(dot))) => {
                Ok((Entry::new([bare(dot)], self.tables.context(partition, key)), self.relied_on(partition, location)))
            }
        }
    }

    /// If the live state of a key has this hash, and there is one: what has to be durable before that may be told.
    pub fn agrees(&self, partition: PartitionId, key: &[u8], hash: u64) -> Option<Position> {
        if hash == 0 {
            return None;
        }
        let slot = self.tables.partition(partition).trie().get(key).filter(|slot| slot.hash == hash)?;
        Some(self.relied_on(partition, location_of(slot)))
    }

    /// Keys with a prefix, after a key, in order, over some partitions: at most `limit` of them, and whether there are more. What has
    /// expired and is not dropped yet is among them.
    pub fn list(&self, partitions: &[u16], prefix: &[u8], after: &[u8], limit: usize) -> (Vec<Listed>, bool) {
        self.list_while(partitions, prefix, after, |listed| listed.len() < limit)
    }

    /// Like [`Store::list`], but expired keys do not count towards `limit`, up to a full page. Otherwise a scan with a small limit
    /// would need a round trip for every few expired keys.
    pub(crate) fn scan_page(&self, ask: &ScanAsk, wall_ms: u64) -> (Vec<Listed>, bool) {
        let mut visible = 0;
        self.list_while(&ask.partitions, &ask.prefix, &ask.after, |listed| {
            visible += u32::from(listed.last().is_some_and(|last| last.hidden_ms == 0 || last.hidden_ms > wall_ms));
            visible < ask.limit.max(1) && listed.len() < SCAN_PAGE_KEYS_MAX
        })
    }

    /// Merges the partitions' keys in order. `wants_more` is called once before each key, with the keys so far.
    fn list_while(
        &self,
        partitions: &[u16],
        prefix: &[u8],
        after: &[u8],
        mut wants_more: impl FnMut(&[Listed]) -> bool,
    ) -> (Vec<Listed>, bool) {
        let after = (!after.is_empty()).then_some(after);
        let partitions = partitions.iter().map(|partition| PartitionId(*partition)).filter(|partition| self.tables.has(*partition));
        let places: Vec<_> = partitions.map(|partition| self.tables.partition(partition)).collect();
        let mut scans: Vec<_> = places.iter().map(|place| place.trie().scan(prefix, after)).collect();
        // The next key of each partition, the least of them on top.
        let next = |scan: &mut Scan<'_>, at| scan.next_key().map(|(key, slot)| Reverse((key.to_vec(), at, slot.hash)));
        let mut heads: BinaryHeap<_> = scans.iter_mut().enumerate().filter_map(|(at, scan)| next(scan, at)).collect();
        let mut listed = Vec::new();
        while wants_more(&listed)
            && let Some(mut head) = heads.peek_mut()
        {
            let at = head.0.1;
            let Reverse((key, _, hash)) = match next(&mut scans[at], at) {
                Some(behind) => std::mem::replace(&mut *head, behind),
                None => PeekMut::pop(head),
            };
            let expiries = &places[at].expiries;
            let hidden_ms = if expiries.is_empty() { 0 } else { expiries.get(key.as_slice()).map_or(0, |expiry| expiry.hidden_ms) };
            listed.push(Listed { key, hash, hidden_ms });
        }
        (listed, !heads.is_empty())
    }

    fn absent(&self, partition: PartitionId, key: &[u8]) -> (Entry, Position) {
        let position = match self.removed.is_empty() || is_broken(Rule::AbsentEarly) {
            true => None,
            false => self.removed.get(&(partition, Bytes::copy_from_slice(key))).copied(),
        };
        let position = position.unwrap_or_default().max(self.tables.partition(partition).clock_at);
        (Entry::new(Vec::new(), self.tables.context(partition, key)), position)
    }

    /// What has to be durable before anybody relies on what a key holds, and on what it is said to have seen.
    fn relied_on(&self, partition: PartitionId, location: Location) -> Position {
        self.position_of(location).max(self.tables.partition(partition).clock_at)
    }

    pub(super) fn packed_at(&mut self, location: Location) -> Result<Bytes, StoreError> {
        if let Some(packed) = self.cache.get(location) {
            return Ok(packed);
        }
        let Some(bytes) = self.log.peek(location) else {
            return Err(StoreError::Cold(location));
        };
        match Record::read(bytes) {
            Ok((_, Record::Entry { entry, .. } | Record::Hint { entry, .. })) => Ok(self.cache.insert(location, entry)),
            _ => Err(StoreError::Unreadable(format!("the record at {location:?} holds no entry"))),
        }
    }
}

fn bare(dot: Dot) -> Version {
    Version { dot, path: Path::ROOT, kind: Kind::Bytes, value: Bytes::new(), time: Timestamp::default(), expiry_ms: 0 }
}
