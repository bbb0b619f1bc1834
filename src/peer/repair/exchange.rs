//! Anti-entropy: connects outgoing and incoming pulls to messages, the store and timers.

use crate::anti_entropy::{Ended, Next, Pull, Serving, Taking, Throttle};
use crate::broken::mutant;
use crate::limits::{CLOCK_AHEAD_MS_MAX, PULL_QUESTIONS_MAX, PULL_YIELDS_FROM_OPERATIONS, PULLS_MAX, PULLS_SETTLING_MAX};
use crate::message::{Comparing, Declined, Message, OperationId, Position, SyncMode};
use crate::peer::replica::Task;
use crate::peer::{Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::StoreError;
use crate::vclock::{Entry, Start, pack};
use smallvec::smallvec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The state of outgoing and incoming pulls.
#[derive(Default, Debug)]
pub(in crate::peer) struct Pulls {
    in_flight: BTreeMap<OperationId, Pull>,
    /// Round-robin queue of pulls that may have a request to send.
    ready: VecDeque<OperationId>,
    /// Finished pulls whose results are not yet durable.
    pending_sync: VecDeque<FinishedPull>,
    throttle: Throttle,
    serving: Serving,
}

#[derive(Debug)]
struct FinishedPull {
    after: Position,
    partition: PartitionId,
    partner: MemberId,
    began: u64,
    partner_is_complete: bool,
}

impl Pulls {
    fn ready(&mut self, pull: OperationId) {
        if !self.ready.contains(&pull) {
            self.ready.push_back(pull);
        }
    }

    /// The number of running pulls.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// The number of finished pulls whose results are not yet durable.
    pub fn settling(&self) -> usize {
        self.pending_sync.len()
    }

    /// The next timeout or end of throttling (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        let resume = (!self.ready.is_empty() && self.requests_in_flight() < PULL_QUESTIONS_MAX).then(|| self.throttle.resume_ms());
        self.in_flight.values().filter_map(Pull::due_ms).chain(resume).min()
    }

    fn requests_in_flight(&self) -> usize {
        self.in_flight.values().filter(|pull| pull.is_asking()).count()
    }
}

impl Peer {
    /// Sets the duration of a full anti-entropy round (milliseconds). `None` disables periodic rounds.
    pub fn set_comparing(&mut self, round_ms: Option<u64>) {
        self.repair.rounds.set_round(round_ms);
    }

    /// True if this peer is currently pulling `partition` from `partner`.
    pub fn is_learning(&self, partition: PartitionId, partner: MemberId) -> bool {
        self.repair.pulls.in_flight.values().any(|pull| (pull.partition(), pull.partner()) == (partition, partner))
    }

    pub(in crate::peer) fn partition_of_pull(&self, pull: OperationId) -> Option<PartitionId> {
        self.repair.pulls.in_flight.get(&pull).map(Pull::partition)
    }

    /// Schedules anti-entropy for each (owned partition, other owner) pair, once the placement is known.
    pub(in crate::peer) fn set_pairs(&mut self, now_ms: u64) {
        let pairs = self.cluster.owners().iter().zip(0u16..).filter(|(owners, _)| owners.contains(&self.cluster.me())).flat_map(
            |(owners, partition)| {
                owners.iter().filter(|owner| **owner != self.cluster.me()).map(move |owner| (PartitionId(partition), *owner))
            },
        );
        self.repair.rounds.set_pairs(now_ms, pairs);
    }

    /// Handles an anti-entropy message sent in generation `start`.
    pub(in crate::peer) fn on_exchange(
        &mut self,
        now: Now,
        from: MemberId,
        start: Start,
        message: Comparing,
        outbox: &mut Vec<Output>,
    ) {
        let Some(message) = self.defer_unless_loaded(from, start, message) else { return };
        match message {
            Comparing::Compare(_) | Comparing::Walk(_) | Comparing::FetchEntries(_) => {
                self.on_exchange_request(now, from, message, outbox);
            }
            answer => self.on_exchange_response(now, from, start, answer, outbox),
        }
    }

    fn on_exchange_request(&mut self, now: Now, from: MemberId, question: Comparing, outbox: &mut Vec<Output>) {
        let pull = question.pull();
        let partition = PartitionId(match &question {
            Comparing::Compare(compare) => compare.partition,
            Comparing::Walk(walk) => walk.partition,
            Comparing::FetchEntries(fetch) => fetch.partition,
            _ => return,
        });
        let owners = self.cluster.owners_of(partition);
        if !owners.contains(&self.cluster.me()) || !owners.contains(&from) {
            let reason =
                format!("{} and the requesting peer do not both own partition {}", self.cluster.config().name, partition.0);
            return self.respond_to_exchange(from, Comparing::Declined(Declined { pull, reason }), outbox);
        }
        let complete = self.replica.store().is_complete(partition);
        let answer = match question {
            Comparing::Compare(compare) => {
                let store = self.replica.store_mut();
                self.repair.pulls.serving.compare(now.monotonic_ms, from, &compare, complete, store)
            }
            Comparing::Walk(walk) => Serving::walk(&walk, self.replica.store()),
            Comparing::FetchEntries(fetch) => match self.repair.pulls.serving.begin_entries(from, fetch, self.replica.store()) {
                Ok((answer, keys)) => {
                    for (key, place) in keys.into_iter().zip(0u16..) {
                        self.run_in_order(now, partition, Task::Serve(key, answer, place), outbox);
                    }
                    // Completes a request that has no keys.
                    return self.finish_entries(answer, outbox);
                }
                Err(reason) => Comparing::Declined(Declined { pull, reason }),
            },
            _ => return,
        };
        self.respond_to_exchange(from, answer, outbox);
    }

    /// Sends a response behind the same durability barrier as an ack, since the requester relies on its contents.
    fn respond_to_exchange(&mut self, to: MemberId, answer: Comparing, outbox: &mut Vec<Output>) {
        let store = self.replica.store();
        let after = store.promise(store.appended());
        self.respond(to, Message::Comparing(Box::new(answer)), after, outbox);
    }

    /// Reads an entry into slot `place` of a pull response.
    pub(in crate::peer) fn try_serve(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        answer: u64,
        place: u16,
        outbox: &mut Vec<Output>,
    ) -> Result<(), StoreError> {
        let Some(clock) = self.repair.pulls.serving.clock_of(answer) else { return Ok(()) };
        let entry = self.replica.store_mut().read_beside(partition, key, clock)?;
        self.repair.pulls.serving.add_entry(answer, place, Some(&entry));
        self.finish_entries(answer, outbox);
        Ok(())
    }

    /// Marks an entry of a pull response as unreadable.
    pub(in crate::peer) fn reject_serve(&mut self, answer: u64, place: u16, outbox: &mut Vec<Output>) {
        self.repair.pulls.serving.add_entry(answer, place, None);
        self.finish_entries(answer, outbox);
    }

    fn finish_entries(&mut self, answer: u64, outbox: &mut Vec<Output>) {
        if let Some((to, entries)) = self.repair.pulls.serving.take_entries(answer) {
            self.respond_to_exchange(to, entries, outbox);
        }
    }

    fn on_exchange_response(&mut self, now: Now, from: MemberId, start: Start, answer: Comparing, outbox: &mut Vec<Output>) {
        let id = answer.pull();
        let Some(pull) = self.repair.pulls.in_flight.get_mut(&id) else { return };
        let mut is_stale = pull.start() != start;
        mutant!(StaleTakeover, is_stale = false);
        if pull.partner() != from || is_stale {
            return;
        }
        let partition = pull.partition();
        self.repair.pulls.throttle.charge(now.monotonic_ms, 0, answer.bytes_about());
        match pull.on_answer(answer, self.replica.store_mut()) {
            Ok(takings) => {
                for taking in takings {
                    self.run_in_order(now, partition, Task::ApplyPulled(id, taking), outbox);
                }
                self.repair.pulls.ready(id);
            }
            Err(reason) => self.abandon(now, id, &reason),
        }
    }

    /// Applies a pulled entry or context.
    pub(in crate::peer) fn try_apply_pulled(
        &mut self,
        now: Now,
        partition: PartitionId,
        pull: OperationId,
        taking: &Taking,
    ) -> Result<(), StoreError> {
        let key = taking.key();
        if let Err(reason) = self.cluster.serves(key).and_then(|own| match own == partition {
            true => Ok(()),
            false => {
                Err(format!("received a key of partition {} in an anti-entropy exchange for partition {}", own.0, partition.0))
            }
        }) {
            self.reject_pulled(pull, reason);
            return Ok(());
        }
        let store = self.replica.store_mut();
        let packed = match taking {
            Taking::Context { hash, .. } if store.state_hash(partition, key) != *hash => {
                if let Some(pull) = self.repair.pulls.in_flight.get_mut(&pull) {
                    pull.on_changed(key.clone());
                }
                self.repair.pulls.ready(pull);
                return Ok(());
            }
            Taking::Context { context, .. } => pack(&Entry::new(Vec::new(), context.clone())),
            Taking::Entry { packed, .. } => packed.clone(),
        };
        if let Err(reason) = self.check_space(partition, key, &packed) {
            self.reject_pulled(pull, reason);
            return Ok(());
        }
        let taken = self.replica.store_mut().take(partition, key, &packed, None)?;
        self.clock.follow(taken.newest, now.wall_ms, CLOCK_AHEAD_MS_MAX);
        if let Some(in_flight) = self.repair.pulls.in_flight.get_mut(&pull) {
            in_flight.on_taken(taking, self.replica.store_mut());
            self.repair.pulls.ready(pull);
        }
        Ok(())
    }

    /// Reports to a pull that one of its entries cannot be applied.
    pub(in crate::peer) fn reject_pulled(&mut self, pull: OperationId, reason: String) {
        if let Some(in_flight) = self.repair.pulls.in_flight.get_mut(&pull) {
            in_flight.on_refused(reason);
            self.repair.pulls.ready(pull);
        }
    }

    /// Advances the ready pulls round-robin, within the concurrency and rate limits.
    pub(in crate::peer) fn drive_pulls(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.repair.pulls.throttle.set_busy(self.requests.in_flight() >= PULL_YIELDS_FROM_OPERATIONS);
        let mut asking = self.repair.pulls.requests_in_flight();
        while asking < PULL_QUESTIONS_MAX && self.repair.pulls.throttle.resume_ms() <= now.monotonic_ms {
            let Some(id) = self.repair.pulls.ready.pop_front() else { return };
            let Some(pull) = self.repair.pulls.in_flight.get_mut(&id) else { continue };
            match pull.next(now.monotonic_ms, self.replica.store_mut()) {
                Next::Ask(question, items) => {
                    asking += 1;
                    self.repair.pulls.throttle.charge(now.monotonic_ms, items, 0);
                    self.send_pull_request(id, question, outbox);
                }
                Next::Wait => {}
                Next::Finish => {
                    self.finish_pull(now, id);
                    self.begin_pulls(now);
                }
                Next::Fail(reason) => {
                    self.abandon(now, id, &reason);
                    self.begin_pulls(now);
                }
            }
        }
    }

    fn send_pull_request(&mut self, id: OperationId, question: Comparing, outbox: &mut Vec<Output>) {
        let Some(to) = self.repair.pulls.in_flight.get(&id).map(Pull::partner) else { return };
        if self.cluster.links().contains_key(&to) {
            outbox.push(Output::Send { to: smallvec![to], message: Message::Comparing(Box::new(question)), after: Position(0) });
        }
    }

    fn finish_pull(&mut self, now: Now, id: OperationId) {
        let Some(pull) = self.repair.pulls.in_flight.remove(&id) else { return };
        let (partition, partner) = (pull.partition(), pull.partner());
        let mut after = pull.finish(self.replica.store_mut());
        let ended = Ended::TakenOver { digest: pull.digest(), was_equal: pull.was_equal() };
        let began = self.repair.rounds.end(now.monotonic_ms, partition, partner, ended, pull.figures());
        if self.sync_mode() == SyncMode::Never {
            // Nothing else would ever sync it.
            match self.repair.rounds.is_wanted(partition, partner) {
                true => self.replica.store_mut().want_durable(after),
                false => after = Position(0),
            }
        }
        let partner_is_complete = pull.partner_is_complete();
        self.repair.pulls.pending_sync.push_back(FinishedPull { after, partition, partner, began, partner_is_complete });
    }

    fn abandon(&mut self, now: Now, id: OperationId, reason: &str) {
        let Some(pull) = self.repair.pulls.in_flight.remove(&id) else { return };
        let (partition, partner) = (pull.partition(), pull.partner());
        self.replica.store_mut().unwatch(id.0);
        tracing::debug!(partition = partition.0, from = ?partner, reason, "anti-entropy exchange did not complete");
        self.repair.rounds.end(now.monotonic_ms, partition, partner, Ended::Unfinished, pull.figures());
    }

    /// Starts scheduled and requested pulls, up to the concurrency limits.
    pub(super) fn begin_pulls(&mut self, now: Now) {
        let unfinished = self.repair.pulls.in_flight.len();
        let room =
            PULLS_MAX.min(PULLS_SETTLING_MAX.saturating_sub(self.repair.pulls.pending_sync.len())).saturating_sub(unfinished);
        let live: BTreeSet<MemberId> =
            self.cluster.links().keys().copied().filter(|member| self.cluster.is_live(*member)).collect();
        let begun = self.repair.rounds.begin(now.monotonic_ms, room, |member| live.contains(&member));
        for (partition, partner, known) in begun {
            let Some(start) = self.cluster.links().get(&partner).map(|link| link.start) else { continue };
            let id = self.next_operation_id();
            self.repair.pulls.in_flight.insert(id, Pull::new(id, partition, partner, start, known));
            self.repair.pulls.ready(id);
        }
    }

    /// Retries or abandons timed-out pull requests, and starts pulls that are due.
    pub(in crate::peer) fn wake_pulls(&mut self, now: Now, outbox: &mut Vec<Output>) {
        let due = |pull: &Pull| pull.due_ms().is_some_and(|due_ms| due_ms <= now.monotonic_ms);
        let late: Vec<OperationId> = self.repair.pulls.in_flight.iter().filter(|(_, pull)| due(pull)).map(|(id, _)| *id).collect();
        for id in late {
            let Some(pull) = self.repair.pulls.in_flight.get_mut(&id) else { continue };
            match pull.ask_again(now.monotonic_ms) {
                Next::Ask(question, _) => self.send_pull_request(id, question, outbox),
                Next::Fail(reason) => self.abandon(now, id, &reason),
                Next::Wait | Next::Finish => {}
            }
        }
        if self.repair.rounds.next_wake().is_some_and(|at| at <= now.monotonic_ms) {
            self.begin_pulls(now);
        }
    }

    /// Completes the pulls whose results have become durable.
    pub(in crate::peer) fn settle_pulls(&mut self, now: Now) {
        let durable = self.released();
        while let Some(at) = self.repair.pulls.pending_sync.iter().position(|pull| pull.after <= durable) {
            let Some(pull) = self.repair.pulls.pending_sync.remove(at) else { break };
            self.repair.rounds.settle(now.monotonic_ms, pull.partition, pull.partner, pull.began);
            self.on_pull_finished(now, pull.partition, pull.partner, pull.partner_is_complete);
        }
    }

    /// Starts anti-entropy immediately with a member that has become reachable, since either side may have missed writes.
    pub(in crate::peer) fn start_exchanges_with(&mut self, now: Now, member: MemberId) {
        let start = self.cluster.links().get(&member).map(|link| link.start);
        let stale = |pull: &&Pull| pull.partner() == member && Some(pull.start()) != start;
        self.abandon_all(now, stale, "the remote peer restarted");
        self.repair.rounds.want_all_with(member);
        self.begin_pulls(now);
    }

    /// Abandons the exchanges with a member that has become unreachable.
    pub(in crate::peer) fn stop_exchanges_with(&mut self, now: Now, member: MemberId) {
        self.abandon_all(now, |pull| pull.partner() == member, "the remote peer is no longer reachable");
        self.repair.pulls.serving.forget(member);
    }

    /// Discards the anti-entropy progress of a partition whose local copy is dropped: data that matched earlier is now missing.
    pub(super) fn stop_exchanges_of(&mut self, partition: PartitionId) {
        self.abandon_all(self.now, |pull| pull.partition() == partition, "the local replica was dropped");
        self.repair.pulls.pending_sync.retain(|pull| pull.partition != partition);
        self.repair.rounds.forget(partition);
    }

    fn abandon_all(&mut self, now: Now, is_meant: impl Fn(&&Pull) -> bool, reason: &str) {
        mutant!(StaleTakeover, return);
        let stale: Vec<OperationId> =
            self.repair.pulls.in_flight.iter().filter(|(_, pull)| is_meant(pull)).map(|(id, _)| *id).collect();
        stale.into_iter().for_each(|id| self.abandon(now, id, reason));
    }
}
