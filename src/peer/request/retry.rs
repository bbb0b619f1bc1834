//! Retried writes: a coordinator recognizes them in its dedup table and never issues new dots for them.

use super::Requests;
use super::operation::{Machine, PendingWrite, send_reply};
use super::prepare::{as_view, clock_for};
use crate::broken::unless_mutant;
use crate::coordinator::{Draft, FirstAttempt, Plan, ReceiptContext, RecordedWrite};
use crate::message::plain_write::WriteDigest;
use crate::message::{DotFilter, DotReport, Failure, FailureKind, Lsn, OperationId, Reply, Retry};
use crate::peer::Now;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::storage::DedupEntry;
use crate::vclock::{Dot, DotSet, Entry, SignedContext, pack};
use std::sync::Arc;

/// Identifies a write across its attempts.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) struct WriteId {
    pub session: u64,
    pub number: u64,
    /// A hash of the request, which detects a number being reused for a different write.
    pub digest: u64,
    /// The weaker hash that the log has.
    logged_digest: u64,
}

impl WriteId {
    pub fn new(retry: Retry, digest: WriteDigest) -> WriteId {
        WriteId { session: retry.session, number: retry.number, digest: digest.exact, logged_digest: digest.logged }
    }

    fn is_retry_of(self, first: &RecordedWrite) -> bool {
        let is_from_log = first.until_ms == 0;
        first.digest == if is_from_log { self.logged_digest } else { self.digest }
    }
}

impl Requests {
    /// Looks up a write in the dedup table. Fails if its sequence number was reused or the first attempt's entry may be lost.
    pub(super) fn dedup_lookup(
        &self,
        cx: &Cx<'_>,
        replica: &Replica,
        retry: Retry,
        id: WriteId,
    ) -> Result<Option<Box<RecordedWrite>>, Failure> {
        let first_attempt = self.dedup.get(retry.session, retry.number);
        if first_attempt.is_some_and(|first| !id.is_retry_of(first)) {
            let message = format!(
                "write number {} of this session was already used for a different request: give each write a unique number",
                retry.number
            );
            return Err(Failure::new(FailureKind::BadRequest, message));
        }

        let generation = replica.store().generation();
        if first_attempt.is_none()
            && retry.first.is_some_and(|first| first.member == cx.cluster.me() && first.generation != generation)
        {
            let message = format!(
                "{} has restarted since the first attempt and has no record of it: read the key to see whether it took effect",
                cx.cluster.config().name
            );
            return Err(Failure::new(FailureKind::Unknown, message));
        }

        let is_retry_here = retry.first.is_some_and(|first| first.member == cx.cluster.me());
        if first_attempt.is_none() && is_retry_here && self.dedup.may_have_evicted(cx.now.monotonic_ms, retry.session, retry.number)
        {
            let message = format!(
                "{} has handled too many writes since the first attempt to recognize it: read the key to see whether it took \
                 effect",
                cx.cluster.config().name
            );
            return Err(Failure::new(FailureKind::Unknown, message));
        }
        Ok(first_attempt.cloned().map(Box::new))
    }

    /// Adds a first attempt, whose dots start at `first`, to the dedup table. Returns the entry to log with the write.
    pub(super) fn record_attempt(&mut self, now: Now, id: WriteId, plan: &Plan, first: Dot, deadline_ms: u64) -> DedupEntry {
        let WriteId { session, number, digest, logged_digest } = id;
        let count = plan.dots.len() as u32;
        let superseded = plan.covered.iter().copied().collect();
        let entry = DedupEntry { session, number, digest: logged_digest, wall_ms: now.wall_ms, first, count, covered: superseded };
        // Use the monotonic clock, so that a wall clock jump cannot evict a write that may still be retried.
        self.dedup.insert(now.monotonic_ms, session, number, RecordedWrite { digest, ..recorded_write(&entry, deadline_ms) });
        entry
    }

    /// Gives a retried delete without a context the result of its first attempt, once that has ended. `FirstAttempt` explains why
    /// nothing is replicated.
    pub(super) fn reply_to_retried_delete(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        let Some(Machine::PendingWrite(pending)) = self.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let entry = pending.id.and_then(|id| self.dedup.get(id.session, id.number));
        match entry.map_or(FirstAttempt::Unknown, |first| first.first_attempt(cx.now.monotonic_ms, pending.concern)) {
            // `check` polls again.
            FirstAttempt::UnderWay => {}
            FirstAttempt::Acknowledged(acknowledged) => {
                let Some(operation) = self.operations.remove(&id) else { return };
                send_reply(cx, operation.to, Reply::Written(acknowledged.receipt.clone()), Lsn(0));
            }
            FirstAttempt::Unknown => {
                let message = format!(
                    "{} started this delete earlier and has no record of its acknowledgement. It may or may not have taken \
                     effect: read the key to check, or delete it again with a new write number",
                    cx.cluster.config().name
                );
                self.fail(cx, replica, id, Failure::new(FailureKind::Unknown, message));
            }
        }
    }
}

/// Plans a retry: it replicates the key's current state, which holds the first attempt's versions or their successors.
pub(super) fn plan_retry(
    cx: &Cx<'_>,
    replica: &Replica,
    pending: &PendingWrite,
    entry: &Entry,
    first_attempt: &RecordedWrite,
) -> Result<Plan, Failure> {
    let partition = pending.partition;
    let key = pending.key.clone();
    if !cx.cluster.is_holder(partition) && !still_holds(entry, first_attempt, pending.signed.as_deref()) {
        let message =
            "this peer accepted the write as a fallback node and has since delivered it to the owners: read the key to check"
                .to_string();
        return Err(Failure::new(FailureKind::Unknown, message));
    }

    let key_id = (partition, key);
    let live: DotSet = entry.dots().collect();
    let is_lost = |dot: Dot| !live.contains(dot) && replica.losses().may_have_lost(&key_id, dot);
    let has_lost_dot = unless_mutant!(LossesForgotten, first_attempt.dots().into_iter().any(is_lost), false);
    if has_lost_dot {
        // The version is missing without having been superseded.
        let message = format!(
            "{} started this write earlier and has since lost its copy of the key. It may or may not have taken effect: read \
             the key to check, or write again with a new write number",
            cx.cluster.config().name
        );
        return Err(Failure::new(FailureKind::Unknown, message));
    }

    let (_, key) = key_id;
    let clock = clock_for(cx.cluster, replica, partition);
    let is_unseen = |dot: Dot| !live.contains(dot) && !entry.context().contains(dot) && !clock.contains(dot);
    if first_attempt.dots().into_iter().any(is_unseen) || entry.dots().any(|dot| first_attempt.covered.contains(dot)) {
        // The local state predates the write, so replicating it would not include the write.
        let message = format!(
            "{} has not applied the first attempt yet, which is waiting for disk I/O: read the key to see whether it took \
             effect",
            cx.cluster.config().name
        );
        return Err(Failure::new(FailureKind::Unknown, message));
    }

    // Replicas must not report versions newer than the first attempt for superseding: they may have been acknowledged since.
    let written = entry.live().iter().find(|version| version.dot == first_attempt.first);
    let before = written.map(|version| version.time);
    let is_array_edit = written.zip(pending.intent.target()).is_some_and(|(version, path)| version.is_array_above(path));
    let scope = if pending.signed.is_none() && !is_array_edit {
        pending.intent.draft(as_view(cx, replica, entry, partition), None).ok().and_then(Draft::scope)
    } else {
        None
    };
    let naming = scope.zip(before).map_or(DotReport::Nothing, |(scope, before)| {
        DotReport::Of(Arc::new(DotFilter { scope, dots: first_attempt.dots(), before }))
    });

    let mut entry = entry.clone();
    entry.fill(clock);

    // Return the context that the first attempt would have, including the client's own (a retry carries the same one). An
    // increment does not require this replica to have the versions the client has seen, so the session must keep requiring
    // them.
    let mut context = first_attempt.covered.clone();
    if let Some(deadline) = written.and_then(|version| version.deadline()) {
        context.extend(entry.live().iter().filter(|version| version.time < deadline.time).map(|version| version.dot));
    }
    let mut remaining = DotSet::new();
    if let Some(signed) = &pending.signed {
        context.union_with(&signed.context);
        context.union_with(&signed.live);
        remaining = signed.live.clone();
        remaining.subtract(&first_attempt.covered);
    }

    Ok(Plan {
        key,
        entry: pack(&entry),
        report: naming,
        dots: first_attempt.dots(),
        covered: first_attempt.covered.dots().collect(),
        shown: Some(Box::new(ReceiptContext { context, left: remaining })),
    })
}

/// True if a fallback node's hint still has every dot that the first attempt created or superseded. An owner keeps them
/// permanently, a fallback node only until delivery. Replicating less would acknowledge a write that the replicas do not hold.
fn still_holds(entry: &Entry, first_attempt: &RecordedWrite, signed: Option<&SignedContext>) -> bool {
    let mut needed: DotSet = first_attempt.dots().into_iter().collect();
    needed.union_with(&first_attempt.covered);
    if let Some(signed) = signed {
        needed.union_with(&signed.context);
        needed.union_with(&signed.live);
    }

    needed.subtract(entry.context());
    needed.subtract(&entry.dots().collect());
    needed.is_empty()
}

/// Converts a persisted dedup entry to its in-memory form. `until_ms` is the first attempt's deadline, or 0 if it ran in an earlier
/// generation.
pub(in crate::peer) fn recorded_write(entry: &DedupEntry, until_ms: u64) -> RecordedWrite {
    let DedupEntry { digest, first, count, .. } = *entry;
    RecordedWrite { digest, first, count, covered: entry.covered.clone(), until_ms, acknowledged: None }
}
