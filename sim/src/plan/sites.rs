//! Runs whose zones are distant sites, which can be lost as a whole.

use super::redis::RedisPlan;
use super::{DiskPlan, NetworkPlan, Plan, SECOND};
use crate::rng::SimRng;

const STREAM: u64 = 46;
/// Fraction of the runs with faults in which outages of zones replace all of those.
const CALM_FRACTION: f64 = 0.5;

/// The distances between the zones, and their outages and clients. Machine `n` stands in zone `n % zones`, whatever the ring says.
#[derive(Clone, Copy, Debug)]
pub struct SitePlan {
    /// The delay between two zones, one way, by the index of the third (microseconds).
    pub delays: [u64; 3],
    /// Whether zones are cut off or stopped, one at a time.
    pub has_outages: bool,
    /// True if there are no other faults and each site is fast, so that replies and their times are checked.
    pub is_calm: bool,
    /// Redis clients, most of whose commands have R = W = 1.
    pub clients: u64,
}

impl Plan {
    pub(super) fn with_sites(mut self) -> Plan {
        let rng = &mut SimRng::new(self.seed, STREAM);
        self.zones = *rng.pick(&[2, 3, 3]);
        let delays = [(); 3].map(|()| rng.log_uniform(5_000, 80_000));
        let has_outages = !self.is_fault_free();
        let is_calm = rng.chance(CALM_FRACTION) || !has_outages;
        if is_calm {
            self.make_calm();
        }
        if is_calm && has_outages {
            // Gossip needs this long to declare a whole zone dead.
            self.fault_phase = rng.between(10, 20) * SECOND;
        }
        // A run without plain clients loses unsynced writes.
        let clients = if self.clients.count > 0 { rng.between(3, 5) } else { 0 };
        let redis = self.redis.or((clients > 0).then(RedisPlan::default));
        Plan { sites: Some(SitePlan { delays, has_outages, is_calm, clients }), redis, ..self }
    }

    /// Removes the faults, and makes the links, disks and batches of a site much faster than the way to another.
    pub(crate) fn make_calm(&mut self) {
        self.remove_faults();
        self.network = NetworkPlan { delay_min: 50, delay_max: 200, ..self.network.clone() };
        self.disk = DiskPlan { latency_min: 50, latency_max: 200, tail: 0.0 };
        self.tuning.batch_delay = self.tuning.batch_delay.map(|delay| delay.min(200));
    }

    /// The zone in which a machine stands.
    pub fn zone_of(&self, node: usize) -> usize {
        node % self.zones as usize
    }

    /// The delay that the distance of two machines adds to a message (microseconds).
    pub fn distance(&self, a: usize, b: usize) -> u64 {
        let (a, b) = (self.zone_of(a), self.zone_of(b));
        self.sites.filter(|_| a != b).map_or(0, |sites| sites.delays[3 - a - b])
    }

    /// The longest delay between any two machines, excluding the tail (microseconds).
    pub fn longest_delay(&self) -> u64 {
        self.network.delay_max + self.sites.iter().flat_map(|sites| sites.delays).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_zones_keep_the_workloads() {
        for seed in 0..200 {
            let plan = Plan::draw(seed, Default::default(), "zones,redis".parse().unwrap());
            assert!(plan.redis.is_some_and(|redis| redis.atomic_clients > 0), "seed {seed}");
            assert!((5_000..=80_000).contains(&plan.distance(0, 1)) && plan.distance(0, plan.zones as usize) == 0, "seed {seed}");
        }
    }
}
