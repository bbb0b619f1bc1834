//! The dedup table, which keeps a retried write from being applied twice.

use super::write::WriteConcern;
use crate::broken::mutant;
use crate::limits::{DEDUP_ENTRIES_MAX, DEDUP_SESSION_ENTRIES_MAX, DEDUP_TTL_MS, REQUEST_DEADLINE_MS_MAX};
use crate::message::{Attempt, Receipt, Retry};
use crate::vclock::{Dot, DotSet, Dots};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A dedup table entry for a write coordinated by this peer.
#[derive(Clone, PartialEq, Debug)]
pub struct RecordedWrite {
    /// Request digest, to check that a retry is the same request.
    pub digest: u64,
    /// The first of the write's consecutive dots. Meaningless if `count` is 0.
    pub first: Dot,
    /// Number of dots that the write created.
    pub count: u32,
    /// The dots it superseded on the coordinator when it started.
    pub covered: DotSet,
    /// Deadline of the first attempt (monotonic milliseconds); 0 if it started in an earlier generation.
    pub until_ms: u64,
    /// The result. Stored only for a delete without a context that created no dot.
    pub acknowledged: Option<Arc<Acknowledged>>,
}

/// The stored result of a delete.
#[derive(Clone, PartialEq, Debug)]
pub struct Acknowledged {
    /// The write concern it satisfied.
    pub demand: WriteConcern,
    /// The receipt sent to the client.
    pub receipt: Receipt,
}

/// The status of the first attempt of a delete without a context.
///
/// Such a delete supersedes whatever the replicas hold and creates no dot. Versions written before it therefore cannot be
/// distinguished from later ones, either by dot or, given clock skew, by timestamp. So only the first attempt executes. A retry
/// could delete a write acknowledged after the delete, or keep one acknowledged before it.
#[derive(Clone, PartialEq, Debug)]
pub enum FirstAttempt {
    /// Still in flight. The retry shares its result.
    UnderWay,
    /// Acknowledged with at least the retry's write concern.
    Acknowledged(Arc<Acknowledged>),
    /// Ended without such an acknowledgement so far, or interrupted by a restart.
    Unknown,
}

impl RecordedWrite {
    /// The dots of the write.
    pub fn dots(&self) -> Dots {
        (0..u64::from(self.count)).map(|n| Dot { actor: self.first.actor, counter: self.first.counter + n }).collect()
    }

    /// The status of the first attempt, for a delete without a context.
    pub fn first_attempt(&self, monotonic_ms: u64, concern: WriteConcern) -> FirstAttempt {
        match &self.acknowledged {
            Some(acknowledged) if acknowledged.demand.is_at_least(concern) => FirstAttempt::Acknowledged(acknowledged.clone()),
            None if monotonic_ms < self.until_ms => FirstAttempt::UnderWay,
            _ => FirstAttempt::Unknown,
        }
    }
}

/// The dedup table: each client session's recent writes, kept for a few minutes.
#[derive(Debug, Default)]
pub struct DedupTable {
    sessions: BTreeMap<u64, Session>,
    /// Eviction queue for `sessions`, oldest first.
    order: VecDeque<Began>,
    /// A retry must reach the same coordinator as the first attempt.
    forwarded: BTreeMap<RetryKey, ForwardedWrite>,
    /// Eviction queue for `forwarded`, oldest first.
    forward_order: VecDeque<Began>,
    /// When the most recently evicted write began (monotonic milliseconds).
    evicted_ms: Option<u64>,
}

/// Identifies a write across its attempts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct RetryKey {
    session: u64,
    number: u64,
}

/// A write in an eviction queue.
#[derive(Debug)]
struct Began {
    monotonic_ms: u64,
    write: RetryKey,
}

/// A write that this peer has passed to another coordinator, or has claimed for itself before the write has started.
#[derive(Debug)]
struct ForwardedWrite {
    to: Attempt,
    /// Set once a retry has followed. The entry must not change after that.
    is_pinned: bool,
}

#[derive(Debug)]
struct Session {
    /// By request number.
    writes: VecDeque<(u64, RecordedWrite)>,
    /// The highest number that has been evicted. Numbers arrive in any order, so lower ones may still be present.
    highest_evicted: Option<u64>,
    /// [`DedupTable::evicted_ms`] when this record was created. An earlier one of the same session may have gone with that write.
    evicted_before_ms: Option<u64>,
}

impl Session {
    fn evict(&mut self, index: usize) {
        let evicted = self.writes.remove(index).map(|(number, _)| number);
        self.highest_evicted = self.highest_evicted.max(evicted);
    }
}

impl DedupTable {
    /// Looks up a write by session and request number.
    pub fn get(&self, session: u64, number: u64) -> Option<&RecordedWrite> {
        mutant!(RetryForgotten, return None);
        let writes = &self.sessions.get(&session)?.writes;
        index_of(writes, number).ok().map(|index| &writes[index].1)
    }

    /// True if a write that is not in the table may have been evicted under load while its client can still retry it. Its absence
    /// then does not prove that the first attempt never arrived.
    pub(crate) fn may_have_evicted(&self, monotonic_ms: u64, session: u64, number: u64) -> bool {
        let may_be_retried = |began_ms: Option<u64>| began_ms.is_some_and(|ms| monotonic_ms <= ms + REQUEST_DEADLINE_MS_MAX);
        match self.sessions.get(&session) {
            Some(known) => Some(number) <= known.highest_evicted || may_be_retried(known.evicted_before_ms),
            None => may_be_retried(self.evicted_ms),
        }
    }

    /// Records a write that starts now.
    pub fn insert(&mut self, monotonic_ms: u64, session: u64, number: u64, write: RecordedWrite) {
        let new = || Session { writes: VecDeque::new(), highest_evicted: None, evicted_before_ms: self.evicted_ms };
        let known = self.sessions.entry(session).or_insert_with(new);
        match index_of(&known.writes, number) {
            Ok(index) => known.writes[index].1 = write,
            Err(index) => {
                // Evict before inserting, or the deque would double its capacity.
                let is_full = known.writes.len() >= DEDUP_SESSION_ENTRIES_MAX;
                if is_full {
                    known.evict(0);
                }
                known.writes.insert(index.saturating_sub(usize::from(is_full)), (number, write));
            }
        }

        self.order.push_back(Began { monotonic_ms, write: RetryKey { session, number } });
        while must_evict(&self.order, monotonic_ms) {
            self.evict_oldest();
        }
    }

    /// Stores the result of a write.
    pub fn acknowledge(&mut self, session: u64, number: u64, acknowledged: Acknowledged) {
        if let Some(Session { writes, .. }) = self.sessions.get_mut(&session)
            && let Ok(index) = index_of(writes, number)
        {
            writes[index].1.acknowledged = Some(Arc::new(acknowledged));
        }
    }

    /// Removes an attempt that has certainly had no effect.
    pub(crate) fn forget(&mut self, session: u64, number: u64) {
        if let Some(Session { writes, .. }) = self.sessions.get_mut(&session)
            && let Ok(index) = index_of(writes, number)
        {
            writes.remove(index);
        }
    }

    /// Records which owner coordinates a write: the one to which it was forwarded, or this peer before the write has started.
    pub fn record_forward(&mut self, monotonic_ms: u64, retry: &Retry, to: Attempt) {
        let write = RetryKey { session: retry.session, number: retry.number };
        self.forwarded.insert(write, ForwardedWrite { to, is_pinned: false });
        self.forward_order.push_back(Began { monotonic_ms, write });

        while must_evict(&self.forward_order, monotonic_ms) {
            let Some(oldest) = self.forward_order.pop_front() else { break };
            self.evicted_ms = self.evicted_ms.max(Some(oldest.monotonic_ms));
            self.forwarded.remove(&oldest.write);
        }
    }

    /// Removes a forwarded write that the other owner rejected without applying it.
    pub fn cancel_forward(&mut self, session: u64, number: u64) {
        // A pinned entry stays, because the retry may still take effect at that owner.
        let write = RetryKey { session, number };
        if self.forwarded.get(&write).is_some_and(|forwarded| !forwarded.is_pinned) {
            self.forwarded.remove(&write);
        }
    }

    /// Records that a retry has followed a forwarded write. The retry may take effect there even if the first attempt is rejected.
    pub(crate) fn pin_forward(&mut self, session: u64, number: u64) {
        if let Some(forwarded) = self.forwarded.get_mut(&RetryKey { session, number }) {
            forwarded.is_pinned = true;
        }
    }

    /// Moves a rejected write to another owner. Returns false if that is no longer safe.
    pub(crate) fn redirect_forward(&mut self, session: u64, number: u64, to: Attempt) -> bool {
        let Some(forwarded) = self.forwarded.get_mut(&RetryKey { session, number }) else { return false };
        if forwarded.is_pinned {
            return false;
        }
        forwarded.to = to;
        true
    }

    /// The owner to which a write was forwarded, or this peer if an early retry has claimed it.
    pub fn forwarded_to(&self, session: u64, number: u64) -> Option<Attempt> {
        mutant!(HandedOnForgotten, return None);
        self.forwarded.get(&RetryKey { session, number }).map(|forwarded| forwarded.to)
    }

    fn evict_oldest(&mut self) {
        let Some(Began { monotonic_ms, write: RetryKey { session, number } }) = self.order.pop_front() else { return };
        self.evicted_ms = self.evicted_ms.max(Some(monotonic_ms));

        let Some(known) = self.sessions.get_mut(&session) else { return };
        if let Ok(index) = index_of(&known.writes, number) {
            known.evict(index);
        }
        if known.writes.is_empty() {
            self.sessions.remove(&session);
        }
    }

    /// Approximate memory use (bytes), assuming 50% spare capacity in the queues.
    pub fn bytes(&self) -> usize {
        let per_write = size_of::<(u64, RecordedWrite)>() + size_of::<Began>();
        let per_forward = size_of::<(RetryKey, Attempt)>() + size_of::<Began>();
        (self.order.len() * per_write + self.forward_order.len() * per_forward) * 3 / 2
    }

    /// Number of writes in the table.
    pub fn len(&self) -> usize {
        self.sessions.values().map(|session| session.writes.len()).sum()
    }
}

/// True if a queue is too long, or its oldest write is too old to be retried.
fn must_evict(queue: &VecDeque<Began>, now_ms: u64) -> bool {
    queue.len() > DEDUP_ENTRIES_MAX || queue.front().is_some_and(|oldest| oldest.monotonic_ms.saturating_add(DEDUP_TTL_MS) < now_ms)
}

/// Binary search by request number, with shortcuts for the common cases: a new highest number, and the oldest entry.
fn index_of(writes: &VecDeque<(u64, RecordedWrite)>, number: u64) -> Result<usize, usize> {
    match (writes.front(), writes.back()) {
        (_, Some(newest)) if newest.0 < number => Err(writes.len()),
        (Some(oldest), _) if oldest.0 == number => Ok(0),
        _ => writes.binary_search_by_key(&number, |write| write.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Acks, Attempt};
    use crate::ring::MemberId;
    use crate::vclock::{Actor, Generation};
    use bytes::Bytes;

    fn write(n: u64) -> RecordedWrite {
        let first = Dot { actor: Actor(1), counter: n };
        RecordedWrite { digest: n, first, count: 2, covered: DotSet::new(), until_ms: 0, acknowledged: None }
    }

    fn write_concern(w: usize, strict: bool) -> WriteConcern {
        WriteConcern { w, strict, needs_owners: true }
    }

    #[test]
    fn delete_status_depends_on_deadline_and_write_concern() {
        let mut table = DedupTable::default();
        table.insert(1_000, 7, 1, RecordedWrite { until_ms: 6_000, count: 0, ..write(1) });
        let first_attempt = |table: &DedupTable, now_ms, concern| table.get(7, 1).map(|write| write.first_attempt(now_ms, concern));
        assert_eq!(first_attempt(&table, 5_999, write_concern(2, false)), Some(FirstAttempt::UnderWay));
        assert_eq!(first_attempt(&table, 6_000, write_concern(2, false)), Some(FirstAttempt::Unknown));
        let coordinator = Attempt { member: MemberId(1), generation: Generation(1) };
        let receipt = Receipt {
            coordinator,
            acks: Acks::new(),
            dots: Dots::new(),
            covered: Dots::new(),
            context: Bytes::new(),
            stood_in: Vec::new(),
        };
        table.acknowledge(7, 2, Acknowledged { demand: write_concern(2, false), receipt: receipt.clone() });
        assert_eq!(first_attempt(&table, 5_999, write_concern(2, false)), Some(FirstAttempt::UnderWay), "a different write");
        table.acknowledge(7, 1, Acknowledged { demand: write_concern(2, false), receipt });
        for (now_ms, concern, is_acknowledged) in [
            (5_999, write_concern(2, false), true),
            (9_000, write_concern(2, false), true),
            (9_000, write_concern(1, false), true),
            (9_000, write_concern(3, false), false),
            (9_000, write_concern(2, true), false),
        ] {
            let first_attempt = first_attempt(&table, now_ms, concern);
            assert_eq!(matches!(first_attempt, Some(FirstAttempt::Acknowledged(_))), is_acknowledged, "{concern:?} at {now_ms}");
            assert!(is_acknowledged || first_attempt == Some(FirstAttempt::Unknown));
        }
    }

    #[test]
    fn keeps_only_the_latest_writes_of_a_session() {
        let mut table = DedupTable::default();
        for n in 0..DEDUP_SESSION_ENTRIES_MAX as u64 + 5 {
            table.insert(1_000, 7, n, write(n));
        }
        assert_eq!(table.len(), DEDUP_SESSION_ENTRIES_MAX);
        assert!(table.get(7, 4).is_none() && table.get(7, 5).is_some() && table.get(8, 5).is_none());
        assert_eq!(table.get(7, 5).map(|write| write.dots().len()), Some(2));
    }

    #[test]
    fn old_entries_expire() {
        let mut table = DedupTable::default();
        table.insert(1_000, 7, 1, write(1));
        table.insert(1_001 + DEDUP_TTL_MS, 8, 1, write(2));
        assert!(table.get(7, 1).is_none() && table.get(8, 1).is_some());
        assert_eq!(table.len(), 1);
    }

    #[test]
    fn a_full_table_reports_which_writes_it_may_have_evicted() {
        let mut table = DedupTable::default();
        table.insert(1_000, 7, 1, write(1));
        assert!(!table.may_have_evicted(1_000, 6, 1));
        (0..DEDUP_ENTRIES_MAX as u64).for_each(|n| table.insert(1_500, 8, n, write(n)));
        assert!(table.get(7, 1).is_none() && table.may_have_evicted(2_000, 7, 1));
        assert!(!table.may_have_evicted(2_000, 8, u64::MAX), "newer than writes that are still known");
        assert!(!table.may_have_evicted(2_000 + REQUEST_DEADLINE_MS_MAX, 6, 1));
    }

    #[test]
    fn a_late_low_number_hides_no_eviction() {
        let mut table = DedupTable::default();
        let last = 99 + DEDUP_SESSION_ENTRIES_MAX as u64;
        (100..=last).chain([99]).for_each(|n| table.insert(1_000, 7, n, write(n)));
        assert!(table.get(7, 100).is_none() && table.may_have_evicted(1_000, 7, 100), "by the limit of a session");
        assert!(!table.may_have_evicted(1_000, 7, last + 1));

        let mut table = DedupTable::default();
        [(5, 100), (6, 100), (6, 99)].into_iter().for_each(|(session, n)| table.insert(1_000, session, n, write(n)));
        (1..DEDUP_ENTRIES_MAX as u64).for_each(|n| table.insert(1_000, 8, n, write(n)));
        assert!(table.get(6, 99).is_some() && table.may_have_evicted(1_000, 6, 100), "by the limit of the table");

        table.insert(1_000, 5, 99, write(99));
        assert!(table.get(5, 100).is_none() && table.may_have_evicted(1_000, 5, 100), "with its whole session");
    }

    #[test]
    fn request_numbers_may_arrive_out_of_order() {
        let mut table = DedupTable::default();
        [5, 1, 3, 1].into_iter().for_each(|n| table.insert(0, 7, n, write(n)));
        assert!([1, 3, 5].into_iter().all(|n| table.get(7, n) == Some(&write(n))));
        let last = DEDUP_SESSION_ENTRIES_MAX as u64 + 5;
        (6..=last).chain([4]).for_each(|n| table.insert(0, 7, n, write(n)));
        assert!(
            (7..=last).chain([4]).all(|n| table.get(7, n) == Some(&write(n))),
            "a new write is recorded regardless of its number"
        );
        assert!([1, 3, 5].into_iter().all(|n| table.get(7, n).is_none()));
    }
}
