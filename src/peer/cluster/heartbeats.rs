//! The test of responsiveness that all requests share.
//!
//! Gossip takes seconds to declare a member dead, because that has costs: hints, failed requests and repair. Heartbeats only decide
//! which owner a request prefers, so they can judge quickly and be wrong. An impaired member is still used if there is no other.
//! They also outweigh a death that gossip reports, which may be the view from the other side of a cut that has just healed.

use super::Cluster;
use super::bridge::MissingLinks;
use super::pace::RoundTrip;
use super::pulse::Pulse;
use super::stages::Stages;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{HEARTBEAT_INTERVAL_MS, PROBE_INTERVAL_MS, REQUEST_DEADLINE_MS, SILENCE_MS, SLOW_DISK_MS};
use crate::message::Lsn;
use crate::message::heartbeat::{Faults, Heartbeat, Pace};
use crate::peer::{Effect, PeerMessage};
use crate::ring::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// A little less than the interval that members expect, so that heartbeats meet every phase of a container's CPU quota, which has
/// a period of 100 ms.
const TICK_MS: u64 = HEARTBEAT_INTERVAL_MS - 7;
/// The rate limit on heartbeats that news brings forward, in milliseconds per frame. In a healing cluster, each new link is news
/// for all others.
const FRAME_COST_MS: u64 = 10;
/// The burst that the limit allows. A small cluster stays within it.
const BURST_MS: u64 = 2_000;

/// Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(in crate::peer) struct Heartbeats {
    /// The links that are up.
    pulses: BTreeMap<MemberId, Pulse>,
    /// False if no request needs a heartbeat before it.
    has_idle_link: bool,
    silent: BTreeSet<MemberId>,
    /// The members whose last round trip was too long.
    late: BTreeSet<MemberId>,
    /// The members, including this one, that have last reported a fault.
    faults: BTreeMap<MemberId, Faults>,
    pub(super) missing_links: MissingLinks,
    /// Since when the log has waited for its next write to end.
    writing_since_ms: Option<u64>,
    /// The disk counts as stalled until this time, because its last write was slow.
    slow_until_ms: u64,
    /// The next regular heartbeats. The tick goes on while all links are idle, because a missed one reveals a pause.
    tick_ms: u64,
    /// The members that want probes, and when they get the next.
    probed: BTreeSet<MemberId>,
    probe_ms: u64,
    /// When the rate limit lets pending news go to all members.
    news_ms: Option<u64>,
    /// When the rate limit allows a whole burst again.
    refilled_ms: u64,
    wake_ms: u64,
    /// A wake visits every link, so the news of one millisecond shares one.
    woke_ms: u64,
    /// After this peer has missed a heartbeat, long round trips and reports of its silence are ignored until this time.
    excused_until_ms: u64,
    /// When contact with any member was last lost or regained.
    changed_ms: u64,
}

impl Heartbeats {
    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        (!self.pulses.is_empty()).then_some(self.wake_ms.max(self.woke_ms + 1))
    }

    /// Records that a write to the log is in progress, or waits for space.
    #[inline]
    pub fn on_log_wait(&mut self, now_ms: u64) {
        self.writing_since_ms.get_or_insert(now_ms);
    }

    /// Returns the time that the write took.
    #[inline]
    pub fn on_log_written(&mut self, now_ms: u64) -> u64 {
        self.discount_pause(now_ms);
        let took_ms = self.writing_since_ms.take().map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
        let has_stalled = unless_mutant!(SlowDiskForgotten, took_ms >= SILENCE_MS, false);
        self.slow_until_ms = if has_stalled { now_ms + SLOW_DISK_MS } else { 0 };
        took_ms
    }

    pub fn on_link_up(&mut self, member: MemberId, now_ms: u64) {
        self.on_link_down(member, now_ms);
        if self.pulses.is_empty() {
            self.tick_ms = now_ms;
        }
        self.pulses.insert(member, Pulse::new(now_ms));
    }

    pub fn on_link_down(&mut self, member: MemberId, now_ms: u64) {
        self.discount_pause(now_ms);

        self.pulses.remove(&member);
        self.silent.remove(&member);
        self.late.remove(&member);
        self.probed.remove(&member);
        // Without a link, nothing would update this peer's own entry.
        self.faults.retain(|other, _| *other != member && !self.pulses.is_empty());
        self.missing_links.is_outdated = true;

        self.changed_ms = now_ms;
        self.wake_ms = now_ms;
    }

    /// Sends the next heartbeat to one member at once.
    pub fn hurry(&mut self, member: MemberId, now_ms: u64) {
        self.discount_pause(now_ms);
        if let Some(pulse) = self.pulses.get_mut(&member) {
            pulse.is_hurried = true;
            self.wake_ms = now_ms;
        }
    }

    /// Sends the next heartbeat to all members as soon as the rate limit allows.
    pub fn hurry_all(&mut self, now_ms: u64) {
        self.discount_pause(now_ms);
        let news_ms = unless_mutant!(NewsUnlimited, now_ms.max(self.refilled_ms.saturating_sub(BURST_MS)), now_ms);
        self.news_ms = Some(news_ms);
        self.wake_ms = self.wake_ms.clamp(now_ms, news_ms);
    }

    /// How much longer than on a healthy link a message that arrives now may have been in transit, because this peer was paused
    /// or the link has stalled.
    #[inline]
    pub fn delay_ms(&self, from: MemberId, now_ms: u64) -> u64 {
        mutant!(LateForwardRuns, return 0);
        self.pulses.get(&from).map_or(0, |pulse| pulse.delay_ms(now_ms))
    }

    /// Any message ends a silence.
    #[inline]
    pub fn on_message(&mut self, from: MemberId, message: &PeerMessage, now_ms: u64) {
        self.discount_pause(now_ms);
        let Some(pulse) = self.pulses.get_mut(&from) else { return };
        pulse.on_message(now_ms);
        if !message.is_background() {
            pulse.mark_busy(now_ms);
        }

        if self.silent.remove(&from) {
            tracing::info!(member = %from, "a silent member responds again");
            self.changed_ms = now_ms;
            self.hurry(from, now_ms);
        }
    }

    /// Time in which this peer did not run is no evidence against others, or against its disk.
    #[inline]
    fn discount_pause(&mut self, now_ms: u64) {
        if self.next_wake().is_some_and(|wake_ms| wake_ms < now_ms) {
            let late_ms = now_ms - std::mem::replace(&mut self.wake_ms, now_ms);
            for pulse in self.pulses.values_mut() {
                pulse.discount_pause(late_ms, now_ms);
            }
            self.writing_since_ms = self.writing_since_ms.map(|since_ms| now_ms.min(since_ms + late_ms));

            if now_ms >= self.tick_ms + HEARTBEAT_INTERVAL_MS {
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

    /// True if requests may still be waiting for a member that has fallen silent. Later ones avoid it.
    pub fn has_recent_silence(&self, now_ms: u64) -> bool {
        let silent = self.silent.iter().filter_map(|member| self.pulses.get(member));
        silent.map(|pulse| pulse.silent_ms).any(|since_ms| now_ms < since_ms + REQUEST_DEADLINE_MS)
    }

    /// The members that have been silent since this monotonic time or longer.
    pub fn silent_since(&self, since_ms: u64) -> BTreeSet<MemberId> {
        let is_that_long = |member: &MemberId| self.pulses.get(member).is_some_and(|pulse| pulse.silent_ms <= since_ms);
        self.silent.iter().copied().filter(is_that_long).collect()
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
        self.pulses.get(&member).is_some_and(Pulse::has_heartbeat) && !self.is_silent_or_late(member)
    }

    #[inline]
    pub(super) fn is_unreachable_from(&self, member: MemberId, me: MemberId) -> bool {
        self.faults.get(&member).is_some_and(|faults| faults.unreachable.contains(&me))
    }

    /// Records a member's faults. Returns true if they differ from its last report.
    fn record(&mut self, member: MemberId, faults: &Faults) -> bool {
        let has_changed = if *faults == Faults::default() {
            self.faults.remove(&member).is_some()
        } else {
            self.faults.insert(member, faults.clone()).as_ref() != Some(faults)
        };
        self.missing_links.is_outdated |= has_changed;
        has_changed
    }

    /// Sends the heartbeats that are due.
    fn send(&mut self, faults: &Faults, stages: &Stages, pace: Pace, now_ms: u64, outbox: &mut Vec<Effect>) {
        let is_tick = now_ms >= self.tick_ms;
        if is_tick {
            self.tick_ms = now_ms + TICK_MS;
            self.missing_links.update(self.faults.iter().filter(|(member, _)| !self.silent.contains(member)), now_ms);
        }

        let has_news = self.news_ms.take_if(|news_ms| now_ms >= *news_ms).is_some();
        if has_news {
            self.refilled_ms = self.refilled_ms.max(now_ms) + FRAME_COST_MS * self.pulses.len() as u64;
        }

        let is_probe_due = now_ms >= self.probe_ms;
        if is_probe_due {
            self.probe_ms = now_ms + PROBE_INTERVAL_MS;
            self.probed.retain(|member| !self.silent.contains(member));
        }

        for (member, pulse) in &mut self.pulses {
            if has_news || pulse.is_hurried || (is_probe_due && self.probed.contains(member)) || (is_tick && pulse.is_due(now_ms)) {
                outbox.push(send_to(*member, pulse.next_heartbeat(faults.clone(), stages.report_to(*member), pace, now_ms)));
            }
        }
        self.has_idle_link = self.pulses.values().any(Pulse::is_idle_here);
    }
}

fn send_to(member: MemberId, heartbeat: Heartbeat) -> Effect {
    Effect::Send { to: [member].into(), message: PeerMessage::Heartbeat(Box::new(heartbeat)), after: Lsn(0) }
}

impl Cluster {
    /// True if heartbeats flow promptly in both directions, whatever gossip reports.
    pub(super) fn exchanges_heartbeats_with(&self, member: MemberId) -> bool {
        self.heartbeats.is_prompt(member) && !self.heartbeats.is_unreachable_from(member, self.me)
    }

    /// The number of other members with which messages flow in both directions. Late ones count, since load is no cut.
    pub fn count_others_in_contact(&self) -> usize {
        let state = &self.heartbeats;
        let hears_this_peer = |member: &MemberId| !state.is_unreachable_from(*member, self.me) || state.late.contains(member);
        let others = self.members.iter().map(|known| known.member).filter(|member| *member != self.me);
        others.filter(|member| self.is_live(*member) && !state.silent.contains(member) && hears_this_peer(member)).count()
    }

    /// True if a write that was forwarded to a member must wait for its deadline, although the member counts as down. The member
    /// may only be paused, and until the deadline it would run the write after those that the client sends next.
    pub fn may_run_forwards(&self, member: MemberId) -> bool {
        mutant!(ForwardAbandonedEarly, return false);
        self.has_link(member)
    }

    /// Returns true if the sender's condition has changed.
    pub fn on_heartbeat(&mut self, from: MemberId, heartbeat: Heartbeat, now_ms: u64) -> bool {
        let round_trip_ms = heartbeat.echo_ms.map(|echo_ms| now_ms.saturating_sub(echo_ms));
        if let Some(ms) = round_trip_ms {
            self.record_round_trip(from, ms);
        }
        self.record_pace(from, heartbeat.pace, round_trip_ms, now_ms);

        let state = &mut self.heartbeats;
        if let Some(pulse) = state.pulses.get_mut(&from) {
            pulse.on_heartbeat(&heartbeat, now_ms < state.excused_until_ms, now_ms);
            if pulse.is_hurried {
                state.wake_ms = now_ms;
            }
        }

        let mut faults = heartbeat.faults;
        let mut is_late = unless_mutant!(LateMemberTrusted, round_trip_ms.is_some_and(|ms| ms >= SILENCE_MS), false);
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

    fn record_pace(&mut self, from: MemberId, pace: Pace, round_trip_ms: Option<u64>, now_ms: u64) {
        let Some(is_link_idle) = self.heartbeats.pulses.get(&from).map(Pulse::is_idle) else { return };
        let round_trip = round_trip_ms.zip(self.round_trip_ms(from)).map(|(ms, least_ms)| RoundTrip { ms, least_ms, is_link_idle });
        if self.pace.on_heartbeat(from, pace, round_trip, now_ms) {
            self.heartbeats.hurry_all(now_ms);
        }

        if !pace.wants_probes || !self.pace.is_partner(from) {
            self.heartbeats.probed.remove(&from);
        } else if self.heartbeats.probed.insert(from) {
            self.heartbeats.hurry(from, now_ms);
        }
    }

    /// Detects silence and a stalled disk, and sends a heartbeat if it is due. Returns true if this peer's faults have changed.
    pub fn wake_heartbeats(&mut self, now_ms: u64, is_disk_full: bool, outbox: &mut Vec<Effect>) -> bool {
        let state = &mut self.heartbeats;
        if state.next_wake().is_none_or(|wake_ms| now_ms < wake_ms) {
            return false;
        }

        state.discount_pause(now_ms);
        state.woke_ms = now_ms;
        let is_overdue = |since_ms: u64| now_ms >= since_ms + SILENCE_MS;
        for (member, _) in state.pulses.iter().filter(|(_, pulse)| now_ms >= pulse.silent_ms) {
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
            state.hurry_all(now_ms);
        }
        state.send(&faults, &self.stages, self.pace.own(now_ms), now_ms, outbox);

        let stalled_ms = state.writing_since_ms.map(|since_ms| since_ms + SILENCE_MS);
        let probe_ms = (!state.probed.is_empty()).then_some(state.probe_ms);
        let deadlines = state.pulses.values().map(|pulse| pulse.silent_ms).chain(stalled_ms).chain(state.news_ms).chain(probe_ms);
        state.wake_ms = deadlines.filter(|due_ms| *due_ms > now_ms).fold(state.tick_ms, u64::min);
        has_news
    }

    /// Puts a heartbeat before the first request on each idle link. It makes both ends expect frequent ones, and gives the
    /// recipient a recent bound on when the request was sent.
    #[inline]
    pub fn wake_idle_links(&mut self, now_ms: u64, outbox: &mut Vec<Effect>) {
        let state = &mut self.heartbeats;
        mutant!(RequestLeavesLinkIdle, return);
        if !state.has_idle_link {
            return;
        }

        let mut heartbeats = Vec::new();
        for (at, effect) in outbox.iter().enumerate() {
            let Effect::Send { to, message, .. } = effect else { continue };
            for member in to.iter().filter(|_| !message.is_background()) {
                if let Some(pulse) = state.pulses.get_mut(member).filter(|pulse| pulse.is_idle_here()) {
                    let faults = state.faults.get(&self.me).cloned().unwrap_or_default();
                    pulse.mark_busy(now_ms);
                    let heartbeat = pulse.next_heartbeat(faults, self.stages.report_to(*member), self.pace.own(now_ms), now_ms);
                    heartbeats.push((at, send_to(*member, heartbeat)));
                }
            }
        }

        for (at, heartbeat) in heartbeats.into_iter().rev() {
            outbox.insert(at, heartbeat);
        }
    }
}
