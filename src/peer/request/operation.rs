//! A coordinator's in-flight operations: deadlines, retransmission and completion. `write`, `read` and `forward` advance
//! them.

use super::forward::Forwarding;
use super::large_read::leave_out;
use super::ordered_delete::Order;
use super::partial_write::Inquiry;
use super::prior_read::{Extent, PriorRead};
use super::query::send_asks;
use super::read::read_failure;
use super::read_mode::ReadMode;
use super::retry::WriteId;
use super::scan::send_scan;
use super::{Diverted, Requests};
use crate::broken::unless_mutant;
use crate::coordinator::{Fanout, Intent, PreferenceList, QueryRound, Read, RecordedWrite, Scan, WhyQuery, Write, WriteConcern};
use crate::message::forwarding::{ForwardBody, ForwardMessage};
use crate::message::values::BriefReply;
use crate::message::{Failure, FailureKind, KeyRead, Lsn, OperationId, Quorum, Reply};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::outgoing::{FeedId, FeedRead, Part, UpdateId};
use crate::peer::replica::{LocalCardinality, Replica};
use crate::peer::{CHECK_MS, Effect, Now, Origin, Response};
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use crate::storage::Reuse;
use crate::vclock::{DotSet, ExpiresAt, Path, Selection, SignedContext};
use bytes::Bytes;
use std::sync::Arc;

/// Where an operation's result goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) enum ReplyTo {
    /// To a client of this peer.
    Client(Origin),
    /// To a local frontend, with the other replies to its call.
    Part(Part),
    /// To an update at this peer.
    Update(UpdateId),
    /// To a peer that has forwarded a request.
    Peer(MemberId, OperationId),
    /// To a scan of this peer that waits for the key.
    Scan(OperationId),
    /// To a request for changes at this peer.
    Feed(FeedId),
    /// To a write of this peer that needs to see the key first.
    Write(OperationId),
    /// For a read that only repairs, and for a forwarded transaction, which has its own record of its caller.
    Nowhere,
}

impl ReplyTo {
    /// Whether the result of a read with this destination will be needed again.
    #[inline]
    pub fn reuse(self) -> Reuse {
        if matches!(self, ReplyTo::Update(_) | ReplyTo::Write(_)) { Reuse::AtOnce } else { Reuse::Likely }
    }

    /// True if a client of this peer has given up the write.
    #[inline]
    pub fn is_abandoned(self, cx: &Cx<'_>) -> bool {
        match self {
            ReplyTo::Client(call) => cx.outgoing.requesters.is_abandoned(call),
            ReplyTo::Update(id) => cx.outgoing.requesters.is_update_abandoned(id),
            _ => false,
        }
    }
}

/// An in-flight operation. There may be thousands of reads, so data that reads do not need is boxed.
#[derive(Debug)]
pub(in crate::peer) struct ActiveOperation {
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
    /// The id under which the write was suspended. It keeps that id, which appears in logs, and its scheduled check.
    pub resumed: Option<OperationId>,
}

impl Caller {
    #[inline]
    pub fn operation(self, machine: Machine) -> ActiveOperation {
        ActiveOperation { to: self.to, deadline_ms: self.deadline_ms, machine, wants_context: self.wants_context }
    }
}

impl ActiveOperation {
    pub fn caller(&self, id: OperationId) -> Caller {
        Caller { resumed: Some(id), to: self.to, deadline_ms: self.deadline_ms, wants_context: self.wants_context }
    }
}

/// The state machine of an operation.
#[derive(Debug)]
pub(in crate::peer) enum Machine {
    /// A write that waits for the disk, for a read from other owners, or for its first attempt.
    PendingWrite(Box<PendingWrite>),
    /// A write being replicated. `delete_id` is the session and sequence number of a delete whose result is kept for retries.
    Write { write: Write, delete_id: Option<(u64, u64)> },
    /// A read and its response options.
    Read { read: Read, options: ReplyOptions },
    /// A scan.
    Scan(Box<Scan>),
    /// A round of a query.
    Query(Box<QueryRound>),
    /// A `detail` request. `path` is in the client's syntax.
    Why { query: WhyQuery, path: String },
    /// A forwarded request or transaction.
    Forward(Forwarding),
}

/// A write that has not been prepared yet. It is moved several times, so rarely used fields are boxed.
#[derive(Debug)]
pub(in crate::peer) struct PendingWrite {
    /// The key's partition.
    pub partition: PartitionId,
    pub key: Bytes,
    pub intent: Intent,
    pub signed: Option<Box<SignedContext>>,
    pub quorum: Quorum,
    pub concern: WriteConcern,
    pub expires_at: ExpiresAt,
    /// Present if the write keeps its key's expiry.
    pub kept: Option<KeyRead>,
    /// See `PlainWrite::last_writer_wins`.
    pub last_writer_wins: bool,
    pub inquiry: Inquiry,
    /// True for the edit of a Redis command.
    pub is_type_checked: bool,
    pub order: Order,
    /// Present if the client may retry the write.
    pub id: Option<WriteId>,
    /// The last read from other owners that was to bring the local replica up to date.
    pub caught_up: Option<(Extent, PriorRead)>,
    /// For a delete of counters that has probed the owners, the dots that they have reported.
    pub reported: Option<Box<DotSet>>,
    /// For a retry, the dedup entry of the first attempt. The key's current state is replicated again, unless
    /// `waits_for_first_attempt` or `repeated_delete` applies.
    pub first_attempt: Option<Box<RecordedWrite>>,
}

impl PendingWrite {
    /// True for a retried delete that has no context and created no dot. It replicates nothing and reports the first attempt's
    /// result.
    pub fn waits_for_first_attempt(&self) -> bool {
        self.signed.is_none() && self.first_attempt.as_ref().is_some_and(|first| first.count == 0)
    }

    /// For a retried delete that has a context and created no dot, the dots that the first attempt superseded. Such a delete is
    /// prepared again: it is idempotent, as it removes only versions in its context, and local state does not show whether the
    /// first attempt was applied.
    pub fn repeated_delete(&self) -> Option<&DotSet> {
        self.first_attempt.as_ref().filter(|first| self.signed.is_some() && first.count == 0).map(|first| &first.covered)
    }
}

/// The parameters of a read.
#[derive(Clone, Debug)]
pub(in crate::peer) struct ReadParams {
    pub id: OperationId,
    pub to: ReplyTo,
    pub deadline_ms: u64,
    /// The key's partition.
    pub partition: PartitionId,
    pub key: Bytes,
    pub r: usize,
    /// True if only complete owners count towards `r`.
    pub is_strict: bool,
    /// Dots that the result must have seen. Boxed because most reads have none.
    pub must_see: Option<Box<DotSet>>,
    pub path: Path,
    pub mode: ReadMode,
    pub last_writer_wins: bool,
    pub wants_context: bool,
    /// True if a write will be prepared against the local replica, which must then be repaired even if it was too slow to respond.
    pub precedes_write: bool,
}

impl ReadParams {
    /// The part to read, if the local replica shows that it costs less than the whole.
    #[inline]
    pub fn selection(&self, cluster: &Cluster, replica: &Replica, lookup: LookupHint) -> Option<Arc<Selection>> {
        let is_collection =
            || cluster.is_owner(self.partition) && replica.store().is_collection_at(self.partition, &self.key, lookup);
        match &self.mode {
            ReadMode::Sample(paths) if is_collection() => Some(Arc::new(Selection::sample(paths.iter().cloned().collect()))),
            ReadMode::Prior(selection) if is_collection() => Some(selection.clone()),
            ReadMode::Value if !self.path.is_root() && is_collection() => {
                let mut selection = Selection::of(&self.path);
                if self.last_writer_wins {
                    // The path may belong to a whole document that has lost.
                    selection.add_sample();
                }
                Some(Arc::new(selection))
            }
            _ => None,
        }
    }

    /// For a count of members, its result at the local replica.
    #[inline]
    pub fn count_locally(&self, cluster: &Cluster, replica: &mut Replica) -> Option<LocalCardinality> {
        let ReadMode::Cardinality { query, .. } = &self.mode else { return None };
        replica.read_cardinality(cluster, self.partition, &self.key, query)
    }
}

/// The response options of a read.
#[derive(Debug)]
pub(in crate::peer) struct ReplyOptions {
    pub path: Path,
    pub last_writer_wins: bool,
    pub mode: ReadMode,
    /// See [`ReadParams::precedes_write`].
    pub precedes_write: bool,
    /// The parameters of a partial read, which may have to start over for the whole key.
    pub partial: Option<Box<ReadParams>>,
    /// The result, if the partial read only has to confirm it.
    pub cardinality: Option<Box<LocalCardinality>>,
}

impl Requests {
    /// Registers an operation and schedules its periodic check.
    pub fn begin(&mut self, now: Now, id: OperationId, operation: ActiveOperation) {
        self.resend_budget.deposit();
        self.checks.push_back((now.monotonic_ms + CHECK_MS, id));
        self.operations.insert(id, operation);
    }

    /// Like [`Requests::begin`], for an operation that may have been in the table before.
    #[inline]
    pub(super) fn register(&mut self, now: Now, id: OperationId, is_resumed: bool, operation: ActiveOperation) {
        if is_resumed { self.operations.insert(id, operation) } else { self.begin(now, id, operation) }
    }

    /// Ends an operation at its deadline. Otherwise resends its unanswered requests, if the retransmission budget allows.
    pub fn check(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        self.prune_stragglers(cx, replica, id);
        let Some(operation) = self.operations.get(&id) else { return };
        let is_quorum_impossible = matches!(&operation.machine, Machine::Write { write, .. } if write.is_quorum_impossible());
        if cx.now.monotonic_ms >= operation.deadline_ms || is_quorum_impossible {
            self.end_without_quorum(cx, replica, id);
            return;
        }

        match &operation.machine {
            Machine::PendingWrite(pending) if pending.waits_for_first_attempt() => self.reply_to_retried_delete(cx, replica, id),
            // These have no replica requests to resend.
            Machine::PendingWrite(_) | Machine::Forward(_) => {}
            Machine::Write { write, .. } if write.is_bulky() => {}
            _ if self.resend_budget.take() => self.resend(cx, id),
            _ => {}
        }

        let Some(operation) = self.operations.get(&id) else { return };
        self.schedule_check(cx.now, id, operation.deadline_ms);
        // Reachability may have changed without any response arriving: a link came up, or a member was marked dead.
        self.refresh_read_targets(cx, replica, id);
    }

    /// Resends an operation's unanswered requests.
    pub(super) fn resend(&mut self, cx: &mut Cx<'_>, id: OperationId) {
        let preference_list = match self.operations.get(&id).map(|operation| &operation.machine) {
            Some(Machine::Write { write, .. }) => cx.cluster.preference_list(cx.cluster.partition_of(write.key())),
            _ => PreferenceList::default(),
        };
        match self.operations.get_mut(&id).map(|operation| &mut operation.machine) {
            Some(Machine::Write { write, .. }) => write.send(id, &preference_list, cx.outgoing.messages()),
            Some(Machine::Read { read, .. }) => read.resend(id, cx.now.monotonic_ms, cx.outgoing.messages()),
            Some(Machine::Scan(scan)) => send_scan(cx, id, scan),
            Some(Machine::Query(round)) => send_asks(cx, round.requests(id)),
            Some(Machine::Why { query, .. }) => query.send(id, cx.outgoing.messages()),
            Some(Machine::PendingWrite(_) | Machine::Forward(_)) | None => {}
        }
    }

    /// Resends unanswered requests when a link comes up. They may have been lost with the old link, or started while there was
    /// none.
    pub fn on_new_link(&mut self, cx: &mut Cx<'_>) {
        let ids: Vec<OperationId> = self.operations.iter().map(|(id, _)| id).collect();
        for id in ids {
            self.resend(cx, id);
        }
    }

    /// Updates all operations after a member has become unreachable.
    pub fn on_link_lost(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, member: MemberId) {
        self.abandon_read_rounds(cx, replica, |target| target == member);

        let ids: Vec<OperationId> = self.operations.iter().map(|(id, _)| id).collect();
        for id in ids {
            let Some(operation) = self.operations.get(&id) else { continue };
            match &operation.machine {
                Machine::Read { .. } => self.refresh_read_targets(cx, replica, id),
                Machine::Scan(_) | Machine::Query(_) => self.fail_over_scan(cx, replica, id, member),
                Machine::Why { .. } => self.fail_over_why(cx, replica, id, member),
                Machine::Forward(_) => self.fail_over_forward(cx, replica, id, member),
                Machine::Write { .. } => self.replicate_to_fallbacks(cx, id),
                _ => {}
            }
        }
    }

    /// Stops waiting for stuck members in reads, scans, chunk writes and transactions.
    pub fn avoid_stuck_members(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        for id in Vec::from_iter(self.operations.iter().map(|(id, _)| id)) {
            self.reassign_read(cx, id);
            self.reassign_scan(cx, id);
            self.prune_stragglers(cx, replica, id);
            if self.forwarded_transaction(id).is_some_and(|call| call.is_stuck(cx.health())) {
                self.end_without_quorum(cx, replica, id);
            }
        }
    }

    /// Ends an operation that has not reached its quorum, with the best available result or an error.
    pub(super) fn end_without_quorum(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId) {
        if let Some(call) = self.take_transaction(id) {
            self.diverted.push(Diverted::Unanswered(call));
            return;
        }

        let Some(operation) = self.operations.get_mut(&id) else { return };
        if let Machine::Read { read, options } = &mut operation.machine {
            read.set_wall_time(cx.now.wall_ms);
            if let Some(merged) = read.partial_result() {
                self.finish_read(cx, replica, id, &merged);
                return;
            }

            // Fallback nodes and incomplete owners may still make up a quorum for the whole value.
            if cx.now.monotonic_ms < operation.deadline_ms
                && let Some(params) = options.partial.take()
            {
                self.operations.remove(&id);
                self.read_whole(cx, replica, *params);
                return;
            }
        }

        let Some(operation) = self.operations.get(&id) else { return };
        if matches!(operation.machine, Machine::Why { .. }) {
            self.finish_why(cx, replica, id);
            return;
        }

        // A burst of large reads may outlast their timeout. The frontend paces them once it knows their cost.
        if let Machine::Forward(forwarding) = &operation.machine
            && let Some(cost) = self.large_replies.cost_if_queued(cx, forwarding)
            && leave_out(cx, operation.to, forwarding, cost)
        {
            self.operations.remove(&id);
            return;
        }

        let (kind, message) = match &operation.machine {
            Machine::Why { .. } => unreachable!("a `why` request is finished above"),
            Machine::PendingWrite(pending) if pending.first_attempt.is_some() => (
                FailureKind::Unknown,
                "the first attempt timed out. It may or may not take effect: read the key to check".to_string(),
            ),
            Machine::PendingWrite(_) => {
                (FailureKind::Unavailable, "timed out reading the key; nothing was written, try again".to_string())
            }
            Machine::Write { write, .. } => {
                let (acks, needed, rejections) = write.progress();
                let detail =
                    if rejections.is_empty() { String::new() } else { format!("; refused by others: {}", rejections.join("; ")) };
                let message = format!(
                    "the write timed out with {acks} of the {needed} acknowledgements required{detail}. It may or may not take \
                     effect: read the key to check"
                );
                (FailureKind::Unknown, message)
            }
            Machine::Read { read, .. } => (FailureKind::Unavailable, read_failure(&read.failure())),
            Machine::Scan(scan) => (FailureKind::Unavailable, unanswered_scan(scan.progress())),
            Machine::Query(round) => (FailureKind::Unavailable, unanswered_scan(round.progress())),
            Machine::Forward(forwarding) if forwarding.is_write() => {
                let name = cx.cluster.name_of(forwarding.target());
                (FailureKind::Unknown, format!("{name}, which received the write, did not respond. It may or may not take effect"))
            }
            Machine::Forward(forwarding) => {
                let name = cx.cluster.name_of(forwarding.target());
                (FailureKind::Unavailable, format!("{name}, an owner of the key, did not answer in time: try again"))
            }
        };

        self.fail(cx, replica, id, Failure::new(kind, message));
    }

    /// Ends an operation with a failure.
    pub fn fail(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, failure: Failure) {
        let Some(operation) = self.operations.remove(&id) else { return };
        if let Machine::Write { write, .. } = &operation.machine {
            self.probes.remove(&(write.key().clone(), id));
        }

        match operation.to {
            ReplyTo::Write(parent) if matches!(operation.machine, Machine::Write { .. }) => {
                self.on_probed(cx, replica, parent, &[])
            }
            // A failed internal read also fails its parent scan or write.
            ReplyTo::Scan(parent) => self.end_without_quorum(cx, replica, parent),
            ReplyTo::Feed(feed) => cx.outgoing.feed_reads.push(FeedRead { feed, value: None }),
            ReplyTo::Write(parent) => self.on_prior_read_failed(cx, replica, parent),
            ReplyTo::Nowhere => {}
            to => send_reply(cx, to, failure.into(), Lsn(0)),
        }
        self.keep_late_delete(id, operation);
    }

    pub fn end_overdue_operations(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        let is_overdue = |operation: &ActiveOperation| operation.deadline_ms <= cx.now.monotonic_ms;
        let overdue: Vec<OperationId> =
            self.operations.iter().filter(|(_, operation)| is_overdue(operation)).map(|(id, _)| id).collect();
        if !overdue.is_empty() {
            tracing::warn!(operations = overdue.len(), "process pause detected; timing out in-flight operations");
        }
        for id in overdue {
            self.end_without_quorum(cx, replica, id);
        }
    }

    /// Schedules the next check of an operation, at its deadline at the latest.
    pub(super) fn schedule_check(&mut self, now: Now, id: OperationId, deadline_ms: u64) {
        let next = (now.monotonic_ms + CHECK_MS).min(deadline_ms);
        self.checks.insert(self.checks.partition_point(|check| check.0 <= next), (next, id));
    }

    /// Removes a check that is due. Its operation may have ended.
    #[inline]
    pub fn pop_due_check(&mut self, now: Now) -> Option<OperationId> {
        self.checks.pop_front_if(|check| check.0 <= now.monotonic_ms).map(|check| check.1)
    }
}

fn unanswered_scan((answered, asked): (usize, usize)) -> String {
    format!("{answered} of {asked} peers answered the scan in time: try again")
}

/// Sends an operation's result, and counts it if it is a failure.
pub(in crate::peer) fn send_reply(cx: &mut Cx<'_>, to: ReplyTo, reply: Reply, after: Lsn) {
    if matches!(reply, Reply::Failed(_)) {
        cx.stats.counts_mut().failed += 1;
    }
    send_uncounted(cx, to, reply, after);
}

/// Sends a reply without counting it.
#[inline]
pub(in crate::peer) fn send_uncounted(cx: &mut Cx<'_>, to: ReplyTo, mut reply: Reply, after: Lsn) {
    match to {
        ReplyTo::Client(origin) => cx.outbox.push(Effect::Respond { to: origin, response: Response::Request(reply), after }),
        ReplyTo::Part(part) => cx.outgoing.groups.reply(part, BriefReply::take(&mut reply), after, cx.outbox),
        ReplyTo::Update(id) => cx.outgoing.answers.push(after, (id, reply.into())),
        ReplyTo::Peer(member, operation) => {
            cx.outgoing.end_handover(member, operation, after);
            let needs_clock = matches!(reply, Reply::Written(_)) && cx.outgoing.delegating_holders.contains(&member);
            let clock = unless_mutant!(DelegateKeepsClock, needs_clock, false).then(|| cx.clock.next(cx.now.wall_ms));
            cx.outbox.push(Effect::send(member, ForwardMessage { id: operation, clock, body: ForwardBody::Reply(reply) }, after));
        }
        ReplyTo::Scan(_) | ReplyTo::Feed(_) | ReplyTo::Write(_) | ReplyTo::Nowhere => {
            unreachable!("local operations are completed by their own handlers")
        }
    }
}
