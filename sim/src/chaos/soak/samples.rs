//! Measurements of a soak run, and the check that they level off.

use std::fmt;
use std::time::Duration;

const MIB: f64 = (1 << 20) as f64;
/// A resource may rise by this fraction from the middle third of a run to the last, since compaction and checkpoints make it
/// oscillate. Linear growth from zero is a rise of two thirds.
const TOLERANCE: f64 = 0.1;

/// Resource use of one peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resources {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    pub keys: u64,
    pub descriptors: u64,
}

type Gauge = fn(&Resources) -> f64;

const GAUGES: [(&str, Gauge); 4] = [
    ("resident MiB", |peer| peer.memory_bytes as f64 / MIB),
    ("disk MiB", |peer| peer.disk_bytes as f64 / MIB),
    ("keys held", |peer| peer.keys as f64),
    ("descriptors", |peer| peer.descriptors as f64),
];

/// Client traffic between two samples.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Traffic {
    pub length: Duration,
    pub writes: u64,
    pub errors: u64,
    pub p99: Duration,
}

pub(super) struct Sample {
    pub elapsed: Duration,
    pub traffic: Traffic,
    pub peers: Vec<Resources>,
}

impl Sample {
    pub const HEADER: &str = "seconds  writes/s  p99 ms  errors      resident MiB          disk MiB         keys held       descriptors\n\
                              \x20                                    peer-1     all    peer-1     all    peer-1     all    peer-1     all";
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Traffic { length, writes, errors, p99 } = self.traffic;
        let (rate, p99_ms) = (writes as f64 / length.as_secs_f64(), p99.as_secs_f64() * 1e3);
        write!(f, "{:7} {rate:9.0} {p99_ms:7.1} {errors:7}", self.elapsed.as_secs())?;
        GAUGES.iter().try_for_each(|(_, gauge)| {
            write!(f, " {:9.0} {:7.0}", gauge(&self.peers[0]), self.peers.iter().map(gauge).sum::<f64>())
        })
    }
}

/// The means of one resource over the middle and the last third of a run. The first third is warm-up.
pub(super) struct Trend {
    name: String,
    middle: f64,
    last: f64,
}

impl Trend {
    pub fn keeps_growing(&self) -> bool {
        self.last > self.middle * (1.0 + TOLERANCE)
    }
}

impl fmt::Display for Trend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: mean {:.0} in the middle third, {:.0} in the last", self.name, self.middle, self.last)
    }
}

/// Trends of the whole cluster, and of the first peer alone: restarts hide leaks in the others.
pub(super) fn growth(samples: &[Sample]) -> Vec<Trend> {
    let third = samples.len() / 3;
    let mut trends = Vec::new();
    for (name, gauge) in GAUGES {
        for (scope, peers) in [("peer-1", 1), ("all peers", usize::MAX)] {
            let mean = |part: &[Sample]| {
                part.iter().flat_map(|sample| sample.peers.iter().take(peers)).map(gauge).sum::<f64>() / part.len() as f64
            };
            trends.push(Trend {
                name: format!("{name} of {scope}"),
                middle: mean(&samples[third..2 * third]),
                last: mean(&samples[2 * third..]),
            });
        }
    }
    trends
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEADY: Resources = Resources { memory_bytes: 1_000, disk_bytes: 1_000, keys: 1_000, descriptors: 1_000 };

    fn growing(first_peer: impl Fn(u64) -> Resources) -> Vec<String> {
        let sample =
            |n| Sample { elapsed: Duration::ZERO, traffic: Traffic::default(), peers: vec![first_peer(n), STEADY, STEADY] };
        let samples: Vec<Sample> = (0..60).map(sample).collect();
        growth(&samples).into_iter().filter(Trend::keeps_growing).map(|trend| trend.name).collect()
    }

    #[test]
    fn warm_up_and_oscillation_pass() {
        assert!(growing(|n| Resources { keys: n.min(15) * 1_000, disk_bytes: 1_000 + n % 7 * 150, ..STEADY }).is_empty());
    }

    #[test]
    fn a_leak_of_any_resource_in_one_peer_fails() {
        assert_eq!(growing(|n| Resources { memory_bytes: 1_000 + n * 10, ..STEADY }), ["resident MiB of peer-1"]);
        assert_eq!(growing(|n| Resources { disk_bytes: 1_000 + n * 10, ..STEADY }), ["disk MiB of peer-1"]);
        assert_eq!(growing(|n| Resources { descriptors: 1_000 + n * 10, ..STEADY }), ["descriptors of peer-1"]);
        assert_eq!(growing(|n| Resources { keys: n * 1_000, ..STEADY }), ["keys held of peer-1", "keys held of all peers"]);
    }
}
