//! The driver's interface to membership, and the dispatch of link and gossip events to the other subsystems.

use super::cluster::{Cluster, Link};
use super::repair::clock_gaps::is_fenced;
use super::repair::completeness::incomplete;
use super::{Effect, HandshakeVerdict, NodeIdentity, Now, Peer};
use crate::broken::{mutant, unless_mutant};
use crate::gossip::{ClockReading, Event, GossipOutput, Swim};
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::message::Gossip;
use crate::message::heartbeat::Heartbeat;
use crate::ring::{MemberId, MemberInfo};
use crate::vclock::{CheckedTime, Generation};

impl Peer {
    /// This peer's handshake identity.
    pub fn identity(&self) -> NodeIdentity {
        self.env.cluster.identity(self.replica.store())
    }

    /// Validates a handshake against the member list, the generations seen on links, the gossip records and the locally stored
    /// writes.
    pub fn validate_handshake(&self, other: &NodeIdentity) -> HandshakeVerdict {
        self.env.cluster.validate_handshake(self.replica.store(), other)
    }

    /// Like [`Peer::validate_handshake`], but returns any rejection as a human-readable error that names both sides.
    pub fn check_identity(&self, other: &NodeIdentity) -> Result<(), String> {
        match self.validate_handshake(other) {
            HandshakeVerdict::Accepted => Ok(()),
            HandshakeVerdict::Refused(reason) | HandshakeVerdict::Myself(reason) | HandshakeVerdict::Copy(reason) => Err(reason),
        }
    }

    /// Returns a reason if local fences or writes prove that another peer runs from a stale copy of its data directory.
    ///
    /// The copy cannot detect this itself, and its new generation is higher than all earlier ones. But this store has seen the
    /// member's writes from generations that the copy lacks, and continuing from the copy would roll back acknowledged writes.
    pub fn stale_copy_reason(&self, other: &NodeIdentity) -> Option<String> {
        Cluster::stale_copy_reason(self.replica.store(), other)
    }

    /// The newest known generation of a member.
    pub fn newest_generation(&self, member: MemberId) -> Option<Generation> {
        self.env.cluster.newest_generation(member)
    }

    /// Records an accepted handshake. Call this just before the link comes up.
    pub fn accept_handshake(&mut self, other: &NodeIdentity) {
        self.env.cluster.accept_handshake(other);
    }

    /// All members, including this one. Empty until the cluster is formed.
    pub fn members(&self) -> &[MemberInfo] {
        self.env.cluster.members()
    }

    /// A member's gossiped address or, until that is known, its address in the ring configuration.
    pub fn address_of(&self, member: MemberId) -> Option<&str> {
        self.env.cluster.address_of(member)
    }

    /// Addresses to dial for a member, likeliest first: its gossiped address, then its configured address, to which it may have
    /// moved back since.
    pub fn addresses_of(&self, member: MemberId) -> Vec<&str> {
        self.env.cluster.addresses_of(member)
    }

    /// All known current and former member addresses, including this peer's former one. Any member found at one of them can supply
    /// the addresses of others.
    pub fn known_addresses(&self) -> Vec<&str> {
        self.env.cluster.known_addresses()
    }

    /// A human-readable warning if the wall clock is more than a minute off the median of the other peers' clocks.
    pub fn clock_skew_warning(&self) -> Option<String> {
        self.env.cluster.clock_skew_warning(self.env.now)
    }

    /// The wall time of `now`, if the other members' clocks confirm it.
    pub(crate) fn checked_time(&self, now: Now) -> Option<CheckedTime> {
        self.env.cluster.checked_time(now)
    }

    /// Like [`Peer::checked_time`], for a driver that must tell the time between steps.
    #[cfg(feature = "server")]
    pub(crate) fn checked_clock(&self, now: Now) -> Option<crate::vclock::CheckedClock> {
        self.env.cluster.checked_clock(now)
    }

    /// Whether messages from this generation of a member are accepted.
    pub(super) fn accepts_from(&self, from: MemberId, generation: Generation) -> bool {
        self.env.cluster.is_current(from, generation) && !is_fenced(&self.env.cluster, &self.replica, from, generation)
    }

    pub(super) fn on_link_up(&mut self, now: Now, member: MemberId, link: Link, outbox: &mut Vec<Effect>) {
        if self.topology().is_some() && !self.env.cluster.is_member(member) {
            return;
        }

        self.env.cluster.add_link(member, link);
        self.env.cluster.heartbeats.on_link_up(member, now.monotonic_ms);
        self.env.cluster.stages.on_link_up(member, link.generation);

        self.channels.on_link_up(now, member, link.generation);
        self.locks.on_link_change(&self.env.cluster, member);
        if let Some(agent) = self.ring.agent_mut(now) {
            agent.on_link_up(member, link.actor);
        }
        self.gossip_link_up(now, member, link, outbox);

        self.requests.on_new_link(&mut self.env.cx(now, outbox));
        self.feeds.on_owners_changed();
        self.transactions.on_member_up(&self.env.cx(now, outbox));
    }

    pub(super) fn on_link_down(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Effect>) {
        if !self.env.cluster.remove_link(member) {
            return;
        }

        self.env.cluster.heartbeats.on_link_down(member, now.monotonic_ms);
        self.env.cluster.forget_round_trip(member);
        self.env.outgoing.delegating_holders.remove(&member);
        self.env.latency.on_link_down(member);
        self.feeds.on_owners_changed();

        self.locks.on_link_change(&self.env.cluster, member);
        if let Some(agent) = self.ring.agent_mut(now) {
            agent.on_link_down(member);
        }
        self.gossip_link_down(now, member, outbox);
    }

    /// Called when a member becomes reachable.
    fn on_member_up(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Effect>) {
        self.repair.anti_entropy.start_exchanges_with(&mut self.env.cx(now, outbox), &mut self.replica, member);
        self.repair.anti_entropy.on_member_up(now);
        self.transactions.on_member_up(&self.env.cx(now, outbox));
    }

    /// Called when a member becomes unreachable. Work that was waiting for it continues without it.
    fn on_member_down(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Effect>) {
        self.repair.anti_entropy.stop_exchanges_with(now, &mut self.replica, member);
        self.requests.on_link_lost(&mut self.env.cx(now, outbox), &mut self.replica, member);
        self.repair.anti_entropy.on_member_down(now, member);
        self.transactions.on_member_down();
    }

    pub(super) fn on_heartbeat(&mut self, now: Now, from: MemberId, heartbeat: Heartbeat, outbox: &mut Vec<Effect>) {
        let mut report = heartbeat.stages;
        if self.env.cluster.stages.on_report(from, report) {
            // The next server must not be behind the timestamps of earlier holders.
            mutant!(StageWithoutClock, report.time = Default::default());
            self.env.clock.observe(report.time, now.wall_ms, CLOCK_AHEAD_MS_MAX);
        }

        let has_changed = self.env.cluster.on_heartbeat(from, heartbeat, now.monotonic_ms);
        self.env.latency.set_round_trip(from, self.env.cluster.round_trip_ms(from).unwrap_or(0));
        self.refresh_reachability(now, from, outbox);
        if has_changed {
            self.avoid_impaired_members(now, outbox);
        }
    }

    pub(super) fn wake_heartbeats(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let has_news = self.env.cluster.wake_heartbeats(now.monotonic_ms, self.replica.store().is_full(), outbox);
        self.detect_cut(now);
        if self.env.cluster.pace.is_reading_due(now.monotonic_ms) {
            let partners = self.env.health().partner_condition();
            self.env.cluster.review_pace(partners, now.monotonic_ms);
        }

        if has_news {
            for member in Vec::from_iter(self.members().iter().map(|known| known.member)) {
                self.refresh_reachability(now, member, outbox);
            }
            self.avoid_impaired_members(now, outbox);
        }
    }

    /// Acknowledges the stages from before which no lock is left, and enters this peer's next stage if it may.
    pub(super) fn advance_stages(&mut self, now: Now) {
        loop {
            let cluster = &self.env.cluster;
            let is_due = |(member, version): &(MemberId, u64)| {
                !self.locks.has_claims_before(cluster, *member, *version) && !self.channels.is_uninformed(*member)
            };
            let due = cluster.stages.unacknowledged().find(is_due);

            if let Some((member, _)) = due {
                self.env.cluster.stages.acknowledge(member);
            } else if let Some(stage) = self.env.health().next_stage() {
                self.env.cluster.enter_stage(stage, now.monotonic_ms);
            } else {
                return;
            }

            self.env.cluster.stages.set_time(self.env.clock.next(now.wall_ms));
            match due {
                Some((member, _)) if member != self.env.cluster.me() => self.env.cluster.heartbeats.hurry(member, now.monotonic_ms),
                _ => self.env.cluster.heartbeats.hurry_all(now.monotonic_ms),
            }
        }
    }

    /// Moves the work that waits for impaired members to others, as far as it can be repeated.
    fn avoid_impaired_members(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let cx = &mut self.env.cx(now, outbox);
        self.locks.check_waits(cx, 0);
        self.requests.avoid_stuck_members(cx, &mut self.replica);
    }

    pub(super) fn on_gossip(&mut self, now: Now, from: MemberId, message: Gossip, outbox: &mut Vec<Effect>) {
        self.with_gossip(now, outbox, |swim, now, out| swim.on_message(now, from, message, out));
        self.check_clock(now);
    }

    pub(super) fn wake_gossip(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let incomplete = incomplete(&self.env.cluster, &self.replica).partitions;
        self.with_gossip(now, outbox, |swim, now, out| {
            swim.set_incomplete(now, incomplete);
            swim.on_wake(now, out);
        });
    }

    /// Notices that the wall clock has become wrong, or has been corrected.
    pub(super) fn check_clock(&mut self, now: Now) {
        self.env.cluster.check_clock(now);

        // No other peer follows timestamps this far ahead. Until the wall clock caught up with them, this peer's writes would win
        // against later ones, and its locks would order nothing.
        let is_stranded = self.env.clock.next(now.wall_ms).wall_ms() > now.wall_ms.saturating_add(CLOCK_AHEAD_MS_MAX);
        if unless_mutant!(HybridClockStaysAhead, is_stranded, false) && self.checked_time(now).is_some() {
            self.env.clock.reset();
        }
    }

    fn gossip_link_up(&mut self, now: Now, member: MemberId, link: Link, outbox: &mut Vec<Effect>) {
        self.with_gossip(now, outbox, |swim, now, out| swim.on_link_up(now, member, link.actor, link.generation, out));
        // Either end may have just started with a wrong clock. The regular probes would take a period for each member.
        self.with_gossip(now, outbox, |swim, now, out| swim.measure_clock(now, member, out));
        self.refresh_reachability(now, member, outbox);
    }

    fn gossip_link_down(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Effect>) {
        self.with_gossip(now, outbox, |swim, now, out| swim.on_link_down(now, member, out));
        self.refresh_reachability(now, member, outbox);
    }

    fn with_gossip(&mut self, now: Now, outbox: &mut Vec<Effect>, input: impl FnOnce(&mut Swim, ClockReading, &mut GossipOutput)) {
        for event in self.env.cluster.step_gossip(now, self.replica.store_mut(), outbox, input) {
            match event {
                Event::Died(member) => {
                    tracing::warn!(%member, "member marked dead");
                    self.refresh_reachability(now, member, outbox);
                }
                Event::Returned(member) => {
                    tracing::info!(%member, "member previously marked dead is alive");
                    self.refresh_reachability(now, member, outbox);
                }
                Event::Copy(reason) => outbox.push(Effect::StaleCopy { reason }),
            }
        }
    }

    /// Notifies the rest of the peer if a member's reachability has changed.
    fn refresh_reachability(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Effect>) {
        match self.env.cluster.update_reachability(member) {
            Some(true) => self.on_member_up(now, member, outbox),
            Some(false) => self.on_member_down(now, member, outbox),
            None => {}
        }
    }
}
