//! Counts responses towards a quorum.

use crate::broken::mutant;
use crate::message::Quorum;
use crate::ring::MemberId;
use smallvec::SmallVec;

/// The size of a quorum among `replicas`, or a user-facing error if it is out of range.
///
/// The default is a majority, so that read and write quorums intersect (Gifford 1979; Dynamo §4.5).
pub fn quorum_size(quorum: Quorum, replicas: usize, name: &str) -> Result<usize, String> {
    match quorum {
        Quorum::Default => Ok(replicas / 2 + 1),
        Quorum::All => Ok(replicas),
        Quorum::Exactly(n) if n >= 1 && usize::from(n) <= replicas => Ok(usize::from(n)),
        Quorum::Exactly(n) if replicas == 1 => Err(format!("{name}={n} cannot be met: a key has 1 replica here; use 1")),
        Quorum::Exactly(n) => Err(format!(
            "{name}={n} cannot be met: a key has {replicas} replicas here; use 1 to {replicas}, `one`, `quorum` or `all`"
        )),
    }
}

/// Tracks which members of a fixed group have responded. Duplicate responses count once.
#[derive(Clone, Debug)]
pub struct Tally {
    group: SmallVec<MemberId, 3>,
    answered: u64,
}

impl Tally {
    /// Panics if the group has more than 64 members.
    pub fn new(group: &[MemberId]) -> Tally {
        assert!(group.len() <= 64, "each member has one bit");
        Tally { group: SmallVec::from(group), answered: 0 }
    }

    /// Counts a response. Returns false for a duplicate or a member outside the group.
    pub fn count(&mut self, from: MemberId) -> bool {
        let Some(index) = self.group.iter().position(|member| *member == from) else { return false };
        let new = self.answered & (1 << index) == 0;
        self.answered |= 1 << index;
        mutant!(AckTwice, return true);
        new
    }

    /// Number of members that have responded.
    pub fn answers(&self) -> usize {
        self.answered.count_ones() as usize
    }

    /// The whole group, in order.
    pub fn group(&self) -> &[MemberId] {
        &self.group
    }

    /// True if `member` has responded.
    #[inline]
    pub fn has_answered(&self, member: MemberId) -> bool {
        self.answered != 0
            && self.group.iter().enumerate().any(|(index, other)| *other == member && self.answered & (1 << index) != 0)
    }

    /// Members that have not responded, in order.
    pub fn missing(&self) -> impl Iterator<Item = MemberId> {
        self.group.iter().enumerate().filter(|(index, _)| self.answered & (1 << index) == 0).map(|(_, member)| *member)
    }

    /// Discards all responses.
    pub fn clear(&mut self) {
        self.answered = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_and_non_members_are_not_counted() {
        let members = [MemberId(1), MemberId(2), MemberId(3)];
        let mut tally = Tally::new(&members);
        assert!(tally.count(MemberId(2)) && !tally.count(MemberId(2)) && !tally.count(MemberId(9)));
        assert_eq!(tally.answers(), 1);
        assert_eq!(tally.missing().collect::<Vec<_>>(), [MemberId(1), MemberId(3)]);
        assert!(tally.count(MemberId(3)) && tally.answers() == 2);
    }

    #[test]
    fn default_quorums_intersect() {
        for replicas in 1..=7 {
            let size = quorum_size(Quorum::Default, replicas, "R").expect("a majority exists");
            assert!(2 * size > replicas && 2 * (size - 1) <= replicas);
        }
        assert!(quorum_size(Quorum::Exactly(4), 3, "R").is_err());
        assert!(quorum_size(Quorum::Exactly(0), 3, "R").is_err());
        assert_eq!(quorum_size(Quorum::All, 3, "W"), Ok(3));
    }
}
