//! Handshake validation. The newest known generation of a member, from a link or from gossip, rules out older generations and a
//! second process with the same generation.

use super::Cluster;
use super::membership::QUARANTINE;
use crate::peer::NodeIdentity;
use crate::ring::MemberId;
use crate::storage::Store;
use crate::vclock::{Actor, Generation};

/// The result of validating a peer's handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HandshakeVerdict {
    /// The peer is accepted.
    Accepted,
    /// The peer is rejected: it is in another cluster, is not a member, or uses another member's address. The message names both
    /// sides.
    Refused(String),
    /// This process has dialled itself under another address. Carries a human-readable message.
    Myself(String),
    /// The peer runs from a stale or duplicate copy of its data directory and must stop. The message names both sides.
    Copy(String),
}

/// A known generation of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::peer) struct KnownGeneration {
    pub actor: Actor,
    pub generation: Generation,
    /// `None` if the link came up without a call to `Peer::accept_handshake`.
    pub(super) nonce: Option<u64>,
}

impl KnownGeneration {
    /// Returns a reason if this generation proves that `other` runs from a copied data directory. A different actor means a
    /// different store, about which it proves nothing.
    fn copy_evidence(&self, other: &NodeIdentity) -> Option<String> {
        let NodeIdentity { member, actor, generation, previous, nonce, .. } = *other;
        if actor != self.actor {
            return None;
        }

        let newest = self.generation;
        if generation < newest {
            Some(format!(
                "member {member} has generation {}, but generation {} has already been seen: this is an old or second copy of \
                 its data directory; stop it and start the peer from its newest data directory; {QUARANTINE}",
                generation.0, newest.0
            ))
        } else if generation == newest && self.nonce.is_some_and(|known| known != nonce) {
            Some(format!(
                "generation {} of member {member} has already been seen with a different nonce: this is an old or second copy of \
                 its data directory; run only the newest copy",
                generation.0
            ))
        } else if other.lacks(newest) {
            Some(format!(
                "member {member} has no record of its generation {}, which has been seen (its previous generation was {}): this \
                 is an old copy of its data directory; stop it and start the peer from its newest data directory; {QUARANTINE}",
                newest.0, previous.0
            ))
        } else {
            None
        }
    }
}

impl Cluster {
    /// See [`Peer::validate_handshake`](crate::peer::Peer::validate_handshake).
    pub fn validate_handshake(&self, store: &Store, other: &NodeIdentity) -> HandshakeVerdict {
        let me = self.identity(store);
        if (other.member, other.actor, other.generation, other.nonce) == (me.member, me.actor, me.generation, me.nonce) {
            return HandshakeVerdict::Myself(format!("{} at {} has dialled itself", me.name, me.address));
        }
        if let Err(reason) = self.check_membership(store, other) {
            return HandshakeVerdict::Refused(reason.to_string());
        }

        let record = self.gossip.record(other.member);
        let recorded =
            record.map(|record| KnownGeneration { actor: record.actor, generation: record.generation, nonce: Some(record.nonce) });
        let known = [self.generations.get(&other.member).copied(), recorded].into_iter().flatten();
        let retired = record.and_then(|record| record.retired_at(other.actor)).map(|last| {
            format!(
                "member {} uses actor {}, which was retired at generation {}: this is an old copy of its data directory; stop it \
                 and start the peer from its newest data directory",
                other.member, other.actor, last.0
            )
        });

        let copy_evidence = retired.or_else(|| known.filter_map(|known| known.copy_evidence(other)).next());
        match copy_evidence.or_else(|| Cluster::stale_copy_reason(store, other)) {
            None => HandshakeVerdict::Accepted,
            Some(reason) => {
                let remote = format!("{} at {}", other.name, other.address);
                HandshakeVerdict::Copy(format!("{remote} was rejected by {} at {}: {reason}", me.name, me.address))
            }
        }
    }

    /// See [`Peer::newest_generation`](crate::peer::Peer::newest_generation).
    pub fn newest_generation(&self, member: MemberId) -> Option<Generation> {
        let linked = self.generations.get(&member).map(|known| known.generation);
        linked.max(self.gossip.record(member).map(|record| record.generation))
    }

    /// See [`Peer::accept_handshake`](crate::peer::Peer::accept_handshake).
    pub fn accept_handshake(&mut self, other: &NodeIdentity) {
        self.generations
            .insert(other.member, KnownGeneration { actor: other.actor, generation: other.generation, nonce: Some(other.nonce) });
    }
}
