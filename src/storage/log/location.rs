//! Record locations.

use super::frame::UNIT;

/// A record's location in nine bytes, enough to read it with one system call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Location {
    /// The segment ID.
    pub segment: u32,
    /// The record's offset in the segment, in units of 8 bytes.
    pub offset: u32,
    /// Size class: an upper bound on the size, at most an eighth too large. See [`bytes_max`](Location::bytes_max).
    pub class: u8,
}

impl Location {
    /// The location of a record of size `bytes` at offset `byte`. Both must be multiples of 8.
    pub(in crate::storage) fn new(segment: u32, byte: u64, bytes: usize) -> Location {
        assert!(byte.is_multiple_of(UNIT as u64) && bytes.is_multiple_of(UNIT), "records are aligned");
        let offset = u32::try_from(byte / UNIT as u64).expect("a segment is smaller than 32 GiB");
        Location { segment, offset, class: class(bytes) }
    }

    /// The record's byte offset in its segment.
    pub fn byte(self) -> u64 {
        u64::from(self.offset) * UNIT as u64
    }

    /// An upper bound on the record's size.
    pub fn bytes_max(self) -> usize {
        class_bytes(self.class)
    }
}

/// The size class of a record: a tiny floating-point number, three bits of fraction above a power of two, rounded up.
fn class(bytes: usize) -> u8 {
    let units = (bytes.div_ceil(UNIT) as u64).max(8);
    let exponent = units.ilog2() - 3;
    // A fraction that rounds up to 8 carries into the exponent.
    let class = u64::from(exponent) * 8 + units.div_ceil(1 << exponent) - 8;
    u8::try_from(class).expect("a record is smaller than the last class")
}

/// The size of a class in bytes: `(8 + fraction) << exponent` units of 8, capped at the maximum record size.
fn class_bytes(class: u8) -> usize {
    let units = (8 + u64::from(class & 7)) << (class >> 3);
    usize::try_from(units * UNIT as u64).unwrap_or(usize::MAX).min(crate::limits::RECORD_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_is_never_too_small_and_at_most_an_eighth_too_large() {
        for bytes in (8..100_000).step_by(8).chain((100_000..crate::limits::RECORD_BYTES_MAX).step_by(99_992)) {
            let bound = class_bytes(class(bytes));
            assert!(bound >= bytes && (bound as f64) <= (bytes as f64 * 1.125).max(64.0), "{bytes} {bound}");
        }
    }
}
