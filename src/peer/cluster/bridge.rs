//! Finds the owner that both ends of a cut link reach.
//!
//! Each peer prefers the first owner that it reaches. If that owner lacks a link, the two ends choose different proposers and lock
//! servers, and the busier end starves the other. Heartbeats tell every peer which links its neighbours lack, so all can agree on
//! a better connected owner: the *bridge*. A member that is down costs each owner one link, and so changes nothing.

use super::health::{Criterion, Health};
use crate::broken::{mutant, unless_mutant};
use crate::limits::SILENCE_MS;
use crate::message::heartbeat::{Faults, Stage};
use crate::ring::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// The number of links that each member lacks, by the reports of either end.
#[derive(Default, Debug)]
pub(super) struct MissingLinks {
    /// Empty while no link is missing.
    counts: BTreeMap<MemberId, Count>,
    /// True if a report has changed since the last count.
    pub is_outdated: bool,
}

#[derive(Clone, Copy, Default, Debug)]
struct Count {
    links: usize,
    /// When the number becomes credible (monotonic milliseconds). Members notice a crash or a return at different times, and until
    /// all have, it looks like a cut.
    settled_ms: u64,
}

impl MissingLinks {
    /// Counts the links again if a report has changed.
    pub fn update<'a>(&mut self, reports: impl Iterator<Item = (&'a MemberId, &'a Faults)>, now_ms: u64) {
        if !std::mem::take(&mut self.is_outdated) {
            return;
        }

        let mut missing = BTreeSet::new();
        for (member, faults) in reports {
            missing.extend(faults.unreachable.iter().map(|other| [*member.min(other), *member.max(other)]));
        }
        if missing.is_empty() {
            self.counts.clear();
            return;
        }

        let mut totals = BTreeMap::from_iter(self.counts.keys().map(|member| (*member, 0)));
        for end in missing.into_iter().flatten() {
            *totals.entry(end).or_default() += 1;
        }

        let settled_ms = unless_mutant!(BridgeChosenAtOnce, now_ms + SILENCE_MS, now_ms);
        for (member, links) in totals {
            if self.of(member).links != links {
                self.counts.insert(member, Count { links, settled_ms });
            }
        }
    }

    /// Chooses among the responsive owners, which are in preference order.
    fn bridge_among(&self, owners: impl Iterator<Item = (MemberId, Stage)> + Clone, now_ms: u64) -> Option<MemberId> {
        let (first, _) = owners.clone().find(|(_, stage)| *stage == Stage::Serving)?;

        // Starting ends only once the older locks are released, and a holder at one end of the cut may need the bridge for that.
        let can_bridge = |stage| {
            mutant!(StartingPeerNoBridge, return stage == Stage::Serving);
            matches!(stage, Stage::Serving | Stage::Starting)
        };
        // A serving owner wins a tie, since the end that does not reach `first` sees no need for a bridge, and chooses that one.
        let rank = |(owner, stage): &(MemberId, Stage)| (self.of(*owner).links, *stage != Stage::Serving);
        let (best, _) = owners.filter(|(_, stage)| can_bridge(*stage)).min_by_key(rank)?;

        let is_settled = |owner| self.of(owner).settled_ms <= now_ms;
        (best != first && is_settled(first) && is_settled(best)).then_some(best)
    }

    fn of(&self, member: MemberId) -> Count {
        self.counts.get(&member).copied().unwrap_or_default()
    }
}

impl Health<'_> {
    /// The owner that lacks the fewest links, if it lacks fewer than the first responsive one.
    #[inline]
    pub fn bridge(self, owners: &[MemberId]) -> Option<MemberId> {
        let cluster = self.cluster;
        let missing = &cluster.heartbeats.missing_links;
        if missing.counts.is_empty() {
            return None;
        }

        let responsive = owners.iter().filter(|owner| self.meets(**owner, Criterion::Responsive));
        missing.bridge_among(responsive.map(|owner| (*owner, cluster.stages.of(*owner))), self.now.monotonic_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_owner_is_the_bridge_only_if_no_serving_one_is_as_well_connected() {
        let [a, b, c, outsider] = [0, 1, 2, 3].map(MemberId);
        let owners = [(a, Stage::Starting), (b, Stage::Serving), (c, Stage::Serving)];
        for (cut, expected) in [([b, c], Some(a)), ([b, outsider], Some(c)), ([c, outsider], None), ([a, b], Some(c))] {
            let mut missing = MissingLinks { is_outdated: true, ..MissingLinks::default() };
            missing.update([(&cut[0], &Faults { is_stalled: false, unreachable: vec![cut[1]] })].into_iter(), 0);
            assert_eq!(missing.bridge_among(owners.into_iter(), SILENCE_MS), expected, "{cut:?}");
        }
    }
}
