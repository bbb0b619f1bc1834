//! Conditions that any workload may run under: skewed clocks, lost heartbeats, slow machines and mixed protocols.

use super::Plan;
use super::features::{Feature, Features};
use crate::rng::SimRng;

const SKEW_STREAM: u64 = 1 << 46;
const HEARTBEAT_STREAM: u64 = SKEW_STREAM + 1;
const OLD_PEER_STREAM: u64 = SKEW_STREAM + 2;

/// The longest delay of a message in a run with slow machines, excluding the tail (microseconds).
const SLOWDOWN_DELAY_MAX: u64 = 5_000;

/// The protocols of releases 0.4.0, 0.5.0 and 0.6.0.
const RELEASED_PROTOCOLS: [u16; 3] = [6, 7, 8];

/// A peer that runs the current code, but links at the protocol of an earlier release.
#[derive(Clone, Copy, Debug)]
pub struct OldPeer {
    /// The peer's machine.
    pub node: usize,
    /// The time into the fault phase at which it restarts with the current protocol, if it does (microseconds).
    pub upgrade_after: Option<u64>,
}

impl Plan {
    /// Whether the oracles expect every peer to be responsive and up to date, apart from a zone that is lost.
    pub fn is_healthy_or_calm(&self) -> bool {
        self.is_fault_free() || self.sites.is_some_and(|sites| sites.is_calm)
    }

    pub(super) fn add_skew(&mut self) {
        self.skew_ms_max = SimRng::new(self.seed, SKEW_STREAM).log_uniform(20, 3_000);
    }

    pub(super) fn add_heartbeat_loss(&mut self) {
        self.network.heartbeat_loss = *SimRng::new(self.seed, HEARTBEAT_STREAM).pick(&[0.02, 0.1, 0.3]);
    }

    /// A slow machine stands out only on faster links. In a healthy run, it must also stay responsive.
    pub(super) fn add_slowdowns(&mut self) {
        self.has_slowdowns = true;
        self.network.delay_max = self.network.delay_max.min(SLOWDOWN_DELAY_MAX);
    }

    pub(super) fn add_old_peers(&mut self, features: Features) {
        let rng = &mut SimRng::new(self.seed, OLD_PEER_STREAM);
        self.is_upgraded = false;

        // Buckets and changes of N are refused until every member is upgraded.
        let is_upgraded = rng.chance(0.5) || features.has(Feature::S3) || features.has(Feature::Replicas);
        if let Some(s3) = &mut self.s3 {
            s3.starts_with_bucket = false;
        }

        let first = rng.below(self.founders() as u64) as usize;
        for node in 0..self.founders() {
            if node == first || rng.chance(0.4) {
                let upgrade_after = is_upgraded.then(|| rng.below(self.fault_phase / 2));
                self.old_peers.push(OldPeer { node, upgrade_after });
            }
        }

        if rng.chance(0.5) {
            // Otherwise the peers raise the protocol to 6 themselves.
            self.is_upgraded = rng.chance(0.7);
            self.old_protocol = if self.is_upgraded { *rng.pick(&RELEASED_PROTOCOLS) } else { RELEASED_PROTOCOLS[0] };
        }
    }
}
