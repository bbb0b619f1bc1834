//! One round of a query: what a client asks, what the owners list, and what their coordinator concludes.
//!
//! * A *test* is a condition or the order, as the ranges of [terms](crate::vclock::terms) that meet it.
//! * The *lead* is the one test by which the owners list keys. The others only decide each listed key's *verdict*.
//! * A key's *position* is its place in the result: the term of its order, and then the key.

use super::folders::Direction;
use super::{Found, OperationId, Quorum};
use crate::limits::{FILTER_CONDITIONS_MAX, FILTER_OPERANDS_MAX, KEY_BYTES_MAX, QUERY_KEYS_MAX, TERM_BYTES_MAX};
use crate::vclock::Path;
use crate::vclock::terms::{Ranks, TermRange};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// A client's request for one round.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Query {
    pub(crate) search: Search,
    pub(crate) r: Quorum,
    /// 0 for the default.
    pub(crate) deadline_ms: u32,
    /// False if only the values that decide a verdict are needed.
    pub(crate) wants_values: bool,
    pub(crate) wants_context: bool,
    pub(crate) last_writer_wins: bool,
}

/// The keys that an owner is to list.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Search {
    pub prefix: Bytes,
    pub conditions: Vec<FieldTest>,
    pub order: Option<FieldTest>,
    pub lead: Lead,
    /// The listing continues behind this position.
    pub after: Position,
    pub direction: Direction,
    /// It ends after this many keys that may match, or once it has passed `effort` keys of any kind.
    pub limit: u32,
    pub effort: u32,
    /// Identifies the token that new indexes are charged to. The server sets it.
    pub token: u64,
}

/// It holds for a field that has a term in one of the ranges, or with `is_negated`, for one that has none.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct FieldTest {
    pub path: Path,
    pub ranges: Vec<TermRange>,
    pub is_negated: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Lead {
    /// All keys, in their order.
    Keys,
    /// The keys that may meet the condition with this index, in their order.
    Condition(u8),
    /// The keys in the order of a field. One with siblings there is listed for each.
    Order,
}

/// The default is the start.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Position {
    /// Empty if there is no order, or the term is not known.
    pub term: Bytes,
    pub key: Bytes,
}

/// The messages between a coordinator and an owner.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(private_interfaces, reason = "outside the crate, messages are only encoded and decoded")]
pub enum QueryMessage {
    /// Coordinator to owner.
    Ask(QueryAsk),
    /// Owner to coordinator.
    Answer(OperationId, QueryAnswer),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct QueryAsk {
    pub operation: OperationId,
    pub search: Search,
    /// Sorted. Without any, the owner only brings its indexes up to date, and sends no answer.
    pub partitions: Vec<u16>,
    /// The coordinator's time, by which versions have expired (Unix milliseconds).
    pub wall_ms: u64,
    /// The [fingerprint](OwnerListing::fingerprint) of the coordinator, if it lists the same partitions.
    pub fingerprint: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum QueryAnswer {
    Listing(OwnerListing),
    /// The owner has the coordinator's fingerprint, and so would list the same.
    Same,
    /// It may lack keys of these partitions.
    Incomplete(Vec<u16>),
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct OwnerListing {
    pub sightings: Vec<Sighting>,
    /// The last position that it has passed, if others follow.
    pub end: Option<Position>,
    /// The Merkle hash of all keys with the prefix in the partitions.
    pub fingerprint: u64,
    pub statistics: Statistics,
    /// True once in a while, when the owners that were not asked should hear of the query.
    pub is_news: bool,
}

/// A listed key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Sighting {
    pub position: Position,
    pub hash: u64,
    pub verdict: Verdict,
}

/// Whether one state of a key meets all tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Verdict {
    Yes,
    No,
    Unsure,
}

/// The sizes and states from which a client plans the next round.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Statistics {
    /// The keys with the prefix.
    pub keys: u64,
    /// One for each condition, and then one for the order.
    pub indexes: Vec<IndexReport>,
    /// True if the order was to lead, but cannot. Nothing has been listed then.
    pub lacks_order: bool,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct IndexReport {
    pub state: IndexState,
    /// About the number of keys that the test would list as the lead.
    pub size: u64,
    /// The ranks of all terms in the index. `None` if some term meets the test, or the index is not ready.
    pub ranks: Option<Ranks>,
}

/// From best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum IndexState {
    Ready,
    Building {
        percent_left: u8,
    },
    /// It does not fit the memory.
    Refused,
}

/// The reply to a [`Query`]. It has no hashes, which clients must not see.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Queried {
    /// The keys that may match, in the order of the lead.
    pub(crate) candidates: Vec<Candidate>,
    /// The position up to which they are complete, if others may follow.
    pub(crate) end: Option<Position>,
    /// The number of keys that were listed, including those that do not match.
    pub(crate) listed: u32,
    pub(crate) statistics: Statistics,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub position: Position,
    /// True if it is known to match at that position. Otherwise its value decides.
    pub is_match: bool,
    /// The result of a quorum read, if the coordinator had it at hand.
    pub found: Option<Box<Found>>,
}

impl Search {
    /// The conditions, and then the order.
    pub fn tests(&self) -> impl Iterator<Item = &FieldTest> {
        self.conditions.iter().chain(&self.order)
    }

    /// The index of the lead among the tests.
    pub fn lead_index(&self) -> Option<usize> {
        match self.lead {
            Lead::Keys => None,
            Lead::Condition(index) => Some(index.into()),
            Lead::Order => Some(self.conditions.len()),
        }
    }

    /// The position that the listing reaches first is less.
    pub fn compare(&self, one: &Position, other: &Position) -> Ordering {
        if self.lead != Lead::Order || one.term == other.term || one.key.is_empty() || other.key.is_empty() {
            return self.direction.compare(&one.key, &other.key);
        }
        self.direction.compare(&one.term, &other.term)
    }

    /// True if it is within all limits, and has its lead.
    pub fn is_valid(&self) -> bool {
        let is_short = |range: &TermRange| range.low.len().max(range.high.len()) <= TERM_BYTES_MAX;
        let is_lead_known = match self.lead {
            Lead::Keys => true,
            Lead::Condition(index) => usize::from(index) < self.conditions.len(),
            Lead::Order => self.order.as_ref().is_some_and(|order| order.ranges.len() == 1),
        };
        is_lead_known
            && self.conditions.len() <= FILTER_CONDITIONS_MAX
            && self.tests().all(|test| test.ranges.len() <= FILTER_OPERANDS_MAX && test.ranges.iter().all(is_short))
            && [self.limit, self.effort].iter().all(|keys| (1..=QUERY_KEYS_MAX).contains(&(*keys as usize)))
    }

    pub fn has_long_key(&self) -> bool {
        self.prefix.len().max(self.after.key.len()) > KEY_BYTES_MAX
    }
}

#[cfg(feature = "server")]
impl Search {
    /// The memory at which an owner's listing ends (bytes).
    pub fn listing_bytes_max(&self) -> usize {
        crate::limits::scan_page_bytes(self.effort as usize / 4)
    }

    /// The most that the values in a reply take (bytes). The client reads the others by itself.
    pub fn value_bytes_max(&self) -> usize {
        const VALUE_BYTES: usize = 8 << 10;
        VALUE_BYTES * (self.limit as usize).clamp(8, 64)
    }

    /// The memory of a round (bytes): the listings of two owners, and the reply.
    pub fn working_bytes(&self) -> usize {
        3 * self.listing_bytes_max() + self.value_bytes_max()
    }
}

impl FieldTest {
    pub fn has_term_among<'a>(&self, mut terms: impl Iterator<Item = &'a [u8]>) -> bool {
        terms.any(|term| self.ranges.iter().any(|range| range.contains(term)))
    }
}

impl Position {
    pub fn of_key(key: Bytes) -> Position {
        Position { term: Bytes::new(), key }
    }
}

impl Statistics {
    /// The worst state of its indexes; `None` without any.
    pub fn state(&self) -> Option<IndexState> {
        self.indexes.iter().map(|index| index.state).max()
    }
}
