//! Chooses the R owners that list each partition of a scan or a query, and replaces those that fail.

use crate::ring::MemberId;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// The partitions to request from each member, sorted.
pub(super) type Assignment = BTreeMap<MemberId, Vec<u16>>;

/// The owners of some partitions as they were when a request began, and those that it has chosen.
#[derive(Debug)]
pub struct Owners {
    members: Vec<Member>,
    /// Each with its owners in preference order, as indexes into `members`.
    partitions: Vec<(u16, SmallVec<u16, 6>)>,
    /// Responses required per partition (R).
    needed: usize,
    /// Incomplete replicas. A key missing from their listing may still exist.
    excluded: BTreeSet<(MemberId, u16)>,
    chosen: Assignment,
}

#[derive(Debug)]
struct Member {
    id: MemberId,
    /// `None` if it is down.
    standing: Option<Standing>,
}

/// The order in which a partition's owners are chosen: lowest first, comparing the fields in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Standing {
    /// It is asked only if a partition has too few others.
    pub is_avoided: bool,
    /// False for the coordinator.
    pub is_remote: bool,
    /// Higher for a farther member; `None` for one that is as near as the coordinator.
    pub distance: Option<u16>,
}

/// A partition with fewer than R owners to ask.
#[derive(Debug)]
pub struct Shortage {
    /// The partition.
    pub partition: u16,
    /// The owners that it has.
    pub owners: usize,
}

impl Owners {
    /// Chooses among the owners of these partitions. `standing_of` gives `None` for a member that is down.
    pub fn new<'a>(
        partitions: impl IntoIterator<Item = (u16, &'a [MemberId])>,
        needed: usize,
        standing_of: impl Fn(MemberId) -> Option<Standing>,
    ) -> Result<Owners, Shortage> {
        let mut members: Vec<Member> = Vec::new();
        let mut index_of = |id: &MemberId| {
            let known = members.iter().position(|member| member.id == *id);
            known.unwrap_or_else(|| {
                members.push(Member { id: *id, standing: standing_of(*id) });
                members.len() - 1
            }) as u16
        };
        let partitions = partitions.into_iter().map(|(partition, owners)| (partition, owners.iter().map(&mut index_of).collect()));
        let partitions = partitions.collect();

        let mut owners = Owners { members, partitions, needed, excluded: BTreeSet::new(), chosen: Assignment::new() };
        owners.chosen = owners.choose()?;
        Ok(owners)
    }

    fn choose(&self) -> Result<Assignment, Shortage> {
        let mut assigned: Vec<Vec<u16>> = vec![Vec::new(); self.members.len()];
        for (partition, owners) in &self.partitions {
            let mut ranked: SmallVec<_, 6> = SmallVec::new();
            for index in owners.iter().copied().map(usize::from) {
                if let Member { id, standing: Some(standing) } = self.members[index]
                    && !self.excluded.contains(&(id, *partition))
                {
                    // Among equals, those that are already being asked come first, to save messages.
                    ranked.push(((standing, assigned[index].is_empty()), index));
                }
            }
            if ranked.len() < self.needed {
                return Err(Shortage { partition: *partition, owners: ranked.len() });
            }

            ranked.sort_by_key(|(rank, _)| *rank);
            ranked[..self.needed].iter().for_each(|(_, index)| assigned[*index].push(*partition));
        }

        let all = self.members.iter().map(|member| member.id).zip(assigned);
        Ok(all.filter(|(_, partitions)| !partitions.is_empty()).collect())
    }

    pub(super) fn chosen(&self) -> &Assignment {
        &self.chosen
    }

    /// The live owners that have not been chosen for any partition.
    pub(super) fn spare(&self) -> impl Iterator<Item = MemberId> {
        self.members
            .iter()
            .filter(|member| member.standing.is_some())
            .map(|member| member.id)
            .filter(|id| !self.chosen.contains_key(id))
    }

    pub(super) fn needed(&self) -> usize {
        self.needed
    }

    /// The number of keys to ask of a member with these partitions, for a page of `keys`.
    pub(super) fn share_of(&self, keys: usize, partitions: &[u16]) -> usize {
        super::listing::share_of(keys, partitions.len(), self.partitions.len())
    }

    /// Chooses again, after avoiding the members for which this holds. Returns true if the choice has changed.
    pub(super) fn avoid(&mut self, is_avoided: impl Fn(MemberId, bool) -> bool) -> bool {
        for Member { id, standing } in &mut self.members {
            standing.iter_mut().for_each(|standing| standing.is_avoided = is_avoided(*id, standing.is_avoided));
        }
        self.choose().is_ok_and(|chosen| std::mem::replace(&mut self.chosen, chosen) != self.chosen)
    }

    /// Chooses others for the partitions in which a member has lost data. Returns false if there are none.
    pub(super) fn exclude(&mut self, member: MemberId, incomplete: &[u16]) -> bool {
        let before = self.excluded.len();
        let assigned = self.chosen.get(&member).map_or(&[][..], Vec::as_slice);
        let lost = incomplete.iter().filter(|partition| assigned.binary_search(partition).is_ok());
        self.excluded.extend(lost.map(|partition| (member, *partition)));

        // With no replacement available, wait: the member may be complete by the next resend.
        if self.excluded.len() > before
            && let Ok(chosen) = self.choose()
        {
            self.chosen = chosen;
            return true;
        }
        self.excluded.retain(|(excluded, _)| *excluded != member);
        false
    }
}

/// A request that has listings from its [`Owners`]. When it restarts, the caller sends it again under a new id. All members are asked
/// again, because a listing has a single end for all of its partitions.
pub(crate) trait Fanout {
    fn owners(&mut self) -> &mut Owners;

    /// Drops all listings, and awaits those of the chosen owners.
    fn restart(&mut self);

    /// True if this member's listing is outstanding.
    fn waits_for(&self, member: MemberId) -> bool;

    /// Returns (members that responded, members asked).
    fn progress(&self) -> (usize, usize);

    /// Restarts without the members that went down. Returns false if too few owners are left.
    fn fail_over(&mut self, is_live: &dyn Fn(MemberId) -> bool) -> bool {
        let owners = self.owners();
        owners.members.iter_mut().filter(|member| !is_live(member.id)).for_each(|member| member.standing = None);

        let Ok(chosen) = owners.choose() else { return false };
        owners.chosen = chosen;
        self.restart();
        true
    }

    /// Restarts at other members, if it waits for one of these. Returns true if it has.
    fn avoid(&mut self, members: &BTreeSet<MemberId>) -> bool {
        let is_restarted =
            members.iter().any(|member| self.waits_for(*member)) && self.owners().avoid(|id, _| members.contains(&id));
        if is_restarted {
            self.restart();
        }
        is_restarted
    }
}
