//! Runs a frontend's updates: locks, reads, writes, unlocks and responds.
//!
//! Each step of an [`UpdateMachine`] is admitted like any other request, so it may be forwarded. Its result comes back through
//! `Outgoing::answers` at the end of a batch.

use super::Origin;
use super::env::Cx;
use super::lock::{Locks, UpdateGrant, choose_coordinator};
use super::outgoing::{Groups, Part, UpdateId, abandoned};
use super::replica::Replica;
use super::request::Requests;
use super::request::locked::{Coordinator, Locked};
use super::request::operation::{ReplyTo, send_reply};
use super::transaction::Transactions;
use crate::broken::unless_mutant;
use crate::coordinator::update::{Answer, Isolation, Step, UpdateMachine};
use crate::message::lock::{LockId, LockNeed};
use crate::message::operation::Operation;
use crate::message::update::{Locking, UpdateCall, UpdateReply};
use crate::message::{Expiry, Failure, FailureKind, Lsn, OperationId, Quorum, Reply};
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use slotmap::SlotMap;
use std::collections::BTreeSet;

/// The updates in flight.
#[derive(Default, Debug)]
pub(super) struct Updates {
    running: SlotMap<UpdateId, Running>,
    pub calls: Groups<UpdateReply>,
    /// The writes that [`UpdateCall::stall_ms`] delays, by when they are due (monotonic milliseconds).
    stalled: BTreeSet<(u64, UpdateId)>,
}

/// The components that run the steps of updates.
pub(super) struct Runners<'a> {
    pub replica: &'a mut Replica,
    pub requests: &'a mut Requests,
    pub locks: &'a mut Locks,
    pub transactions: &'a mut Transactions,
}

#[derive(Debug)]
struct Running {
    machine: UpdateMachine,
    to: Part,
    lock: Lock,
    /// When it got its lock or, until then, when it began (monotonic milliseconds).
    locked_ms: u64,
    /// The id under which the driver has logged its call.
    logged_as: OperationId,
    stall_ms: u64,
}

/// Who holds the lock of an update's key.
#[derive(Clone, Copy, Debug)]
enum Lock {
    Nobody,
    Frontend,
    /// The proposer of its transaction, which shares it with other transactions.
    Proposer,
    /// This peer, until the update ends.
    Own(LockId),
    /// The owner to which the write is handed over.
    Owner(MemberId),
}

impl Updates {
    pub fn on_call(&mut self, cx: &mut Cx<'_>, runners: &mut Runners<'_>, from: Origin, call: UpdateCall) {
        let UpdateCall { updates, locking, r, w, stall_ms } = call;
        let replicas = cx.cluster.topology().map_or(0, |_| cx.cluster.owners_of(PartitionId(0)).len());
        let isolation = match locking {
            Locking::Unordered => Isolation::Unordered,
            _ if w.capped_size(replicas) > replicas / 2 + 1 => Isolation::LockedBeyondMajority,
            _ => Isolation::Locked,
        };
        let locked_ms = cx.now.monotonic_ms;
        let logged_as = cx.next_operation_id();

        for (to, update) in self.calls.open(from, updates.len(), cx.outbox).zip(updates) {
            // The protocol hands over only this kind of SET.
            let may_hand_over =
                w == Quorum::Default && matches!(update.operation, Operation::Put(_, Expiry::Never | Expiry::After(_)));
            let stays_plain = stall_ms > 0 && isolation == Isolation::Locked && matches!(update.operation, Operation::Add(_));
            let isolation = if stays_plain { Isolation::LockedBeyondMajority } else { isolation };
            let machine = UpdateMachine::new(update, isolation, r, w, cx.now.wall_ms);
            let id = self.running.insert(Running { machine, to, lock: Lock::Nobody, locked_ms, logged_as, stall_ms });
            cx.outgoing.requesters.add_update(id, from);

            let Running { machine, lock, .. } = &mut self.running[id];
            *lock = match locking {
                Locking::Unordered => Lock::Nobody,
                Locking::Held => Lock::Frontend,
                Locking::Lost => {
                    machine.lose_lock();
                    Lock::Frontend
                }
                Locking::Acquire if machine.is_proposing() => Lock::Proposer,
                Locking::Acquire if may_hand_over && let Some(owner) = runners.locks.handover_target(cx, machine.key()) => {
                    Lock::Owner(owner)
                }
                Locking::Acquire => Lock::Own(runners.locks.acquire_for_update(cx, id, machine.key(), machine.reads())),
            };
            if !matches!(lock, Lock::Own(_)) {
                self.run_step(cx, runners, id, LookupHint::default(), None);
            }
        }
    }

    /// Runs the first steps of the updates that have just got their locks.
    pub fn start_granted(&mut self, cx: &mut Cx<'_>, runners: &mut Runners<'_>) {
        let grants = std::mem::take(&mut runners.locks.update_grants);

        let mut lookups = Vec::new();
        if grants.len() > 1 && cx.cluster.topology().is_some() {
            lookups = runners.replica.store().prefetch(grants.iter().map(|grant| {
                let machine = &self.running.get(grant.update)?.machine;
                Some((grant.partition, &machine.key()[..], machine.reads()))
            }));
        }

        for (index, UpdateGrant { update, digest, is_ordered, .. }) in grants.into_iter().enumerate() {
            if let Some(running) = self.running.get_mut(update) {
                running.locked_ms = cx.now.monotonic_ms;
                if !is_ordered {
                    running.machine.lose_lock();
                }
            }

            let lookup = lookups.get(index).copied().unwrap_or_default();
            self.run_step(cx, runners, update, lookup, digest);

            // A read that its grant has confirmed is already over, and its lookup also serves the write.
            while let Some((id, answer)) = cx.outgoing.answers.pop_durable(runners.replica.store().durable()) {
                self.advance(cx, runners, id, answer, if id == update { lookup } else { LookupHint::default() });
            }
        }
    }

    /// Continues the updates whose steps have ended.
    pub fn resume(&mut self, cx: &mut Cx<'_>, runners: &mut Runners<'_>) {
        while let Some((id, answer)) = cx.outgoing.answers.pop_durable(runners.replica.store().durable()) {
            self.advance(cx, runners, id, answer, LookupHint::default());
        }
    }

    fn advance(&mut self, cx: &mut Cx<'_>, runners: &mut Runners<'_>, id: UpdateId, answer: Answer, lookup: LookupHint) {
        // It may have been cancelled.
        let Some(Running { machine, lock, locked_ms, stall_ms, .. }) = self.running.get_mut(id) else { return };

        let may_be_wrong =
            machine.depends_on_lock() && cx.interruptions.has_outage_since(*locked_ms) && cx.cluster.members().len() > 1;
        if matches!(lock, Lock::Owner(_)) && is_returned(&answer) {
            // The grant starts the same step again.
            *lock = Lock::Own(runners.locks.acquire_for_update(cx, id, machine.key(), machine.reads()));
        } else if unless_mutant!(PausedHolderReplies, may_be_wrong, false) && matches!(answer, Answer::Written { .. }) {
            let message = "the write was applied, but this peer was paused meanwhile, so its reply might be wrong";
            self.finish(cx, id, Failure::new(FailureKind::Unknown, message).into());
        } else if let Some(reply) = machine.advance(answer, cx.now.wall_ms) {
            self.finish(cx, id, reply);
        } else if *stall_ms > 0 && machine.is_writing() {
            self.stalled.insert((cx.now.monotonic_ms + *stall_ms, id));
        } else {
            self.run_step(cx, runners, id, lookup, None);
        }
    }

    /// Ends all updates after a very long pause. A write that started now would replace those of the meantime.
    pub fn cancel_all(&mut self, cx: &mut Cx<'_>) {
        let failure = Failure::new(FailureKind::Unknown, "the command was cancelled. It may or may not take effect");
        for id in Vec::from_iter(self.running.keys()) {
            self.finish(cx, id, failure.clone().into());
        }
    }

    pub fn next_wake(&self) -> Option<u64> {
        self.stalled.first().map(|(due_ms, _)| *due_ms)
    }

    pub fn on_wake(&mut self, cx: &mut Cx<'_>, runners: &mut Runners<'_>) {
        while self.next_wake().is_some_and(|due_ms| due_ms <= cx.now.monotonic_ms)
            && let Some((_, id)) = self.stalled.pop_first()
        {
            self.run_step(cx, runners, id, LookupHint::default(), None);
        }
    }

    /// `digest` is that of the grant, which can confirm only the first read.
    fn run_step(
        &mut self,
        cx: &mut Cx<'_>,
        runners: &mut Runners<'_>,
        id: UpdateId,
        mut lookup: LookupHint,
        digest: Option<(MemberId, u64)>,
    ) {
        let Some(Running { machine, lock, locked_ms, logged_as, .. }) = self.running.get_mut(id) else { return };
        if cx.interruptions.has_outage_since(*locked_ms) {
            machine.lose_lock();
        }

        let name = |operation: OperationId| format!("{:?}-{:x}", cx.cluster.me(), operation.0);
        tracing::debug!(request = %name(*logged_as), goes_on_as = %name(cx.upcoming_operation()), "update step");

        let partition = *lookup.partition.get_or_insert_with(|| cx.cluster.partition_of(machine.key()));
        let locked = match *lock {
            Lock::Nobody | Lock::Proposer => None,
            Lock::Frontend | Lock::Own(_) => Some(Locked { coordinator: choose_coordinator(cx, partition), digest }),
            Lock::Owner(owner) => Some(Locked { coordinator: Some(Coordinator::Handover(owner)), digest: None }),
        };

        let Runners { replica, requests, transactions, .. } = runners;
        let to = ReplyTo::Update(id);
        let admitted = match machine.step() {
            Step::Read(read) => requests.admit_read(cx, replica, to, read, lookup, locked.as_ref()),
            // The update may have waited long for its lock or its read.
            _ if to.is_abandoned(cx) => {
                send_reply(cx, to, Reply::Failed(abandoned()), Lsn(0));
                Ok(())
            }
            Step::Write(write) => requests.admit_write(cx, replica, to, write, lookup, locked.as_ref()),
            Step::Transact(transaction) => {
                let need = matches!(lock, Lock::Proposer).then_some(LockNeed::Order);
                transactions.on_update_step(cx, replica, requests, id, transaction, need);
                Ok(())
            }
        };
        if let Err(rejection) = admitted {
            send_reply(cx, to, rejection.into(), Lsn(0));
        }
    }

    #[inline]
    fn finish(&mut self, cx: &mut Cx<'_>, id: UpdateId, reply: UpdateReply) {
        let Some(Running { to, lock, .. }) = self.running.remove(id) else { return };

        // An update that kept its lock until the rest of its call had theirs could deadlock.
        if let Lock::Own(lock) = lock {
            cx.outgoing.ended_locks.push(Lsn(0), lock);
        }
        self.calls.reply(to, reply, Lsn(0), cx.outbox);
    }
}

/// True if an owner has written nothing, for a reason that may not hold at another.
fn is_returned(answer: &Answer) -> bool {
    matches!(answer, Answer::Failed(failure) if failure.kind.may_be_local())
}
