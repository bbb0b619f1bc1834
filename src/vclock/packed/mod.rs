//! The binary encoding of an entry, used both on the wire and in the WAL.
//!
//! Integers are varints unless a width in bytes is given; see `dot_set_codec` for contexts. The encoding is canonical: any input
//! that decodes re-encodes to the same bytes. The first byte selects one of three forms.
//!
//! **A plain entry** (one version at the root path, empty explicit context) has a fixed-layout header, so a put can inspect it
//! without decoding. Tag `2X` adds a length-prefixed context before the value.
//!
//! ```text
//! tag: 1 | actor: 8, big-endian | counter: 8, big-endian | time: 8, big-endian | [expiry: 8] | [life: 8]
//!   | [length, context] | value: the rest
//! tag: 1X plain, 2X plain with context; X = kind + 8 if there is an expiry
//! ```
//!
//! **Any other entry** holds the context, an author table and the leaves in (path, dot) order. `n` is a dot's sequence number.
//!
//! ```text
//! tag: 30
//! leaf count | context
//! actor count;  per actor, in order:  id: 8, big-endian | generation count
//!   per generation, in order:  generation (after the first: generation - previous - 1) | lowest n
//! lowest time in milliseconds (only if there are leaves)
//! per block except the first: offset from the first block: 4, little-endian
//! per block of 16 leaves, per leaf:
//!   path: first in its block  length, bytes
//!         otherwise           length of the prefix shared with the previous path, suffix length, suffix
//!   flags: 1 = kind (3 bits) + 8 if there is an expiry + 16 if the time has a logical part + 32 × author row (7: it follows)
//!   [row - 7] | n - the row's lowest n | milliseconds - lowest time | [logical part] | [expiry] | [life] | [whole]
//!     | length, value
//! ```
//!
//! **If any version has a life**, 80 is added to the tag, and all have that field: 0 for none. In a block, each is XORed with the
//! one before it. **If any is part of a whole value**, 01 is added, and the same holds for `whole`. Such an entry is never plain.
//!
//! Values are offsets from a minimum, rather than deltas from the previous leaf, for two reasons. A counter is generation × 2^32 +
//! n and generations are Unix seconds, so a delta across generations would take seven bytes. And each block can be decoded
//! independently.

mod decode;
mod encode;
mod plain;
#[cfg(test)]
mod tests;

pub(super) use decode::{Blocks, Run};
pub(crate) use decode::{Unpacker, live_bytes};
pub(super) use encode::{Encoder, shared_bytes};
pub(crate) use plain::split_context;
pub use plain::{PlainHeader, plain, plain_with_context};

use super::version::{Life, Version};
use super::{Dot, Entry, Kind, Path, PathError, Timestamp, Whole};
use crate::vclock::ExpiresAt;
use bytes::Bytes;

/// Why an entry or dot set cannot be decoded. The source peer or disk is faulty, and no part of the input may be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PackError {
    /// The input ends early, or a length exceeds the remaining bytes.
    #[error("the packed entry is truncated")]
    Truncated,
    /// The input has trailing bytes.
    #[error("the packed entry has trailing bytes")]
    Trailing,
    /// Unknown tag byte.
    #[error("the packed entry has the unknown form {0:#04x}")]
    Form(u8),
    /// Unknown version kind.
    #[error("a packed version has the unknown kind {0}")]
    Kind(u8),
    /// An integer is out of range or not minimally encoded.
    #[error("a packed number is out of range or not minimally encoded")]
    Number,
    /// Leaves, actors, generations or intervals are out of order.
    #[error("the packed parts are not in order")]
    Order,
    /// A dot appears twice.
    #[error("duplicate dot in the packed entry")]
    Duplicate,
    /// A path is invalid.
    #[error("a packed version has an invalid path: {0}")]
    Path(#[from] PathError),
    /// The encoding is not canonical.
    #[error("the packed entry is not canonically encoded")]
    Spelling,
    /// The decoded paths would exceed the memory limit.
    #[error("the paths of the packed entry take too much memory")]
    TooLarge,
}

const FORM: u8 = 0x70;
const LIVES: u8 = 0x80;
const WHOLES: u8 = 0x01;
const PLAIN: u8 = 0x10;
const PLAIN_CONTEXT: u8 = 0x20;
const LEAVES: u8 = 0x30;
const KIND: u8 = 0x07;
const EXPIRY: u8 = 0x08;
const LOGICAL: u8 = 0x10;
const ROW_SHIFT: u32 = 5;
/// Author rows from this index on are encoded after the flags byte.
const ROW_FOLLOWS: usize = 7;
/// Restart interval for path prefix compression.
pub(super) const BLOCK_LEAVES: usize = 16;

/// The optional fields that all leaves of an entry have.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Columns {
    pub lives: bool,
    pub wholes: bool,
}

impl Columns {
    /// Adds those that a version needs.
    #[inline]
    fn including(self, life: Life, whole: Whole) -> Columns {
        Columns { lives: self.lives || life != Life::OWN, wholes: self.wholes || whole != Whole::NONE }
    }

    #[inline]
    fn to_tag(self) -> u8 {
        LEAVES | if self.lives { LIVES } else { 0 } | if self.wholes { WHOLES } else { 0 }
    }

    /// `None` unless the tag is one of the general form.
    #[inline]
    fn of_tag(tag: u8) -> Option<Columns> {
        (tag & !(LIVES | WHOLES) == LEAVES).then_some(Columns { lives: tag & LIVES != 0, wholes: tag & WHOLES != 0 })
    }
}

/// The optional fields of the last leaf in a block, to which those of the next are relative.
#[derive(Clone, Copy, Default, Debug)]
struct Previous {
    life: Life,
    whole: Whole,
}

/// A version that borrows its encoded path and its value. A pass over these allocates nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct VersionRef<'a> {
    pub dot: Dot,
    pub path: &'a [u8],
    pub kind: Kind,
    pub value: &'a [u8],
    pub time: Timestamp,
    pub expires_at: ExpiresAt,
    pub life: Life,
    pub whole: Whole,
}

impl<'a> From<&'a Version> for VersionRef<'a> {
    #[inline]
    fn from(Version { dot, path, kind, value, time, expires_at, life, whole }: &'a Version) -> VersionRef<'a> {
        VersionRef {
            dot: *dot,
            path: path.as_bytes(),
            kind: *kind,
            value,
            time: *time,
            expires_at: *expires_at,
            life: *life,
            whole: *whole,
        }
    }
}

/// Encodes an entry.
pub fn pack(entry: &Entry) -> Bytes {
    pack_as(entry, false)
}

/// Encodes an entry with all values empty, keeping dots, paths, kinds, times and the context.
pub fn pack_without_values(entry: &Entry) -> Bytes {
    pack_as(entry, true)
}

/// Encodes an entry without its context. Requires: [`needs_general_form`].
pub(crate) fn pack_versions(entry: &Entry) -> Bytes {
    encode::pack_general(entry.live(), &super::DotSet::new(), false)
}

/// False for a single version at the root, unless that is an empty object which was put whole.
#[inline]
pub(crate) fn needs_general_form(entry: &Entry) -> bool {
    !matches!(entry.live(), [only] if only.path.is_root() && only.whole == Whole::NONE)
}

fn pack_as(entry: &Entry, omit_values: bool) -> Bytes {
    match entry.live() {
        [version] if !needs_general_form(entry) => plain::pack_root_version(version, entry.context(), omit_values),
        _ => encode::pack_general(entry.live(), entry.context(), omit_values),
    }
}

/// Decodes an entry. Its values and some of its paths are slices of `packed`, and keep it alive.
pub fn unpack(packed: &Bytes) -> Result<Entry, PackError> {
    match packed.first().ok_or(PackError::Truncated)? & FORM {
        PLAIN | PLAIN_CONTEXT => plain::unpack_root_version(packed),
        _ => decode::unpack_general(packed),
    }
}

/// Decodes only the context, the subtree at `path` and the leaves at its ancestors. Other blocks are not validated, so untrusted
/// input must be fully unpacked once.
pub fn select(packed: &Bytes, path: &Path) -> Result<Entry, PackError> {
    match packed.first().ok_or(PackError::Truncated)? & FORM {
        PLAIN | PLAIN_CONTEXT => plain::unpack_root_version(packed),
        _ => decode::select_general(packed, path),
    }
}

/// True if an entry starts like one that is not a single version at the root.
#[inline]
pub(crate) fn is_general_form(packed: &[u8]) -> bool {
    packed.first().is_some_and(|tag| Columns::of_tag(*tag).is_some())
}

/// True if an entry starts like one with a single version below the root, and no optional field.
#[inline]
pub(crate) fn has_one_member(packed: &[u8]) -> bool {
    packed.starts_with(&[LEAVES, 1])
}

/// True if an entry starts like one without versions.
pub(crate) fn has_no_versions(packed: &[u8]) -> bool {
    packed.starts_with(&[LEAVES, 0])
}

/// The number of versions that a packed entry declares.
#[inline]
pub(crate) fn count_versions(packed: &[u8]) -> Option<u64> {
    if is_general_form(packed) { super::varint::take(&mut &packed[1..]).ok() } else { Some(1) }
}

/// A lower bound on the size of an entry's encoding. It omits only a few bytes for each version.
pub(crate) fn packed_bytes_min(entry: &Entry) -> usize {
    let mut previous: &[u8] = &[];
    let mut bytes = 0;
    for VersionRef { path, value, .. } in entry.live().iter().map(VersionRef::from) {
        bytes += decode::LEAF_BYTES_MIN + path.len() - shared_bytes(previous, path) + value.len();
        previous = path;
    }
    bytes
}

/// A summary of an entry's live versions that suffices to remove them all.
#[derive(Debug)]
pub(crate) struct LiveDots {
    /// The dots, in no particular order.
    pub dots: Vec<Dot>,
    /// If true, the only terms are the expiries of the whole key.
    pub is_regular: bool,
    /// True if the entry has a counter.
    pub has_amounts: bool,
}

/// Reads the live dots of an entry in the general form, without decoding its versions.
pub(crate) fn live_dots(packed: &Bytes) -> Result<LiveDots, PackError> {
    let mut live = LiveDots { dots: Vec::new(), is_regular: true, has_amounts: false };
    Blocks::new(packed)?.for_each_leaf(|VersionRef { dot, path, kind, .. }| {
        live.dots.push(dot);
        live.has_amounts |= kind == Kind::Amount;
        live.is_regular &= kind != Kind::Term || path == super::EXPIRY_PATH.as_bytes();
    })?;
    Ok(live)
}

fn kind_of(number: u8) -> Result<Kind, PackError> {
    use Kind::*;
    [Bytes, Scalar, Array, EmptyMap, Amount, Element, Term, Typed].get(usize::from(number)).copied().ok_or(PackError::Kind(number))
}
