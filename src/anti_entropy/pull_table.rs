//! Tracks a peer's pulls from their start until their results are durable, within the concurrency and rate limits.

use super::{Pull, PullAction, PullResult, PullScheduler, Throttle};
use crate::broken::{mutant, unless_mutant};
use crate::limits::{
    COSTLY_PULLS_MAX, FETCH_RESPONSE_BYTES, PULL_REQUESTS_MAX, PULL_THROTTLE_OPERATIONS, PULLS_AWAITING_SYNC_MAX, PULLS_MAX,
};
use crate::message::{ExchangeMessage, Lsn, OperationId, SyncMode};
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use crate::vclock::Generation;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU64;

/// The responses that all pulls together may have outstanding.
const WINDOW_BYTES: usize = PULL_REQUESTS_MAX * FETCH_RESPONSE_BYTES;
/// The memory that a pull may take, above all for a partner that catches up and has a context for each key.
const PULL_MEMORY_BYTES: usize = 8 << 20;

/// The pulls that this peer has started.
#[derive(Default, Debug)]
pub(crate) struct Pulls {
    in_flight: BTreeMap<OperationId, Pull>,
    /// Round-robin queue of pulls that may have a request to send.
    ready: VecDeque<OperationId>,
    /// Finished pulls whose results are not yet durable.
    pending_sync: VecDeque<FinishedPull>,
    throttle: Throttle,
    /// No request is sent before this time (monotonic milliseconds).
    pub paused_until_ms: u64,
    /// No request is sent until the log has caught up. Unlike a write, a pull does not otherwise wait for the disk.
    waits_for_log: bool,
    has_remote_clients: bool,
    /// See [`Pulls::expedite`].
    urgent: BTreeSet<PartitionId>,
    /// True while memory is scarce and waits for pulls to finish, which makes all of them urgent.
    frees_memory: bool,
    /// How many pulls fit in the memory that is left, once that is known.
    affordable: Option<usize>,
    /// While pulls yield to clients: the shortest response time of each source (milliseconds).
    best_ms: Option<BTreeMap<MemberId, u64>>,
}

#[derive(Debug)]
pub(crate) struct FinishedPull {
    after: Lsn,
    pub partition: PartitionId,
    pub partner: MemberId,
    pub began: u64,
    pub partner_is_complete: bool,
}

impl Pulls {
    pub fn set_rate(&mut self, bytes_per_second: Option<NonZeroU64>) {
        self.throttle.set_rate(bytes_per_second);
    }

    pub fn mark_ready(&mut self, pull: OperationId) {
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
        let can_send = !self.ready.is_empty() && !self.waits_for_log && self.bytes_in_flight() < WINDOW_BYTES;
        let resume = can_send.then(|| self.resume_ms());
        self.in_flight.values().filter_map(Pull::due_ms).chain(resume).min()
    }

    fn resume_ms(&self) -> u64 {
        self.throttle.resume_ms().max(self.paused_until_ms)
    }

    pub fn bytes_in_flight(&self) -> usize {
        self.in_flight.values().map(Pull::window_bytes).sum()
    }

    pub fn partition_of(&self, pull: OperationId) -> Option<PartitionId> {
        self.in_flight.get(&pull).map(Pull::partition)
    }

    pub fn finish(&mut self, now_ms: u64, store: &mut Store, rounds: &mut PullScheduler, id: OperationId) {
        let Some(pull) = self.in_flight.remove(&id) else { return };
        let partition = pull.partition();
        let partner = pull.partner();
        let mut after = pull.finish(store);
        let ended = PullResult::TakenOver { digest: pull.digest(), was_equal: pull.was_equal() };
        let began = rounds.end(now_ms, partition, partner, ended, pull.metrics());
        if store.sync_mode() == SyncMode::Never {
            // Nothing else would ever sync it.
            match rounds.is_requested(partition, partner) {
                true => store.want_durable(after),
                false => after = Lsn(0),
            }
        }
        let partner_is_complete = pull.partner_is_complete();
        if partner_is_complete {
            self.urgent.remove(&partition);
            rounds.record_complete_pull(partition, partner);
        }
        self.pending_sync.push_back(FinishedPull { after, partition, partner, began, partner_is_complete });
    }

    pub fn abandon(&mut self, now_ms: u64, store: &mut Store, rounds: &mut PullScheduler, id: OperationId, reason: &str) {
        let Some(pull) = self.in_flight.remove(&id) else { return };
        let partition = pull.partition();
        let partner = pull.partner();
        store.unwatch(id.0);
        tracing::debug!(partition = partition.0, from = ?partner, reason, "anti-entropy exchange did not complete");
        rounds.end(now_ms, partition, partner, PullResult::Unfinished, pull.metrics());
    }

    pub fn abandon_all(
        &mut self,
        now_ms: u64,
        store: &mut Store,
        rounds: &mut PullScheduler,
        matches: impl Fn(&&Pull) -> bool,
        reason: &str,
    ) {
        mutant!(StaleTakeover, return);
        let stale: Vec<OperationId> = self.in_flight.iter().filter(|(_, pull)| matches(pull)).map(|(id, _)| *id).collect();
        stale.into_iter().for_each(|id| self.abandon(now_ms, store, rounds, id, reason));
    }

    pub fn is_pulling(&self, partition: PartitionId, partner: MemberId) -> bool {
        self.in_flight.values().any(|pull| (pull.partition(), pull.partner()) == (partition, partner))
    }

    pub fn get_mut(&mut self, id: OperationId) -> Option<&mut Pull> {
        self.in_flight.get_mut(&id)
    }

    /// How many more pulls may start.
    pub fn free_slots(&self) -> usize {
        let pulls_max = self.pulls_max().min(self.affordable.unwrap_or(PULLS_MAX));
        pulls_max.min(PULLS_AWAITING_SYNC_MAX.saturating_sub(self.pending_sync.len())).saturating_sub(self.in_flight.len())
    }

    fn pulls_max(&self) -> usize {
        mutant!(CostlyPullsTakeTurns, return PULLS_MAX);
        if self.frees_memory { COSTLY_PULLS_MAX } else { PULLS_MAX }
    }

    /// Ends all but the oldest pulls once memory is scarce. The others start again later, and keep the entries that they have merged.
    pub fn fit_to_memory(&mut self, now_ms: u64, store: &mut Store, rounds: &mut PullScheduler) {
        self.frees_memory = store.has_costly_contexts();
        mutant!(CostlyPullsTakeTurns, return);

        self.affordable = Some((store.spare_memory() / PULL_MEMORY_BYTES).max(COSTLY_PULLS_MAX));
        while self.in_flight.len() > self.pulls_max()
            && let Some(youngest) = self.in_flight.keys().next_back().copied()
        {
            self.abandon(now_ms, store, rounds, youngest, "memory is scarce");
        }
    }

    pub fn insert(&mut self, id: OperationId, pull: Pull) {
        self.in_flight.insert(id, pull);
        self.mark_ready(id);
    }

    /// Throttles pulls while the peer or the ring change has clients, or many `requests` are in flight.
    pub fn set_client_load(&mut self, requests: usize, has_clients: bool) {
        let is_yielding = has_clients || self.has_remote_clients;
        self.best_ms = is_yielding.then(|| self.best_ms.take().unwrap_or_default());
        self.throttle.set_busy(is_yielding || requests >= PULL_THROTTLE_OPERATIONS);
    }

    /// Throttles pulls regardless of local load. A joiner coordinates nothing, but its pulls compete with its sources' clients.
    pub fn yield_to_clients(&mut self, is_yielding: bool) {
        self.has_remote_clients = is_yielding;
    }

    /// Until the next pull of the partition has finished, only its bytes count against the rate limit.
    ///
    /// A replica that is late in reclaiming has to pull the removal of each key that the others have reclaimed. Those accrue as
    /// fast as clients write, so pulls that yield to the clients would never catch up.
    pub fn expedite(&mut self, partition: PartitionId) {
        mutant!(OverduePullsYield, return);
        self.urgent.insert(partition);
    }

    /// Advances the next ready pull, if the limits allow. `outstanding` counts the bytes in flight.
    pub fn poll(&mut self, now_ms: u64, store: &mut Store, outstanding: &mut usize) -> Option<(OperationId, PullAction)> {
        self.waits_for_log = store.is_repair_backlog_full();
        while !self.waits_for_log && *outstanding < WINDOW_BYTES && self.resume_ms() <= now_ms {
            let id = self.ready.pop_front()?;
            let Some(pull) = self.in_flight.get_mut(&id) else { continue };
            let next = pull.next(now_ms, store);
            if let PullAction::Ask(_, items) = next {
                *outstanding += pull.window_bytes();
                if !self.frees_memory && !self.urgent.contains(&pull.partition()) {
                    self.throttle.charge(now_ms, items, 0);
                }
            }
            return Some((id, next));
        }
        None
    }

    /// Returns the pull that a response belongs to, and charges the rate limit. `None` if the sender or its generation differs.
    pub fn accept_response(
        &mut self,
        now_ms: u64,
        from: MemberId,
        generation: Generation,
        response: &ExchangeMessage,
    ) -> Option<&mut Pull> {
        let pull = self.in_flight.get_mut(&response.pull())?;
        let is_stale = unless_mutant!(StaleTakeover, pull.generation() != generation, false);
        if pull.partner() != from || is_stale {
            return None;
        }
        self.throttle.charge(now_ms, 0, response.approx_bytes());
        if let (Some(best_ms), Some((sent_ms, items))) = (&mut self.best_ms, pull.outstanding())
            && !self.frees_memory
            && !self.urgent.contains(&pull.partition())
        {
            let elapsed_ms = now_ms.saturating_sub(sent_ms);
            let best_ms = best_ms.entry(from).and_modify(|best_ms| *best_ms = elapsed_ms.min(*best_ms)).or_insert(elapsed_ms);
            self.throttle.charge_delay(now_ms, items, elapsed_ms - *best_ms);
        }
        Some(pull)
    }

    /// The pulls whose request has timed out.
    pub fn overdue(&self, now_ms: u64) -> Vec<OperationId> {
        let is_due = |pull: &Pull| pull.due_ms().is_some_and(|due_ms| due_ms <= now_ms);
        self.in_flight.iter().filter(|(_, pull)| is_due(pull)).map(|(id, _)| *id).collect()
    }

    /// Removes a finished pull whose results are durable.
    pub fn pop_durable(&mut self, durable: Lsn) -> Option<FinishedPull> {
        let index = self.pending_sync.iter().position(|pull| pull.after <= durable)?;
        self.pending_sync.remove(index)
    }

    /// Discards a partition's finished pulls that are not yet durable.
    pub fn discard_finished(&mut self, partition: PartitionId) {
        self.pending_sync.retain(|pull| pull.partition != partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_pull_starts_while_too_many_results_wait_for_the_disk() {
        let finished =
            || FinishedPull { after: Lsn(1), partition: PartitionId(0), partner: MemberId(1), began: 0, partner_is_complete: true };
        let mut pulls = Pulls::default();
        pulls.pending_sync.resize_with(PULLS_AWAITING_SYNC_MAX, finished);
        assert_eq!(pulls.free_slots(), 0);

        assert!(pulls.pop_durable(Lsn(1)).is_some());
        assert_eq!(pulls.free_slots(), 1);
    }
}
