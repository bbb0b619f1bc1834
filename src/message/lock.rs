//! The advisory locks that order the Redis writes to a key: a frontend's requests, and the messages between peers.

use super::{OperationId, Request, TransactionRequest};
use crate::vclock::Timestamp;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// Identifies a [`LockRequest`] within one process. Ids should be close to consecutive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LockId(pub u64);

/// A keyed hash of a key. A collision only makes commands wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LockName(pub u64);

/// Whether a lock admits other holders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockMode {
    /// For a single transaction, which consensus orders with the others.
    Shared,
    /// For a plain write, or for several requests that must see no write in between.
    Exclusive,
}

/// A frontend's request for the locks of some keys. It never fails: after a fault, the caller continues without them.
#[derive(Clone, Debug)]
pub struct LockRequest {
    /// The id with which the frontend must release them.
    pub id: LockId,
    /// The mode of all of them.
    pub mode: LockMode,
    /// At least one key. They must share a partition.
    pub keys: SmallVec<Bytes, 1>,
    /// For how long the peer renews the locks, so that the holder keeps its turn while it computes (milliseconds). It must be 0 for
    /// a plain write, which may instead be waiting for a frozen coordinator.
    pub work_ms_max: u32,
}

/// Why a transaction takes the locks of its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LockNeed {
    /// To be ordered with plain writes.
    Order,
    /// The transaction's keys have no plain writes, but it would make blocks start over.
    Progress,
}

/// A frontend's call that involves a lock.
#[derive(Debug)]
pub enum LockedCall {
    /// Waits for a lock.
    Acquire(LockRequest),
    /// Runs a transaction under the shared locks of its keys.
    Transact(TransactionRequest, LockNeed),
    /// Runs a request on a key whose lock the caller has.
    Run(Request),
}

/// All that one peer has to tell another about locks in one batch.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct LockMessage {
    /// The sender's hybrid logical clock. It travels with the locks, so that timestamps follow their order.
    pub time: Timestamp,
    /// A number for the recipient to echo; 0 for none.
    pub ping: u64,
    /// The last ping received; 0 for none.
    pub pong: u64,
    /// To a lock server, which handles them before the releases.
    pub acquires: Vec<Acquire>,
    /// To a lock server: ends a hold or a wait.
    pub releases: Vec<(LockId, LockName)>,
    /// From a holder that is its own lock server, to another owner: asks for the digest of each key, which comes in a [`Grant`].
    pub digest_queries: Vec<(LockId, Bytes)>,
    /// From a lock server: waiting requests whose queues have moved.
    pub advanced: Vec<LockId>,
    /// From a lock server: one for each [`Acquire`], unless that is released first.
    pub grants: Vec<Grant>,
    /// To a peer that has handed over SETs: those that still wait for their locks.
    pub extensions: Vec<OperationId>,
}

/// Joins the queue of one lock.
#[derive(Clone, PartialEq, Debug)]
pub struct Acquire {
    /// The sender's request.
    pub id: LockId,
    /// The lock.
    pub name: LockName,
    /// Whether it admits other holders.
    pub mode: LockMode,
    /// The key, if the grant should have its digest.
    pub digest_of: Option<Bytes>,
}

/// Ends the wait for one lock.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Grant {
    /// The recipient's request.
    pub id: LockId,
    /// The hash of the key's state at the server, 0 if it is absent. `None` if not requested, or not known at once.
    pub digest: Option<u64>,
    /// True if another holder may still be writing, because the server has given up on it or on the recipient.
    pub is_forced: bool,
}

impl LockedCall {
    /// The request that it runs.
    #[inline]
    pub(crate) fn request(&self) -> Option<&Request> {
        match self {
            LockedCall::Acquire(_) | LockedCall::Transact(..) => None,
            LockedCall::Run(request) => Some(request),
        }
    }
}
