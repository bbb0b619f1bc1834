//! The transactions of one partition at their proposer, from arrival to reply.

use super::in_flight::InFlight;
use super::router::is_abandoned;
use super::tickets::Idleness;
use crate::consensus::ConsensusMessage;
use crate::consensus::receipts::{Receipts, has_written};
use crate::consensus::ticket::{Closed, Sender, Ticket};
use crate::coordinator::Evaluator;
use crate::limits::TRANSACTION_OPERATIONS_MAX;
use crate::message::{Acks, OperationId, TransactionOutcome, TransactionRequest, TransactionResult};
use crate::peer::env::Cx;
use crate::peer::outgoing::abandoned;
use crate::peer::request::pending_transaction::{Caller, PendingCall};
use crate::ring::MemberId;
use std::collections::{BTreeMap, VecDeque};

pub(super) const TAKEN_OVER: &str = "another owner has taken over the key's partition";

/// Calls move from waiting to reading to evaluated, and back if their round is lost.
#[derive(Default, Debug)]
pub(super) struct CallQueue {
    waiting: VecDeque<PendingCall>,
    /// The calls that the current read serves. All arrived before it began.
    reading: Vec<PendingCall>,
    /// The calls of the proposed batch, with the replies to send if it is chosen.
    evaluated: Vec<(PendingCall, TransactionResult)>,
    /// No call has an earlier deadline.
    earliest_deadline_ms: u64,
    /// The transactions that each sender's calls since the last round have reported as answered.
    closed: BTreeMap<Sender, Closed>,
    idleness: Idleness,
}

impl CallQueue {
    pub fn push(&mut self, call: PendingCall) {
        if let Some(ticket) = &call.ticket {
            self.record_closed(ticket);
        }

        self.earliest_deadline_ms = self.next_deadline().map_or(call.deadline_ms, |earliest| earliest.min(call.deadline_ms));
        self.waiting.push_back(call);
    }

    pub fn record_closed(&mut self, ticket: &Ticket) {
        let closed = self.closed.entry(ticket.sender).or_default();
        if closed.count() < ticket.closed.count() {
            closed.clone_from(&ticket.closed);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.reading.is_empty() && self.evaluated.is_empty()
    }

    pub fn next_deadline(&self) -> Option<u64> {
        (!self.is_empty()).then_some(self.earliest_deadline_ms)
    }

    /// The transactions that are in no batch.
    pub fn unproposed(&self) -> impl Iterator<Item = &TransactionRequest> {
        self.reading.iter().chain(&self.waiting).map(|call| &call.transaction)
    }

    /// The outcomes that the proposed batch has for other peers.
    pub fn forwarded_outcomes(&self) -> impl Iterator<Item = (MemberId, OperationId, &TransactionOutcome)> {
        self.evaluated.iter().filter_map(|(call, reply)| match (call.caller, reply) {
            (Caller::Peer(sender, id), Ok(outcome)) => Some((sender, id, outcome)),
            _ => None,
        })
    }

    /// Selects the calls of the next round, starting with any that the last one left.
    pub fn begin_read(&mut self) -> &[PendingCall] {
        self.reading.reserve_exact(self.waiting.len().min(TRANSACTION_OPERATIONS_MAX));
        let mut steps: usize = self.reading.iter().map(|call| call.transaction.own_steps().len()).sum();
        while let Some(call) =
            self.waiting.pop_front_if(|call| steps + call.transaction.own_steps().len() <= TRANSACTION_OPERATIONS_MAX)
        {
            steps += call.transaction.own_steps().len();
            self.reading.push(call);
        }
        &self.reading
    }

    /// Like [`CallQueue::begin_read`], but selects only the oldest reading of the mark.
    pub fn begin_held_read(&mut self) -> &[PendingCall] {
        while let Some(call) = self.reading.pop() {
            self.waiting.push_front(call);
        }
        let oldest = self.waiting.iter().position(|call| call.transaction.mark().is_some());
        self.reading.extend(oldest.and_then(|index| self.waiting.remove(index)));
        &self.reading
    }

    /// Ends the calls whose read has failed. If some need space, the others get another try without them.
    pub fn fail_read(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight, reason: &str) {
        let adds_data = self.reading.iter().any(|call| call.transaction.adds_data());
        for call in self.reading.extract_if(.., |call| call.transaction.adds_data() == adds_data) {
            in_flight.give_up(cx, call, false, reason);
        }
    }

    /// Ends the calls of the finished read whose clients have given them up.
    pub fn end_abandoned(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight) {
        for call in Vec::from_iter(self.reading.extract_if(.., |call| is_abandoned(cx, call))) {
            in_flight.reply(cx, call, Err(abandoned()));
        }
    }

    /// Evaluates the first call of the finished read, and as many more as fit in the batch. Returns those for whose receipts
    /// there is no room.
    pub fn evaluate(&mut self, evaluator: &mut Evaluator<'_>, receipts: &mut Receipts, now_ms: u64) -> Vec<PendingCall> {
        self.idleness.forget_idle_senders(receipts, now_ms);
        receipts.close(std::mem::take(&mut self.closed));

        self.evaluated.reserve_exact(self.reading.len());
        let mut calls = std::mem::take(&mut self.reading).into_iter().peekable();
        let mut refused = Vec::new();
        let mut is_first = true;
        while let Some(call) = calls.next_if(|call| std::mem::take(&mut is_first) || evaluator.has_room_for(&call.transaction)) {
            let reply = match call.ticket.as_ref().filter(|_| !evaluator.has_recorded(&call.transaction)) {
                None => evaluator.run(&call.transaction),
                Some(ticket) if receipts.is_full_for(ticket) => {
                    refused.push(call);
                    continue;
                }
                Some(ticket) => receipts.run_once(ticket, || evaluator.run(&call.transaction)),
            };
            self.evaluated.push((call, reply));
        }
        self.reading.extend(calls);
        refused
    }

    /// The evaluated transactions, with their replies.
    pub fn evaluated_mut(&mut self) -> impl Iterator<Item = (&TransactionRequest, &mut TransactionResult)> {
        self.evaluated.iter_mut().map(|(call, reply)| (&call.transaction, reply))
    }

    /// Sends the replies of the evaluated calls.
    pub fn confirm(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight, acks: &Acks) {
        for (call, mut reply) in std::mem::take(&mut self.evaluated) {
            if let Ok(outcome) = &mut reply
                && outcome.fencing_token != 0
            {
                for receipt in outcome.results.iter_mut().filter_map(|result| result.receipt.as_mut()) {
                    receipt.acks.clone_from(acks);
                }
            }
            in_flight.reply(cx, call, reply);
        }
    }

    /// Discards the replies of a batch that can no longer be chosen.
    pub fn retry(&mut self) {
        self.reading.splice(..0, self.evaluated.drain(..).map(|(call, _)| call));
    }

    /// Ends the calls that wrote to a batch whose fate is unknown, and retries the others.
    pub fn abandon_batch(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight, reason: &str) {
        for (call, _) in self.evaluated.extract_if(.., |(_, reply)| has_written(reply)) {
            in_flight.give_up(cx, call, true, reason);
        }
        self.retry();
    }

    /// Returns the calls that are in no batch to their senders, which try another owner.
    pub fn decline_unproposed(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight, reason: &str) {
        for call in self.reading.drain(..).chain(self.waiting.drain(..)) {
            in_flight.give_up(cx, call, false, reason);
        }
    }

    /// Like [`CallQueue::decline_unproposed`], but the calls may return if a better owner declines them.
    pub fn pass_on(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight) {
        for mut call in std::mem::take(&mut self.reading).into_iter().chain(std::mem::take(&mut self.waiting)) {
            match call.caller {
                // Its sender could not be told.
                Caller::Peer(to, _) if !cx.cluster.has_link(to) => self.waiting.push_back(call),
                Caller::Peer(to, id) => {
                    in_flight.close_call(cx, call);
                    cx.send_consensus([to], ConsensusMessage::Moved { id });
                }
                _ => {
                    call.tried.clear();
                    in_flight.give_up(cx, call, false, TAKEN_OVER);
                }
            }
        }
    }

    /// Ends all calls.
    pub fn give_up(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight, reason: &str) {
        self.give_up_until(cx, in_flight, u64::MAX, reason);
    }

    /// Ends the calls whose deadline is at or before `now_ms`.
    pub fn give_up_until(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight, now_ms: u64, reason: &str) {
        if self.next_deadline().is_none_or(|deadline_ms| deadline_ms > now_ms) {
            return;
        }

        // An evaluated write has been proposed, so it may still take effect.
        for (call, reply) in self.evaluated.extract_if(.., |(call, _)| call.deadline_ms <= now_ms) {
            in_flight.give_up(cx, call, has_written(&reply), reason);
        }

        let (overdue, waiting): (VecDeque<PendingCall>, _) = self.waiting.drain(..).partition(|call| call.deadline_ms <= now_ms);
        for call in self.reading.extract_if(.., |call| call.deadline_ms <= now_ms).chain(overdue) {
            in_flight.give_up(cx, call, false, reason);
        }
        self.waiting = waiting;

        let calls = self.waiting.iter().chain(&self.reading).chain(self.evaluated.iter().map(|(call, _)| call));
        self.earliest_deadline_ms = calls.map(|call| call.deadline_ms).min().unwrap_or(0);
    }
}
