//! The forwarder: sends a plain request or a transaction to the owner that is to run it, and waits for the response.
//!
//! A read that takes longer than usual is hedged to another owner (see `hedge`), and the first successful response wins. A write
//! goes to one owner only: coordinators do not share their dedup tables, so two would apply it twice. The next owner is tried only
//! after a failure without effect, or for a transaction with a ticket.

use super::Requests;
use super::admit::deadline;
use super::hedge::probe_slow_owners;
use super::operation::{ActiveOperation, Machine, ReplyTo, send_reply};
use super::pending_transaction::{CallLock, PendingCall};
use crate::broken::{mutant, unless_mutant};
use crate::consensus::{ConsensusMessage, Proposal};
use crate::limits::SILENCE_MS;
use crate::message::forwarding::{ForwardBody, ForwardMessage, LockUse};
use crate::message::{Attempt, Failure, FailureKind, Lsn, OperationId, PlainWrite, Reply, Request, TransactionRequest};
use crate::peer::cluster::Cluster;
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::MemberId;
use crate::vclock::Timestamp;

/// A forwarded call.
#[derive(Debug)]
pub(in crate::peer) struct Forwarding {
    /// Each target and its send time (monotonic milliseconds). The time is `None` once the target has responded or gone down.
    targets: Vec<(MemberId, Option<u64>)>,
    call: ForwardedCall,
}

#[derive(Debug)]
enum ForwardedCall {
    Request {
        /// Kept so that another owner can be tried. `None` for a write that is tied to one coordinator.
        request: Option<Box<Request>>,
        /// The session and sequence number, if this is the first attempt of a write.
        write_id: Option<(u64, u64)>,
    },
    /// A transaction. It returns to `peer::transaction` when it ends here, which replies or chooses the next owner.
    Transaction(Box<PendingCall>),
}

impl Forwarding {
    pub(super) fn is_write(&self) -> bool {
        match self.transaction() {
            Some(call) => !call.transaction.is_read_only(),
            None => !matches!(self.request(), Some(Request::Read(_))),
        }
    }

    pub(super) fn request(&self) -> Option<&Request> {
        if let ForwardedCall::Request { request, .. } = &self.call { request.as_deref() } else { None }
    }

    fn write_id(&self) -> Option<(u64, u64)> {
        if let ForwardedCall::Request { write_id, .. } = self.call { write_id } else { None }
    }

    fn transaction(&self) -> Option<&PendingCall> {
        if let ForwardedCall::Transaction(call) = &self.call { Some(call) } else { None }
    }

    /// The owner that it was forwarded to last.
    pub(super) fn target(&self) -> MemberId {
        self.targets[self.targets.len() - 1].0
    }

    /// The targets that may still respond, with their send times (monotonic milliseconds).
    pub(super) fn waits_for(&self) -> impl Iterator<Item = (MemberId, u64)> {
        self.targets.iter().filter_map(|(member, since)| Some((*member, (*since)?)))
    }

    /// Stops waiting for a member. Returns the send time if its response was outstanding.
    fn take(&mut self, member: MemberId) -> Option<u64> {
        self.targets.iter_mut().find(|(target, _)| *target == member)?.1.take()
    }
}

impl Requests {
    /// An owner that has not been asked yet.
    pub(super) fn another_owner(&self, cx: &Cx<'_>, forwarding: &Forwarding) -> Option<MemberId> {
        let key = forwarding.request()?.key()?;
        let purpose = if forwarding.is_write() { Purpose::Write } else { Purpose::Read };
        let is_new = |owner| owner != cx.cluster.me() && forwarding.targets.iter().all(|(target, _)| *target != owner);
        cx.health().best_owner(cx.cluster.partition_of(key), purpose, is_new)
    }

    /// Tracks a forwarded write: its client may retry here, and this peer may be an owner by then. For a first attempt, records the
    /// target and returns the session and sequence number. For a retry, rewrites the request to name the original coordinator.
    fn track_forwarded_write(
        &mut self,
        cx: &Cx<'_>,
        replica: &Replica,
        target: MemberId,
        request: &mut Request,
    ) -> Option<(u64, u64)> {
        let Request::Write(PlainWrite { key, retry, .. }) = request else { return None };

        let retry = retry.as_mut();
        let retry = unless_mutant!(ForwardUnrecorded, retry, retry.filter(|_| cx.cluster.is_owner(cx.cluster.partition_of(key))))?;
        match (self.first_coordinator(cx.cluster, replica, retry), cx.cluster.links().get(&target)) {
            (Some(first), _) => {
                self.dedup.pin_forward(retry.session, retry.number);
                retry.first = Some(first);
                None
            }
            (None, Some(link)) => {
                let to = Attempt { member: target, generation: link.generation };
                self.dedup.record_forward(cx.now.monotonic_ms, retry, to);
                Some((retry.session, retry.number))
            }
            (None, None) => None,
        }
    }

    /// Starts waiting for a call that is about to be sent under the returned id.
    fn begin_forward(
        &mut self,
        cx: &mut Cx<'_>,
        to: ReplyTo,
        target: MemberId,
        deadline_ms: u64,
        call: ForwardedCall,
    ) -> OperationId {
        let id = cx.next_operation_id();
        let forwarding = Forwarding { targets: vec![(target, Some(cx.now.monotonic_ms))], call };
        self.resend_budget.deposit();
        self.schedule_check(cx.now, id, deadline_ms);
        self.operations
            .insert(id, ActiveOperation { to, deadline_ms, machine: Machine::Forward(forwarding), wants_context: false });
        id
    }

    /// Sends a transaction to its proposer.
    pub fn forward_transaction(&mut self, cx: &mut Cx<'_>, target: MemberId, mut call: PendingCall) {
        // The proposer times out first, because it can tell whether the transaction may still take effect.
        let left_ms = call.deadline_ms.saturating_sub(cx.now.monotonic_ms);
        let attempt_ms = left_ms - left_ms / 8;
        call.attempt_end_ms = cx.now.monotonic_ms + attempt_ms;
        let transaction = TransactionRequest { deadline_ms: attempt_ms as u32, ..call.transaction.clone() };
        let ticket = call.ticket.clone();
        let lock = if let CallLock::Needed(need) = call.lock { Some(need) } else { None };

        let deadline_ms = call.deadline_ms;
        let call = ForwardedCall::Transaction(Box::new(call));
        let id = self.begin_forward(cx, ReplyTo::Nowhere, target, deadline_ms, call);
        self.forwarded_transactions += 1;

        cx.send_consensus([target], ConsensusMessage::Propose(Proposal { id, transaction, ticket, lock }));
    }

    pub(super) fn forwarded_transaction(&self, id: OperationId) -> Option<&PendingCall> {
        if let Machine::Forward(forwarding) = &self.operations.get(&id)?.machine { forwarding.transaction() } else { None }
    }

    /// Stops waiting for a forwarded transaction. `None` if the id belongs to none.
    pub fn take_transaction(&mut self, id: OperationId) -> Option<PendingCall> {
        self.forwarded_transaction(id)?;
        self.forwarded_transactions -= 1;

        match self.operations.remove(&id)?.machine {
            Machine::Forward(Forwarding { call: ForwardedCall::Transaction(call), .. }) => Some(*call),
            _ => unreachable!("checked above"),
        }
    }

    /// Sends a plain request to its coordinator.
    pub fn forward(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        to: ReplyTo,
        target: MemberId,
        mut request: Request,
        lock: Option<LockUse>,
    ) {
        let write_id = self.track_forwarded_write(cx, replica, target, &mut request);
        let deadline_ms = deadline(cx.now, request.timeout_ms());

        let kept = may_try_next_owner(cx, &request, lock).then(|| Box::new(request.clone()));

        if let Request::Read(read) = &request {
            let owners = cx.health().classify(cx.cluster.owners_of(cx.cluster.partition_of(&read.key)));
            probe_slow_owners(cx, &read.key, &owners);
        }

        let is_read = matches!(request, Request::Read(_));
        let id = self.begin_forward(cx, to, target, deadline_ms, ForwardedCall::Request { request: kept, write_id });
        let clock = lock.map(|lock| clock_to_send(cx, lock));
        cx.outgoing.forward(target, ForwardMessage { id, clock, body: ForwardBody::Request(request, lock) });

        // Whether there is another owner is checked only if the timer fires.
        if is_read && cx.latency.credit_read() {
            cx.latency.set_timer(cx.latency.forward_hedge_at(target, cx.now.monotonic_ms), id);
        }
    }

    /// Forwards a request to one more owner, if there is one. True if it did.
    pub(super) fn forward_to_next(&mut self, cx: &mut Cx<'_>, id: OperationId) -> bool {
        let Some(Machine::Forward(forwarding)) = self.operations.get(&id).map(|operation| &operation.machine) else {
            return false;
        };
        let Some(another) = self.another_owner(cx, forwarding) else { return false };

        let Some(ActiveOperation { machine: Machine::Forward(forwarding), deadline_ms, .. }) = self.operations.get_mut(&id) else {
            return false;
        };
        let Some(mut request) = forwarding.request().cloned() else { return false };
        limit_timeout(cx, &mut request, *deadline_ms);

        if let Some((session, number)) = forwarding.write_id()
            && let Some(link) = cx.cluster.links().get(&another)
            && !self.dedup.redirect_forward(session, number, Attempt { member: another, generation: link.generation })
        {
            return false;
        }

        forwarding.targets.push((another, Some(cx.now.monotonic_ms)));
        cx.outgoing.forward(another, ForwardMessage::new(id, ForwardBody::Request(request, None)));
        true
    }

    /// Repeats a write that its only possible coordinator has returned after a hold-up. True if it did.
    #[cold]
    fn forward_again(&mut self, cx: &mut Cx<'_>, replica: &Replica, id: OperationId) -> bool {
        mutant!(ReturnedForwardFails, return false);
        let Some(&ActiveOperation { machine: Machine::Forward(ref forwarding), to, deadline_ms, .. }) = self.operations.get(&id)
        else {
            return false;
        };
        let [(target, _)] = forwarding.targets[..] else { return false };
        let Some(mut request) = forwarding.request().cloned() else { return false };
        if !matches!(&request, Request::Write(write) if is_returnable(write)) {
            return false;
        }

        // It gets a new id, so that a duplicate of the first response does not end it.
        self.operations.remove(&id);
        limit_timeout(cx, &mut request, deadline_ms);
        self.forward(cx, replica, to, target, request, None);
        true
    }

    /// Restarts the timeout of a write that was forwarded to this owner, and waits there for its lock.
    pub fn extend_forward(&mut self, cx: &Cx<'_>, owner: MemberId, id: OperationId) {
        mutant!(HandoverTimesOut, return);
        if let Some(operation) = self.operations.get_mut(&id)
            && matches!(&operation.machine, Machine::Forward(forwarding) if forwarding.target() == owner)
        {
            operation.deadline_ms = deadline(cx.now, 0);
        }
    }

    /// Handles the response to a forwarded request. A failure is held back while another owner may still succeed.
    pub fn on_forwarded(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, id: OperationId, reply: Reply) {
        cx.latency.on_forwarded(from);

        let Some(Machine::Forward(forwarding)) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        // A transaction has its own kind of response.
        if forwarding.transaction().is_some() {
            return;
        }

        let Some(since) = forwarding.take(from) else { return };
        let is_last = forwarding.waits_for().next().is_none();
        if !forwarding.is_write() {
            cx.latency.record_forward(from, cx.now.monotonic_ms.saturating_sub(since), true);
        }

        // An owner that has just restarted may be linked to this peer before it reaches a quorum.
        let has_failed = |kind| matches!(&reply, Reply::Failed(failure) if failure.kind == kind);
        let lacks_space = unless_mutant!(
            FullOwnerFailsWrite,
            forwarding.is_write() && (has_failed(FailureKind::Storage) || has_failed(FailureKind::OutOfMemory)),
            false
        );
        let is_unavailable = has_failed(FailureKind::Unavailable) || lacks_space;
        let has_time = self.operations.get(&id).is_some_and(|operation| cx.now.monotonic_ms < operation.deadline_ms);
        let is_awaited = || self.operations.get(&id).is_some_and(|operation| !operation.to.is_abandoned(cx));
        if is_last && is_unavailable && has_time && is_awaited() {
            let may_be_returned = !lacks_space && cx.now.monotonic_ms >= since + SILENCE_MS;
            if self.forward_to_next(cx, id) || (may_be_returned && self.forward_again(cx, replica, id)) {
                return;
            }
        }

        self.check_forwarded_write(cx, from, &reply);
        if !is_last && matches!(reply, Reply::Failed(_)) {
            return;
        }
        if self.take_over_read(cx, replica, id, from, &reply) {
            return;
        }

        let Some(operation) = self.operations.remove(&id) else { return };
        if let Machine::Forward(forwarding) = &operation.machine {
            for (member, since) in forwarding.waits_for() {
                cx.latency.record_forward(member, cx.now.monotonic_ms.saturating_sub(since), false);
            }
            if let Some((session, number)) = forwarding.write_id()
                && let Reply::Failed(failure) = &reply
                && failure.kind != FailureKind::Unknown
            {
                // Nothing was written, so the next attempt counts as a first attempt at any coordinator.
                self.dedup.cancel_forward(session, number);
            }
            if self.large_replies.leave_out_unless_room(cx, replica, from, operation.to, forwarding, &reply) {
                return;
            }
        }
        send_reply(cx, operation.to, reply, Lsn(0));
    }

    /// Handles a target becoming unreachable. A read or a transaction moves on; a plain write ends with an unknown outcome.
    pub(super) fn fail_over_forward(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, member: MemberId) {
        let Some(Machine::Forward(forwarding)) = self.operations.get_mut(&id).map(|operation| &mut operation.machine) else {
            return;
        };
        let is_repeatable = forwarding.transaction().is_some_and(PendingCall::is_repeatable);
        if forwarding.is_write() && !is_repeatable && cx.cluster.may_run_forwards(member) {
            return;
        }

        let is_waiting = forwarding.take(member).is_none() || forwarding.waits_for().next().is_some();
        if is_waiting {
            return;
        }

        // The member may have applied a write before it went down.
        let may_repeat = unless_mutant!(ForwardTwice, !forwarding.is_write(), true);
        if !(may_repeat && self.forward_to_next(cx, id)) {
            self.end_without_quorum(cx, replica, id);
        }
    }
}

/// False for a write that is tied to the owner to which it is forwarded.
fn may_try_next_owner(cx: &Cx<'_>, request: &Request, lock: Option<LockUse>) -> bool {
    let Request::Write(write) = request else { return true };
    if lock == Some(LockUse::Acquire) {
        // The next owner would write without the lock. The update takes it here instead.
        return false;
    }

    // A retry belongs to the coordinator of its first attempt. A client that has asked an owner takes it for that coordinator.
    write.retry.is_none_or(|retry| retry.first.is_none() && !cx.cluster.is_owner(cx.cluster.partition_of(&write.key)))
}

/// Deducts the delay of a forwarded write from its timeout. Fails if the write could replace what its client has written since.
#[inline]
pub(in crate::peer) fn check_delay(cx: &Cx<'_>, from: MemberId, write: &mut PlainWrite) -> Result<(), FailureKind> {
    let delay_ms = cx.cluster.heartbeats.delay_ms(from, cx.now.monotonic_ms);
    if delay_ms == 0 {
        return Ok(());
    }

    let whole_ms = deadline(cx.now, write.deadline_ms) - cx.now.monotonic_ms;
    write.deadline_ms = (whole_ms - whole_ms / 8).saturating_sub(delay_ms) as u32;
    if write.deadline_ms == 0 {
        // Its sender has given it up, or is about to. Another attempt of the same write may have been applied.
        return Err(FailureKind::Unknown);
    }

    // After a pause or a cut, its client may time out long before the sender does, and only the sender can tell. If the client still
    // waits, the sender forwards the write again.
    mutant!(HeldUpForwardRuns, return Ok(()));
    if cx.interruptions.is_recent() && is_returnable(write) { Err(FailureKind::Unavailable) } else { Ok(()) }
}

/// True for a write without a retry token. A client that sends one also sends its own timeout.
fn is_returnable(write: &PlainWrite) -> bool {
    write.retry.is_none()
}

/// Gives a write only the time that is left until its deadline (monotonic milliseconds).
fn limit_timeout(cx: &Cx<'_>, request: &mut Request, deadline_ms: u64) {
    if let Request::Write(write) = request {
        write.deadline_ms = deadline_ms.saturating_sub(cx.now.monotonic_ms).max(1) as u32;
    }
}

/// The recipient of a request under a lock must not fall behind the timestamps of earlier holders.
fn clock_to_send(cx: &Cx<'_>, lock: LockUse) -> Timestamp {
    mutant!(
        DelegationWithoutClock,
        if lock != LockUse::Acquire {
            return Timestamp(0);
        }
    );
    cx.clock.next(cx.now.wall_ms)
}

#[cold]
pub(in crate::peer) fn arrived_late(cluster: &Cluster, kind: FailureKind) -> Failure {
    Failure::new(kind, format!("the request reached {} too late for its timeout; try again", cluster.config().name))
}
