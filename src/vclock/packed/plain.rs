//! The encoding of plain entries: a single version at the root path.

use super::{EXPIRY, FORM, KIND, PLAIN, PLAIN_CONTEXT, PackError, kind_of};
use crate::broken::mutant;
use crate::vclock::dot_set_codec::{each_interval, spell_seen};
use crate::vclock::varint::{bytes_of, put, take_bytes, take_count};
use crate::vclock::{Actor, Dot, Entry, Interval, Kind, Path, Seen, Timestamp, Version, decode_seen};
use bytes::Bytes;
use smallvec::SmallVec;
use std::ops::Range;

/// Header size without an expiry.
const HEAD_BYTES: usize = 25;
/// Header size with an expiry.
const HEAD_EXPIRY_BYTES: usize = 33;

/// The decoded header of a plain entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plain {
    /// The write's unique id.
    pub dot: Dot,
    /// The value's type.
    pub kind: Kind,
    /// Hybrid logical time of the write.
    pub time: Timestamp,
    /// Expiry time in Unix milliseconds; 0 for never.
    pub expiry_ms: u64,
    /// The value's range in the packed bytes.
    pub value: Range<usize>,
}

/// Decodes the header of a plain entry: one version at the root path and an empty explicit context. Returns `None` for other or
/// malformed entries. Takes a few nanoseconds and does not allocate.
pub fn plain(packed: &[u8]) -> Option<Plain> {
    let tag = *packed.first()?;
    if tag & FORM != PLAIN {
        return None;
    }
    let kind = kind_of(tag & KIND).ok()?;
    let (expiry_ms, head) = match tag & EXPIRY {
        0 => (0, HEAD_BYTES),
        _ => (word(packed, HEAD_BYTES).filter(|expiry_ms| *expiry_ms != 0)?, HEAD_EXPIRY_BYTES),
    };
    let dot = Dot { actor: Actor(word(packed, 1)?), counter: word(packed, 9)? };
    Some(Plain { dot, kind, time: Timestamp(word(packed, 17)?), expiry_ms, value: head..packed.len() })
}

/// Like [`plain()`], but also accepts an explicit context, as sent by a put, and passes its intervals to `each`. Returns `None` if
/// the context is malformed.
#[inline]
pub fn plain_with_context(packed: &[u8], mut each: impl FnMut(Interval)) -> Option<Plain> {
    let tag = *packed.first()?;
    if tag & FORM != PLAIN_CONTEXT {
        return plain(packed);
    }
    let kind = kind_of(tag & KIND).ok()?;
    let (expiry_ms, head) = match tag & EXPIRY {
        0 => (0, HEAD_BYTES),
        _ => (word(packed, HEAD_BYTES).filter(|expiry_ms| *expiry_ms != 0)?, HEAD_EXPIRY_BYTES),
    };
    let dot = Dot { actor: Actor(word(packed, 1)?), counter: word(packed, 9)? };
    let time = Timestamp(word(packed, 17)?);
    let mut rest = packed.get(head..)?;
    let length = take_count(&mut rest, 1).ok()?;
    let value = packed.len() - rest.len() + length..packed.len();
    let mut is_empty = true;
    each_interval(&mut rest, |interval| {
        is_empty = false;
        each(interval);
    })
    .ok()?;
    // The context must be non-empty and match its declared length.
    (rest.len() == value.len() && !is_empty).then_some(Plain { dot, kind, time, expiry_ms, value })
}

/// A plain entry re-encoded without its context, borrowing the value.
#[derive(Clone, Copy, Debug)]
pub struct WithoutContext<'a> {
    head: [u8; HEAD_EXPIRY_BYTES],
    head_bytes: usize,
    value: &'a [u8],
}

impl WithoutContext<'_> {
    /// The header and the value, to be concatenated.
    #[inline]
    pub fn pieces(&self) -> [&[u8]; 2] {
        [&self.head[..self.head_bytes], self.value]
    }
}

/// Drops the context. `plain` must be the result of [`plain_with_context`] for `packed`.
#[inline]
pub fn without_context<'a>(packed: &'a [u8], plain: &Plain) -> WithoutContext<'a> {
    let head_bytes = if plain.expiry_ms == 0 { HEAD_BYTES } else { HEAD_EXPIRY_BYTES };
    let mut head = [0; HEAD_EXPIRY_BYTES];
    head[..HEAD_BYTES].copy_from_slice(&packed[..HEAD_BYTES]);
    head[HEAD_BYTES..head_bytes].copy_from_slice(&packed[HEAD_BYTES..head_bytes]);
    head[0] = PLAIN | packed[0] & !FORM;
    WithoutContext { head, head_bytes, value: &packed[plain.value.clone()] }
}

/// Overwrites `out` with an entry of one non-expiring version at the root path, and returns its header.
pub fn pack_plain((dot, time): (Dot, Timestamp), kind: Kind, value: &[u8], context: &Seen, out: &mut Vec<u8>) -> Plain {
    out.clear();
    spell((dot, time), (kind, 0), value, context, out);
    Plain { dot, kind, time, expiry_ms: 0, value: out.len() - value.len()..out.len() }
}

/// Encodes a single root version with its context.
pub(super) fn pack_short(version: &Version, context: &Seen, bare: bool) -> Bytes {
    let value: &[u8] = if bare { &[] } else { &version.value };
    let mut out = Vec::new();
    spell((version.dot, version.time), (version.kind, version.expiry_ms), value, context, &mut out);
    out.into()
}

fn spell((dot, time): (Dot, Timestamp), (kind, expiry_ms): (Kind, u64), value: &[u8], context: &Seen, out: &mut Vec<u8>) {
    // Sized for the usual case of one interval for each of a few owners.
    let mut coded: SmallVec<[u8; 128]> = SmallVec::new();
    if !context.is_empty() {
        spell_seen(context, |piece| coded.extend_from_slice(piece));
    }
    let form = if context.is_empty() { PLAIN } else { PLAIN_CONTEXT };
    let mut has_expiry = expiry_ms != 0;
    mutant!(ExpiryUnpacked, has_expiry &= context.is_empty());
    let (expiry, head_bytes) = if has_expiry { (EXPIRY, HEAD_EXPIRY_BYTES) } else { (0, HEAD_BYTES) };
    let mut head = [0; HEAD_EXPIRY_BYTES];
    head[0] = form | expiry | kind as u8;
    for (at, word) in [(1, dot.actor.0), (9, dot.counter), (17, time.0), (HEAD_BYTES, expiry_ms)] {
        head[at..at + 8].copy_from_slice(&word.to_be_bytes());
    }
    // With exact capacity, the conversion to `Bytes` does not allocate.
    let behind_head = if coded.is_empty() { 0 } else { bytes_of(coded.len() as u64) + coded.len() };
    out.reserve_exact(head_bytes + behind_head + value.len());
    out.extend_from_slice(&head[..head_bytes]);
    if !coded.is_empty() {
        put(out, coded.len() as u64);
        out.extend_from_slice(&coded);
    }
    out.extend_from_slice(value);
}

/// The tag byte must indicate one of the two plain forms.
pub(super) fn unpack_short(packed: &Bytes) -> Result<Entry, PackError> {
    let tag = packed[0];
    let kind = kind_of(tag & KIND)?;
    let head = if tag & EXPIRY == 0 { HEAD_BYTES } else { HEAD_EXPIRY_BYTES };
    let read = |at| word(packed, at).ok_or(PackError::Truncated);
    let dot = Dot { actor: Actor(read(1)?), counter: read(9)? };
    let time = Timestamp(read(17)?);
    let expiry_ms = if tag & EXPIRY == 0 { 0 } else { read(HEAD_BYTES)? };
    if tag & EXPIRY != 0 && expiry_ms == 0 {
        return Err(PackError::Spelling);
    }
    let mut rest = &packed[head..];
    let mut context = Seen::new();
    if tag & FORM == PLAIN_CONTEXT {
        let length = take_count(&mut rest, 1)?;
        let mut encoded = take_bytes(&mut rest, length)?;
        context = decode_seen(&mut encoded)?;
        if !encoded.is_empty() {
            return Err(PackError::Trailing);
        }
        if context.is_empty() {
            return Err(PackError::Spelling);
        }
    }
    let value = packed.slice(packed.len() - rest.len()..);
    Ok(Entry::new([Version { dot, path: Path::ROOT, kind, value, time, expiry_ms }], context))
}

fn word(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..at + 8)?.try_into().ok().map(u64::from_be_bytes)
}
