//! Rewrites unreadable records and logs repaired ranges.

use super::Store;
use crate::message::Lsn;
use crate::ring::PartitionId;
use crate::storage::log::corrupt_range::ScanSegment;
use crate::storage::log::fields::encode_dots;
use crate::storage::log::location::Location;
use crate::storage::log::record::Record;
use crate::storage::log::segment::is_cold;
use crate::storage::maintenance::repair::LostRecord;
use crate::storage::meta::members::with_logged_member;
use crate::storage::recovery::repair_marker::digest;
use crate::vclock::version::Version;
use crate::vclock::{DotSet, Entry};
use bytes::Bytes;

impl Store {
    /// The in-memory metadata of a key's record; `None` if the key is not live here.
    pub fn lost_record(&self, partition: PartitionId, key: &[u8]) -> Option<LostRecord> {
        let (location, dot) = self.index.locate_with_dot(partition, key)?;
        let hash = self.index.partition(partition).trie().get(key)?.hash;
        Some(LostRecord { location, hash, dot, clock: self.clock(partition).clone() })
    }

    /// True if these versions hash to exactly the state of the unreadable record.
    pub fn has_lost_hash(&self, key: &[u8], lost: &LostRecord, versions: &[Version]) -> bool {
        let entry = Entry::new(versions.to_vec(), DotSet::new());
        !versions.is_empty() && self.index.leaf_hash(key, &entry) == lost.hash
    }

    /// Replaces a key's unreadable record with `versions` and the in-memory explicit context. Does nothing and returns `None` if
    /// the record has since been replaced.
    ///
    /// The partition clock must already contain the versions' dots.
    pub fn restore_record(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        lost: &LostRecord,
        versions: Vec<Version>,
    ) -> Option<Lsn> {
        if self.index.location(partition, key) != Some(lost.location) {
            return None;
        }
        if let Some(position) = self.write_back_key(partition, key) {
            // The key has changed since, which proves that its state was in memory.
            self.schedule_repair_scan(lost.location, position);
            return None;
        }

        let entry = Entry::new(versions, self.index.context(partition, key));
        let position = self.put(partition, key, &entry, &DotSet::new(), None);
        self.schedule_repair_scan(lost.location, position);
        Some(position)
    }

    /// Schedules a scan of a corrupt record's segment for when its replacement at `position` is durable.
    pub(super) fn schedule_repair_scan(&mut self, lost: Location, position: Lsn) {
        if is_cold(lost.segment) {
            self.compaction.suspect(lost.segment);
            return;
        }

        // A known corrupt range needs no second scan.
        if !self.repair.is_corrupt(lost) {
            self.repair.schedule_scan(lost.segment, position);
            self.want_sync(position);
        }
    }

    /// Marks a record as unrepairable. Its data may exist nowhere else, so recovery must reject the range and bring it to the
    /// operator's attention.
    pub fn mark_unrepairable(&mut self, lost: Location) {
        self.repair.mark_unrepairable(lost);
    }

    /// True while a startup could reject the log for corruption that this store is still repairing.
    pub(crate) fn is_repairing_log(&self) -> bool {
        self.repair.is_under_way(self.durable())
    }

    /// The next repair scan job.
    pub(super) fn take_repair_scan(&mut self) -> Option<ScanSegment> {
        if self.repair.is_scanning() || self.scrub.is_in_flight() {
            return None;
        }
        if let Some(job) = self.repair.resume_scan(&self.log) {
            return Some(job);
        }

        let job = self.log.scan_job(self.repair.next_due(self.durable())?)?;
        if !self.ensure_all_loaded() {
            return None;
        }

        self.repair.begin_scan(job.segment.id);
        Some(job)
    }

    /// True if the key's entry or hint record is in a corrupt range.
    pub fn is_in_corrupt_range(&self, key: &(PartitionId, Bytes)) -> bool {
        let hint_location = self.index.hints().get(key).map(|hint| hint.location);
        let mut locations = self.index.location(key.0, &key.1).into_iter().chain(hint_location);
        locations.any(|location| self.is_corrupt(location))
    }

    pub(super) fn is_corrupt(&self, location: Location) -> bool {
        self.compaction.is_corrupt(location.segment) || self.repair.is_corrupt(location)
    }

    /// Appends a repair record for each corrupt range that no longer holds live data. Returns true if it appended any.
    ///
    /// Everything other than entries and hints is fully in memory and is rewritten first. Recovery that skips the range either
    /// reaches the current state or fails.
    pub fn log_repaired_ranges(&mut self) -> bool {
        if !self.repair.has_open_ranges() || self.steps.is_searching() || !self.log.is_running() {
            return false;
        }

        let keys: Vec<(PartitionId, Bytes)> =
            self.repair.keys().iter().filter(|key| self.is_in_corrupt_range(key)).cloned().collect();
        let closed = self.repair.rewritten_ranges(&self.index, keys);
        if closed.is_empty() {
            return false;
        }

        self.write_back(|_| true);
        self.append_hint_deltas();
        self.append_metadata();

        for range in closed {
            let hints = self.index.hints().len() as u64;
            let digest = self.digest();
            let (position, _) = self.append(&Record::Repaired { range, hints, digest });
            self.want_sync(position);
            self.repair.mark_repaired(range, position);
            tracing::info!(
                segment = range.segment,
                from = range.from,
                to = range.to,
                "all live records in a corrupt log region were rewritten; the next startup will skip it"
            );
        }
        true
    }

    /// A digest of the state that replay must restore.
    pub fn digest(&self) -> u64 {
        digest(&self.index, &self.fences)
    }

    /// Logs the current ring state, registers, clocks, completeness states, fences and member records.
    fn append_metadata(&mut self) {
        if let Some(state) = self.ring_state().cloned() {
            self.append(&Record::RingState(&state.encode()));
        }

        let registers: Vec<PartitionId> = self.index.registers().iter().map(|(partition, _)| partition).collect();
        for partition in registers {
            let encoded = self.register(partition).encode();
            self.append(&Record::Register { partition, register: &encoded });
        }

        for partition in (0..self.index.partitions().len()).map(|index| PartitionId(index as u16)) {
            let state = self.index.partition(partition);
            let clock = encode_dots(state.clock());
            let completeness = state.completeness().clone();
            if !clock.is_empty() {
                self.append(&Record::Clock { partition: partition.0, epoch: 0, clock: &clock });
            }
            self.append_completeness(partition, &completeness);
        }

        let fences: Vec<_> = self.fences().collect();
        for (actor, fence) in fences {
            self.append(&Record::Fence { actor, member: fence.member, below: fence.below });
        }

        let members: Vec<_> = self.members().cloned().collect();
        for member in &members {
            with_logged_member(member, |logged| {
                self.append(&Record::Member(logged));
            });
        }
    }
}
