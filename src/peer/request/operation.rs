//! A coordinator's in-flight operations: deadlines, retransmission and completion. `write`, `read` and `forward` advance
//! them.

use super::forward::Forwarding;
use super::read::read_failure;
use super::retry::WriteId;
use crate::coordinator::{Demand, Inquiry, Intent, Read, Remembered, Scan, Walk, Write};
use crate::limits::RETRY_HINT_MS;
use crate::message::{Failure, FailureKind, Forwarded, Message, OperationId, Position, Reply};
use crate::peer::{CHECK_MS, Now, Origin, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Path, Sealed, Seen};
use bytes::Bytes;

/// Where an operation's result goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum ReplyTo {
    /// To a client of this peer.
    Client(Origin),
    /// To a peer that has forwarded a request.
    Peer(MemberId, OperationId),
    /// To a scan of this peer that waits for the key.
    Scan(OperationId),
    /// To a write of this peer that needs to see the key first.
    Write(OperationId),
}

/// An in-flight operation. There may be thousands of reads, so data that reads do not need is boxed.
#[derive(Debug)]
pub(in crate::peer) struct Operation {
    pub to: ReplyTo,
    pub deadline_ms: u64,
    pub machine: Machine,
    /// True if the response should include a causal context.
    pub wants_context: bool,
}

/// The client's side of a write that is not in the operation table.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) struct Caller {
    pub to: ReplyTo,
    pub deadline_ms: u64,
    pub wants_context: bool,
}

impl Caller {
    #[inline]
    pub fn operation(self, machine: Machine) -> Operation {
        Operation { to: self.to, deadline_ms: self.deadline_ms, machine, wants_context: self.wants_context }
    }
}

impl Operation {
    pub fn caller(&self) -> Caller {
        Caller { to: self.to, deadline_ms: self.deadline_ms, wants_context: self.wants_context }
    }
}

/// The state machine of an operation.
#[derive(Debug)]
pub(in crate::peer) enum Machine {
    /// A write that waits for the disk, for a read from other owners, or for its first attempt.
    PendingWrite(Box<PendingWrite>),
    /// A write being replicated. `removal` is the session and sequence number of a delete whose result is kept for retries.
    Write { write: Write, removal: Option<(u64, u64)> },
    /// A read and its response options.
    Read { read: Read, answer: ReplyOptions },
    /// A scan.
    Scan(Box<Scan>),
    /// A `why` request. `path` is in the client's syntax.
    Why { inquiry: Inquiry, path: String },
    /// A forwarded request.
    Forward(Forwarding),
}

/// A write that has not been prepared yet. It is moved several times, so rarely used fields are boxed.
#[derive(Debug)]
pub(in crate::peer) struct PendingWrite {
    /// The key's partition.
    pub partition: PartitionId,
    pub key: Bytes,
    pub intent: Intent,
    pub sealed: Option<Box<Sealed>>,
    pub demand: Demand,
    /// The expiry time (Unix milliseconds), or 0 for none.
    pub expiry_ms: u64,
    /// Present if the client may retry the write.
    pub id: Option<WriteId>,
    /// True once the key has been read from other owners to bring the local replica up to date.
    pub has_caught_up: bool,
    /// For a retry, the dedup entry of the first attempt. The key's current state is replicated again, unless
    /// `waits_for_first_attempt` or `repeated_delete` applies.
    pub again: Option<Box<Remembered>>,
}

impl PendingWrite {
    /// True for a retried delete that has no context and created no dot. It replicates nothing and reports the first attempt's
    /// result.
    pub fn waits_for_first_attempt(&self) -> bool {
        self.sealed.is_none() && self.again.as_ref().is_some_and(|first| first.count == 0)
    }

    /// For a retried delete that has a context and created no dot, the dots that the first attempt superseded. Such a delete is
    /// prepared again: it is idempotent, as it removes only versions in its context, and local state does not show whether the
    /// first attempt was applied.
    pub fn repeated_delete(&self) -> Option<&Seen> {
        self.again.as_ref().filter(|first| self.sealed.is_some() && first.count == 0).map(|first| &first.covered)
    }
}

/// The parameters of a read.
#[derive(Debug)]
pub(in crate::peer) struct ReadParams {
    pub id: OperationId,
    pub to: ReplyTo,
    pub deadline_ms: u64,
    /// The key's partition.
    pub partition: PartitionId,
    pub key: Bytes,
    pub r: usize,
    /// Dots that the result must have seen. Boxed because most reads have none.
    pub must_see: Option<Box<Seen>>,
    pub path: Path,
    pub last_writer_wins: bool,
    pub wants_context: bool,
}

/// The response options of a read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::peer) struct ReplyOptions {
    pub path: Path,
    pub last_writer_wins: bool,
}

impl Peer {
    /// Registers an operation and schedules its periodic check.
    pub(in crate::peer) fn begin(&mut self, now: Now, id: OperationId, operation: Operation) {
        self.requests.resend_budget.earn();
        self.requests.checks.push_back((now.monotonic_ms + CHECK_MS, id));
        self.requests.operations.insert(id, operation);
    }

    /// Ends an operation at its deadline. Otherwise resends its unanswered requests, if the retransmission budget allows.
    fn check(&mut self, now: Now, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get(&id) else { return };
        let is_hopeless = matches!(&operation.machine, Machine::Write { write, .. } if write.is_hopeless());
        if now.monotonic_ms >= operation.deadline_ms || is_hopeless {
            return self.end_without_quorum(id, outbox);
        }
        match &operation.machine {
            Machine::PendingWrite(pending) if pending.waits_for_first_attempt() => self.reply_to_retried_delete(now, id, outbox),
            // These have no replica requests to resend.
            Machine::PendingWrite(_) | Machine::Forward(_) => {}
            _ if self.requests.resend_budget.take() => self.resend(now, id),
            _ => {}
        }
        let Some(operation) = self.requests.operations.get(&id) else { return };
        let next = (now.monotonic_ms + CHECK_MS).min(operation.deadline_ms);
        let at = self.requests.checks.partition_point(|check| check.0 <= next);
        self.requests.checks.insert(at, (next, id));
        // Reachability may have changed without any response arriving: a link came up, or a member was marked dead.
        self.refresh_read_targets(now, id, outbox);
    }

    /// Resends an operation's unanswered requests.
    fn resend(&mut self, now: Now, id: OperationId) {
        let walk = match self.requests.operations.get(&id).map(|operation| &operation.machine) {
            Some(Machine::Write { write, .. }) => self.cluster.preference_list(self.cluster.partition_of(write.key())),
            _ => Walk::default(),
        };
        match self.requests.operations.get_mut(&id).map(|operation| &mut operation.machine) {
            Some(Machine::Write { write, .. }) => write.send(id, &walk, self.outgoing.effects()),
            Some(Machine::Read { read, .. }) => read.again(id, now.monotonic_ms, self.outgoing.effects()),
            Some(Machine::Scan(scan)) => scan.send(id, self.outgoing.effects()),
            Some(Machine::Why { inquiry, .. }) => inquiry.send(id, self.outgoing.effects()),
            Some(Machine::PendingWrite(_) | Machine::Forward(_)) | None => {}
        }
    }

    /// Resends unanswered requests when a link comes up. They may have been lost with the old link, or started while there was
    /// none.
    pub(in crate::peer) fn on_new_link(&mut self, now: Now) {
        let ids: Vec<OperationId> = self.requests.operations.iter().map(|(id, _)| id).collect();
        ids.into_iter().for_each(|id| self.resend(now, id));
    }

    /// Updates all operations after a member has become unreachable.
    pub(in crate::peer) fn on_link_lost(&mut self, member: MemberId, outbox: &mut Vec<Output>) {
        self.fail_over_digest_reads(self.now, member, outbox);
        let ids: Vec<OperationId> = self.requests.operations.iter().map(|(id, _)| id).collect();
        for id in ids {
            let Some(operation) = self.requests.operations.get(&id) else { continue };
            match &operation.machine {
                Machine::Read { .. } => self.refresh_read_targets(self.now, id, outbox),
                Machine::Scan(scan) if scan.waits_for(member) => self.fail_over_scan(id, outbox),
                Machine::Why { .. } => self.fail_over_why(id, member, outbox),
                Machine::Forward(_) => self.fail_over_forward(id, member, outbox),
                Machine::Write { .. } => self.replicate_to_fallbacks(id),
                _ => {}
            }
        }
    }

    /// Ends an operation that has not reached its quorum, with the best available result or an error.
    pub(super) fn end_without_quorum(&mut self, id: OperationId, outbox: &mut Vec<Output>) {
        let Some(operation) = self.requests.operations.get_mut(&id) else { return };
        if let Machine::Read { read, .. } = &mut operation.machine {
            read.judge_at(self.now.wall_ms);
            if let Some(merged) = read.settle() {
                return self.finish_read(self.now, id, &merged, outbox);
            }
        }
        let Some(operation) = self.requests.operations.get(&id) else { return };
        if matches!(operation.machine, Machine::Why { .. }) {
            return self.finish_why(id, outbox);
        }
        let (kind, message) = match &operation.machine {
            Machine::Why { .. } => unreachable!("the operation was already answered with a partial result"),
            Machine::PendingWrite(pending) if pending.again.is_some() => (
                FailureKind::Unknown,
                "the first attempt timed out. It may or may not take effect: read the key to check".to_string(),
            ),
            Machine::PendingWrite(_) => {
                (FailureKind::Unavailable, "timed out reading the key; nothing was written, try again".to_string())
            }
            Machine::Write { write, .. } => {
                let (acks, needed, refusals) = write.progress();
                let why = if refusals.is_empty() { String::new() } else { format!("; refused by others: {}", refusals.join("; ")) };
                let message = format!(
                    "the write timed out with {acks} of the {needed} acknowledgements required{why}. It may or may not take \
                     effect: read the key to check"
                );
                (FailureKind::Unknown, message)
            }
            Machine::Read { read, .. } => (FailureKind::Unavailable, read_failure(&read.failure())),
            Machine::Scan(scan) => {
                let (answered, asked) = scan.progress();
                (FailureKind::Unavailable, format!("{answered} of {asked} peers answered the scan in time: try again"))
            }
            Machine::Forward(forwarding) if forwarding.is_write() => {
                let name = self.cluster.name_of(forwarding.target());
                (FailureKind::Unknown, format!("{name}, which received the write, did not respond. It may or may not take effect"))
            }
            Machine::Forward(forwarding) => {
                let name = self.cluster.name_of(forwarding.target());
                (FailureKind::Unavailable, format!("{name}, an owner of the key, did not answer in time: try again"))
            }
        };
        self.fail(id, kind, message, if kind == FailureKind::Unknown { 0 } else { RETRY_HINT_MS }, outbox);
    }

    /// Ends an operation with a failure.
    pub(in crate::peer) fn fail(
        &mut self,
        id: OperationId,
        kind: FailureKind,
        message: String,
        retry_after_ms: u32,
        outbox: &mut Vec<Output>,
    ) {
        let Some(operation) = self.requests.operations.remove(&id) else { return };
        let failure = Reply::Failed(Failure { kind, message, retry_after_ms });
        match operation.to {
            // A failed internal read also fails its parent scan or write.
            ReplyTo::Scan(parent) => self.end_without_quorum(parent, outbox),
            ReplyTo::Write(parent) => {
                let message =
                    "too few owners of the key responded to the read that precedes this write: try again later".to_string();
                self.fail(parent, FailureKind::Unavailable, message, RETRY_HINT_MS, outbox);
            }
            to => self.reply(to, failure, Position(0), outbox),
        }
    }

    /// Sends an operation's result, and counts it if it is a failure.
    pub(in crate::peer) fn reply(&mut self, to: ReplyTo, reply: Reply, after: Position, outbox: &mut Vec<Output>) {
        if matches!(reply, Reply::Failed(_)) {
            self.stats.counts_mut().failed += 1;
        }
        self.send_reply(to, reply, after, outbox);
    }

    /// Sends a reply without counting it.
    #[inline]
    pub(super) fn send_reply(&mut self, to: ReplyTo, reply: Reply, after: Position, outbox: &mut Vec<Output>) {
        match to {
            ReplyTo::Client(origin) => outbox.push(Output::Reply { to: origin, reply, after }),
            ReplyTo::Peer(member, operation) => {
                let message = Message::Forwarded(Box::new(Forwarded { operation, reply }));
                self.respond(member, message, after, outbox);
            }
            ReplyTo::Scan(_) | ReplyTo::Write(_) => unreachable!("local operations are completed by their own handlers"),
        }
    }

    pub(in crate::peer) fn end_overdue_operations(&mut self, outbox: &mut Vec<Output>) {
        let is_over = |operation: &Operation| operation.deadline_ms <= self.now.monotonic_ms;
        let over: Vec<OperationId> =
            self.requests.operations.iter().filter(|(_, operation)| is_over(operation)).map(|(id, _)| id).collect();
        if !over.is_empty() {
            tracing::warn!(operations = over.len(), "process pause detected; timing out in-flight operations");
        }
        over.into_iter().for_each(|id| self.end_without_quorum(id, outbox));
    }

    /// Runs the periodic checks that are due.
    pub(in crate::peer) fn check_operations(&mut self, now: Now, outbox: &mut Vec<Output>) {
        while self.requests.checks.front().is_some_and(|check| check.0 <= now.monotonic_ms) {
            let Some((_, id)) = self.requests.checks.pop_front() else { break };
            self.check(now, id, outbox);
        }
    }
}
