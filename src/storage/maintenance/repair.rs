//! Online corruption repair. When a key's record is unreadable, its trie slot still has the state's hash and, for a plain value,
//! the dot. The state is fetched from the other owners and rewritten.
//!
//! So that recovery can skip the corrupt range, the segment is then scanned and the other affected keys are repaired. Any metadata
//! the range may have held is rewritten from memory, and finally a repair record (`Record::Healed`) is appended.

use super::scrub::Scrub;
use crate::message::Position;
use crate::ring::PartitionId;
use crate::storage::log::corrupt_range::{Gap, Reached, SegmentSurveyed, SurveySegment};
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::storage::log::segment::is_cold;
use crate::storage::meta::members::with_note;
use crate::storage::recovery::repair_marker::digest;
use crate::storage::store::{Store, encode_dots};
use crate::vclock::{Dot, Entry, Seen, Version};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The in-memory metadata of an unreadable record.
#[derive(Clone, PartialEq, Debug)]
pub struct Lost {
    /// The record's location.
    pub location: Location,
    /// The hash of the state that it holds.
    pub hash: u64,
    /// Its dot, if it is a plain value.
    pub dot: Option<Dot>,
    /// The partition clock when the corruption was detected.
    pub clock: Seen,
}

/// Corruption repair state.
#[derive(Debug, Default)]
pub(in crate::storage) struct Repair {
    /// Segments to scan, each once the rewritten data is durable up to the given LSN.
    due: BTreeMap<u32, Position>,
    /// True while a scan job is in flight.
    pub is_scanning: bool,
    /// The unfinished scan: segment, cursor and corrupt ranges so far.
    current_scan: Option<(u32, Reached, Vec<Gap>)>,
    /// The background scrub, which finds corruption that no read has hit.
    pub scrub: Scrub,
    /// Corrupt ranges without a repair record yet.
    open: BTreeSet<Gap>,
    /// Keys that were in the `open` ranges when those were found.
    keys: Vec<(PartitionId, Bytes)>,
    /// Corrupt ranges with a repair record.
    healed: BTreeSet<Gap>,
    /// An LSN at or after the last repair record.
    noted: Position,
    /// Records that other owners could not fully restore. Their ranges are never marked repaired.
    unrepairable: Vec<Location>,
}

impl Repair {
    /// Starts with the ranges that the log marks as repaired up to LSN `noted`.
    pub(in crate::storage) fn new(healed: BTreeSet<Gap>, noted: Position) -> Repair {
        Repair { healed, noted, ..Repair::default() }
    }

    /// True if no repair or repair scan is pending or running.
    pub(in crate::storage) fn is_idle(&self) -> bool {
        self.due.is_empty() && !self.is_scanning && self.current_scan.is_none() && self.open.is_empty()
    }

    /// True if no corrupt range is being handled, and replay from after `reflected` would encounter none.
    pub(in crate::storage) fn is_settled(&self, reflected: Position) -> bool {
        self.due.is_empty() && !self.is_scanning && self.open.is_empty() && self.noted <= reflected
    }

    /// Discards the state of a dropped segment.
    pub(in crate::storage) fn forget(&mut self, segment: u32) {
        self.due.remove(&segment);
        self.healed.retain(|gap| gap.segment != segment);
        self.unrepairable.retain(|location| location.segment != segment);
    }

    /// True if the range is repaired or under repair.
    pub(in crate::storage) fn knows(&self, gap: &Gap) -> bool {
        self.open.contains(gap) || self.healed.contains(gap)
    }

    /// Schedules a segment scan for when the log is durable up to `position`.
    pub(in crate::storage) fn schedule_scan(&mut self, segment: u32, position: Position) {
        self.due.insert(segment, position);
    }

    /// The corrupt ranges that have a repair record.
    pub(in crate::storage) fn healed(&self) -> &BTreeSet<Gap> {
        &self.healed
    }
}

impl Store {
    /// The in-memory metadata of a key's record; `None` if the key is not live here.
    pub fn lost(&self, partition: PartitionId, key: &[u8]) -> Option<Lost> {
        let (location, dot) = self.index.locate_with_dot(partition, key)?;
        let hash = self.index.partition(partition).trie().get(key)?.hash;
        Some(Lost { location, hash, dot, clock: self.clock(partition).clone() })
    }

    /// True if these versions hash to exactly the state of the unreadable record.
    pub fn is_lost_state(&self, key: &[u8], lost: &Lost, versions: &[Version]) -> bool {
        let entry = Entry::new(versions.to_vec(), Seen::new());
        !versions.is_empty() && self.index.leaf_hash(key, &entry) == lost.hash
    }

    /// Replaces a key's unreadable record with `versions` and the in-memory explicit context. Does nothing and returns `None` if
    /// the record has since been replaced.
    ///
    /// The partition clock must already contain the versions' dots.
    pub fn mend(&mut self, partition: PartitionId, key: &Bytes, lost: &Lost, versions: Vec<Version>) -> Option<Position> {
        if self.index.location(partition, key) != Some(lost.location) {
            return None;
        }
        let entry = Entry::new(versions, self.index.context(partition, key));
        let position = self.put(partition, key, &entry, &Seen::new(), None);
        self.schedule_repair_scan(lost.location, position);
        Some(position)
    }

    /// Schedules a scan of a corrupt record's segment for when its replacement at `position` is durable.
    pub(in crate::storage) fn schedule_repair_scan(&mut self, lost: Location, position: Position) {
        if is_cold(lost.segment) {
            return self.compaction.suspect(lost.segment);
        }
        // A known corrupt range needs no second scan.
        if !self.repair.open.iter().any(|gap| gap.holds(lost)) {
            self.repair.schedule_scan(lost.segment, position);
            self.want_sync(position);
        }
    }

    /// Marks a record as unrepairable. Its data may exist nowhere else, so recovery must reject the range and bring it to the
    /// operator's attention.
    pub fn give_up(&mut self, lost: Location) {
        self.repair.unrepairable.push(lost);
    }

    /// The next repair scan job.
    pub(in crate::storage) fn take_repair_scan(&mut self) -> Option<SurveySegment> {
        if self.repair.is_scanning || self.repair.scrub.is_in_flight {
            return None;
        }
        if let Some((segment, from, _)) = &self.repair.current_scan {
            if let Some(job) = self.log.survey_job(*segment) {
                self.repair.is_scanning = true;
                return Some(SurveySegment { from: Some(*from), ..job });
            }
            self.repair.current_scan = None;
        }
        let durable = self.durable();
        let (segment, _) = self.repair.due.iter().find(|(_, position)| **position <= durable)?;
        let job = self.log.survey_job(*segment)?;
        if !self.ensure_all_loaded() {
            return None;
        }
        self.repair.due.remove(&job.segment.id);
        self.repair.is_scanning = true;
        Some(job)
    }

    /// Handles a scanned slice. After the last slice, returns the keys with corrupt records.
    pub(in crate::storage) fn on_repair_scanned(&mut self, done: SegmentSurveyed) -> Vec<(PartitionId, Bytes)> {
        self.repair.is_scanning = false;
        let (.., mut gaps) = self.repair.current_scan.take().unwrap_or((0, Reached::default(), Vec::new()));
        match done.result {
            // The segment has since been dropped, along with its records.
            _ if self.log.survey_job(done.segment).is_none() => return Vec::new(),
            Ok(found) => {
                gaps.extend(found.gaps);
                if let Some(next) = found.next {
                    self.repair.current_scan = Some((done.segment, next, gaps));
                    return Vec::new();
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot scan a corrupt log file; the next startup may reject it");
                return Vec::new();
            }
        };
        self.repair.open.retain(|gap| gap.segment != done.segment);
        self.repair.open.extend(gaps.into_iter().filter(|gap| !self.repair.healed.contains(gap)));
        let in_gap = |location: Location| self.repair.open.iter().any(|gap| gap.holds(location));
        self.repair.keys = if self.repair.open.is_empty() { Vec::new() } else { self.keys_at(in_gap) };
        self.repair.keys.clone()
    }

    /// True if the key's entry or hint record is in a corrupt range.
    pub fn is_in_gap(&self, place: &(PartitionId, Bytes)) -> bool {
        let of_hint = self.index.hints.get(place).map(|hint| hint.location);
        let mut lies = self.index.location(place.0, &place.1).into_iter().chain(of_hint);
        lies.any(|location| self.is_corrupt(location))
    }

    fn is_corrupt(&self, location: Location) -> bool {
        self.compaction.is_damaged(location.segment) || self.repair.open.iter().any(|gap| gap.holds(location))
    }

    /// The keys whose entry or hint location matches. Scans the whole index, which is acceptable because it is rare.
    pub(in crate::storage) fn keys_at(&self, is_match: impl Fn(Location) -> bool) -> Vec<(PartitionId, Bytes)> {
        let hints = self.index.hints.iter().filter(|(_, hint)| is_match(hint.location));
        let mut found: Vec<(PartitionId, Bytes)> = hints.map(|(place, _)| place.clone()).collect();
        for (index, partition) in (0u16..).zip(&self.index.partitions) {
            let mut scan = partition.trie().scan(&[], None);
            while let Some((key, slot)) = scan.next_key() {
                let location = Location { segment: slot.segment, offset: slot.offset, class: slot.class };
                if is_match(location) {
                    found.push((PartitionId(index), Bytes::copy_from_slice(key)));
                }
            }
        }
        found
    }

    /// Appends a repair record for each corrupt range that no longer holds live data. Returns true if it appended any.
    ///
    /// Everything other than entries and hints is fully in memory and is rewritten first. Recovery that skips the range either
    /// reaches the current state or fails.
    pub fn close_gaps(&mut self) -> bool {
        if self.repair.open.is_empty() || !self.log.is_running() {
            return false;
        }
        let keys: Vec<(PartitionId, Bytes)> = self.repair.keys.iter().filter(|place| self.is_in_gap(place)).cloned().collect();
        let of_keys = keys.iter().filter_map(|(partition, key)| self.index.location(*partition, key));
        let of_hints = self.index.hints.iter().map(|(_, hint)| hint.location);
        let held: Vec<Location> = of_keys.chain(of_hints).chain(self.repair.unrepairable.iter().copied()).collect();
        let is_closed = |gap: &&Gap| !held.iter().any(|location| gap.holds(*location));
        let closed: Vec<Gap> = self.repair.open.iter().filter(is_closed).copied().collect();
        self.repair.keys = keys;
        if closed.is_empty() {
            return false;
        }
        self.append_metadata();
        for gap in closed {
            let (hints, digest) = (self.index.hints.len() as u64, self.digest());
            let (position, _) = self.append(&Record::Healed { gap, hints, digest });
            self.want_sync(position);
            self.repair.open.remove(&gap);
            self.repair.healed.insert(gap);
            self.repair.noted = position;
            tracing::info!(
                segment = gap.segment,
                from = gap.from,
                to = gap.to,
                "all live records in a corrupt log region were rewritten; the next startup will skip it"
            );
        }
        true
    }

    /// A digest of the state that replay must restore.
    pub fn digest(&self) -> u64 {
        digest(&self.index, &self.fences)
    }

    /// Logs the current clocks, completeness states, fences and member records.
    fn append_metadata(&mut self) {
        for partition in (0..self.index.partitions.len()).map(|index| PartitionId(index as u16)) {
            let place = self.index.partition(partition);
            let (clock, standing) = (encode_dots(&place.clock), place.standing.clone());
            if !clock.is_empty() {
                self.append(&Record::Clock { partition: partition.0, epoch: 0, clock: &clock });
            }
            self.append_completeness(partition, &standing);
        }
        let fences: Vec<_> = self.fences().collect();
        for (actor, fence) in fences {
            self.append(&Record::Fence { actor, member: fence.member, below: fence.below });
        }
        let members: Vec<_> = self.members().cloned().collect();
        for member in &members {
            with_note(member, |note| {
                self.append(&Record::Member(note));
            });
        }
    }
}
