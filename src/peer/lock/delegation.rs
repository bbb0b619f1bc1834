//! Locked requests of a holder that does not own the key, and so must forward them.
//!
//! They usually go to the lock server, whose clock is ahead of all earlier holders. If that is in a distant site, the holder
//! *delegates* to a nearer owner instead, which then acts as the holder would. It gets the holder's clock and the grant's digest
//! before each request, and sends its own clock before each receipt, so that the release carries the write's timestamp.

use super::claim::server_among;
use crate::limits::REQUESTS_IN_FLIGHT_MAX;
use crate::message::OperationId;
use crate::message::lock::{Delegation, PROTOCOL_LOCKS};
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::peer::request::locked::Coordinator;
use crate::ring::{MemberId, PartitionId};
use std::collections::BTreeMap;

/// The delegations whose requests have yet to arrive.
#[derive(Default, Debug)]
pub(in crate::peer) struct Delegations(BTreeMap<(MemberId, OperationId), Delegation>);

impl Delegations {
    pub(super) fn insert(&mut self, cx: &mut Cx<'_>, holder: MemberId, delegation: Delegation) {
        cx.outgoing.delegating_holders.insert(holder);

        // Only delegations whose requests were dropped can pile up. A request without its delegation is merely slower.
        if self.0.len() == REQUESTS_IN_FLIGHT_MAX {
            self.0.clear();
        }
        self.0.insert((holder, delegation.operation), delegation);
    }

    #[inline]
    pub fn take(&mut self, holder: MemberId, operation: OperationId) -> Option<Delegation> {
        self.0.remove(&(holder, operation))
    }

    pub(super) fn forget(&mut self, holder: MemberId) {
        self.0.retain(|(other, _), _| *other != holder);
    }
}

/// The owner to which a locked request must be forwarded, if this peer is not an owner.
#[inline]
pub(super) fn choose_coordinator(cx: &Cx<'_>, partition: PartitionId) -> Option<Coordinator> {
    if cx.cluster.is_owner(partition) {
        return None;
    }

    let server = server_among(cx.health(), cx.cluster.owners_of(partition))?;
    let is_nearer = |owner: &MemberId| {
        cx.cluster.distance(server).takes_longer_than(cx.cluster.distance(*owner))
            && cx.cluster.protocol_of(*owner) >= Some(PROTOCOL_LOCKS)
    };

    let best = |purpose| cx.health().best_owner(partition, purpose, |_| true);
    let nearest = if cx.cluster.is_one_site() { None } else { best(Purpose::Write) };
    match nearest.filter(is_nearer) {
        Some(owner) => Some(Coordinator::Delegate(owner)),
        None => (best(Purpose::Locked) == Some(server)).then_some(Coordinator::Server(server)),
    }
}
