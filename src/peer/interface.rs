//! What a peer is told, and what it wants done: all that passes between it and its driver.

use crate::message::{Message, Position, Recipients, Reply, Request};
use crate::ring::MemberId;
use crate::storage::{DiskDone, DiskJob};
use crate::vclock::{Actor, Start};

/// The time, as a driver tells it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Milliseconds of a clock that never goes back. For timers.
    pub monotonic_ms: u64,
    /// Milliseconds since 1970, as far as this machine knows. For timestamps and expiry.
    pub wall_ms: u64,
}

/// Who asked: a client connection, numbered by the driver, and the request's id on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Origin {
    /// The connection.
    pub client: u64,
    /// The request.
    pub request: u64,
}

/// One thing that happens to a peer.
#[derive(Debug)]
pub enum Input {
    /// A link to a member is up: hellos are exchanged and checked.
    LinkUp {
        /// The member.
        member: MemberId,
        /// The actor under which its store writes.
        actor: Actor,
        /// Its start.
        start: Start,
    },
    /// The link is gone.
    LinkDown {
        /// The member.
        member: MemberId,
    },
    /// A message came over the link to a member.
    Message {
        /// The member.
        from: MemberId,
        /// The start in which it said this: that of the link.
        start: Start,
        /// The message.
        message: Message,
    },
    /// A client asks.
    Request {
        /// Who.
        from: Origin,
        /// What.
        request: Request,
    },
    /// A disk job is finished.
    Disk(DiskDone),
    /// The time of [`Peer::next_wake`](super::Peer::next_wake) has come.
    Wake,
}

impl Input {
    /// How many keys it may be about, and at least one: so many things it brings to be done.
    #[inline]
    pub fn parts(&self) -> usize {
        match self {
            Input::Message { message, .. } => message.applies().len().max(1),
            _ => 1,
        }
    }
}

/// One thing that a peer wants done.
#[derive(Debug)]
pub enum Output {
    /// Send a message to some members once [`Peer::released`](super::Peer::released) has reached `after`; to none whose link is down.
    Send {
        /// The members.
        to: Recipients,
        /// The message.
        message: Message,
        /// The position on which it stands; `Position(0)`: at once.
        after: Position,
    },
    /// Answer a client once [`Peer::released`](super::Peer::released) has reached `after`.
    Reply {
        /// The client.
        to: Origin,
        /// The answer.
        reply: Reply,
        /// The position on which it stands.
        after: Position,
    },
    /// Run a disk job, in any order with other jobs, and answer with [`Input::Disk`]. Log writes come by [`Peer::take_log_write`](super::Peer::take_log_write) instead.
    Disk(DiskJob),
    /// The others know that this peer runs from an old or second copy of its folder: note it in the folder, stop the process, tell why.
    Refused {
        /// For people.
        reason: String,
    },
    /// This process has stood still for very long: close all connections, those of clients and links, and read nothing that lies in them.
    HangUp,
    /// The list of members has changed: keep a link to each of [`Peer::founders`](super::Peer::founders) but this one.
    Members,
    /// Stop gracefully and start again: to recover an unreadable checkpoint, or to get a new range of dots.
    StartAnew {
        /// For people.
        reason: String,
    },
    /// The store can promise nothing any more: stop the process and tell why.
    Halt {
        /// For people.
        reason: String,
    },
}
