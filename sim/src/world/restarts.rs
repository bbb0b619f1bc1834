//! Graceful restarts, and the long uptime that leads a peer to ask for one.

use super::{Event, World};
use crate::plan::schedule::OccurrenceId;
use crate::rng::SimRng;

/// How long a draining peer waits before it stops regardless (microseconds).
const DRAIN_TIMEOUT: u64 = henge::unstable::server::DRAIN_TIMEOUT.as_micros() as u64;
/// How often a rolling restart checks whether it can go on (microseconds).
const POLL_INTERVAL: u64 = 30_000;

impl World {
    /// Moves a peer's counters to just below their limits.
    pub(super) fn age(&mut self, n: usize, name: OccurrenceId, mut rng: SimRng) {
        let node = &mut self.nodes[n];
        let Some(peer) = &mut node.peer else { return };
        let left = rng.below(6) as u32;
        peer.fast_forward(left);
        node.restart_delay = Some(rng.log_uniform(1_000, 1_000_000));
        self.record(name, |world| format!("{} has {left} dots left in each partition", world.nodes[n].name));
    }

    pub(super) fn continue_restart(&mut self, n: usize, step: fn(&mut World, usize)) {
        self.after(POLL_INTERVAL, Event::Resume { client: n, step });
    }

    /// Sends no further clients to the next peer of a rolling restart.
    pub(super) fn withdraw(&mut self, n: usize) {
        self.restarting = None;
        if self.faults_active && self.can_spare(n) {
            self.restarting = Some(n);
            self.continue_restart(n, World::restart_when_idle);
        } else if self.faults_active {
            self.continue_restart((n + 1) % self.nodes.len(), World::withdraw);
        }
    }

    /// Whether a peer is a member without which every partition has a majority.
    fn can_spare(&self, n: usize) -> bool {
        self.nodes[n].is_member && self.has_spare_owners() && self.is_fully_connected()
    }

    fn has_spare_owners(&self) -> bool {
        let mut routes = self.ring.epochs.since(self.oldest_epoch()).flat_map(|topology| topology.routes());
        routes.all(|route| route.old().len() >= 3 && route.target().len() >= 3)
    }

    /// Whether a peer is away for a restart, during which the operator has shrunk the ring until a majority needs every owner.
    pub(super) fn restart_takes_majority(&self) -> bool {
        self.restarting.is_some() && !self.is_fully_connected() && !self.has_spare_owners()
    }

    fn restart_when_idle(&mut self, n: usize) {
        let has_clients = self.has_calls_at(n) || self.has_tasks_at(n) || self.has_clients_at(n);
        if !self.faults_active || !self.can_spare(n) {
            self.withdraw(n);
        } else if has_clients && self.plan.is_fault_free() {
            self.continue_restart(n, World::restart_when_idle);
        } else {
            self.stats.count_fault("rolling restart");
            self.trace.event(self.time, format_args!("restart {n}"), || format!("{} begins to restart", self.nodes[n].name));
            self.drain(n);
            self.await_restarted(n);
        }
    }

    pub(super) fn is_draining(&self, n: usize) -> bool {
        self.nodes[n].is_draining && self.nodes[n].peer.is_some()
    }

    fn await_restarted(&mut self, n: usize) {
        self.sites.restarted_at.insert(self.plan.zone_of(n), self.time);
        if self.is_draining(n) || !self.is_fully_connected() {
            self.continue_restart(n, World::await_restarted);
        } else {
            self.withdraw((n + 1) % self.nodes.len());
        }
    }

    /// Starts a graceful stop. [`World::flush`] completes it when the peer is ready.
    pub(crate) fn drain(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let Some(peer) = &mut node.peer else { return };
        peer.begin_drain();
        node.is_draining = true;
        let incarnation = node.incarnation;
        self.after(DRAIN_TIMEOUT, Event::Stop { node: n, incarnation });
        self.step(n, henge::unstable::peer::Event::Wake);
    }

    /// Has a peer finish its log and go down.
    pub(super) fn stop(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        if let Some(peer) = node.peer.as_mut()
            && !node.stopping
        {
            node.stopping = true;
            peer.stop();
            self.trace.event(self.time, format_args!("stop {n}"), || format!("{} stops gracefully", node.name));
            self.flush(n);
        }
    }
}
