//! Finds a proposer for each transaction. All peers prefer the first owner that is not impaired, so proposers rarely compete.
//!
//! A write with a ticket moves on even if its last proposer may have run it. Only the reply to its latest attempt is heeded.

use super::Transactions;
use super::admit::{check_proposer, describe_missing, has_quorum, no_quorum};
use super::in_flight::unknown_outcome;
use super::rounds::TAKEOVER_MS;
use crate::broken::{mutant, unless_mutant};
use crate::message::{Failure, FailureKind, OperationId};
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::peer::outgoing::abandoned;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::peer::request::operation::ReplyTo;
use crate::peer::request::pending_transaction::{CallLock, Caller, PendingCall};
use crate::ring::MemberId;
use crate::vclock::Generation;
use std::collections::BTreeMap;

/// The pause before a transaction with an unknown outcome asks all owners again.
const RETRY_PAUSE_MS: u64 = 100;

impl Transactions {
    /// Passes a transaction of this peer's clients to its next owner, which may be this peer. `refusal` is the last owner's.
    pub(super) fn route(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        requests: &mut Requests,
        mut call: PendingCall,
        mut refusal: Option<Failure>,
    ) {
        let cluster = cx.cluster;
        let partition = call.partition(cluster);
        if let Some(ticket) = &mut call.ticket {
            ticket.is_retry |= refusal.as_ref().is_some_and(|failure| failure.kind == FailureKind::Unknown);
        }

        if is_abandoned(cx, &call) {
            self.in_flight.reply(cx, call, Err(abandoned()));
            return;
        }

        while cx.now.monotonic_ms < call.deadline_ms
            && let Some(owner) = cx.health().best_owner(partition, Purpose::Transaction, |owner| !call.tried.contains(&owner))
            && !would_preempt_in_vain(cx, &call, owner)
        {
            if let CallLock::Needed(need) = call.lock
                && (owner == cluster.me() || call.ticket.is_none())
            {
                self.lock_waits.new.push((call, need));
                return;
            }

            call.tried.push(owner);

            if owner != cluster.me() {
                requests.forward_transaction(cx, owner, call);
                return;
            } else if let Err(failure) = check_proposer(cx, replica, partition, &call.transaction) {
                refusal = Some(failure);
            } else {
                self.schedule.get_or_create(partition, replica.store()).push(call);
                return;
            }
        }

        self.on_no_proposer(cx, call, refusal);
    }

    fn on_no_proposer(&mut self, cx: &mut Cx<'_>, mut call: PendingCall, refusal: Option<Failure>) {
        let cluster = cx.cluster;
        let partition = call.partition(cluster);
        let may_take_effect = unless_mutant!(RefusalHidesAttempt, call.is_retry(), false);

        if !may_take_effect {
            self.in_flight.reply(cx, call, Err(refusal.unwrap_or_else(|| no_quorum(cluster, partition))));
        } else if cx.now.monotonic_ms < call.deadline_ms {
            // Until the deadline, a proposer that is only paused could run it after the client's next write.
            call.tried.clear();
            self.paused.push_back((cx.now.monotonic_ms + RETRY_PAUSE_MS, call));
        } else if has_quorum(cluster, partition) {
            self.in_flight.reply(cx, call, Err(unknown_outcome("the key's owners did not agree in time")));
        } else {
            self.in_flight.reply(cx, call, Err(unknown_outcome(&describe_missing(cluster, partition))));
        }
    }

    /// Queues another peer's transaction for the next round, or declines it.
    pub(super) fn propose(&mut self, cx: &mut Cx<'_>, replica: &Replica, mut call: PendingCall) {
        mutant!(ProposerSkipsLock, call.lock = CallLock::None);
        let partition = call.partition(cx.cluster);
        match (check_proposer(cx, replica, partition, &call.transaction), call.lock) {
            (Err(failure), _) => self.in_flight.decline(cx, call, failure),
            (Ok(()), CallLock::Needed(need)) => self.lock_waits.new.push((call, need)),
            (Ok(()), _) => self.schedule.get_or_create(partition, replica.store()).push(call),
        }
    }
}

/// True if the call has timed out at a proposer that is still preferred, and `next` has no time left to take over. Their duel would
/// hold up the other calls of a partition that is slow already.
fn would_preempt_in_vain(cx: &Cx<'_>, call: &PendingCall, next: MemberId) -> bool {
    mutant!(TimeoutStartsDuel, return false);
    let now_ms = cx.now.monotonic_ms;
    now_ms >= call.attempt_end_ms
        && now_ms + TAKEOVER_MS > call.deadline_ms
        && cx.health().best_owner(call.partition(cx.cluster), Purpose::Transaction, |_| true) != Some(next)
}

/// True if a client of this peer has given up a write that no proposer can have run. A retry goes on, because its receipt is what
/// keeps the first attempt from running later.
pub(super) fn is_abandoned(cx: &Cx<'_>, call: &PendingCall) -> bool {
    let to = match call.caller {
        Caller::Client(origin) => ReplyTo::Client(origin),
        Caller::Update(id) => ReplyTo::Update(id),
        Caller::Request(to) | Caller::Delete(_, to) => to,
        Caller::Peer(..) => return false,
    };
    !call.is_retry() && to.is_abandoned(cx)
}

/// True for a write that a pause or a cut has held up on its way to the only owner. Its sender routes it again if its client still
/// waits. With other owners, the sender has already turned to one of those.
pub(super) fn must_return(cx: &Cx<'_>, sender: MemberId, call: &PendingCall) -> bool {
    mutant!(HeldUpAttemptRuns, return false);
    call.ticket.is_some()
        && cx.interruptions.is_recent()
        && cx.cluster.heartbeats.delay_ms(sender, cx.now.monotonic_ms) > 0
        && cx.cluster.owners_of(call.partition(cx.cluster)).len() == 1
}

/// Recognizes a forwarded transaction that arrives twice.
#[derive(Default, Debug)]
pub(super) struct Arrivals {
    /// The last transaction that each member has forwarded here.
    received: BTreeMap<MemberId, (Generation, OperationId)>,
}

impl Arrivals {
    /// Records a transaction forwarded to this peer. Returns false if it may be a duplicate; links deliver in order.
    pub fn is_new(&mut self, from: MemberId, id: (Generation, OperationId)) -> bool {
        let is_new = self.received.get(&from).is_none_or(|last| *last < id);
        if is_new {
            self.received.insert(from, id);
        }
        is_new
    }

    pub fn retain_members(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.received.retain(|member, _| is_member(*member));
    }
}
