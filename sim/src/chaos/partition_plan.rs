//! Network partition shapes, and the operations that each side applies to each key.

use super::proxy::Link;
use super::recorder::WriteOp;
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
    pub fn severs(self, link: Link) -> bool {
        let (from, to) = (Side::of_peer(link.from), Side::of_peer(link.to));
        match self {
            Cut::Halves => from != to,
            Cut::OneWay => from == Side::Left && to == Side::Right,
            Cut::Partial => matches!((link.from.min(link.to), link.from.max(link.to)), (0, 2) | (1, 3)),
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
    pub fn of_peer(peer: usize) -> Side {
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
pub enum KeyPlan {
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
    RecreatedAndReplaced,
    /// Each side sets its own document path and a shared one.
    BothPatch,
    /// Both sides overwrite it without a context.
    BothBlind,
    /// Both sides create it.
    BothCreate,
    /// One side deletes it without a context, which requires reachable owners.
    RemovedBlind,
}

const KEY_PLANS: [KeyPlan; 12] = [
    KeyPlan::Untouched,
    KeyPlan::Replaced,
    KeyPlan::BothReplace,
    KeyPlan::TwiceAndOnce,
    KeyPlan::Removed,
    KeyPlan::BothRemove,
    KeyPlan::RemovedAndReplaced,
    KeyPlan::RecreatedAndReplaced,
    KeyPlan::BothPatch,
    KeyPlan::BothBlind,
    KeyPlan::BothCreate,
    KeyPlan::RemovedBlind,
];

/// An operation, and whether it carries the context from that side's last response.
pub type Step = (WriteOp, bool);

impl KeyPlan {
    /// The operations assigned to `key`.
    pub fn for_key(key: KeyId) -> KeyPlan {
        KEY_PLANS[usize::from(key.0) % KEY_PLANS.len()]
    }

    /// The write that creates the key before the cut, if any.
    pub fn initial_write(self) -> Option<WriteOp> {
        match self {
            KeyPlan::BothCreate => None,
            KeyPlan::BothPatch => Some(WriteOp::PutDocument(&["one", "other", "shared"])),
            _ => Some(WriteOp::Put),
        }
    }

    fn steps(self) -> [&'static [Step]; 2] {
        const PUT: Step = (WriteOp::Put, true);
        const REMOVE: Step = (WriteOp::Remove, true);
        const SHARED: Step = (WriteOp::Set("shared"), true);
        match self {
            KeyPlan::Untouched => [&[], &[]],
            KeyPlan::Replaced => [&[PUT], &[]],
            KeyPlan::BothReplace => [&[PUT], &[PUT]],
            KeyPlan::TwiceAndOnce => [&[PUT, PUT], &[PUT]],
            KeyPlan::Removed => [&[REMOVE], &[]],
            KeyPlan::BothRemove => [&[REMOVE], &[REMOVE]],
            KeyPlan::RemovedAndReplaced => [&[REMOVE], &[PUT]],
            KeyPlan::RecreatedAndReplaced => [&[REMOVE, PUT], &[PUT]],
            KeyPlan::BothPatch => [&[(WriteOp::Set("one"), true), SHARED], &[(WriteOp::Set("other"), true), SHARED]],
            KeyPlan::BothBlind | KeyPlan::BothCreate => [&[(WriteOp::Put, false)], &[(WriteOp::Put, false)]],
            KeyPlan::RemovedBlind => [&[(WriteOp::Remove, false)], &[]],
        }
    }

    /// The steps that `side` applies to `key`.
    pub fn steps_for(key: KeyId, side: Side) -> &'static [Step] {
        let [one, other] = KeyPlan::for_key(key).steps();
        let is_swapped = (usize::from(key.0) / KEY_PLANS.len()) % 2 == 1;
        if (side == Side::Left) != is_swapped { one } else { other }
    }

    /// True if the sides conflict whatever traffic passes: neither side's contexts include the other's writes.
    pub fn is_conflict(self) -> bool {
        matches!(self, KeyPlan::BothReplace | KeyPlan::TwiceAndOnce | KeyPlan::RecreatedAndReplaced | KeyPlan::BothPatch)
    }

    /// True if the key ends up deleted.
    pub fn ends_deleted(self) -> bool {
        matches!(self, KeyPlan::Removed | KeyPlan::BothRemove)
    }
}
