//! Deletes without a context, as transactions.
//!
//! A transaction that has read a key may write after a plain delete has collected its versions. The session that it renews, or the
//! number that it adds to, would then be back. Such a delete needs a majority of the owners anyway, so at the default W the key's
//! proposer runs it. No transaction is ordered with increments, so a counter keeps to [its own rules](super::counter_delete). The
//! delete of a document with counters does both: it collects their amounts, and after its transaction removes those that are left.

use super::operation::{Caller, PendingWrite, send_reply};
use super::prepare::NotPrepared;
use super::prior_read::{Extent, PriorRead};
use super::{Diverted, Requests};
use crate::broken::{mutant, unless_mutant};
use crate::coordinator::{Acknowledged, Draft, Intent, RecordedWrite, View};
use crate::message::operation::Edit;
use crate::message::{
    Change, Expiry, FailureKind, KeyStep, Lsn, OperationId, Part, PlainWrite, Quorum, Reply, TransactionRequest, is_internal_key,
};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::storage::LookupHint;
use crate::vclock::{Dot, DotSet, Path, subtree};

/// A delete whose transaction is running.
#[derive(Debug)]
pub(super) struct OrderedDelete {
    caller: Caller,
    pending: PendingWrite,
    /// Until when it has the time to run as a plain write instead (monotonic milliseconds).
    plain_until_ms: u64,
}

/// How far a write is ordered with transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum Order {
    /// It runs as a plain write.
    Unordered,
    /// It is a delete whose transaction has yet to run.
    Needed,
    /// That has ended, but has left reported amounts, or has no acks since it had nothing to remove or another proposer committed
    /// it. A plain round completes it.
    Settled,
}

impl Order {
    /// Redis's DEL needs none, since its lock orders it.
    #[inline]
    pub fn of(write: &PlainWrite) -> Order {
        mutant!(DeleteUnordered, return Order::Unordered);
        let is_blind_delete = matches!(write.change, Change::Delete { .. }) && write.context.is_empty();
        let is_needed = is_blind_delete && write.w == Quorum::Default && !write.is_type_checked && !is_internal_key(&write.key);
        if is_needed { Order::Needed } else { Order::Unordered }
    }
}

impl PendingWrite {
    /// Fails if the write is a delete that must not run as a plain one. Returns its draft if that is to remove nothing more, not
    /// even what the owners report, which a transaction may have read by now.
    #[inline]
    pub(super) fn check_order(&self, cx: &Cx<'_>, view: View<'_>) -> Result<Option<Draft>, NotPrepared> {
        let entry = view.entry;
        match self.order {
            Order::Needed if cx.cluster.is_holder(self.partition) => {}
            Order::Settled => return Ok(Some(Draft::removal_of(self.reported.as_deref().unwrap_or(&DotSet::new())))),
            _ => return Ok(None),
        }

        // The removal of an element writes the rest of its array, which a concurrent change meets as a sibling.
        if self.intent.target().is_some_and(|path| entry.live().iter().any(|version| version.is_array_above(path))) {
            return Ok(None);
        }

        let target = self.intent.target().cloned().unwrap_or_default();
        if self.deleted_amounts(entry).next().is_some() {
            let is_counter = subtree(entry.live(), &target).iter().all(|version| version.path == target || version.is_key_expiry());
            if unless_mutant!(CountedDocumentUnordered, is_counter, true) {
                return Ok(None);
            }
            if self.reported.is_none() {
                return Err(NotPrepared::ProbeFirst(vec![target]));
            }
        }
        if entry.live().iter().any(|version| self.intent.deletes(&version.path)) {
            return Err(NotPrepared::NeedsOrder);
        }

        match self.intent {
            // A value that this replica has yet to receive may be a counter.
            _ if self.may_read_majority(cx, Extent::OwnPaths) => Err(NotPrepared::ReadFirst(Extent::OwnPaths, PriorRead::Optional)),
            _ if !self.has_read_majority(Extent::OwnPaths) => Ok(None),
            // The key is missing. Other owners may still lack the delete that has removed it.
            Intent::Whole(_) if self.reported.is_none() => Ok(Some(Draft::removal_of_seen(view))),
            _ => Err(NotPrepared::NeedsOrder),
        }
    }
}

impl Requests {
    /// Starts the transaction of a delete.
    pub(super) fn order_delete(&mut self, cx: &mut Cx<'_>, caller: Caller, pending: PendingWrite) {
        let now_ms = cx.now.monotonic_ms;
        if let Some(id) = pending.id {
            // A retry waits for the result. After a restart it is told that this is unknown, so the log needs no entry.
            let until_ms = caller.deadline_ms;
            let attempt = RecordedWrite {
                digest: id.digest,
                first: Dot::LOWEST,
                count: 0,
                covered: DotSet::new(),
                until_ms,
                acknowledged: None,
            };
            self.dedup.insert(now_ms, id.session, id.number, attempt);
        }

        let path = pending.intent.target().map(Path::to_text).unwrap_or_default();
        let edit = Edit { change: Change::Delete { path }, expiry: Expiry::Never };
        let step = KeyStep::new(pending.key.clone()).at(Part::SUMMARY).then(edit);

        let id = cx.next_operation_id();
        self.ordered_deletes.insert(id, OrderedDelete { caller, pending, plain_until_ms: caller.deadline_ms.midpoint(now_ms) });
        self.diverted.push(Diverted::Delete(caller, id, TransactionRequest::new([step])));
    }

    /// Handles the result of that transaction.
    pub fn on_delete_ordered(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, reply: Reply) {
        let Some(OrderedDelete { caller, pending, plain_until_ms }) = self.ordered_deletes.remove(&id) else { return };
        let is_refused = matches!(&reply, Reply::Failed(failure) if failure.kind != FailureKind::Unknown);

        if let Reply::Written(receipt) = &reply {
            let covered: DotSet = receipt.covered.iter().copied().collect();
            let mut removed = pending.reported.clone().unwrap_or_default();
            removed.union_with(&covered);
            if receipt.acks.is_empty() || *removed != covered {
                let settled = PendingWrite { order: Order::Settled, reported: Some(removed), ..pending };
                return self.run_as_plain(cx, replica, caller, settled);
            }
        }

        match (&reply, pending.id) {
            (Reply::Written(receipt), Some(id)) => {
                self.dedup.acknowledge(id.session, id.number, Acknowledged { demand: pending.concern, receipt: receipt.clone() });
            }
            (_, Some(id)) if is_refused => self.dedup.forget(id.session, id.number),
            _ => {}
        }

        // A key may be too large for a transaction, or its owners unable to vote. It must still be possible to delete it.
        if is_refused && cx.now.monotonic_ms < plain_until_ms && !caller.to.is_abandoned(cx) {
            self.run_as_plain(cx, replica, caller, PendingWrite { order: Order::Unordered, ..pending });
        } else {
            send_reply(cx, caller.to, reply, Lsn(0));
        }
    }

    fn run_as_plain(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, caller: Caller, pending: PendingWrite) {
        if let Some(id) = pending.id {
            // Otherwise it would wait for itself, like a retry.
            self.dedup.forget(id.session, id.number);
        }
        self.start_write(cx, replica, Caller { resumed: None, ..caller }, pending, LookupHint::default());
    }
}
