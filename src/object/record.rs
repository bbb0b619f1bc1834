//! The control record of an object, which orders its publication against garbage collection.
//!
//! ```text
//! absent → Open ──publish──→ Published ──no version names it──→ Retired
//!           └─ abort, or the lease ends ─→ absent ←─ the lease ends ─┘
//! ```
//!
//! It changes only in transactions, and its lease is an ordinary TTL. It is created before the first chunk and never again, so the
//! chunks of an object without a record are garbage for good. A multipart upload starts in the state `Assembling` instead of `Open`
//! (`assembly.rs`).

use super::ObjectBackend;
use crate::backend::Runtime;
use crate::message::operation::Edit;
use crate::message::{Body, Condition, Expiry, Found, KeyStep, ObjectId, TransactionRequest, Value};
use bytes::Bytes;
use std::time::Duration;

/// A lease is renewed this many times during its term, which leaves room for failed renewals and clock skew.
pub(crate) const RENEWALS_PER_LEASE: u64 = 6;

/// The state of an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// The object is being uploaded.
    Open,
    /// The parts of a multipart upload to this key are being uploaded.
    Assembling(Bytes),
    /// The object's manifest was written under this key.
    Published(Bytes),
    /// The object's manifest is gone, but downloads may still be running.
    Retired,
}

impl Record {
    /// The inverse of [`Record::encode`].
    pub fn decode(bytes: &Bytes) -> Option<Record> {
        match &bytes[..] {
            b"o" => Some(Record::Open),
            [b'a', ..] => Some(Record::Assembling(bytes.slice(1..))),
            [b'p', _, ..] => Some(Record::Published(bytes.slice(1..))),
            b"r" => Some(Record::Retired),
            _ => None,
        }
    }

    /// The stored form.
    pub fn encode(&self) -> Bytes {
        match self {
            Record::Open => Bytes::from_static(b"o"),
            Record::Assembling(key) => [b"a", &key[..]].concat().into(),
            Record::Published(key) => [b"p", &key[..]].concat().into(),
            Record::Retired => Bytes::from_static(b"r"),
        }
    }

    pub(super) fn of(found: &Found) -> Option<Record> {
        if let Some(Value::Bytes(bytes)) = &found.value { Record::decode(bytes) } else { None }
    }

    /// An operation that requires this state.
    pub(super) fn expect(&self, id: ObjectId) -> KeyStep {
        KeyStep::new(id.record_key()).when(Condition::Equals(self.encode()))
    }

    pub(super) fn write(&self, expiry: Expiry) -> Edit {
        Edit::put(Body::Bytes(self.encode()), expiry)
    }
}

/// Keeps the chunks of an open or retired object while a stream uses them. A published record has no TTL and is left alone.
#[derive(Debug)]
pub(super) struct Lease {
    id: ObjectId,
    renewed_at: Duration,
}

impl Lease {
    pub fn new(backend: &impl ObjectBackend, id: ObjectId) -> Lease {
        Lease { id, renewed_at: backend.runtime().monotonic() }
    }

    /// The transaction that renews the lease, if that is due.
    pub fn renewal(&mut self, backend: &impl ObjectBackend) -> Option<TransactionRequest> {
        let lease_ms = backend.settings().lease_ms;
        let now = backend.runtime().monotonic();
        (now >= self.renewed_at + Duration::from_millis(lease_ms / RENEWALS_PER_LEASE)).then(|| {
            self.renewed_at = now;
            lease_renewal(self.id, lease_ms)
        })
    }
}

/// The transaction that extends an object's lease to `lease_ms` from now.
pub(crate) fn lease_renewal(id: ObjectId, lease_ms: u64) -> TransactionRequest {
    let end = Expiry::After(lease_ms);
    TransactionRequest::new([KeyStep::new(id.record_key()).when(Condition::ExpiresBefore(end)).then(Edit::expire(end))])
}

/// The key and the manifest of an object, if one replica has them.
#[cfg(feature = "server")]
pub(crate) async fn find_published(backend: &impl ObjectBackend, id: ObjectId) -> Option<(Bytes, crate::message::Manifest)> {
    use crate::message::{Quorum, Reply};

    let read = |key| backend.call(super::backend::get(key, Quorum::Exactly(1)));
    let Reply::Found(record) = read(id.record_key()).await else { return None };
    let Record::Published(key) = Record::of(&record)? else { return None };

    let Reply::Found(found) = read(key.clone()).await else { return None };
    let manifest = found.manifests().find(|manifest| manifest.id == id)?;
    Some((key, manifest))
}
