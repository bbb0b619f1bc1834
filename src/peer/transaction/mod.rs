//! Transactions: connects `crate::consensus` to links, timers and the store.
//!
//! A transaction passes `admit`, `router` and `locking` to its proposer, and waits in that partition's `queue`. `rounds` then takes
//! it through `read`, evaluation, the votes of each `acceptor`, and `commit`. `recovery` and `sweep` maintain the registers.
//! `peeks` read the head of a journal without a round.

mod acceptor;
mod admit;
mod commit;
mod in_flight;
mod locking;
mod marks;
mod peeks;
mod queue;
mod read;
mod recovery;
mod rounds;
mod router;
mod schedule;
mod stats;
mod sweep;
#[cfg(test)]
mod tests;
mod tickets;

pub use stats::TransactionStats;

use super::cluster::Cluster;
use super::env::Cx;
use super::interface::{Now, Origin};
use super::outgoing::UpdateId;
use super::repair::AntiEntropy;
use super::replica::{Refusal, Replica};
use super::request::admit::deadline;
use super::request::forward::arrived_late;
use super::request::pending_transaction::{CallLock, Caller, PendingCall};
use super::request::{Diverted, Requests};
use crate::broken::unless_mutant;
use crate::consensus::{ConsensusMessage, FailedProposal, Proposal, ReadResponse};
use crate::membership::Phase;
use crate::message::lock::LockNeed;
use crate::message::{Applied, FailureKind, Lsn, OperationId, TransactionRequest};
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use crate::vclock::Generation;
use acceptor::{ReadServer, is_voter, learn, respond, vote};
use admit::validate;
use in_flight::InFlight;
use locking::LockWaits;
use peeks::Peeks;
use recovery::Recovery;
use rounds::Rounds;
use router::{Arrivals, must_return};
use schedule::Schedule;
use std::collections::VecDeque;
use sweep::Sweep;

/// This peer's part in transactions, as router, proposer and acceptor.
#[derive(Default, Debug)]
pub(super) struct Transactions {
    in_flight: InFlight,
    arrivals: Arrivals,
    lock_waits: LockWaits,
    /// The calls that have tried all owners, and when they start over (monotonic milliseconds).
    paused: VecDeque<(u64, PendingCall)>,
    schedule: Schedule,
    reads: ReadServer,
    peeks: Peeks,
    recovery: Recovery,
    sweep: Sweep,
}

impl Transactions {
    pub fn on_request(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        requests: &mut Requests,
        from: Origin,
        transaction: TransactionRequest,
        lock: Option<LockNeed>,
    ) {
        cx.stats.count_transaction();
        if transaction.mark().is_some() || transaction.is_internal_read() {
            cx.stats.count_backup_read();
        }
        // The driver logs the request under this id.
        cx.next_operation_id();

        let deadline_ms = deadline(cx.now, transaction.deadline_ms);
        let call = self.in_flight.open_call(Caller::Client(from), transaction, deadline_ms);
        self.start(cx, replica, requests, PendingCall { lock: lock.map_or(CallLock::None, CallLock::Needed), ..call });
    }

    /// Starts the transaction of an update. `lock` is absent if the update has asked for its key's lock already.
    pub fn on_update_step(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        requests: &mut Requests,
        id: UpdateId,
        transaction: TransactionRequest,
        lock: Option<LockNeed>,
    ) {
        cx.stats.count_transaction();
        let call = self.in_flight.open_call(Caller::Update(id), transaction, deadline(cx.now, 0));
        self.start(cx, replica, requests, PendingCall { lock: lock.map_or(CallLock::None, CallLock::Needed), ..call });
    }

    /// True while a read for another peer's round waits, usually for the disk.
    pub fn has_waiting_reads(&self) -> bool {
        self.reads.has_waiting()
    }

    /// Counts a transaction that was refused before it got here.
    pub fn count_refusal(&mut self) {
        self.in_flight.stats.failed += 1;
    }

    /// Routes the transactions that this peer has declined or paused, and those that `requests` has diverted.
    pub fn reroute(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, requests: &mut Requests) {
        for (id, reply) in std::mem::take(&mut self.in_flight.deleted) {
            requests.on_delete_ordered(cx, replica, id, reply);
        }
        for (call, failure) in self.in_flight.take_declined() {
            self.route(cx, replica, requests, call, Some(failure));
        }
        while let Some((_, call)) = self.paused.pop_front_if(|(due_ms, _)| *due_ms <= cx.now.monotonic_ms) {
            self.route(cx, replica, requests, call, None);
        }
        while let Some(call) = self.peeks.pop_overdue(cx.now.monotonic_ms) {
            self.route(cx, replica, requests, call, None);
        }
        self.peeks.hedge(cx);
        self.end_long_waits(cx);

        for diverted in requests.take_diverted() {
            match diverted {
                Diverted::Request(caller, transaction) => {
                    let call = self.in_flight.open_call(Caller::Request(caller.to), transaction, caller.deadline_ms);
                    self.start(cx, replica, requests, call);
                }
                Diverted::Delete(caller, id, transaction) => {
                    let call = self.in_flight.open_call(Caller::Delete(id, caller.to), transaction, caller.deadline_ms);
                    self.start(cx, replica, requests, call);
                }
                Diverted::Unanswered(call) => {
                    let owner = call.tried[call.tried.len() - 1];
                    let cause =
                        if cx.cluster.is_live(owner) { "did not respond in time" } else { "received the request and went down" };
                    let reason = format!("{}, an owner of the key, {cause}", cx.cluster.name_of(owner));

                    let may_take_effect = !call.transaction.is_read_only();
                    self.in_flight.give_up(cx, call, may_take_effect, &reason);
                }
            }
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>, replica: &Replica, requests: &mut Requests, mut call: PendingCall) {
        match validate(cx.cluster, replica, requests, &self.in_flight, &call.transaction) {
            Ok(partition) if call.transaction.is_peek => {
                if let Some(call) = self.peeks.start(cx, partition, call) {
                    self.route(cx, replica, requests, call, None);
                }
            }
            Ok(partition) => {
                if !call.transaction.is_read_only() {
                    call.ticket = Some(self.in_flight.tickets.issue(replica.store(), partition));
                }
                self.route(cx, replica, requests, call, None);
            }
            Err(failure) => self.in_flight.reply(cx, call, Err(failure)),
        }
    }

    fn on_proposal(&mut self, cx: &mut Cx<'_>, replica: &Replica, requests: &mut Requests, from: MemberId, proposal: Proposal) {
        let Proposal { id, transaction, ticket, lock } = proposal;
        requests.postpone_drain();

        // Once the sender has given up, its client may write again, and this write must not follow that one.
        let delay_ms = if transaction.is_read_only() { 0 } else { cx.cluster.heartbeats.delay_ms(from, cx.now.monotonic_ms) };
        let deadline_ms = deadline(cx.now, transaction.deadline_ms) - delay_ms;
        let lock = lock.filter(|_| ticket.is_some()).map_or(CallLock::None, CallLock::Needed);
        let call = PendingCall { ticket, lock, ..self.in_flight.open_call(Caller::Peer(from, id), transaction, deadline_ms) };

        if call.deadline_ms <= cx.now.monotonic_ms {
            self.in_flight.decline(cx, call, arrived_late(cx.cluster, FailureKind::Unavailable));
        } else if let Err(failure) = validate(cx.cluster, replica, requests, &self.in_flight, &call.transaction) {
            self.in_flight.decline(cx, call, failure);
        } else if must_return(cx, from, &call) {
            self.in_flight.close_call(cx, call);
            cx.send_consensus([from], ConsensusMessage::Moved { id });
        } else {
            self.propose(cx, replica, call);
        }
    }

    /// True for a forwarded write that may have arrived before. Otherwise records its arrival.
    pub fn is_repeated(&mut self, from: MemberId, generation: Generation, message: &ConsensusMessage) -> bool {
        let ConsensusMessage::Propose(Proposal { id, transaction, .. }) = message else { return false };
        // A read may run twice, and later transactions pass a large one while it waits for room on its link.
        !transaction.is_read_only() && !self.arrivals.is_new(from, (generation, *id))
    }

    /// Handles a message from a member, which may be this peer.
    pub fn on_message(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        requests: &mut Requests,
        from: MemberId,
        message: ConsensusMessage,
    ) {
        match message {
            ConsensusMessage::Propose(proposal) => self.on_proposal(cx, replica, requests, from, proposal),
            ConsensusMessage::Moved { id } => {
                let Some(mut call) = requests.take_transaction(id) else { return };
                call.tried.clear();
                self.in_flight.give_up(cx, call, false, queue::TAKEN_OVER);
            }
            ConsensusMessage::Contended { id } => {
                let Some(mut call) = requests.take_transaction(id) else { return };
                if let CallLock::Needed(need) = call.lock {
                    call.tried.pop();
                    self.lock_waits.new.push((call, need));
                } else {
                    self.route(cx, replica, requests, call, None);
                }
            }
            ConsensusMessage::Forwarded { id, outcome } => {
                let Some(call) = requests.take_transaction(id) else { return };
                if !outcome.answers(call.transaction.own_steps().len()) {
                    let may_take_effect = !call.transaction.is_read_only();
                    self.in_flight.give_up(cx, call, may_take_effect, "an owner of the key sent a malformed response");
                } else {
                    self.in_flight.reply(cx, call, Ok(outcome));
                }
            }
            ConsensusMessage::Failed(FailedProposal { id, error, is_declined }) => {
                let Some(call) = requests.take_transaction(id) else { return };
                if is_declined {
                    self.route(cx, replica, requests, call, Some(error));
                } else {
                    self.in_flight.reply(cx, call, Err(error));
                }
            }
            ConsensusMessage::Tentative(reply) => learn(cx, replica.store_mut(), reply),
            ConsensusMessage::Peek(request) => {
                let response = peeks::answer(cx.cluster, replica.store(), &request);
                cx.send_consensus([from], ConsensusMessage::PeekResult(response));
            }
            ConsensusMessage::PeekResult(response) => {
                if let Some(call) = self.peeks.on_response(cx, &mut self.in_flight, from, response) {
                    self.route(cx, replica, requests, call, None);
                }
            }
            message => self.on_replica_message(cx, replica, from, message),
        }
    }

    /// Handles a message between the holders of a partition.
    fn on_replica_message(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, message: ConsensusMessage) {
        let cluster = cx.cluster;
        self.sweep.arm(cx);

        if let ConsensusMessage::Read(read) | ConsensusMessage::ReadParts(read, _) = &message
            && let Some(rounds) = self.schedule.get(PartitionId(read.partition))
        {
            rounds.on_rival_ready(cx, replica, &mut self.in_flight, read.ballot);
        }

        match message {
            ConsensusMessage::Prepare { partition, ballot } => {
                vote(cx, replica, from, PartitionId(partition), ballot, None);
            }
            ConsensusMessage::Accept { partition, ballot, batch } => {
                vote(cx, replica, from, PartitionId(partition), ballot, Some(batch));
            }
            ConsensusMessage::Settle { partition, ballot } => {
                if cluster.is_holder(PartitionId(partition)) && replica.store().accepts_deletes() {
                    replica.store_mut().update_register(PartitionId(partition), |register| register.settle(ballot));
                }
            }
            ConsensusMessage::Idle { partition, ticket } => {
                if let Some(rounds) = self.schedule.get(PartitionId(partition)) {
                    rounds.on_sender_idle(&ticket);
                }
            }
            ConsensusMessage::Read(request) => self.reads.on_request(cx, replica, from, request, Vec::new()),
            ConsensusMessage::ReadParts(request, selections) => self.reads.on_request(cx, replica, from, request, selections),
            ConsensusMessage::Promise { partition, .. }
            | ConsensusMessage::Accepted { partition, .. }
            | ConsensusMessage::Rejected { partition, .. }
            | ConsensusMessage::ReadResult(ReadResponse { partition, .. })
            | ConsensusMessage::ReadPartsResult(ReadResponse { partition, .. }, _) => {
                if let Some(rounds) = self.schedule.get(PartitionId(partition)) {
                    rounds.on_response(cx, &mut self.in_flight, from, message);
                }
            }
            ConsensusMessage::Survey { partition, id, epoch } => {
                if !cluster.is_holder(PartitionId(partition)) || cluster.epoch() != Some(epoch) {
                    return;
                }

                // The sender may be recovering, and so may have lost the deltas that it has acknowledged.
                if let Some(rounds) = self.schedule.get(PartitionId(partition)) {
                    rounds.restart_commit();
                }

                let votes = replica.store().register(PartitionId(partition)).votes().clone();
                let result = ConsensusMessage::SurveyResult { partition, id, votes };
                respond(cx, replica.store_mut(), PartitionId(partition), from, result);
            }
            ConsensusMessage::SurveyResult { partition, id, votes } => {
                self.recovery.on_survey_result(cx, from, PartitionId(partition), id, &votes);
            }
            ConsensusMessage::Propose(_)
            | ConsensusMessage::Failed(_)
            | ConsensusMessage::Tentative(_)
            | ConsensusMessage::Peek(_)
            | ConsensusMessage::PeekResult(_)
            | ConsensusMessage::Forwarded { .. }
            | ConsensusMessage::Contended { .. }
            | ConsensusMessage::Moved { .. } => {}
        }
    }

    /// Returns false if the ack belongs to no commit.
    #[inline]
    pub fn on_applied(&mut self, from: MemberId, id: OperationId, applied: &Applied) -> bool {
        self.schedule.on_applied(from, id, applied)
    }

    /// Continues or fails a read that was waiting for one of its keys.
    pub fn resume_read(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        key: &[u8],
        proposer: MemberId,
        id: OperationId,
        result: Result<(), Refusal>,
    ) {
        if proposer != cx.cluster.me() {
            self.reads.resume(cx, replica, (proposer, id), result);
        } else if let Some(rounds) = self.schedule.get(cx.cluster.partition_of(key)) {
            rounds.resume_read(cx, replica, id, result);
        }
    }

    /// Called when a link comes up or a member returns.
    pub fn on_member_up(&mut self, cx: &Cx<'_>) {
        self.schedule.for_each(Rounds::resend);
        self.recovery.on_new_link(cx);
    }

    /// Called when a member becomes unreachable.
    pub fn on_member_down(&mut self) {
        self.peeks.expire_all();
        self.schedule.for_each(Rounds::resend);
    }

    /// No round outlives its epoch, so the barrier between phases need not wait for any.
    pub fn on_new_epoch(&mut self, cx: &Cx<'_>) {
        self.schedule.for_each(Rounds::reset);
        self.peeks.expire_all();
        self.recovery.on_new_epoch(cx);
        self.arrivals.retain_members(|member| cx.cluster.is_member(member));
        self.sweep.arm(cx);
    }

    /// True if this peer has copied the registers that the phase requires, and has no call that its end would cut off.
    pub fn is_phase_finished(&self, cluster: &Cluster, store: &Store) -> bool {
        // A former owner can learn the fate of its last batch only while it holds the partition.
        let is_proposing = unless_mutant!(
            FormerProposerIgnored,
            cluster.phase() == Some(Phase::Drain) && self.schedule.with_calls().any(|id| !cluster.is_owner(id)),
            false
        );

        self.recovery.is_phase_finished(cluster, store) && !is_proposing && !(cluster.is_departing() && self.in_flight() > 0)
    }

    /// True if transactions of a partition wait for this peer's rounds.
    pub fn is_proposing(&self, partition: PartitionId) -> bool {
        self.schedule.with_calls().any(|busy| busy == partition)
    }

    /// Called when the local copy of a held partition is dropped.
    pub fn on_dropped(&mut self, now: Now, partition: PartitionId) {
        if let Some(rounds) = self.schedule.get(partition) {
            rounds.reset();
        }
        self.recovery.on_dropped(now.monotonic_ms, partition);
    }

    /// Decides a partition's accepted batch, and then calls [`AntiEntropy::resume_sealing`].
    pub fn on_fenced(&mut self, cx: &Cx<'_>, partition: PartitionId) {
        self.recovery.on_fenced(cx, partition);
    }

    /// True if [`Transactions::poll`] has work.
    #[inline]
    pub fn is_due(&self, now: Now, durable: Lsn) -> bool {
        self.schedule.has_input(durable)
            || self.in_flight.has_declined()
            || !self.in_flight.deleted.is_empty()
            || self.next_wake().is_some_and(|due_ms| due_ms <= now.monotonic_ms)
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        let paused = self.paused.front().map(|(due_ms, _)| *due_ms);
        let timers = [
            self.schedule.next_wake(),
            self.recovery.next_wake(),
            self.sweep.next_wake(),
            self.lock_waits.next_wake(),
            self.peeks.next_wake(),
            self.in_flight.tickets.next_wake(),
            paused,
        ];
        timers.into_iter().flatten().min()
    }

    /// Acts on the events of a batch and on due timers.
    pub fn poll(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, anti_entropy: &mut AntiEntropy) {
        let now_ms = cx.now.monotonic_ms;
        self.in_flight.tickets.report_idle(cx, replica.store());
        if self.recovery.next_wake().is_some_and(|due_ms| due_ms <= now_ms) {
            self.recovery.poll(cx, replica, anti_entropy, &mut self.schedule);
            self.sweep.arm(cx);
        }
        if self.sweep.next_wake().is_some_and(|due_ms| due_ms <= now_ms) {
            self.sweep.run(cx, replica.store_mut(), &mut self.schedule);
        }

        for partition in self.schedule.poll(cx, replica, &mut self.in_flight) {
            if self.recovery.on_barrier(partition) {
                anti_entropy.resume_sealing(cx, replica, partition);
            }
        }
    }

    /// The number of transactions that this peer has yet to answer.
    #[inline]
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    pub fn stats(&self, cluster: &Cluster, store: &Store) -> TransactionStats {
        TransactionStats {
            recovering_partitions: cluster.partitions().filter(|id| cluster.is_owner(*id) && !is_voter(store, *id)).count() as u64,
            unsettled_partitions: cluster.partitions().filter(|id| !store.register(*id).unsettled().is_empty()).count() as u64,
            ..self.in_flight.stats
        }
    }
}
