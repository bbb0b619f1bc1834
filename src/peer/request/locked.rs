//! Requests that run under the lock of their key (see `peer::lock`).

use super::Requests;
use super::admit::{Rejection, check_expiry_clock, deadline, read_params};
use super::local_read::reply_from_local;
use super::operation::{Machine, ReadParams, ReplyTo, send_reply};
use crate::broken::mutant;
use crate::message::{Expire, Get, Lsn, OperationId, Put, Remove, Request, Update};
use crate::peer::env::Cx;
use crate::peer::outgoing::LockUse;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;

/// The circumstances of a request under a lock.
#[derive(Clone, Copy, Debug)]
pub(in crate::peer) struct Locked {
    pub partition: PartitionId,
    /// The prefetched lookup of the key.
    pub lookup: LookupHint,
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
    /// An owner that is nearer than the lock server (see `lock::delegation`).
    Delegate(MemberId),
}

/// The key of a read or a write.
#[inline]
pub(in crate::peer) fn key_of(request: &Request) -> Option<&[u8]> {
    match request {
        Request::Get(Get { key, .. })
        | Request::Put(Put { key, .. })
        | Request::Remove(Remove { key, .. })
        | Request::Update(Update { key, .. })
        | Request::Expire(Expire { key, .. }) => Some(key),
        _ => None,
    }
}

impl Requests {
    /// Like [`Requests::admit`]. Requires: the request is a read or a write.
    #[inline]
    pub fn admit_locked(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, to: ReplyTo, request: &mut Request, locked: Locked) {
        let admitted = match (locked.coordinator, &mut *request) {
            (Some(coordinator), _) => self.forward_locked(cx, replica, to, coordinator, request, locked),
            (None, Request::Get(get)) if cx.cluster.is_owner(locked.partition) && cx.cluster.is_fit_to_coordinate() => {
                self.read_locked(cx, replica, to, get, locked)
            }
            // No Redis command uses the context of a receipt.
            (None, Request::Update(_) | Request::Remove(_)) => self.admit_write(cx, replica, to, request, locked.lookup, false),
            _ => return self.admit(cx, replica, to, request, locked.lookup),
        };
        if let Err(rejection) = admitted {
            send_reply(cx, to, rejection.into(), Lsn(0));
        }
    }

    fn forward_locked(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        to: ReplyTo,
        coordinator: Coordinator,
        request: &Request,
        Locked { lookup, digest, .. }: Locked,
    ) -> Result<(), Rejection> {
        self.admit_key(cx.cluster, replica, key_of(request).unwrap_or_default(), lookup)?;
        check_expiry_clock(cx, request)?;

        let (Coordinator::Server(owner) | Coordinator::Delegate(owner)) = coordinator;
        let lock = matches!(coordinator, Coordinator::Delegate(_)).then_some(LockUse::Held { digest: locked.digest });

        self.forward(cx, replica, to, owner, request.clone(), lock.as_ref());
        Ok(())
    }

    /// Restarts the timeout of a write that was forwarded to this owner, and waits there for its lock.
    pub fn extend_forward(&mut self, cx: &Cx<'_>, owner: MemberId, id: OperationId) {
        mutant!(HandoverTimesOut, return);
        if let Some(operation) = self.operations.get_mut(&id)
            && matches!(&operation.machine, Machine::Forward(forwarding) if forwarding.target() == owner)
        {
            operation.deadline_ms = deadline(cx.now, 0);
        }
    }

    /// If the lock server has the same state as this owner, its grant was the other response of a majority read.
    fn read_locked(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        to: ReplyTo,
        get: &mut Get,
        Locked { lookup, digest, .. }: Locked,
    ) -> Result<(), Rejection> {
        let partition = self.admit_key(cx.cluster, replica, &get.key, lookup)?;
        cx.stats.counts_mut().gets += 1;
        let params = ReadParams { precedes_write: true, ..read_params(cx, to, get, partition, deadline(cx.now, get.deadline_ms))? };

        let is_confirmed = digest.is_some_and(|(server, digest)| {
            let is_other_owner = server != cx.cluster.me() && cx.cluster.owners_of(partition).contains(&server);
            let is_quorum = params.r == 2 && params.must_see.is_none() && is_other_owner;
            mutant!(LockDigestUnread, return is_quorum);
            is_quorum && replica.digest(cx.cluster, partition, &params.key) == Some(digest)
        });
        if !(is_confirmed && reply_from_local(cx, replica, &params, lookup)) {
            self.read(cx, replica, params, lookup);
        }
        Ok(())
    }
}
