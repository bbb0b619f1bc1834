//! Per-partition completeness.
//!
//! A replica that has lost an unknown set of data is *incomplete*. It does not count towards reads, deletes without a context, or
//! another replica's completeness. Anti-entropy exchanges make it complete again (see `docs/operate/recover.md`).

use crate::broken::mutant;
use crate::ring::MemberId;
use crate::storage::log::record::PARTNER_BYTES;
use std::collections::BTreeMap;

/// The completeness of a partition's local replica.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum ReplicaCompleteness {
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
pub enum CompletenessProgress {
    /// The replica was complete already.
    Whole,
    /// More exchanges are needed.
    Pending,
    /// The replica has pulled from enough complete owners to intersect every majority write quorum.
    Restored,
    /// The replica has pulled from all other owners, but they may have lost the same data, so acknowledged writes may be missing.
    Doubtful,
}

/// The members from which an incomplete replica pulls.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PullSources<'a> {
    /// The number of owners that serve reads, evicted or not.
    pub owners: usize,
    /// The other owners that are still members.
    pub current: &'a [MemberId],
    /// The former owners in a ring change. A pull from one, even from before the switch, does not intersect the write quorums of
    /// the current owners, so it cannot restore a replica. The replica must still pull from them before it gives up.
    pub former: &'a [MemberId],
}

impl PullSources<'_> {
    pub(in crate::storage) fn all(&self) -> impl Iterator<Item = MemberId> {
        self.current.iter().chain(self.former).copied()
    }
}

impl ReplicaCompleteness {
    /// The state immediately after data loss.
    pub fn lost() -> ReplicaCompleteness {
        ReplicaCompleteness::Incomplete { compared: BTreeMap::new() }
    }

    /// The number of complete owners pulled from, and the number needed, for a partition with `owners` replicas.
    pub fn exchange_progress(&self, owners: usize) -> (usize, usize) {
        let needed = needed(owners);
        match self {
            ReplicaCompleteness::Complete => (needed, needed),
            ReplicaCompleteness::Incomplete { compared: partners } => {
                (partners.values().filter(|complete| **complete).count(), needed)
            }
        }
    }

    /// Evaluates completeness. Pulls from members outside `sources` do not count.
    pub(in crate::storage) fn evaluate(&self, sources: PullSources<'_>) -> CompletenessProgress {
        let ReplicaCompleteness::Incomplete { compared: partners } = self else { return CompletenessProgress::Whole };

        let counts = |partner: &MemberId| {
            mutant!(FormerOwnerCounts, return sources.all().any(|source| source == *partner));
            sources.current.contains(partner)
        };
        let complete = partners.iter().filter(|(partner, is_complete)| **is_complete && counts(partner)).count();

        if complete >= needed(sources.owners.max(1)) {
            CompletenessProgress::Restored
        } else if sources.all().all(|source| partners.contains_key(&source)) {
            CompletenessProgress::Doubtful
        } else {
            CompletenessProgress::Pending
        }
    }

    pub(in crate::storage) fn note(&mut self, partner: MemberId, partner_is_complete: bool) {
        if let ReplicaCompleteness::Incomplete { compared: partners } = self {
            let known = partners.entry(partner).or_default();
            *known |= partner_is_complete;
        }
    }

    /// Encodes `compared` for a log record.
    pub(in crate::storage) fn encoded(&self) -> Vec<u8> {
        match self {
            ReplicaCompleteness::Complete => Vec::new(),
            ReplicaCompleteness::Incomplete { compared: partners } => partners
                .iter()
                .flat_map(|(member, complete)| member.0.to_le_bytes().into_iter().chain([u8::from(*complete)]))
                .collect(),
        }
    }

    /// Inverse of [`encoded`](ReplicaCompleteness::encoded).
    pub(in crate::storage) fn decode(incomplete: bool, partners: &[u8]) -> ReplicaCompleteness {
        if !incomplete {
            return ReplicaCompleteness::Complete;
        }

        let one = |bytes: &[u8; PARTNER_BYTES]| {
            let (member, complete) = bytes.split_at(PARTNER_BYTES - 1);
            (MemberId(u128::from_le_bytes(member.try_into().expect("sixteen bytes"))), complete[0] != 0)
        };
        ReplicaCompleteness::Incomplete { compared: partners.as_chunks().0.iter().map(one).collect() }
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

    fn completeness(partners: &[(u128, bool)]) -> ReplicaCompleteness {
        ReplicaCompleteness::Incomplete {
            compared: partners.iter().map(|(member, complete)| (MemberId(*member), *complete)).collect(),
        }
    }

    fn among(owners: usize, current: &[MemberId]) -> PullSources<'_> {
        PullSources { owners, current, former: &[] }
    }

    #[test]
    fn former_owners_restore_nothing_but_delay_giving_up() {
        let sources = PullSources { owners: 3, current: &[MemberId(2), MemberId(3)], former: &[MemberId(4), MemberId(5)] };
        let evaluate = |partners: &[(u128, bool)]| completeness(partners).evaluate(sources);
        assert_eq!(evaluate(&[(2, true), (4, true), (5, true)]), CompletenessProgress::Pending);
        assert_eq!(evaluate(&[(2, true), (3, false), (4, true)]), CompletenessProgress::Pending);
        assert_eq!(evaluate(&[(2, true), (3, false), (4, true), (5, true)]), CompletenessProgress::Doubtful);
        assert_eq!(evaluate(&[(2, true), (3, true)]), CompletenessProgress::Restored);
    }

    #[test]
    fn restoring_one_of_three_owners_needs_both_others_complete() {
        let others = [MemberId(2), MemberId(3)];
        let evaluate = |partners: &[(u128, bool)]| completeness(partners).evaluate(among(3, &others));
        assert_eq!(evaluate(&[]), CompletenessProgress::Pending);
        assert_eq!(evaluate(&[(2, true)]), CompletenessProgress::Pending);
        assert_eq!(evaluate(&[(2, true), (3, true)]), CompletenessProgress::Restored);
        assert_eq!(evaluate(&[(2, true), (3, false)]), CompletenessProgress::Doubtful);
        assert_eq!(ReplicaCompleteness::Complete.evaluate(among(3, &others)), CompletenessProgress::Whole);
    }

    #[test]
    fn a_sole_owner_completes_immediately_and_reports_possible_loss() {
        assert_eq!(ReplicaCompleteness::lost().evaluate(among(1, &[])), CompletenessProgress::Doubtful);
        assert_eq!(
            completeness(&[(2, true)]).evaluate(among(2, &[MemberId(2)])),
            CompletenessProgress::Restored,
            "of two owners the other one has every write"
        );
    }

    #[test]
    fn the_required_partners_intersect_every_majority() {
        for owners in 1..=7 {
            let majority = owners / 2 + 1;
            assert_eq!(needed(owners) + majority, owners + 1);
            assert!(owners == 1 || needed(owners) < owners, "enough other owners exist");
        }
    }

    #[test]
    fn partner_completeness_is_sticky_and_round_trips() {
        let mut one = ReplicaCompleteness::lost();
        one.note(MemberId(5), true);
        one.note(MemberId(5), false);
        one.note(MemberId(u128::MAX), false);
        assert_eq!(one, completeness(&[(5, true), (u128::MAX, false)]));
        assert_eq!(ReplicaCompleteness::decode(true, &one.encoded()), one);
        assert_eq!(ReplicaCompleteness::decode(false, &[]), ReplicaCompleteness::Complete);
    }
}
