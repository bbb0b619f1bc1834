//! How far away each member is: its zone, and the round trip of heartbeats.

use super::Cluster;
use crate::broken::mutant;
use crate::hedging::round_trip::{magnitude, window_factor};
use crate::limits::ROUND_TRIP_SAMPLES;
use crate::ring::MemberId;
use std::collections::BTreeMap;

/// A member's rank by distance; nearer is less. It is coarse, so that members of one site tie and share the load.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(in crate::peer) struct Distance {
    is_other_zone: bool,
    /// The [`magnitude`] of its round trip.
    magnitude: u8,
}

impl Distance {
    /// True if the member is in another zone that is not nearby.
    #[inline]
    pub fn is_other_site(self) -> bool {
        self.is_other_zone && self.magnitude > 0
    }

    /// True if its round trip is longer than another's. Zones alone may be racks.
    #[inline]
    pub fn takes_longer_than(self, other: Distance) -> bool {
        self.magnitude > other.magnitude
    }
}

/// The round trips of the links, and the distances that follow from them.
#[derive(Default, Debug)]
pub(super) struct Distances {
    round_trips: BTreeMap<MemberId, RoundTrip>,
    /// The members that are farther than this peer itself. Empty in a cluster of one site, which thus needs no lookups.
    farther: BTreeMap<MemberId, Distance>,
}

/// The minimum of the recent samples, in milliseconds. Queues only add to a sample, so that is the time of the path itself.
#[derive(Clone, Copy, Debug)]
struct RoundTrip {
    /// The minima of the last full window of samples, and of the current one.
    earlier: u64,
    current: u64,
    samples: u32,
}

impl RoundTrip {
    const UNMEASURED: RoundTrip = RoundTrip { earlier: u64::MAX, current: u64::MAX, samples: 0 };

    fn record(&mut self, ms: u64) {
        if self.samples == ROUND_TRIP_SAMPLES {
            *self = RoundTrip { earlier: self.current, ..RoundTrip::UNMEASURED };
        }
        self.current = self.current.min(ms);
        self.samples += 1;
    }

    fn ms(self) -> u64 {
        self.earlier.min(self.current)
    }
}

impl Cluster {
    /// The round trip to a member, without queueing (milliseconds). `None` until its link has measured one.
    pub fn round_trip_ms(&self, member: MemberId) -> Option<u64> {
        self.distances.round_trips.get(&member).map(|round_trip| round_trip.ms())
    }

    /// The [`window_factor`] for messages to a member.
    pub fn window_factor(&self, member: MemberId) -> usize {
        window_factor(self.round_trip_ms(member).unwrap_or(0))
    }

    /// The largest [`window_factor`], for requests, which may involve any member.
    pub fn widest_window_factor(&self) -> usize {
        self.distances.farther.keys().map(|member| self.window_factor(*member)).max().unwrap_or(1)
    }

    #[inline]
    pub fn distance(&self, member: MemberId) -> Distance {
        mutant!(DistanceIgnored, return Distance::default());
        self.distances.farther.get(&member).copied().unwrap_or_default()
    }

    /// True if no member is farther than another.
    #[inline]
    pub fn is_one_site(&self) -> bool {
        self.distances.farther.is_empty()
    }

    /// The members that are farther than this peer itself, each with a number that sorts like its distance.
    pub fn distance_ranks(&self) -> BTreeMap<MemberId, u16> {
        mutant!(ScanIgnoresDistance, return BTreeMap::new());
        let rank = |Distance { is_other_zone, magnitude }| u16::from_be_bytes([u8::from(is_other_zone), magnitude]);
        self.distances.farther.keys().map(|member| (*member, rank(self.distance(*member)))).collect()
    }

    /// Sorts members by distance, and keeps the order of equals.
    pub fn nearest_first(&self, members: impl Iterator<Item = MemberId>) -> Vec<MemberId> {
        let mut members = Vec::from_iter(members);
        members.sort_by_key(|member| self.distance(*member));
        members
    }

    pub fn record_round_trip(&mut self, member: MemberId, ms: u64) {
        self.distances.round_trips.entry(member).or_insert(RoundTrip::UNMEASURED).record(ms);
        if self.round_trip_ms(member).map(magnitude) != Some(self.distance(member).magnitude) {
            self.update_distances();
        }
    }

    /// Discards a member's samples, since its next link may take another path.
    pub fn forget_round_trip(&mut self, member: MemberId) {
        self.distances.round_trips.remove(&member);
        self.update_distances();
    }

    pub(super) fn update_distances(&mut self) {
        let zone = self.members.iter().find(|known| known.member == self.me).map(|known| &known.zone);
        let distances = self.members.iter().map(|known| {
            let magnitude = self.round_trip_ms(known.member).map_or(0, magnitude);
            (known.member, Distance { is_other_zone: zone != Some(&known.zone), magnitude })
        });
        self.distances.farther = distances.filter(|(_, distance)| *distance != Distance::default()).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_round_trip_ignores_queueing_and_follows_a_longer_path() {
        let mut round_trip = RoundTrip::UNMEASURED;
        (0..1_000).for_each(|n| round_trip.record(if n % 10 == 0 { 60 } else { 900 }));
        assert_eq!(round_trip.ms(), 60);
        (0..2 * ROUND_TRIP_SAMPLES).for_each(|_| round_trip.record(150));
        assert_eq!(round_trip.ms(), 150);
        round_trip.record(2);
        assert_eq!(round_trip.ms(), 2);
    }
}
