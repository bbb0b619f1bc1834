//! Retried writes: a coordinator recognizes them in its dedup table and never issues new dots for them.

use super::Requests;
use super::admit::Rejection;
use super::operation::{Machine, PendingWrite, send_reply};
use super::prepare::{as_view, clock_for};
use crate::broken::mutant;
use crate::coordinator::{Draft, FirstTry, Plan, Remembered, Shown};
use crate::message::{FailureKind, Naming, OperationId, Position, Reply, Retry, Uncovered};
use crate::peer::Now;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::storage::RetryNote;
use crate::vclock::{Dot, Entry, Sealed, Seen, pack};
use std::sync::Arc;

/// Identifies a write across its attempts.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) struct WriteId {
    pub session: u64,
    pub number: u64,
    /// A hash of the request, which detects a number being reused for a different write.
    pub digest: u64,
}

impl Requests {
    /// Looks up a write in the dedup table. Fails if its sequence number was reused or the first attempt's entry may be lost.
    pub(super) fn dedup_lookup(
        &self,
        cx: &Cx<'_>,
        replica: &Replica,
        retry: Retry,
        digest: u64,
    ) -> Result<Option<Box<Remembered>>, Rejection> {
        let again = self.retries.get(retry.session, retry.number);
        match again {
            Some(first) if first.digest != digest => {
                let message = format!(
                    "write number {} of this session was already used for a different request: give each write a unique number",
                    retry.number
                );
                return Err(Rejection(FailureKind::BadRequest, message, 0));
            }
            _ => {}
        }
        let start = replica.store().start();
        if again.is_none() && retry.first.is_some_and(|first| first.member == cx.cluster.me() && first.start != start) {
            let message = format!(
                "{} has restarted since the first attempt and has no record of it: read the key to see whether it took effect",
                cx.cluster.config().name
            );
            return Err(Rejection(FailureKind::Unknown, message, 0));
        }
        let is_retry_here = retry.first.is_some_and(|first| first.member == cx.cluster.me());
        if again.is_none() && is_retry_here && self.retries.may_have_evicted(cx.now.monotonic_ms, retry.session, retry.number) {
            let message = format!(
                "{} has handled too many writes since the first attempt to recognize it: read the key to see whether it took effect",
                cx.cluster.config().name
            );
            return Err(Rejection(FailureKind::Unknown, message, 0));
        }
        Ok(again.cloned().map(Box::new))
    }

    /// Adds a first attempt, whose dots start at `first`, to the dedup table. Returns the entry to log with the write.
    pub(super) fn record_attempt(&mut self, now: Now, id: WriteId, plan: &Plan, first: Dot, deadline_ms: u64) -> RetryNote {
        let WriteId { session, number, digest } = id;
        let (count, covered) = (plan.dots.len() as u32, plan.covered.iter().copied().collect());
        let entry = RetryNote { session, number, digest, wall_ms: now.wall_ms, first, count, covered };
        // Use the monotonic clock, so that a wall clock jump cannot evict a write that may still be retried.
        self.retries.insert(now.monotonic_ms, session, number, remembered(&entry, deadline_ms));
        entry
    }

    /// Gives a retried delete without a context the result of its first attempt, once that has ended. `FirstTry` explains why
    /// nothing is replicated.
    pub(super) fn reply_to_retried_delete(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        let Some(Machine::PendingWrite(pending)) = self.operations.get(&id).map(|operation| &operation.machine) else {
            return;
        };
        let remembered = pending.id.and_then(|id| self.retries.get(id.session, id.number));
        match remembered.map_or(FirstTry::Unknown, |first| first.first_try(cx.now.monotonic_ms, pending.demand)) {
            // `check` polls again.
            FirstTry::UnderWay => {}
            FirstTry::Acknowledged(acknowledged) => {
                let Some(operation) = self.operations.remove(&id) else { return };
                send_reply(cx, operation.to, Reply::Written(acknowledged.receipt.clone()), Position(0));
            }
            FirstTry::Unknown => {
                let message = format!(
                    "{} started this delete earlier and has no record of its acknowledgement. It may or may not have taken \
                     effect: read the key to check, or delete it again with a new write number",
                    cx.cluster.config().name
                );
                self.fail(cx, replica, id, FailureKind::Unknown, message, 0);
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
    again: &Remembered,
) -> Result<Plan, Rejection> {
    let (partition, key) = (pending.partition, pending.key.clone());
    if !cx.cluster.is_owner(partition) && !still_holds(entry, again, pending.sealed.as_deref()) {
        let message =
            "this peer accepted the write as a fallback node and has since delivered it to the owners: read the key to check"
                .to_string();
        return Err(Rejection(FailureKind::Unknown, message, 0));
    }
    let place = (partition, key);
    let is_lost = |dot: Dot| !entry.is_live(dot) && replica.losses().may_hold(&place, dot);
    let mut has_lost_dot = again.dots().into_iter().any(is_lost);
    mutant!(LossesForgotten, has_lost_dot = false);
    if has_lost_dot {
        // The version is missing without having been superseded.
        let message = format!(
            "{} started this write earlier and has since lost its copy of the key. It may or may not have taken effect: read \
             the key to check, or write again with a new write number",
            cx.cluster.config().name
        );
        return Err(Rejection(FailureKind::Unknown, message, 0));
    }
    let (_, key) = place;
    let clock = clock_for(cx.cluster, replica, partition);
    let is_unseen = |dot: Dot| !entry.has_seen(dot) && !clock.contains(dot);
    if again.dots().into_iter().any(is_unseen) || entry.dots().any(|dot| again.covered.contains(dot)) {
        // The local state predates the write, so replicating it would not include the write.
        let message = format!(
            "{} has not applied the first attempt yet, which is waiting for disk I/O: read the key to see whether it took \
             effect",
            cx.cluster.config().name
        );
        return Err(Rejection(FailureKind::Unknown, message, 0));
    }
    // Replicas must not report versions newer than the first attempt for superseding: they may have been acknowledged since.
    let written = entry.versions().iter().find(|version| version.dot == again.first);
    let before = written.map(|version| version.time);
    let is_array_edit = written.zip(pending.intent.target()).is_some_and(|(version, path)| version.is_array_above(path));
    let scope = match pending.sealed.is_none() && !is_array_edit {
        true => pending.intent.draw_up(as_view(cx, replica, entry, partition), None).ok().and_then(Draft::scope),
        false => None,
    };
    let naming = scope
        .zip(before)
        .map_or(Naming::Nothing, |(scope, before)| Naming::Of(Arc::new(Uncovered { scope, dots: again.dots(), before })));
    let mut entry = entry.clone();
    entry.fill(clock);
    // Return the context that the first attempt would have, including the client's own (a retry carries the same one). An
    // increment does not require this replica to have the versions the client has seen, so the session must keep requiring
    // them.
    let (mut context, mut left) = (again.covered.clone(), Seen::new());
    if let Some(sealed) = &pending.sealed {
        context.union_with(&sealed.context);
        context.union_with(&sealed.live);
        left = sealed.live.clone();
        left.subtract(&again.covered);
    }
    Ok(Plan {
        key,
        entry: pack(&entry),
        naming,
        dots: again.dots(),
        covered: again.covered.dots().collect(),
        shown: Some(Box::new(Shown { context, left })),
    })
}

/// True if a fallback node's hint still has every dot that the first attempt created or superseded. An owner keeps them
/// permanently, a fallback node only until delivery. Replicating less would acknowledge a write that the replicas do not hold.
fn still_holds(entry: &Entry, again: &Remembered, sealed: Option<&Sealed>) -> bool {
    let mut needed: Seen = again.dots().into_iter().collect();
    needed.union_with(&again.covered);
    if let Some(sealed) = sealed {
        needed.union_with(&sealed.context);
        needed.union_with(&sealed.live);
    }
    needed.subtract(entry.context());
    needed.subtract(&entry.dots().collect());
    needed.is_empty()
}

/// Converts a persisted dedup entry to its in-memory form. `until_ms` is the first attempt's deadline, or 0 if it ran in an earlier
/// generation.
pub(in crate::peer) fn remembered(note: &RetryNote, until_ms: u64) -> Remembered {
    let RetryNote { digest, first, count, .. } = *note;
    Remembered { digest, first, count, covered: note.covered.clone(), until_ms, acknowledged: None }
}
