//! Deprecated aliases of renamed public items.

use super::store::PlainKeyState;
use super::trie::{Descent, Nibbles, Summary, Trie};
use super::*;
use crate::message::{Lsn, MemberRecord};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Actor, Dot, DotSet, Entry, Generation, Kind, Timestamp, Version, pack_plain};
use bytes::Bytes;

#[doc(hidden)]
#[deprecated = "renamed to `codec`"]
pub use super::codec as coded;

#[doc(hidden)]
#[deprecated = "renamed to `CheckReport`"]
pub type Checked = CheckReport;

#[doc(hidden)]
#[deprecated = "renamed to `RecoveredState`"]
pub type Holds = RecoveredState;

#[doc(hidden)]
#[deprecated = "renamed to `BlockCursor`"]
pub type BlockPlace = BlockCursor;

#[doc(hidden)]
#[deprecated = "renamed to `StoreCheckpointFile`"]
pub type StoreImage = StoreCheckpointFile;

#[doc(hidden)]
#[deprecated = "renamed to `CorruptRange`"]
pub type Gap = CorruptRange;

#[doc(hidden)]
#[deprecated = "renamed to `SegmentScanCursor`"]
pub type Reached = SegmentScanCursor;

#[doc(hidden)]
#[deprecated = "renamed to `SegmentScanned`"]
pub type SegmentSurveyed = SegmentScanned;

#[doc(hidden)]
#[deprecated = "renamed to `ScanSegment`"]
pub type SurveySegment = ScanSegment;

#[doc(hidden)]
#[deprecated = "renamed to `SegmentFindings`"]
pub type Surveyed = SegmentFindings;

#[doc(hidden)]
#[deprecated = "renamed to `LogCorruption`"]
pub type Rot = LogCorruption;

#[doc(hidden)]
#[deprecated = "renamed to `LoggedMember`"]
pub type MemberNote<'a> = LoggedMember<'a>;

#[doc(hidden)]
#[deprecated = "renamed to `DedupRecord`"]
pub type RetryRecord<'a> = DedupRecord<'a>;

#[doc(hidden)]
#[deprecated = "renamed to `DedupEntry`"]
pub type RetryNote = DedupEntry;

#[doc(hidden)]
#[deprecated = "renamed to `LostRecord`"]
pub type Lost = LostRecord;

#[doc(hidden)]
#[deprecated = "renamed to `ScrubMetrics`"]
pub type Scrubbed = ScrubMetrics;

#[doc(hidden)]
#[deprecated = "renamed to `ReplicaCompleteness`"]
pub use super::ReplicaCompleteness as Standing;

#[doc(hidden)]
#[deprecated = "renamed to `LateArrivals`"]
pub use super::LateArrivals as Late;

#[doc(hidden)]
#[deprecated = "renamed to `HintBacklog`"]
pub type Debt = HintBacklog;

#[doc(hidden)]
#[deprecated = "renamed to `PendingHint`"]
pub type OwedHint = PendingHint;

#[doc(hidden)]
#[deprecated = "renamed to `ReadFailure`"]
pub use super::ReadFailure as Unread;

#[doc(hidden)]
#[deprecated = "renamed to `RecoverySummary`"]
pub type Found = RecoverySummary;

#[doc(hidden)]
#[deprecated = "renamed to `LookupHint`"]
pub type Whereabouts = LookupHint;

#[doc(hidden)]
#[deprecated = "renamed to `KeyState`"]
pub use super::KeyState as Held;

#[doc(hidden)]
#[deprecated = "renamed to `ListedKey`"]
pub type Listed = ListedKey;

#[doc(hidden)]
#[deprecated = "renamed to `ApplyOutcome`"]
pub type Taken = ApplyOutcome;

#[doc(hidden)]
#[deprecated = "renamed to `CompletenessProgress`"]
pub use super::CompletenessProgress as Completeness;

#[doc(hidden)]
#[deprecated = "renamed to `try_read_inline`"]
#[inline]
pub fn read_at_once<D: Disk>(disk: &D, files: &mut OpenFiles<D>, read: &ReadRecord) -> Option<DiskDone> {
    try_read_inline(disk, files, read)
}

impl Store {
    #[doc(hidden)]
    #[deprecated = "renamed to `past_generations`"]
    #[inline]
    pub fn past_starts(&self) -> impl Iterator<Item = Generation> {
        self.past_generations()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `newest_generation_of`"]
    #[inline]
    pub fn newest_start_of(&self, actor: Actor) -> Option<Generation> {
        self.newest_generation_of(actor)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `take_dedup_entries`"]
    #[inline]
    pub fn take_retries(&mut self) -> Vec<DedupEntry> {
        self.take_dedup_entries()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `can_issue_dots`"]
    #[inline]
    pub fn can_mint(&self, partition: PartitionId, count: u32) -> bool {
        self.can_issue_dots(partition, count)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `issue_dots`"]
    #[inline]
    pub fn mint(&mut self, partition: PartitionId, count: u32) -> Dot {
        self.issue_dots(partition, count)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `last_dot_before_reset`"]
    #[inline]
    pub fn began_behind(&self, partition: PartitionId) -> Dot {
        self.last_dot_before_reset(partition)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `apply_plain`"]
    #[inline]
    pub fn take_plain(
        &mut self,
        partition: PartitionId,
        (key, lookup): (&Bytes, LookupHint),
        incoming: &Bytes,
        dedup_entry: Option<&DedupEntry>,
    ) -> Option<ApplyOutcome> {
        self.apply_plain(partition, (key, lookup), incoming, dedup_entry)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `plain_state`"]
    #[inline]
    pub fn plain_held(&self, partition: PartitionId, key: &Bytes, lookup: LookupHint) -> Option<PlainKeyState> {
        self.plain_state(partition, key, lookup)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `read_relative_to`"]
    #[inline]
    pub fn read_beside(&mut self, partition: PartitionId, key: &[u8], base_clock: &DotSet) -> Result<Entry, StoreError> {
        self.read_relative_to(partition, key, base_clock)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `merge_clock`"]
    #[inline]
    pub fn take_clock(&mut self, partition: PartitionId, clock: &DotSet) -> Lsn {
        self.merge_clock(partition, clock)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `late_arrivals`"]
    #[inline]
    pub fn late(&self, pull: u64) -> Option<&LateArrivals> {
        self.late_arrivals(pull)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `clear_late_arrival`"]
    #[inline]
    pub fn settle_late(&mut self, pull: u64, key: &Bytes) {
        self.clear_late_arrival(pull, key)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `clear_late_arrivals`"]
    #[inline]
    pub fn settle_all_late(&mut self, pull: u64) {
        self.clear_late_arrivals(pull)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `has_seen_dots`"]
    #[inline]
    pub fn has_seen_of(&self, partition: PartitionId, key: &[u8], dots: &DotSet) -> bool {
        self.has_seen_dots(partition, key, dots)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `store_hint`"]
    #[inline]
    pub fn take_hint(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        incoming: &Bytes,
        targets: &[MemberId],
        wall_ms: u64,
    ) -> Result<ApplyOutcome, StoreError> {
        self.store_hint(partition, key, incoming, targets, wall_ms)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `targets_of_hint`"]
    #[inline]
    pub fn hint_owed(&self, partition: PartitionId, key: &[u8]) -> Vec<MemberId> {
        self.targets_of_hint(partition, key)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `hint_to_deliver`"]
    #[inline]
    pub fn hint_to_pay(&mut self, partition: PartitionId, key: &Bytes) -> Result<Option<(Bytes, Lsn)>, StoreError> {
        self.hint_to_deliver(partition, key)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `mark_hint_delivered`"]
    #[inline]
    pub fn pay_hint(&mut self, partition: PartitionId, key: &Bytes, member: MemberId, position: Lsn) -> bool {
        self.mark_hint_delivered(partition, key, member, position)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `repair_hint`"]
    #[inline]
    pub fn mend_hint(&mut self, partition: PartitionId, key: &Bytes, lost: &LostHint, entry: &Entry) -> Option<Lsn> {
        self.repair_hint(partition, key, lost, entry)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `hint_backlogs`"]
    #[inline]
    pub fn debts(&self) -> impl Iterator<Item = HintBacklog> {
        self.hint_backlogs()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `hint_targets`"]
    #[inline]
    pub fn debtors(&self) -> impl Iterator<Item = MemberId> {
        self.hint_targets()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `partitions_with_hinted_dots`"]
    #[inline]
    pub fn hints_hold(&self, actor: Actor, below: Generation) -> Vec<PartitionId> {
        self.partitions_with_hinted_dots(actor, below)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `ack_barrier`"]
    #[inline]
    pub fn promise(&self, position: Lsn) -> Lsn {
        self.ack_barrier(position)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `scrub_metrics`"]
    #[inline]
    pub fn scrubbed(&self) -> ScrubMetrics {
        self.scrub_metrics()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_memory_accounting_due`"]
    #[inline]
    pub fn is_to_be_weighed(&self) -> bool {
        self.is_memory_accounting_due()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `account_memory`"]
    #[inline]
    pub fn weigh(&mut self, external_bytes: usize) {
        self.account_memory(external_bytes)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_write_backlog_full`"]
    #[inline]
    pub fn has_much_to_write(&self) -> bool {
        self.is_write_backlog_full()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `may_contain`"]
    #[inline]
    pub fn knows(&self, partition: PartitionId, key: &bytes::Bytes) -> bool {
        self.may_contain(partition, key)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `record_exchange`"]
    #[inline]
    pub fn note_compared(
        &mut self,
        partition: PartitionId,
        partner: Option<(MemberId, bool)>,
        others: &[MemberId],
    ) -> (Lsn, CompletenessProgress) {
        self.record_exchange(partition, partner, others)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `reset_partition`"]
    #[inline]
    pub fn begin_anew(&mut self, partition: PartitionId) -> Lsn {
        self.reset_partition(partition)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `store_member`"]
    #[inline]
    pub fn remember_member(&mut self, record: &MemberRecord) {
        self.store_member(record)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `prefetch`"]
    #[inline]
    pub fn look_ahead<'a>(&'a self, requests: impl Iterator<Item = Option<(PartitionId, &'a [u8], bool)>>) -> Vec<LookupHint> {
        self.prefetch(requests)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `match_digest`"]
    #[inline]
    pub fn agrees(&self, partition: PartitionId, key: &[u8], hash: u64) -> Option<Lsn> {
        self.match_digest(partition, key, hash)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `repair_record`"]
    #[inline]
    pub fn mend(&mut self, partition: PartitionId, key: &Bytes, lost: &LostRecord, versions: Vec<Version>) -> Option<Lsn> {
        self.repair_record(partition, key, lost, versions)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `mark_unrepairable`"]
    #[inline]
    pub fn give_up(&mut self, lost: Location) {
        self.mark_unrepairable(lost)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_in_corrupt_range`"]
    #[inline]
    pub fn is_in_gap(&self, key: &(PartitionId, Bytes)) -> bool {
        self.is_in_corrupt_range(key)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `log_repaired_ranges`"]
    #[inline]
    pub fn close_gaps(&mut self) -> bool {
        self.log_repaired_ranges()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `accepts_deletes`"]
    #[inline]
    pub fn takes_removals(&self) -> bool {
        self.accepts_deletes()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `rejects_replica_writes`"]
    #[inline]
    pub fn has_no_room(&self) -> bool {
        self.rejects_replica_writes()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `completeness`"]
    #[inline]
    pub fn standing(&self, partition: PartitionId) -> &ReplicaCompleteness {
        self.completeness(partition)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `apply`"]
    #[inline]
    pub fn take(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        incoming: &Bytes,
        dedup_entry: Option<&DedupEntry>,
    ) -> Result<ApplyOutcome, StoreError> {
        self.apply(partition, key, incoming, dedup_entry)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `generation`"]
    #[inline]
    pub fn start(&self) -> Generation {
        self.generation()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `lost_record`"]
    #[inline]
    pub fn lost(&self, partition: PartitionId, key: &[u8]) -> Option<LostRecord> {
        self.lost_record(partition, key)
    }
}

impl Log {
    #[doc(hidden)]
    #[deprecated = "renamed to `scan_job`"]
    #[inline]
    pub fn survey_job(&self, segment: u32) -> Option<ScanSegment> {
        self.scan_job(segment)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `has_space_for`"]
    #[inline]
    pub fn has_room_for(&self, bytes: u64) -> bool {
        self.has_space_for(bytes)
    }
}

impl ReplicaCompleteness {
    #[doc(hidden)]
    #[deprecated = "renamed to `exchange_progress`"]
    #[inline]
    pub fn compared_of(&self, owners: usize) -> (usize, usize) {
        self.exchange_progress(owners)
    }
}

impl Trie {
    #[doc(hidden)]
    #[deprecated = "renamed to `supersede`"]
    #[inline]
    pub fn succeed(&mut self, other: &Trie) {
        self.supersede(other)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `begin_descent`"]
    #[inline]
    pub fn walk_to<'t>(&'t self, key: &'t [u8]) -> Descent<'t> {
        self.begin_descent(key)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `root_hash`"]
    #[inline]
    pub fn sum(&self) -> u64 {
        self.root_hash()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `prefetch`"]
    #[inline]
    pub fn fetch(&self) {
        self.prefetch()
    }
}

impl Nibbles {
    #[doc(hidden)]
    #[deprecated = "renamed to `is_prefix_of`"]
    #[inline]
    pub fn begins(&self, key: &[u8]) -> bool {
        self.is_prefix_of(key)
    }
}

impl Summary {
    #[doc(hidden)]
    #[deprecated = "renamed to `combine`"]
    #[inline]
    pub fn and(self, other: Summary) -> Summary {
        self.combine(other)
    }
}

impl Expiry {
    #[doc(hidden)]
    #[deprecated = "renamed to `from_entry`"]
    #[inline]
    pub fn of(entry: &Entry) -> Option<Expiry> {
        Self::from_entry(entry)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `from_plain`"]
    #[inline]
    pub fn of_plain(expiry_ms: u64) -> Option<Expiry> {
        Self::from_plain(expiry_ms)
    }
}

/// Re-exported by `trie`.
pub(super) mod trie_aliases {
    use crate::storage::trie::{Descent, InvariantViolation, LOOKUP_BATCH, LeafRef, descend_interleaved};

    #[doc(hidden)]
    #[deprecated = "renamed to `LeafRef`"]
    pub type Place = LeafRef;

    #[doc(hidden)]
    #[deprecated = "renamed to `Descent`"]
    pub type Walk<'a> = Descent<'a>;

    #[doc(hidden)]
    #[deprecated = "renamed to `InvariantViolation`"]
    pub type Contradiction = InvariantViolation;

    #[doc(hidden)]
    #[deprecated = "renamed to `LOOKUP_BATCH`"]
    pub const LOOKED_FOR: usize = LOOKUP_BATCH;

    #[doc(hidden)]
    #[deprecated = "renamed to `descend_interleaved`"]
    #[inline]
    pub fn go_together(descents: &mut [Descent<'_>]) {
        descend_interleaved(descents)
    }
}

/// Re-exported by `codec`.
pub(super) mod codec_aliases {
    use crate::storage::SegmentInfo;
    use crate::storage::codec::{recompute_checksum, recompute_record_checksum};

    #[doc(hidden)]
    #[deprecated = "renamed to `recompute_record_checksum`"]
    #[inline]
    pub fn mend_record(bytes: &mut [u8], segment: SegmentInfo, offset: u64) {
        recompute_record_checksum(bytes, segment, offset)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `recompute_checksum`"]
    #[inline]
    pub fn mend_checksum(bytes: &mut [u8]) {
        recompute_checksum(bytes)
    }
}

impl Store {
    #[doc(hidden)]
    #[deprecated = "`apply` has no precondition"]
    pub fn can_put_plain(&mut self) -> bool {
        self.index.can_alias(Dot { actor: self.actor(), counter: self.generation().base() })
    }

    #[doc(hidden)]
    #[deprecated = "use `issue_dots` and `apply`"]
    pub fn put_plain(
        &mut self,
        partition: PartitionId,
        current: (&Bytes, &PlainKeyState),
        (kind, value): (Kind, &[u8]),
        time: Timestamp,
        mut dedup_entry: Option<&mut DedupEntry>,
    ) -> (Dot, Bytes, Lsn) {
        let dot = self.issue_dots(partition, 1);
        if let Some(dedup_entry) = &mut dedup_entry {
            dedup_entry.first = dot;
        }
        let mut packed = Vec::new();
        pack_plain((dot, time), kind, value, self.clock(partition), &mut packed);
        let entry = Bytes::from(packed);
        let outcome = self.apply(partition, current.0, &entry, dedup_entry.as_deref());
        (dot, entry, outcome.expect("a key with a plain state is replaced without a read").position)
    }

    /// Like [`Store::apply`], for a plain version that replaces at most one other. Otherwise does nothing and returns `None`.
    pub fn apply_plain(
        &mut self,
        partition: PartitionId,
        (key, lookup): (&Bytes, LookupHint),
        incoming: &Bytes,
        dedup_entry: Option<&DedupEntry>,
    ) -> Option<ApplyOutcome> {
        self.install(partition, key, lookup, incoming, None, dedup_entry)
    }

    /// The key's state, if it is absent or has one plain version that is in the clock, and has no explicit context.
    pub fn plain_state(&self, partition: PartitionId, key: &Bytes, _lookup: LookupHint) -> Option<PlainKeyState> {
        let dot = match self.index.locate_with_dot(partition, key) {
            Some((_, dot)) => Some(dot.filter(|dot| self.clock(partition).contains(*dot))?),
            None => None,
        };
        self.index.context(partition, key).is_empty().then_some(PlainKeyState { dot })
    }
}

impl Store {
    /// True if these versions hash to exactly the state of the unreadable record.
    pub fn is_lost_state(&self, key: &[u8], lost: &LostRecord, versions: &[Version]) -> bool {
        self.has_lost_hash(key, lost, &Version::all_to_stored(versions))
    }

    /// Replaces a key's unreadable record with versions whose dots are in the clock. `None` if it has since been replaced.
    pub fn repair_record(&mut self, partition: PartitionId, key: &Bytes, lost: &LostRecord, versions: Vec<Version>) -> Option<Lsn> {
        self.restore_record(partition, key, lost, Version::all_to_stored(&versions))
    }
}
