//! Graceful restarts, and the long uptime that leads a peer to ask for one.

use super::{Event, World};
use crate::plan::schedule::OccurrenceId;
use crate::rng::SimRng;

/// How long a draining peer waits before it stops regardless, as in the server (microseconds).
const DRAIN_TIMEOUT: u64 = 2_000_000;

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

    /// Starts a graceful stop. [`World::flush`] completes it when the peer is ready.
    pub(crate) fn drain(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let Some(peer) = &mut node.peer else { return };
        peer.begin_drain();
        node.is_draining = true;
        let incarnation = node.incarnation;
        self.after(DRAIN_TIMEOUT, Event::Stop { node: n, incarnation });
        self.step(n, henge::unstable::Event::Wake);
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
