//! What crosses the port. These types are small, and box the rest, since thousands are in flight.

use super::{Query, ReadGate};
use crate::message::changes::ChangesResult;
use crate::message::channel::{ChannelReply, SubscriberId};
use crate::message::lock::{LockId, LockedCall};
use crate::message::update::UpdateReply;
use crate::message::values::BriefReply;
use crate::message::{Failure, FailureKind, Reply, Request, TransactionResult, is_internal_key};
use crate::ops::unexpected_reply;
use crate::peer::{Call, Response};
use crate::server::Charge;
use std::task::Waker;

/// A call.
#[derive(Debug)]
pub(in crate::server) enum Work {
    /// A frontend's call.
    Call(Box<Call>),
    /// A call of the object layer, with its privileges. It must use the port of the core's thread.
    Objects(Box<Call>),
    /// A frontend's call that involves a lock.
    Locked(Box<LockedCall>),
    /// A frontend's read that the driver has found to be large, or to have no room, with its cost.
    LargeRead(Box<Call>, u32),
    /// A frontend's scan that has found no room, with its cost.
    Listing(Box<Call>, u32),
    /// A transaction that takes its own locks and returns a large value, with its cost.
    LargeWrite(Box<Call>, u32),
}

/// How work ended.
#[derive(Debug)]
pub(in crate::server) enum Completion {
    Response(Box<Response>),
    /// The work has not ended, but now counts as only this many requests. The caller does not see this.
    Partial(usize),
    /// The work has begun, and has this memory. The caller does not see this.
    Charged(Box<Charge>),
    /// The work has not begun, and must be submitted again as this large read or write. The caller does not see this.
    Deferred(Box<Admitted>),
    /// The work never reached the peer.
    Rejected,
    /// The work reached the peer, which will not respond.
    Lost,
}

/// Work that the driver must run and then complete.
#[derive(Debug)]
pub(in crate::server) struct Admitted {
    pub id: u64,
    pub frontend: &'static str,
    pub work: Work,
}

/// All that a thread hands to the driver at once. Releases and departures must be handled after the calls.
#[derive(Default, Debug)]
pub(in crate::server) struct Batch {
    pub calls: Vec<Admitted>,
    /// Released locks, each with its number of commands.
    pub unlocks: Vec<(LockId, u32)>,
    pub departures: Vec<SubscriberId>,
    pub queries: Vec<Query>,
}

impl Work {
    #[inline]
    pub(super) fn is_for_changes(&self) -> bool {
        matches!(self, Work::Call(call) if matches!(**call, Call::Changes(_)))
    }

    /// True if it may change what users see.
    #[inline]
    pub(in crate::server) fn is_write(&self) -> bool {
        match self {
            Work::Call(call) => call.is_write(),
            Work::Locked(call) => !matches!(**call, LockedCall::Acquire(_) | LockedCall::Run(Request::Read(_))),
            Work::LargeRead(..) | Work::Listing(..) => false,
            Work::LargeWrite(..) => true,
            // Only a publication does. Leases and cleanup must go on without the client.
            Work::Objects(call) => call.transaction().is_some_and(|transaction| {
                transaction.steps.iter().any(|step| step.write.is_some() && !is_internal_key(&step.key))
            }),
        }
    }

    /// The number of requests that it counts as, or the cost of a large read.
    #[inline]
    pub(super) fn weight(&self) -> usize {
        match self {
            Work::Call(call) => call.weight(),
            Work::LargeRead(_, cost) | Work::Listing(_, cost) => *cost as usize,
            _ => 1,
        }
    }

    /// True unless its response is large, and the gate has no room for it.
    pub(super) fn passes(&self, gate: &dyn ReadGate, waker: &Waker) -> bool {
        match self {
            Work::LargeRead(_, cost) => gate.admits_read(*cost as usize, waker),
            Work::LargeWrite(_, cost) => gate.admits_write(*cost as usize, waker),
            Work::Call(_) | Work::Objects(_) | Work::Locked(_) | Work::Listing(..) => true,
        }
    }
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty() && self.unlocks.is_empty() && self.departures.is_empty() && self.queries.is_empty()
    }
}

impl Completion {
    /// The reply to a request, or the failure that stands for none.
    #[inline]
    pub fn into_reply(self, is_write: bool) -> Reply {
        let Completion::Response(response) = self else { return Reply::Failed(self.failure(is_write)) };
        if let Response::Request(reply) = *response { reply } else { Reply::Failed(unexpected_reply()) }
    }

    /// Like `into_reply`, for a transaction.
    pub fn into_transaction_reply(self, is_write: bool) -> TransactionResult {
        let Completion::Response(response) = self else { return Err(self.failure(is_write)) };
        if let Response::Transaction(reply) = *response { reply } else { Err(unexpected_reply()) }
    }

    /// True if a request for locks has certainly got them.
    pub fn is_ordered(&self) -> bool {
        matches!(self, Completion::Response(response) if matches!(**response, Response::Locked { is_ordered: true }))
    }

    /// Like `into_reply`, for this many reads.
    pub fn into_brief_replies(self, count: usize) -> Vec<BriefReply> {
        let Completion::Response(response) = self else { return vec![self.failure(false).into(); count] };
        if let Response::Values(replies) = *response { replies } else { vec![unexpected_reply().into(); count] }
    }

    /// Like `into_reply`, for this many updates.
    pub fn into_update_replies(self, count: usize) -> Vec<UpdateReply> {
        let Completion::Response(response) = self else { return vec![self.failure(true).into(); count] };
        if let Response::Updates(replies) = *response { replies } else { vec![unexpected_reply().into(); count] }
    }

    /// Like `into_reply`, for a call about channels.
    pub fn into_channel_reply(self, publishes: bool) -> ChannelReply {
        let Completion::Response(response) = self else { return Err(self.failure(publishes)) };
        if let Response::Channels(reply) = *response { reply } else { Err(unexpected_reply()) }
    }

    /// Like `into_reply`, for a request for changes.
    pub fn into_changes(self) -> ChangesResult {
        let Completion::Response(response) = self else { return Err(self.failure(false)) };
        if let Response::Changes(result) = *response { *result } else { Err(unexpected_reply()) }
    }

    /// Describes a call that got no response.
    pub fn failure(&self, is_write: bool) -> Failure {
        let (kind, outcome) = match self {
            Completion::Rejected => (FailureKind::Unavailable, "nothing was done"),
            _ if is_write => (FailureKind::Unknown, "it is not known whether the write took effect"),
            _ => (FailureKind::Unavailable, "no result is available"),
        };
        Failure::new(kind, format!("this peer is stopping or was paused; {outcome}; try another peer"))
    }
}
