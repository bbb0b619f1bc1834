//! Schedules pulls and tracks their results. A periodic round visits every partition and partner; on-demand pulls start
//! immediately.

use super::Figures;
use crate::limits::{COMPARE_BURST_MS, COMPARE_ROUND_MS, PULL_BACKOFF_MS};
use crate::ring::{MemberId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// A partition, and another owner of it.
type Pair = (PartitionId, MemberId);

/// The pull scheduler. On-demand pulls run first, in request order, and the periodic round uses the remaining slots.
#[derive(Debug)]
pub struct Rounds {
    pairs: BTreeMap<Pair, Standing>,
    /// Pairs with an on-demand pull pending, ordered by their oldest open ticket (see `want`).
    wanted: BTreeSet<(u64, Pair)>,
    wants: u64,
    /// Duration of a round (milliseconds); `None` disables rounds.
    round_ms: Option<u64>,
    /// The last pair that the round visited.
    last: Option<Pair>,
    /// When the next burst of the round is due.
    burst_ms: u64,
    /// Fractional progress carried over to the next burst, in pairs × milliseconds.
    saved: u64,
    totals: BTreeMap<MemberId, (u64, Figures)>,
}

/// Scheduling state of one pair.
#[derive(Clone, Copy, Default, Debug)]
struct Standing {
    is_running: bool,
    /// Highest ticket served by the pull that is running or waiting to become durable.
    began: u64,
    /// Highest completed ticket.
    finished: u64,
    /// The latest ticket and, in `open`, the oldest open one; 0 for none.
    wanted: u64,
    open: u64,
    failures: u32,
    /// End of the backoff.
    retry_ms: u64,
    /// Digest of the partner's most recently merged clock.
    known: u64,
    in_step: bool,
    finished_ms: Option<u64>,
    /// Time of the follow-up pull, if the pair was out of sync.
    again_ms: Option<u64>,
}

/// The result of a pull.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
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
pub struct Pairing {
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
    pub figures: Figures,
}

impl Default for Rounds {
    fn default() -> Rounds {
        Rounds {
            pairs: BTreeMap::new(),
            wanted: BTreeSet::new(),
            wants: 0,
            round_ms: Some(COMPARE_ROUND_MS),
            last: None,
            burst_ms: 0,
            saved: 0,
            totals: BTreeMap::new(),
        }
    }
}

impl Rounds {
    /// Replaces the set of pairs, keeping the state of those that remain.
    pub fn set_pairs(&mut self, now_ms: u64, pairs: impl IntoIterator<Item = (PartitionId, MemberId)>) {
        let old = std::mem::take(&mut self.pairs);
        self.pairs = pairs.into_iter().map(|pair| (pair, old.get(&pair).copied().unwrap_or_default())).collect();
        self.wanted.retain(|(_, pair)| self.pairs.contains_key(pair));
        self.burst_ms = now_ms + COMPARE_BURST_MS;
    }

    /// Sets the duration of a round (milliseconds). `None` disables rounds, but on-demand pulls still run.
    pub fn set_round(&mut self, round_ms: Option<u64>) {
        self.round_ms = round_ms.map(|ms| ms.max(1));
    }

    /// Requests a pull and returns a ticket number. `finished` reaches the ticket once a pull that started after this call is
    /// durable.
    pub fn want(&mut self, partition: PartitionId, partner: MemberId) -> u64 {
        self.wants += 1;
        let pair = (partition, partner);
        if let Some(standing) = self.pairs.get_mut(&pair) {
            standing.wanted = self.wants;
            if standing.open == 0 {
                standing.open = self.wants;
                self.wanted.insert((self.wants, pair));
            }
        }
        self.wants
    }

    /// Requests a pull of every partition shared with a partner that has come back, since any of them may have diverged.
    pub fn want_all_with(&mut self, partner: MemberId) {
        let shared: Vec<PartitionId> = self.pairs.keys().filter(|pair| pair.1 == partner).map(|pair| pair.0).collect();
        for partition in shared {
            // The partner is reachable again, so reset the backoff.
            if let Some(standing) = self.pairs.get_mut(&(partition, partner)) {
                (standing.failures, standing.retry_ms) = (0, 0);
            }
            self.want(partition, partner);
        }
    }

    /// The highest ticket from `want` for which a pull has since started and become durable; 0 for none.
    pub fn finished(&self, partition: PartitionId, partner: MemberId) -> u64 {
        self.pairs.get(&(partition, partner)).map_or(0, |standing| standing.finished)
    }

    /// True if an on-demand pull of this pair is pending.
    pub fn is_wanted(&self, partition: PartitionId, partner: MemberId) -> bool {
        self.pairs.get(&(partition, partner)).is_some_and(|standing| standing.open != 0)
    }

    /// When the next burst is due (monotonic milliseconds); `None` without partners.
    pub fn next_wake(&self) -> Option<u64> {
        (!self.pairs.is_empty()).then_some(self.burst_ms)
    }

    /// Picks up to `room` pulls and marks them as running. Each comes with the digest of the partner's last merged clock.
    pub fn begin(&mut self, now_ms: u64, room: usize, is_live: impl Fn(MemberId) -> bool) -> Vec<(PartitionId, MemberId, u64)> {
        let mut begun: Vec<Pair> = Vec::new();
        let may = |pair: &Pair, standing: &Standing| !standing.is_running && standing.retry_ms <= now_ms && is_live(pair.1);
        for (_, pair) in &self.wanted {
            let standing = &self.pairs[pair];
            if begun.len() < room && standing.began < standing.wanted && may(pair, standing) {
                begun.push(*pair);
            }
        }
        if now_ms >= self.burst_ms {
            let share = self.share_of_round(now_ms);
            self.burst_ms = now_ms + COMPARE_BURST_MS;
            // The round goes first. Under constant writes the same pairs need a follow-up every time, and would take all the slots.
            self.go_round(share, room, &mut begun, may);
            let again = |standing: &Standing| standing.again_ms.is_some_and(|at| at <= now_ms);
            for (pair, standing) in self.pairs.iter().filter(|(_, standing)| again(standing)) {
                if begun.len() < room && may(pair, standing) && !begun.contains(pair) {
                    begun.push(*pair);
                }
            }
        }
        let wants = self.wants;
        for pair in &begun {
            if let Some(standing) = self.pairs.get_mut(pair) {
                (standing.is_running, standing.began, standing.again_ms) = (true, wants, None);
            }
        }
        begun.into_iter().map(|pair| (pair.0, pair.1, self.pairs[&pair].known)).collect()
    }

    /// Number of pairs to visit in this burst.
    fn share_of_round(&mut self, now_ms: u64) -> usize {
        let Some(round_ms) = self.round_ms else { return 0 };
        let elapsed = (now_ms + COMPARE_BURST_MS).saturating_sub(self.burst_ms).min(round_ms);
        self.saved += elapsed * self.pairs.len() as u64;
        let share = self.saved / round_ms;
        self.saved %= round_ms;
        share as usize
    }

    /// Advances the round. Partners that are down are skipped; they get on-demand pulls when they return.
    fn go_round(&mut self, share: usize, room: usize, begun: &mut Vec<Pair>, may: impl Fn(&Pair, &Standing) -> bool) {
        for _ in 0..share.min(self.pairs.len()) {
            use std::ops::Bound::{Excluded, Unbounded};
            let after = self.last.map_or(Unbounded, Excluded);
            let next = self.pairs.range((after, Unbounded)).next().or_else(|| self.pairs.iter().next());
            let Some((pair, standing)) = next else { return };
            if may(pair, standing) && !begun.contains(pair) {
                if begun.len() >= room {
                    // Wait for a free slot, so that slow pulls do not cause pairs to be skipped.
                    return;
                }
                begun.push(*pair);
            }
            self.last = Some(*pair);
        }
    }

    /// Records the end of a pull. If it succeeded, pass the returned ticket to `settle` once it is durable.
    pub fn end(&mut self, now_ms: u64, partition: PartitionId, partner: MemberId, ended: Ended, figures: Figures) -> u64 {
        self.totals.entry(partner).or_default().1.add(figures);
        let Some(standing) = self.pairs.get_mut(&(partition, partner)) else { return 0 };
        standing.is_running = false;
        match ended {
            Ended::TakenOver { digest, was_equal } => {
                // After finding differences, follow up to confirm convergence. If the follow-up differs but fetches nothing, leave
                // the pair to the round.
                let first = standing.in_step || standing.finished_ms.is_none() || figures.fetched > 0;
                standing.again_ms = (!was_equal && first).then_some(now_ms + COMPARE_BURST_MS);
                standing.in_step = was_equal;
                standing.known = digest;
                (standing.failures, standing.retry_ms) = (0, 0);
            }
            Ended::Unfinished => {
                standing.in_step = false;
                standing.began = standing.finished;
                standing.failures += 1;
                let backoff = PULL_BACKOFF_MS << standing.failures.min(16);
                standing.retry_ms = now_ms + backoff.min(COMPARE_ROUND_MS);
            }
        }
        standing.began
    }

    /// Resets a partition's sync state after the pulled data was lost locally.
    pub fn forget(&mut self, partition: PartitionId) {
        let of_it = (partition, MemberId(0))..=(partition, MemberId(u128::MAX));
        for (_, standing) in self.pairs.range_mut(of_it) {
            (standing.known, standing.in_step) = (0, false);
        }
    }

    /// Records that a finished pull is durable, which completes the tickets up to `began`.
    pub fn settle(&mut self, now_ms: u64, partition: PartitionId, partner: MemberId, began: u64) {
        self.totals.entry(partner).or_default().0 += 1;
        let pair = (partition, partner);
        let Some(standing) = self.pairs.get_mut(&pair) else { return };
        standing.finished = standing.finished.max(began);
        standing.finished_ms = Some(now_ms);
        if standing.open != 0 && standing.finished >= standing.wanted {
            self.wanted.remove(&(standing.open, pair));
            (standing.open, standing.wanted) = (0, 0);
        }
    }

    /// Returns the number of partitions that have partners, and the number that are in sync with all of them.
    pub fn in_step(&self) -> (u32, u32) {
        let mut partitions: BTreeMap<PartitionId, bool> = BTreeMap::new();
        for (pair, standing) in &self.pairs {
            *partitions.entry(pair.0).or_insert(true) &= standing.in_step;
        }
        (partitions.len() as u32, partitions.values().filter(|in_step| **in_step).count() as u32)
    }

    /// Anti-entropy status for each partner.
    pub fn pairings(&self) -> Vec<Pairing> {
        let mut pairings: BTreeMap<MemberId, Pairing> = BTreeMap::new();
        for ((_, member), standing) in &self.pairs {
            let (pulls, figures) = self.totals.get(member).copied().unwrap_or_default();
            let since = standing.finished_ms;
            let pairing = Pairing { member: *member, partitions: 0, in_step: 0, all_since_ms: since, pulls, figures };
            let pairing = pairings.entry(*member).or_insert(pairing);
            pairing.partitions += 1;
            pairing.in_step += u32::from(standing.in_step);
            pairing.all_since_ms = pairing.all_since_ms.zip(since).map(|(a, b)| a.min(b));
        }
        pairings.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_that_always_differ_do_not_starve_the_others() {
        let mut rounds = Rounds::default();
        rounds.set_pairs(0, (0..256).map(|partition| (PartitionId(partition), MemberId(1))));
        let mut compared = BTreeSet::new();
        for now_ms in (0..=COMPARE_ROUND_MS).step_by(COMPARE_BURST_MS as usize) {
            for (partition, partner, _) in rounds.begin(now_ms, 32, |_| true) {
                let differed = Ended::TakenOver { digest: 1, was_equal: false };
                rounds.end(now_ms, partition, partner, differed, Figures { fetched: 1, ..Figures::default() });
                compared.insert(partition);
            }
        }
        assert_eq!(compared.len(), 256);
    }
}
