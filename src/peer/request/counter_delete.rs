//! Deletes of counters that take no lock.
//!
//! An increment may fold earlier amounts into one with a new dot, which a delete of the old dots leaves behind with the whole count.
//! So the delete first has every owner report its amounts, after which none folds them (`replica::deletes`). Without a context, it
//! removes all that were reported. With one, it must leave the later increments, and is refused if they are already folded in.

use super::Requests;
use super::operation::{ActiveOperation, Caller, Machine, PendingWrite, ReplyTo};
use super::prepare::NotPrepared;
use super::prior_read::{Extent, PriorRead};
use super::write::{WriteRound, paces_uploads};
use crate::broken::mutant;
use crate::coordinator::{Intent, PrepareError, View, Write};
use crate::limits::DELETE_LINGER_MS;
use crate::message::OperationId;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::vclock::version::Version;
use crate::vclock::{Dot, DotSet, Entry, Kind, Path, SignedContext};

impl PendingWrite {
    /// A smaller W must not wait for other sites.
    fn is_majority_delete(&self, cx: &Cx<'_>) -> bool {
        self.intent.removes()
            && self.concern.w > cx.cluster.owners_of(self.partition).len() / 2
            && cx.cluster.is_holder(self.partition)
    }

    pub(super) fn deleted_amounts<'a>(&self, entry: &'a Entry) -> impl Iterator<Item = &'a Version> {
        entry.live().iter().filter(|version| version.kind == Kind::Amount && self.intent.deletes(&version.path))
    }

    /// True for a delete of a counter whose own first round collects the amounts.
    pub(super) fn collects_amounts(&self, cx: &Cx<'_>, entry: &Entry) -> bool {
        self.signed.is_none() && self.is_majority_delete(cx) && self.deleted_amounts(entry).next().is_some()
    }

    /// Fails if a delete needs a probe first, or would leave amounts that it must remove.
    pub(super) fn check_counters(&self, cx: &Cx<'_>, view: View<'_>) -> Result<(), NotPrepared> {
        if self.first_attempt.is_some() || !self.is_majority_delete(cx) {
            return Ok(());
        }

        let amounts = Vec::from_iter(self.deleted_amounts(view.entry));
        let is_whole = matches!(self.intent, Intent::Whole(_));
        let mut probed_paths = Vec::new();
        if let Some(signed) = self.signed.as_deref() {
            // An owner sends its own amounts ahead of its report. One that is still missing here belongs to a transaction in
            // progress, unless this replica is behind.
            let lacks_reported =
                self.reported.as_ref().is_some_and(|dots| unseen(dots, view).dots().any(|dot| !covers(signed, dot)));
            if amounts.is_empty() && lacks_reported && self.may_read_majority(cx, Extent::WholeKey) {
                return Err(NotPrepared::ReadFirst(Extent::WholeKey, PriorRead::Optional));
            }
            if !amounts.is_empty() && (lacks_reported || has_folded_since(signed, &amounts, view)) {
                return Err(PrepareError::CounterChanged.into());
            }

            if is_whole && !unseen(&signed.live, view).is_empty() {
                // The value that this replica has yet to receive may be a counter.
                probed_paths.push(Path::ROOT);
            }
            probed_paths.extend(amounts.iter().filter(|amount| covers(signed, amount.dot)).map(|amount| amount.path.clone()));
        } else if !is_whole {
            // Its first round already removes amounts, which a transaction may have read and be about to fold.
            probed_paths.extend(amounts.iter().filter(|amount| amount.is_transacted()).map(|amount| amount.path.clone()));
        }

        mutant!(CounterDeleteUnprobed, return Ok(()));
        if probed_paths.is_empty() || self.reported.is_some() {
            return Ok(());
        }
        probed_paths.dedup();
        Err(NotPrepared::ProbeFirst(probed_paths))
    }
}

/// True if an amount that a context does not cover may include one that it does.
fn has_folded_since(signed: &SignedContext, amounts: &[&Version], view: View<'_>) -> bool {
    mutant!(FoldedCounterDeleted, return false);

    let mut gone = signed.live.clone();
    gone.subtract(&view.entry.dots().collect());
    amounts.chunk_by(|a, b| a.path == b.path).any(|counter| {
        counter.iter().filter(|new| !covers(signed, new.dot)).any(|new| {
            // A plain increment folds only the latest amounts of its own actor.
            let Some(last_gone) = gone.intervals(new.dot.actor).last() else { return new.is_transacted() && !gone.is_empty() };
            let is_later = |old: &Version| old.dot.actor == new.dot.actor && old.dot.counter > last_gone.last;
            new.is_transacted() || !counter.iter().any(|old| covers(signed, old.dot) && !old.is_transacted() && is_later(old))
        })
    })
}

fn covers(signed: &SignedContext, dot: Dot) -> bool {
    signed.context.contains(dot) || signed.live.contains(dot)
}

/// Returns the dots that the local replica has not received.
fn unseen(dots: &DotSet, view: View<'_>) -> DotSet {
    let mut unseen = dots.clone();
    unseen.subtract(view.clock);
    unseen.subtract(view.entry.context());
    unseen
}

/// Makes a round wait for all owners that are not impaired, since any of them may just have folded its amounts.
pub(super) fn await_all_owners(cx: &Cx<'_>, write: &mut Write) {
    mutant!(DeleteMissesFold, return);
    let writers = cx.cluster.route(cx.cluster.partition_of(write.key())).writers();
    write
        .linger_for(writers.filter(|writer| paces_uploads(cx.health(), *writer)).collect(), cx.now.monotonic_ms + DELETE_LINGER_MS);
}

impl Requests {
    /// Suspends a delete until the owners have reported their versions at these paths.
    #[cold]
    pub(super) fn probe_first(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        caller: Caller,
        pending: PendingWrite,
        paths: Vec<Path>,
    ) {
        let partition = pending.partition;
        let writers = Vec::from_iter(cx.cluster.route(partition).writers());
        let mut write = Write::probe(pending.key.clone(), paths, &writers);
        await_all_owners(cx, &mut write);

        let operation = ActiveOperation {
            to: ReplyTo::Write(self.suspend(cx, caller, pending)),
            // The delete needs the rest of its time.
            deadline_ms: caller.deadline_ms.midpoint(cx.now.monotonic_ms),
            machine: Machine::Write { write, delete_id: None },
            wants_context: false,
        };
        let round = WriteRound::new(cx.next_operation_id(), partition);
        self.replicate(cx, replica, round, operation, None);
    }

    /// Resumes a delete after its probe, even if that has failed.
    #[cold]
    pub(super) fn on_probed(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, reported: &[Dot]) {
        let Some(Machine::PendingWrite(pending)) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        pending.reported = Some(Box::new(reported.iter().copied().collect()));

        let partition = pending.partition;
        let key = pending.key.clone();
        self.resume_unless_abandoned(cx, replica, partition, key, id);
    }
}
