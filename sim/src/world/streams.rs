//! Per-link and per-process RNG streams, so that draws in one place do not shift those in another.

use super::World;
use crate::rng::SimRng;

/// An event that occurs once per process lifetime.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stream {
    /// Startup.
    Starts,
    /// Crash or shutdown.
    Downs,
    /// Disk replacement.
    Replacements,
    /// The change of a stopped peer's level.
    OldLevel,
}

/// First RNG stream numbers for links and, below, process lifetimes.
const LINK_STREAM: u64 = 1 << 57;
const PROCESS_STREAM: u64 = 1 << 58;

impl World {
    /// The RNG for `stream` in the peer's current incarnation, which lasts until its next successful startup.
    pub(super) fn rng_for(&self, stream: Stream, n: usize) -> SimRng {
        SimRng::new(self.plan.seed, PROCESS_STREAM + ((stream as u64) << 52) + ((n as u64) << 40) + self.nodes[n].incarnation)
    }
}

/// One RNG stream per ordered pair of peers. A peer's stream to itself is used for client traffic.
#[derive(Debug)]
pub(crate) struct LinkRngs {
    peers: usize,
    streams: Vec<SimRng>,
}

impl LinkRngs {
    pub(super) fn new(seed: u64, peers: usize) -> LinkRngs {
        LinkRngs { peers, streams: (0..(peers * peers) as u64).map(|link| SimRng::new(seed, LINK_STREAM + link)).collect() }
    }

    pub(super) fn link(&mut self, from: usize, to: usize) -> &mut SimRng {
        &mut self.streams[from * self.peers + to]
    }
}
