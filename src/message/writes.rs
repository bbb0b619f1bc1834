//! Replicated writes that share a message, and the merge results that spare a replica its own merge.

use super::{Apply, Failure, OperationId};
use crate::vclock::{Dots, ExpiresAt, Timestamp};
use bytes::Bytes;

/// A write for an owner of its key. It is never a hint.
#[derive(Clone, PartialEq, Debug)]
pub struct ReplicatedWrite {
    /// The write itself, which any replica can merge.
    pub apply: Apply,
    /// Present if the sender's own merge had a small result, and no sibling to report.
    pub merged: Option<Box<MergeResult>>,
}

/// The state of a key after a write at its coordinator. A replica that is in the same state can store this instead of merging.
#[derive(Clone, PartialEq, Debug)]
pub struct MergeResult {
    /// The hash of the key's state before the write; 0 if it was absent.
    pub(crate) base_digest: u64,
    /// The hash of the key's state after the write.
    pub(crate) digest: u64,
    /// The packed entry after the write. It has no explicit context, and is no single version at the root. `None` if the write
    /// has all of its versions.
    pub(crate) entry: Option<Bytes>,
    /// When its first version becomes obsolete.
    pub(crate) first_expiry: ExpiresAt,
    /// When its last version expires.
    pub(crate) hidden_at: ExpiresAt,
    /// The dots that the write has added. Its other versions were live before.
    pub(crate) new_dots: Dots,
    /// The latest of their timestamps.
    pub(crate) newest: Timestamp,
}

/// A new write that its coordinator has merged with a key, from which a store makes the [`MergeResult`].
#[cfg(feature = "server")]
pub(crate) struct MergedWrite<'a> {
    pub key: &'a [u8],
    /// The hash of all versions of the key before the write.
    pub base_digest: u64,
    /// The packed write. All of its versions must be live in `merged`.
    pub write: &'a [u8],
    /// The dots that were issued for it.
    pub issued: std::ops::Range<crate::vclock::Dot>,
    /// The key's entry after the write. Its context is ignored.
    pub merged: &'a crate::vclock::Entry,
}

/// A replica's response to a write that it has not stored.
#[derive(Clone, PartialEq, Debug)]
pub struct WriteRefusal {
    pub operation: OperationId,
    pub error: Failure,
}

impl MergeResult {
    /// The size of the entry that travels beside the write.
    #[inline]
    pub(crate) fn entry_bytes(&self) -> usize {
        self.entry.as_ref().map_or(0, Bytes::len)
    }
}

impl From<Apply> for ReplicatedWrite {
    #[inline]
    fn from(apply: Apply) -> ReplicatedWrite {
        ReplicatedWrite { apply, merged: None }
    }
}
