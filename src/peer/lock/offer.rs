//! A SET in one round trip to a distant lock server.
//!
//! An owner prepares the version and *offers* it with its acquire. The server stores it if the lock is free and it has the state
//! that the version replaces. If the owner still has that state at the grant, the version supersedes all that a majority had under
//! the lock, whatever its timestamp. Otherwise the SET is written again once it has the lock. If it gives up on the lock, the
//! offered version is the write.

use super::Locks;
use super::claim::PendingCall;
use crate::broken::mutant;
use crate::limits::LOCK_OFFERS_MAX;
use crate::message::OperationId;
use crate::message::lock::{Grant, LockId, Offer};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::request::Requests;
use crate::ring::MemberId;

impl Locks {
    /// Offers the write of a new claim, if it qualifies.
    pub(super) fn offer(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, requests: &Requests, id: LockId) {
        let Some(claim) = self.claims.get_mut(&OperationId(id.0)) else { return };
        let Some(server) = claim.distant_server(cx.cluster) else { return };
        let Some((PendingCall::Write(_, write), _)) = &claim.waiting else { return };
        let Some(offered) = requests.prepare_offered(cx, replica, write) else { return };

        let offers = &mut self.unsent.message_to(server).offers;
        offers.push(offered.to_offer(id));
        claim.offered = Some(Box::new(offered));
        if offers.len() == LOCK_OFFERS_MAX {
            self.unsent.flush_to(cx, server);
        }
    }

    /// Stores an offer and grants its lock, or ignores it.
    pub(super) fn on_offer(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, offer: Offer) {
        let Ok(partition) = cx.cluster.partition_to_serve(&offer.key) else { return };
        let mut is_same_state = replica.digest(cx.cluster, partition, &offer.key) == Some(offer.digest);
        mutant!(OfferDigestUnread, is_same_state = true);
        let mut is_accepted = is_same_state && self.server.take_grant(from, offer.id);
        mutant!(OfferUnlocked, is_accepted = is_same_state);

        if is_accepted {
            self.unsent.message_to(from).grants.push(Grant { id: offer.id, digest: Some(offer.digest), is_forced: false });
            replica.apply_all(cx, from, (&[offer.into_apply()], &[]));
        }
    }

    /// Continues a write that the server has stored. It cannot wait for its cohort, since the ack may be the next message.
    #[inline]
    pub(super) fn commit_offer(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, requests: &mut Requests, id: LockId) {
        let Some(claim) = self.claims.get_mut(&OperationId(id.0)) else { return };
        let is_stored = claim.digest.is_some();
        let Some((PendingCall::Write(to, _), _)) = claim.waiting else { return };
        let may_commit = is_stored && cx.cluster.phase().is_none();
        let Some(offered) = claim.offered.take_if(|offered| may_commit && offered.is_current(cx, replica)) else { return };

        claim.waiting = None;
        self.handovers.end_wait(id);
        requests.commit_offered(cx, replica, to, *offered);
    }
}
