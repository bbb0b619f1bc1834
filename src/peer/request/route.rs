//! Chooses the coordinator of a plain request: this peer, unless it does not own the key, lacks space or has a wrong clock.
//! Otherwise it is the nearest owner that is reachable, and neither impaired nor slow.

use super::Requests;
use super::admit::{too_few_replicas, unconfirmed};
use super::operation::ReplyTo;
use crate::broken::mutant;
use crate::limits::RETRY_AFTER_MS;
use crate::message::{Attempt, Change, Failure, FailureKind, PlainWrite, Quorum, Retry};
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::{Criterion, Purpose};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;

/// Where a request is coordinated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Assignment {
    Here,
    Forward(MemberId),
}

/// A request that has arrived at this peer and has no coordinator yet.
#[derive(Clone, Copy)]
pub(super) struct Arrival<'a> {
    to: ReplyTo,
    partition: PartitionId,
    purpose: Purpose,
    /// `None` for a read.
    write: Option<&'a PlainWrite>,
}

impl<'a> Arrival<'a> {
    #[inline]
    pub fn of_read(cluster: &Cluster, to: ReplyTo, partition: PartitionId, r: Quorum) -> Arrival<'a> {
        Arrival { to, partition, purpose: Purpose::of(cluster, partition, r, false), write: None }
    }

    #[inline]
    pub fn of_write(cluster: &Cluster, to: ReplyTo, partition: PartitionId, write: &'a PlainWrite) -> Arrival<'a> {
        // A change of expiry reads a majority, whatever its W.
        let quorum = if matches!(write.change, Change::Expire) { Quorum::Default } else { write.w };
        Arrival { to, partition, purpose: Purpose::of(cluster, partition, quorum, true), write: Some(write) }
    }

    /// True if another peer has chosen this one. Passing the request on could then send it in a circle.
    fn was_forwarded(&self) -> bool {
        matches!(self.to, ReplyTo::Peer(..))
    }

    /// The write's identity across its attempts. First attempts have one too, if their client may retry them.
    fn retry(&self) -> Option<Retry> {
        self.write?.retry
    }

    /// For a retry, the peer to which its sender says that the first attempt went.
    fn named_attempt(&self) -> Option<Attempt> {
        self.retry()?.first
    }
}

impl Requests {
    /// Decides which peer coordinates a request. Fails if none may.
    #[inline]
    pub(super) fn choose_coordinator(&self, cx: &Cx<'_>, replica: &Replica, arrival: Arrival<'_>) -> Result<Assignment, Failure> {
        let cluster = cx.cluster;

        // Only the coordinator of the first attempt can deduplicate a retry.
        let first = arrival.retry().and_then(|retry| self.first_coordinator(cluster, replica, &retry));
        if let Some(first) = first
            && must_follow(cluster, arrival, first)
        {
            return follow_first_attempt(cluster, arrival, first.member);
        }

        let assignment = if !cluster.is_confirmed() {
            // This peer's quorums may be those of an outdated ring.
            assign_while_unconfirmed(cx, arrival)?
        } else if self.has_started(arrival) {
            // No other coordinator could deduplicate the write. This also applies to a first attempt that arrives after its retry.
            Assignment::Here
        } else if acts_as_owner(cluster, arrival) {
            self.assign_at_owner(cx, replica, arrival)?
        } else {
            assign_at_non_owner(cx, replica, arrival)?
        };

        // This peer was rebuilt or is no longer an owner since the first attempt, and any other would apply the write again.
        // The same holds for a first attempt whose retry waits here.
        let recorded = || arrival.retry().and_then(|retry| self.dedup.forwarded_to(retry.session, retry.number));
        if assignment != Assignment::Here && first.or_else(recorded).is_some_and(|first| first.member == cluster.me()) {
            return Err(cannot_coordinate_retry(cluster));
        }
        Ok(assignment)
    }

    /// Makes this peer the only coordinator of a write whose retry has overtaken its first attempt. The retry may wait for a read
    /// before it enters the dedup table.
    #[inline]
    pub(super) fn claim_early_retry(&mut self, cx: &Cx<'_>, retry: &Retry) {
        if let Some(first) = retry.first.filter(|first| first.member == cx.cluster.me()) {
            self.dedup.record_forward(cx.now.monotonic_ms, retry, first);
        }
    }

    /// True if this peer has already started the write, as an owner or a fallback node.
    #[inline]
    fn has_started(&self, arrival: Arrival<'_>) -> bool {
        arrival.retry().is_some_and(|retry| self.dedup.get(retry.session, retry.number).is_some())
    }

    /// An owner coordinates a request itself, unless it has a wrong clock or lacks memory or disk space.
    #[inline]
    fn assign_at_owner(&self, cx: &Cx<'_>, replica: &Replica, arrival: Arrival<'_>) -> Result<Assignment, Failure> {
        let Arrival { partition, write, .. } = arrival;
        // Two full owners would pass a write back and forth, and a retry must stay where its first attempt went.
        let may_forward = !arrival.was_forwarded() && arrival.named_attempt().is_none();

        let lacks_memory = write.is_some_and(|write| self.others_have_more_memory(replica.store(), partition, write));
        if (cx.cluster.has_wrong_clock() || lacks_memory)
            && may_forward
            && let Some(other) = fitter_owner(cx, arrival, lacks_memory)
        {
            return Ok(Assignment::Forward(other));
        }
        if lacks_memory && replica.store().must_catch_up(partition) {
            return Err(is_behind(cx.cluster));
        }

        let lacks_disk = write.is_some_and(|write| !replica.has_disk_space(!matches!(write.change, Change::Delete { .. })));
        if !lacks_disk {
            return Ok(Assignment::Here);
        }
        if may_forward && let Some(other) = other_owner(cx, partition, Purpose::Write) {
            return Ok(Assignment::Forward(other));
        }
        Err(disk_is_full(cx.cluster))
    }

    /// True if this peer has no memory for a write, probably because it has missed others. It then holds their contexts, or the
    /// keys of a cache that the other owners have evicted.
    #[inline]
    fn others_have_more_memory(&self, store: &Store, partition: PartitionId, write: &PlainWrite) -> bool {
        if !store.is_short_of_memory() {
            return false;
        }

        let may_be_stale = store.has_costly_contexts() || !self.eviction_policy.prefixes.is_empty();
        store.must_catch_up(partition) || (may_be_stale && !store.may_contain(partition, &write.key))
    }

    /// The coordinator of a write's first attempt, if the retry names the peer it was sent to. That peer may have forwarded it,
    /// possibly to this one.
    pub(super) fn first_coordinator(&self, cluster: &Cluster, replica: &Replica, retry: &Retry) -> Option<Attempt> {
        let first = retry.first?;
        if self.dedup.get(retry.session, retry.number).is_some() {
            return Some(Attempt { member: cluster.me(), generation: replica.store().generation() });
        }
        match self.dedup.forwarded_to(retry.session, retry.number) {
            Some(to) if first.member == cluster.me() && first.generation == replica.store().generation() => Some(to),
            _ => Some(first),
        }
    }
}

/// True if a retry belongs to another peer. A forwarded one is passed on only if this peer knows better than its sender.
fn must_follow(cluster: &Cluster, arrival: Arrival<'_>, first: Attempt) -> bool {
    mutant!(RetryElsewhere, return false);
    first.member != cluster.me() && (!arrival.was_forwarded() || arrival.named_attempt() != Some(first))
}

/// Sends a retry to the coordinator of its first attempt. If that cannot take it, the write's outcome is unknown.
fn follow_first_attempt(cluster: &Cluster, arrival: Arrival<'_>, first: MemberId) -> Result<Assignment, Failure> {
    // The original coordinator would not have forwarded the retry if it still had the dedup entry.
    if matches!(arrival.to, ReplyTo::Peer(from, _) if from == first) {
        let name = cluster.name_of(first);
        let message = format!("{name} no longer has a record of the first attempt: read the key to see whether it took effect");
        return Err(Failure::new(FailureKind::Unknown, message));
    }
    if !cluster.is_live(first) {
        let message = format!(
            "{}, which received the first attempt, is unreachable: read the key to see whether the write took effect",
            cluster.name_of(first)
        );
        return Err(Failure::new(FailureKind::Unknown, message));
    }
    Ok(Assignment::Forward(first))
}

/// A rebuilt peer coordinates nothing until enough members have confirmed its ring.
fn assign_while_unconfirmed(cx: &Cx<'_>, arrival: Arrival<'_>) -> Result<Assignment, Failure> {
    if !arrival.was_forwarded()
        && let Some(other) = other_owner(cx, arrival.partition, arrival.purpose)
    {
        return Ok(Assignment::Forward(other));
    }
    Err(unconfirmed(cx.cluster))
}

/// True if this peer owns the key, or does so for a sender on the other side of the switch from one layout to the next.
#[inline]
fn acts_as_owner(cluster: &Cluster, arrival: Arrival<'_>) -> bool {
    cluster.is_owner(arrival.partition) || (arrival.was_forwarded() && cluster.is_writer(arrival.partition))
}

/// The best owner other than this peer.
fn other_owner(cx: &Cx<'_>, partition: PartitionId, purpose: Purpose) -> Option<MemberId> {
    cx.health().best_owner(partition, purpose, |owner| owner != cx.cluster.me())
}

/// An owner that is a better coordinator than this one, which lacks memory or else has a wrong clock.
fn fitter_owner(cx: &Cx<'_>, arrival: Arrival<'_>, lacks_memory: bool) -> Option<MemberId> {
    let Arrival { partition, purpose, write, .. } = arrival;
    // Without memory the write would certainly fail here, so even an owner that is slow just now is better.
    if lacks_memory {
        return other_owner(cx, partition, purpose);
    }

    // A read by a wrong clock may miss a live key, so it goes even to an owner whose disk or links are impaired.
    let criterion = if write.is_some() { Criterion::CanCoordinate(partition) } else { Criterion::Responsive };
    cx.health().best_owner(partition, purpose, |owner| owner != cx.cluster.me() && cx.health().meets(owner, criterion))
}

/// Any other peer forwards a request to the best owner. If none is reachable, fallback nodes serve it (Dynamo, §4.6).
fn assign_at_non_owner(cx: &Cx<'_>, replica: &Replica, arrival: Arrival<'_>) -> Result<Assignment, Failure> {
    let Arrival { partition, purpose, write, .. } = arrival;
    match (cx.health().best_owner(partition, purpose, |_| true), write) {
        // Any peer can coordinate a read from fallback nodes.
        (None, None) => Ok(Assignment::Here),
        (None, Some(write)) if !write.strict => assign_at_fallback(cx.cluster, replica, arrival),
        _ if arrival.was_forwarded() => Err(is_no_owner(cx.cluster, partition)),
        (Some(owner), _) => Ok(Assignment::Forward(owner)),
        (None, Some(_)) => Err(too_few_replicas(cx.cluster, 0, 1, "owner", cx.cluster.owners_of(partition))),
    }
}

/// Selects a write's coordinator when no owner is reachable: the first fallback node, which reads also query.
fn assign_at_fallback(cluster: &Cluster, replica: &Replica, arrival: Arrival<'_>) -> Result<Assignment, Failure> {
    if arrival.named_attempt().is_some() {
        let message = format!(
            "{} has no record of the first attempt, and no owner of the key is reachable: read the key later to see whether it \
             took effect",
            cluster.config().name
        );
        return Err(Failure::new(FailureKind::Unknown, message));
    }
    match cluster.live_fallbacks(arrival.partition).next() {
        Some(first) if first != cluster.me() && !arrival.was_forwarded() => Ok(Assignment::Forward(first)),
        _ if replica.store().is_full() => Err(disk_is_full(cluster)),
        _ => Ok(Assignment::Here),
    }
}

#[cold]
fn cannot_coordinate_retry(cluster: &Cluster) -> Failure {
    let message = format!(
        "{} received the first attempt and cannot coordinate the retry: read the key to see whether the write took effect",
        cluster.config().name
    );
    Failure::new(FailureKind::Unknown, message)
}

#[cold]
fn is_no_owner(cluster: &Cluster, partition: PartitionId) -> Failure {
    let name = &cluster.config().name;
    let message = format!("{name} does not own partition {}: the peers disagree about the ring; try again", partition.0);
    Failure::new(FailureKind::Unavailable, message)
}

fn is_behind(cluster: &Cluster) -> Failure {
    let name = &cluster.config().name;
    let message = format!("{name} has missed writes, and has no memory left to catch up: try again, or give it a larger --memory");
    Failure::new(FailureKind::OutOfMemory, message).retry_after(RETRY_AFTER_MS)
}

fn disk_is_full(cluster: &Cluster) -> Failure {
    let message = format!(
        "the disk of {} is full: writes are rejected until space is freed; reads still work, and so do deletes while they fit",
        cluster.config().name
    );
    Failure::new(FailureKind::Storage, message)
}
