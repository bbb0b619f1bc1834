//! Unsigned LEB128 varints: seven bits per byte, least significant first, with the top bit set on all bytes but the last.

use std::num::NonZeroUsize;

#[derive(Debug)]
pub(crate) enum VarintError {
    /// The encoding is not minimal, or the number has more than 64 bits.
    Invalid,
    Truncated,
}

/// Appends a varint of 1 to 10 bytes.
#[inline(always)]
pub(crate) fn put(out: &mut Vec<u8>, value: u64) {
    if value < 0x80 {
        out.push(value as u8);
    } else if value < 0x4000 {
        out.extend_from_slice(&[value as u8 | 0x80, (value >> 7) as u8]);
    } else {
        put_long(out, value);
    }
}

fn put_long(out: &mut Vec<u8>, value: u64) {
    let (encoded, bytes) = encode(value);
    // A copy of a fixed size needs no call.
    let end = out.len() + bytes;
    out.extend_from_slice(&encoded);
    out.truncate(end);
}

/// Like [`put`], at the start of a slice that has room for the varint. Returns its length.
#[inline(always)]
pub(crate) fn write(out: &mut [u8], value: u64) -> usize {
    if value < 0x80 {
        out[0] = value as u8;
        1
    } else if value < 0x4000 {
        out[..2].copy_from_slice(&[value as u8 | 0x80, (value >> 7) as u8]);
        2
    } else {
        write_long(out, value)
    }
}

fn write_long(out: &mut [u8], value: u64) -> usize {
    let (encoded, bytes) = encode(value);
    out[..bytes].copy_from_slice(&encoded[..bytes]);
    bytes
}

/// Returns the encoding and its length. Dot counters take nine bytes, so the bits are spread in parallel rather than in a loop.
#[inline]
pub(crate) fn encode(value: u64) -> ([u8; 10], usize) {
    let bytes = encoded_len(value);

    // Halve the low 56 bits three times, leaving seven in each byte.
    let mut low = value & 0x0fff_ffff | (value & 0x00ff_ffff_f000_0000) << 4;
    low = low & 0x0000_3fff_0000_3fff | (low & 0x0fff_c000_0fff_c000) << 2;
    low = low & 0x007f_007f_007f_007f | (low & 0x3f80_3f80_3f80_3f80) << 1;
    // Set the continuation bits.
    low |= CONTINUATION_BITS.checked_shr(64 - 8 * (bytes as u32 - 1).min(8)).unwrap_or(0);

    let mut encoded = [0; 10];
    encoded[..8].copy_from_slice(&low.to_le_bytes());
    encoded[8] = (value >> 56) as u8 & 0x7f | if bytes > 9 { 0x80 } else { 0 };
    encoded[9] = (value >> 63) as u8;
    (encoded, bytes)
}

/// The top bit of each of eight bytes.
const CONTINUATION_BITS: u64 = 0x8080_8080_8080_8080;

/// How many bytes [`put`] appends for a number.
#[inline]
pub(crate) fn encoded_len(value: u64) -> usize {
    (64 - (value | 1).leading_zeros()).div_ceil(7) as usize
}

/// Decodes a varint and advances `bytes`. Rejects non-minimal encodings.
#[inline(always)]
pub(crate) fn take(bytes: &mut &[u8]) -> Result<u64, VarintError> {
    match **bytes {
        [byte @ 0..0x80, ref rest @ ..] => {
            *bytes = rest;
            Ok(u64::from(byte))
        }
        [low, high @ 1..0x80, ref rest @ ..] => {
            *bytes = rest;
            Ok(u64::from(low & 0x7f) | u64::from(high) << 7)
        }
        _ => {
            let (value, used) = decode_long(bytes).ok_or(VarintError::Invalid)?;
            *bytes = bytes.get(used.get()..).ok_or(VarintError::Truncated)?;
            Ok(value)
        }
    }
}

/// Like [`take`], but also accepts a varint that is padded with zeros, up to ten bytes.
#[inline]
pub(crate) fn take_any_form(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).ok().or_else(|| take_padded(bytes))
}

#[cold]
fn take_padded(bytes: &mut &[u8]) -> Option<u64> {
    let mut minimal = [0; 10];
    let last = bytes.iter().take(minimal.len()).position(|byte| *byte < 0x80)?;
    let highest = bytes[..=last].iter().rposition(|byte| byte & 0x7f != 0).unwrap_or(0);
    minimal[..=highest].copy_from_slice(&bytes[..=highest]);
    minimal[highest] &= 0x7f;

    let (value, _) = decode(&minimal)?;
    *bytes = &bytes[last + 1..];
    Some(value)
}

/// Like [`decode`], for input of any length. It is not inlined, but its result fits two registers.
fn decode_long(bytes: &[u8]) -> Option<(u64, NonZeroUsize)> {
    let mut padded = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1];
    let encoded = match bytes.first_chunk() {
        Some(encoded) => encoded,
        // A truncated varint runs into the padding and so is longer than the input.
        None => {
            padded[..bytes.len()].copy_from_slice(bytes);
            &padded
        }
    };

    let (value, used) = decode(encoded)?;
    Some((value, NonZeroUsize::new(used)?))
}

/// Returns the value and its encoded length; `None` if it is non-minimal or overflows.
#[inline]
fn decode(encoded: &[u8; 10]) -> Option<(u64, usize)> {
    let low = u64::from_le_bytes(*encoded.first_chunk()?);
    let ends = !low & CONTINUATION_BITS;
    if ends != 0 {
        let bytes = ends.trailing_zeros() / 8 + 1;
        let kept = low & u64::MAX >> (64 - 8 * bytes);
        return (bytes == 1 || kept >> (8 * bytes - 8) != 0).then_some((pack_septets(kept), bytes as usize));
    }

    let value = pack_septets(low) | u64::from(encoded[8] & 0x7f) << 56;
    match (encoded[8], encoded[9]) {
        (1..0x80, _) => Some((value, 9)),
        (0x80.., 1) => Some((value | 1 << 63, 10)),
        _ => None,
    }
}

/// Concatenates the low seven bits of each byte.
#[inline]
fn pack_septets(low: u64) -> u64 {
    let pairs = low & 0x007f_007f_007f_007f | (low & 0x7f00_7f00_7f00_7f00) >> 1;
    let fours = pairs & 0x0000_3fff_0000_3fff | (pairs & 0x3fff_0000_3fff_0000) >> 2;
    fours & 0x0fff_ffff | (fours & 0x0fff_ffff_0000_0000) >> 4
}
