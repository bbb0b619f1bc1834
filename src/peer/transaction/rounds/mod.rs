//! Runs the rounds of one partition, one at a time. Inputs are only recorded; [`Rounds::poll`] acts on them at the end of a batch.

mod appends;

use super::acceptor::vote;
use super::admit::{describe_missing, has_quorum};
use super::commit::Commit;
use super::in_flight::InFlight;
use super::marks::Marks;
use super::queue::CallQueue;
use super::read::{QuorumRead, TOO_FEW_VOTERS};
use crate::broken::{invariant, mutant, unless_mutant};
use crate::consensus::receipts::Receipts;
use crate::consensus::{ConsensusMessage, Proposer, Stage, Ticket};
use crate::coordinator::{Changes, Environment, Evaluator, MergedKeys};
use crate::limits::{RECEIPT_BYTES_MAX, RESEND_BYTES_MAX};
use crate::membership::Phase;
use crate::membership::paxos::Ballot;
use crate::message::journal_key::is_journal_head;
use crate::message::writes::MergeResult;
use crate::message::{Acks, Applied, Attempt, Lsn, OperationId};
use crate::peer::CHECK_MS;
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::peer::replica::{Refusal, Replica};
use crate::peer::request::pending_transaction::PendingCall;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use crate::vclock::{CheckedTime, Dot, DotSet};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow::{self, Break, Continue};

/// The bound on the pause after a failed attempt starts at this, and grows up to the maximum.
const BACKOFF_MS_MIN: u64 = 4;
const BACKOFF_MS_MAX: u64 = 1_024;
/// How long a preempted proposer first leaves to its successor, unless that is ready sooner: three round trips between distant sites.
pub(super) const TAKEOVER_MS: u64 = 2 * CHECK_MS;
/// A paused proposer passes on its calls at this interval. They return at once if their sender does not prefer the successor.
const SUCCESSOR_POLL_MS: u64 = CHECK_MS / 2;
const MOVED: &str = "the key has moved to other owners";
/// A round deletes what has expired, so after startup it waits until gossip has compared the clocks, checking at this interval.
const CLOCK_POLL_MS: u64 = 20;
/// The retransmission interval doubles up to this.
const RESEND_MS_MAX: u64 = 4 * CHECK_MS;
/// A batch up to this size is settled only after `CHECK_MS`, since in a busy partition the next one replaces it anyway.
const LAZY_SETTLE_BYTES_MAX: usize = 16 << 10;

/// `Continue` after progress. `Break` to wait for an input, or until this time (monotonic milliseconds).
type Flow = ControlFlow<Option<u64>>;

/// A request for a round without transactions. It proves that every earlier batch is committed or can never be chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Barrier {
    None,
    Requested,
    Reading,
    Passed,
}

/// The retransmission timer of a stage's request.
#[derive(Clone, Copy, Debug)]
struct SentRequest {
    stage: Stage,
    ballot: Ballot,
    /// When to repeat the request (monotonic milliseconds).
    due_ms: u64,
    /// The time from the last transmission to `due_ms`.
    interval_ms: u64,
}

/// The steps that a round takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RoundKind {
    /// Read, accept, commit and reply.
    Ordinary,
    /// Accept and reply. The commit follows later.
    Append,
}

/// A batch that this peer has evaluated and proposed.
#[derive(Debug)]
struct OwnBatch {
    kind: RoundKind,
    /// The batch's original ballot.
    ballot: Ballot,
    /// The dots that were issued for it.
    dots: DotSet,
    /// The merge results of its deltas, in the same order.
    results: Vec<Option<Box<MergeResult>>>,
}

#[derive(Debug)]
pub(super) struct Rounds {
    pub partition: PartitionId,
    proposer: Proposer,
    /// The receipts of this peer's last batch, and their encoding there. They are kept only while rounds follow each other.
    receipts: Option<(Bytes, Receipts)>,
    calls: CallQueue,
    marks: Marks,
    barrier: Barrier,
    read: Option<QuorumRead>,
    /// The running commit, which after an append may cover only the batch's first deltas.
    commit: Option<Commit>,
    /// Until this time, the commit of an append waits for other work (monotonic milliseconds).
    commit_due_ms: u64,
    /// True if a read has found room on a majority, and no round has been disturbed since. Appends may then skip their reads. A full
    /// replica shows itself by ignoring a new batch, and must not lose its reserve to a series of resent ones.
    has_room: bool,
    /// The keys of the heads that have been read since the last prepare. After a loss of data, others may differ from their keys.
    checked_heads: BTreeSet<Bytes>,
    /// This peer's last batch, until its fate is known.
    undecided: Option<OwnBatch>,
    /// The last committed ballot, and when to send its `Settle` to the replicas.
    unsettled: Option<(Ballot, u64)>,
    sent: Option<SentRequest>,
    backoff_ms: u64,
    paused_until_ms: u64,
    /// When a pause next looks for a successor (monotonic milliseconds).
    successor_check_ms: u64,
}

impl Rounds {
    pub fn new(partition: PartitionId, store: &Store) -> Rounds {
        Rounds {
            partition,
            proposer: Proposer::new(store.member(), store.actor()),
            receipts: None,
            calls: CallQueue::default(),
            marks: Marks::default(),
            barrier: Barrier::None,
            read: None,
            commit: None,
            commit_due_ms: 0,
            has_room: false,
            checked_heads: BTreeSet::new(),
            undecided: None,
            unsettled: None,
            sent: None,
            backoff_ms: 0,
            paused_until_ms: 0,
            successor_check_ms: 0,
        }
    }

    pub fn push(&mut self, call: PendingCall) {
        self.calls.push(call);
    }

    /// Frees a sender's receipts with the next round, and starts one for that if they are large.
    pub fn on_sender_idle(&mut self, ticket: &Ticket) {
        self.calls.record_closed(ticket);
        if self.proposer.batch().receipts.len() > RECEIPT_BYTES_MAX && self.barrier == Barrier::None {
            self.request_barrier();
        }
    }

    pub fn has_calls(&self) -> bool {
        !self.calls.is_empty()
    }

    pub fn request_barrier(&mut self) {
        self.barrier = Barrier::Requested;
    }

    /// Commits the accepted batch again, and settles it. A ready proposer would only read, but a full disk may have made it miss
    /// its own `Settle`.
    pub fn recommit(&mut self) {
        if self.proposer.stage() == Stage::Ready {
            self.reset();
        }
        self.request_barrier();
    }

    /// True, once, after the latest barrier has passed.
    pub fn take_barrier(&mut self) -> bool {
        let has_passed = self.barrier == Barrier::Passed;
        if has_passed {
            self.barrier = Barrier::None;
        }
        has_passed
    }

    /// Abandons the current round and the promises held. The calls stay.
    pub fn reset(&mut self) {
        self.proposer.reset();
        self.read = None;
        self.commit = None;
        self.commit_due_ms = 0;
        self.has_room = false;
        self.checked_heads.clear();
        self.marks.forget();
    }

    /// Repeats the current request at the next poll.
    pub fn resend(&mut self) {
        self.sent = None;
        self.has_room = false;
    }

    /// Discards the acks of the running commit, because a replica may have lost what it acknowledged.
    pub fn restart_commit(&mut self) {
        if self.commit.take().is_some() {
            self.resend();
        }
    }

    /// The first operation id of the running commit.
    pub fn commit_id(&self) -> Option<OperationId> {
        self.commit.as_ref()?.first_id()
    }

    /// The LSN that the running read waits for.
    pub fn pending_sync(&self, store: &Store) -> Option<Lsn> {
        self.read.as_ref()?.pending_sync(store)
    }

    /// Continues or fails a read of the local replica that has waited for one of its keys.
    pub fn resume_read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, id: OperationId, ready: Result<(), Refusal>) {
        if let Some(read) = &mut self.read {
            read.resume(cx, replica, id, ready);
        }
    }

    /// Returns false if the ack is not for the running commit.
    pub fn on_applied(&mut self, from: MemberId, id: OperationId, applied: &Applied) -> bool {
        self.commit.as_mut().is_some_and(|commit| commit.on_applied(from, id, applied))
    }

    /// Handles a replica's response.
    pub fn on_response(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight, from: MemberId, response: ConsensusMessage) {
        let route = cx.cluster.route(self.partition);
        match (response, &mut self.read) {
            (ConsensusMessage::Promise { votes, is_voter, .. }, _) => self.proposer.on_promise(from, &votes, is_voter, route),
            (ConsensusMessage::Accepted { ballot, is_voter, .. }, _) => self.proposer.on_accepted(from, ballot, is_voter, route),
            (ConsensusMessage::ReadResult(response) | ConsensusMessage::ReadPartsResult(response, _), Some(read)) => {
                read.on_response(from, response, route)
            }
            (ConsensusMessage::Rejected { promised, .. }, _) if self.proposer.on_rejected(promised) => {
                self.on_preempted(cx, in_flight)
            }
            _ => {}
        }
    }

    /// Ends the round after an owner, which may be this peer, has promised a higher ballot.
    fn on_preempted(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight) {
        in_flight.stats.preemptions += 1;
        // A successor with a slow disk may have lost its first takeover to the end of this peer's pause.
        let takeover_ms = if self.backoff_ms == 0 { TAKEOVER_MS } else { 2 * TAKEOVER_MS };
        self.reset();
        self.back_off(cx);

        // A former owner and its successor would otherwise preempt each other until the calls time out.
        let is_former_owner = cx.cluster.phase() >= Some(Phase::Switch) && !cx.cluster.is_owner(self.partition);
        if unless_mutant!(FormerProposerCompetes, is_former_owner, false) {
            self.calls.decline_unproposed(cx, in_flight, MOVED);
        } else if self.undecided.is_some() && self.has_successor(cx) {
            self.paused_until_ms = cx.now.monotonic_ms + takeover_ms;
        }
    }

    /// Another proposer reads only once the batch of its previous ballot is committed. That decides this peer's last batch
    /// without a round, which would preempt the other.
    pub fn on_rival_ready(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight, ballot: Ballot) {
        if self.undecided.is_none() || self.proposer.stage() == Stage::Committing {
            return;
        }

        let votes = replica.store().register(self.partition).votes();
        let own = self.undecided.as_ref().map(|own| own.ballot);
        let is_committed = votes.accepted_ballot().is_some_and(|accepted| accepted.next() == ballot && Some(accepted) > own);
        let Some(committed) = votes.value().filter(|_| is_committed && votes.promised() == Some(ballot)) else { return };

        let was_chosen = own.and_then(|own| committed.includes(own));
        self.reset();
        self.decide(cx, replica, in_flight, was_chosen, &Acks::new());
        self.back_off(cx);
    }

    /// True if all peers now prefer another owner, because this one is stopping, slow or lacks a link, or that one has returned.
    fn has_successor(&self, cx: &Cx<'_>) -> bool {
        mutant!(ProposerKeepsRole, return false);
        let best = cx.health().best_owner(self.partition, Purpose::Transaction, |_| true);
        cx.cluster.is_owner(self.partition) && best.is_some_and(|best| best != cx.cluster.me() && cx.health().reaches_as_many(best))
    }

    fn has_work(&self) -> bool {
        self.has_calls() || self.undecided.is_some() || matches!(self.barrier, Barrier::Requested | Barrier::Reading)
    }

    /// Does all that can be done now. Returns when to poll again without an input.
    pub fn poll(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight) -> Option<u64> {
        self.calls.give_up_until(cx, in_flight, cx.now.monotonic_ms, "the key's owners did not agree in time");

        let mut has_route = false;
        let wake_ms = loop {
            if let Break(wake_ms) = self.step(cx, replica, in_flight, has_route) {
                break wake_ms;
            }
            has_route = true;
        };

        if let Some((ballot, _)) = self.unsettled.take_if(|(_, due_ms)| *due_ms <= cx.now.monotonic_ms) {
            invariant!(
                ballot.next() <= self.proposer.ballot(),
                "writes may leave the registers only after their commit",
                unless SettledBeforeCommit
            );
            self.receipts = None;
            let settle = ConsensusMessage::Settle { partition: self.partition.0, ballot };
            cx.send_consensus(cx.cluster.route(self.partition).all(), settle);
        }

        [wake_ms, self.calls.next_deadline(), self.unsettled.map(|(_, due_ms)| due_ms)].into_iter().flatten().min()
    }

    /// `has_route` is true if an earlier step of this poll has checked the route.
    fn step(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight, has_route: bool) -> Flow {
        debug_assert!(self.read.is_none() || self.proposer.stage() == Stage::Ready, "a read must end with its ballot");
        let has_work = self.has_work();
        match self.proposer.stage() {
            // The responses so far would be outdated by the next call.
            Stage::Preparing if !has_work => {
                self.reset();
                Break(None)
            }
            Stage::Idle | Stage::Ready if !has_work => {
                self.read = None;
                Break(None)
            }
            _ if !has_route && !self.check_route(cx, in_flight) => Break(None),
            _ if cx.now.monotonic_ms < self.paused_until_ms => self.pause(cx, in_flight),
            Stage::Idle => {
                in_flight.stats.prepares += 1;
                self.proposer.prepare(replica.store().register(self.partition));
                Continue(())
            }
            Stage::Preparing | Stage::Accepting => self.request_votes(cx, replica, in_flight),
            Stage::Committing => self.drive_chosen(cx, replica, in_flight),
            Stage::Ready => match cx.checked_time() {
                Some(_) if self.try_append(cx, replica, in_flight) => Continue(()),
                Some(time) => self.drive_read(cx, replica, in_flight, time),
                // A barrier evaluates no key.
                None if self.calls.is_empty() => self.drive_read(cx, replica, in_flight, CheckedTime::EPOCH),
                None => Break(Some(cx.now.monotonic_ms + CLOCK_POLL_MS)),
            },
        }
    }

    /// Waits after a failed attempt, and passes on the waiting calls as soon as there is a successor.
    fn pause(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight) -> Flow {
        if cx.now.monotonic_ms >= self.successor_check_ms {
            self.successor_check_ms = cx.now.monotonic_ms + SUCCESSOR_POLL_MS;
            if self.has_successor(cx) {
                self.calls.pass_on(cx, in_flight);
            }
        }
        Break(Some(self.paused_until_ms.min(self.successor_check_ms)))
    }

    /// Ends all calls and returns false if no round can succeed. A change of members or of the ring triggers another poll.
    fn check_route(&mut self, cx: &mut Cx<'_>, in_flight: &mut InFlight) -> bool {
        let cluster = cx.cluster;
        if !cluster.is_holder(self.partition) || !cluster.is_member(cluster.me()) {
            in_flight.stats.undecided += u64::from(self.undecided.take().is_some());
            self.barrier = Barrier::None;
            self.calls.give_up(cx, in_flight, MOVED);
        } else if !has_quorum(cluster, self.partition) {
            self.calls.give_up(cx, in_flight, &describe_missing(cluster, self.partition));
        } else {
            return true;
        }

        self.reset();
        false
    }

    fn request_votes(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight) -> Flow {
        self.wait_to_send(cx)?;

        let cluster = cx.cluster;
        let me = cluster.me();
        let ballot = self.proposer.ballot();
        let votes = self.proposer.votes();
        let route = cluster.route(self.partition);

        // The stage is still open, so if every reachable replica has responded, too few of them are voters.
        if votes.contains(me) && route.writers().all(|member| votes.contains(member) || !cluster.is_live(member)) {
            self.calls.give_up(cx, in_flight, TOO_FEW_VOTERS);
        }

        let batch = (self.proposer.stage() == Stage::Accepting).then(|| self.proposer.batch().clone());
        if !vote(cx, replica, me, self.partition, ballot, batch.clone()) {
            self.on_own_vote_refused(cx, replica.store(), in_flight);
            return Continue(());
        }

        let partition = self.partition.0;
        let request = match batch {
            Some(batch) => ConsensusMessage::Accept { partition, ballot, batch },
            None => ConsensusMessage::Prepare { partition, ballot },
        };
        cx.send_consensus(route.writers().filter(|member| *member != me && !votes.has_voter(*member)), request);
        self.send_tentative_replies(cx, replica.store_mut());
        Continue(())
    }

    fn on_own_vote_refused(&mut self, cx: &mut Cx<'_>, store: &Store, in_flight: &mut InFlight) {
        if store.is_full() || store.is_out_of_memory() {
            self.calls.give_up(cx, in_flight, &format!("{} is out of space", cx.cluster.config().name));
        }

        let is_outbid = store.register(self.partition).promised() > Some(self.proposer.ballot());
        if unless_mutant!(OwnRefusalIsNoPreemption, is_outbid, false) {
            self.on_preempted(cx, in_flight);
        } else {
            self.reset();
            self.back_off(cx);
        }
    }

    fn drive_commit(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight) -> Flow {
        let route = cx.cluster.route(self.partition);
        let deltas = self.proposer.batch().deltas().len();
        self.commit_due_ms = 0;
        self.commit.take_if(|commit| commit.len() < deltas);

        let commit = self.commit.get_or_insert_with(|| {
            // Under a later ballot, the batch may be that of another proposer.
            let own = self.undecided.as_mut().filter(|own| own.ballot == self.proposer.ballot());
            Commit::new(cx, deltas, own.map(|own| std::mem::take(&mut own.results)).unwrap_or_default())
        });
        let Some(acks) = commit.result(route) else {
            self.wait_to_send(cx)?;
            if let Some(commit) = &mut self.commit {
                commit.send(cx, replica, route, self.proposer.batch());
            }
            return Continue(());
        };

        let bytes = self.batch_bytes();
        let delay_ms = if bytes <= LAZY_SETTLE_BYTES_MAX { CHECK_MS } else { 0 };
        self.unsettled = (bytes > 0).then_some((self.proposer.ballot(), cx.now.monotonic_ms + delay_ms));

        let own = self.undecided.as_ref().map(|own| own.ballot);
        let was_chosen = unless_mutant!(
            PreemptedRerun,
            own.and_then(|own| self.proposer.batch().includes(own)),
            Some(own == Some(self.proposer.ballot()))
        );
        self.decide(cx, replica, in_flight, was_chosen, &acks);
        self.commit = None;
        self.proposer.on_committed();
        Continue(())
    }

    /// Resolves this peer's last batch, now that it or a batch under a higher ballot is committed.
    fn decide(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight, was_chosen: Option<bool>, acks: &Acks) {
        let Some(OwnBatch { dots, .. }) = self.undecided.take() else { return };

        // A preempted batch may still have been chosen. Evaluating its calls again would then apply them twice.
        match was_chosen {
            Some(true) => {
                self.backoff_ms = 0;
                self.calls.confirm(cx, in_flight, acks);
            }
            Some(false) => {
                // These dots will never be live, and would otherwise remain a hole in the clocks.
                replica.store_mut().merge_clock(self.partition, &dots);
                self.calls.retry();
            }
            None => {
                in_flight.stats.undecided += 1;
                self.calls.abandon_batch(cx, in_flight, "other owners took over the key's partition");
            }
        }
    }

    fn drive_read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight, time: CheckedTime) -> Flow {
        debug_assert!(self.commit.is_none(), "an ordinary round may read only after the last commit has ended");
        if self.read.is_none() {
            let hold_end_ms = self.marks.hold_end_ms(cx.now.monotonic_ms);
            let calls = if hold_end_ms.is_some() { self.calls.begin_held_read() } else { self.calls.begin_read() };
            if hold_end_ms.is_some() && calls.is_empty() {
                return Break(hold_end_ms);
            }

            let id = cx.next_operation_id();
            self.read = Some(QuorumRead::new(id, self.partition, self.proposer.ballot(), calls, replica.store()));
            self.advance_barrier(Barrier::Requested, Barrier::Reading);
            self.sent = None;
        }

        let read = self.read.as_mut().expect("it was begun above");
        if !read.read_locally(cx, replica) {
            return Break(None);
        }

        if read.restart_for_whole_keys(cx) || read.restart_for_write_back(cx) {
            self.resend();
        } else if let Some(until_ms) = read.wait_for_all_owners(cx, replica.store()) {
            return Break(Some(until_ms));
        } else if read.pending_sync(replica.store()).is_some() && read.is_done(cx.cluster) {
            return Break(None);
        } else if let Some(read) = self.read.take_if(|read| read.is_done(cx.cluster)) {
            self.advance_barrier(Barrier::Reading, Barrier::Passed);
            self.calls.end_abandoned(cx, in_flight);
            self.has_room |= read.asks_for_room();
            mutant!(AnyReadFindsRoom, self.has_room = true);
            let keys = read.into_keys(cx.cluster, replica.store());
            let mut kind = RoundKind::Ordinary;
            mutant!(
                FirstAppendUncommitted,
                if keys.iter().any(|(key, merged)| is_journal_head(key) && merged.entry.live().is_empty()) {
                    kind = RoundKind::Append;
                }
            );
            self.evaluate(cx, replica, in_flight, keys, time, kind);
        } else if let Some(reason) = self.read.as_ref().and_then(|read| read.failure(cx.cluster)) {
            self.calls.fail_read(cx, in_flight, reason);
            self.read = None;
            self.has_room = false;
            if self.barrier != Barrier::None {
                self.back_off(cx);
            }
        } else {
            self.wait_to_send(cx)?;
            if let Some(read) = &self.read {
                read.send(cx);
            }
        }
        Continue(())
    }

    /// Evaluates the calls, and proposes their writes. Without any, the read has already shown that their results are current.
    fn evaluate(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        in_flight: &mut InFlight,
        keys: MergedKeys,
        time: CheckedTime,
        kind: RoundKind,
    ) {
        debug_assert!(self.undecided.is_none(), "the last batch must be decided before the next is evaluated");
        let encoded = &self.proposer.batch().receipts;
        let kept = self.receipts.take().filter(|(own, _)| own == encoded).map(|(_, receipts)| receipts);
        let Some(mut receipts) = kept.or_else(|| Receipts::decode(encoded)) else {
            self.calls.give_up(cx, in_flight, "the receipts of the key's partition are malformed");
            return;
        };

        // Issuing no dots returns the next one. The number needed is known only after the evaluation.
        let first_dot = replica.store_mut().issue_dots(self.partition, 0);
        let store = replica.store();
        let now_ms = cx.now.monotonic_ms;
        let env = Environment {
            keeps_wholes: cx.cluster.keeps_wholes(),
            time: time.into(),
            clock: cx.clock,
            signing_keys: cx.cluster.signing_keys(),
            coordinator: Attempt { member: store.member(), generation: store.generation() },
            answered: (cx.cluster.owners_of(self.partition).len() / 2 + 1) as u8,
            first_dot,
            is_being_deleted: &|key, dot| replica.reported_amounts.last(key, dot.actor, now_ms) >= Some(dot),
            merge_result: &|write| store.merge_result(write),
        };
        let mut evaluator = Evaluator::new(env, keys, self.proposer.batch().fencing_token());
        let refused = self.calls.evaluate(&mut evaluator, &mut receipts, now_ms);
        self.marks.on_round(self.calls.evaluated_mut(), self.proposer.batch().fencing_token(), now_ms);
        let mut heads = self.next_heads(evaluator.keys());
        mutant!(
            OrdinaryRoundKeepsHeads,
            if kind == RoundKind::Ordinary && !self.proposer.batch().heads.is_empty() {
                heads = self.proposer.batch().heads.clone();
            }
        );
        let (Changes { deltas, results, dots, .. }, fencing_token) = evaluator.finish();

        for call in refused {
            in_flight.give_up(cx, call, false, "the key's partition has too many transactions in flight");
        }

        if deltas.is_empty() && !receipts.must_be_chosen() && heads == self.proposer.batch().heads {
            self.backoff_ms = 0;
            self.calls.confirm(cx, in_flight, &Acks::new());
        } else if store.can_issue_dots(self.partition, dots) {
            replica.store_mut().issue_dots(self.partition, dots);
            let dots = (first_dot.counter..).take(dots as usize).map(|counter| Dot { counter, ..first_dot }).collect();
            self.proposer.propose_with(fencing_token, deltas, receipts.encode(), heads);
            self.undecided = Some(OwnBatch { kind, ballot: self.proposer.ballot(), dots, results });
            self.receipts = Some((self.proposer.batch().receipts.clone(), receipts.into_chosen()));
            in_flight.stats.batches += 1;
        } else {
            self.calls.retry();
            self.calls.give_up(cx, in_flight, &format!("{} is out of version ids and is restarting", cx.cluster.config().name));
        }
    }

    fn batch_bytes(&self) -> usize {
        self.proposer.batch().deltas().iter().map(|delta| delta.key.len() + delta.entry.len()).sum()
    }

    fn advance_barrier(&mut self, from: Barrier, to: Barrier) {
        if self.barrier == from {
            self.barrier = to;
        }
    }

    /// Continues if the current stage's request is to be sent now.
    fn wait_to_send(&mut self, cx: &Cx<'_>) -> Flow {
        let stage = self.proposer.stage();
        let ballot = self.proposer.ballot();
        let interval_ms = match self.sent.filter(|sent| sent.stage == stage && sent.ballot == ballot) {
            Some(sent) if cx.now.monotonic_ms < sent.due_ms => return Break(Some(sent.due_ms)),
            Some(sent) => {
                self.has_room = false;
                mutant!(ResendKeepsRoom, self.has_room = true);
                (2 * sent.interval_ms).min(RESEND_MS_MAX)
            }
            // A large batch is more likely queued than lost, and each copy lengthens that queue.
            None if matches!(stage, Stage::Accepting | Stage::Committing) && self.batch_bytes() > RESEND_BYTES_MAX => RESEND_MS_MAX,
            None => CHECK_MS,
        };

        self.sent = Some(SentRequest { stage, ballot, due_ms: cx.now.monotonic_ms + interval_ms, interval_ms });
        Continue(())
    }

    /// Pauses for a pseudorandom time, which differs between competing proposers because their actors do.
    fn back_off(&mut self, cx: &Cx<'_>) {
        // A former owner has one last batch to resolve. It backs off linearly, since a busy successor outbids it after a long
        // pause.
        let step_ms = unless_mutant!(
            FormerProposerStarved,
            if cx.cluster.is_owner(self.partition) { self.backoff_ms } else { BACKOFF_MS_MIN },
            self.backoff_ms
        );
        self.backoff_ms = (self.backoff_ms + step_ms).clamp(BACKOFF_MS_MIN, BACKOFF_MS_MAX);

        let jitter = twox_hash::XxHash3_64::oneshot_with_seed(self.proposer.ballot().actor.0, &cx.now.monotonic_ms.to_le_bytes());
        self.paused_until_ms = cx.now.monotonic_ms + 1 + jitter % self.backoff_ms;
        self.successor_check_ms = 0;
    }
}
