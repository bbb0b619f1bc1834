//! Per-link and per-process RNG streams, so that draws in one place do not shift those in another.

use super::World;
use crate::rng::Dice;

/// An event that occurs once per process lifetime.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stream {
    /// Startup.
    Starts,
    /// Crash or shutdown.
    Downs,
    /// Disk replacement.
    Replacements,
}

/// First RNG stream numbers for links and, below, process lifetimes.
const LINKS: u64 = 1 << 57;
const LIVES: u64 = 1 << 58;

impl World {
    /// The RNG for `stream` in the peer's current incarnation, which lasts until its next successful startup.
    pub(super) fn dice_of(&self, stream: Stream, n: usize) -> Dice {
        Dice::of(self.plan.seed, LIVES + ((stream as u64) << 52) + ((n as u64) << 40) + self.nodes[n].incarnation)
    }
}

/// One RNG stream per ordered pair of peers. A peer's stream to itself is used for client traffic.
#[derive(Debug)]
pub(crate) struct LinkDice {
    peers: usize,
    streams: Vec<Dice>,
}

impl LinkDice {
    pub(super) fn new(seed: u64, peers: usize) -> LinkDice {
        LinkDice { peers, streams: (0..(peers * peers) as u64).map(|link| Dice::of(seed, LINKS + link)).collect() }
    }

    pub(super) fn of(&mut self, from: usize, to: usize) -> &mut Dice {
        &mut self.streams[from * self.peers + to]
    }
}
