//! Reads the numbers and byte strings of a packed entry.

use super::PackError;
use crate::base::varint::{self, VarintError};
pub(super) use crate::base::varint::{encode, encoded_len, put};

/// Decodes a varint and advances `bytes`. Rejects non-minimal encodings.
#[inline(always)]
pub(super) fn take(bytes: &mut &[u8]) -> Result<u64, PackError> {
    varint::take(bytes).map_err(|error| match error {
        VarintError::Invalid => PackError::Number,
        VarintError::Truncated => PackError::Truncated,
    })
}

/// Decodes a count of items of at least `bytes_each` bytes. Rejects counts that the remaining input cannot hold, which bounds
/// allocations by the input size.
#[inline(always)]
pub(super) fn take_count(bytes: &mut &[u8], bytes_each: usize) -> Result<usize, PackError> {
    let count = take(bytes)?;
    let max_count = bytes.len() / bytes_each;
    usize::try_from(count).ok().filter(|count| *count <= max_count).ok_or(PackError::Truncated)
}

/// Consumes `count` bytes.
#[inline]
pub(super) fn take_bytes<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], PackError> {
    let (taken, rest) = bytes.split_at_checked(count).ok_or(PackError::Truncated)?;
    *bytes = rest;
    Ok(taken)
}

/// Consumes `N` bytes as an array.
#[inline]
pub(super) fn take_array<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], PackError> {
    let (taken, rest) = bytes.split_first_chunk().ok_or(PackError::Truncated)?;
    *bytes = rest;
    Ok(*taken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::check;
    use proptest::prelude::*;

    #[test]
    fn varints_round_trip_at_seven_bits_per_byte() {
        let number = (any::<u64>(), 0u32..64).prop_map(|(number, shift)| number >> shift);
        check("numbers", 4_000, number, |number| {
            let mut out = Vec::new();
            put(&mut out, number);
            prop_assert_eq!(out.len(), (64 - number.leading_zeros()).max(1).div_ceil(7) as usize);
            prop_assert_eq!(out.len(), encoded_len(number));
            prop_assert_eq!(take(&mut out.as_slice()), Ok(number));
            Ok(())
        });
    }

    #[test]
    fn only_minimal_encodings_are_accepted() {
        let bytes = prop::collection::vec(prop_oneof![Just(0u8), Just(0x80), Just(0xff), any::<u8>()], 0..12);
        check("varint encodings", 8_000, bytes, |bytes| {
            let mut rest = bytes.as_slice();
            if let Ok(number) = take(&mut rest) {
                let mut out = Vec::new();
                put(&mut out, number);
                prop_assert_eq!(&bytes[..bytes.len() - rest.len()], &out[..]);
            }
            Ok(())
        });
        assert_eq!(take(&mut &[0x80, 0][..]), Err(PackError::Number));
        assert_eq!(take(&mut &[0xff; 10][..]), Err(PackError::Number));
        assert_eq!(take(&mut &[0x80][..]), Err(PackError::Truncated));
    }
}
