//! The local view of all other members. Merging is monotonic and order-independent.

use super::suspicion::Suspicion;
use crate::broken::{mutant, unless_mutant};
use crate::message::{MemberRecord, MemberSummary, Rank};
use crate::ring::MemberId;
use crate::vclock::{Actor, Generation};
use std::collections::{BTreeMap, BTreeSet};

/// A member's liveness. At equal rank, the worse state wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MemberState {
    /// Not suspected.
    Alive,
    /// A probe failed. The member can still refute the suspicion.
    Suspect,
    /// The suspicion timed out.
    Dead,
}

/// The view's entry for one member.
#[derive(Clone, Debug)]
pub(super) struct MemberEntry {
    pub(super) record: Option<MemberRecord>,
    pub(super) state: MemberState,
    /// The rank that `state` applies to; at least the record's rank.
    pub(super) rank: Rank,
    pub(super) since_ms: u64,
    /// Set while the member is suspected.
    pub(super) suspicion: Option<Suspicion>,
}

impl MemberEntry {
    fn record_rank(&self) -> Rank {
        self.record.as_ref().map_or(Rank::default(), MemberRecord::rank)
    }

    fn dead(&self) -> Option<Rank> {
        (self.state == MemberState::Dead).then_some(self.rank)
    }

    fn set(&mut self, state: MemberState, rank: Rank, now_ms: u64) -> Transition {
        let before = self.state;
        if before != state {
            self.since_ms = now_ms;
        }
        self.state = state;
        self.rank = rank;
        self.suspicion = None;

        match (before, state) {
            (MemberState::Dead, MemberState::Dead) => Transition::Same,
            (MemberState::Dead, _) => {
                mutant!(ReturnUnnoticed, return Transition::Same);
                Transition::Returned
            }
            (_, MemberState::Dead) => Transition::Died,
            _ => Transition::Same,
        }
    }
}

/// The liveness transition caused by a merge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transition {
    /// No transition to or from dead.
    Same,
    /// The member is now dead.
    Died,
    /// The member is no longer dead.
    Returned,
}

/// One peer's view of all other members, with a digest of the state that should converge: records and deaths. Suspicions are
/// transient and excluded from the digest.
#[derive(Clone, Default, Debug)]
pub struct View {
    entries: BTreeMap<MemberId, MemberEntry>,
    /// Index of the suspects, which are few and checked often.
    suspected: BTreeSet<MemberId>,
    digest: u64,
}

impl View {
    /// Adds a member as alive at the lowest rank. Does nothing if it is already known.
    pub fn insert(&mut self, member: MemberId, now_ms: u64) {
        let fresh =
            || MemberEntry { record: None, state: MemberState::Alive, rank: Rank::default(), since_ms: now_ms, suspicion: None };
        self.entries.entry(member).or_insert_with(fresh);
    }

    pub(super) fn remove(&mut self, member: MemberId) {
        if let Some(entry) = self.entries.remove(&member) {
            self.digest = self.digest.wrapping_sub(contribution(member, &entry));
            self.suspected.remove(&member);
        }
    }

    /// Merges a member's record. Returns `None` if the record is not newer or the member is unknown.
    pub fn merge_record(&mut self, record: &MemberRecord, now_ms: u64) -> Option<Transition> {
        let entry = self.entries.get_mut(&record.member)?;
        let is_newer = entry.record.as_ref().is_none_or(|known| record.supersedes(known));
        if !unless_mutant!(OlderRecord, is_newer, is_newer || entry.record.as_ref() != Some(record)) {
            return None;
        }

        self.digest = self.digest.wrapping_sub(contribution(record.member, entry));
        entry.record = Some(record.clone());

        // A suspicion or death remains if it applies to this record or a later one.
        let is_refutation = record.rank() > entry.rank;
        let change = if is_refutation { entry.set(MemberState::Alive, record.rank(), now_ms) } else { Transition::Same };
        if entry.state != MemberState::Suspect {
            self.suspected.remove(&record.member);
        }

        self.digest = self.digest.wrapping_add(contribution(record.member, entry));
        Some(change)
    }

    /// Merges a claim about a member's state. Returns `None` if the claim is not newer or the member is unknown.
    pub fn merge_claim(&mut self, member: MemberId, state: MemberState, rank: Rank, now_ms: u64) -> Option<Transition> {
        let entry = self.entries.get_mut(&member)?;
        if (rank, state) <= (entry.rank, entry.state) {
            return None;
        }

        self.digest = self.digest.wrapping_sub(contribution(member, entry));
        let change = entry.set(state, rank, now_ms);
        if state == MemberState::Suspect {
            self.suspected.insert(member);
        } else {
            self.suspected.remove(&member);
        }

        self.digest = self.digest.wrapping_add(contribution(member, entry));
        Some(change)
    }

    /// Handles a handshake from this generation of a member. It overrides claims about earlier generations even before the new
    /// record arrives.
    pub(super) fn on_handshake(
        &mut self,
        member: MemberId,
        actor: Actor,
        generation: Generation,
        now_ms: u64,
    ) -> Option<Transition> {
        let entry = self.entries.get(&member)?;
        // If the actor differs, only the records can determine which is newer.
        if entry.record.as_ref().is_some_and(|record| record.actor != actor) {
            return None;
        }

        let rank = Rank { actors: entry.rank.actors, generation, incarnation: 0 };
        self.merge_claim(member, MemberState::Alive, rank, now_ms)
    }

    /// Drops a suspicion without a refutation. Use only when this peer's own observations are unreliable.
    pub(super) fn drop_suspicion(&mut self, member: MemberId, now_ms: u64) {
        if let Some(entry) = self.entries.get_mut(&member).filter(|entry| entry.state == MemberState::Suspect) {
            let rank = entry.rank;
            entry.set(MemberState::Alive, rank, now_ms);
            self.suspected.remove(&member);
        }
    }

    /// A member's state and the rank it applies to.
    pub fn state(&self, member: MemberId) -> Option<(MemberState, Rank)> {
        self.entries.get(&member).map(|entry| (entry.state, entry.rank))
    }

    /// The newest record of a member.
    pub fn record(&self, member: MemberId) -> Option<&MemberRecord> {
        self.entries.get(&member)?.record.as_ref()
    }

    /// A digest of all records and deaths.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// A summary of each member for view comparison, in id order.
    pub fn summaries(&self) -> impl Iterator<Item = MemberSummary> + '_ {
        self.entries.iter().map(|(member, entry)| MemberSummary {
            member: *member,
            record: entry.record_rank(),
            dead: entry.dead(),
        })
    }

    /// All members, in id order.
    pub fn members(&self) -> impl Iterator<Item = MemberId> + Clone + '_ {
        self.entries.keys().copied()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn entry(&self, member: MemberId) -> Option<&MemberEntry> {
        self.entries.get(&member)
    }

    pub(super) fn suspicion_mut(&mut self, member: MemberId) -> Option<&mut Option<Suspicion>> {
        self.entries.get_mut(&member).map(|entry| &mut entry.suspicion)
    }

    pub(super) fn suspicions(&self) -> impl Iterator<Item = (MemberId, &Suspicion)> {
        self.suspected.iter().filter_map(|member| Some((*member, self.entries.get(member)?.suspicion.as_ref()?)))
    }
}

/// One member's term in the digest.
fn contribution(member: MemberId, entry: &MemberEntry) -> u64 {
    let dead = entry.dead();
    match &entry.record {
        None if dead.is_none() => 0,
        record => hash(member, record.as_ref(), dead),
    }
}

/// The term that a live member with this record has in other peers' digests.
pub(super) fn own_contribution(record: &MemberRecord) -> u64 {
    hash(record.member, Some(record), None)
}

fn hash(member: MemberId, record: Option<&MemberRecord>, dead: Option<Rank>) -> u64 {
    let mut bytes = [0_u8; 16 + 8 + 2 * 11];
    bytes[..16].copy_from_slice(&member.0.to_be_bytes());
    bytes[16..24].copy_from_slice(&record.map_or(0, |record| record.nonce).to_be_bytes());

    for (rank, at) in [(record.map(MemberRecord::rank), 24), (dead, 35)] {
        let Some(rank) = rank else { continue };
        bytes[at] = 1;
        bytes[at + 1..at + 3].copy_from_slice(&rank.actors.to_be_bytes());
        bytes[at + 3..at + 7].copy_from_slice(&rank.generation.0.to_be_bytes());
        bytes[at + 7..at + 11].copy_from_slice(&rank.incarnation.to_be_bytes());
    }

    twox_hash::XxHash3_64::oneshot(&bytes)
}
