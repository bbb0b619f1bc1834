//! Messages for sealing the clock gaps left by finished generations.

use super::OperationId;
use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};
use serde::{Deserialize, Serialize};

/// Asks a member to fence an actor: to reject, from now on, anything sent by its generations before `below`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FenceAsk {
    /// The requester's operation.
    pub operation: OperationId,
    /// Actor to fence.
    pub actor: Actor,
    /// The member the actor belongs or belonged to; 0 for a retired actor whose member is unknown.
    pub member: MemberId,
    /// The first generation that is not fenced.
    pub below: Generation,
}

/// Asks whether a member owns an actor or knows its owner. Sent to every member when an actor appears in partition clocks but no
/// member advertises it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActorAsk {
    /// The possibly orphaned actor.
    pub actor: Actor,
}

/// States that the sender neither owns the actor nor knows a member that writes as it. Otherwise no response is sent.
///
/// A denial never expires. The requester has seen the actor's writes, so the actor predates the denial, and a member never returns
/// to an earlier actor.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ActorDenial {
    /// The actor.
    pub actor: Actor,
}

/// Confirms that a fence is durable. A member that cannot set the fence does not respond.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FencePromise {
    /// The requester's operation.
    pub operation: OperationId,
    /// The fenced actor.
    pub actor: Actor,
    /// The first generation that is not fenced.
    pub below: Generation,
    /// Partitions for which the sender holds a hint with a live dot from a fenced generation, sorted.
    pub hinted: Vec<u16>,
}
