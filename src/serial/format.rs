//! The values of a journal's keys. See `spec/journal-format.md`.

use super::effect::{Effect, Mismatch};
use crate::base::msgpack;
use bytes::Bytes;
use rmp_serde::decode::Error as DecodeError;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use twox_hash::XxHash3_64;

/// The first byte of an encoded value is the oldest format that can express it, so that earlier releases read all they can.
const FORMAT_1: u8 = 1;
/// Adds the expiries of fields.
const FORMAT_2: u8 = 2;
/// An entry costs a key and a read, however short it is.
const ENTRY_WEIGHT_MIN: u64 = 1 << 10;

/// Flags in the first byte of a fragment.
pub(super) const FIRST: u8 = 1;
pub(super) const LAST: u8 = 2;

/// Why a journal cannot be read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FormatError {
    #[error("it has format {0}, and this release reads formats {FORMAT_1} and {FORMAT_2}")]
    Version(u8),
    #[error("a record is incomplete")]
    Incomplete,
    #[error("a record is malformed: {0}")]
    Malformed(#[from] rmp_serde::decode::Error),
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    #[error("its entries do not lead to its head")]
    Diverged,
}

impl FormatError {
    /// True if data is missing. Otherwise data is present that makes no sense, which another release may be able to read.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self, FormatError::Incomplete | FormatError::Diverged)
    }
}

/// The end of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    pub position: u64,
    /// A hash of all entries. After the loss of a majority, a position alone could stand for two histories.
    pub digest: u64,
    /// The cost of replaying all entries, in bytes.
    pub weight: u64,
}

/// Effects that apply together.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Unix milliseconds.
    pub time_ms: u64,
    pub effects: Vec<Effect>,
}

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Catalog {
    pub snapshot: Snapshot,
    /// Set while the next snapshot is written. Each of its parts changes it at random.
    pub upload: Option<u64>,
    /// The end of all parts that have been written. Those of an abandoned upload lie beyond the snapshot's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written_parts: Option<u64>,
}

/// The default is the empty database at the start of the journal.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub head: Head,
    pub parts: Range<u64>,
    pub bytes: u64,
}

/// The first entry and the first part that have not been deleted.
#[derive(Clone, Copy, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Floor {
    pub entry: u64,
    pub part: u64,
}

impl Head {
    /// The head after one more entry.
    pub fn then(self, entry: &[u8]) -> Head {
        Head {
            position: self.position.wrapping_add(1),
            digest: XxHash3_64::oneshot_with_seed(self.digest, entry),
            weight: self.weight.saturating_add(ENTRY_WEIGHT_MIN.max(entry.len() as u64)),
        }
    }
}

impl Catalog {
    pub fn first_unused_part(&self) -> u64 {
        self.snapshot.parts.end.max(self.written_parts.unwrap_or(0))
    }
}

impl Record {
    /// A fragment that begins a record, and has none of its data.
    pub const EMPTY_START: Bytes = Bytes::from_static(&[FIRST]);

    /// The first byte of the record's encoding.
    pub(super) fn format(&self) -> u8 {
        if self.effects.iter().any(Effect::needs_format_2) { FORMAT_2 } else { FORMAT_1 }
    }
}

/// True if this is the first fragment of its record.
pub(crate) fn begins_record(fragment: &[u8]) -> bool {
    fragment.first().is_some_and(|flags| flags & FIRST != 0)
}

/// True if this is the last fragment of its record.
pub(crate) fn ends_record(fragment: &[u8]) -> bool {
    fragment.first().is_some_and(|flags| flags & LAST != 0)
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    msgpack::encode_after(vec![FORMAT_1], value).into()
}

pub(crate) fn decode<T: DeserializeOwned>(encoded: &[u8]) -> Result<T, FormatError> {
    take_value(&mut body_of(encoded)?)
}

/// Decodes the first value of `input`, and advances past it. The value's lengths are checked before anything is allocated.
pub(super) fn take_value<T: DeserializeOwned>(input: &mut &[u8]) -> Result<T, FormatError> {
    let rest = msgpack::skip_values(input, 1).ok_or_else(|| DecodeError::custom("invalid or truncated MessagePack"))?;
    Ok(rmp_serde::from_slice(std::mem::replace(input, rest))?)
}

pub(super) fn body_of(encoded: &[u8]) -> Result<&[u8], FormatError> {
    match encoded {
        [FORMAT_1 | FORMAT_2, body @ ..] => Ok(body),
        [other, ..] => Err(FormatError::Version(*other)),
        [] => Err(FormatError::Incomplete),
    }
}
