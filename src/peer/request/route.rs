//! Chooses the coordinator of a plain request: this peer, unless it does not own the key, lacks space or has a wrong clock.
//! Otherwise it is the nearest owner that is reachable, and neither impaired nor slow.

use super::Requests;
use super::admit::{too_few_replicas, unconfirmed};
use super::operation::ReplyTo;
use crate::broken::mutant;
use crate::limits::RETRY_AFTER_MS;
use crate::message::{Attempt, Change, FailureKind, PlainWrite, RequestError, Retry};
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::{Criterion, Purpose};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;

impl Requests {
    /// The member to forward a request to, or `None` to coordinate it here. A retry goes to the coordinator of its first attempt.
    pub(super) fn forward_to(
        &self,
        cx: &Cx<'_>,
        replica: &Replica,
        to: ReplyTo,
        partition: PartitionId,
        purpose: Purpose,
        write: Option<&PlainWrite>,
    ) -> Result<Option<MemberId>, RequestError> {
        let Some(target) = self.choose_coordinator(cx, replica, to, partition, purpose, write)? else { return Ok(None) };

        let first = write.and_then(|write| self.first_coordinator(cx.cluster, replica, &write.retry?));
        if first.is_some_and(|first| first.member == cx.cluster.me()) {
            // This peer was rebuilt or is no longer an owner, and any other coordinator would apply the write again.
            let message = format!(
                "{} received the first attempt and cannot coordinate the retry: read the key to see whether the write took effect",
                cx.cluster.config().name
            );
            return Err(RequestError::new(FailureKind::Unknown, message));
        }
        Ok(Some(target))
    }

    #[inline]
    fn choose_coordinator(
        &self,
        cx: &Cx<'_>,
        replica: &Replica,
        to: ReplyTo,
        partition: PartitionId,
        purpose: Purpose,
        write: Option<&PlainWrite>,
    ) -> Result<Option<MemberId>, RequestError> {
        let retry = write.and_then(|write| write.retry);
        let strict = write.is_some_and(|write| write.strict);
        let is_write = write.is_some();
        let was_forwarded = matches!(to, ReplyTo::Peer(..));

        // Only the coordinator of the first attempt can deduplicate a retry.
        let mut first = retry.and_then(|retry| self.first_coordinator(cx.cluster, replica, &retry));
        mutant!(RetryElsewhere, first = None);
        if let Some(first) = first
            && first.member != cx.cluster.me()
            && (!was_forwarded || retry.and_then(|retry| retry.first) != Some(first))
        {
            if matches!(to, ReplyTo::Peer(from, _) if from == first.member) {
                // The original coordinator would not have forwarded the retry if it still had the dedup entry.
                let message = format!(
                    "{} no longer has a record of the first attempt: read the key to see whether it took effect",
                    cx.cluster.name_of(first.member)
                );
                return Err(RequestError::new(FailureKind::Unknown, message));
            }
            if cx.cluster.is_live(first.member) {
                return Ok(Some(first.member));
            }
            let message = format!(
                "{}, which received the first attempt, is unreachable: read the key to see whether the write took effect",
                cx.cluster.name_of(first.member)
            );
            return Err(RequestError::new(FailureKind::Unknown, message));
        }

        if !cx.cluster.is_confirmed() {
            // This peer's quorums may be those of an outdated ring.
            if !was_forwarded && let Some(other) = cx.health().best_owner(partition, purpose, |owner| owner != cx.cluster.me()) {
                return Ok(Some(other));
            }
            return Err(unconfirmed(cx.cluster));
        }

        if retry.is_some_and(|retry| self.dedup.get(retry.session, retry.number).is_some()) {
            // This peer has already started the write, as an owner or a fallback node, and no other coordinator could deduplicate
            // it. This also applies to a first attempt that arrives after its retry.
            return Ok(None);
        }

        // The forwarding peer may be on the other side of the switch from one layout to the next.
        if cx.cluster.is_owner(partition) || (was_forwarded && cx.cluster.is_writer(partition)) {
            let was_tried = retry.is_some_and(|retry| retry.first.is_some());
            let lacks_memory = write.is_some_and(|write| self.others_have_more_memory(replica.store(), partition, write));
            if (cx.cluster.has_wrong_clock() || lacks_memory) && !was_forwarded && !was_tried {
                // A read by a wrong clock may miss a live key, so it goes even to an owner whose disk or links are impaired.
                let criterion = if is_write { Criterion::CanCoordinate(partition) } else { Criterion::Responsive };
                // Without memory the write would certainly fail here, so even an owner that is slow just now is better.
                let may_succeed = |owner| lacks_memory || cx.health().meets(owner, criterion);
                let is_better = |owner| owner != cx.cluster.me() && may_succeed(owner);
                if let Some(other) = cx.health().best_owner(partition, purpose, is_better) {
                    return Ok(Some(other));
                }
            }
            if lacks_memory && replica.store().must_catch_up(partition) {
                return Err(is_behind(cx.cluster));
            }
            if write.is_none_or(|write| replica.has_disk_space(!matches!(write.change, Change::Delete { .. }))) {
                return Ok(None);
            }
            return self.other_coordinator(cx, partition, was_forwarded || was_tried);
        }

        let live = cx.health().best_owner(partition, purpose, |_| true);
        if is_write && !strict && live.is_none() {
            return fallback_coordinator(cx.cluster, replica, partition, retry, was_forwarded);
        }
        if was_forwarded && (is_write || live.is_some()) {
            let message = format!(
                "{} does not own partition {}: the peers disagree about the ring; try again",
                cx.cluster.config().name,
                partition.0
            );
            return Err(RequestError::new(FailureKind::Unavailable, message));
        }
        match live {
            Some(owner) => Ok(Some(owner)),
            // Any peer can coordinate a read from fallback nodes.
            None if !is_write => Ok(None),
            None => Err(too_few_replicas(cx.cluster, 0, 1, "owner", cx.cluster.owners_of(partition))),
        }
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
            return Some(Attempt { member: cluster.me(), start: replica.store().generation() });
        }
        match self.dedup.forwarded_to(retry.session, retry.number) {
            Some(to) if first.member == cluster.me() && first.start == replica.store().generation() => Some(to),
            _ => Some(first),
        }
    }

    /// Selects another owner to coordinate a write because the local disk is full.
    fn other_coordinator(
        &self,
        cx: &Cx<'_>,
        partition: PartitionId,
        was_forwarded: bool,
    ) -> Result<Option<MemberId>, RequestError> {
        // A write is not forwarded again, or two full owners would pass it back and forth.
        if !was_forwarded && let Some(other) = cx.health().best_owner(partition, Purpose::Write, |owner| owner != cx.cluster.me()) {
            return Ok(Some(other));
        }
        Err(disk_is_full(cx.cluster))
    }
}

/// Selects a write's coordinator when no owner is reachable: the first fallback node, which reads also query. Returns `None`
/// for this peer, which never forwards a request that was forwarded to it.
fn fallback_coordinator(
    cluster: &Cluster,
    replica: &Replica,
    partition: PartitionId,
    retry: Option<Retry>,
    was_forwarded: bool,
) -> Result<Option<MemberId>, RequestError> {
    let name = &cluster.config().name;
    if retry.is_some_and(|retry| retry.first.is_some()) {
        let message = format!(
            "{name} has no record of the first attempt, and no owner of the key is reachable: read the key later to \
                 see whether it took effect"
        );
        return Err(RequestError::new(FailureKind::Unknown, message));
    }
    match cluster.live_fallbacks(partition).next() {
        Some(first) if first != cluster.me() && !was_forwarded => Ok(Some(first)),
        _ if replica.store().is_full() => Err(disk_is_full(cluster)),
        _ => Ok(None),
    }
}

fn is_behind(cluster: &Cluster) -> RequestError {
    let name = &cluster.config().name;
    let message = format!("{name} has missed writes, and has no memory left to catch up: try again, or give it a larger --memory");
    RequestError::new(FailureKind::OutOfMemory, message).retry_after(RETRY_AFTER_MS)
}

fn disk_is_full(cluster: &Cluster) -> RequestError {
    let message = format!(
        "the disk of {} is full: writes are rejected until space is freed; reads still work, and so do deletes while they fit",
        cluster.config().name
    );
    RequestError::new(FailureKind::Storage, message)
}
