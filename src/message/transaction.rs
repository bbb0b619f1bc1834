//! Transactions: read keys of one partition, test them and write, as one linearizable operation.

use super::operation::OperationResult;
use super::transaction_request::{KeyStep, OVERHEAD, TransactionRequest};
use super::{Body, ETag, Found, ObjectId, Receipt, RestoreMode, Value};
use crate::vclock::ExpiresAt;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Operations that run in order, each on the result of the last. If one fails or its condition is false, none has any effect.
///
/// All keys must be equal or share a `{hash tag}`, or only a partition if all are restored. A transaction needs a majority of their
/// owners, and is always synced.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Transaction {
    /// 1 to `limits::TRANSACTION_OPERATIONS_MAX` operations, of at most `limits::TRANSACTION_BYTES_MAX` bytes in all.
    pub operations: Vec<KeyOperation>,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
}

/// One step of a [`Transaction`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyOperation {
    /// The key.
    pub key: Bytes,
    /// The dotted path that is tested and returned; empty for the whole key. A mutation has its own path.
    ///
    /// A [sample path](crate::vclock::Selection::sample_path) tests and returns the whole key, but its tag covers only the sampled
    /// paths, and the returned value may omit the others.
    pub path: String,
    /// All must hold.
    pub conditions: Vec<Condition>,
    /// The write, if any. It supersedes every sibling in its way.
    pub mutation: Option<Mutation>,
    /// Whether to return the previous value.
    pub wants_value: bool,
    /// Whether that value's conflicts are resolved by last-writer-wins.
    pub last_writer_wins: bool,
}

/// A test of a value. An expired value is absent. Tests of contents, type and expiry apply to the last writer's sibling. A set or
/// document expires with the last of its members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    /// There is no value.
    Absent,
    /// There is a value.
    Present,
    /// There is a value with one of these tags.
    Matches(Vec<ETag>),
    /// There is no value with one of these tags.
    NoneMatches(Vec<ETag>),
    /// There is a value whose bytes, JSON text or decimal digits are these. A large object equals nothing.
    Equals(Bytes),
    /// The opposite of `Equals`.
    Differs(Bytes),
    /// The value is absent or is not a set.
    NotASet,
    /// The value is absent or is not a counter.
    NotACounter,
    /// There is a value that expires before this time. With [`Expiry::Never`], one that expires at all.
    ExpiresBefore(Expiry),
    /// There is a value that outlives this time.
    ExpiresAfter(Expiry),
    /// There is a value that never expires.
    Persistent,
    /// The value is absent, or is not a large object of more than this many bytes.
    NoObjectAbove(u64),
    /// No sibling is this large object.
    LacksObject(ObjectId),
    /// The contents of the whole key do not have this digest, which is 0 for an absent key. See `spec/client-protocol.md`.
    DigestDiffers(u128),
    /// There is a value of this type. A sorted set of the Redis frontend has none of them.
    HasType(ValueType),
    /// The key exists, and meets this condition of a query, such as `status="open"`. Its path starts at the root of the document,
    /// whatever the operation's path. If the field has siblings, each must meet it.
    Meets(String),
    /// Always true. The result's number is the *mark* of the key's partition, which changes whenever a transaction of several keys
    /// writes there. It must be the only condition of a transaction that writes nothing.
    #[doc(hidden)]
    Mark,
    /// Like `Mark`. It also asks that the partition's other transactions wait, for a moment at most.
    #[doc(hidden)]
    MarkAndHold,
    /// Like `Mark`. It also ends that request.
    #[doc(hidden)]
    MarkAndRelease,
}

/// The types that [`Condition::HasType`] tells apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ValueType {
    /// Bytes of any size, a counter, or JSON other than an object.
    String,
    /// A set.
    Set,
    /// A JSON object.
    Map,
}

impl ValueType {
    /// The type of a value.
    pub fn of(value: &Value) -> ValueType {
        match value {
            Value::Set(_) => ValueType::Set,
            Value::Json(json) if json.starts_with(b"{") => ValueType::Map,
            _ => ValueType::String,
        }
    }
}

/// The write of a [`KeyOperation`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Mutation {
    /// Replaces the whole value.
    Put(Body, Expiry),
    /// Deletes the subtree at a dotted path, or the key if that is empty.
    Delete(String),
    /// Sets a dotted path to a JSON text.
    Set(String, Bytes, Expiry),
    /// Applies an RFC 7396 merge patch.
    Merge(Bytes, Expiry),
    /// Changes the expiry of the key, if it exists. A time in the past deletes it.
    Expire(Expiry),
    /// Appends to the value's bytes, and keeps its content type and expiry. A document or counter becomes bytes.
    Append(Bytes),
    /// Adds to a value that is a decimal `i64`, or to 0 if there is none, and keeps its type and expiry. The digits may be in
    /// a JSON string, or be followed by a newline. Any other value, or an overflow, is a `BadRequest`. If a counter is a losing
    /// sibling of the value, it fails as `TooManySiblings`.
    Add(i64),
    /// Like `Put`, but supersedes only the versions in a signed context. Others become siblings.
    PutWithContext(Body, Expiry, Bytes),
    /// Writes a key from a backup, with its siblings, timestamps and expiry times. See `spec/client-protocol.md`. The result has
    /// a [`Restored`](super::Restored) as its number, and neither a new tag nor a receipt.
    Restore(Bytes, RestoreMode),
    /// Adds the first list of members to the set at a dotted path, and removes the second. A member of both is added. Adding
    /// to a value of another type is a `BadRequest`.
    Elements(String, Vec<Bytes>, Vec<Bytes>, Expiry),
    /// Like `Add`, for the number or the string of digits at a dotted path of a document. A missing one becomes a string.
    AddToField(String, i64),
    /// Appends the elements of a JSON array to the array at a dotted path, or creates it. Any other value there is a `BadRequest`,
    /// and one with siblings fails as `TooManySiblings`. Without an expiry, the array keeps its own, or gets the key's.
    AppendElements(String, Bytes, Option<Expiry>),
    /// Adds to the counter or integer at a dotted path, or creates a counter. The expiry is as for `AppendElements`.
    Increment(String, i64, Option<Expiry>),
    /// Deletes the key if all of its values have an expiry. The result then has the size of their large objects as its number.
    /// Only peers may send it.
    #[doc(hidden)]
    Evict,
}

/// When a value expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expiry {
    /// The value never expires.
    Never,
    /// This many milliseconds after the transaction is evaluated, by its proposer's clock.
    After(u64),
    /// At this time, in Unix milliseconds.
    At(u64),
    /// When the current value does: for a set or document, when the last of its members does.
    Keep,
}

/// The result of a transaction that was evaluated.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TransactionOutcome {
    /// One result per operation, up to and including that with a false condition.
    pub results: Vec<KeyResult>,
    /// The index of the false condition in the last operation that has a result. Nothing was written then.
    pub failed_condition: Option<u32>,
    /// Higher than the tokens of all earlier transactions on these keys; 0 if nothing was written.
    pub fencing_token: u64,
    /// True if the results have lost their values and receipts in a failover. Only peers exchange such outcomes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_abridged: bool,
}

/// The result of a [`KeyOperation`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyResult {
    /// The tag at the operation's path before the mutation; `None` if there was no value.
    pub previous_etag: Option<ETag>,
    /// The value at the operation's path before the mutation, with a context, if it was requested.
    pub previous: Option<Found>,
    /// The tag at the operation's path afterwards.
    pub etag: Option<ETag>,
    /// Present if the mutation was applied. It lists no acks if there was nothing to change, or if another proposer committed it.
    pub receipt: Option<Receipt>,
    /// The new length after an append, or the sum after an addition.
    pub number: Option<i64>,
    /// The result of a Redis command's operation, in place of a number. Only peers exchange it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) outcome: Option<OperationResult>,
    /// In an abridged result with an outcome, the [digest](Found::string_digest) of the value that was left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) previous_digest: Option<u64>,
}

impl Transaction {
    /// A transaction with the default timeout.
    pub fn new(operations: impl IntoIterator<Item = KeyOperation>) -> Transaction {
        Transaction { operations: operations.into_iter().collect(), deadline_ms: 0 }
    }

    /// True if it writes nothing, and so can always be repeated.
    pub fn is_read_only(&self) -> bool {
        self.operations.iter().all(|operation| operation.mutation.is_none())
    }

    /// The size that counts towards `limits::TRANSACTION_BYTES_MAX`. It exceeds the encoded size of the operations.
    pub fn bytes(&self) -> usize {
        // The text of a sample is longer than its paths.
        let paths: usize = self.operations.iter().map(|operation| operation.path.len()).sum();
        let steps = self.operations.iter().map(|operation| KeyStep::from(operation.clone().at("")));
        paths + TransactionRequest::new(steps).bytes()
    }
}

impl KeyOperation {
    /// An operation that only reports the key's tag.
    pub fn new(key: impl Into<Bytes>) -> KeyOperation {
        KeyOperation { key: key.into(), ..KeyOperation::default() }
    }

    /// Tests and returns a dotted path instead of the whole key.
    #[must_use]
    pub fn at(self, path: impl Into<String>) -> KeyOperation {
        KeyOperation { path: path.into(), ..self }
    }

    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, condition: Condition) -> KeyOperation {
        self.conditions.push(condition);
        self
    }

    /// Sets the mutation.
    #[must_use]
    pub fn then(self, mutation: Mutation) -> KeyOperation {
        KeyOperation { mutation: Some(mutation), ..self }
    }

    /// Requests the previous value.
    #[must_use]
    pub fn returning_value(self) -> KeyOperation {
        KeyOperation { wants_value: true, ..self }
    }
}

impl Condition {
    /// The text of a [`Condition::Meets`].
    pub(crate) fn field_test(&self) -> Option<&str> {
        if let Condition::Meets(text) = self { Some(text) } else { None }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Condition::Matches(tags) | Condition::NoneMatches(tags) => OVERHEAD * (1 + tags.len()),
            Condition::Equals(value) | Condition::Differs(value) => OVERHEAD + value.len(),
            Condition::Meets(text) => OVERHEAD + text.len(),
            _ => OVERHEAD,
        }
    }
}

impl Expiry {
    /// The expiry that sets exactly this time.
    pub(crate) fn exactly(expires_at: ExpiresAt) -> Expiry {
        expires_at.unix_ms().map_or(Expiry::Never, Expiry::At)
    }

    /// `current` is the expiry of the value, if there is one.
    pub(crate) fn resolve(self, current: Option<ExpiresAt>, wall_ms: u64) -> ExpiresAt {
        match self {
            Expiry::Never => ExpiresAt::NEVER,
            Expiry::After(ttl_ms) => ExpiresAt::at(wall_ms.saturating_add(ttl_ms)),
            Expiry::At(at_ms) => ExpiresAt::at(at_ms),
            Expiry::Keep => current.unwrap_or(ExpiresAt::NEVER),
        }
    }
}

impl TransactionOutcome {
    /// True if every condition held.
    pub fn succeeded(&self) -> bool {
        self.failed_condition.is_none()
    }

    /// Whether there is one result for each step that ran, so that callers can index them. The transaction has `steps`.
    pub(crate) fn answers(&self, steps: usize) -> bool {
        let results = self.results.len();
        if self.succeeded() { results == steps } else { (1..=steps).contains(&results) }
    }
}
