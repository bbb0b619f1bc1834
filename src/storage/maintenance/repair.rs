//! Online corruption repair. When a key's record is unreadable, its trie slot still has the state's hash and, for a plain value,
//! the dot. The state is fetched from the other owners and rewritten.
//!
//! So that recovery can skip the corrupt range, the segment is then scanned and the other affected keys are repaired. Any metadata
//! the range may have held is rewritten from memory, and finally a repair record (`Record::Repaired`) is appended.

use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::index::Index;
use crate::storage::log::corrupt_range::{CorruptRange, ScanSegment, SegmentScanCursor, SegmentScanned};
use crate::storage::log::location::Location;
use crate::storage::log::writer::Log;
use crate::vclock::{Dot, DotSet};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The in-memory metadata of an unreadable record.
#[derive(Clone, PartialEq, Debug)]
pub struct LostRecord {
    /// The record's location.
    pub location: Location,
    /// The hash of the state that it holds.
    pub hash: u64,
    /// The record's dot, if it is a plain value.
    pub dot: Option<Dot>,
    /// The partition clock when the corruption was detected.
    pub clock: DotSet,
}

/// Corruption repair state.
#[derive(Debug, Default)]
pub(in crate::storage) struct Repair {
    /// Segments to scan, each once the rewritten data is durable up to the given LSN.
    due: BTreeMap<u32, Lsn>,
    /// True while a scan job is in flight.
    is_scanning: bool,
    /// The unfinished scan: segment, cursor and corrupt ranges so far.
    current_scan: Option<(u32, SegmentScanCursor, Vec<CorruptRange>)>,
    /// Corrupt ranges without a repair record yet.
    open: BTreeSet<CorruptRange>,
    /// Keys that were in the `open` ranges when those were found.
    keys: Vec<(PartitionId, Bytes)>,
    /// Corrupt ranges with a repair record.
    repaired: BTreeSet<CorruptRange>,
    /// An LSN at or after the last repair record.
    last_marker_lsn: Lsn,
    /// Records that other owners could not fully restore. Their ranges are never marked repaired.
    unrepairable: Vec<Location>,
}

impl Repair {
    /// Starts with the ranges that the log marks as repaired up to LSN `last_marker_lsn`.
    pub fn new(repaired: BTreeSet<CorruptRange>, last_marker_lsn: Lsn) -> Repair {
        Repair { repaired, last_marker_lsn, ..Repair::default() }
    }

    /// True if no repair or repair scan is pending or running.
    pub fn is_idle(&self) -> bool {
        self.due.is_empty() && !self.is_scanning && self.current_scan.is_none() && self.open.is_empty()
    }

    /// True if no corrupt range is being handled, and replay from after `reflected` would encounter none.
    pub fn is_settled(&self, reflected: Lsn) -> bool {
        self.due.is_empty() && !self.is_scanning && self.open.is_empty() && self.last_marker_lsn <= reflected
    }

    /// True until every corrupt range that can be repaired has a repair record at or before `durable`.
    pub fn is_under_way(&self, durable: Lsn) -> bool {
        let is_searching = !self.due.is_empty() || self.is_scanning || self.current_scan.is_some();
        let is_repairable = |range: &CorruptRange| !self.unrepairable.iter().any(|location| range.contains(*location));
        is_searching || self.open.iter().any(is_repairable) || self.last_marker_lsn > durable
    }

    /// Discards the state of a dropped segment.
    pub fn forget(&mut self, segment: u32) {
        self.due.remove(&segment);
        self.repaired.retain(|range| range.segment != segment);
        self.unrepairable.retain(|location| location.segment != segment);
    }

    /// True if the range is repaired or under repair.
    pub fn contains_range(&self, range: &CorruptRange) -> bool {
        self.open.contains(range) || self.repaired.contains(range)
    }

    /// Schedules a segment scan for when the log is durable up to `position`.
    pub fn schedule_scan(&mut self, segment: u32, position: Lsn) {
        self.due.insert(segment, position);
    }

    /// The corrupt ranges that have a repair record.
    pub fn repaired(&self) -> &BTreeSet<CorruptRange> {
        &self.repaired
    }

    /// Handles a scanned slice. Returns true after the last, if the index must be searched for keys in corrupt ranges.
    pub fn on_scanned(&mut self, log: &Log, done: SegmentScanned) -> bool {
        self.is_scanning = false;
        let (.., mut ranges) = self.current_scan.take().unwrap_or((0, SegmentScanCursor::default(), Vec::new()));

        match done.result {
            // The segment has since been dropped, along with its records.
            _ if log.scan_job(done.segment).is_none() => return false,
            Ok(findings) => {
                ranges.extend(findings.gaps);
                if let Some(next) = findings.next {
                    self.current_scan = Some((done.segment, next, ranges));
                    return false;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "cannot scan a corrupt log file; the next startup may reject it");
                return false;
            }
        };

        self.open.retain(|range| range.segment != done.segment);
        self.open.extend(ranges.into_iter().filter(|range| !self.repaired.contains(range)));
        self.keys.clear();
        self.has_open_ranges()
    }

    /// Records the keys that a search of the index has found in corrupt ranges.
    pub fn set_keys(&mut self, keys: Vec<(PartitionId, Bytes)>) {
        self.keys = keys;
    }

    pub fn is_scanning(&self) -> bool {
        self.is_scanning
    }

    /// The next slice of an unfinished scan.
    pub fn resume_scan(&mut self, log: &Log) -> Option<ScanSegment> {
        let (segment, from, _) = self.current_scan.as_ref()?;
        let Some(job) = log.scan_job(*segment) else {
            self.current_scan = None;
            return None;
        };

        self.is_scanning = true;
        Some(ScanSegment { from: Some(*from), ..job })
    }

    /// The first segment whose scheduled scan can begin.
    pub fn next_due(&self, durable: Lsn) -> Option<u32> {
        self.due.iter().find(|(_, position)| **position <= durable).map(|(segment, _)| *segment)
    }

    pub fn begin_scan(&mut self, segment: u32) {
        self.due.remove(&segment);
        self.is_scanning = true;
    }

    pub fn has_open_ranges(&self) -> bool {
        !self.open.is_empty()
    }

    /// True if `location` is in a corrupt range without a repair record.
    pub fn is_corrupt(&self, location: Location) -> bool {
        self.open.iter().any(|range| range.contains(location))
    }

    /// The keys last found in the open ranges.
    pub fn keys(&self) -> &[(PartitionId, Bytes)] {
        &self.keys
    }

    pub fn mark_unrepairable(&mut self, lost: Location) {
        self.unrepairable.push(lost);
    }

    /// Records that only `keys` remain corrupt, and returns the open ranges that hold no live data.
    pub fn rewritten_ranges(&mut self, index: &Index, keys: Vec<(PartitionId, Bytes)>) -> Vec<CorruptRange> {
        let key_locations = keys.iter().filter_map(|(partition, key)| index.location(*partition, key));
        let hint_locations = index.hints().iter().map(|(_, hint)| hint.location);
        let live: Vec<Location> = key_locations.chain(hint_locations).chain(self.unrepairable.iter().copied()).collect();

        let is_closed = |range: &&CorruptRange| !live.iter().any(|location| range.contains(*location));
        let closed: Vec<CorruptRange> = self.open.iter().filter(is_closed).copied().collect();
        self.keys = keys;
        closed
    }

    /// Closes a range whose repair record was appended at `position`.
    pub fn mark_repaired(&mut self, range: CorruptRange, position: Lsn) {
        self.open.remove(&range);
        self.repaired.insert(range);
        self.last_marker_lsn = position;
    }
}
