//! Versions: the immutable leaves of which an entry consists.

use super::{Dot, ExpiresAt, Path, Timestamp, Whole};
use bytes::Bytes;
use smallvec::SmallVec;

/// One written leaf of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// The write's unique id.
    pub dot: Dot,
    /// The leaf's path in the document; empty for a plain value.
    pub path: Path,
    /// The value's type.
    pub kind: Kind,
    /// The value, encoded according to `kind`.
    pub value: Bytes,
    /// Hybrid logical time of the write; see [`Timestamp`].
    pub time: Timestamp,
    /// The expiry that it was written with. [`Expiries`](super::Expiries) has the effective one.
    pub expires_at: ExpiresAt,
    /// The life of its key to which it belongs.
    pub life: Life,
    /// The object that it was written with in one piece, if any.
    pub whole: Whole,
}

/// The life of its key to which a value belongs: the timestamp of the write that created or replaced the key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Life(pub Timestamp);

/// The type of a version's value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Kind {
    /// Opaque bytes.
    Bytes = 0,
    /// A JSON string, number, `true`, `false` or `null`, as JSON text. Numbers are preserved verbatim.
    Scalar = 1,
    /// An entire JSON array, as JSON text.
    Array = 2,
    /// A JSON object without members; no bytes.
    EmptyMap = 3,
    /// A counter increment, or the compacted sum of several, as a little-endian `i64`.
    Amount = 4,
    /// A set element, encoded in the last path segment.
    Element = 5,
    /// No value, but a change of the expiry of others. With bytes it is a deadline. Without, it is a legacy mark: a
    /// counter's TTL or a marker.
    Term = 6,
    /// Bytes with a content type: the type's length (1 byte, 1 to 127), the type in ASCII, then the data. See [`super::Typed`].
    Typed = 7,
}

/// A list of versions that does not allocate in the usual case of one.
pub type Versions = SmallVec<Version, 1>;

impl Life {
    /// Stands for the value's own timestamp, and takes no space when encoded.
    pub const OWN: Life = Life(Timestamp(0));
    /// Precedes every other life, so that any concurrent deadline governs the value.
    pub const FIRST: Life = Life(Timestamp(1));

    /// When it began, for a value with this timestamp.
    pub fn start(self, own: Timestamp) -> Timestamp {
        if self == Life::OWN { own } else { self.0 }
    }
}

impl Version {
    /// True if its life must be encoded.
    #[inline]
    pub fn has_life(&self) -> bool {
        self.life != Life::OWN
    }

    /// True if it alone is a whole value. Empty objects, counter amounts and set elements are only parts of one.
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.path.is_root() && matches!(self.kind, Kind::Bytes | Kind::Typed | Kind::Scalar | Kind::Array)
    }

    /// When its life began.
    pub fn born(&self) -> Timestamp {
        self.life.start(self.time)
    }
}
