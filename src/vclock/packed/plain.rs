//! The encoding of plain entries: a single version at the root path.

use super::{EXPIRY, FORM, KIND, LIVES, PLAIN, PLAIN_CONTEXT, PackError, VersionRef, is_general_form, kind_of};
use crate::broken::unless_mutant;
use crate::vclock::Whole;
use crate::vclock::dot_set_codec::{each_interval, with_encoded};
use crate::vclock::varint::{encoded_len, put, take_bytes, take_count};
use crate::vclock::version::{Life, Version};
use crate::vclock::{Actor, Dot, DotSet, Entry, ExpiresAt, Interval, Kind, Path, Timestamp, decode_dot_set};
use bytes::Bytes;
use std::ops::Range;

/// Header size without an expiry or a life.
const HEADER_BYTES: usize = 25;
/// Header size with both.
const HEADER_BYTES_MAX: usize = HEADER_BYTES + 16;

/// The decoded header of a plain entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlainHeader {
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

impl PlainHeader {
    #[inline]
    pub(crate) fn expires_at(&self) -> ExpiresAt {
        ExpiresAt::from_stored(self.expiry_ms)
    }

    /// True if the value is plain bytes, and has not expired at this Unix time in milliseconds.
    #[inline]
    pub(crate) fn is_bytes_at(&self, wall_ms: u64) -> bool {
        self.kind == Kind::Bytes && !self.expires_at().has_passed(wall_ms)
    }
}

/// Decodes the header of a plain entry: one version at the root path and an empty explicit context. Returns `None` for other or
/// malformed entries. Takes a few nanoseconds and does not allocate.
pub fn plain(packed: &[u8]) -> Option<PlainHeader> {
    if packed.first()? & FORM != PLAIN {
        return None;
    }
    decode_header(packed).ok().map(|(header, _)| header)
}

/// The value's range is all that follows the header. `packed` must not be empty.
#[inline(always)]
fn decode_header(packed: &[u8]) -> Result<(PlainHeader, Life), PackError> {
    let tag = packed[0];
    let end = header_bytes(tag);
    let read = |at| read_u64(packed, at).ok_or(PackError::Truncated);
    let read_optional = |flag: u8, at| match tag & flag {
        0 => Ok(0),
        _ => read(at).and_then(|word| if word == 0 { Err(PackError::Spelling) } else { Ok(word) }),
    };

    let header = PlainHeader {
        kind: kind_of(tag & KIND)?,
        dot: Dot { actor: Actor(read(1)?), counter: read(9)? },
        time: Timestamp(read(17)?),
        expiry_ms: read_optional(EXPIRY, HEADER_BYTES)?,
        value: end..packed.len(),
    };
    Ok((header, Life(Timestamp(read_optional(LIVES, end - 8)?))))
}

#[inline(always)]
fn header_bytes(tag: u8) -> usize {
    HEADER_BYTES + 8 * (usize::from(tag & EXPIRY != 0) + usize::from(tag & LIVES != 0))
}

/// Like [`plain()`], but also accepts an explicit context, as sent by a put, and passes its intervals to `visit`. Returns `None` if
/// the context is malformed.
#[inline]
pub fn plain_with_context(packed: &[u8], mut visit: impl FnMut(Interval)) -> Option<PlainHeader> {
    let tag = *packed.first()?;
    if tag & FORM != PLAIN_CONTEXT {
        return plain(packed);
    }

    let (header, _) = decode_header(packed).ok()?;
    let mut rest = &packed[header.value.start..];
    let length = take_count(&mut rest, 1).ok()?;
    let value = packed.len() - rest.len() + length..packed.len();
    let mut is_empty = true;
    each_interval(&mut rest, |interval| {
        is_empty = false;
        visit(interval);
    })
    .ok()?;

    // The context must be non-empty and match its declared length.
    (rest.len() == value.len() && !is_empty).then_some(PlainHeader { value, ..header })
}

/// An entry re-encoded without its context. It borrows all that follows the context, which in a plain entry is the value.
#[derive(Clone, Copy, Debug)]
pub struct WithoutContext<'a> {
    header: [u8; HEADER_BYTES_MAX],
    header_bytes: usize,
    value: &'a [u8],
}

impl WithoutContext<'_> {
    /// The header and the value, to be concatenated.
    #[inline]
    pub fn pieces(&self) -> [&[u8]; 2] {
        [&self.header[..self.header_bytes], self.value]
    }
}

/// Drops the context. `plain` must be the result of [`plain_with_context`] for `packed`.
#[inline]
pub(super) fn without_context<'a>(packed: &'a [u8], plain: &PlainHeader) -> WithoutContext<'a> {
    let header_bytes = header_bytes(packed[0]);
    let mut header = [0; HEADER_BYTES_MAX];
    match packed.first_chunk() {
        // A copy of a fixed size needs no call.
        Some(start) => header = *start,
        None => header[..header_bytes].copy_from_slice(&packed[..header_bytes]),
    }
    header[0] = PLAIN | packed[0] & !FORM;
    WithoutContext { header, header_bytes, value: &packed[plain.value.clone()] }
}

/// Passes the context of an entry in any form to `visit`, and returns the rest, with its header if it is plain. `None` if the
/// context is malformed. The leaves of the general form are not validated.
#[inline(always)]
pub(crate) fn split_context(packed: &[u8], visit: impl FnMut(Interval)) -> Option<(WithoutContext<'_>, Option<PlainHeader>)> {
    if !is_general_form(packed) {
        let plain = plain_with_context(packed, visit)?;
        return Some((without_context(packed, &plain), Some(plain)));
    }

    let mut rest = &packed[1..];
    take_count(&mut rest, 1).ok()?;
    let prefix = &packed[..packed.len() - rest.len()];
    each_interval(&mut rest, visit).ok()?;

    // An empty context is one zero byte.
    let mut header = [0; HEADER_BYTES_MAX];
    header[..prefix.len()].copy_from_slice(prefix);
    Some((WithoutContext { header, header_bytes: prefix.len() + 1, value: rest }, None))
}

/// Encodes a single root version with its context.
pub(super) fn pack_root_version(version: &Version, context: &DotSet, omit_values: bool) -> Bytes {
    let value: &[u8] = if omit_values { &[] } else { &version.value };
    let mut out = Vec::new();
    encode(VersionRef { value, ..version.into() }, context, &mut out);
    out.into()
}

fn encode(VersionRef { dot, kind, value, time, expires_at, life, .. }: VersionRef<'_>, context: &DotSet, out: &mut Vec<u8>) {
    let form = if context.is_empty() { PLAIN } else { PLAIN_CONTEXT };
    let has_expiry = unless_mutant!(ExpiryUnpacked, !expires_at.is_never(), !expires_at.is_never() && context.is_empty());
    let tag = form | kind as u8 | if has_expiry { EXPIRY } else { 0 } | if life == Life::OWN { 0 } else { LIVES };
    let header_bytes = header_bytes(tag);

    let mut header = [0; HEADER_BYTES_MAX];
    header[0] = tag;
    for (at, word) in [(1, dot.actor.0), (9, dot.counter), (17, time.0), (HEADER_BYTES, expires_at.to_stored())] {
        header[at..at + 8].copy_from_slice(&word.to_be_bytes());
    }
    if life != Life::OWN {
        header[header_bytes - 8..header_bytes].copy_from_slice(&life.0.0.to_be_bytes());
    }

    with_encoded(context, |encoded| {
        // With exact capacity, the conversion to `Bytes` does not allocate.
        let context_bytes = if context.is_empty() { 0 } else { encoded_len(encoded.len() as u64) + encoded.len() };
        out.reserve_exact(header_bytes + context_bytes + value.len());
        out.extend_from_slice(&header[..header_bytes]);
        if !context.is_empty() {
            put(out, encoded.len() as u64);
            out.extend_from_slice(encoded);
        }
        out.extend_from_slice(value);
    });
}

/// The tag byte must indicate one of the two plain forms.
pub(super) fn unpack_root_version(packed: &Bytes) -> Result<Entry, PackError> {
    let (PlainHeader { dot, kind, time, expiry_ms, value }, life) = decode_header(packed)?;

    let mut rest = &packed[value];
    let mut context = DotSet::new();
    if packed[0] & FORM == PLAIN_CONTEXT {
        let length = take_count(&mut rest, 1)?;
        let mut encoded = take_bytes(&mut rest, length)?;
        context = decode_dot_set(&mut encoded)?;
        if !encoded.is_empty() {
            return Err(PackError::Trailing);
        }
        if context.is_empty() {
            return Err(PackError::Spelling);
        }
    }

    let value = packed.slice(packed.len() - rest.len()..);
    Ok(Entry::from_sorted(
        [Version {
            dot,
            path: Path::ROOT,
            kind,
            value,
            time,
            expires_at: ExpiresAt::from_stored(expiry_ms),
            life,
            whole: Whole::NONE,
        }],
        context,
    ))
}

fn read_u64(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..at + 8)?.try_into().ok().map(u64::from_be_bytes)
}
