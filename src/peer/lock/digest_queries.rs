//! Confirms the reads of a holder that is its own lock server, and so gets no other owner's digest with its grant.
//!
//! It asks an owner for which its cohort waits anyway. If the answer is late or differs, the update runs a quorum read.

use super::Locks;
use crate::broken::mutant;
use crate::message::OperationId;
use crate::message::lock::LockId;
use crate::peer::cluster::Cluster;
use crate::ring::MemberId;

impl Locks {
    /// `pinged` are the servers for which the cohort of this batch waits.
    pub(super) fn query_digests(&mut self, cluster: &Cluster, pinged: &[MemberId]) {
        for id in self.granted_in_cohort() {
            if let Some(claim) = self.claims.get_mut(&OperationId(id.0))
                && claim.servers[..] == [cluster.me()]
                && let Some(key) = claim.key_to_confirm(cluster)
                && let Some(owner) =
                    cluster.owners_of(claim.partition).iter().find(|owner| pinged.contains(owner) && cluster.has_link(**owner))
            {
                self.unsent.message_to(*owner).digest_queries.push((id, key.clone()));
                claim.has_queried = true;
            }
        }
    }

    /// The claims of this batch that already have their locks. An earlier digest would miss the write of the previous holder.
    fn granted_in_cohort(&self) -> Vec<LockId> {
        mutant!(DigestBeforeGrant, return self.claims.iter().map(|(id, _)| LockId(id.0)).collect());
        self.granted.iter().filter(|(_, cohort)| *cohort == self.unsent.current_ping()).map(|(id, _)| *id).collect()
    }
}
