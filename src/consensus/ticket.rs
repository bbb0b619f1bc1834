//! The identity of a transaction across its attempts at several proposers.

use crate::base::msgpack::BodyWriter;
use crate::vclock::{Actor, Generation};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::ops::Range;

/// Names one attempt of a transaction that writes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Ticket {
    pub(crate) sender: Sender,
    /// Counts the sender's transactions in the partition, from 0.
    pub(crate) number: u64,
    /// True if an earlier attempt may have run, or may still run.
    pub(crate) is_retry: bool,
    pub(crate) closed: Closed,
}

/// The process that has taken a transaction from its client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Sender {
    pub actor: Actor,
    pub generation: Generation,
}

/// The numbers of the transactions that a sender has answered, as ascending ranges. A lower bound would not do: one transaction
/// that waits for its lock would keep the receipts of thousands.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Closed(pub SmallVec<Range<u64>, 1>);

impl Closed {
    /// Encodes it as serde would.
    pub fn write(&self, out: &mut BodyWriter<'_>) {
        out.list(&self.0, |out, range| {
            out.array(2);
            out.number(range.start);
            out.number(range.end);
        });
    }
}

#[cfg(feature = "server")]
impl Closed {
    pub fn contains(&self, number: u64) -> bool {
        self.0.get(self.0.partition_point(|range| range.end <= number)).is_some_and(|range| range.contains(&number))
    }

    /// Requires: the number is new.
    pub fn insert(&mut self, number: u64) {
        let at = self.0.partition_point(|range| range.end <= number);
        let joins_next = self.0.get(at).is_some_and(|next| next.start == number + 1);
        let end = if joins_next { self.0.remove(at).end } else { number + 1 };

        match self.0[..at].last_mut() {
            Some(previous) if previous.end == number => previous.end = end,
            _ => self.0.insert(at, number..end),
        }
    }

    /// A sender's set only grows, so this orders its copies.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|range| range.end.saturating_sub(range.start)).fold(0, u64::saturating_add)
    }
}
