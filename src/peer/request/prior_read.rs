//! The read that brings the local replica up to date for a write.

use super::Requests;
use super::operation::{Caller, Machine, PendingWrite, ReadParams, ReplyTo};
use super::read_mode::ReadMode;
use crate::broken::unless_mutant;
use crate::coordinator::Intent;
use crate::message::{Failure, FailureKind, OperationId};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::outgoing::abandoned;
use crate::peer::replica::Replica;
use crate::ring::PartitionId;
use crate::vclock::{MemberQuery, PageRequest, Path};
use bytes::Bytes;
use std::sync::Arc;

/// The kind of read that precedes a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum PriorRead {
    /// Of this many replicas.
    Of(u8),
    /// Of a majority of complete owners.
    Majority,
    /// Of a majority of complete owners, but the write goes on if the read fails.
    Optional,
    /// An optional read that has failed.
    Failed,
}

/// The part of its key that a write reads. Unless the key is a collection, that is always all of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::peer) enum Extent {
    /// Its [selection](PendingWrite::selection).
    OwnPaths,
    WholeKey,
}

impl PendingWrite {
    /// True if the local replica has been updated from a majority, to this extent.
    pub fn has_read_majority(&self, extent: Extent) -> bool {
        matches!(self.caught_up, Some((read, PriorRead::Majority | PriorRead::Optional)) if read >= extent)
    }

    /// An extent is not read twice, so a write cannot loop. A fallback node has no replica to update.
    pub fn may_read(&self, cx: &Cx<'_>, extent: Extent) -> bool {
        cx.cluster.is_holder(self.partition) && self.caught_up.is_none_or(|(read, kind)| read < extent || kind == PriorRead::Failed)
    }

    /// False for a smaller W, which must not wait for a read from other sites.
    pub fn waits_for_majority(&self, cx: &Cx<'_>) -> bool {
        self.concern.w > cx.cluster.owners_of(self.partition).len() / 2
    }

    /// True if an optional read is worth its wait.
    pub fn may_read_majority(&self, cx: &Cx<'_>, extent: Extent) -> bool {
        let has_tried = self.has_read_majority(extent) || matches!(self.caught_up, Some((_, PriorRead::Of(_) | PriorRead::Failed)));
        !has_tried && cx.cluster.is_holder(self.partition) && cx.health().has_majority(self.partition)
    }
}

impl Requests {
    /// Suspends a write until the local replica has been updated from other owners.
    pub(super) fn read_first(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        caller: Caller,
        pending: PendingWrite,
        extent: Extent,
        kind: PriorRead,
    ) {
        let partition = pending.partition;
        let key = pending.key.clone();
        let must_see = pending
            .signed
            .as_ref()
            .map(|signed| signed.live.clone())
            .filter(|live| !live.is_empty() && kind != PriorRead::Optional);

        let mode = match pending.selection().filter(|_| extent == Extent::OwnPaths) {
            Some(selection) => ReadMode::Prior(Arc::new(selection)),
            // If the owners agree on a collection, the local replica is up to date without a read of all members.
            None if matches!(pending.intent, Intent::Expire { .. }) => {
                ReadMode::querying(MemberQuery::Page(PageRequest::default()))
            }
            None => ReadMode::Value,
        };
        let is_strict = unless_mutant!(ExpireSloppy, !matches!(kind, PriorRead::Of(_)), false);

        // The write needs the rest of its time.
        let deadline_ms =
            if kind == PriorRead::Optional { caller.deadline_ms.midpoint(cx.now.monotonic_ms) } else { caller.deadline_ms };

        let write = self.suspend(cx, caller, PendingWrite { caught_up: Some((extent, kind)), ..pending });
        let params = ReadParams {
            to: ReplyTo::Write(write),
            id: cx.next_operation_id(),
            deadline_ms,
            partition,
            key,
            r: if let PriorRead::Of(r) = kind { r.into() } else { cx.cluster.owners_of(partition).len() / 2 + 1 },
            is_strict,
            must_see: must_see.map(Box::new),
            path: Path::ROOT,
            mode,
            last_writer_wins: false,
            wants_context: false,
            precedes_write: true,
        };
        self.begin_read(cx, replica, params);
    }

    /// Resumes a write after its wait for a read or the disk, unless its client has given it up meanwhile.
    pub fn resume_unless_abandoned(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        partition: PartitionId,
        key: Bytes,
        id: OperationId,
    ) {
        if let Some(operation) = self.operations.get(&id)
            && matches!(&operation.machine, Machine::PendingWrite(pending) if pending.first_attempt.is_none())
            && operation.to.is_abandoned(cx)
        {
            self.fail(cx, replica, id, abandoned());
            return;
        }
        self.resume_write(cx, replica, partition, key, id);
    }

    /// Fails the write, unless its read was optional.
    pub(super) fn on_prior_read_failed(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        if let Some(Machine::PendingWrite(pending)) = self.operations.get_mut(&id).map(|operation| &mut operation.machine)
            && let Some((_, kind @ PriorRead::Optional)) = &mut pending.caught_up
        {
            *kind = PriorRead::Failed;
            let partition = pending.partition;
            let key = pending.key.clone();
            self.resume_unless_abandoned(cx, replica, partition, key, id);
            return;
        }

        let message = "too few owners of the key responded to the read that precedes this write: try again later";
        self.fail(cx, replica, id, Failure::new(FailureKind::Unavailable, message));
    }
}

/// A majority of the owners, or all live ones if they are fewer: reading first must not refuse a write that can reach its W.
pub(super) fn live_majority(cluster: &Cluster, partition: PartitionId) -> PriorRead {
    let owners = cluster.owners_of(partition);
    PriorRead::Of(owners.iter().filter(|owner| cluster.is_live(**owner)).count().min(owners.len() / 2 + 1) as u8)
}
