//! Batches of whole values: a frontend's reads, their brief replies, and the messages between peers.
//!
//! A request or a [`Reply`] takes four cache lines. With thousands in flight, moving them costs more than serving them.

use super::{Failure, Found, OperationId, Reply, Value};
use crate::limits::{REPLY_BYTES_PER_COST, RESERVED_READ_COST_MIN};
use crate::ring::PartitionId;
use crate::vclock::MemberReport;
use bytes::Bytes;

/// A reply without the versions and expiry, for a caller that needs at most the value.
#[derive(Clone, PartialEq, Debug)]
pub enum BriefReply {
    /// A value of plain bytes that hides no sibling.
    Bytes(Bytes),
    /// The key does not exist.
    Missing,
    /// Any other reply, and one whose quorum includes a fallback node.
    Other(Box<Reply>),
    /// The value of this key is too large to be read together with others. The caller must ask for it alone.
    Large {
        /// The key.
        key: Bytes,
        /// The cost of reading it, unless the store of this peer can tell.
        cost: Option<u32>,
    },
}

/// One peer's part in a batch of reads that another coordinates.
#[derive(Clone, PartialEq, Debug)]
pub enum ValueMessage {
    /// To an owner.
    Queries(OperationId, Vec<ValueQuery>),
    /// A result for each query, in order. The answers that wait for the owner's disk have a message of their own.
    Answers(OperationId, Vec<QueryResult>),
}

/// An owner's result for one query.
#[derive(Clone, PartialEq, Debug)]
pub enum QueryResult {
    /// The owner's state when the query arrived.
    Answered(ValueAnswer),
    /// The owner cannot answer without a disk read, or is incomplete.
    Declined,
    /// The result is in the other message.
    Omitted,
}

/// A question about an owner's replica.
#[derive(Clone, PartialEq, Debug)]
pub enum ValueQuery {
    /// The Merkle hash of a partition.
    Partition(PartitionId),
    /// The hash of a key's state.
    Digest(Bytes),
    /// The hash of a key's state, and its entry.
    Entry(Bytes),
}

/// The state of a complete replica, all of which is durable.
#[derive(Clone, PartialEq, Debug)]
pub struct ValueAnswer {
    /// The hash that was requested; 0 for an absent key.
    pub hash: u64,
    /// The packed entry. Empty unless it was requested and the key exists.
    pub entry: Bytes,
}

impl From<Failure> for BriefReply {
    fn from(failure: Failure) -> BriefReply {
        BriefReply::Other(Box::new(Reply::Failed(failure)))
    }
}

impl Found {
    /// The cost of reading this, much as its owner would have given it. `None` if that is too little to reserve.
    pub(crate) fn reserved_cost(&self) -> Option<u32> {
        if_reserved(self.read_cost())
    }

    fn read_cost(&self) -> usize {
        let cost = |value: &Value| match value {
            Value::Bytes(bytes) => bytes.len() / REPLY_BYTES_PER_COST,
            Value::Typed(typed) => typed.as_packed().len() / REPLY_BYTES_PER_COST,
            Value::Json(text) | Value::Counter(text) => text.len(),
            Value::Set(members) => members.as_packed().len(),
        };
        self.value.iter().chain(self.conflicts.iter().flat_map(|conflict| &conflict.values)).map(cost).sum()
    }
}

impl Reply {
    /// See [`Found::reserved_cost`].
    pub(crate) fn reserved_cost(&self) -> Option<u32> {
        match self {
            Reply::Found(found) => found.reserved_cost(),
            Reply::Members(found) => {
                let ranked = if let MemberReport::Ranks(ranked) = &found.report { &ranked.members[..] } else { &[] };
                let ranked_bytes: usize = ranked.iter().map(|member| size_of_val(member) + member.name.len()).sum();
                if_reserved(found.sample.read_cost() + ranked_bytes / REPLY_BYTES_PER_COST)
            }
            _ => None,
        }
    }
}

fn if_reserved(cost: usize) -> Option<u32> {
    (cost >= RESERVED_READ_COST_MIN).then(|| u32::try_from(cost).unwrap_or(u32::MAX))
}

impl BriefReply {
    /// See [`Found::reserved_cost`].
    pub(crate) fn reserved_cost(&self) -> Option<u32> {
        match self {
            BriefReply::Bytes(bytes) => if_reserved(bytes.len() / REPLY_BYTES_PER_COST),
            BriefReply::Other(reply) => reply.reserved_cost(),
            _ => None,
        }
    }

    /// Moves what it needs out of `reply`, which must not be used afterwards.
    #[inline]
    pub fn take(reply: &mut Reply) -> BriefReply {
        match reply {
            Reply::Found(Found { value: Some(Value::Bytes(bytes)), hidden: 0, conflicts, stood_in: 0, .. })
                if conflicts.is_empty() =>
            {
                BriefReply::Bytes(std::mem::take(bytes))
            }
            Reply::Missing(_) => BriefReply::Missing,
            other => BriefReply::Other(Box::new(other.take())),
        }
    }
}
