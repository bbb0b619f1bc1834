//! Deprecated names and the functions on released requests and replies, kept for source compatibility.

use super::{
    CounterCompaction, DedupTable, Draft, DraftError, Effects, FirstAttempt, Intent, LocalRead, Merged, Outcome, PreferenceList,
    RankedOwners, Read, ReadFilter, ReadTargets, ReceiptContext, RecordedWrite, Target, Verdict, View, WhyQuery, WhyReport, Write,
    WriteConcern, plain_reply, read_reply,
};
use crate::message::{Agreed, Attempt, Change, OperationId, PatchBody, Reply, Retry, WriteExpiry};
use crate::ring::MemberId;
use crate::vclock::{Actor, Dot, DotSet, Entry, Path, PlainHeader, SignedContext, SigningKeys};
use bytes::Bytes;

#[doc(hidden)]
#[deprecated = "renamed to `WriteConcern`"]
pub type Demand = WriteConcern;

#[doc(hidden)]
#[deprecated = "renamed to `DedupTable`"]
pub type RetryMemory = DedupTable;

#[doc(hidden)]
#[deprecated = "renamed to `RecordedWrite`"]
pub type Remembered = RecordedWrite;

#[doc(hidden)]
#[deprecated = "renamed to `FirstAttempt`"]
pub use super::FirstAttempt as FirstTry;

#[doc(hidden)]
#[deprecated = "renamed to `CounterCompaction`"]
pub type Folding = CounterCompaction;

#[doc(hidden)]
#[deprecated = "renamed to `PreferenceList`"]
pub type Walk = PreferenceList;

#[doc(hidden)]
#[deprecated = "renamed to `LocalRead`"]
pub type Own = LocalRead;

#[doc(hidden)]
#[deprecated = "renamed to `ReadFilter`"]
pub type Question = ReadFilter;

#[doc(hidden)]
#[deprecated = "renamed to `ReadTargets`"]
pub type Reach = ReadTargets;

#[doc(hidden)]
#[deprecated = "renamed to `WhyQuery`"]
pub type Inquiry = WhyQuery;

#[doc(hidden)]
#[deprecated = "renamed to `WhyReport`"]
pub type Finding = WhyReport;

#[doc(hidden)]
#[deprecated = "renamed to `ReceiptContext`"]
pub type Shown = ReceiptContext;

#[doc(hidden)]
#[deprecated = "renamed to `RankedOwners`"]
pub type OwnerPaces = RankedOwners;

#[doc(hidden)]
#[deprecated = "renamed to `Responsiveness`"]
pub use super::Responsiveness as Pace;

impl Intent {
    #[doc(hidden)]
    #[deprecated = "renamed to `draft`"]
    pub fn draw_up(&self, view: View<'_>, sealed: Option<&SignedContext>) -> Result<Draft, DraftError> {
        self.draft(view, sealed)
    }
}

impl Draft {
    #[doc(hidden)]
    #[deprecated = "renamed to `context`"]
    pub fn covers(&self) -> &DotSet {
        self.context()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `extend_context`"]
    pub fn cover_too(&mut self, folded: &DotSet) {
        self.extend_context(folded)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `supersede`"]
    pub fn cover_again(&mut self, covered: &DotSet) {
        self.supersede(covered)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `superseded`"]
    pub fn covered(&self) -> &[Dot] {
        self.superseded()
    }
}

impl CounterCompaction {
    #[doc(hidden)]
    #[deprecated = "renamed to `may_compact`"]
    pub fn may_fold(&mut self, key: &[u8], has_seen: impl Fn(Dot) -> bool) -> bool {
        self.may_compact(key, has_seen)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `superseded_by`"]
    pub fn below(&self, key: &[u8], folded: &[Dot]) -> DotSet {
        self.superseded_by(key, folded)
    }
}

impl DedupTable {
    #[doc(hidden)]
    #[deprecated = "renamed to `record_forward`"]
    pub fn hand_on(&mut self, monotonic_ms: u64, retry: &Retry, to: Attempt) {
        self.record_forward(monotonic_ms, retry, to)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `cancel_forward`"]
    pub fn take_back(&mut self, session: u64, number: u64) {
        self.cancel_forward(session, number)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `forwarded_to`"]
    pub fn handed_on(&self, session: u64, number: u64) -> Option<Attempt> {
        self.forwarded_to(session, number)
    }
}

impl RecordedWrite {
    #[doc(hidden)]
    #[deprecated = "renamed to `first_attempt`"]
    pub fn first_try(&self, monotonic_ms: u64, demand: WriteConcern) -> FirstAttempt {
        self.first_attempt(monotonic_ms, demand)
    }
}

impl Read {
    #[doc(hidden)]
    #[deprecated = "renamed to `local_value`"]
    pub fn at_hand(&self) -> Option<&[u8]> {
        self.local_value()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `set_wall_time`"]
    pub fn judge_at(&mut self, wall_ms: u64) {
        self.set_wall_time(wall_ms)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `resend`"]
    pub fn again(&mut self, id: OperationId, now_ms: u64, effects: &mut Effects) {
        self.resend(id, now_ms, effects)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `update_targets`"]
    pub fn look(&mut self, id: OperationId, now_ms: u64, reach: &ReadTargets, effects: &mut Effects) -> Outcome<Merged> {
        self.update_targets(id, now_ms, reach, effects)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `query_next_owner`"]
    pub fn ask_another(&mut self, id: OperationId, now_ms: u64, effects: &mut Effects) {
        self.query_next_owner(id, now_ms, effects)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `has_next_owner`"]
    pub fn has_another(&self) -> bool {
        self.has_next_owner()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `partial_result`"]
    pub fn settle(&self) -> Option<Merged> {
        self.partial_result()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `on_digest_match`"]
    pub fn on_agreed(&mut self, now_ms: u64, (from, agreed): (MemberId, Agreed), effects: &mut Effects) -> Outcome<Merged> {
        self.on_digest_match(now_ms, (from, agreed), effects)
    }
}

impl ReadFilter {
    #[doc(hidden)]
    #[deprecated = "renamed to `verdict`"]
    pub fn judge(&self, merged: &Entry, counts: (usize, usize), needed: usize) -> Verdict {
        self.verdict(merged, counts, needed)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `any_visible`"]
    pub fn shows_any(&self, entry: &Entry) -> bool {
        self.any_visible(entry)
    }
}

impl WhyQuery {
    #[doc(hidden)]
    #[deprecated = "renamed to `report`"]
    pub fn finding(&self, author: impl Fn(Actor) -> Option<MemberId>) -> WhyReport {
        self.report(author)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `stop_waiting_for`"]
    pub fn give_up(&mut self, member: MemberId) -> Outcome<()> {
        self.stop_waiting_for(member)
    }
}

impl Write {
    #[doc(hidden)]
    #[deprecated = "renamed to `concern`"]
    pub fn demand(&self) -> WriteConcern {
        self.concern()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `prefetch`"]
    pub fn fetch(&self) {
        self.prefetch()
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `is_quorum_impossible`"]
    pub fn is_hopeless(&self) -> bool {
        self.is_quorum_impossible()
    }
}

impl Intent {
    /// The intent of an update; `expires` is true if it has a TTL. Fails if the patch is invalid or exceeds a limit.
    pub fn update(patch: &PatchBody, expires: bool) -> Result<Intent, DraftError> {
        Intent::of(Change::of(patch.clone()), if expires { WriteExpiry::After(1) } else { WriteExpiry::Unset })
    }
}

/// The response to a get: the value at `path`, or "not found". It has a context only if `signing_keys` is given.
pub fn found_or_missing(
    merged: &Merged,
    key: &[u8],
    path: &Path,
    wall_ms: u64,
    lww: bool,
    signing_keys: Option<SigningKeys>,
) -> Reply {
    read_reply(merged, key, Target::Path(path, signing_keys), wall_ms, lww).into()
}

/// Like [`found_or_missing`], for a whole-key read of one plain version without a context. Returns `None` if the value is not bytes
/// or has expired.
pub fn plain_found(plain: &PlainHeader, value: Bytes, answered: u8, wall_ms: u64) -> Option<Reply> {
    plain_reply(plain, value, answered, wall_ms).map(Reply::from)
}
