//! Schedules pulls and tracks their results. A periodic round visits every partition and partner; on-demand pulls start
//! immediately.

use super::PullMetrics;
use crate::base::backoff::Backoff;
use crate::limits::{EXCHANGE_BURST_MS, EXCHANGE_ROUND_MS, PULL_BACKOFF_MS};
use crate::ring::{MemberId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// A partition, and another owner of it.
type Pair = (PartitionId, MemberId);

/// The pull scheduler. On-demand pulls run first, in request order, and the periodic round uses the remaining slots.
#[derive(Debug)]
pub struct PullScheduler {
    pairs: BTreeMap<Pair, PairState>,
    /// Pairs with an on-demand pull pending, ordered by their oldest open ticket (see `request`).
    requested: BTreeSet<(u64, Pair)>,
    last_ticket: u64,
    /// Duration of a round (milliseconds); `None` disables rounds.
    round_ms: Option<u64>,
    /// The last pair that the round visited.
    cursor: Option<Pair>,
    /// When the next burst of the round is due.
    burst_ms: u64,
    /// Fractional progress carried over to the next burst, in pairs × milliseconds.
    carry: u64,
    totals: BTreeMap<MemberId, (u64, PullMetrics)>,
}

/// Scheduling state of one pair.
#[derive(Clone, Copy, Default, Debug)]
struct PairState {
    is_running: bool,
    /// Pulled only on demand, not by the round or as a follow-up.
    is_temporary: bool,
    /// Highest ticket served by the pull that is running or waiting to become durable.
    started_ticket: u64,
    /// Highest completed ticket.
    finished: u64,
    /// The latest ticket and, in `oldest_open`, the oldest open one; 0 for none.
    requested: u64,
    oldest_open: u64,
    failures: u32,
    /// End of the backoff.
    retry_ms: u64,
    /// Digest of the partner's most recently merged clock.
    known_digest: u64,
    in_sync: bool,
    finished_ms: Option<u64>,
    /// Time of the follow-up pull, if the pair was out of sync.
    follow_up_ms: Option<u64>,
    /// Of the latest pull, and of the last that has finished with a complete partner.
    start: Option<PullStart>,
    complete_start: Option<PullStart>,
}

/// When a pull began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PullStart {
    pub monotonic_ms: u64,
    pub wall_ms: u64,
}

/// The result of a pull.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PullResult {
    /// The partner's clock was merged and appended to the WAL.
    TakenOver {
        /// Digest of the merged clock.
        digest: u64,
        /// True if roots and clocks were equal at the beginning.
        was_equal: bool,
    },
    /// The pull failed or was aborted.
    Unfinished,
}

/// Anti-entropy status for one partner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartnerStatus {
    /// The partner.
    pub member: MemberId,
    /// Partitions that both own.
    pub partitions: u32,
    /// Shared partitions that are in sync: their last pull found equal roots and clocks.
    pub in_step: u32,
    /// Every shared partition has been pulled since this time (monotonic milliseconds); `None` if one has never been pulled.
    pub all_since_ms: Option<u64>,
    /// Pulls that have finished.
    pub pulls: u64,
    /// Transfer totals, including unfinished pulls.
    pub figures: PullMetrics,
}

impl Default for PullScheduler {
    fn default() -> PullScheduler {
        PullScheduler {
            pairs: BTreeMap::new(),
            requested: BTreeSet::new(),
            last_ticket: 0,
            round_ms: Some(EXCHANGE_ROUND_MS),
            cursor: None,
            burst_ms: 0,
            carry: 0,
            totals: BTreeMap::new(),
        }
    }
}

impl PullScheduler {
    /// Replaces the set of pairs, keeping the state of those that remain.
    pub fn set_pairs(&mut self, now_ms: u64, pairs: impl IntoIterator<Item = (PartitionId, MemberId)>) {
        let old = std::mem::take(&mut self.pairs);
        self.pairs = pairs
            .into_iter()
            .map(|pair| (pair, PairState { is_temporary: false, ..old.get(&pair).copied().unwrap_or_default() }))
            .collect();
        self.requested.retain(|(_, pair)| self.pairs.contains_key(pair));
        self.burst_ms = now_ms + EXCHANGE_BURST_MS;
    }

    /// Adds a pair for on-demand pulls until the next [`PullScheduler::set_pairs`].
    pub(crate) fn add_pair(&mut self, partition: PartitionId, partner: MemberId) {
        self.pairs.entry((partition, partner)).or_insert(PairState { is_temporary: true, ..PairState::default() });
    }

    /// Discards the transfer totals of former members.
    pub(crate) fn retain_totals(&mut self, is_member: impl Fn(MemberId) -> bool) {
        self.totals.retain(|member, _| is_member(*member));
    }

    /// Sets the duration of a round (milliseconds). `None` disables rounds, but on-demand pulls still run.
    pub fn set_round(&mut self, round_ms: Option<u64>) {
        self.round_ms = round_ms.map(|ms| ms.max(1));
    }

    /// Requests a pull and returns a ticket number. `finished` reaches the ticket once a pull that started after this call is
    /// durable.
    pub fn request(&mut self, partition: PartitionId, partner: MemberId) -> u64 {
        self.last_ticket += 1;
        let pair = (partition, partner);
        if let Some(state) = self.pairs.get_mut(&pair) {
            state.requested = self.last_ticket;
            if state.oldest_open == 0 {
                state.oldest_open = self.last_ticket;
                self.requested.insert((self.last_ticket, pair));
            }
        }
        self.last_ticket
    }

    /// Requests a pull of every partition shared with a partner that has come back, since any of them may have diverged.
    pub fn request_all_from(&mut self, partner: MemberId) {
        let shared: Vec<PartitionId> = self.pairs.keys().filter(|pair| pair.1 == partner).map(|pair| pair.0).collect();
        for partition in shared {
            // The partner is reachable again, so reset the backoff.
            if let Some(state) = self.pairs.get_mut(&(partition, partner)) {
                (state.failures, state.retry_ms) = (0, 0);
            }
            self.request(partition, partner);
        }
    }

    /// The highest ticket from `request` for which a pull has since started and become durable; 0 for none.
    pub fn finished(&self, partition: PartitionId, partner: MemberId) -> u64 {
        self.pairs.get(&(partition, partner)).map_or(0, |state| state.finished)
    }

    pub(crate) fn record_start(&mut self, partition: PartitionId, partner: MemberId, start: PullStart) {
        self.pairs.entry((partition, partner)).and_modify(|state| state.start = Some(start));
    }

    /// Records that the latest pull has applied everything from a complete partner.
    pub(super) fn record_complete_pull(&mut self, partition: PartitionId, partner: MemberId) {
        self.pairs.entry((partition, partner)).and_modify(|state| state.complete_start = state.start);
    }

    pub(crate) fn last_pull(&self, partition: PartitionId, partner: MemberId) -> Option<PullStart> {
        self.pairs.get(&(partition, partner))?.start
    }

    pub(crate) fn last_complete_pull(&self, partition: PartitionId, partner: MemberId) -> Option<PullStart> {
        self.pairs.get(&(partition, partner))?.complete_start
    }

    /// True if an on-demand pull of this pair is pending.
    pub fn is_requested(&self, partition: PartitionId, partner: MemberId) -> bool {
        self.pairs.get(&(partition, partner)).is_some_and(|state| state.oldest_open != 0)
    }

    /// When the next burst is due (monotonic milliseconds); `None` without partners.
    pub fn next_wake(&self) -> Option<u64> {
        (!self.pairs.is_empty()).then_some(self.burst_ms)
    }

    /// Picks up to `slots` pulls and marks them as running. Each comes with the digest of the partner's last merged clock.
    pub fn begin(&mut self, now_ms: u64, slots: usize, is_live: impl Fn(MemberId) -> bool) -> Vec<(PartitionId, MemberId, u64)> {
        let mut started: Vec<Pair> = Vec::new();
        let can_start = |pair: &Pair, state: &PairState| !state.is_running && state.retry_ms <= now_ms && is_live(pair.1);
        for (_, pair) in &self.requested {
            let state = &self.pairs[pair];
            if started.len() < slots && state.started_ticket < state.requested && can_start(pair, state) {
                started.push(*pair);
            }
        }
        if now_ms >= self.burst_ms {
            let can_start = |pair: &Pair, state: &PairState| can_start(pair, state) && !state.is_temporary;
            let quota = self.burst_quota(now_ms);
            self.burst_ms = now_ms + EXCHANGE_BURST_MS;
            // The round goes first. Under constant writes the same pairs need a follow-up every time, and would take all the slots.
            self.advance_round(quota, slots, &mut started, can_start);
            let needs_follow_up = |state: &PairState| state.follow_up_ms.is_some_and(|at| at <= now_ms);
            for (pair, state) in self.pairs.iter().filter(|(_, state)| needs_follow_up(state)) {
                if started.len() < slots && can_start(pair, state) && !started.contains(pair) {
                    started.push(*pair);
                }
            }
        }
        let last_ticket = self.last_ticket;
        for pair in &started {
            if let Some(state) = self.pairs.get_mut(pair) {
                (state.is_running, state.started_ticket, state.follow_up_ms) = (true, last_ticket, None);
            }
        }
        started.into_iter().map(|pair| (pair.0, pair.1, self.pairs[&pair].known_digest)).collect()
    }

    /// Number of pairs to visit in this burst.
    fn burst_quota(&mut self, now_ms: u64) -> usize {
        let Some(round_ms) = self.round_ms else { return 0 };
        let elapsed = (now_ms + EXCHANGE_BURST_MS).saturating_sub(self.burst_ms).min(round_ms);
        self.carry += elapsed * self.pairs.len() as u64;
        let quota = self.carry / round_ms;
        self.carry %= round_ms;
        quota as usize
    }

    /// Advances the round. Partners that are down are skipped; they get on-demand pulls when they return.
    fn advance_round(
        &mut self,
        quota: usize,
        slots: usize,
        started: &mut Vec<Pair>,
        can_start: impl Fn(&Pair, &PairState) -> bool,
    ) {
        for _ in 0..quota.min(self.pairs.len()) {
            use std::ops::Bound::{Excluded, Unbounded};
            let after = self.cursor.map_or(Unbounded, Excluded);
            let next = self.pairs.range((after, Unbounded)).next().or_else(|| self.pairs.iter().next());
            let Some((pair, state)) = next else { return };
            if can_start(pair, state) && !started.contains(pair) {
                if started.len() >= slots {
                    // Wait for a free slot, so that slow pulls do not cause pairs to be skipped.
                    return;
                }
                started.push(*pair);
            }
            self.cursor = Some(*pair);
        }
    }

    /// Records the end of a pull. If it succeeded, pass the returned ticket to `on_durable` once it is durable.
    pub fn end(&mut self, now_ms: u64, partition: PartitionId, partner: MemberId, result: PullResult, metrics: PullMetrics) -> u64 {
        self.totals.entry(partner).or_default().1.add(metrics);
        let Some(state) = self.pairs.get_mut(&(partition, partner)) else { return 0 };
        state.is_running = false;
        match result {
            PullResult::TakenOver { digest, was_equal } => {
                // After finding differences, follow up to confirm convergence. If the follow-up differs but fetches nothing, leave
                // the pair to the round.
                let may_follow_up = state.in_sync || state.finished_ms.is_none() || metrics.fetched > 0;
                state.follow_up_ms = (!was_equal && may_follow_up).then_some(now_ms + EXCHANGE_BURST_MS);
                state.in_sync = was_equal;
                state.known_digest = digest;
                (state.failures, state.retry_ms) = (0, 0);
            }
            PullResult::Unfinished => {
                state.in_sync = false;
                state.started_ticket = state.finished;
                state.failures += 1;
                state.retry_ms = now_ms + Backoff::from_millis(PULL_BACKOFF_MS, EXCHANGE_ROUND_MS).pause_ms(state.failures);
            }
        }
        state.started_ticket
    }

    /// Resets a partition's sync state after the pulled data was lost locally.
    pub fn forget(&mut self, partition: PartitionId) {
        let range = (partition, MemberId(0))..=(partition, MemberId(u128::MAX));
        for (_, state) in self.pairs.range_mut(range) {
            (state.known_digest, state.in_sync, state.complete_start) = (0, false, None);
        }
    }

    /// Records that a finished pull is durable, which completes the tickets up to `started_ticket`.
    pub fn on_durable(&mut self, now_ms: u64, partition: PartitionId, partner: MemberId, started_ticket: u64) {
        self.totals.entry(partner).or_default().0 += 1;
        let pair = (partition, partner);
        let Some(state) = self.pairs.get_mut(&pair) else { return };
        state.finished = state.finished.max(started_ticket);
        state.finished_ms = Some(now_ms);
        if state.oldest_open != 0 && state.finished >= state.requested {
            self.requested.remove(&(state.oldest_open, pair));
            (state.oldest_open, state.requested) = (0, 0);
        }
    }

    /// Returns the number of partitions that have partners, and the number that are in sync with all of them.
    pub fn in_sync(&self) -> (u32, u32) {
        let mut partitions: BTreeMap<PartitionId, bool> = BTreeMap::new();
        for (pair, state) in &self.pairs {
            *partitions.entry(pair.0).or_insert(true) &= state.in_sync;
        }
        (partitions.len() as u32, partitions.values().filter(|in_sync| **in_sync).count() as u32)
    }

    /// Anti-entropy status for each partner.
    pub fn partner_statuses(&self) -> Vec<PartnerStatus> {
        let mut partner_statuses: BTreeMap<MemberId, PartnerStatus> = BTreeMap::new();
        for ((_, member), state) in &self.pairs {
            let (pulls, metrics) = self.totals.get(member).copied().unwrap_or_default();
            let since = state.finished_ms;
            let status = PartnerStatus { member: *member, partitions: 0, in_step: 0, all_since_ms: since, pulls, figures: metrics };
            let status = partner_statuses.entry(*member).or_insert(status);
            status.partitions += 1;
            status.in_step += u32::from(state.in_sync);
            status.all_since_ms = status.all_since_ms.zip(since).map(|(a, b)| a.min(b));
        }
        partner_statuses.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_that_always_differ_do_not_starve_the_others() {
        let mut scheduler = PullScheduler::default();
        scheduler.set_pairs(0, (0..256).map(|partition| (PartitionId(partition), MemberId(1))));
        let mut compared = BTreeSet::new();
        for now_ms in (0..=EXCHANGE_ROUND_MS).step_by(EXCHANGE_BURST_MS as usize) {
            for (partition, partner, _) in scheduler.begin(now_ms, 32, |_| true) {
                let differed = PullResult::TakenOver { digest: 1, was_equal: false };
                scheduler.end(now_ms, partition, partner, differed, PullMetrics { fetched: 1, ..PullMetrics::default() });
                compared.insert(partition);
            }
        }
        assert_eq!(compared.len(), 256);
    }
}
