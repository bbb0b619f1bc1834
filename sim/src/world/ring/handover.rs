//! Ring oracle, for data: reads switch, and former owners drop their replicas, only after the new owners hold the data durably.
//!
//! When Copy or Drain ends, every new owner must have seen each dot that a source had acknowledged when the phase began. Those
//! dots then count as acknowledged by the new owner, so the durability oracle checks them at its restarts.

use crate::oracle::Violation;
use crate::world::World;
use bytes::Bytes;
use henge::unstable::membership::{Phase, Topology};
use henge::unstable::message::FetchMode;
use henge::unstable::vclock::Dot;

/// The dots that must move in one phase.
#[derive(Debug)]
pub(crate) struct Handover {
    phase: Phase,
    /// [`World::disks_lost`] when the phase began.
    disks_lost: u64,
    /// By target owner and key.
    dots: Vec<(usize, Bytes, Vec<Dot>)>,
}

impl World {
    pub(super) fn begin_handover(&self, topology: &Topology) -> Option<Handover> {
        let phase = topology.config().phase().filter(|phase| matches!(phase, Phase::Copy | Phase::Drain))?;
        let intact = |member| self.index_of(member).filter(|n| self.nodes[*n].is_member && !self.nodes[*n].was_corrupted);
        let mut dots = Vec::new();
        for key in self.all_keys() {
            let route = &topology.routes()[usize::from(self.partition_of(&key).0)];
            if !route.is_moving() {
                continue;
            }
            let sources = route.old().iter().copied().filter(|owner| phase == Phase::Copy || !route.target().contains(owner));
            let acked: Vec<Dot> = sources.filter_map(intact).flat_map(|n| self.nodes[n].shadow.seen(&key)).collect();
            // A retained owner needs no copy if each former owner is replaced.
            let is_shrinking =
                route.target().iter().filter(|owner| topology.config().is_participant(**owner)).count() < route.old().len();
            dots.extend(
                route
                    .target()
                    .iter()
                    .copied()
                    .filter(|owner| is_shrinking || !route.old().contains(owner))
                    .filter_map(intact)
                    .map(|n| (n, key.clone(), acked.clone())),
            );
        }
        Some(Handover { phase, disks_lost: self.disks_lost, dots })
    }

    pub(super) fn check_handover(&mut self, handover: Handover) {
        if handover.disks_lost != self.disks_lost {
            return;
        }
        for (n, key, dots) in handover.dots {
            // A query would wake a paused peer.
            let is_running = self.nodes[n].paused_until <= self.time;
            if is_running
                && let Some(entry) = self.fetch_entry(n, &key, FetchMode::Dots)
                && let Some(dot) = dots.iter().find(|dot| !entry.has_seen(**dot))
            {
                let (phase, name) = (handover.phase.name(), &self.nodes[n].name);
                self.violations.push(Violation::new(
                    "ring",
                    format!("phase {phase} ended, but {name} lacks dot {dot} of {}", key.escape_ascii()),
                ));
            }
            self.nodes[n].shadow.on_reported(&key, dots);
            if is_running {
                self.flush(n);
            }
        }
    }
}
