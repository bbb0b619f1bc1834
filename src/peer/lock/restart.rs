//! The holder's part in graceful restarts (see `cluster::stages`).

use super::Locks;
use super::claim::Claim;
use crate::broken::mutant;
use crate::limits::STARTUP_LINKS_MS;
use crate::message::OperationId;
use crate::message::heartbeat::Stage;
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::ring::{MemberId, PartitionId};

impl Locks {
    /// True if a claim in one of the member's partitions has chosen its servers by an earlier version of the stages.
    pub fn has_claims_before(&self, cluster: &Cluster, member: MemberId, version: u64) -> bool {
        mutant!(LockOutlivesStage, return false);
        let is_affected = |claim: &Claim| claim.servers.contains(&member) || cluster.route(claim.partition).involves(member);
        self.claims.iter().any(|(_, claim)| claim.stages < version && !claim.servers.is_empty() && is_affected(claim))
    }

    /// Starts the claims that no longer wait for a link.
    #[cold]
    pub(super) fn resume_unlinked(&mut self, cx: &Cx<'_>) {
        for id in std::mem::take(&mut self.unlinked) {
            let Some(claim) = self.claims.get_mut(&OperationId(id.0)) else { continue };
            if awaits_first_links(cx, claim.partition) {
                self.unlinked.push(id);
            } else {
                claim.since_tick = self.ticks;
                claim.choose_servers(cx.health());
                self.ask_next_server(cx.cluster, id, None);
            }
        }
    }
}

/// True if this peer has just started, and would pass over an owner at which all others lock.
#[inline]
pub(super) fn awaits_first_links(cx: &Cx<'_>, partition: PartitionId) -> bool {
    mutant!(LocksBeforeLinked, return false);
    cx.cluster.stages.own() == Stage::Starting
        && cx.stats.uptime_ms(cx.now) < STARTUP_LINKS_MS
        && cx.cluster.route(partition).all().any(|owner| cx.health().is_about_to_link(owner))
}

/// True if a member's absence is planned, and so no reason to stop waiting for a holder.
pub(super) fn is_relieved(cluster: &Cluster, member: MemberId) -> bool {
    mutant!(RestartEndsWaits, return false);
    cluster.stages.of(member) == Stage::Relieved
}
