//! Runs SWIM gossip over the peer's links, and derives from both which members are reachable.

use super::Cluster;
use crate::broken::mutant;
use crate::gossip::{ClockReading, Event, GossipConfig, GossipOutput, MemberState, Swim, View};
use crate::limits::{CLOCK_AHEAD_MS_MAX, ENDED_ACTORS_MAX};
use crate::message::{GossipStatus, Lsn, MemberRecord, MemberView, Rank, RetiredActor, ViewState};
use crate::peer::PeerMessage;
use crate::peer::{Effect, Now, PeerConfig};
use crate::ring::MemberId;
use crate::storage::Store;
use crate::vclock::{CheckedClock, CheckedTime, Generation};
use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;

/// Gossip state and the reachability derived from it.
#[derive(Debug)]
pub(in crate::peer) struct Liveness {
    swim: Swim,
    /// Members whose link is up, unless they are marked dead and exchange no heartbeats. The rest of the peer uses this set.
    reachable: BTreeSet<MemberId>,
    /// This peer's address in an earlier generation, if it was different.
    former_address: Option<String>,
}

impl Liveness {
    /// All gossip randomness, including this generation's nonce, derives from `seed`.
    pub fn new(store: &Store, config: &PeerConfig, seed: u64) -> Liveness {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // `Requests` uses stream 0 of the same seed.
        rng.set_stream(1);

        let record = MemberRecord {
            member: store.member(),
            actor: store.actor(),
            retired_actors: retired_actors(store),
            generation: store.generation(),
            nonce: rng.next_u64(),
            incarnation: 0,
            name: config.name.clone(),
            address: config.address.clone(),
            incomplete: 0,
        };
        let swim = Swim::new(record, GossipConfig::default(), rng.next_u64());

        let local = store.members().find(|record| record.member == store.member());
        let former_address = local.map(|record| record.address.clone()).filter(|address| *address != config.address);
        Liveness { swim, reachable: BTreeSet::new(), former_address }
    }

    pub fn own_record(&self) -> &MemberRecord {
        self.swim.own_record()
    }

    /// The nonce of this generation.
    pub(super) fn nonce(&self) -> u64 {
        self.own_record().nonce
    }

    pub fn view(&self) -> &View {
        self.swim.view()
    }

    pub fn record(&self, member: MemberId) -> Option<&MemberRecord> {
        self.swim.view().record(member)
    }

    pub fn is_reachable(&self, member: MemberId) -> bool {
        self.reachable.contains(&member)
    }

    /// How many members are reachable.
    pub(super) fn reachable(&self) -> usize {
        self.reachable.len()
    }

    pub fn next_wake(&self) -> Option<u64> {
        self.swim.next_wake()
    }
}

/// This member's former actors, as recorded in the store: those learned through gossip and those it retired itself.
fn retired_actors(store: &Store) -> Vec<RetiredActor> {
    let mut retired =
        store.members().find(|record| record.member == store.member()).map_or(Vec::new(), |record| record.retired_actors.clone());
    for (actor, fence) in store.fences() {
        let is_own = fence.member == store.member() && fence.below == Generation(u32::MAX) && actor != store.actor();
        if is_own && retired.len() < ENDED_ACTORS_MAX && retired.iter().all(|known| known.actor != actor) {
            retired.push(RetiredActor { actor, last: store.newest_generation_of(actor).unwrap_or(Generation(0)) });
        }
    }

    retired.retain(|known| known.actor != store.actor());
    retired.sort_unstable();
    retired
}

fn clock_reading(now: Now) -> ClockReading {
    ClockReading { monotonic_ms: now.monotonic_ms, wall_ms: now.wall_ms }
}

impl Cluster {
    /// See [`Peer::address_of`](crate::peer::Peer::address_of).
    pub fn address_of(&self, member: MemberId) -> Option<&str> {
        if member == self.me {
            return Some(&self.config.address);
        }
        let record = self.gossip.record(member).map(|record| record.address.as_str());
        record.or_else(|| self.members().iter().find(|known| known.member == member).map(|known| known.address.as_str()))
    }

    /// See [`Peer::addresses_of`](crate::peer::Peer::addresses_of).
    pub fn addresses_of(&self, member: MemberId) -> Vec<&str> {
        let configured = self.members().iter().find(|known| known.member == member).map(|known| known.address.as_str());
        self.distinct([self.address_of(member), configured].into_iter().flatten())
    }

    /// See [`Peer::known_addresses`](crate::peer::Peer::known_addresses).
    pub fn known_addresses(&self) -> Vec<&str> {
        let addresses = self.members().iter().flat_map(|known| [self.address_of(known.member), Some(known.address.as_str())]);
        self.distinct([self.gossip.former_address.as_deref()].into_iter().chain(addresses).flatten())
    }

    /// Removes duplicates and this peer's own address, preserving order.
    fn distinct<'a>(&self, addresses: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
        let mut seen = BTreeSet::from([self.config.address.as_str()]);
        addresses.filter(|address| !address.is_empty() && seen.insert(address)).collect()
    }

    /// See [`Peer::clock_skew_warning`](crate::peer::Peer::clock_skew_warning).
    pub fn clock_skew_warning(&self, now: Now) -> Option<String> {
        self.gossip.swim.clock_skew_warning(clock_reading(now))
    }

    /// The time by which expired data may be deleted. `None` unless the other members' clocks confirm it, or there are no others.
    ///
    /// Their clocks are remembered relative to the monotonic one, so the first reading after a jump already fails.
    pub fn checked_time(&self, now: Now) -> Option<CheckedTime> {
        self.checked_clock(now).map(CheckedClock::time)
    }

    /// The clock reading behind [`Cluster::checked_time`].
    pub fn checked_clock(&self, now: Now) -> Option<CheckedClock> {
        // A lone member's clock is the median of the cluster's clocks.
        if self.members().len() <= 1 {
            return CheckedClock::check(now.wall_ms, 0);
        }
        self.gossip.swim.checked_clock(clock_reading(now))
    }

    /// Records whether most members' clocks contradict this one. This peer would then take live keys for expired, or the reverse.
    pub fn check_clock(&mut self, now: Now) {
        mutant!(WrongClockCoordinates, return);
        self.has_wrong_clock = self.clock_skew_warning(now).is_some() && self.gossip_status(now).has_wrong_clock();
    }

    /// The result of the last [`Cluster::check_clock`].
    pub fn has_wrong_clock(&self) -> bool {
        self.has_wrong_clock
    }

    /// True if a member's clock is so far off that the member reports itself as stalled.
    pub(super) fn is_clock_wrong(&self, member: MemberId, now: Now) -> bool {
        if member == self.me {
            return self.has_wrong_clock;
        }
        let offset_ms = self.gossip.swim.wall_offset_ms(member, clock_reading(now));
        offset_ms.is_some_and(|ms| ms.unsigned_abs() > CLOCK_AHEAD_MS_MAX)
    }

    /// Gives gossip the member list, and the persisted records of the members that are new to it.
    pub(super) fn update_gossip_members(&mut self, now: Now, store: &Store) {
        let members: BTreeSet<MemberId> = self.members().iter().map(|known| known.member).collect();
        let known: BTreeSet<MemberId> = self.gossip.view().members().chain([self.me]).collect();

        self.gossip.swim.retain_members(|member| members.contains(&member));
        self.gossip.swim.set_members(clock_reading(now), members);
        for record in store.members().filter(|record| !known.contains(&record.member)) {
            self.gossip.swim.restore_record(clock_reading(now), record);
        }
    }

    pub fn gossip_status(&self, now: Now) -> GossipStatus {
        let swim = &self.gossip.swim;
        let now = clock_reading(now);
        let view = |member: MemberId| {
            let (state, rank) = swim.view().state(member).unwrap_or((MemberState::Alive, Rank::default()));
            MemberView {
                member,
                state: match state {
                    MemberState::Alive => ViewState::Alive,
                    MemberState::Suspect => ViewState::Suspect,
                    MemberState::Dead => ViewState::Dead,
                },
                since_ms: now.monotonic_ms.saturating_sub(swim.since_ms(member)),
                generation: rank.generation.max(swim.view().record(member).map_or(Generation(0), |record| record.generation)),
                incarnation: rank.incarnation,
                incomplete: swim.view().record(member).map_or(0, |record| record.incomplete),
                wall_offset_ms: swim.wall_offset_ms(member, now),
            }
        };

        GossipStatus {
            incarnation: swim.own_record().incarnation,
            local_health: swim.local_health(),
            clock_trouble: swim.clock_skew_warning(now),
            others: self.members().iter().map(|known| known.member).filter(|member| *member != self.me).map(view).collect(),
        }
    }

    /// Passes one input to SWIM, sends its messages and persists new member records. Returns its events.
    pub fn step_gossip(
        &mut self,
        now: Now,
        store: &mut Store,
        outbox: &mut Vec<Effect>,
        input: impl FnOnce(&mut Swim, ClockReading, &mut GossipOutput),
    ) -> Vec<Event> {
        let mut out = GossipOutput::default();
        input(&mut self.gossip.swim, clock_reading(now), &mut out);
        for (to, message) in out.sends {
            outbox.push(Effect::send(to, PeerMessage::Gossip(Box::new(message)), Lsn(0)));
        }

        // This peer's own address is persisted along with the first record learned from others.
        if !out.learnt.is_empty() {
            store.store_member(self.gossip.swim.own_record());
        }
        for member in out.learnt {
            if let Some(record) = self.gossip.swim.view().record(member) {
                store.store_member(record);
            }
        }
        out.events
    }

    /// True if the member has had no link since this peer started, and gossip marks it neither suspect nor dead.
    pub fn expects_first_link(&self, member: MemberId) -> bool {
        let is_alive = self.gossip.view().state(member).is_none_or(|(state, _)| state == MemberState::Alive);
        member != self.me && !self.generations.contains_key(&member) && is_alive
    }

    /// Recomputes whether a member is reachable. Returns the new value if it has changed.
    pub fn update_reachability(&mut self, member: MemberId) -> Option<bool> {
        let is_reachable =
            self.links.contains_key(&member) && (!self.gossip.swim.is_dead(member) || self.exchanges_heartbeats_with(member));
        let has_changed = if is_reachable { self.gossip.reachable.insert(member) } else { self.gossip.reachable.remove(&member) };
        has_changed.then_some(is_reachable)
    }
}
