//! The arguments of the client's typed methods, and the requests that they stand for.

use super::folders::Direction;
use super::{Body, Change, List, Part, PlainRead, PlainWrite, Quorum, Request, Retry, WriteExpiry};
use crate::vclock::ExpiresAt;
use bytes::Bytes;

/// Writes a whole value.
#[derive(Clone, PartialEq, Debug)]
pub struct Put {
    /// The key: 1 to 4,096 bytes.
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
    /// Requires a strict quorum: only owners count towards W, and no fallback node.
    pub strict: bool,
    /// Time to live in milliseconds, by the coordinator's clock; 0 for no expiry. See also [`TTL_ABSOLUTE`].
    pub ttl_ms: u64,
    /// Whether to return a context for a later write or session read. Building one is a significant share of the coordinator's
    /// work.
    pub wants_context: bool,
}

/// Deletes a key, or a subtree of its document.
#[derive(Clone, PartialEq, Debug)]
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
    /// Requires a strict quorum: only owners count towards W, and no fallback node.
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
    /// Requires a strict quorum: only owners count towards W, and no fallback node.
    pub strict: bool,
    /// Time to live of the written values in milliseconds, by the coordinator's clock. With 0 they keep the expiry of what they
    /// replace, or get the key's. See also [`TTL_ABSOLUTE`] and [`TTL_NEVER`](super::TTL_NEVER).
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
#[derive(Clone, PartialEq, Debug)]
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
    /// Requires a strict quorum: only owners count towards W, and no fallback node.
    pub strict: bool,
}

/// Reads a key.
#[derive(Clone, PartialEq, Debug)]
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

impl Update {
    /// Builds a counter increment with the defaults of [`Update::of`].
    pub fn increment(key: Bytes, path: &str, amount: i64) -> Update {
        Update::of(key, PatchBody::Increment { path: path.to_string(), amount })
    }

    /// Builds a set update with the defaults of [`Update::of`].
    pub fn elements(key: Bytes, path: &str, add: Vec<Bytes>, remove: Vec<Bytes>) -> Update {
        Update::of(key, PatchBody::Elements { path: path.to_string(), add, remove })
    }

    /// Builds an update with no context, the default quorum and timeout, fallback nodes allowed, and no TTL of its own.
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

impl From<Put> for Request {
    #[inline]
    fn from(Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms, wants_context }: Put) -> Request {
        let write = PlainWrite::new(key, Change::Put(body), WriteExpiry::decode(ttl_ms));
        Request::Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context, ..write })
    }
}

impl From<Remove> for Request {
    #[inline]
    fn from(Remove { key, path, context, w, deadline_ms, retry, strict }: Remove) -> Request {
        let write = PlainWrite::new(key, Change::Delete { path }, WriteExpiry::Unset);
        Request::Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context: true, ..write })
    }
}

impl From<Update> for Request {
    #[inline]
    fn from(Update { key, patch, context, w, deadline_ms, retry, strict, ttl_ms }: Update) -> Request {
        let write = PlainWrite::new(key, Change::of(patch), WriteExpiry::decode(ttl_ms));
        Request::Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context: true, ..write })
    }
}

impl From<Expire> for Request {
    fn from(Expire { key, expiry_ms, context, w, deadline_ms, retry, strict }: Expire) -> Request {
        let expiry = ExpiresAt::from_stored(expiry_ms).unix_ms().map_or(WriteExpiry::Clear, WriteExpiry::At);
        let write = PlainWrite::new(key, Change::Expire, expiry);
        Request::Write(PlainWrite { context, w, strict, deadline_ms, retry, wants_context: true, ..write })
    }
}

impl From<Get> for Request {
    #[inline]
    fn from(Get { key, path, r, session, last_writer_wins, deadline_ms, wants_context }: Get) -> Request {
        Request::Read(PlainRead { key, part: Part::from_text(path), r, session, last_writer_wins, deadline_ms, wants_context })
    }
}

impl From<List> for Request {
    fn from(list: List) -> Request {
        Request::Scan { list, delimiter: Bytes::new(), direction: Direction::Forward }
    }
}

impl Change {
    pub(crate) fn of(patch: PatchBody) -> Change {
        match patch {
            PatchBody::Set { path, json } => Change::Set { path, json },
            PatchBody::Merge { json } => Change::Merge(json),
            PatchBody::Increment { path, amount } => Change::Increment { path, amount },
            PatchBody::Elements { path, add, remove } => Change::Elements { path, add, remove },
        }
    }
}
