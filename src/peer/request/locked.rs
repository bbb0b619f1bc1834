//! Requests that run under the lock of their key (see `peer::lock`).

use crate::broken::mutant;
use crate::message::forwarding::LockUse;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use bytes::Bytes;

/// The circumstances of a request under a lock.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) struct Locked {
    /// The owner to forward it to, in place of the usual choice.
    pub coordinator: Option<Coordinator>,
    /// Another owner, and its digest of the key from after the request arrived.
    pub digest: Option<(MemberId, u64)>,
}

/// An owner that coordinates for a lock holder that does not own the key.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) enum Coordinator {
    /// The lock server.
    Server(MemberId),
    /// An owner that is nearer than the lock server, or stands in for it (see `lock::delegation`).
    Delegate(MemberId),
    /// A nearer one that takes the lock itself (see `lock::handover`).
    Handover(MemberId),
}

impl Locked {
    /// The owner to forward the request to, if any, and what that owner is to know about the lock.
    pub(super) fn target(&self) -> Option<(MemberId, Option<LockUse>)> {
        Some(match self.coordinator? {
            Coordinator::Server(owner) => (owner, None),
            Coordinator::Delegate(owner) => (owner, Some(LockUse::Held { digest: self.digest })),
            Coordinator::Handover(owner) => (owner, Some(LockUse::Acquire)),
        })
    }

    /// True if the other owner has the same state as this one. Its digest was then the other response of a read of `r`.
    pub(super) fn confirms(
        &self,
        cx: &Cx<'_>,
        replica: &mut Replica,
        partition: PartitionId,
        key: &Bytes,
        r: usize,
        lookup: LookupHint,
    ) -> bool {
        let Some((server, digest)) = self.digest else { return false };
        let is_other_owner = server != cx.cluster.me() && cx.cluster.owners_of(partition).contains(&server);
        let is_quorum = r == 2 && is_other_owner;

        mutant!(LockDigestUnread, return is_quorum);
        is_quorum && replica.digest_at(cx.cluster, partition, key, lookup) == Some(digest)
    }
}
