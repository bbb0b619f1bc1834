//! Cluster membership and link state.

use super::handshake::KnownGeneration;
use super::{Cluster, Link};
use crate::broken::mutant;
use crate::ring::{ClusterId, MemberId, MemberInfo, Placement};
use crate::storage::Store;
use crate::vclock::{Actor, Generation, SigningKey, SigningKeys};

/// Operator advice for when the newest data directory is lost.
pub(super) const QUARANTINE: &str = "if that is lost, run `henge serve --quarantine` once with its usual flags";

/// The identity that a peer presents in the link handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeIdentity {
    /// The member.
    pub member: MemberId,
    /// The actor under which its store writes.
    pub actor: Actor,
    /// The peer's generation.
    pub generation: Generation,
    /// The previous generation recorded in its data directory, or 0 for a new directory.
    pub previous: Generation,
    /// The recorded generations before `previous`, newest first.
    pub earlier: Vec<Generation>,
    /// Random value drawn at startup, which distinguishes two processes with the same generation.
    pub nonce: u64,
    /// The peer's cluster, if that has been formed.
    pub cluster: Option<ClusterId>,
    /// The peer's advertised address.
    pub address: String,
    /// The peer's human-readable name.
    pub name: String,
}

/// Why another peer is not a member of this peer's cluster. `me` and `other` give the name, address and id of each.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotAMember {
    #[error(
        "{other} belongs to cluster {theirs:?}, {me} to cluster {mine:?}: check the addresses, or start one of them with a \
         different data directory"
    )]
    OtherCluster { me: String, other: String, mine: ClusterId, theirs: ClusterId },
    #[error(
        "{me} belongs to no cluster yet, and {other}, of cluster {theirs:?}, expects one of its members at that address: \
         start that member from its own data directory, or with `henge serve --replace MEMBER --from ADDR` if that \
         is lost; or start this peer at another address"
    )]
    Unformed { me: String, other: String, theirs: ClusterId },
    #[error("{me} belongs to no cluster yet, and neither does {other}")]
    BothUnformed { me: String, other: String },
    #[error(
        "{other} has the member id of {me}: one of them is an old or second copy of its data directory; run only one process \
         per member"
    )]
    SameId { me: String, other: String },
    #[error("{other} is not a member of the cluster of {me}; its address belongs to {holder} (member {member:?})")]
    AddressTaken { me: String, other: String, holder: String, member: MemberId },
    #[error("{other} is not a member of the cluster of {me}")]
    Unknown { me: String, other: String },
}

impl NodeIdentity {
    /// True if `generation`, an earlier generation of this member, is missing from the data directory's history, which makes the
    /// directory a stale copy. The history is bounded, so the result is false for generations before its oldest entry.
    pub fn lacks(&self, generation: Generation) -> bool {
        let mut past = [self.previous].into_iter().chain(self.earlier.iter().copied());
        let oldest = self.earlier.last().map_or(self.previous, |last| *last);
        oldest < generation && generation < self.generation && past.all(|known| known != generation)
    }
}

impl Cluster {
    /// See [`Peer::identity`](crate::peer::Peer::identity).
    pub fn identity(&self, store: &Store) -> NodeIdentity {
        let mut past = store.past_generations();
        NodeIdentity {
            member: self.me,
            actor: store.actor(),
            generation: store.generation(),
            previous: past.next().unwrap_or(Generation(0)),
            earlier: past.collect(),
            nonce: self.gossip.nonce(),
            cluster: self.placement().map(Placement::cluster),
            address: self.config.address.clone(),
            name: self.config.name.clone(),
        }
    }

    /// Checks that another peer is a member of the same cluster.
    pub(super) fn check_membership(&self, store: &Store, other: &NodeIdentity) -> Result<(), NotAMember> {
        let me = self.identity(store);
        let describe = |peer: &NodeIdentity| format!("{} at {} (member {:?})", peer.name, peer.address, peer.member);
        match (me.cluster, other.cluster) {
            (Some(mine), Some(theirs)) if mine != theirs => {
                return Err(NotAMember::OtherCluster { me: describe(&me), other: describe(other), mine, theirs });
            }
            (None, Some(theirs)) => {
                return Err(NotAMember::Unformed { me: describe(&me), other: describe(other), theirs });
            }
            (None, None) => {
                return Err(NotAMember::BothUnformed { me: describe(&me), other: describe(other) });
            }
            _ => {}
        }

        if other.member == me.member {
            return Err(NotAMember::SameId { me: describe(&me), other: describe(other) });
        }

        if !self.members().iter().any(|known| known.member == other.member) {
            let holder = self.members().iter().find(|known| self.address_of(known.member) == Some(&other.address));
            return Err(match holder {
                Some(holder) => NotAMember::AddressTaken {
                    me: describe(&me),
                    other: describe(other),
                    holder: holder.name.clone(),
                    member: holder.member,
                },
                None => NotAMember::Unknown { me: describe(&me), other: describe(other) },
            });
        }
        Ok(())
    }

    /// See [`Peer::stale_copy_reason`](crate::peer::Peer::stale_copy_reason).
    pub fn stale_copy_reason(store: &Store, other: &NodeIdentity) -> Option<String> {
        // A fence's bound is either a real generation of the actor or the marker for an ended actor.
        let fenced = store.fence(other.actor).filter(|below| *below > other.generation || other.lacks(*below));
        if let Some(below) = fenced {
            let evidence =
                if below == Generation(u32::MAX) { "its actor has been retired" } else { "newer generations have been seen" };
            return Some(format!(
                "{} at {} was last started as generation {}, and {evidence}: this is an old copy of its data directory; stop it \
                 and start the peer from its newest data directory; {QUARANTINE}",
                other.name, other.address, other.previous.0
            ));
        }

        let seen = store.newest_generation_of(other.actor)?;
        (seen > other.generation || other.lacks(seen)).then(|| {
            format!(
                "{} at {} has no record of its generation {}, whose writes have been seen (its previous generation was {}): this \
                 is an old copy of its data directory; stop it and start the peer from its newest data directory; {QUARANTINE}",
                other.name, other.address, seen.0, other.previous.0
            )
        })
    }

    /// See [`Peer::members`](crate::peer::Peer::members).
    pub fn members(&self) -> &[MemberInfo] {
        &self.members
    }

    /// True for a participant of the configuration in force.
    pub fn is_member(&self, member: MemberId) -> bool {
        self.members.binary_search_by_key(&member, |known| known.member).is_ok()
    }

    pub fn set_protocol(&mut self, member: MemberId, protocol: u16) {
        self.protocols.insert(member, protocol);
    }

    /// The protocol version of a member's latest link, or `None` if it has had none since this peer started.
    pub fn last_protocol(&self, member: MemberId) -> Option<u16> {
        self.protocols.get(&member).copied()
    }

    /// See [`RingConfig::keeps_wholes`](crate::membership::RingConfig::keeps_wholes).
    #[inline]
    pub fn keeps_wholes(&self) -> bool {
        self.topology().is_some_and(|topology| topology.config().keeps_wholes())
    }

    /// The protocol version of this peer, or of a member's link.
    pub fn protocol_of(&self, member: MemberId) -> Option<u16> {
        if member == self.me {
            return Some(crate::membership::PROTOCOL);
        }
        self.last_protocol(member).filter(|_| self.has_link(member))
    }

    #[inline]
    pub fn has_link(&self, member: MemberId) -> bool {
        self.links.contains_key(&member)
    }

    /// False if the member is linked with a newer generation, or is no longer a member.
    pub fn is_current(&self, from: MemberId, generation: Generation) -> bool {
        mutant!(EvictedHeard, return self.links.get(&from).is_none_or(|known| generation >= known.generation));
        match self.links.get(&from) {
            Some(link) => generation >= link.generation,
            None => self.topology.is_none() || self.is_member(from),
        }
    }

    /// True if this generation of a member is linked. Vote recovery relies on ignoring a store that has been replaced.
    pub fn is_linked(&self, member: MemberId, generation: Generation) -> bool {
        self.links.get(&member).is_some_and(|link| link.generation == generation)
    }

    pub fn name_of(&self, member: MemberId) -> String {
        let known = self.topology().and_then(|topology| topology.config().all_members().find(|known| known.member == member));
        let address = self.address_of(member).or(known.map(|known| known.address.as_str())).unwrap_or_default();
        known.map_or_else(|| format!("member {member:?}"), |known| format!("{} at {address}", known.name))
    }

    pub fn signing_keys(&self) -> SigningKeys {
        let secret = self.placement().map(|placement| *placement.secret()).unwrap_or_default();
        SigningKeys { newest: SigningKey { number: 0, secret }, previous: None }
    }

    /// True if a link or a gossip record shows that a member currently writes as this actor.
    pub fn is_active_actor(&self, actor: Actor) -> bool {
        let in_record = |member: MemberId| self.gossip.record(member).is_some_and(|record| record.actor == actor);
        self.links.values().any(|link| link.actor == actor) || self.members().iter().any(|known| in_record(known.member))
    }

    pub fn add_link(&mut self, member: MemberId, link: Link) {
        let known = KnownGeneration { actor: link.actor, generation: link.generation, nonce: None };
        if self.generations.get(&member).is_none_or(|newest| (newest.actor, newest.generation) != (known.actor, known.generation)) {
            self.generations.insert(member, known);
        }
        self.links.insert(member, link);
    }

    /// Returns false if the member had no link.
    pub fn remove_link(&mut self, member: MemberId) -> bool {
        self.links.remove(&member).is_some()
    }
}
