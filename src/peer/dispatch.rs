//! Routes calls, messages and resumed per-key tasks to the components.

use super::env::Cx;
use super::feed::{Feeds, Services};
use super::lock::choose_coordinator;
use super::objects::check_access;
use super::outgoing::abandoned;
use super::repair::clock_gaps::{on_actor_query, on_fence_request};
use super::repair::corruption::REPAIR_TICKET;
use super::replica::{Incoming, Refusal, Task, refuse_write};
use super::request::locked::Locked;
use super::request::operation::ReplyTo;
use super::update::{Runners, Updates};
use super::{Call, Effect, Now, Origin, Peer, PeerMessage, State};
use crate::broken::unless_mutant;
use crate::membership::AdminRequest;
use crate::message::channel::ChannelCall;
use crate::message::folders::{Direction, FolderAsk};
use crate::message::lock::{LockNeed, LockedCall};
use crate::message::query::QueryMessage;
use crate::message::{Failure, Lsn, OperationId, Request};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{LookupHint, ReadFailure};
use crate::vclock::Generation;
use bytes::Bytes;
use std::collections::VecDeque;

impl Peer {
    /// Handles a client's call, and may move out of it. `lookup` is the prefetched lookup of its key.
    #[inline]
    pub(super) fn on_call(&mut self, now: Now, from: Origin, call: &mut Call, lookup: LookupHint, outbox: &mut Vec<Effect>) {
        if self.state != State::Running && !matches!(call, Call::Admin(_)) {
            self.env.outgoing.requesters.remove(from);
            return;
        }
        if let Err(failure) = self.check_call(from, call) {
            if call.transaction().is_some() {
                self.transactions.count_refusal();
            }
            outbox.push(Effect::Respond { to: from, response: call.fail(failure), after: Lsn(0) });
            return;
        }

        match call {
            Call::Request(request) => self.on_request(now, ReplyTo::Client(from), request, lookup, outbox),
            Call::Admin(request) => self.on_ring_request(now, from, std::mem::replace(request, AdminRequest::Inspect), outbox),
            Call::Locked(_) => {
                if let Call::Locked(call) = std::mem::replace(call, Call::Request(Request::Ring)) {
                    self.on_locked_call(now, from, *call, lookup, outbox);
                }
            }
            Call::Reads(keys) => {
                self.requests.read_values(&mut self.env.cx(now, outbox), &mut self.replica, from, std::mem::take(keys))
            }
            Call::Channels(call) => {
                self.channels.on_call(&mut self.env.cx(now, outbox), from, std::mem::replace(call, ChannelCall::ListTopics))
            }
            Call::Changes(_) => {
                if let Call::Changes(request) = std::mem::replace(call, Call::Request(Request::Ring)) {
                    self.with_feeds(now, outbox, |feeds, cx, services| feeds.on_call(cx, services, from, *request));
                }
            }
            Call::Updates(call) => {
                self.with_updates(now, outbox, |updates, cx, runners| updates.on_call(cx, runners, from, std::mem::take(call)))
            }
            Call::Transaction(transaction) => {
                let transaction = std::mem::take(transaction);
                let cx = &mut self.env.cx(now, outbox);
                // Without the lock, it could write back a part of a value that Redis's DEL has just removed.
                let lock = transaction.amends_value().then_some(LockNeed::Progress);
                self.transactions.on_request(cx, &self.replica, &mut self.requests, from, transaction, lock);
            }
        }
    }

    #[inline]
    fn check_call(&mut self, from: Origin, call: &Call) -> Result<(), Failure> {
        if call.is_write() && self.env.outgoing.requesters.is_abandoned(from) {
            return Err(abandoned());
        }

        check_access(from, call)
    }

    /// Lends the updates the components that run their steps.
    #[inline]
    pub(super) fn with_updates(
        &mut self,
        now: Now,
        outbox: &mut Vec<Effect>,
        handle: impl FnOnce(&mut Updates, &mut Cx<'_>, &mut Runners<'_>),
    ) {
        let Peer { env, replica, requests, locks, transactions, updates, .. } = self;
        handle(updates, &mut env.cx(now, outbox), &mut Runners { replica, requests, locks, transactions });
    }

    /// Like [`Peer::with_updates`], for the change feed.
    pub(super) fn with_feeds(
        &mut self,
        now: Now,
        outbox: &mut Vec<Effect>,
        handle: impl FnOnce(&mut Feeds, &mut Cx<'_>, &mut Services<'_>),
    ) {
        let Peer { env, replica, requests, feeds, .. } = self;
        handle(feeds, &mut env.cx(now, outbox), &mut Services { replica, requests });
    }

    #[inline]
    fn on_locked_call(&mut self, now: Now, from: Origin, call: LockedCall, lookup: LookupHint, outbox: &mut Vec<Effect>) {
        let cx = &mut self.env.cx(now, outbox);
        match call {
            LockedCall::Acquire(request) => self.locks.acquire(cx, from, &request),
            LockedCall::Transact(transaction, need) => {
                self.transactions.on_request(cx, &self.replica, &mut self.requests, from, transaction, Some(need))
            }
            LockedCall::Run(request) => {
                let partition = lookup.partition.unwrap_or_else(|| cx.cluster.partition_of(request.key().map_or(&[], |key| key)));
                let locked = Locked { coordinator: choose_coordinator(cx, partition), digest: None };
                self.requests.admit(cx, &mut self.replica, ReplyTo::Client(from), request, lookup, Some(&locked));
            }
        }
    }

    /// Handles a message unless the sender's generation is outdated or fenced.
    #[inline]
    pub(super) fn handle_message(
        &mut self,
        now: Now,
        from: MemberId,
        generation: Generation,
        message: PeerMessage,
        outbox: &mut Vec<Effect>,
    ) {
        let is_accepted = match message {
            PeerMessage::Consensus(_) => self.env.cluster.is_linked(from, generation) && self.accepts_from(from, generation),
            PeerMessage::Control(_)
            | PeerMessage::Lock(_)
            | PeerMessage::Heartbeat(_)
            | PeerMessage::Retired(_)
            | PeerMessage::Channels(_) => self.env.cluster.is_linked(from, generation),
            _ => self.accepts_from(from, generation),
        };
        if is_accepted {
            self.on_message(now, from, generation, message, outbox);
        }
    }

    /// Handles a message from a link or from the loopback queue.
    fn on_message(&mut self, now: Now, from: MemberId, generation: Generation, message: PeerMessage, outbox: &mut Vec<Effect>) {
        let cx = &mut self.env.cx(now, outbox);
        match message {
            PeerMessage::Writes(writes) => self.replica.on_writes(cx, from, &writes, &[]),
            PeerMessage::Refusal(refusal) => self.on_write_refused(now, from, refusal.operation, &refusal.error, outbox),
            PeerMessage::Forwarding(mut message) => self.on_forwarding(now, from, &mut message, LookupHint::default(), outbox),
            PeerMessage::PartialFetch(partial) => self.replica.on_fetch(cx, from, partial.fetch, Some(partial.selection)),
            PeerMessage::Consensus(messages) => {
                for message in messages {
                    if !self.transactions.is_repeated(from, generation, &message) {
                        self.transactions.on_message(cx, &mut self.replica, &mut self.requests, from, message);
                    }
                }
            }
            PeerMessage::Folders(request) => self.replica.on_scan_request(cx, from, &request),
            PeerMessage::Query(message) => match *message {
                QueryMessage::Ask(ask) => self.replica.on_query(cx, from, ask),
                QueryMessage::Answer(id, answer) => self.requests.on_query_answer(cx, &mut self.replica, from, id, answer),
            },
            PeerMessage::Retired(retirements) => self.on_retirements(now, from, &retirements),
            PeerMessage::Channels(message) => self.channels.on_message(cx, from, message),
            PeerMessage::Feed(message) => {
                self.with_feeds(now, outbox, |feeds, cx, services| feeds.on_message(cx, services, from, *message))
            }
            PeerMessage::Control(message) => self.on_control_message(now, from, *message),
            PeerMessage::Lock(message) => self.locks.on_message(cx, &mut self.requests, from, *message),
            PeerMessage::Values(message) => self.requests.on_value_message(cx, &mut self.replica, from, message),
            PeerMessage::Heartbeat(heartbeat) => self.on_heartbeat(now, from, *heartbeat, outbox),
            PeerMessage::Apply(apply) => self.replica.on_write(cx, from, &apply, None, LookupHint::default()),
            PeerMessage::Fetch(fetch) => {
                self.chunk_reads.on_request(from, fetch.operation, &fetch.key);
                self.replica.on_fetch(cx, from, fetch, None)
            }
            PeerMessage::ScanAsk(scan) => self.replica.on_scan_request(
                cx,
                from,
                &FolderAsk { scan, delimiter: Bytes::new(), wall_ms: now.wall_ms, direction: Direction::Forward },
            ),
            PeerMessage::Applied(applied) => {
                cx.latency.on_applied(from);
                for id in &applied.operations {
                    if !self.repair.hints.on_hint_applied(cx, &mut self.replica, from, *id)
                        && !self.transactions.on_applied(from, *id, &applied)
                    {
                        self.requests.on_write_applied(cx, &mut self.replica, from, *id, &applied);
                    }
                }
            }
            PeerMessage::Fetched(fetched) => match self.repair.records.key_of(fetched.operation) {
                Some(key_id) => {
                    if self.repair.records.on_response(&key_id, from, &fetched) {
                        self.try_finish_repair(now, &key_id, outbox);
                    }
                }
                None => self.requests.on_fetched(cx, &mut self.replica, from, &fetched),
            },
            PeerMessage::Agreed(agreed) => self.requests.on_digest_match(cx, &mut self.replica, from, agreed),
            PeerMessage::Confirm(confirm) => {
                let confirmed = self.requests.hashes.confirm(cx, &self.replica, &confirm);
                self.replica.respond(cx, from, PeerMessage::Confirmed(confirmed), Lsn(0));
            }
            PeerMessage::Confirmed(confirmed) => self.requests.on_confirmed(cx, &mut self.replica, from, &confirmed),
            PeerMessage::ScanPage(page) => self.requests.on_scan_page(cx, &mut self.replica, from, page),
            PeerMessage::FenceAsk(request) => on_fence_request(cx, &mut self.replica, from, &request),
            PeerMessage::FencePromise(promise) => {
                for partition in self.repair.anti_entropy.on_fence_promise(cx, from, &promise) {
                    self.transactions.on_fenced(cx, partition);
                }
            }
            PeerMessage::ActorAsk(request) => on_actor_query(cx, &self.replica, from, request),
            PeerMessage::ActorDenial(denial) => self.repair.anti_entropy.on_actor_denial(now, from, denial),
            PeerMessage::Exchange(exchange) => {
                self.repair.anti_entropy.on_exchange(cx, &mut self.replica, from, generation, *exchange)
            }
            PeerMessage::Gossip(gossip) => self.on_gossip(now, from, *gossip, outbox),
        }
    }

    /// A commit ignores a refusal, and sends its write again later.
    #[cold]
    fn on_write_refused(&mut self, now: Now, from: MemberId, id: OperationId, error: &Failure, outbox: &mut Vec<Effect>) {
        let cx = &mut self.env.cx(now, outbox);
        cx.latency.on_applied(from);
        self.repair.hints.on_hint_refused(now, from, id, error);
        self.requests.on_write_refused(cx, &mut self.replica, from, id, error);
    }

    /// Handles a request from a client or a forwarding peer, and may move out of it. `lookup` is the prefetched lookup of its key.
    #[inline]
    pub(super) fn on_request(
        &mut self,
        now: Now,
        to: ReplyTo,
        request: &mut Request,
        lookup: LookupHint,
        outbox: &mut Vec<Effect>,
    ) {
        if request.is_admin() {
            self.on_admin_request(now, to, request, outbox);
        } else {
            self.requests.admit(&mut self.env.cx(now, outbox), &mut self.replica, to, request.take(), lookup, None);
        }
    }

    /// Returns a dequeued task to its component, which may queue it again.
    fn resume_task(&mut self, now: Now, partition: PartitionId, task: Task, outbox: &mut Vec<Effect>) {
        let cx = &mut self.env.cx(now, outbox);
        match task {
            Task::Apply(from, apply, dedup_entry, method) => {
                let write =
                    Incoming { apply: &apply, merged: None, dedup_entry: dedup_entry.as_deref(), lookup: LookupHint::default() };
                if let Some(ack) = self.replica.apply_in_order(cx, from, &write, method) {
                    self.replica.acknowledge(cx, from, &apply, ack);
                }
            }
            Task::Fetch(from, fetch, selection) => self.replica.fetch_in_order(cx, partition, from, fetch, selection),
            Task::Prepare(key, id) => self.requests.resume_unless_abandoned(cx, &mut self.replica, partition, key, id),
            Task::SendWholeEntry(_, to, id) => self.requests.send_whole_entry(cx, &mut self.replica, to, id),
            Task::DeliverHint(key, id) => self.repair.hints.deliver_hint(cx, &mut self.replica, partition, key, id),
            Task::Read(_, id) => self.requests.resume_read(cx, &mut self.replica, id),
            Task::ReadForRound(key, (proposer, id)) => {
                self.transactions.resume_read(cx, &mut self.replica, &key, proposer, id, Ok(()))
            }
            Task::MeasureObjects(key) => self.replica.measure_objects(cx, partition, key),
            Task::Index(key, name) => self.replica.index_cold_key(cx, partition, key, name),
            Task::Expire(key, cutoff) => self.replica.expire(cx, partition, key, cutoff),
            Task::ApplyPulled(pull, item) => self.repair.anti_entropy.apply_pulled(cx, &mut self.replica, partition, pull, item),
            Task::Serve(key, response, slot) => {
                self.repair.anti_entropy.serve(cx, &mut self.replica, partition, key, response, slot)
            }
        }
    }

    /// Takes a step of a long task, if one is due.
    pub(super) fn take_step(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let Some((partition, mut tasks)) = self.replica.take_step(now) else { return };
        if let Some(task) = tasks.pop_front() {
            self.resume_task(now, partition, task, outbox);
        }
        self.replica.end_step();

        for task in tasks {
            self.resume_task(now, partition, task, outbox);
        }
    }

    /// Resumes a key's tasks after a disk read.
    pub(super) fn on_record(&mut self, now: Now, ticket: u64, record: Result<(), ReadFailure>, outbox: &mut Vec<Effect>) {
        let Some(((partition, key), tasks)) = self.replica.release_read(ticket) else { return };
        match record {
            Ok(()) => {
                for task in tasks {
                    self.resume_task(now, partition, task, outbox);
                }
            }
            Err(read_error) if read_error.is_damaged => {
                self.repair_record(now, (partition, key), tasks, &read_error.reason, outbox)
            }
            Err(read_error) => {
                for task in tasks {
                    self.reject_task(now, task, &read_error.reason, outbox);
                }
            }
        }
    }

    fn reject_task(&mut self, now: Now, task: Task, reason: &str, outbox: &mut Vec<Effect>) {
        let cx = &mut self.env.cx(now, outbox);
        match task {
            Task::Apply(from, apply, ..) => {
                refuse_write(cx, from, apply.operation, Failure::unreadable(reason));
            }
            Task::Fetch(from, fetch, _) => self.replica.reject_fetch(cx, from, fetch.operation, fetch.mode),
            Task::Prepare(_, id) => self.requests.fail(cx, &mut self.replica, id, Failure::unreadable(reason)),
            // The other owners may still complete the write.
            Task::SendWholeEntry(..) => {}
            Task::Read(_, id) => self.requests.stop_waiting(cx, &mut self.replica, id),
            Task::ReadForRound(key, (proposer, id)) => self.transactions.resume_read(
                cx,
                &mut self.replica,
                &key,
                proposer,
                id,
                Err(Refusal::Unreadable(reason.to_string())),
            ),
            Task::DeliverHint(_, id) => self.repair.hints.on_hint_unreadable(now, id, reason),
            Task::Index(key, name) => self.replica.store_mut().index_unreadable_key(&name, cx.cluster.partition_of(&key), key),
            // The expired version stays hidden, and a later sweep retries.
            Task::Expire(..) | Task::MeasureObjects(_) => {}
            Task::ApplyPulled(pull, _) => self.repair.anti_entropy.reject_pulled(pull, reason.to_string()),
            Task::Serve(_, response, slot) => self.repair.anti_entropy.reject_serve(cx, &self.replica, response, slot),
        }
    }

    /// Sends the batch's queued messages, and handles those addressed to this peer, until none is left. Coordinators only queue
    /// their messages, so that the writes of a batch are replicated together.
    pub(super) fn flush_messages(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let me = self.env.cluster.me();
        let generation = self.replica.store().generation();
        let durable = self.durable_lsn();
        let durable =
            unless_mutant!(ColdKeyHoldsRounds, durable, if self.transactions.has_waiting_reads() { Lsn(0) } else { durable });

        loop {
            self.env.outgoing.release(&self.env.cluster, durable);
            self.env.cx(now, outbox).send_queued();
            if self.env.outgoing.loopback.is_empty() {
                return;
            }
            while let Some(message) = self.env.outgoing.loopback.pop_front() {
                self.on_message(now, me, generation, message, outbox);
            }
        }
    }

    /// Resumes the work that was waiting for a partition to load.
    pub(super) fn on_loaded(&mut self, now: Now, partition: PartitionId, outbox: &mut Vec<Effect>) {
        for task in self.replica.release_loaded(partition) {
            self.resume_task(now, partition, task, outbox);
        }
        for (from, request) in self.replica.take_deferred_scans() {
            self.replica.on_scan_request(&mut self.env.cx(now, outbox), from, &request);
        }
        self.replica.resume_queries(&mut self.env.cx(now, outbox));
        for (from, generation, message) in self.repair.anti_entropy.take_deferred() {
            self.handle_message(now, from, generation, PeerMessage::Exchange(Box::new(message)), outbox);
        }
    }

    /// Holds a key's tasks while its corrupt record is repaired, or rejects them.
    fn repair_record(
        &mut self,
        now: Now,
        key_id: (PartitionId, Bytes),
        tasks: VecDeque<Task>,
        reason: &str,
        outbox: &mut Vec<Effect>,
    ) {
        match self.repair.records.start_or_join(&mut self.env.cx(now, outbox), &mut self.replica, key_id, tasks, reason) {
            Ok(true) => self.wake_record_repairs(now, outbox),
            Ok(false) => {}
            Err(tasks) => {
                for task in tasks {
                    self.reject_task(now, task, reason, outbox);
                }
            }
        }
    }

    /// Repairs keys whose records have been found to be corrupt.
    pub(super) fn repair_keys(&mut self, now: Now, keys: Vec<(PartitionId, Bytes)>, outbox: &mut Vec<Effect>) {
        self.repair.records.enqueue(keys);
        self.start_queued_repairs(now, outbox);
    }

    fn start_queued_repairs(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        while let Some(key_id) = self.repair.records.next_queued(&self.replica) {
            self.repair_record(now, key_id, VecDeque::new(), "found next to another corrupt record", outbox);
        }
        self.replica.store_mut().log_repaired_ranges();
    }

    /// Queries all members again, rejects timed-out tasks, and gives up on versions that no member has.
    pub(super) fn wake_record_repairs(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let reason = "the key's record is corrupt and has not been repaired from the other owners yet";
        for key_id in self.repair.records.send_queries(&mut self.env.cx(now, outbox)) {
            for task in self.replica.release(&key_id, REPAIR_TICKET) {
                self.reject_task(now, task, reason, outbox);
            }
            self.try_finish_repair(now, &key_id, outbox);
        }
    }

    /// If a repair can finish, resumes the key's tasks and starts queued repairs.
    fn try_finish_repair(&mut self, now: Now, key_id: &(PartitionId, Bytes), outbox: &mut Vec<Effect>) {
        if self.repair.records.try_finish(&mut self.env.cx(now, outbox), &mut self.replica, key_id) {
            for task in self.replica.release(key_id, REPAIR_TICKET) {
                self.resume_task(now, key_id.0, task, outbox);
            }
            self.start_queued_repairs(now, outbox);
        }
    }
}
