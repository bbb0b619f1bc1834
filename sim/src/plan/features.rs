//! The optional workloads and conditions of a run. A seed draws each one from an RNG stream of its own.

use crate::rng::SimRng;
use std::fmt;
use std::str::FromStr;

/// The first of the RNG streams, one for each feature.
const STREAMS: u64 = 1 << 47;

/// A workload or condition that only some seeds have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Operators change the ring.
    Ring,
    /// Operators also change N. This feature implies [`Feature::Ring`].
    Replicas,
    /// Clients send transactions.
    Transactions,
    /// Clients stream large objects.
    Objects,
    /// Clients send Redis commands.
    Redis,
    /// Clients send S3 requests.
    S3,
    /// The zones are distant sites.
    Zones,
    /// The wall clocks are up to seconds apart.
    Skew,
    /// Single heartbeats are lost, unless the run is healthy or calm.
    HeartbeatLoss,
    /// Some peers offer only the oldest protocol until a restart upgrades them, unless the run is healthy or calm.
    OldPeers,
    /// The peers restart gracefully, one after the other. A healthy run stays one.
    Restarts,
    /// Redis clients also use channels and numbered databases, and S3 clients tags and lifecycle rules.
    Web,
    /// Clients use a serial database.
    Serial,
    /// Some clients of a serial database cache their reads.
    Tracking,
    /// Some clients of a serial database give TTLs to hash fields.
    FieldTtls,
    /// Racing Redis clients also send the geo commands and MSETEX.
    Geo,
    /// Beside the Redis clients, native ones increment plain integers, renew the expiry of whole keys, and work on prefixes.
    Values,
    /// Machines get a slow disk, stutter or have lossy links, unless the run is calm. A healthy run stays one.
    Slow,
    /// Consumers follow the change feed.
    Changes,
    /// The cluster is formed below the oldest protocol, and all its members later restart from there. Only in a run that may have
    /// crashes.
    OldLevel,
}

/// Each feature with its name and its share of the seeds. Even the rarest two must meet among the seeds of the gate.
const TABLE: [(Feature, &str, f64); 20] = [
    (Feature::Ring, "ring", 0.11),
    (Feature::Replicas, "replicas", 0.06),
    (Feature::Transactions, "transactions", 0.15),
    (Feature::Objects, "objects", 0.07),
    (Feature::Redis, "redis", 0.2),
    (Feature::S3, "s3", 0.07),
    (Feature::Zones, "zones", 0.07),
    (Feature::Skew, "skew", 0.15),
    (Feature::HeartbeatLoss, "heartbeat-loss", 0.4),
    (Feature::OldPeers, "old-peers", 0.15),
    (Feature::Restarts, "restarts", 0.25),
    (Feature::Web, "web", 0.5),
    (Feature::Serial, "serial", 0.07),
    (Feature::Tracking, "tracking", 0.4),
    (Feature::FieldTtls, "field-ttls", 0.4),
    (Feature::Geo, "geo", 0.2),
    (Feature::Values, "values", 0.5),
    (Feature::Slow, "slow", 0.25),
    (Feature::Changes, "changes", 0.2),
    (Feature::OldLevel, "old-level", 0.1),
];

/// The gate searches this many of the first seeds for each mutant that has no directed run.
pub const MUTANT_SEEDS: u64 = 200;
/// Features that those seeds never draw. No such mutant needs them, and their commands would change which seeds detect the
/// others.
const LATE_FEATURES: [Feature; 7] =
    [Feature::Tracking, Feature::FieldTtls, Feature::Geo, Feature::Values, Feature::Slow, Feature::Changes, Feature::OldLevel];

/// A ring change is short, so few appends would meet one if these seeds had only the usual share of serial databases.
const SERIAL_SHARE_OF_RING: f64 = 0.2;

/// A set of features, written as `ring,s3` or `none`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Features(u32);

impl Features {
    /// The features of a seed.
    pub fn draw(seed: u64) -> Features {
        let drawn = TABLE.into_iter().filter(|(feature, _, share)| SimRng::new(seed, STREAMS + *feature as u64).chance(*share));
        let is_allowed = |feature: &Feature| seed >= MUTANT_SEEDS || !LATE_FEATURES.contains(feature);
        let features: Features = drawn.map(|(feature, ..)| feature).filter(is_allowed).collect();

        let rng = &mut SimRng::new(seed, STREAMS + Feature::Serial as u64);
        if features.has(Feature::Ring) && rng.chance(SERIAL_SHARE_OF_RING) {
            return features.union(Features::from_iter([Feature::Serial]));
        }
        features
    }

    /// True if the feature is in the set.
    pub fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u32) != 0
    }

    /// The features of either set.
    pub fn union(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Features {
        Features(features.into_iter().fold(0, |bits, feature| bits | (1 << feature as u32)))
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = TABLE.into_iter().filter(|(feature, ..)| self.has(*feature)).map(|(_, name, _)| name).collect();
        if names.is_empty() { f.write_str("none") } else { f.write_str(&names.join(",")) }
    }
}

impl FromStr for Features {
    type Err = String;

    fn from_str(text: &str) -> Result<Features, String> {
        if text == "none" {
            return Ok(Features::default());
        }

        let parse = |name: &str| match TABLE.iter().find(|(_, known, _)| *known == name) {
            Some((feature, ..)) => Ok(*feature),
            None => Err(format!("expected none, or some of: {}", TABLE.map(|(_, name, _)| name).join(", "))),
        };
        text.split(',').map(parse).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_round_trip() {
        for features in (0..2 * MUTANT_SEEDS).map(Features::draw) {
            assert_eq!(features.to_string().parse(), Ok(features));
        }
        for text in ["", "ring,", "rings", "none,ring"] {
            assert!(text.parse::<Features>().is_err(), "{text}");
        }
    }
}
