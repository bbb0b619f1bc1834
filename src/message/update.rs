//! A local frontend's updates: the plain writes of Redis commands, each with the read that decides it and its reply.

use super::{Expiry, Failure, Part, Quorum};
use crate::vclock::sorted::Score;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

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
    /// For the simulator: delays each write that follows a read, to widen races.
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
    /// The update takes no lock.
    Unordered,
}

/// An update and its key.
#[derive(Clone, PartialEq, Debug)]
pub struct KeyUpdate {
    /// The key.
    pub key: Bytes,
    /// The change to it.
    pub update: Update,
}

/// A command's change to one key.
#[derive(Clone, PartialEq, Debug)]
pub enum Update {
    /// Replaces the value with a string.
    Put(Bytes, Expiry),
    /// Adds to a counter, or to a string of digits.
    Add(i64),
    /// Adds to the counter at a path.
    AddAt(String, i64),
    /// Adds to a set.
    AddMembers(BTreeSet<Bytes>),
    /// Removes from a set.
    RemoveMembers(BTreeSet<Bytes>),
    /// Writes fields of a hash.
    SetFields(BTreeMap<Bytes, Bytes>),
    /// Removes fields of a hash.
    RemoveFields(BTreeSet<Bytes>),
    /// Adds members to a sorted set, or changes their scores.
    SetScores(BTreeMap<Bytes, Score>),
    /// Removes from a sorted set.
    RemoveScores(BTreeSet<Bytes>),
    /// Deletes the key.
    Delete,
    /// Makes the key expire after this many milliseconds.
    ExpireAfter(u64),
    /// Makes the key expire at a time.
    ExpireAt {
        /// Unix milliseconds.
        at_ms: u64,
        /// True if the key will be gone at once.
        is_past: bool,
    },
    /// Clears the expiry of the key, and those of its members.
    Persist,
}

/// The end of an update.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateReply {
    /// Its effect.
    pub result: Result<UpdateEffect, UpdateError>,
    /// The siblings that last-writer-wins has hidden from its reads.
    pub hidden: u32,
    /// True if fallback nodes counted towards the quorum of a read.
    pub has_sloppy_read: bool,
    /// True if they counted towards that of the write.
    pub has_sloppy_write: bool,
}

/// The result of an update, from which the replies of the commands that it combines follow.
#[derive(Clone, PartialEq, Debug)]
pub enum UpdateEffect {
    /// A string was written.
    Stored,
    /// The number after the update.
    Sum(i128),
    /// The members or fields that were added or removed.
    Changed(BTreeSet<Bytes>),
    /// True if there was a key or an expiry to change.
    Found(bool),
}

/// Why an update has no effect to report. Only a failure of kind `Unknown` may have written.
#[derive(Clone, PartialEq, Debug)]
pub enum UpdateError {
    /// The key holds another type of value.
    WrongType,
    /// The sum would leave the signed 64-bit range.
    Overflow,
    /// An unordered increment has found a string. That takes a transaction, so it must be sent again with a lock.
    NeedsLock,
    /// A read or write has failed.
    Failed(Box<Failure>),
}

impl Update {
    /// The part of the key on which the result depends.
    pub(crate) fn sample(&self) -> Part {
        match self {
            Update::AddMembers(names)
            | Update::RemoveMembers(names)
            | Update::RemoveFields(names)
            | Update::RemoveScores(names) => Part::sample_of(names),
            Update::SetFields(fields) => Part::sample_of(fields.keys()),
            Update::SetScores(scores) => Part::sample_of(scores.keys()),
            _ => Part::whole_sample(),
        }
    }

    /// The kind of request that its write is, as named in metrics.
    pub(crate) fn request_kind(&self) -> &'static str {
        match self {
            Update::Put(..) => "put",
            Update::Delete => "remove",
            Update::ExpireAfter(_) | Update::ExpireAt { .. } | Update::Persist => "expire",
            _ => "update",
        }
    }
}

/// The length of the JSON object with these fields, before escaping.
pub(crate) fn patch_bytes(fields: &BTreeMap<Bytes, Bytes>) -> usize {
    1 + fields.iter().map(|(name, value)| name.len() + value.len() + r#""":"","#.len()).sum::<usize>()
}

impl UpdateReply {
    /// A reply without siblings or fallback nodes.
    pub(crate) const fn of(result: Result<UpdateEffect, UpdateError>) -> UpdateReply {
        UpdateReply { result, hidden: 0, has_sloppy_read: false, has_sloppy_write: false }
    }
}

impl From<Failure> for UpdateError {
    fn from(failure: Failure) -> UpdateError {
        UpdateError::Failed(Box::new(failure))
    }
}

impl From<Failure> for UpdateReply {
    fn from(failure: Failure) -> UpdateReply {
        UpdateReply::of(Err(failure.into()))
    }
}
