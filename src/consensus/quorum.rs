//! The quorums of a round, also during a ring change.

use crate::broken::{mutant, unless_mutant};
use crate::membership::Route;
use crate::ring::MemberId;
use smallvec::SmallVec;

/// The members that have responded, and whether each is a *voter*: a replica that has lost neither data nor votes.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Votes(SmallVec<(MemberId, bool), 3>);

impl Votes {
    /// Records a response.
    pub fn insert(&mut self, member: MemberId, is_voter: bool) {
        let is_voter = unless_mutant!(RecoveringVotes, is_voter, true);
        match self.0.binary_search_by_key(&member, |vote| vote.0) {
            Ok(at) => self.0[at].1 |= is_voter,
            Err(at) => self.0.insert(at, (member, is_voter)),
        }
    }

    /// True if the member has responded.
    pub fn contains(&self, member: MemberId) -> bool {
        self.0.iter().any(|vote| vote.0 == member)
    }

    /// True if the member has responded as a voter.
    pub fn has_voter(&self, member: MemberId) -> bool {
        self.0.contains(&(member, true))
    }

    /// True for a majority of voters among the owners that serve reads.
    pub fn is_read_quorum(&self, route: &Route) -> bool {
        is_majority(route.owners(), |member| self.has_voter(member))
    }

    /// True for a majority in each layout that takes writes. Future owners count without being voters: until the switch, the old
    /// owners' majorities order the rounds.
    pub fn is_quorum(&self, route: &Route) -> bool {
        mutant!(RoundInOneLayout, return self.is_read_quorum(route));
        let has_majority = |joint: &[MemberId]| {
            is_majority(joint, |member| self.has_voter(member) || (joint == route.target() && self.contains(member)))
        };
        self.is_read_quorum(route) && route.joint_owners().is_none_or(has_majority)
    }
}

/// Collects members that all count.
impl FromIterator<MemberId> for Votes {
    fn from_iter<I: IntoIterator<Item = MemberId>>(members: I) -> Votes {
        let mut votes = Votes::default();
        members.into_iter().for_each(|member| votes.insert(member, true));
        votes
    }
}

fn is_majority(owners: &[MemberId], counts: impl Fn(MemberId) -> bool) -> bool {
    owners.iter().filter(|owner| counts(**owner)).count() > owners.len() / 2
}
