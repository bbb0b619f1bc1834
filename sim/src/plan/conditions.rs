//! Conditions that any workload may run under: skewed clocks, lost heartbeats, slow machines and mixed protocols.

use super::Plan;
use crate::rng::SimRng;
use henge::message::SyncMode;
use henge::unstable::membership::PROTOCOL_MIN;

const SKEW_STREAM: u64 = 1 << 46;
const HEARTBEAT_STREAM: u64 = SKEW_STREAM + 1;
const OLD_PEER_STREAM: u64 = SKEW_STREAM + 2;
const OLD_LEVEL_STREAM: u64 = SKEW_STREAM + 3;

/// The longest delay of a message in a run with slow machines, excluding the tail (microseconds).
const SLOWDOWN_DELAY_MAX: u64 = 5_000;

/// A peer that runs the current code, but offers only the oldest protocol, as the previous release would.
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

    /// Whether the oracles allow all peers to crash at once.
    pub(super) fn allows_blackout(&self) -> bool {
        self.sync == SyncMode::Always && !self.is_healthy_or_calm() && self.serial.lone_fault.is_none()
    }

    pub(crate) fn add_old_level(&mut self) {
        self.old_level = Some(SimRng::new(self.seed, OLD_LEVEL_STREAM).between(1, u64::from(PROTOCOL_MIN) - 1) as u16);
    }

    pub(super) fn add_old_peers(&mut self) {
        let rng = &mut SimRng::new(self.seed, OLD_PEER_STREAM);
        let has_upgrade = rng.chance(0.5);
        let first = rng.below(self.founders() as u64) as usize;
        for node in 0..self.founders() {
            if node == first || rng.chance(0.4) {
                let upgrade_after = has_upgrade.then(|| rng.below(self.fault_phase / 2));
                self.old_peers.push(OldPeer { node, upgrade_after });
            }
        }
    }
}
