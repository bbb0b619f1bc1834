//! The requests other than transactions.

use super::folders::Direction;
use super::query::Query;
use super::why::Why;
use super::{PlainRead, PlainWrite};
use crate::ring::{Change, MemberId};
use crate::vclock::{Generation, Typed, TypedError, Value};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request that takes no consensus round. Any peer accepts any request.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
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
    /// Lists the keys that may meet a filter.
    Query(Box<Query>),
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

impl Request {
    /// The key of a read or a write.
    #[inline]
    pub(crate) fn key(&self) -> Option<&Bytes> {
        match self {
            Request::Read(PlainRead { key, .. }) | Request::Write(PlainWrite { key, .. }) => Some(key),
            _ => None,
        }
    }

    /// The timeout in milliseconds; 0 for the default.
    pub(crate) fn timeout_ms(&self) -> u32 {
        match self {
            Request::Read(read) => read.deadline_ms,
            Request::Write(write) => write.deadline_ms,
            Request::Scan { list, .. } => list.deadline_ms,
            Request::Query(query) => query.deadline_ms,
            Request::Why(why) => why.deadline_ms,
            Request::Ring | Request::Status | Request::Describe | Request::Form(_) => 0,
        }
    }

    /// The memory that a scan or a query takes while it runs (bytes).
    #[cfg(feature = "server")]
    #[inline]
    pub(crate) fn listing_bytes(&self) -> Option<usize> {
        match self {
            Request::Scan { list, .. } => Some(crate::limits::scan_working_bytes(list.limit as usize)),
            Request::Query(query) => Some(query.search.working_bytes()),
            _ => None,
        }
    }

    /// True if it concerns the peer or its cluster, and no keys.
    #[inline]
    pub(crate) fn is_admin(&self) -> bool {
        matches!(self, Request::Ring | Request::Status | Request::Describe | Request::Form(_))
    }

    /// Moves a request out of a borrowed event.
    #[inline]
    pub(crate) fn take(&mut self) -> Request {
        std::mem::replace(self, Request::Ring)
    }
}

/// The number of replicas that must respond: R for a read, W for a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub enum Quorum {
    /// The cluster's default: a majority of N.
    #[default]
    Default,
    /// This many, 1 to N.
    Exactly(u8),
    /// All N.
    All,
}

impl Quorum {
    /// The number of replicas that it asks for, but at most all. The two layouts of a ring change may have different numbers.
    #[inline]
    pub(crate) fn capped_size(self, replicas: usize) -> usize {
        match self {
            Quorum::Default => replicas / 2 + 1,
            Quorum::All => replicas,
            Quorum::Exactly(n) => usize::from(n).min(replicas),
        }
    }
}

impl From<u8> for Quorum {
    fn from(wire: u8) -> Quorum {
        match wire {
            0 => Quorum::Default,
            255 => Quorum::All,
            n => Quorum::Exactly(n),
        }
    }
}

impl From<Quorum> for u8 {
    fn from(quorum: Quorum) -> u8 {
        match quorum {
            Quorum::Default => 0,
            Quorum::Exactly(n) => n,
            Quorum::All => 255,
        }
    }
}

/// Idempotency token that lets a coordinator deduplicate retries of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retry {
    /// Session ID, chosen at random when the client starts.
    pub session: u64,
    /// Sequence number of the write within the session.
    pub number: u64,
    /// On a retry, the coordinator of the first attempt; otherwise `None`.
    pub first: Option<Attempt>,
}

/// Identifies the coordinator process that received a write attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attempt {
    /// The coordinator.
    pub member: MemberId,
    /// The coordinator's generation at the time.
    pub generation: Generation,
}

/// A value to write: opaque bytes, bytes with a content type, or JSON text, which is stored as a document.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Body {
    /// Opaque bytes.
    Bytes(Bytes),
    /// JSON text in UTF-8.
    Json(Bytes),
    /// Bytes with a content type.
    Typed(Typed),
}

impl Body {
    /// Chooses the variant from a content type. `application/json`, with any parameters, gives a document.
    /// `application/octet-stream` and the empty string give opaque bytes. Any other type is stored as given.
    ///
    /// # Errors
    /// Fails if `content_type` is not a valid content type.
    pub fn of_type(content_type: &str, bytes: Bytes) -> Result<Body, TypedError> {
        let essence = content_type.split(';').next().unwrap_or_default().trim();
        match content_type.trim() {
            "" => Ok(Body::Bytes(bytes)),
            opaque if opaque.eq_ignore_ascii_case("application/octet-stream") => Ok(Body::Bytes(bytes)),
            _ if essence.eq_ignore_ascii_case("application/json") => Ok(Body::Json(bytes)),
            typed => Ok(Body::Typed(Typed::new(typed, &bytes)?)),
        }
    }

    /// Gives opaque bytes the content type of the value that they replace.
    pub(crate) fn with_content_type_of(self, old: Option<&Value>) -> Body {
        match (self, old) {
            (Body::Bytes(bytes), Some(Value::Typed(old))) => Body::Typed(old.with_bytes(&bytes)),
            (body, _) => body,
        }
    }

    /// Like [`Body::of_type`], but JSON stays opaque, as it does in an object.
    pub(crate) fn verbatim(content_type: &str, bytes: Bytes) -> Result<Body, TypedError> {
        match Body::of_type(content_type, bytes)? {
            Body::Json(text) => Typed::new(content_type, &text).map(Body::Typed),
            opaque => Ok(opaque),
        }
    }

    /// The most data in an ordinary value of this kind. A stored content type counts towards the limit.
    pub(crate) fn data_bytes_max(&self) -> usize {
        match self {
            Body::Typed(typed) => crate::limits::VALUE_BYTES_MAX - (typed.as_packed().len() - typed.bytes().len()),
            _ => crate::limits::VALUE_BYTES_MAX,
        }
    }

    /// The most data in an ordinary value that [`Body::verbatim`] makes with this content type.
    pub(crate) fn verbatim_bytes_max(content_type: &str) -> usize {
        Body::verbatim(content_type, Bytes::new()).map_or(crate::limits::VALUE_BYTES_MAX, |body| body.data_bytes_max())
    }
}

/// Lists keys that start with a prefix, in order.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct List {
    /// The prefix; empty for all keys.
    pub prefix: Bytes,
    /// Exclusive lower bound; empty to start at the first key.
    pub after: Bytes,
    /// Maximum number of keys: 1 to `limits::SCAN_PAGE_KEYS_MAX`.
    pub limit: u32,
    /// Read quorum.
    pub r: Quorum,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
}

/// Installs the initial membership on a founding member.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Form {
    /// Change 0 of the membership log.
    pub change: Change,
}
