//! Renewals, which tell a lock's server and its waiters that the holder is not stuck.
//!
//! The core sends them, since the frontend's thread is blocked by the very work that takes so long. They end with the process, or
//! while it is frozen.

use super::Locks;
use crate::broken::mutant;
use crate::limits::LOCK_TICK_MS;
use crate::message::OperationId;
use crate::message::lock::{Acquire, LockId};
use crate::peer::cluster::health::{Criterion, Health};
use crate::ring::PartitionId;

impl Locks {
    /// Renews the locks of the holders that are at work. `is_proposing` tells whether transactions wait for this peer's rounds.
    pub(super) fn renew_working_holders(&mut self, health: Health<'_>, is_proposing: impl Fn(PartitionId) -> bool) {
        mutant!(WorkingHolderPassedOver, return);
        let cluster = health.cluster;
        if cluster.topology().is_none() {
            return;
        }

        // A commit leaves any other impaired proposer, but not this peer.
        let is_stuck = |partition| {
            mutant!(StuckHolderRenews, return false);
            !health.has_majority(partition) || (is_proposing(partition) && !health.meets(cluster.me(), Criterion::Writable))
        };

        let mut working = Vec::new();
        for (id, claim) in self.claims.iter().filter(|(_, claim)| claim.work_ms_left > 0 && claim.waiting.is_none()) {
            // Most holds end within a tick, and need no message.
            if self.ticks > claim.since_tick + 1 && !is_stuck(claim.partition) {
                working.push(id);
            }
        }

        for id in working {
            let claim = self.claims.get_mut(&id).expect("it was listed above");
            claim.work_ms_left = claim.work_ms_left.saturating_sub(((self.ticks - claim.since_tick) * LOCK_TICK_MS) as u32);
            claim.since_tick = self.ticks;
            self.renew(health, LockId(id.0));
        }
    }

    /// Handles the news that the queue in which a claim waits has moved.
    pub(super) fn on_advanced(&mut self, health: Health<'_>, id: LockId) {
        let Some(claim) = self.claims.get_mut(&OperationId(id.0)).filter(|claim| claim.pending_server().is_some()) else { return };
        claim.since_tick = self.ticks;
        mutant!(WaitingHolderOverdue, return);

        // The locks that the claim already has would otherwise look stalled, to their servers and to those who wait for them.
        if claim.asked > 1 || claim.names.len() > 1 {
            self.renew(health, id);
        }
    }

    /// Repeats a claim's requests. At a server that has dropped the claim, it joins the queue again, so that later ones wait for it.
    fn renew(&mut self, health: Health<'_>, id: LockId) {
        let Some(claim) = self.claims.get(&OperationId(id.0)) else { return };
        for server in claim.servers[..claim.asked].iter().filter(|server| health.meets(**server, Criterion::Responsive)) {
            for name in &claim.names {
                let renewal = Acquire { id, name: *name, mode: claim.mode_at(*server), digest_of: None };
                if *server == health.cluster.me() {
                    self.server.acquire(*server, renewal);
                } else {
                    self.unsent.message_to(*server).acquires.push(renewal);
                }
            }
        }
    }
}
