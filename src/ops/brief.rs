//! Small forms of the most frequent requests and replies.
//!
//! A [`Request`] or [`Reply`] takes four cache lines. With thousands in flight, moving them costs more than serving them.

use super::{Read, Written};
use crate::message::{Failure, Found, Reply, Request, Value};
use bytes::Bytes;

/// Majority reads of whole keys, resolved by last-writer-wins. They are independent of each other.
#[derive(Debug)]
pub struct ValueReads(pub Vec<Bytes>);

/// A reply without the versions, acks and expiry, for a caller that needs at most the value.
#[derive(Clone, PartialEq, Debug)]
pub enum BriefReply {
    /// A value of plain bytes that hides no sibling.
    Bytes(Bytes),
    Missing,
    Written,
    Other(Box<Reply>),
}

impl ValueReads {
    /// The read of one key.
    #[inline]
    pub(crate) fn of(key: Bytes) -> Read {
        Read { last_writer_wins: true, ..Read::of(key) }
    }

    #[inline]
    pub(crate) fn request_for(key: Bytes) -> Request {
        ValueReads::of(key).into_request()
    }
}

impl BriefReply {
    /// Moves what it needs out of `reply`, which must not be used afterwards.
    #[inline]
    pub fn take(reply: &mut Reply) -> BriefReply {
        match reply {
            Reply::Found(Found { value: Some(Value::Bytes(bytes)), hidden: 0, .. }) => BriefReply::Bytes(std::mem::take(bytes)),
            Reply::Missing(_) => BriefReply::Missing,
            Reply::Written(_) => BriefReply::Written,
            other => BriefReply::Other(Box::new(std::mem::replace(other, Reply::Formed))),
        }
    }

    /// The result of a write.
    #[inline]
    pub(crate) fn into_written(self) -> Result<(), Failure> {
        if let BriefReply::Other(reply) = self { Written::of(*reply).map(drop) } else { Ok(()) }
    }
}
