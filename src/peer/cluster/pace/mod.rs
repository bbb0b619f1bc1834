//! Judges whether this peer is much slower than its *partners*, the other owners of its partitions.
//!
//! Each peer judges only itself, so the members need not agree. It measures the syncs of its log, and its *lag*: the time by which
//! round trips exceed the minimum of their link. Both ends of a link see the same lag, so a peer is blamed only for that of its best
//! link. Heartbeats carry both figures. `step_back` acts on the verdict.

mod readings;
pub(super) mod step_back;

use crate::broken::{mutant, unless_mutant};
use crate::limits::{
    INHERITED_LOAD_MS, LOAD_MOVES_WITHIN_MS, PACE_READING_INTERVAL_MS, PROBING_MS, SLOW_LAG_US_MIN, SLOW_PACE_FACTOR,
    SLOW_SYNC_US_MIN, SLOW_WAIT_US_MIN, SUSPICIOUS_WAIT_US_MIN,
};
use crate::membership::Slowness;
use crate::message::heartbeat::Pace;
use crate::ring::MemberId;
use readings::{Evidence, Readings, Samples, Verdict};
use std::collections::BTreeMap;

/// Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(in crate::peer) struct PaceMonitor {
    partners: BTreeMap<MemberId, Partner>,
    /// When the current interval ends.
    reading_due_ms: u64,
    /// The syncs of the current interval, and whether a checkpoint was being written during any.
    syncs: Samples,
    has_met_checkpoint: bool,
    sync_readings: Readings,
    lag_readings: Readings,
    disk: Evidence,
    lag: Evidence,
    /// The figures that this peer reports.
    sync_us: Option<u32>,
    lag_us: Option<u32>,
    probing_until_ms: u64,
    had_partner_stepped_back: bool,
    /// Until when clients may arrive from a partner that has stepped back.
    load_moves_until_ms: u64,
    /// True if the evidence of lag began before that time.
    has_lag_come_with_load: bool,
    /// Until when this peer blames its lag on clients that have come from a slow partner.
    excused_until_ms: u64,
    slowness: Option<Slowness>,
}

#[derive(Default, Debug)]
struct Partner {
    pace: Pace,
    /// The lags of its heartbeats in the current interval, and in the one before. One interval may miss every stutter.
    lags: [Samples; 2],
}

/// The circumstances of a reading.
#[derive(Clone, Copy)]
pub(in crate::peer) struct Circumstances {
    pub has_stepped_back: bool,
    pub has_partner_stepped_back: bool,
}

/// The round trip of one heartbeat, in milliseconds.
#[derive(Clone, Copy)]
pub(super) struct RoundTrip {
    pub ms: u64,
    pub least_ms: u64,
    pub is_link_idle: bool,
}

impl PaceMonitor {
    /// The way in which this peer was slow at the last reading, if any.
    #[inline]
    pub fn slowness(&self) -> Option<Slowness> {
        self.slowness
    }

    /// When this peer was last slow in any way.
    pub(super) fn slow_ms(&self) -> u64 {
        self.disk.slow_ms.max(self.lag.slow_ms)
    }

    pub(super) fn own(&self, now_ms: u64) -> Pace {
        Pace { sync_us: self.sync_us, lag_us: self.lag_us, wants_probes: now_ms < self.probing_until_ms }
    }

    pub(super) fn partners(&self) -> impl Iterator<Item = MemberId> {
        self.partners.keys().copied()
    }

    pub(super) fn is_partner(&self, member: MemberId) -> bool {
        self.partners.contains_key(&member)
    }

    pub(super) fn set_partners(&mut self, members: impl Iterator<Item = MemberId>) {
        let mut earlier = std::mem::take(&mut self.partners);
        for member in members {
            self.partners.entry(member).or_insert_with(|| earlier.remove(&member).unwrap_or_default());
        }
    }

    #[inline]
    pub fn on_sync(&mut self, took_ms: u64, is_checkpointing: bool) {
        self.syncs.add(micros(took_ms));
        self.has_met_checkpoint |= is_checkpointing;
    }

    /// Returns true if this peer has just begun to want probes.
    pub(super) fn on_heartbeat(&mut self, from: MemberId, pace: Pace, round_trip: Option<RoundTrip>, now_ms: u64) -> bool {
        let Some(partner) = self.partners.get_mut(&from) else { return false };
        partner.pace = pace;
        let Some(RoundTrip { ms, least_ms, is_link_idle }) = round_trip else { return false };

        // A long path also varies more.
        let lag = unless_mutant!(DistanceCountsAsLag, micros(ms.saturating_sub(least_ms + least_ms / 4)), micros(ms));
        partner.lags[0].add(lag);

        // Regular heartbeats are too few to tell a stutter from bad luck in time. No request waits on an idle link.
        if is_link_idle || !stands_out(lag, SUSPICIOUS_WAIT_US_MIN, self.slowest_partner(|pace| pace.lag_us), 1) {
            return false;
        }
        mutant!(SuspicionUnprobed, return false);
        std::mem::replace(&mut self.probing_until_ms, now_ms + PROBING_MS) <= now_ms
    }

    #[inline]
    pub fn is_reading_due(&self, now_ms: u64) -> bool {
        now_ms >= self.reading_due_ms
    }

    /// Ends the current interval.
    pub fn take_reading(&mut self, Circumstances { has_stepped_back, has_partner_stepped_back }: Circumstances, now_ms: u64) {
        // The intervals are aligned, so that late wakes do not stretch them.
        self.reading_due_ms = (now_ms + 1).next_multiple_of(PACE_READING_INTERVAL_MS);
        if has_partner_stepped_back && !self.had_partner_stepped_back {
            self.load_moves_until_ms = now_ms + LOAD_MOVES_WITHIN_MS;
        }
        self.had_partner_stepped_back = has_partner_stepped_back;

        // A peer near a threshold would otherwise come and go.
        let leniency = unless_mutant!(ReturnsAtThreshold, if has_stepped_back { 2 } else { 1 }, 1);
        self.judge_syncs(leniency, now_ms);
        self.judge_lag(leniency, now_ms);

        // Lag comes first, since a pause also delays the end of a sync.
        self.slowness = if now_ms < self.excused_until_ms && !self.lag.is_empty() {
            None
        } else if self.lag.is_conclusive() {
            Some(Slowness::Lag)
        } else {
            self.disk.is_conclusive().then_some(Slowness::Disk)
        };

        // Its links may become idle once it has stepped back, and would then hide a stutter.
        if has_stepped_back && !self.lag.is_empty() {
            self.probing_until_ms = now_ms + PROBING_MS;
        }
    }

    fn judge_syncs(&mut self, leniency: u32, now_ms: u64) {
        let mean = std::mem::take(&mut self.syncs).mean();
        let slow = if std::mem::take(&mut self.has_met_checkpoint) { Verdict::SlowInCheckpoint } else { Verdict::Slow };
        self.sync_us = self.sync_readings.add(mean, now_ms);

        let others = self.slowest_partner(|pace| pace.sync_us);
        let verdict = mean.map(|mean| if stands_out(mean, SLOW_SYNC_US_MIN, others, leniency) { slow } else { Verdict::Fast });
        mutant!(SlowSyncsIgnored, return);
        self.disk.record(verdict, now_ms);
    }

    fn judge_lag(&mut self, leniency: u32, now_ms: u64) {
        let best = self.take_best_link();
        let mean = best.and_then(Samples::mean);
        self.lag_us = self.lag_readings.add(mean, now_ms);

        let has_long_wait = best.is_some_and(|lags| lags.longest >= SLOW_WAIT_US_MIN / leniency);
        let others = self.slowest_partner(|pace| pace.lag_us);
        let is_outlier = has_long_wait && mean.is_some_and(|mean| stands_out(mean, SLOW_LAG_US_MIN, others, leniency));

        if self.lag.is_empty() {
            self.has_lag_come_with_load = now_ms < self.load_moves_until_ms;
        }
        mutant!(LagIgnored, return);
        self.lag.record(mean.map(|_| if is_outlier { Verdict::Slow } else { Verdict::Fast }), now_ms);

        // If a load is too much for any one peer, each would step back in turn, and pass the clients on.
        let is_lasting = unless_mutant!(StrayLagExcused, self.lag.is_conclusive(), self.lag.is_conclusive() || is_outlier);
        let is_inherited =
            unless_mutant!(InheritedLoadStepsBack, self.has_lag_come_with_load || now_ms < self.excused_until_ms, false);
        if is_lasting && is_inherited {
            self.excused_until_ms = now_ms + INHERITED_LOAD_MS;
        }
    }

    /// The lags of the link with the least. `None` with fewer than two links, since either end of one may be at fault.
    fn take_best_link(&mut self) -> Option<Samples> {
        let mut links = Vec::new();
        for Partner { lags, .. } in self.partners.values_mut() {
            let [current, previous] = *lags;
            *lags = [Samples::default(), current];
            links.extend(Some(current.merged(previous)).filter(|lags| lags.mean().is_some()));
        }

        if links.len() < 2 {
            return None;
        }
        mutant!(WorstLinkCounts, return links.into_iter().max_by_key(|lags| lags.mean()));
        links.into_iter().min_by_key(|lags| lags.mean())
    }

    fn slowest_partner(&self, figure: fn(&Pace) -> Option<u32>) -> Option<u32> {
        mutant!(PartnersNotCompared, return Some(0));
        self.partners.values().filter_map(|partner| figure(&partner.pace)).max()
    }
}

/// True if this peer's figure exceeds both a floor and that of the other owners by far. `leniency` divides both bounds.
fn stands_out(own: u32, floor: u32, others: Option<u32>, leniency: u32) -> bool {
    let floor = unless_mutant!(PaceWithoutFloor, floor, 1);
    others.is_some_and(|others| own >= others.saturating_mul(SLOW_PACE_FACTOR).max(floor) / leniency)
}

fn micros(ms: u64) -> u32 {
    u32::try_from(ms.saturating_mul(1_000)).unwrap_or(u32::MAX)
}
