//! Decides which earlier amounts a plain increment folds. Any that were deleted without this replica's knowledge would return.

use super::Requests;
use super::operation::PendingWrite;
use super::partial_write::Inquiry;
use super::prior_read::Extent;
use crate::broken::mutant;
use crate::coordinator::{FoldScope, Intent, View};
use crate::limits::{AMOUNTS_KEPT, STEADY_CONTACT_MS};
use crate::message::OperationId;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::PartitionId;
use crate::vclock::{Dot, Entry, Timestamp};
use bytes::Bytes;

pub(super) fn folding(cx: &Cx<'_>, write: &PendingWrite, view: View<'_>) -> FoldScope {
    let Intent::Increment { path, .. } = &write.intent else { return FoldScope::NONE };
    mutant!(FoldsUnread, return FoldScope::ALL);

    // Under faults the key's lock may not hold, so that a delete can come between the client's read and this write.
    let has_client_read = write.inquiry != Inquiry::TypeAndExpiry && write.kept.is_some_and(|read| read.is_majority);
    if has_client_read && !cx.health().has_faults() {
        return FoldScope::ALL;
    }

    let is_due = view.count_foldable(path) >= AMOUNTS_KEPT;
    let has_read = has_client_read || write.has_read_majority(Extent::OwnPaths);
    let steady_ms = cx.cluster.heartbeats.steady_ms(cx.now.monotonic_ms);
    let is_in_contact =
        !write.waits_for_majority(cx) && steady_ms >= STEADY_CONTACT_MS && cx.health().has_majority(write.partition);
    if !is_due {
        FoldScope::NONE
    } else if has_read || is_in_contact {
        FoldScope::ALL
    } else {
        // Whoever has seen these amounts is still in contact. The hybrid clock may run an eighth slower.
        mutant!(FoldsAcrossCut, return FoldScope::ALL);
        FoldScope::Since(Timestamp::from_wall_ms(view.time.wall_ms().saturating_sub(steady_ms * 7 / 8) + 1))
    }
}

impl Requests {
    /// The dot after which an increment may compact this actor's amounts, or `None` if it may compact none. A fallback node never
    /// compacts: it keeps no trace of delivered hints, so it could accept an already compacted amount again.
    pub(super) fn compaction_bound(
        &mut self,
        cx: &Cx<'_>,
        replica: &Replica,
        partition: PartitionId,
        key: &Bytes,
        entry: &Entry,
    ) -> Option<Dot> {
        // A compacted amount would get a new dot, and escape the delete.
        let is_being_deleted = self.probes.range((key.clone(), OperationId(0))..).next().is_some_and(|(probe, _)| probe.0 == *key);
        if !cx.cluster.is_holder(partition) || is_being_deleted {
            return None;
        }

        let store = replica.store();
        if let Some(placement) = cx.cluster.placement() {
            self.counter_compaction.sweep(|key, dot| store.clock(placement.partition(key)).contains(dot));
        }

        let clock = store.clock(partition);
        let may_compact = self.counter_compaction.may_compact(key, |dot| clock.contains(dot) || entry.has_seen(dot));
        let before_reset = store.last_dot_before_reset(partition);
        let reported = replica.reported_amounts.last(key, store.actor(), cx.now.monotonic_ms);
        may_compact.then(|| reported.map_or(before_reset, |reported| reported.max(before_reset)))
    }
}
