//! How far away each member is: its zone, and the round trip of heartbeats.

use super::Cluster;
use crate::limits::{NEARBY_ROUND_TRIP_MS, ROUND_TRIP_SAMPLES};
use crate::ring::MemberId;
use std::collections::BTreeMap;

/// A member's rank by distance; nearer is less. It is coarse, so that members of one site tie and share the load.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(in crate::peer) struct Distance {
    is_other_zone: bool,
    /// The number of doublings from [`NEARBY_ROUND_TRIP_MS`] that its round trip has reached.
    magnitude: u8,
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
        (self.current, self.samples) = (self.current.min(ms), self.samples + 1);
    }

    fn ms(self) -> u64 {
        self.earlier.min(self.current)
    }
}

fn magnitude(round_trip_ms: u64) -> u8 {
    (round_trip_ms / NEARBY_ROUND_TRIP_MS).checked_ilog2().map_or(0, |doublings| doublings as u8 + 1)
}

impl Cluster {
    /// The round trip to a member, without queueing (milliseconds). `None` without a link, or if it predates heartbeats.
    pub fn round_trip_ms(&self, member: MemberId) -> Option<u64> {
        self.distances.round_trips.get(&member).map(|round_trip| round_trip.ms())
    }

    /// The longest round trip to any member (milliseconds).
    pub fn longest_round_trip_ms(&self) -> u64 {
        self.distances.round_trips.values().map(|round_trip| round_trip.ms()).max().unwrap_or(0)
    }

    #[inline]
    pub fn distance(&self, member: MemberId) -> Distance {
        self.distances.farther.get(&member).copied().unwrap_or_default()
    }

    /// True if no member is farther than another.
    #[inline]
    pub fn is_one_site(&self) -> bool {
        self.distances.farther.is_empty()
    }

    pub(super) fn record_round_trip(&mut self, member: MemberId, ms: u64) {
        self.distances.round_trips.entry(member).or_insert(RoundTrip::UNMEASURED).record(ms);
        if self.round_trip_ms(member).map(magnitude) != Some(self.distance(member).magnitude) {
            self.update_distances();
        }
    }

    /// The next link may take another path.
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

    #[test]
    fn similar_round_trips_tie() {
        assert_eq!([0, 9, 10, 19, 20, 58, 64, 79, 80, u64::MAX].map(magnitude), [0, 0, 1, 1, 2, 3, 3, 3, 4, 61]);
    }
}
