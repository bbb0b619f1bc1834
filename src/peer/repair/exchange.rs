//! Anti-entropy: connects outgoing and incoming pulls to messages, the store and timers.

use super::AntiEntropy;
use crate::anti_entropy::{Pull, PullAction, PullResponder, PullStart, PulledItem};
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::message::{Declined, ExchangeMessage, Lsn, OperationId};
use crate::peer::PeerMessage;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::{Refusal, Replica, Task};
use crate::peer::{Effect, Now};
use crate::ring::{MemberId, PartitionId};
use crate::storage::StoreError;
use crate::vclock::{Entry, Generation, pack};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::num::NonZeroU64;

impl AntiEntropy {
    /// See [`Peer::set_anti_entropy_interval`](crate::peer::Peer::set_anti_entropy_interval).
    pub fn set_round(&mut self, round_ms: Option<u64>) {
        self.scheduler.set_round(round_ms);
    }

    pub fn set_rate(&mut self, bytes_per_second: Option<NonZeroU64>) {
        self.pulls.set_rate(bytes_per_second);
    }

    pub fn pause_pulls(&mut self, until_ms: u64) {
        self.pulls.paused_until_ms = until_ms;
    }

    /// Handles an anti-entropy message sent in generation `generation`.
    pub fn on_exchange(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        from: MemberId,
        generation: Generation,
        message: ExchangeMessage,
    ) {
        let Some(message) = self.defer_unless_loaded(replica, from, generation, message) else { return };
        match message {
            ExchangeMessage::Compare(_) | ExchangeMessage::Walk(_) | ExchangeMessage::FetchEntries(_) => {
                self.on_exchange_request(cx, replica, from, message);
            }
            response => self.on_exchange_response(cx, replica, from, generation, response),
        }
    }

    fn on_exchange_request(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, request: ExchangeMessage) {
        let pull = request.pull();
        let partition = PartitionId(match &request {
            ExchangeMessage::Compare(compare) => compare.partition,
            ExchangeMessage::Walk(walk) => walk.partition,
            ExchangeMessage::FetchEntries(fetch) => fetch.partition,
            _ => return,
        });

        if !cx.cluster.is_holder(partition) || !cx.cluster.route(partition).is_holder(from) {
            let reason = format!("{} and the requesting peer do not both own partition {}", cx.cluster.config().name, partition.0);
            respond_to_exchange(cx, replica, from, ExchangeMessage::Declined(Declined { pull, reason }));
            return;
        }

        let complete = cx.cluster.is_writer(partition) && replica.store().is_complete(partition);
        let response = match request {
            ExchangeMessage::Compare(compare) => {
                let store = replica.store_mut();
                self.responder.compare(cx.now.monotonic_ms, from, &compare, complete, store)
            }
            ExchangeMessage::Walk(walk) => PullResponder::walk(&walk, replica.store()),
            ExchangeMessage::FetchEntries(fetch) => match self.responder.begin_entries(from, fetch, replica.store()) {
                Ok((response, keys)) => {
                    for (key, slot) in keys.into_iter().zip(0u16..) {
                        self.serve(cx, replica, partition, key, response, slot);
                    }
                    // Completes a request that has no keys.
                    self.finish_entries(cx, replica, response);
                    return;
                }
                Err(reason) => ExchangeMessage::Declined(Declined { pull, reason }),
            },
            _ => return,
        };

        respond_to_exchange(cx, replica, from, response);
    }

    /// Adds an entry to a pull response, in order with the other tasks for its key.
    pub fn serve(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, partition: PartitionId, key: Bytes, response: u64, slot: u16) {
        let ready = replica.check_ready(partition, &key);
        if let Err(blocked) = ready.and_then(|()| Ok(self.try_serve(cx, replica, partition, &key, response, slot)?))
            && replica.defer(cx, partition, Task::Serve(key, response, slot), blocked).is_err()
        {
            self.reject_serve(cx, replica, response, slot);
        }
    }

    /// Reads an entry into slot `slot` of a pull response.
    fn try_serve(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        partition: PartitionId,
        key: &[u8],
        response: u64,
        slot: u16,
    ) -> Result<(), StoreError> {
        let Some(clock) = self.responder.clock_of(response) else { return Ok(()) };
        let entry = replica.store_mut().read_relative_to(partition, key, clock)?;
        self.responder.add_entry(response, slot, Some(&entry));
        self.finish_entries(cx, replica, response);
        Ok(())
    }

    /// Marks an entry of a pull response as unreadable.
    pub fn reject_serve(&mut self, cx: &mut Cx<'_>, replica: &Replica, response: u64, slot: u16) {
        self.responder.add_entry(response, slot, None);
        self.finish_entries(cx, replica, response);
    }

    fn finish_entries(&mut self, cx: &mut Cx<'_>, replica: &Replica, response: u64) {
        if let Some((to, entries)) = self.responder.take_entries(response) {
            respond_to_exchange(cx, replica, to, entries);
        }
    }

    fn on_exchange_response(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        from: MemberId,
        generation: Generation,
        response: ExchangeMessage,
    ) {
        let id = response.pull();
        let Some(pull) = self.pulls.accept_response(cx.now.monotonic_ms, from, generation, &response) else { return };
        let partition = pull.partition();

        let items = match &response {
            ExchangeMessage::Compared(root) if !replica.store().can_afford_pull(partition, root.count) => {
                Err("the missing keys do not fit in memory".to_string())
            }
            _ => pull.on_response(response, replica.store_mut()),
        };
        match items {
            Ok(items) => {
                for item in items {
                    self.apply_pulled(cx, replica, partition, id, item);
                }
                self.pulls.mark_ready(id);
            }
            Err(reason) => self.pulls.abandon(cx.now.monotonic_ms, replica.store_mut(), &mut self.scheduler, id, &reason),
        }
    }

    /// Applies a pulled item, in order with the other tasks for its key.
    pub fn apply_pulled(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        partition: PartitionId,
        pull: OperationId,
        item: PulledItem,
    ) {
        let ready = replica.check_ready(partition, item.key());
        if let Err(blocked) = ready.and_then(|()| Ok(self.try_apply_pulled(cx, replica, partition, pull, &item)?))
            && let Err(reason) = replica.defer(cx, partition, Task::ApplyPulled(pull, item), blocked)
        {
            self.reject_pulled(pull, reason.to_string());
        }
    }

    /// Applies a pulled entry or context.
    fn try_apply_pulled(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        partition: PartitionId,
        pull: OperationId,
        item: &PulledItem,
    ) -> Result<(), StoreError> {
        let key = item.key();
        if let Err(reason) = check_pulled_key(cx.cluster, partition, key) {
            self.reject_pulled(pull, reason.to_string());
            return Ok(());
        }

        let store = replica.store_mut();
        let packed = match item {
            // The key has changed since it was compared, so the context alone may no longer be enough.
            PulledItem::Context { hash, .. } if store.state_hash(partition, key) != *hash => {
                if let Some(pull) = self.pulls.get_mut(pull) {
                    pull.on_changed(key.clone());
                }
                self.pulls.mark_ready(pull);
                return Ok(());
            }
            PulledItem::Context { context, .. } => pack(&Entry::new(Vec::new(), context.clone())),
            PulledItem::Entry { packed, .. } => packed.clone(),
        };

        if let Err(reason) = replica.check_space(cx.cluster, partition, key, &packed) {
            self.reject_pulled(pull, reason.to_string());
            return Ok(());
        }

        let outcome = replica.store_mut().apply(partition, key, &packed, None)?;
        cx.clock.observe(outcome.newest, cx.now.wall_ms, CLOCK_AHEAD_MS_MAX);
        if let Some(in_flight) = self.pulls.get_mut(pull) {
            in_flight.on_applied(item, replica.store_mut());
            self.pulls.mark_ready(pull);
        }
        Ok(())
    }

    /// Reports to a pull that one of its entries cannot be applied.
    pub fn reject_pulled(&mut self, pull: OperationId, reason: String) {
        if let Some(in_flight) = self.pulls.get_mut(pull) {
            in_flight.on_apply_failed(reason);
            self.pulls.mark_ready(pull);
        }
    }

    /// Advances the ready pulls round-robin, within the concurrency and rate limits.
    pub fn drive_pulls(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, client_requests: usize) {
        self.pulls.set_client_load(client_requests, cx.stats.has_clients(cx.now));
        self.pulls.fit_to_memory(cx.now.monotonic_ms, replica.store_mut(), &mut self.scheduler);

        let mut outstanding = self.pulls.bytes_in_flight();
        while let Some((id, next)) = self.pulls.poll(cx.now.monotonic_ms, replica.store_mut(), &mut outstanding) {
            match next {
                PullAction::Ask(request, _) => self.send_pull_request(cx, id, request),
                PullAction::Wait => {}
                PullAction::Finish => {
                    self.pulls.finish(cx.now.monotonic_ms, replica.store_mut(), &mut self.scheduler, id);
                    self.begin_pulls(cx);
                }
                PullAction::Fail(reason) => {
                    self.pulls.abandon(cx.now.monotonic_ms, replica.store_mut(), &mut self.scheduler, id, &reason);
                    self.begin_pulls(cx);
                }
            }
        }
    }

    fn send_pull_request(&mut self, cx: &mut Cx<'_>, id: OperationId, request: ExchangeMessage) {
        let Some(to) = self.pulls.get_mut(id).map(|pull| pull.partner()) else { return };
        if cx.cluster.links().contains_key(&to) {
            cx.outbox.push(Effect::send(to, PeerMessage::Exchange(Box::new(request)), Lsn(0)));
        }
    }

    /// Requests a pull from every other owner. Returns each with its ticket.
    pub fn pull_from_owners(&mut self, cluster: &Cluster, partition: PartitionId) -> Vec<(MemberId, u64)> {
        let request = |owner| {
            self.scheduler.add_pair(partition, owner);
            (owner, self.scheduler.request(partition, owner))
        };
        cluster.other_owners(partition).map(request).collect()
    }

    /// True once the results of these pulls are durable.
    pub fn have_pulls_finished(&self, partition: PartitionId, pulls: &[(MemberId, u64)]) -> bool {
        pulls.iter().all(|(source, ticket)| self.scheduler.finished(partition, *source) >= *ticket)
    }

    /// Starts scheduled and requested pulls, up to the concurrency limits.
    pub fn begin_pulls(&mut self, cx: &mut Cx<'_>) {
        let free_slots = self.pulls.free_slots();
        let live: BTreeSet<MemberId> = cx.cluster.links().keys().copied().filter(|member| cx.cluster.is_live(*member)).collect();
        let started = self.scheduler.begin(cx.now.monotonic_ms, free_slots, |member| live.contains(&member));

        for (partition, partner, known_digest) in started {
            let Some(generation) = cx.cluster.links().get(&partner).map(|link| link.generation) else { continue };
            let id = cx.next_operation_id();
            let start = PullStart { monotonic_ms: cx.now.monotonic_ms, wall_ms: cx.now.wall_ms };
            self.scheduler.record_start(partition, partner, start);

            let pull = Pull::new(id, partition, partner, generation, known_digest);
            self.pulls.insert(id, pull.with_window_factor(cx.cluster.window_factor(partner)));
        }
    }

    /// Retries or abandons timed-out pull requests, and starts pulls that are due.
    pub fn wake_pulls(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        for id in self.pulls.overdue(cx.now.monotonic_ms) {
            let Some(pull) = self.pulls.get_mut(id) else { continue };
            match pull.resend_if_due(cx.now.monotonic_ms) {
                PullAction::Ask(request, _) => self.send_pull_request(cx, id, request),
                PullAction::Fail(reason) => {
                    self.pulls.abandon(cx.now.monotonic_ms, replica.store_mut(), &mut self.scheduler, id, &reason)
                }
                PullAction::Wait | PullAction::Finish => {}
            }
        }

        if self.scheduler.next_wake().is_some_and(|due_ms| due_ms <= cx.now.monotonic_ms) {
            self.begin_pulls(cx);
        }
    }

    /// Completes the pulls whose results have become durable.
    pub fn settle_pulls(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        let durable = replica.store().durable();
        let mut has_advanced = false;
        while let Some(pull) = self.pulls.pop_durable(durable) {
            self.scheduler.on_durable(cx.now.monotonic_ms, pull.partition, pull.partner, pull.began);
            self.on_pull_finished(cx, replica, pull.partition, pull.partner, pull.partner_is_complete);
            has_advanced |= self.transfer.advance(&mut self.scheduler, pull.partition);
        }

        if has_advanced {
            self.begin_pulls(cx);
        }
    }

    /// Starts anti-entropy immediately with a member that has become reachable, since either side may have missed writes.
    pub fn start_exchanges_with(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, member: MemberId) {
        let generation = cx.cluster.links().get(&member).map(|link| link.generation);
        let stale = |pull: &&Pull| pull.partner() == member && Some(pull.generation()) != generation;
        self.pulls.abandon_all(cx.now.monotonic_ms, replica.store_mut(), &mut self.scheduler, stale, "the remote peer restarted");

        self.scheduler.request_all_from(member);
        self.begin_pulls(cx);
    }

    /// Abandons the exchanges with a member that has become unreachable.
    pub fn stop_exchanges_with(&mut self, now: Now, replica: &mut Replica, member: MemberId) {
        self.pulls.abandon_all(
            now.monotonic_ms,
            replica.store_mut(),
            &mut self.scheduler,
            |pull| pull.partner() == member,
            "the remote peer is no longer reachable",
        );
        self.responder.forget(member);
    }

    /// Discards the anti-entropy progress of a partition whose local copy is dropped: data that matched earlier is now missing.
    pub(super) fn stop_exchanges_of(&mut self, now: Now, replica: &mut Replica, partition: PartitionId) {
        self.pulls.abandon_all(
            now.monotonic_ms,
            replica.store_mut(),
            &mut self.scheduler,
            |pull| pull.partition() == partition,
            "the local replica was dropped",
        );
        self.pulls.discard_finished(partition);
        self.scheduler.forget(partition);
    }

    /// Returns an anti-entropy message if it can be handled now, or defers it until its partition is loaded. Finding that both
    /// sides match does not need the index.
    fn defer_unless_loaded(
        &mut self,
        replica: &mut Replica,
        from: MemberId,
        generation: Generation,
        message: ExchangeMessage,
    ) -> Option<ExchangeMessage> {
        let partition = match &message {
            ExchangeMessage::Walk(walk) => Some(PartitionId(walk.partition)),
            ExchangeMessage::Walked(_) => self.pulls.partition_of(message.pull()),
            ExchangeMessage::Compared(compared) if !compared.contexts.is_empty() => self.pulls.partition_of(message.pull()),
            _ => None,
        };
        if replica.store_mut().ensure_some_loaded(partition.into_iter()) {
            return Some(message);
        }

        self.deferred.push((from, generation, message));
        None
    }
}

/// Checks that this peer serves a pulled key, and that the key belongs to the partition being pulled.
fn check_pulled_key(cluster: &Cluster, partition: PartitionId, key: &Bytes) -> Result<(), Refusal> {
    let actual = cluster.serves(key)?;
    if actual != partition {
        return Err(Refusal::WrongPartition { actual, pulled: partition });
    }
    Ok(())
}

/// Sends a response behind the same durability barrier as an ack, since the requester relies on its contents.
fn respond_to_exchange(cx: &mut Cx<'_>, replica: &Replica, to: MemberId, response: ExchangeMessage) {
    let store = replica.store();
    let after = store.ack_barrier(store.appended());
    replica.respond(cx, to, PeerMessage::Exchange(Box::new(response)), after);
}
