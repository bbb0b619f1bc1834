//! Per-partition completeness.
//!
//! A replica that has lost an unknown set of data is *incomplete*. It does not count towards reads, deletes without a context, or
//! another replica's completeness. Anti-entropy exchanges make it complete again (see `docs/consistency.md`).

use crate::broken::mutant;
use crate::ring::MemberId;
use crate::storage::log::record::COMPARED_BYTES;
use std::collections::BTreeMap;

/// The completeness of a partition's local replica.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Standing {
    /// No write that this store acknowledged is missing.
    #[default]
    Complete,
    /// Acknowledged writes may be missing.
    Incomplete {
        /// The owners pulled from since the loss, and whether each was complete.
        compared: BTreeMap<MemberId, bool>,
    },
}

/// The effect of an anti-entropy exchange on a partition's completeness.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// It was complete already.
    Whole,
    /// More exchanges are needed.
    Pending,
    /// It has pulled from enough complete owners to intersect every majority write quorum.
    Restored,
    /// It has pulled from all other owners, but they may have lost the same data, so acknowledged writes may be missing.
    Doubtful,
}

impl Standing {
    /// The state immediately after data loss.
    pub fn lost() -> Standing {
        Standing::Incomplete { compared: BTreeMap::new() }
    }

    /// The number of complete owners pulled from, and the number needed, for a partition with `owners` replicas.
    pub fn compared_of(&self, owners: usize) -> (usize, usize) {
        let needed = needed(owners);
        match self {
            Standing::Complete => (needed, needed),
            Standing::Incomplete { compared } => (compared.values().filter(|complete| **complete).count(), needed),
        }
    }

    /// Evaluates completeness, given the other owners.
    pub(in crate::storage) fn evaluate(&self, others: &[MemberId]) -> Progress {
        let Standing::Incomplete { compared } = self else { return Progress::Whole };
        let (complete, needed) = self.compared_of(others.len() + 1);
        if !others.is_empty() && complete >= needed {
            Progress::Restored
        } else if others.iter().all(|other| compared.contains_key(other)) {
            Progress::Doubtful
        } else {
            Progress::Pending
        }
    }

    pub(in crate::storage) fn note(&mut self, partner: MemberId, partner_is_complete: bool) {
        if let Standing::Incomplete { compared } = self {
            let known = compared.entry(partner).or_default();
            *known |= partner_is_complete;
        }
    }

    /// Encodes `compared` for a log record.
    pub(in crate::storage) fn coded(&self) -> Vec<u8> {
        match self {
            Standing::Complete => Vec::new(),
            Standing::Incomplete { compared } => compared
                .iter()
                .flat_map(|(member, complete)| member.0.to_le_bytes().into_iter().chain([u8::from(*complete)]))
                .collect(),
        }
    }

    /// Inverse of [`coded`](Standing::coded).
    pub(in crate::storage) fn decoded(incomplete: bool, compared: &[u8]) -> Standing {
        if !incomplete {
            return Standing::Complete;
        }
        let one = |bytes: &[u8]| {
            let (member, complete) = bytes.split_at(COMPARED_BYTES - 1);
            (MemberId(u128::from_le_bytes(member.try_into().expect("sixteen bytes"))), complete[0] != 0)
        };
        Standing::Incomplete { compared: compared.chunks_exact(COMPARED_BYTES).map(one).collect() }
    }
}

/// The number of complete owners to pull from: any N − W + 1 of N owners intersect every write quorum of W, where W is a majority.
fn needed(owners: usize) -> usize {
    let majority = owners / 2 + 1;
    mutant!(WholeAfterOne, return 1);
    owners - majority + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(compared: &[(u128, bool)]) -> Standing {
        Standing::Incomplete { compared: compared.iter().map(|(member, complete)| (MemberId(*member), *complete)).collect() }
    }

    #[test]
    fn restoring_one_of_three_owners_needs_both_others_complete() {
        let others = [MemberId(2), MemberId(3)];
        let judged = |compared: &[(u128, bool)]| standing(compared).evaluate(&others);
        assert_eq!(judged(&[]), Progress::Pending);
        assert_eq!(judged(&[(2, true)]), Progress::Pending);
        assert_eq!(judged(&[(2, true), (3, true)]), Progress::Restored);
        assert_eq!(judged(&[(2, true), (3, false)]), Progress::Doubtful);
        assert_eq!(Standing::Complete.evaluate(&others), Progress::Whole);
    }

    #[test]
    fn a_sole_owner_completes_immediately_and_reports_possible_loss() {
        assert_eq!(Standing::lost().evaluate(&[]), Progress::Doubtful);
        assert_eq!(
            standing(&[(2, true)]).evaluate(&[MemberId(2)]),
            Progress::Restored,
            "of two owners the other one has every write"
        );
    }

    #[test]
    fn the_required_partners_intersect_every_majority() {
        for owners in 1..=7 {
            let majority = owners / 2 + 1;
            assert_eq!(needed(owners) + majority, owners + 1);
            assert!(owners == 1 || needed(owners) < owners, "there are so many others");
        }
    }

    #[test]
    fn partner_completeness_is_sticky_and_round_trips() {
        let mut one = Standing::lost();
        one.note(MemberId(5), true);
        one.note(MemberId(5), false);
        one.note(MemberId(u128::MAX), false);
        assert_eq!(one, standing(&[(5, true), (u128::MAX, false)]));
        assert_eq!(Standing::decoded(true, &one.coded()), one);
        assert_eq!(Standing::decoded(false, &[]), Standing::Complete);
    }
}
