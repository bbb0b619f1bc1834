//! Cluster membership and link state.

use super::handshake::KnownGeneration;
use crate::message::Position;
use crate::peer::{Link, Now, Output, Peer};
use crate::ring::{Change, ClusterId, Founder, MemberId, PartitionId, Placement};
use crate::vclock::{Actor, Start};

/// Operator advice for when the newest data directory is lost.
pub(super) const QUARANTINE: &str = "if that is lost, run `henge serve --quarantine` once with its usual flags";

/// The identity that a peer presents in the link handshake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Introduction {
    /// The member.
    pub member: MemberId,
    /// The actor under which its store writes.
    pub actor: Actor,
    /// Its generation.
    pub start: Start,
    /// The previous generation recorded in its data directory, or 0 for a new directory.
    pub previous: Start,
    /// The recorded generations before `previous`, newest first.
    pub earlier: Vec<Start>,
    /// Random value drawn at startup, which distinguishes two processes with the same generation.
    pub nonce: u64,
    /// Its cluster, if it has been formed.
    pub cluster: Option<ClusterId>,
    /// Its advertised address.
    pub address: String,
    /// Its human-readable name.
    pub name: String,
}

impl Introduction {
    /// True if `start`, an earlier generation of this member, is missing from the data directory's history, which makes the
    /// directory a stale copy. The history is bounded, so the result is false for generations before its oldest entry.
    pub fn lacks(&self, start: Start) -> bool {
        let mut past = [self.previous].into_iter().chain(self.earlier.iter().copied());
        let oldest = self.earlier.last().map_or(self.previous, |last| *last);
        oldest < start && start < self.start && past.all(|known| known != start)
    }
}

impl Peer {
    /// This peer's handshake identity.
    pub fn introduction(&self) -> Introduction {
        let mut past = self.replica.store().past_starts();
        Introduction {
            member: self.me,
            actor: self.replica.store().actor(),
            start: self.replica.store().start(),
            previous: past.next().unwrap_or(Start(0)),
            earlier: past.collect(),
            nonce: self.gossip.nonce(),
            cluster: self.placement.as_ref().map(Placement::cluster),
            address: self.config.address.clone(),
            name: self.config.name.clone(),
        }
    }

    /// Checks that another peer is a member of the same cluster. The error is human-readable and names both sides.
    pub(super) fn check_membership(&self, other: &Introduction) -> Result<(), String> {
        let me = self.introduction();
        let who = |peer: &Introduction| format!("{} at {} (member {:?})", peer.name, peer.address, peer.member);
        match (me.cluster, other.cluster) {
            (Some(mine), Some(theirs)) if mine != theirs => {
                let message = "check the addresses, or start one of them with a different data directory";
                return Err(format!("{} belongs to cluster {theirs:?}, {} to cluster {mine:?}: {message}", who(other), who(&me)));
            }
            (None, Some(theirs)) => {
                return Err(format!(
                    "{} belongs to no cluster yet, and {}, of cluster {theirs:?}, expects one of its members at that address: \
                     start that member from its own data directory, or with `henge serve --replace MEMBER --from ADDR` if that \
                     is lost; or start this peer at another address",
                    who(&me),
                    who(other)
                ));
            }
            (None, None) => return Err(format!("{} belongs to no cluster yet, and neither does {}", who(&me), who(other))),
            _ => {}
        }
        if other.member == me.member {
            let message = "is an old or second copy of its data directory; run only one process per member";
            return Err(format!("{} has the member id of {}: one of them {message}", who(other), who(&me)));
        }
        if !self.founders().iter().any(|founder| founder.member == other.member) {
            let holder = self.founders().iter().find(|founder| self.address_of(founder.member) == Some(&other.address));
            let holder = holder.map(|held| format!("; its address belongs to {} (member {:?})", held.name, held.member));
            return Err(format!("{} is not a member of the cluster of {}{}", who(other), who(&me), holder.unwrap_or_default()));
        }
        Ok(())
    }

    /// Returns a reason if local fences or writes prove that another peer runs from a stale copy of its data directory.
    ///
    /// The copy cannot detect this itself, and its new generation is higher than all earlier ones. But this store has seen the
    /// member's writes from generations that the copy lacks, and continuing from the copy would roll back acknowledged writes.
    pub fn old_copy(&self, other: &Introduction) -> Option<String> {
        let store = self.replica.store();
        // A fence's bound is either a real generation of the actor or the marker for an ended actor.
        let fenced = store.fence(other.actor).filter(|below| *below > other.start || other.lacks(*below));
        if let Some(below) = fenced {
            let has_ended =
                if below == Start(u32::MAX) { "its actor has been retired" } else { "newer generations have been seen" };
            return Some(format!(
                "{} at {} was last started as generation {}, and {has_ended}: this is an old copy of its data directory; stop it \
                 and start the peer from its newest data directory; {QUARANTINE}",
                other.name, other.address, other.previous.0
            ));
        }
        let seen = store.newest_start_of(other.actor)?;
        (seen > other.start || other.lacks(seen)).then(|| {
            format!(
                "{} at {} has no record of its generation {}, whose writes have been seen (its previous generation was {}): this \
                 is an old copy of its data directory; stop it and start the peer from its newest data directory; {QUARANTINE}",
                other.name, other.address, seen.0, other.previous.0
            )
        })
    }

    /// All members, including this one. Empty until the cluster is formed.
    pub fn founders(&self) -> &[Founder] {
        self.placement.as_ref().map_or(&[], Placement::members)
    }

    pub(in crate::peer) fn on_link_up(&mut self, now: Now, member: MemberId, linked: Link, outbox: &mut Vec<Output>) {
        let known = KnownGeneration { actor: linked.actor, start: linked.start, nonce: None };
        if self
            .generations
            .get(&member)
            .is_none_or(|generations| (generations.actor, generations.start) != (known.actor, known.start))
        {
            self.generations.insert(member, known);
        }
        self.links.insert(member, linked);
        self.gossip_link_up(now, member, linked, outbox);
        self.on_new_link(now, outbox);
    }

    pub(in crate::peer) fn on_link_down(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Output>) {
        if self.links.remove(&member).is_some() {
            self.latency.on_link_down(member);
            self.gossip_link_down(now, member, outbox);
        }
    }

    /// Called when a member becomes reachable.
    pub(super) fn on_member_up(&mut self, now: Now, member: MemberId, _outbox: &mut Vec<Output>) {
        self.start_exchanges_with(now, member);
        self.gap_sealing.look_soon(now.monotonic_ms);
    }

    /// Called when a member becomes unreachable. Work that was waiting for it continues without it.
    pub(super) fn on_member_down(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Output>) {
        self.stop_exchanges_with(now, member);
        self.on_link_lost(member, outbox);
        self.gap_sealing.on_member_down(now.monotonic_ms, member);
    }

    /// Whether messages from this generation of a member are accepted.
    pub(in crate::peer) fn accepts_from(&self, from: MemberId, start: Start) -> bool {
        self.is_current(from, start) && !self.is_fenced(from, start)
    }

    /// False if the member is linked with a newer generation.
    fn is_current(&self, from: MemberId, start: Start) -> bool {
        self.links.get(&from).is_none_or(|known| start >= known.start)
    }

    /// Applies the bootstrap membership change (change 0), idempotently. Returns the LSN that must be durable before it is
    /// acknowledged, or a human-readable error.
    pub(in crate::peer) fn form(&mut self, now: Now, change: Change, outbox: &mut Vec<Output>) -> Result<Position, String> {
        let placement = Placement::from_changes(std::slice::from_ref(&change)).map_err(|error| error.to_string())?;
        if let Some(mine) = &self.placement {
            if self.replica.store().membership() == std::slice::from_ref(&change) {
                return Ok(self.replica.store().appended());
            }
            return Err(format!(
                "{} (member {:?}) belongs to cluster {:?} already and cannot be formed into cluster {:?}",
                self.config.name,
                self.me,
                mine.cluster(),
                placement.cluster()
            ));
        }
        if !placement.members().iter().any(|founder| founder.member == self.me) {
            return Err(format!(
                "{} (member {:?}) is not a founding member of cluster {:?}",
                self.config.name,
                self.me,
                placement.cluster()
            ));
        }
        let position = self.replica.store_mut().append_membership(&change);
        self.owners = Owners::new(&placement, self.me);
        self.placement = Some(placement);
        self.set_pairs(now.monotonic_ms);
        self.init_gossip(now);
        outbox.push(Output::Members);
        Ok(position)
    }

    pub(in crate::peer) fn owners_of(&self, partition: PartitionId) -> &[MemberId] {
        self.owners.all.get(usize::from(partition.0)).map_or(&[], Vec::as_slice)
    }

    pub(in crate::peer) fn name_of(&self, member: MemberId) -> String {
        let founder = self.founders().iter().find(|founder| founder.member == member);
        let address = self.address_of(member).unwrap_or_default();
        founder.map_or_else(|| format!("member {member:?}"), |founder| format!("{} at {address}", founder.name))
    }
}

/// Partition ownership, indexed by partition.
#[derive(Default, Debug)]
pub(in crate::peer) struct Owners {
    /// The owners of each partition.
    pub all: Vec<Vec<MemberId>>,
    /// Whether this peer is an owner. Precomputed because every message needs it.
    pub own: Vec<bool>,
}

impl Owners {
    pub fn new(placement: &Placement, me: MemberId) -> Owners {
        let ids = |partition| placement.owners(partition).iter().map(|owner| placement.member(*owner).member).collect();
        let all: Vec<Vec<MemberId>> = placement.partition_ids().map(ids).collect();
        Owners { own: all.iter().map(|owners| owners.contains(&me)).collect(), all }
    }
}
