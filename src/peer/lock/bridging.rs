//! Moves a waiting writer of a journal to a bridge that has appeared since it asked.
//!
//! Its usual server no longer holds off the other end of the cut link, so its batch would lose, and it would queue a second time.

use super::Locks;
use super::claim::Claim;
use crate::broken::mutant;
use crate::message::OperationId;
use crate::message::lock::{LockId, LockMode};
use crate::peer::env::Cx;

impl Locks {
    /// Call this once per tick. A claim asks again a tick after it has left, since a server handles the requests of one message before
    /// its releases.
    pub(super) fn move_turns_to_bridges(&mut self, cx: &Cx<'_>) {
        mutant!(WaiterMissesBridge, return);
        self.unlinked.append(&mut self.withdrawn);

        let awaits_turn =
            |claim: &Claim| claim.is_for_turn && claim.mode == LockMode::Exclusive && claim.pending_server().is_some();
        let lacks_bridge =
            |claim: &Claim| claim.bridge.is_none() && cx.health().bridge(cx.cluster.owners_of(claim.partition)).is_some();
        let outdated = self.claims.iter().filter(|(_, claim)| awaits_turn(claim) && lacks_bridge(claim));
        for id in Vec::from_iter(outdated.map(|(id, _)| LockId(id.0))) {
            let Some(mut claim) = self.claims.remove(&OperationId(id.0)) else { continue };
            self.release(cx.cluster, id, &claim);
            claim.servers.clear();
            claim.asked = 0;
            claim.missing_grants = 0;
            self.claims.insert(OperationId(id.0), claim);
            self.withdrawn.push(id);
        }
    }
}
