//! The order in which members become the master that Sentinel names at the serial port.
//!
//! Writers at one peer share their rounds, while writers at several take turns. So the ready members form a line, and clients are
//! sent to its first. Each member chooses its own rank and announces it. Any peer can serve, so a disagreement only costs time.

use crate::ring::MemberId;

/// A place in the line. The lowest is first, and the lower member id wins a tie.
pub(super) type Rank = i64;

/// The members among which a master is chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MasterScope {
    /// This peer and the members near it.
    Site,
    /// All members, so that the peers of all sites agree.
    Cluster,
}

/// Another member that has announced a rank.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub member: MemberId,
    pub rank: Rank,
    pub is_responsive: bool,
    pub is_distant: bool,
}

/// One peer's view of the line.
pub(super) struct Succession {
    pub me: MemberId,
    /// `None` while this peer is not ready.
    pub own_rank: Option<Rank>,
    pub others: Vec<Candidate>,
}

impl Succession {
    /// The first responsive member. `None` if no such member has a rank.
    pub fn master(&self, scope: MasterScope) -> Option<MemberId> {
        let others = self.others_in(scope).filter(|other| other.is_responsive).map(|other| (other.rank, other.member));
        let own = self.own_rank.map(|rank| (rank, self.me));
        others.chain(own).min().map(|(_, member)| member)
    }

    /// The rank that this peer must announce now.
    pub fn next_rank(&self, is_ready: bool) -> Option<Rank> {
        if !is_ready {
            return None;
        }

        // A peer that returns goes last, so that new clients join those that have moved away from it.
        let Some(rank) = self.own_rank else {
            return Some(self.others.iter().map(|other| other.rank.saturating_add(1)).max().unwrap_or(0));
        };
        if self.master(MasterScope::Site) != Some(self.me) {
            return Some(rank);
        }

        // A frozen member may wake without knowing that it was replaced, so its successor moves ahead of it.
        let replaced = self.others_in(MasterScope::Site).filter(|other| (other.rank, other.member) < (rank, self.me));
        Some(replaced.map(|other| other.rank.saturating_sub(1)).min().unwrap_or(rank))
    }

    fn others_in(&self, scope: MasterScope) -> impl Iterator<Item = &Candidate> {
        self.others.iter().filter(move |other| scope == MasterScope::Cluster || !other.is_distant)
    }
}

#[cfg(test)]
mod tests {
    use super::MasterScope::{Cluster, Site};
    use super::*;

    const ME: MemberId = MemberId(5);

    fn ready(id: u128, rank: Rank) -> Candidate {
        Candidate { member: MemberId(id), rank, is_responsive: true, is_distant: false }
    }

    fn silent(id: u128, rank: Rank) -> Candidate {
        Candidate { is_responsive: false, ..ready(id, rank) }
    }

    fn view(own_rank: Option<Rank>, others: &[Candidate]) -> Succession {
        Succession { me: ME, own_rank, others: others.to_vec() }
    }

    #[test]
    fn the_lowest_rank_is_master_and_then_the_lowest_id() {
        assert_eq!(view(Some(1), &[ready(1, 2), ready(9, 0)]).master(Site), Some(MemberId(9)));
        assert_eq!(view(Some(0), &[ready(1, 0), ready(9, 0)]).master(Site), Some(MemberId(1)));
        assert_eq!(view(Some(0), &[ready(1, 1), ready(9, 0)]).master(Site), Some(ME));
    }

    #[test]
    fn a_silent_member_is_skipped() {
        for scope in [Site, Cluster] {
            assert_eq!(view(Some(2), &[silent(1, 0), ready(9, 1)]).master(scope), Some(MemberId(9)));
        }
    }

    #[test]
    fn a_peer_that_is_not_ready_gives_up_its_rank_and_is_skipped() {
        assert_eq!(view(Some(0), &[ready(9, 1)]).next_rank(false), None);
        assert_eq!(view(None, &[ready(9, 1)]).master(Site), Some(MemberId(9)));
        assert_eq!(view(None, &[silent(9, 1)]).master(Site), None);
    }

    #[test]
    fn each_site_has_a_master_and_they_do_not_compete() {
        let succession = view(Some(1), &[Candidate { is_distant: true, ..ready(1, 0) }]);
        assert_eq!(succession.master(Site), Some(ME));
        assert_eq!(succession.master(Cluster), Some(MemberId(1)));
        assert_eq!(succession.next_rank(true), Some(1));
    }

    #[test]
    fn a_peer_that_becomes_ready_goes_last() {
        assert_eq!(view(None, &[]).next_rank(true), Some(0));
        assert_eq!(view(None, &[ready(8, 3), silent(9, 7)]).next_rank(true), Some(8));
    }

    #[test]
    fn only_the_successor_moves_ahead_of_silent_members_and_only_once() {
        let others = [silent(1, 0), silent(2, 1), ready(9, 3)];
        assert_eq!(view(Some(2), &others).next_rank(true), Some(-1));
        assert_eq!(view(Some(-1), &others).next_rank(true), Some(-1));
        assert_eq!(view(Some(4), &others).next_rank(true), Some(4));
    }

    #[test]
    fn extreme_ranks_do_not_overflow() {
        assert_eq!(view(None, &[ready(1, Rank::MAX)]).next_rank(true), Some(Rank::MAX));
        assert_eq!(view(Some(0), &[silent(1, Rank::MIN)]).next_rank(true), Some(Rank::MIN));
    }
}
