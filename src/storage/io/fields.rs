//! Writes and reads the fields of log records and checkpoint files.

use crate::base::varint;
use bytes::{BufMut, BytesMut};

/// Appends a number in as few bytes as it needs: 1 up to 127, 2 up to 16,383, at most 10.
pub(in crate::storage) fn put_varint(out: &mut BytesMut, value: u64) {
    let mut buffer = StackBuffer::default();
    buffer.push_varint(value);
    out.extend_from_slice(buffer.bytes());
}

/// A 32-byte stack buffer that collects small fields, since each append to the output has a fixed cost.
#[derive(Default)]
pub(in crate::storage) struct StackBuffer {
    bytes: [u8; 32],
    used: usize,
}

impl StackBuffer {
    /// Appends `bytes` zeros.
    #[inline]
    pub fn skip(&mut self, bytes: usize) {
        self.used += bytes;
    }

    /// Overwrites four bytes at offset `at`.
    #[inline]
    pub fn set(&mut self, at: usize, bytes: [u8; 4]) {
        self.bytes[at..at + 4].copy_from_slice(&bytes);
    }

    /// Appends a byte.
    #[inline]
    pub fn push(&mut self, byte: u8) {
        self.bytes[self.used] = byte;
        self.used += 1;
    }

    /// Appends a varint; see [`put_varint`].
    #[inline]
    pub fn push_varint(&mut self, value: u64) {
        self.used += varint::write(&mut self.bytes[self.used..], value);
    }

    /// The contents, which must not exceed 32 bytes.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.used]
    }
}

/// Appends a length-prefixed slice.
pub(in crate::storage) fn put_slice(out: &mut BytesMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

/// A cursor over a byte slice. Reads return `None` on truncated or invalid input.
#[derive(Clone, Copy, Debug)]
pub(in crate::storage) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(in crate::storage) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes }
    }

    /// The unread bytes.
    pub(in crate::storage) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// True if nothing is left.
    pub(in crate::storage) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The next `count` bytes.
    pub(in crate::storage) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    /// Reads one byte.
    pub(in crate::storage) fn u8(&mut self) -> Option<u8> {
        Some(self.take(1)?[0])
    }

    /// A little-endian `u32`.
    pub(in crate::storage) fn u32(&mut self) -> Option<u32> {
        Some(u32::from_le_bytes(self.take(4)?.try_into().ok()?))
    }

    /// A little-endian `u64`.
    pub(in crate::storage) fn u64(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.take(8)?.try_into().ok()?))
    }

    /// A varint. The storage format does not require its shortest form.
    pub(in crate::storage) fn varint(&mut self) -> Option<u64> {
        varint::take_any_form(&mut self.rest)
    }

    /// A length-prefixed slice.
    pub(in crate::storage) fn slice(&mut self) -> Option<&'a [u8]> {
        let count = usize::try_from(self.varint()?).ok()?;
        self.take(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip() {
        for value in (0..64).flat_map(|bit| [(1u64 << bit) - 1, 1 << bit, (1 << bit) + 1]).chain([u64::MAX]) {
            let mut out = BytesMut::new();
            put_varint(&mut out, value);
            let mut reader = Reader::new(&out);
            assert_eq!(reader.varint(), Some(value));
            assert!(reader.is_empty());
            assert_eq!(Reader::new(&out[..out.len() - 1]).varint(), None, "{value} truncated");
        }
    }

    #[test]
    fn a_varint_may_be_padded_to_ten_bytes() {
        for value in (0..64).flat_map(|bit| [(1u64 << bit) - 1, 1 << bit]) {
            let mut padded = Vec::new();
            varint::put(&mut padded, value);
            while padded.len() <= 10 {
                let followed = [&padded[..], b"next"].concat();
                let mut reader = Reader::new(&followed);
                assert_eq!((reader.varint(), reader.rest()), (Some(value), &b"next"[..]), "{padded:?}");

                *padded.last_mut().unwrap() |= 0x80;
                padded.push(0);
            }
            assert_eq!(Reader::new(&padded).varint(), None, "{padded:?}");
        }
    }

    #[test]
    fn a_number_above_64_bits_is_refused() {
        assert_eq!(Reader::new(&[0xff; 11]).varint(), None);
        assert_eq!(Reader::new(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02]).varint(), None);
    }

    #[test]
    fn a_length_beyond_the_end_is_refused() {
        assert_eq!(Reader::new(&[5, 1, 2, 3, 4]).slice(), None);
        assert_eq!(Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x7f]).slice(), None);
    }
}
