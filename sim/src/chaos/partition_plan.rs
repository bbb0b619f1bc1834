//! Network partition shapes, and the operations that each side applies to each key.

use super::proxy::Way;
use super::recorder::Deed;
use crate::history::KeyId;

/// The shape of a network partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cut {
    /// Two peers are cut off from the other three in both directions.
    Halves,
    /// Only traffic from the two peers to the other three is blocked.
    OneWay,
    /// Two pairs, each with one peer from either side, are cut in both directions.
    Partial,
}

impl Cut {
    /// All shapes, by name.
    pub const ALL: [(&str, Cut); 3] = [("halves", Cut::Halves), ("one-way", Cut::OneWay), ("partial", Cut::Partial)];

    /// True if this directed link is cut.
    pub fn severs(self, way: Way) -> bool {
        let (from, to) = (Side::of(way.from), Side::of(way.to));
        match self {
            Cut::Halves => from != to,
            Cut::OneWay => from == Side::Left && to == Side::Right,
            Cut::Partial => matches!((way.from.min(way.to), way.from.max(way.to)), (0, 2) | (1, 3)),
        }
    }
}

/// A side of the network partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    /// The first two peers.
    Left,
    /// The other three.
    Right,
}

/// Cluster size.
pub const PEERS: usize = 5;
const LEFT_PEERS: usize = 2;

impl Side {
    /// The side that a peer is on.
    pub fn of(peer: usize) -> Side {
        if peer < LEFT_PEERS { Side::Left } else { Side::Right }
    }

    /// The peer on this side whose client handles `key`.
    pub fn peer(self, key: KeyId) -> usize {
        match self {
            Side::Left => usize::from(key.0) % LEFT_PEERS,
            Side::Right => LEFT_PEERS + usize::from(key.0) % (PEERS - LEFT_PEERS),
        }
    }
}

/// The operations on a key during the network partition. The sides swap roles for half of the keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// No writes.
    Untouched,
    /// One side overwrites the key.
    Replaced,
    /// Both sides overwrite it.
    BothReplace,
    /// One side overwrites it twice, the other once.
    TwiceAndOnce,
    /// One side deletes it.
    Removed,
    /// Both sides delete it.
    BothRemove,
    /// One side deletes it and the other overwrites it.
    RemovedAndReplaced,
    /// One side deletes and recreates it and the other overwrites it.
    AnewAndReplaced,
    /// Each side sets its own document path and a shared one.
    BothPatch,
    /// Both sides overwrite it without a context.
    BothBlind,
    /// Both sides create it.
    BothMake,
    /// One side deletes it without a context, which requires reachable owners.
    RemovedBlind,
}

const FATES: [Fate; 12] = [
    Fate::Untouched,
    Fate::Replaced,
    Fate::BothReplace,
    Fate::TwiceAndOnce,
    Fate::Removed,
    Fate::BothRemove,
    Fate::RemovedAndReplaced,
    Fate::AnewAndReplaced,
    Fate::BothPatch,
    Fate::BothBlind,
    Fate::BothMake,
    Fate::RemovedBlind,
];

/// An operation, and whether it carries the context from that side's last response.
pub type Step = (Deed, bool);

impl Fate {
    /// The operations assigned to `key`.
    pub fn of(key: KeyId) -> Fate {
        FATES[usize::from(key.0) % FATES.len()]
    }

    /// The write that creates the key before the cut, if any.
    pub fn making(self) -> Option<Deed> {
        match self {
            Fate::BothMake => None,
            Fate::BothPatch => Some(Deed::PutAt(&["one", "other", "shared"])),
            _ => Some(Deed::Put),
        }
    }

    fn steps(self) -> [&'static [Step]; 2] {
        const PUT: Step = (Deed::Put, true);
        const REMOVE: Step = (Deed::Remove, true);
        const SHARED: Step = (Deed::Set("shared"), true);
        match self {
            Fate::Untouched => [&[], &[]],
            Fate::Replaced => [&[PUT], &[]],
            Fate::BothReplace => [&[PUT], &[PUT]],
            Fate::TwiceAndOnce => [&[PUT, PUT], &[PUT]],
            Fate::Removed => [&[REMOVE], &[]],
            Fate::BothRemove => [&[REMOVE], &[REMOVE]],
            Fate::RemovedAndReplaced => [&[REMOVE], &[PUT]],
            Fate::AnewAndReplaced => [&[REMOVE, PUT], &[PUT]],
            Fate::BothPatch => [&[(Deed::Set("one"), true), SHARED], &[(Deed::Set("other"), true), SHARED]],
            Fate::BothBlind | Fate::BothMake => [&[(Deed::Put, false)], &[(Deed::Put, false)]],
            Fate::RemovedBlind => [&[(Deed::Remove, false)], &[]],
        }
    }

    /// The steps that `side` applies to `key`.
    pub fn steps_of(key: KeyId, side: Side) -> &'static [Step] {
        let [one, other] = Fate::of(key).steps();
        let is_exchanged = (usize::from(key.0) / FATES.len()) % 2 == 1;
        if (side == Side::Left) != is_exchanged { one } else { other }
    }

    /// True if the sides conflict whatever traffic passes: neither side's contexts include the other's writes.
    pub fn is_conflict(self) -> bool {
        matches!(self, Fate::BothReplace | Fate::TwiceAndOnce | Fate::AnewAndReplaced | Fate::BothPatch)
    }

    /// True if the key ends up deleted.
    pub fn is_end(self) -> bool {
        matches!(self, Fate::Removed | Fate::BothRemove)
    }
}
