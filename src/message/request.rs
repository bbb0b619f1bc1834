//! Requests from a client to a peer.

use super::why::Why;
use crate::ring::{Change, MemberId};
use crate::vclock::{Generation, Typed, TypedError};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Flag for the `ttl_ms` of a [`Put`] or [`Update`]: the remaining bits are an absolute time in Unix milliseconds.
///
/// An increment with this flag fails with `BadRequest`, as does any flagged write sent to a coordinator that predates the flag.
pub const TTL_ABSOLUTE: u64 = 1 << 63;
/// With [`TTL_ABSOLUTE`]: the time is the key's expiry as a minority has it, and the values follow if that has been extended.
pub(crate) const TTL_INHERITED: u64 = 1 << 62;

/// A client request. Any peer accepts any request.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Writes a whole value: bytes, or a document.
    Put(Put),
    /// Deletes a key, or a subtree of its document.
    Remove(Remove),
    /// Changes some paths of a document.
    Update(Update),
    /// Reads a key, or a subtree of its document.
    Get(Get),
    /// Lists keys in order.
    List(List),
    /// Returns the members and the owners of every partition.
    Ring,
    /// Returns the receiving peer's health and metrics.
    Status,
    /// Returns the receiving peer's identity, for `henge form`.
    Describe,
    /// Installs the initial membership (change 0) on a founding member.
    Form(Form),
    /// Explains the result of reading a key.
    Why(Why),
    /// Sets or clears a key's expiry.
    Expire(Expire),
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
    pub start: Generation,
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

    /// Like [`Body::of_type`], but JSON stays opaque, as it does in an object.
    pub(crate) fn verbatim(content_type: &str, bytes: Bytes) -> Result<Body, TypedError> {
        match Body::of_type(content_type, bytes)? {
            Body::Json(text) => Typed::new(content_type, &text).map(Body::Typed),
            opaque => Ok(opaque),
        }
    }

    #[inline]
    pub(crate) fn has_attributes(&self) -> bool {
        matches!(self, Body::Typed(typed) if typed.has_attributes())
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

/// Writes a whole value.
#[derive(Clone, PartialEq, Debug)]
pub struct Put {
    /// The key: 1 to `limits::KEY_BYTES_MAX` bytes.
    pub key: Bytes,
    /// The value.
    pub body: Body,
    /// Signed causal context from an earlier response; the write supersedes the versions in it. If empty, the write supersedes the
    /// versions the replicas hold.
    pub context: Bytes,
    /// Write quorum.
    pub w: Quorum,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
    /// Idempotency token. Without one, a retry is a new write.
    pub retry: Option<Retry>,
    /// Requires a strict quorum: only owners count towards W, and no fallback nodes are used.
    pub strict: bool,
    /// Time to live in milliseconds, by the coordinator's clock; 0 for no expiry. See also [`TTL_ABSOLUTE`].
    pub ttl_ms: u64,
    /// Whether to return a context for a later write or session read. Building one is a significant share of the coordinator's
    /// work.
    pub wants_context: bool,
}

/// Deletes a key, or a subtree of its document.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Remove {
    /// The key.
    pub key: Bytes,
    /// Dotted path (`a.b`, with `\.` for a dot in a name); empty for the whole key.
    pub path: String,
    /// Signed causal context from an earlier response; empty for none.
    pub context: Bytes,
    /// Write quorum.
    pub w: Quorum,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
    /// Idempotency token. Without one, a retry is a new write.
    pub retry: Option<Retry>,
    /// Requires a strict quorum: only owners count towards W, and no fallback nodes are used.
    pub strict: bool,
}

/// Changes some paths of a document.
#[derive(Clone, PartialEq, Debug)]
pub struct Update {
    /// The key.
    pub key: Bytes,
    /// The changes.
    pub patch: PatchBody,
    /// Signed causal context from an earlier response; empty for none.
    pub context: Bytes,
    /// Write quorum.
    pub w: Quorum,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
    /// Idempotency token. Without one, a retry is a new write.
    pub retry: Option<Retry>,
    /// Requires a strict quorum: only owners count towards W, and no fallback nodes are used.
    pub strict: bool,
    /// Time to live of the written values in milliseconds, by the coordinator's clock; 0 for no expiry. See also [`TTL_ABSOLUTE`].
    pub ttl_ms: u64,
}

/// The change that an [`Update`] makes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PatchBody {
    /// Sets a path to a JSON value, replacing its current contents.
    Set {
        /// Dotted path; must not be empty.
        path: String,
        /// The JSON text.
        json: Bytes,
    },
    /// An RFC 7396 merge patch for the whole document, as JSON text.
    Merge {
        /// The JSON text.
        json: Bytes,
    },
    /// Adds to the counter at a path. Supersedes neither an existing value nor other increments; the request's context is only
    /// carried into the receipt.
    Increment {
        /// Dotted path; empty if the counter is the key's whole value.
        path: String,
        /// Amount to add; may be negative.
        amount: i64,
    },
    /// Adds and removes elements of the set at a path, each independently. An element in both lists is added.
    Elements {
        /// Dotted path; empty if the set is the key's whole value.
        path: String,
        /// Elements to add: arbitrary bytes, subject to the path length limit.
        add: Vec<Bytes>,
        /// Elements to remove.
        remove: Vec<Bytes>,
    },
}

/// Sets or clears a key's expiry, preserving its values and their timestamps.
///
/// The coordinator first reads from a majority of the owners and catches up to the request's context. The response is a receipt, or
/// `Missing` if the key does not exist.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Expire {
    /// The key.
    pub key: Bytes,
    /// Expiry in Unix milliseconds; 0 for never. A time in the past expires the key immediately.
    pub expiry_ms: u64,
    /// Signed causal context that the coordinator must catch up to first; empty for none.
    pub context: Bytes,
    /// Write quorum.
    pub w: Quorum,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
    /// Idempotency token. Without one, a retry is a new write.
    pub retry: Option<Retry>,
    /// Requires a strict quorum: only owners count towards W, and no fallback nodes are used.
    pub strict: bool,
}

impl Update {
    /// Builds a counter increment with the defaults of [`Update::of`].
    pub fn increment(key: Bytes, path: &str, amount: i64) -> Update {
        Update::of(key, PatchBody::Increment { path: path.to_string(), amount })
    }

    /// Builds a set update with the defaults of [`Update::of`].
    pub fn elements(key: Bytes, path: &str, add: Vec<Bytes>, remove: Vec<Bytes>) -> Update {
        Update::of(key, PatchBody::Elements { path: path.to_string(), add, remove })
    }

    /// Builds an update with no context, the default quorum and timeout, fallback nodes allowed, and no expiry.
    pub fn of(key: Bytes, patch: PatchBody) -> Update {
        let context = Bytes::new();
        let w = Quorum::Default;
        Update { key, patch, context, w, deadline_ms: 0, retry: None, strict: false, ttl_ms: 0 }
    }
}

impl Expire {
    /// Builds a request with default options. `expiry_ms` is in Unix milliseconds; 0 clears the expiry.
    pub fn of(key: Bytes, expiry_ms: u64) -> Expire {
        let context = Bytes::new();
        let w = Quorum::Default;
        Expire { key, expiry_ms, context, w, deadline_ms: 0, retry: None, strict: false }
    }
}

/// Reads a key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Get {
    /// The key.
    pub key: Bytes,
    /// Dotted path; empty for the whole key.
    pub path: String,
    /// Read quorum.
    pub r: Quorum,
    /// Signed causal context for read-your-writes and monotonic reads: the result must reflect all its live dots. Empty for none.
    pub session: Bytes,
    /// Resolves conflicts in the response by last-writer-wins and counts the hidden siblings.
    pub last_writer_wins: bool,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
    /// Whether to return a context for a later write or session read. Building one is a significant share of the coordinator's
    /// work.
    pub wants_context: bool,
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
