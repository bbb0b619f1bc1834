//! SWIM gossip messages: probes, member records and broadcasts.

use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};

/// A member's description of itself. Only that member writes it; others relay it unchanged.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MemberRecord {
    /// The member.
    pub member: MemberId,
    /// The actor under which its store writes.
    pub actor: Actor,
    /// The member's retired actors, which never write again. Sorted; at most `limits::ENDED_ACTORS_MAX`.
    pub retired_actors: Vec<RetiredActor>,
    /// The member's generation.
    pub generation: Generation,
    /// Random value drawn at startup. Distinguishes cloned peers that have the same generation.
    pub nonce: u64,
    /// SWIM incarnation within this generation. Incremented to refute a suspicion and whenever the record changes.
    pub incarnation: u32,
    /// Human-readable name.
    pub name: String,
    /// Advertised address, as `host:port`.
    pub address: String,
    /// Number of owned partitions with unrepaired data loss.
    pub incomplete: u32,
}

/// A retired actor, which never writes again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RetiredActor {
    /// The actor.
    pub actor: Actor,
    /// The last generation that used it.
    pub last: Generation,
}

/// Orders gossip about a member by recency. A member's rank only increases.
///
/// The actor count is compared first: a peer that lost its disk takes a new actor, and if its wall clock is behind, its generation
/// may be lower than the old actor's last one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Rank {
    /// Number of the member's retired actors.
    pub actors: u16,
    /// The member's generation.
    pub generation: Generation,
    /// The member's incarnation within the generation.
    pub incarnation: u32,
}

impl Default for Rank {
    /// Lower than the rank of any real record.
    fn default() -> Rank {
        Rank { actors: 0, generation: Generation(0), incarnation: 0 }
    }
}

impl MemberRecord {
    /// The record's recency.
    pub fn rank(&self) -> Rank {
        // The list is bounded far below `u16::MAX`.
        Rank {
            actors: self.retired_actors.len().min(usize::from(u16::MAX)) as u16,
            generation: self.generation,
            incarnation: self.incarnation,
        }
    }

    /// Whether this record replaces `other`. Only cloned peers produce different records of equal rank; every peer breaks that tie
    /// the same way.
    pub fn supersedes(&self, other: &MemberRecord) -> bool {
        (self.rank(), self) > (other.rank(), other)
    }

    /// The last generation of `actor`, if it is retired.
    pub fn retired_at(&self, actor: Actor) -> Option<Generation> {
        self.retired_actors.iter().find(|ended| ended.actor == actor).map(|ended| ended.last)
    }
}

/// A gossip broadcast.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberUpdate {
    /// A member's own record, which doubles as SWIM's alive message.
    Record(Box<MemberRecord>),
    /// A probe of the member has failed.
    Suspect {
        /// The member.
        member: MemberId,
        /// The member's rank when it was suspected. Any higher rank refutes the suspicion.
        rank: Rank,
        /// The member that sent the failed probe.
        from: MemberId,
    },
    /// A suspicion was not refuted in time.
    Dead {
        /// The member.
        member: MemberId,
        /// The member's rank when it was declared dead.
        rank: Rank,
    },
}

impl MemberUpdate {
    /// Upper bound on the encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            MemberUpdate::Record(record) => 64 + record.name.len() + record.address.len() + 16 * record.retired_actors.len(),
            MemberUpdate::Suspect { .. } => 54,
            MemberUpdate::Dead { .. } => 36,
        }
    }

    /// The member this broadcast is about.
    pub fn member(&self) -> MemberId {
        match self {
            MemberUpdate::Record(record) => record.member,
            MemberUpdate::Suspect { member, .. } | MemberUpdate::Dead { member, .. } => *member,
        }
    }
}

/// Summary of one member's state in a peer's view.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberSummary {
    /// The member.
    pub member: MemberId,
    /// Rank of its record; `Rank::default()` if there is none.
    pub record: Rank,
    /// The highest rank at which it was declared dead, if any.
    pub dead: Option<Rank>,
}

/// A probe or its ack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Probe {
    /// Probe ID: the prober's generation in the upper 32 bits, a counter in the lower.
    pub number: u64,
    /// The sender's wall clock, in Unix milliseconds.
    pub wall_ms: u64,
    /// Digest of the sender's membership view. Equal views have equal digests.
    pub digest: u64,
    /// Piggybacked broadcasts.
    pub news: Vec<MemberUpdate>,
}

/// A gossip message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Gossip {
    /// Direct probe (SWIM's ping).
    Probe(Probe),
    /// Acks a direct probe, or relays the target's ack of an indirect one.
    ProbeAck(Probe),
    /// Requests an indirect probe after a direct one went unanswered (SWIM's ping-req).
    ProbeFor {
        /// The sender's probe ID.
        number: u64,
        /// Member to probe.
        target: MemberId,
        /// Piggybacked broadcasts.
        news: Vec<MemberUpdate>,
    },
    /// The indirect probe also went unanswered (Lifeguard's nack).
    ProbeMissed {
        /// The requester's probe ID.
        number: u64,
    },
    /// Broadcasts sent without waiting for a probe.
    Tell {
        /// The broadcasts.
        news: Vec<MemberUpdate>,
    },
    /// A summary of the sender's whole view, sent when views differ.
    Compare {
        /// One entry per member known to the sender.
        standings: Vec<MemberSummary>,
    },
    /// Sends state that is newer at the sender and requests records that are newer at the recipient.
    CatchUp {
        /// Updates the recipient lacks.
        news: Vec<MemberUpdate>,
        /// Members whose records the sender lacks.
        wanted: Vec<MemberId>,
    },
}
