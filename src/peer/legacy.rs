//! Raises the protocol of a cluster that older releases have left below [`PROTOCOL_MIN`]. Until then, `cluster::legacy` holds back
//! writes and transactions.

use super::{Now, Peer};
use crate::membership::{Agent, PROTOCOL_MIN};
use crate::storage::Store;

/// Moves the directory of such a cluster to the current format, by logging its ring state again. That must precede any record which
/// the release that wrote the directory would misread. Any other directory has this format, and starts also if its disk is full.
pub(super) fn mark_format(store: &mut Store) {
    if let Some(state) = store.ring_state_or_initial().filter(|state| state.config().awaits_upgrade()) {
        store.set_ring_state(&state);
    }
}

impl Peer {
    /// Why this peer takes no writes or transactions, and what to do about it. `None` once its cluster is upgraded.
    pub fn awaited_upgrade(&self) -> Option<String> {
        let cluster = &self.env.cluster;
        (cluster.awaits_upgrade() && !self.is_removed()).then(|| cluster.describe_upgrade())
    }

    /// Proposes the upgrade once it is due. Returns true if so, since the attempt may have to be repeated.
    pub(super) fn upgrade_if_due(&mut self, now: Now) -> bool {
        let is_due = self.ring.agent().is_some_and(Agent::is_upgrade_due);
        if is_due
            && self.check_ring_writable().is_ok()
            && let Some(formed) = self.replica.store().membership().first()
            && let Err(obstacle) = self.ring.start_upgrade(now, &self.env.cluster, formed, PROTOCOL_MIN)
        {
            tracing::debug!(%obstacle, "cannot require protocol {PROTOCOL_MIN} yet");
        }
        is_due
    }
}
