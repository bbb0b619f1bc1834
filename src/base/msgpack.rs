//! MessagePack beside serde: a faster encoder, and checks of the lengths in an input before serde allocates by them.

mod writer;

pub(crate) use writer::BodyWriter;

use rmp::Marker;
use rmp_serde::decode::Error;
use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};

/// Like `rmp_serde::from_slice`, with memory in proportion to the input. A `SmallVec` reserves whatever length is declared.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    skip_values(bytes, 1).ok_or_else(|| Error::custom("invalid or truncated MessagePack"))?;
    rmp_serde::from_slice(bytes)
}

/// Like `rmp_serde::to_vec`, for plain data, whose encoding cannot fail.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    encode_after(Vec::new(), value)
}

/// Returns `prefix`, followed by the encoding of `value`.
pub(crate) fn encode_after(prefix: Vec<u8>, value: &impl Serialize) -> Vec<u8> {
    // rmp-serde compiles the encoder of every list's elements for an owned vector, so any other writer costs a second copy.
    let mut serializer = rmp_serde::Serializer::new(prefix);
    value.serialize(&mut serializer).expect("serializing to memory cannot fail");
    serializer.into_inner()
}

/// Returns the input after the first `values` values, or `None` if they are malformed or truncated. A count of pending values
/// replaces recursion; it is bounded because each value takes at least one byte.
pub(crate) fn skip_values(bytes: &[u8], values: u64) -> Option<&[u8]> {
    skip_bounded(bytes, values, u64::MAX)
}

/// Like `skip_values`, but fails as soon as the values, including nested ones, are known to outnumber `budget`.
pub(crate) fn skip_bounded(mut bytes: &[u8], values: u64, mut budget: u64) -> Option<&[u8]> {
    let mut pending = values;
    while pending > 0 {
        if pending > budget.min(bytes.len() as u64) {
            return None;
        }
        pending -= 1;
        budget -= 1;
        let (&marker, rest) = bytes.split_first()?;
        bytes = rest;

        let (nested, skipped) = match Marker::from_u8(marker) {
            Marker::FixPos(_) | Marker::FixNeg(_) | Marker::Null | Marker::True | Marker::False => continue,
            Marker::U8 | Marker::I8 => (0, 1),
            Marker::U16 | Marker::I16 | Marker::FixExt1 => (0, 2),
            Marker::U32 | Marker::I32 | Marker::F32 => (0, 4),
            Marker::U64 | Marker::I64 | Marker::F64 => (0, 8),
            Marker::FixStr(length) => (0, u64::from(length)),
            Marker::FixArray(length) => (u64::from(length), 0),
            Marker::FixMap(length) => (2 * u64::from(length), 0),
            Marker::Str8 | Marker::Bin8 => (0, take_length::<1>(&mut bytes)?),
            Marker::Str16 | Marker::Bin16 => (0, take_length::<2>(&mut bytes)?),
            Marker::Str32 | Marker::Bin32 => (0, take_length::<4>(&mut bytes)?),
            Marker::Array16 => (take_length::<2>(&mut bytes)?, 0),
            Marker::Array32 => (take_length::<4>(&mut bytes)?, 0),
            Marker::Map16 => (2 * take_length::<2>(&mut bytes)?, 0),
            Marker::Map32 => (2 * take_length::<4>(&mut bytes)?, 0),
            Marker::FixExt2 => (0, 3),
            Marker::FixExt4 => (0, 5),
            Marker::FixExt8 => (0, 9),
            Marker::FixExt16 => (0, 17),
            Marker::Ext8 => (0, 1 + take_length::<1>(&mut bytes)?),
            Marker::Ext16 => (0, 1 + take_length::<2>(&mut bytes)?),
            Marker::Ext32 => (0, 1 + take_length::<4>(&mut bytes)?),
            Marker::Reserved => return None,
        };
        pending += nested;
        bytes = bytes.get(usize::try_from(skipped).ok()?..)?;
    }
    Some(bytes)
}

/// Consumes a big-endian length of `N` bytes.
fn take_length<const N: usize>(bytes: &mut &[u8]) -> Option<u64> {
    Some(bytes.split_off(..N)?.iter().fold(0, |length, byte| length << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use smallvec::SmallVec;

    #[test]
    fn a_length_beyond_the_input_is_refused_before_it_is_reserved() {
        assert_eq!(decode::<SmallVec<u64, 1>>(&[0x92, 1, 2]).unwrap()[..], [1, 2]);

        let error = decode::<SmallVec<u64, 1>>(&[0xdd, 0x7f, 0xff, 0xff, 0xff, 1, 2]).unwrap_err();
        assert_eq!(error.to_string(), "invalid or truncated MessagePack");
    }
}
