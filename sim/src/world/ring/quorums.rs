//! Quorums while ownership changes.
//!
//! A client cannot tell in which epoch its request ran. A response must be valid in one of the epochs in use since the request
//! began, and the history records the weakest guarantee among those. A fixed ring has one epoch, so nothing is weakened there.

use crate::history::{KeyId, Write};
use crate::oracle::Violation;
use crate::oracle::receipts::{self, Participants};
use crate::world::World;
use henge::message::{MemberId, Quorum, Receipt};
use henge::unstable::membership::Route;
use std::collections::BTreeSet;

impl World {
    /// The oldest epoch in which a request that begins now may run.
    pub(in crate::world) fn oldest_epoch(&self) -> u64 {
        self.nodes.iter().filter(|node| !node.is_retired).filter_map(|node| node.epoch).min().unwrap_or_default()
    }

    /// The key's routes from `epoch` on.
    pub(in crate::world) fn routes_since(&self, epoch: u64, key: KeyId) -> impl Iterator<Item = &Route> {
        // A request can begin in an epoch that its coordinator then loses. That phase cannot have ended.
        let epoch = epoch - u64::from(self.ring.reverted.contains(&epoch));
        let tentative = self.ring.tentative.iter().filter(move |topology| topology.config().epoch >= epoch);
        self.ring.epochs.since(epoch).chain(tentative).map(move |topology| self.route_in(topology, key))
    }

    /// Checks a receipt, and returns the W for quorum overlap guarantees, which count only owners.
    pub(in crate::world) fn effective_w(
        &self,
        epoch: u64,
        write: &Write,
        quorum: Quorum,
        receipt: &Receipt,
    ) -> Result<usize, Violation> {
        let in_layout = |route: &Route, owners: &[MemberId], write: &Write| {
            let (w, owners) = (quorum_size(quorum, owners.len()), owners.iter().copied().collect::<BTreeSet<_>>());
            let mut acked: BTreeSet<_> = receipt.acks.iter().map(|ack| ack.member).collect();
            let mut stood_in = receipt.stood_in.to_vec();
            if route.is_moving() {
                // Leave out the acknowledgements that count for the other layout.
                stood_in.iter_mut().for_each(|fallback| fallback.hint_targets.retain(|target| owners.contains(target)));
                acked.retain(|member| owners.contains(member) || !route.involves(*member));
            }
            let violation = receipts::check_acks(write, w, &Participants { owners: &owners, acked: &acked, stood_in: &stood_in });
            violation.map_or_else(|| Ok(self.scaled(w.min(acked.intersection(&owners).count()), owners.len())), Err)
        };
        let in_route = |route: &Route| -> Result<usize, Violation> {
            let w = in_layout(route, route.owners(), write)?;
            route.joint_owners().map_or(Ok(w), |joint| Ok(w.min(in_layout(route, joint, write)?)))
        };
        let results = self.routes_since(epoch, write.key).map(in_route);
        results.min_by_key(|result| *result.as_ref().unwrap_or(&usize::MAX)).expect("the cluster is formed")
    }

    /// The R for quorum overlap guarantees, or `None` if too few replicas answered. `fallbacks` of them are not complete owners.
    pub(in crate::world) fn effective_r(
        &self,
        epoch: u64,
        key: KeyId,
        quorum: Quorum,
        (answered, fallbacks): (u8, u8),
    ) -> Option<usize> {
        let in_route = |route: &Route| {
            let (owners, complete) = (route.owners().len(), usize::from(answered.saturating_sub(fallbacks)));
            let wanted = quorum_size(quorum, owners);
            (usize::from(answered) >= wanted).then(|| self.scaled(wanted.min(complete), owners))
        };
        self.routes_since(epoch, key).filter_map(in_route).min()
    }

    /// Converts a count out of `owners` to one out of the highest N: a majority of fewer owners is still a majority. In a run
    /// that changes N, all of them also count as all, so that R=1 after W=all is checked at every N.
    fn scaled(&self, count: usize, owners: usize) -> usize {
        let changes_replicas = self.plan.ring.as_ref().is_some_and(|ring| !ring.replication_factors.is_empty());
        match self.replicas() {
            highest if changes_replicas && count == owners => highest,
            highest if owners < highest && count > owners / 2 => highest / 2 + 1,
            _ => count,
        }
    }
}

fn quorum_size(quorum: Quorum, replicas: usize) -> usize {
    match quorum {
        Quorum::Default => replicas / 2 + 1,
        Quorum::Exactly(n) => usize::from(n),
        Quorum::All => replicas,
    }
}
