//! The inputs and outputs exchanged between a peer and its driver.

use crate::message::{Lsn, Message, Recipients, Reply, Request};
use crate::ring::MemberId;
use crate::storage::{DiskDone, DiskJob};
use crate::vclock::{Actor, Generation};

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
}

/// An event for the peer to handle.
#[derive(Debug)]
pub enum Input {
    /// A link to a member is up and its handshake has been validated.
    LinkUp {
        /// The member.
        member: MemberId,
        /// The actor under which its store writes.
        actor: Actor,
        /// Its generation.
        start: Generation,
    },
    /// The link to a member has closed.
    LinkDown {
        /// The member.
        member: MemberId,
    },
    /// A message from another member.
    Message {
        /// The sender.
        from: MemberId,
        /// The sender's generation, from the link's handshake.
        start: Generation,
        /// The message.
        message: Message,
    },
    /// A client request.
    Request {
        /// Where to send the response.
        from: Origin,
        /// The request.
        request: Request,
    },
    /// A disk job is finished.
    Disk(DiskDone),
    /// The timer requested by [`Peer::next_wake`](super::Peer::next_wake) has fired.
    Wake,
}

impl Input {
    /// The number of work items in this input: one per replicated write, and at least one.
    #[inline]
    pub fn parts(&self) -> usize {
        match self {
            Input::Message { message, .. } => message.applies().len().max(1),
            _ => 1,
        }
    }
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum Output {
    /// Send a message once [`Peer::durable_lsn`](super::Peer::durable_lsn) has reached `after`. Skip members whose link is down.
    Send {
        /// The recipients.
        to: Recipients,
        /// The message.
        message: Message,
        /// The LSN that must be durable first. `Lsn(0)` means immediately.
        after: Lsn,
    },
    /// Respond to a client once [`Peer::durable_lsn`](super::Peer::durable_lsn) has reached `after`.
    Reply {
        /// The client.
        to: Origin,
        /// The response.
        reply: Reply,
        /// The LSN that must be durable first.
        after: Lsn,
    },
    /// Run a disk job, in any order relative to other jobs, and report completion with [`Input::Disk`]. WAL writes come from
    /// [`Peer::take_log_write`](super::Peer::take_log_write) instead.
    Disk(DiskJob),
    /// Other members have shown that this data directory is a stale or duplicate copy. Mark the directory, report the reason and
    /// exit.
    Refused {
        /// Human-readable reason.
        reason: String,
    },
    /// The process was paused for a very long time. Close all client connections and links, and discard their unread data.
    HangUp,
    /// The member list has changed. Maintain a link to every other member in [`Peer::members`](super::Peer::members).
    Members,
    /// Restart gracefully, to recover from an unreadable checkpoint or to get a new range of dots.
    StartAnew {
        /// Human-readable reason.
        reason: String,
    },
    /// The store can no longer guarantee durability. Report the reason and exit.
    Halt {
        /// Human-readable reason.
        reason: String,
    },
}
