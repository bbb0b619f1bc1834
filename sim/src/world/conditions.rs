//! Skewed clocks, and the rolling upgrade of peers that offer only the oldest protocol.

use super::{Event, World};
use crate::plan::schedule::Kind;
use henge::unstable::membership::{Command, PROTOCOL, PROTOCOL_MIN};

/// The time between attempts to upgrade the cluster (microseconds).
const UPGRADE_INTERVAL: u64 = 1_000_000;

impl World {
    /// Skews the clocks, and schedules the restarts, slowdowns and upgrades.
    pub(super) fn start_conditions(&mut self) {
        self.skew_clocks(self.plan.skew_ms_max);
        if self.plan.has_rolling_restarts {
            self.continue_restart(0, World::withdraw);
        }

        if self.plan.has_slowdowns {
            self.start_slowdowns();
        }

        if self.plan.old_level.is_some() {
            let delay = self.schedule.rng(Kind::OldLevel).below(self.plan.fault_phase * 2 / 3);
            self.after(delay, Event::Resume { client: 0, step: World::lower_level_when_possible });
        }

        for old in self.plan.old_peers.clone() {
            if let Some(delay) = old.upgrade_after {
                self.after(delay, Event::Resume { client: old.node, step: World::upgrade });
            }
        }
    }

    /// The protocol that two peers agree on.
    pub(super) fn negotiate(&self, a: usize, b: usize) -> u16 {
        // A process keeps its release while it drains.
        let is_old_process = |n: &usize| self.nodes[*n].old_incarnation == Some(self.nodes[*n].incarnation);
        let has_old_end = self.plan.old_peers.iter().any(|old| [a, b].contains(&old.node)) || [a, b].iter().any(is_old_process);
        if has_old_end { PROTOCOL_MIN } else { PROTOCOL }
    }

    fn upgrade(&mut self, n: usize) {
        self.plan.old_peers.retain(|old| old.node != n);
        self.nodes[n].old_incarnation = Some(self.nodes[n].incarnation);
        self.stats.count_fault("upgrade");
        self.trace.event(self.time, format_args!("upgrade {n}"), || format!("{} is upgraded", self.nodes[n].name));
        self.after(0, Event::Drain { node: n, incarnation: self.nodes[n].incarnation });
        if self.plan.old_peers.is_empty() {
            self.after(UPGRADE_INTERVAL, Event::Resume { client: n, step: World::require_protocol });
        }
    }

    /// Repeats `henge cluster upgrade` until it has succeeded, or the faults end.
    fn require_protocol(&mut self, n: usize) {
        if self.faults_active {
            self.propose(n, Command::Upgrade(PROTOCOL));
            self.after(UPGRADE_INTERVAL, Event::Resume { client: n, step: World::require_protocol });
        }
    }

    /// Offsets each machine's wall clock by up to this much in either direction.
    fn skew_clocks(&mut self, skew_ms_max: u64) {
        for n in (0..self.nodes.len()).filter(|_| skew_ms_max > 0) {
            if let Some(mut injection) = self.schedule.next_injection(Kind::Clock) {
                let offset_ms = injection.rng.below(2 * skew_ms_max) as i64 - skew_ms_max as i64;
                self.record(injection.name, |world| format!("{}'s wall clock is off by {offset_ms} ms", world.nodes[n].name));
                self.set_clock_offset(n, offset_ms);
            }
        }
    }

    /// Sets a machine's wall clock ahead of the true time.
    pub(crate) fn set_clock_offset(&mut self, n: usize, offset_ms: i64) {
        self.clocks_jumped = true;
        self.latest_wall();
        self.nodes[n].clock.set_wall_offset(self.time, offset_ms);
    }
}
