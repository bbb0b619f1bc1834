//! The values of fields as *terms*: short strings that sort bytewise. An index holds terms, and a condition is a set of their ranges.
//!
//! A term starts with its [`Rank`]. No scalar's term begins with that of another.

mod field;
mod number;
mod scalar;

pub(crate) use field::FieldTerms;
#[cfg(test)]
pub(crate) use number::Number;
pub(crate) use scalar::Scalar;

use crate::limits::ORDERED_BYTES_MAX;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first byte of a term. The ranks up to `String` are those of scalars.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rank {
    Null,
    False,
    True,
    Negative,
    Zero,
    Positive,
    String,
    Object,
    /// An array or a set. Each of its scalars has a term too.
    Array,
    /// The whole value was stored as bytes, and so has no fields.
    Bytes,
    /// The merge with another replica may have a value here that neither has.
    Unknown,
    /// A member of an array or a set. Its own term follows.
    Member,
}

/// The terms from `low` up to, but not including, `high`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TermRange {
    pub(crate) low: Bytes,
    pub(crate) high: Bytes,
}

/// A set of ranks, with a separate one for members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Ranks {
    of_fields: u16,
    of_members: u16,
}

/// True if a term may have been cut short, so that several values have it.
pub(crate) fn is_cut(term: &[u8]) -> bool {
    term.len() >= ORDERED_BYTES_MAX
}

/// The term of an array's member, given the member's own.
pub(crate) fn member_term(term: &[u8]) -> Vec<u8> {
    [&[Rank::Member as u8], term].concat()
}

impl TermRange {
    /// All terms of these ranks, and of those between them.
    pub(crate) fn of_ranks(first: Rank, last: Rank) -> TermRange {
        TermRange { low: vec![first as u8].into(), high: vec![last as u8 + 1].into() }
    }

    /// Just this term.
    pub(crate) fn of_term(term: &[u8]) -> TermRange {
        let high = Bytes::from([term, &[0]].concat());
        TermRange { low: high.slice(..term.len()), high }
    }

    pub(crate) fn is_one_term(&self) -> bool {
        self.high.split_last() == Some((&0, &self.low))
    }

    pub(crate) fn contains(&self, term: &[u8]) -> bool {
        *self.low <= *term && *term < *self.high
    }

    pub(crate) fn intersection(self, other: TermRange) -> TermRange {
        TermRange { low: self.low.max(other.low), high: self.high.min(other.high) }
    }
}

impl Ranks {
    /// Adds the rank of a term. Returns the least string above all terms of that rank.
    pub(crate) fn insert(&mut self, term: &[u8]) -> Vec<u8> {
        if term[0] == Rank::Member as u8 {
            self.of_members |= 1 << term[1];
            return vec![term[0], term[1] + 1];
        }
        self.of_fields |= 1 << term[0];
        vec![term[0] + 1]
    }

    pub(crate) fn union(self, other: Ranks) -> Ranks {
        Ranks { of_fields: self.of_fields | other.of_fields, of_members: self.of_members | other.of_members }
    }

    pub(crate) fn has_field(self, rank: Rank) -> bool {
        self.of_fields & 1 << rank as u8 != 0
    }

    pub(crate) fn has_member(self, rank: Rank) -> bool {
        self.of_members & 1 << rank as u8 != 0
    }
}
