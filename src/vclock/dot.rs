//! Dots: unique identifiers of writes.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::fmt;

/// The random 64-bit id under which a member's store currently writes.
///
/// Unlike the member id, it can change: a corrupt store takes a new actor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Actor(pub u64);

/// Identifies one write of one leaf.
///
/// `counter` is `generation << 32 | n`, where `n` counts from 1 per generation and partition. A dot is therefore never reused
/// within its partition, even if the disk loses writes. Dot reuse caused data loss in Riak from 2013 to 2017 (riak_kv#679).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The actor that issued the dot.
    pub actor: Actor,
    /// The generation in the upper 32 bits, and the sequence number within it in the lower 32.
    pub counter: u64,
}

/// A store's generation number. It increases at every startup and is durable before any write uses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Generation(pub u32);

impl Generation {
    /// The counter just below this generation's first dot.
    pub fn base(self) -> u64 {
        u64::from(self.0) << 32
    }
}

/// A list of dots that does not allocate in the usual case of one.
pub type Dots = SmallVec<Dot, 1>;

impl Dot {
    /// Sorts before every other dot.
    pub(crate) const LOWEST: Dot = Dot { actor: Actor(0), counter: 0 };

    /// The generation in which this dot was issued.
    pub fn generation(self) -> Generation {
        Generation((self.counter >> 32) as u32)
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}.{}", self.actor, self.counter >> 32, self.counter & 0xffff_ffff)
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
