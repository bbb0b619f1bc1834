//! A local frontend's updates: the operations that a quorum write commits.

use super::operation::{Operation, OperationError, Outcome};
use super::{Failure, Quorum};
use bytes::Bytes;

/// Independent updates that get one response.
#[derive(Debug, Default)]
pub struct UpdateCall {
    /// Metrics count them all as the kind of request that the first one is.
    pub updates: Vec<KeyUpdate>,
    /// How each is ordered with the other writes of its key.
    pub locking: Locking,
    /// The quorum of their reads.
    pub r: Quorum,
    /// The quorum of their writes.
    pub w: Quorum,
    /// For the simulator: delays each write that follows a read, to widen races. An increment then stays such a write, so that its
    /// reply shows whether a lock has held.
    pub stall_ms: u64,
}

/// An update's use of its key's lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Locking {
    /// The peer takes the lock, and releases it when the update ends.
    #[default]
    Acquire,
    /// The frontend holds the lock.
    Held,
    /// The frontend has asked for the lock, and a fault has made it go on without.
    Lost,
    /// The update takes no lock.
    Unordered,
}

/// A plain operation and its key.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyUpdate {
    /// The key.
    pub key: Bytes,
    /// The change to it.
    pub operation: Operation,
}

/// The end of an update.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateReply {
    /// The update's outcome.
    pub result: Result<Outcome, OperationError>,
    /// The siblings that last-writer-wins has hidden from its reads.
    pub hidden: u32,
    /// True if fallback nodes counted towards the quorum of its write.
    pub has_sloppy_write: bool,
}

impl UpdateReply {
    /// A reply without siblings or fallback nodes.
    pub(crate) const fn of(result: Result<Outcome, OperationError>) -> UpdateReply {
        UpdateReply { result, hidden: 0, has_sloppy_write: false }
    }
}

impl From<Failure> for UpdateReply {
    fn from(failure: Failure) -> UpdateReply {
        UpdateReply::of(Err(failure.into()))
    }
}
