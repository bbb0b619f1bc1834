//! The read-only requests with which the command line and the console look into serial databases, and their replies.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request that a peer answers from its own copies of the serial databases.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BrowseRequest {
    /// Returns the sizes of the databases as the peer last knew them. Only this request needs no majority.
    Databases,
    /// Reads the database with this number.
    Query(u8, BrowseQuery),
    /// Returns the next part of the value that the connection's previous request was reading.
    Continue,
}

/// A read of one database.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BrowseQuery {
    /// Returns the next keys.
    Keys(KeySearch),
    /// Returns the longest lists, streams and sorted sets among the next keys.
    Queues(KeySearch),
    /// Returns the first part of a value.
    Value {
        /// The key.
        name: Bytes,
        /// The index of the first element, or of the first byte of a string.
        from: u64,
        /// The most elements to return in all parts together.
        limit: u64,
    },
}

/// One step of a walk through a database.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeySearch {
    pub(crate) prefix: Bytes,
    /// 0, or the cursor of the previous reply. A cursor is valid at every peer.
    pub(crate) cursor: u64,
    pub(crate) limit: u64,
}

/// The reply to a [`BrowseRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BrowseReply {
    /// The databases that have keys.
    Databases(Vec<DatabaseSummary>),
    /// Some keys, perhaps none, and the next cursor unless the walk has ended.
    Keys(Vec<KeySummary>, Option<u64>),
    /// A key and the first part of its value.
    Value(KeySummary, ValuePart),
    /// A further part of the value.
    Part(ValuePart),
    /// The key does not exist.
    Missing,
}

/// The size of a database. The names of the fields are those of `henge status --json`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DatabaseSummary {
    pub(crate) db: u8,
    pub(crate) keys: u64,
    pub(crate) memory_bytes: u64,
}

/// A key without its value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeySummary {
    pub(crate) name: Bytes,
    /// The reply of TYPE.
    pub(crate) type_name: String,
    /// The number of elements, or the bytes of a string.
    pub(crate) length: u64,
    pub(crate) ttl_ms: Option<u64>,
}

/// A part of a value. It may end within an element, since one element can exceed a frame.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ValuePart {
    pub(crate) pieces: Vec<Piece>,
    pub(crate) is_last: bool,
}

/// One string of an [`Element`], or a part of that string.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub bytes: Bytes,
    pub ends_string: bool,
    pub ends_element: bool,
}

/// A field and its value, a member and its score, or the id of a stream's entry and its fields and values. An element of a list or
/// set is one string. A key of the type `string` has one such element.
pub(crate) type Element = Vec<Vec<u8>>;

impl KeySummary {
    pub(crate) fn is_string(&self) -> bool {
        self.type_name == "string"
    }
}

/// Joins consecutive pieces. The last element is incomplete unless the last piece ends it.
pub(crate) fn join_pieces(pieces: &[Piece]) -> Vec<Element> {
    let string = |pieces: &[Piece]| Vec::from_iter(pieces.iter().map(|piece| &piece.bytes[..])).concat();
    let element = |pieces: &[Piece]| Vec::from_iter(pieces.split_inclusive(|piece| piece.ends_string).map(string));
    pieces.split_inclusive(|piece| piece.ends_element).map(element).collect()
}
