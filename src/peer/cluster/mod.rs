//! This peer's view of the cluster: members, partition ownership, links, liveness and latency.

pub(super) mod handshake;
pub(super) mod latency;
mod liveness;
pub(super) mod membership;
pub(super) mod ownership;
#[cfg(test)]
mod tests;

use super::PeerConfig;
use crate::ring::{MemberId, Placement};
use crate::storage::Store;
use crate::vclock::{Actor, Generation};
use handshake::KnownGeneration;
use liveness::Liveness;
use ownership::Owners;
use std::collections::BTreeMap;

/// The actor and generation at the remote end of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Link {
    pub actor: Actor,
    pub start: Generation,
}

/// Membership, ownership and reachability, as known to this peer.
#[derive(Debug)]
pub(super) struct Cluster {
    config: PeerConfig,
    me: MemberId,
    /// The owners of each partition, in order of preference.
    owners: Owners,
    placement: Option<Placement>,
    /// The links that are up.
    links: BTreeMap<MemberId, Link>,
    /// The newest generation of each member seen on a link.
    generations: BTreeMap<MemberId, KnownGeneration>,
    gossip: Liveness,
}

impl Cluster {
    pub fn new(store: &Store, config: PeerConfig, seed: u64) -> Cluster {
        let placement = match store.membership() {
            [] => None,
            changes => Some(Placement::from_changes(changes).expect("the membership was validated before it was stored")),
        };
        let gossip = Liveness::new(store, &config, seed);
        let me = store.member();
        Cluster {
            config,
            me,
            owners: placement.as_ref().map(|placement| Owners::new(placement, me)).unwrap_or_default(),
            placement,
            links: BTreeMap::new(),
            generations: BTreeMap::new(),
            gossip,
        }
    }

    pub fn config(&self) -> &PeerConfig {
        &self.config
    }

    #[inline]
    pub fn me(&self) -> MemberId {
        self.me
    }

    /// `None` until the cluster is formed.
    #[inline]
    pub fn placement(&self) -> Option<&Placement> {
        self.placement.as_ref()
    }

    /// The links that are up.
    #[inline]
    pub fn links(&self) -> &BTreeMap<MemberId, Link> {
        &self.links
    }

    pub fn gossip(&self) -> &Liveness {
        &self.gossip
    }

    pub fn is_live(&self, member: MemberId) -> bool {
        member == self.me || self.gossip.is_reachable(member)
    }

    /// True if all members are live, the common case, which needs no per-member lookup. A count suffices because only members have
    /// links.
    pub fn are_all_live(&self) -> bool {
        self.gossip.reachable() + 1 == self.members().len()
    }
}
