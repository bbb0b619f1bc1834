//! The concurrent values of a key, and their context.

use super::{Error, copy};
use crate::message::{Found, Value};
use crate::ops::siblings::{self, MalformedConflicts};
use bytes::Bytes;

pub(super) use siblings::to_bytes;

/// The concurrent values of a key, from [`GetBuilder::siblings`](crate::builder::GetBuilder::siblings).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Siblings<T> {
    /// No value if the key is missing, one normally, and several after conflicting writes.
    ///
    /// Documents that were put whole appear as they were written, with any later patches. If patches are in conflict, each copy
    /// holds all undisputed fields and one value for each of the others; every such value appears at least once. Combine them with
    /// an operation that tolerates repeats, such as union or maximum.
    pub values: Vec<T>,
    /// Pass this to a write to supersede exactly these values.
    pub context: CausalContext,
}

/// An opaque token for the versions of one key that a read or write has seen. Peers reject it for any other key or cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CausalContext(pub(super) Bytes);

impl CausalContext {
    /// The encoded token, for storage or for another process.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Restores a token from [`as_bytes`](Self::as_bytes). Peers verify it on use; an empty one counts as no context.
    pub fn from_bytes(bytes: impl AsRef<[u8]>) -> Self {
        CausalContext(copy(bytes))
    }
}

/// The value that was found, unless it has siblings.
pub(super) fn sole<'a>(key: &Bytes, found: &'a Found) -> Result<&'a Value, Error> {
    match &found.value {
        Some(value) if found.conflicts.is_empty() => Ok(value),
        _ => Err(Error::Conflict { key: key.clone() }),
    }
}

/// The bytes of [`sole`].
pub(super) fn sole_value(key: &Bytes, found: &Found) -> Result<Bytes, Error> {
    sole(key, found).map(to_bytes)
}

/// Builds [`Siblings::values`] from the response to a read of `path`.
pub(super) fn whole_values(found: &Found, path: &str) -> Result<Vec<Value>, Error> {
    siblings::whole_values(found, path).map_err(|error: MalformedConflicts| Error::Protocol(error.to_string()))
}
