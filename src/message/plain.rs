//! The requests other than transactions, and their replies, as the core and its frontends exchange them.
//!
//! These types can grow, unlike those of native clients. `released` translates between the two.

use super::folders::Direction;
use super::{
    Description, Explained, Form, Found, List, Listed, Missing, PlainRead, PlainWrite, Receipt, RequestError, RingTable, Status,
    Why,
};
use crate::vclock::MemberReport;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request that takes no consensus round.
#[derive(Clone, PartialEq, Debug)]
pub enum PlainRequest {
    /// Reads a key.
    Read(PlainRead),
    /// Writes a key.
    Write(PlainWrite),
    /// Lists keys in order.
    Scan {
        /// The range and its options.
        list: List,
        /// Unless this is empty, the reply may leave out the keys that equal an earlier one up to the first delimiter after the
        /// prefix.
        delimiter: Bytes,
        /// The order of the keys, in which they follow the list's `after`.
        direction: Direction,
    },
    /// Explains the result of reading a key.
    Why(Why),
    /// Returns the members and the owners of every partition.
    Ring,
    /// Returns the peer's health and metrics.
    Status,
    /// Returns the peer's identity.
    Describe,
    /// Installs the initial membership.
    Form(Form),
}

/// The response to a [`PlainRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum PlainReply {
    /// W replicas have acknowledged a write.
    Written(Receipt),
    /// A read has found a value.
    Found(Found),
    /// The key or path does not exist, according to R complete owners.
    Missing(Missing),
    /// R owners agree on the result of a query of members.
    Members(Box<FoundMembers>),
    /// The replicas differ, and the query of members has asked not to merge them.
    Diverged {
        /// The number of replicas that responded.
        answered: u8,
    },
    /// A page of keys.
    Listed(Listed),
    /// The diagnostics of a key.
    Explained(Box<Explained>),
    /// The members and partition owners.
    Ring(RingTable),
    /// The peer's health and metrics.
    Status(Box<Status>),
    /// The peer's identity.
    Description(Description),
    /// The initial membership is durable.
    Formed,
    /// The request has failed, or its outcome is unknown.
    Failed(RequestError),
}

/// See [`PlainReply::Members`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FoundMembers {
    /// A sample that has the key's type and expiry, and the members of a page.
    pub(crate) sample: Found,
    pub(crate) report: MemberReport,
}

impl PlainRequest {
    /// The key of a read or a write.
    #[inline]
    pub(crate) fn key(&self) -> Option<&Bytes> {
        match self {
            PlainRequest::Read(PlainRead { key, .. }) | PlainRequest::Write(PlainWrite { key, .. }) => Some(key),
            _ => None,
        }
    }

    /// The timeout in milliseconds; 0 for the default.
    pub(crate) fn timeout_ms(&self) -> u32 {
        match self {
            PlainRequest::Read(read) => read.deadline_ms,
            PlainRequest::Write(write) => write.deadline_ms,
            PlainRequest::Scan { list, .. } => list.deadline_ms,
            PlainRequest::Why(why) => why.deadline_ms,
            PlainRequest::Ring | PlainRequest::Status | PlainRequest::Describe | PlainRequest::Form(_) => 0,
        }
    }

    /// True if it concerns the peer or its cluster, and no keys.
    #[inline]
    pub(crate) fn is_admin(&self) -> bool {
        matches!(self, PlainRequest::Ring | PlainRequest::Status | PlainRequest::Describe | PlainRequest::Form(_))
    }

    /// Moves a request out of a borrowed event.
    #[inline]
    pub(crate) fn take(&mut self) -> PlainRequest {
        std::mem::replace(self, PlainRequest::Ring)
    }
}

impl PlainReply {
    /// Moves a reply out of a borrowed effect.
    #[inline]
    pub(crate) fn take(&mut self) -> PlainReply {
        std::mem::replace(self, PlainReply::Formed)
    }
}

impl From<RequestError> for PlainReply {
    fn from(failure: RequestError) -> PlainReply {
        PlainReply::Failed(failure)
    }
}
