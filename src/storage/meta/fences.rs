//! Fences, which reject messages from an actor's ended generations.

use crate::message::Lsn;
use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};
use std::collections::BTreeMap;

/// A durable commitment to reject messages from an actor's ended generations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fence {
    /// The member that the actor belongs or belonged to; 0 if unknown.
    pub member: MemberId,
    /// The lowest generation still accepted.
    pub below: Generation,
    /// LSN of the fence record; 0 if restored by replay.
    position: Lsn,
}

/// The current fence of each actor.
#[derive(Debug, Default)]
pub(in crate::storage) struct Fences {
    by_actor: BTreeMap<Actor, Fence>,
}

impl Fences {
    /// The lowest generation of `actor` whose messages are accepted; `None` if it is not fenced.
    #[inline]
    pub fn lowest_accepted(&self, actor: Actor) -> Option<Generation> {
        self.by_actor.get(&actor).map(|fence| fence.below)
    }

    /// The LSN of the actor's fence, if that is already at `below` or higher.
    pub fn raised_at(&self, actor: Actor, below: Generation) -> Option<Lsn> {
        self.by_actor.get(&actor).filter(|fence| fence.below >= below).map(|fence| fence.position)
    }

    /// Returns `member` or, if that is 0 (unknown), the member recorded for the actor.
    pub fn resolve_member(&self, actor: Actor, member: MemberId) -> MemberId {
        self.by_actor.get(&actor).filter(|_| member == MemberId(0)).map_or(member, |fence| fence.member)
    }

    /// Replaces the actor's fence with the one logged at `position`.
    pub fn insert(&mut self, actor: Actor, member: MemberId, below: Generation, position: Lsn) {
        self.by_actor.insert(actor, Fence { member, below, position });
    }

    /// All fences, ordered by actor.
    pub fn iter(&self) -> impl Iterator<Item = (&Actor, &Fence)> {
        self.by_actor.iter()
    }
}
