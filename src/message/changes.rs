//! The change feed: a consumer's request and its page, and the messages with which a coordinator compares a cursor with the owners.

use super::{Failure, Found, OperationId};
use crate::ring::database::{DATABASES_PREFIX, prefix_covers};
use crate::ring::{PartitionId, partition_of, routing_key};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The keys that a consumer follows. Only one that takes snapshots may follow those of other databases than 0.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Subject {
    /// One key.
    Key(Bytes),
    /// All keys that start with this.
    Prefix(Bytes),
    /// All keys of all databases.
    AllDatabases,
}

/// A request for the page that follows a cursor.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ChangesRequest {
    /// The keys to follow.
    pub subject: Subject,
    /// The cursor of the previous page; empty if the consumer's copy is empty.
    pub cursor: Bytes,
    /// The most events in the page.
    pub limit: u32,
    /// How long to wait for a change.
    pub wait_ms: u32,
    /// Keys to deliver again, although they may not have changed.
    pub refresh: Vec<Bytes>,
    /// True if the events have one value in place of siblings.
    pub last_writer_wins: bool,
    /// True if no keys are to be listed. From here on, the fields follow the request in its frame, where protocol 9 ignores them.
    #[serde(skip)]
    pub from_now: bool,
    /// True if the consumer understands [`ChangesReply::PartialReset`].
    #[serde(skip)]
    pub takes_partial_resets: bool,
    /// True if the value of each event is the key's encoded [`KeySnapshot`](super::KeySnapshot).
    #[serde(skip)]
    pub takes_snapshots: bool,
    /// If present, a new cursor covers only the partition of this key.
    #[serde(skip)]
    pub partition_of: Option<Bytes>,
}

/// The response to a [`ChangesRequest`].
pub type ChangesResult = Result<ChangesReply, Failure>;

/// See [`ChangesResult`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ChangesReply {
    /// The next page.
    Page(ChangesPage),
    /// No reachable owner can lead from the cursor to its own state. The consumer must start again with an empty copy.
    Gone,
    /// Like `Gone`, for some partitions. The consumer removes their keys from its copy, and then saves the cursor.
    PartialReset {
        /// The partitions.
        reset: PartialReset,
        /// The cursor for the next request.
        cursor: Bytes,
    },
}

/// The partitions whose keys a consumer must remove from its copy. The feed then lists them again.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartialReset {
    /// Their numbers, in ascending order.
    pub partitions: Vec<u16>,
    /// How many partitions the cluster has.
    pub partition_count: u16,
}

/// The consumer applies the events, and then saves the cursor.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ChangesPage {
    /// Each key with its current value, or with `None` if it has none.
    pub events: Vec<(Bytes, Option<Found>)>,
    /// The cursor for the next request.
    pub cursor: Bytes,
    /// If present, the copy has every write that a majority of owners acknowledged before this time (Unix milliseconds).
    pub as_of_ms: Option<u64>,
    /// The coordinator's wall clock, by which values expire (Unix milliseconds).
    pub time_ms: u64,
}

impl ChangesPage {
    #[cfg(feature = "server")]
    pub(crate) fn approximate_bytes(&self) -> usize {
        let events = self.events.iter().map(|(key, found)| key.len() + found.as_ref().map_or(0, Found::approximate_bytes));
        self.cursor.len() + events.sum::<usize>()
    }
}

/// A message of the feed between a coordinator and an owner.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum FeedMessage {
    /// Asks what has changed since a cursor. From then on the owner logs a prefix's changes.
    Question(Question),
    /// The response to a question.
    Answer(Answer),
    /// A key of the subject has changed since the recipient's last question.
    Notice(Subject),
}

/// See [`FeedMessage::Question`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Question {
    /// The comparison.
    pub operation: OperationId,
    /// The keys to compare.
    pub subject: Subject,
    /// The coordinator's wall clock. The owner stamps later changes with it.
    pub time_ms: u64,
    /// If present, the answer also names the keys of all changes that have this stamp or a later one.
    pub recent_ms: Option<u64>,
    /// The owner leaves out the remaining partitions once it has named this many keys.
    pub limit: u32,
    /// True if the coordinator may wait, and so needs a notice at the next change.
    pub wants_notice: bool,
    /// The partitions, in the order in which to answer.
    pub partitions: Vec<PartitionQuestion>,
}

/// What a cursor says about one partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PartitionQuestion {
    /// The partition.
    pub partition: PartitionId,
    /// The states that the consumer's copy equals. Each is the sum of the hashes of the subject's keys at a replica, or a bookmark.
    pub fingerprints: SmallVec<u64, 1>,
    /// The keys that those states describe.
    pub listed: Listed,
    /// The keys whose hashes the coordinator needs.
    pub delivered: Vec<Bytes>,
}

/// How far the initial listing of a partition has got. A later stage is greater.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Listed {
    /// It has not begun.
    #[default]
    None,
    /// Up to this key, inclusive.
    UpTo(Bytes),
    /// It has ended.
    All,
}

/// See [`FeedMessage::Answer`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The comparison.
    pub operation: OperationId,
    /// `None` for a partition of which the owner has no complete replica. Those past the limit or not in memory are left out.
    pub partitions: Vec<(PartitionId, Option<ReplicaView>)>,
}

/// One replica's state under a subject, taken in one step.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaView {
    /// The sum of the hashes of the subject's keys.
    pub fingerprint: u64,
    /// The hashes of the question's delivered keys, in order. That of an absent key is 0.
    pub delivered: Vec<u64>,
    /// `None` if the owner's log leads back to none of the cursor's fingerprints.
    pub difference: Option<Difference>,
}

/// The way from a cursor to a replica's state.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Difference {
    /// The listed keys that may differ, and the next keys of the listing, in ascending order and with their hashes.
    pub keys: Vec<(Bytes, u64)>,
    /// How far the listing gets with them.
    pub listed: Listed,
    /// Present if further keys have changed. The cursor takes it in place of the fingerprint, and only this owner can continue it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bookmark: Option<u64>,
}

impl PartialReset {
    /// True if a key is in one of the partitions.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.partition_count.is_power_of_two() && self.partitions.binary_search(&partition_of(key, self.partition_count).0).is_ok()
    }
}

impl Subject {
    /// The key or the prefix. All databases have a name that is neither.
    pub fn as_bytes(&self) -> &Bytes {
        static ALL_DATABASES: Bytes = Bytes::from_static(DATABASES_PREFIX);
        match self {
            Subject::Key(bytes) | Subject::Prefix(bytes) => bytes,
            Subject::AllDatabases => &ALL_DATABASES,
        }
    }

    /// True if a key is one of those followed.
    pub fn covers(&self, key: &[u8]) -> bool {
        match self {
            Subject::Key(own) => own == key,
            Subject::Prefix(prefix) => prefix_covers(prefix, key) && !super::is_internal_key(key),
            Subject::AllDatabases => !super::is_internal_key(key),
        }
    }

    /// True if its keys share a partition, as those under a prefix with a complete hash tag do.
    pub(crate) fn has_one_partition(&self) -> bool {
        match self {
            Subject::Key(_) => true,
            Subject::Prefix(prefix) => routing_key(prefix) != super::key_name(prefix),
            Subject::AllDatabases => false,
        }
    }
}

impl Listed {
    /// True if the listing has reached a key.
    pub fn includes(&self, key: &[u8]) -> bool {
        match self {
            Listed::None => false,
            Listed::UpTo(last) => key <= &last[..],
            Listed::All => true,
        }
    }
}

impl ReplicaView {
    /// The keys in its difference.
    pub fn keys(&self) -> &[(Bytes, u64)] {
        self.difference.as_ref().map_or(&[], |difference| &difference.keys)
    }

    /// The bookmark in its difference.
    pub fn bookmark(&self) -> Option<u64> {
        self.difference.as_ref()?.bookmark
    }
}
