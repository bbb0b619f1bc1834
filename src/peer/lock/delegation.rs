//! Locked requests of a holder that does not own the key, and so must forward them.
//!
//! They usually go to the lock server, whose clock is ahead of all earlier holders. If that is in a distant site, the holder
//! *delegates* to a nearer owner instead, which then acts as the holder would. It gets the holder's clock and the grant's digest
//! before each request, and sends its own clock before each receipt, so that the release carries the write's timestamp.

use super::claim::servers_among;
use crate::message::heartbeat::Stage;
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::peer::request::locked::Coordinator;
use crate::ring::{MemberId, PartitionId};

/// The owner to which a locked request must be forwarded, if this peer is not an owner.
#[inline]
pub(in crate::peer) fn choose_coordinator(cx: &Cx<'_>, partition: PartitionId) -> Option<Coordinator> {
    if cx.cluster.is_owner(partition) {
        return None;
    }

    let owners = cx.cluster.owners_of(partition);
    let server = *servers_among(cx.health(), owners).first()?;
    let is_nearer = |owner: &MemberId| cx.cluster.distance(server).takes_longer_than(cx.cluster.distance(*owner));

    let best = |purpose| cx.health().best_owner(partition, purpose, |_| true);
    let nearest = if cx.cluster.is_one_site() { None } else { best(Purpose::Write) };
    match nearest.filter(is_nearer) {
        Some(owner) => Some(Coordinator::Delegate(owner)),
        None => match best(Purpose::Locked)? {
            owner if owner == server && cx.cluster.stages.of(owners[0]) == Stage::Serving => Some(Coordinator::Server(server)),
            // The next holder may have another server.
            owner => Some(Coordinator::Delegate(owner)),
        },
    }
}
