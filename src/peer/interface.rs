//! The events that a driver passes to a peer, and the effects that it gets back.

use crate::consensus::ConsensusMessage;
use crate::membership::{AdminReply, AdminRequest};
use crate::message::changes::{ChangesRequest, ChangesResult};
use crate::message::channel::{ChannelCall, ChannelReply, Delivery, SubscriberId};
use crate::message::lock::{LockId, LockedCall};
use crate::message::update::{UpdateCall, UpdateReply};
use crate::message::values::BriefReply;
use crate::message::{Failure, Lsn, Recipients, Reply, Request, TransactionRequest, TransactionResult};
use crate::peer_message::PeerMessage;
use crate::ring::MemberId;
use crate::storage::{DiskDone, DiskJob};
use crate::vclock::{Actor, Generation};
use bytes::Bytes;

/// The current time, supplied by the driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Monotonic milliseconds, for timers.
    pub monotonic_ms: u64,
    /// Local wall clock in Unix milliseconds, for timestamps and expiry.
    pub wall_ms: u64,
}

/// Identifies a client request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Origin {
    /// The connection id, assigned by the driver.
    pub client: u64,
    /// The request id within the connection.
    pub request: u64,
}

impl Origin {
    /// The `client` of the object layer, which alone may use internal keys and write manifests.
    pub const OBJECTS_CLIENT: u64 = u64::MAX - 3;
    /// The `client` of eviction, whose responses never leave the peer.
    pub(super) const EVICTION_CLIENT: u64 = u64::MAX / 2;
}

/// An event for the peer to handle.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// A client's call. One [`Effect::Respond`] follows, unless the peer is stopping or [disconnects](Effect::DisconnectAll).
    Call {
        /// Where to send the response.
        from: Origin,
        /// The call.
        call: Call,
    },
    /// Frontends release locks that they have requested, or stop waiting for them. Each comes with the number of commands that ran
    /// under it, for the count of unordered ones. There is no response.
    Unlock(Vec<(LockId, u32)>),
    /// A subscriber has disconnected, after the last of its calls. There is no response.
    SubscriberGone(SubscriberId),
    /// A message from another member.
    Message {
        /// The sender.
        from: MemberId,
        /// The sender's generation, from the link's handshake.
        generation: Generation,
        /// The message.
        message: PeerMessage,
    },
    /// A link to a member is up and its handshake has been validated.
    LinkUp {
        /// The member.
        member: MemberId,
        /// The actor under which its store writes.
        actor: Actor,
        /// The member's generation.
        generation: Generation,
        /// The negotiated protocol version.
        protocol: u16,
    },
    /// The link to a member has closed.
    LinkDown {
        /// The member.
        member: MemberId,
    },
    /// A disk job is finished.
    Disk(DiskDone),
    /// The timer requested by [`Peer::next_wake`](super::Peer::next_wake) has fired.
    Wake,
}

/// An action for the driver. It performs them in order, except that one with an `after` waits until
/// [`Peer::durable_lsn`](super::Peer::durable_lsn) has reached that.
#[derive(Debug)]
#[non_exhaustive]
pub enum Effect {
    /// Send a message. Skip members whose link is down.
    Send {
        /// The recipients.
        to: Recipients,
        /// The message.
        message: PeerMessage,
        /// The LSN that must be durable first. `Lsn(0)` means immediately.
        after: Lsn,
    },
    /// Respond to a call.
    Respond {
        /// The client.
        to: Origin,
        /// The response.
        response: Response,
        /// The LSN that must be durable first.
        after: Lsn,
    },
    /// Pass published messages to local subscribers.
    Deliver(Delivery),
    /// Run a disk job, in any order relative to other jobs, and report completion with [`Event::Disk`]. WAL writes come from
    /// [`Peer::take_log_write`](super::Peer::take_log_write) instead, so that several batches can share one.
    Disk(DiskJob),
    /// Maintain a link to every other member in [`Peer::members`](super::Peer::members), and close the rest.
    MembersChanged,
    /// The process was paused for a very long time. Close all client connections and links, and discard their unread data.
    DisconnectAll,
    /// This peer is no longer a member. Stop gracefully.
    Removed,
    /// Restart gracefully, to recover from an unreadable checkpoint or to get a new range of dots.
    Restart {
        /// Human-readable reason.
        reason: String,
    },
    /// Other members have shown that this data directory is a stale or duplicate copy. Mark the directory, report the reason and
    /// exit.
    StaleCopy {
        /// Human-readable reason.
        reason: String,
    },
    /// The store can no longer guarantee durability. Report the reason and exit.
    Halt {
        /// Human-readable reason.
        reason: String,
    },
}

/// A client's request of any kind.
#[derive(Debug)]
#[non_exhaustive]
pub enum Call {
    /// A plain request.
    Request(Request),
    /// A transaction.
    Transaction(TransactionRequest),
    /// A request about the ring. It must be alone in its batch, because a new configuration takes effect at the batch's end.
    Admin(Box<AdminRequest>),
    /// A local frontend's request for a lock, or its read or write under one.
    Locked(Box<LockedCall>),
    /// A local frontend's majority reads of whole keys, resolved by last-writer-wins. They are independent of each other.
    Reads(Vec<Bytes>),
    /// A local frontend's updates.
    Updates(UpdateCall),
    /// A local frontend's publication or subscription.
    Channels(ChannelCall),
    /// A request for a page of the change feed.
    Changes(Box<ChangesRequest>),
}

/// The response to the [`Call`] of the same name.
#[derive(Debug)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "almost all are replies to requests")]
pub enum Response {
    /// To a plain request.
    Request(Reply),
    /// To a transaction.
    Transaction(TransactionResult),
    /// To a request about the ring.
    Admin(Box<AdminReply>),
    /// To a request for a lock.
    Locked {
        /// False if a fault may let another peer write the keys at the same time.
        is_ordered: bool,
    },
    /// To reads: a reply for each, in order.
    Values(Vec<BriefReply>),
    /// To updates: a reply for each, in order.
    Updates(Vec<UpdateReply>),
    /// To a call about channels.
    Channels(ChannelReply),
    /// To a request for changes.
    Changes(Box<ChangesResult>),
}

impl Event {
    /// The number of work items in this event: one per replicated write or prefetched key, and at least one.
    #[inline]
    pub fn parts(&self) -> usize {
        match self {
            Event::Message { message: PeerMessage::Writes(writes), .. } => writes.len().max(1),
            Event::Message { message: PeerMessage::Consensus(messages), .. } => {
                messages.iter().filter_map(ConsensusMessage::first_key).count().max(1)
            }
            _ => 1,
        }
    }
}

impl Effect {
    /// Sends a message to one member.
    #[inline]
    pub(super) fn send(to: MemberId, message: impl Into<PeerMessage>, after: Lsn) -> Effect {
        Effect::Send { to: [to].into(), message: message.into(), after }
    }
}

impl Call {
    /// The plain request that it runs.
    #[inline]
    pub(crate) fn request(&self) -> Option<&Request> {
        match self {
            Call::Request(request) => Some(request),
            Call::Locked(call) => call.request(),
            Call::Transaction(_) | Call::Admin(_) | Call::Reads(_) | Call::Updates(_) | Call::Channels(_) | Call::Changes(_) => {
                None
            }
        }
    }

    /// The number of requests that it counts as.
    #[inline]
    pub(crate) fn weight(&self) -> usize {
        match self {
            Call::Reads(keys) => keys.len(),
            Call::Updates(call) => call.updates.len(),
            _ => 1,
        }
    }

    /// True if it may change keys.
    #[inline]
    pub(crate) fn is_write(&self) -> bool {
        matches!(self, Call::Updates(_))
            || matches!(self.request(), Some(Request::Write(_)))
            || self.transaction().is_some_and(|transaction| !transaction.is_read_only())
    }

    /// The transaction that it runs.
    #[inline]
    pub(crate) fn transaction(&self) -> Option<&TransactionRequest> {
        match self {
            Call::Transaction(transaction) => Some(transaction),
            Call::Locked(call) if let LockedCall::Transact(transaction, _) = &**call => Some(transaction),
            _ => None,
        }
    }

    /// The response that fails this call.
    pub(crate) fn fail(&self, failure: Failure) -> Response {
        match self {
            Call::Locked(_) if self.transaction().is_some() => Response::Transaction(Err(failure)),
            Call::Locked(call) if call.request().is_none() => Response::Locked { is_ordered: false },
            Call::Request(_) | Call::Locked(_) => Response::Request(Reply::Failed(failure)),
            Call::Updates(_) => Response::Updates(vec![failure.into(); self.weight()]),
            Call::Reads(_) => Response::Values(vec![failure.into(); self.weight()]),
            Call::Transaction(_) => Response::Transaction(Err(failure)),
            Call::Channels(_) => Response::Channels(Err(failure)),
            Call::Changes(_) => Response::Changes(Box::new(Err(failure))),
            Call::Admin(_) => Response::Admin(Box::new(AdminReply::Refused(failure.message))),
        }
    }
}
