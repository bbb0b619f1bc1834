//! The test of responsiveness that all requests share.
//!
//! Gossip takes seconds to declare a member dead, because that has costs: hints, failed requests and repair. Heartbeats only decide
//! which owner a request prefers, so they can judge quickly and be wrong. An impaired member is still used if there is no other.
//! They also outweigh a death that gossip reports, which may be the view from the other side of a cut that has just healed.

use super::Cluster;
use super::stages::Stages;
use crate::broken::mutant;
use crate::limits::{HEARTBEAT_INTERVAL_MS, SILENCE_MS, SLOW_DISK_MS};
use crate::message::Lsn;
use crate::message::heartbeat::{Faults, Heartbeat, PROTOCOL_HEARTBEATS};
use crate::peer::{Effect, PeerMessage};
use crate::ring::MemberId;
use smallvec::smallvec;
use std::collections::{BTreeMap, BTreeSet};

/// The rate limit on heartbeats that news brings forward, in milliseconds per frame. In a healing cluster, each new link is news
/// for all others.
const FRAME_COST_MS: u64 = 1;
/// The burst that the limit allows. A small cluster stays within it.
const BURST_MS: u64 = 100;

/// Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(in crate::peer) struct Heartbeats {
    /// The time of the last message from each linked member that sends heartbeats.
    received_ms: BTreeMap<MemberId, u64>,
    /// The time in each member's last heartbeat, and when that arrived.
    stamps: BTreeMap<MemberId, (u64, u64)>,
    /// For each member that sends heartbeats, a lower bound on when its next message was sent, by this peer's clock. The echo in
    /// a heartbeat provides the bound.
    sent_after_ms: BTreeMap<MemberId, u64>,
    silent: BTreeSet<MemberId>,
    /// The members whose last round trip was too long.
    late: BTreeSet<MemberId>,
    /// The members, including this one, that have last reported a fault.
    faults: BTreeMap<MemberId, Faults>,
    /// Since when the log has waited for its next write to end.
    writing_since_ms: Option<u64>,
    /// The disk counts as stalled until this time, because its last write was slow.
    slow_until_ms: u64,
    send_ms: u64,
    /// When the rate limit allows a whole burst again.
    refilled_ms: u64,
    wake_ms: u64,
    /// After this peer has missed a heartbeat, long round trips and reports of its silence are ignored until this time.
    excused_until_ms: u64,
    /// When contact with any member was last lost or regained.
    changed_ms: u64,
}

impl Heartbeats {
    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        (!self.received_ms.is_empty()).then_some(self.wake_ms)
    }

    /// Records that a write to the log is in progress, or waits for space.
    #[inline]
    pub fn on_log_wait(&mut self, now_ms: u64) {
        self.writing_since_ms.get_or_insert(now_ms);
    }

    #[inline]
    pub fn on_log_written(&mut self, now_ms: u64) {
        self.discount_pause(now_ms);
        let mut was_slow = self.writing_since_ms.take().is_some_and(|since_ms| now_ms >= since_ms + SILENCE_MS);
        mutant!(SlowDiskForgotten, was_slow = false);
        self.slow_until_ms = if was_slow { now_ms + SLOW_DISK_MS } else { 0 };
    }

    pub fn on_link_up(&mut self, member: MemberId, protocol: u16, now_ms: u64) {
        self.on_link_down(member, now_ms);
        if protocol >= PROTOCOL_HEARTBEATS {
            self.received_ms.insert(member, now_ms);
            self.sent_after_ms.insert(member, now_ms);
        }
    }

    pub fn on_link_down(&mut self, member: MemberId, now_ms: u64) {
        self.discount_pause(now_ms);

        self.received_ms.remove(&member);
        self.stamps.remove(&member);
        self.sent_after_ms.remove(&member);
        self.silent.remove(&member);
        self.late.remove(&member);
        // Without a link that has heartbeats, nothing would update this peer's own entry.
        self.faults.retain(|other, _| *other != member && !self.received_ms.is_empty());

        self.changed_ms = now_ms;
        self.hurry(now_ms);
    }

    /// Makes the next heartbeat due as soon as the rate limit allows.
    pub fn hurry(&mut self, now_ms: u64) {
        self.discount_pause(now_ms);
        self.send_ms = now_ms.max(self.refilled_ms.saturating_sub(BURST_MS));
        self.wake_ms = self.wake_ms.clamp(now_ms, self.send_ms);
    }

    /// How much longer than on a healthy link a message that arrives now may have been in transit, because this peer was paused
    /// or the link has stalled. 0 if the sender predates heartbeats.
    #[inline]
    pub fn delay_ms(&self, from: MemberId, now_ms: u64) -> u64 {
        mutant!(LateForwardRuns, return 0);
        self.sent_after_ms.get(&from).map_or(0, |after_ms| now_ms.saturating_sub(after_ms + HEARTBEAT_INTERVAL_MS + SILENCE_MS))
    }

    /// Any message ends a silence.
    #[inline]
    pub fn on_message(&mut self, from: MemberId, now_ms: u64) {
        self.discount_pause(now_ms);
        if let Some(received_ms) = self.received_ms.get_mut(&from) {
            *received_ms = now_ms;
            if self.silent.remove(&from) {
                tracing::info!(member = %from, "a silent member responds again");
                self.changed_ms = now_ms;
                self.hurry(now_ms);
            }
        }
    }

    /// Time in which this peer did not run is no evidence against others, or against its disk.
    #[inline]
    fn discount_pause(&mut self, now_ms: u64) {
        if self.next_wake().is_some_and(|wake_ms| wake_ms < now_ms) {
            let late_ms = now_ms - std::mem::replace(&mut self.wake_ms, now_ms);
            for time_ms in self.received_ms.values_mut().chain(&mut self.writing_since_ms) {
                *time_ms = now_ms.min(*time_ms + late_ms);
            }
            if now_ms >= self.send_ms + HEARTBEAT_INTERVAL_MS {
                self.excused_until_ms = now_ms + SILENCE_MS;
                self.changed_ms = now_ms;
            }
        }
    }

    /// True if the heartbeats between a member and this peer are missing or late in either direction.
    #[inline]
    pub(super) fn is_interrupted(&self, member: MemberId, me: MemberId) -> bool {
        self.is_silent_or_late(member) || self.is_unreachable_from(member, me)
    }

    /// For how long this peer has neither lost nor regained contact with a member, nor been paused.
    pub fn steady_ms(&self, now_ms: u64) -> u64 {
        let is_resuming = self.next_wake().is_some_and(|wake_ms| now_ms >= wake_ms + SILENCE_MS);
        if is_resuming { 0 } else { now_ms.saturating_sub(self.changed_ms) }
    }

    /// The faults in a member's last heartbeat, if it had any.
    pub(super) fn faults_of(&self, member: MemberId) -> Option<&Faults> {
        self.faults.get(&member)
    }

    pub(super) fn has_faults(&self) -> bool {
        !(self.silent.is_empty() && self.late.is_empty() && self.faults.is_empty())
    }

    #[inline]
    fn is_silent_or_late(&self, member: MemberId) -> bool {
        self.silent.contains(&member) || self.late.contains(&member)
    }

    /// True if a member's heartbeats arrive in time.
    fn is_prompt(&self, member: MemberId) -> bool {
        mutant!(DeathOutweighsHeartbeats, return false);
        self.stamps.contains_key(&member) && !self.is_silent_or_late(member)
    }

    #[inline]
    pub(super) fn is_unreachable_from(&self, member: MemberId, me: MemberId) -> bool {
        self.faults.get(&member).is_some_and(|faults| faults.unreachable.contains(&me))
    }

    /// Records a member's faults. Returns true if they differ from its last report.
    fn record(&mut self, member: MemberId, faults: &Faults) -> bool {
        if *faults == Faults::default() {
            self.faults.remove(&member).is_some()
        } else {
            self.faults.insert(member, faults.clone()).as_ref() != Some(faults)
        }
    }

    fn send(&mut self, faults: &Faults, stages: &Stages, now_ms: u64, outbox: &mut Vec<Effect>) {
        self.send_ms = now_ms + HEARTBEAT_INTERVAL_MS;

        // The limit never delays a regular heartbeat.
        let cost_ms = FRAME_COST_MS * self.received_ms.len() as u64;
        self.refilled_ms = (self.refilled_ms.max(now_ms) + cost_ms).min(self.send_ms + BURST_MS);

        for member in self.received_ms.keys() {
            let echo_ms = self.stamps.get(member).map(|(time_ms, arrived_ms)| time_ms.saturating_add(now_ms - arrived_ms));
            let heartbeat = Heartbeat { time_ms: now_ms, echo_ms, faults: faults.clone(), stages: stages.report_to(*member) };
            let message = PeerMessage::Heartbeat(Box::new(heartbeat));
            outbox.push(Effect::Send { to: smallvec![*member], message, after: Lsn(0) });
        }
    }
}

impl Cluster {
    /// True if heartbeats flow promptly in both directions, whatever gossip reports.
    pub(super) fn exchanges_heartbeats_with(&self, member: MemberId) -> bool {
        self.heartbeats.is_prompt(member) && !self.heartbeats.is_unreachable_from(member, self.me)
    }

    /// True if a write that was forwarded to a member must wait for its deadline, although the member counts as down. The member
    /// may only be paused, and until the deadline it would run the write after those that the client sends next.
    pub fn may_run_forwards(&self, member: MemberId) -> bool {
        mutant!(ForwardAbandonedEarly, return false);
        self.heartbeats.sent_after_ms.contains_key(&member)
    }

    /// Returns true if the sender's condition has changed.
    pub fn on_heartbeat(&mut self, from: MemberId, Heartbeat { time_ms, echo_ms, mut faults, .. }: Heartbeat, now_ms: u64) -> bool {
        let round_trip_ms = echo_ms.map(|echo_ms| now_ms.saturating_sub(echo_ms));
        if let Some(ms) = round_trip_ms {
            self.record_round_trip(from, ms);
        }

        let state = &mut self.heartbeats;
        state.stamps.insert(from, (time_ms, now_ms));
        if let Some(after_ms) = state.sent_after_ms.get_mut(&from) {
            *after_ms = echo_ms.unwrap_or(0).max(*after_ms).min(now_ms);
        }

        let mut is_late = round_trip_ms.is_some_and(|ms| ms >= SILENCE_MS);
        mutant!(LateMemberTrusted, is_late = false);
        if now_ms < state.excused_until_ms {
            // This peer's own pause explains both symptoms, so they do not count against the sender.
            faults.unreachable.retain(|member| *member != self.me);
            is_late &= state.late.contains(&from);
        }

        let has_changed = if is_late { state.late.insert(from) } else { state.late.remove(&from) };
        if has_changed {
            tracing::info!(member = %from, is_late, "the round trip to a member has crossed the limit");
            state.changed_ms = now_ms;
        }
        state.record(from, &faults) || has_changed
    }

    /// Detects silence and a stalled disk, and sends a heartbeat if it is due. Returns true if this peer's faults have changed.
    pub fn wake_heartbeats(&mut self, now_ms: u64, is_disk_full: bool, outbox: &mut Vec<Effect>) -> bool {
        let state = &mut self.heartbeats;
        if state.next_wake().is_none_or(|wake_ms| now_ms < wake_ms) {
            return false;
        }

        state.discount_pause(now_ms);
        let is_overdue = |since_ms: u64| now_ms >= since_ms + SILENCE_MS;
        for (member, _) in state.received_ms.iter().filter(|(_, received_ms)| is_overdue(**received_ms)) {
            if state.silent.insert(*member) {
                tracing::info!(%member, "a member is silent; requests prefer other owners");
                state.changed_ms = now_ms;
            }
        }

        // On a full disk, the log may stop at any record.
        let is_stalled = is_disk_full || now_ms < state.slow_until_ms || state.writing_since_ms.is_some_and(is_overdue);
        // Others avoid a stalled member as a coordinator, which is also what a wrong clock calls for.
        let is_stalled = is_stalled || self.has_wrong_clock;

        // Two members that are dead to each other must not each wait for the other's report to change.
        let members = self.members.iter().map(|known| known.member).filter(|member| !self.heartbeats.is_prompt(*member));
        let unreachable = members.filter(|member| !self.is_live(*member) || self.heartbeats.is_silent_or_late(*member)).collect();

        let state = &mut self.heartbeats;
        let faults = Faults { is_stalled, unreachable };
        let has_news = state.record(self.me, &faults);
        if has_news {
            state.hurry(now_ms);
        }
        if now_ms >= state.send_ms {
            state.send(&faults, &self.stages, now_ms, outbox);
        }

        let deadlines = state.received_ms.values().chain(&state.writing_since_ms).map(|since_ms| since_ms + SILENCE_MS);
        state.wake_ms = deadlines.filter(|due_ms| *due_ms > now_ms).fold(state.send_ms, u64::min);
        has_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::Generation;

    /// The rounds of heartbeats in ten seconds, with news every millisecond.
    fn rounds(links: usize) -> usize {
        let mut heartbeats = Heartbeats::default();
        let stages = Stages::new(MemberId(0), Generation(1));
        for member in 1..=links {
            heartbeats.on_link_up(MemberId(member as u128), PROTOCOL_HEARTBEATS, 0);
        }

        let mut outbox = Vec::new();
        for now_ms in 0..10_000 {
            heartbeats.hurry(now_ms);
            if heartbeats.send_ms <= now_ms {
                heartbeats.send(&Faults::default(), &stages, now_ms, &mut outbox);
            }
        }
        outbox.len() / links
    }

    #[test]
    fn news_is_limited_to_a_thousand_frames_a_second_but_delays_no_regular_heartbeat() {
        assert_eq!([rounds(4), rounds(50), rounds(500)], [2_525, 202, 100]);
    }
}
