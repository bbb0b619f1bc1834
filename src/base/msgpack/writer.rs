//! A MessagePack encoder for frequent values, with the same output as serde's.

use bytes::{BufMut, BytesMut};
use rmp::Marker;
use std::io;

/// Size of the staging buffer, which amortises the per-call cost of appending to the buffer.
const STAGING_BYTES: usize = 256;

/// Encodes MessagePack into a growable buffer, so it cannot fail. Integers and lengths use their shortest form.
pub(crate) struct BodyWriter<'a> {
    out: &'a mut BytesMut,
    staging: [u8; STAGING_BYTES],
    used: usize,
}

impl BodyWriter<'_> {
    /// Runs `write` and flushes its output to `out`.
    #[inline]
    pub(crate) fn write(out: &mut BytesMut, write: impl FnOnce(&mut BodyWriter<'_>)) {
        let mut body = BodyWriter { out, staging: [0; STAGING_BYTES], used: 0 };
        write(&mut body);
        body.flush();
    }

    fn flush(&mut self) {
        self.out.put_slice(&self.staging[..self.used]);
        self.used = 0;
    }

    #[inline]
    fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        if self.used + N > STAGING_BYTES {
            self.flush();
        }
        self.staging[self.used..self.used + N].copy_from_slice(&bytes);
        self.used += N;
    }

    #[inline(always)]
    fn put_all(&mut self, bytes: &[u8]) {
        match self.staging.get_mut(self.used..).and_then(|free| free.get_mut(..bytes.len())) {
            Some(free) => {
                free.copy_from_slice(bytes);
                self.used += bytes.len();
            }
            None => self.put_unstaged(bytes),
        }
    }

    #[inline(never)]
    fn put_unstaged(&mut self, bytes: &[u8]) {
        self.flush();
        self.out.put_slice(bytes);
    }

    /// Appends a marker and an `N`-byte number. `M` must be `N + 1`.
    #[inline]
    fn put_with_marker<const N: usize, const M: usize>(&mut self, marker: Marker, number: [u8; N]) {
        let mut bytes = [0; M];
        bytes[0] = marker.to_u8();
        bytes[1..].copy_from_slice(&number);
        self.put(bytes);
    }

    #[inline(always)]
    pub(crate) fn array(&mut self, length: usize) {
        match length {
            0..16 => self.put([const { Marker::FixArray(0).to_u8() } | length as u8]),
            16..65_536 => self.put_with_marker::<2, 3>(Marker::Array16, (length as u16).to_be_bytes()),
            _ => self.put_with_marker::<4, 5>(Marker::Array32, length_u32(length).to_be_bytes()),
        }
    }

    #[inline(always)]
    pub(crate) fn number(&mut self, number: impl Into<u64>) {
        match number.into() {
            number @ 0..128 => self.put([number as u8]),
            number @ 0x1_0000_0000.. => self.put_with_marker::<8, 9>(Marker::U64, number.to_be_bytes()),
            number => self.medium_number(number as u32),
        }
    }

    #[inline(never)]
    fn medium_number(&mut self, number: u32) {
        match number {
            number @ 0..256 => self.put([const { Marker::U8.to_u8() }, number as u8]),
            number @ 256..65_536 => self.put_with_marker::<2, 3>(Marker::U16, (number as u16).to_be_bytes()),
            number => self.put_with_marker::<4, 5>(Marker::U32, number.to_be_bytes()),
        }
    }

    pub(crate) fn signed(&mut self, number: i64) {
        match number {
            -32..0 => self.put([Marker::FixNeg(number as i8).to_u8()]),
            -0x80..-32 => self.put([Marker::I8.to_u8(), number as i8 as u8]),
            -0x8000..-0x80 => self.put_with_marker::<2, 3>(Marker::I16, (number as i16).to_be_bytes()),
            -0x8000_0000..-0x8000 => self.put_with_marker::<4, 5>(Marker::I32, (number as i32).to_be_bytes()),
            i64::MIN..-0x8000_0000 => self.put_with_marker::<8, 9>(Marker::I64, number.to_be_bytes()),
            0.. => self.number(number.unsigned_abs()),
        }
    }

    #[inline]
    pub(crate) fn flag(&mut self, flag: bool) {
        self.put([if flag { const { Marker::True.to_u8() } } else { const { Marker::False.to_u8() } }]);
    }

    #[inline]
    pub(crate) fn nil(&mut self) {
        self.put([const { Marker::Null.to_u8() }]);
    }

    #[inline(always)]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        match bytes.len() {
            length @ 0..256 => self.put([const { Marker::Bin8.to_u8() }, length as u8]),
            length @ 256..65_536 => self.put_with_marker::<2, 3>(Marker::Bin16, (length as u16).to_be_bytes()),
            length => self.put_with_marker::<4, 5>(Marker::Bin32, length_u32(length).to_be_bytes()),
        }
        self.put_all(bytes);
    }

    #[inline]
    pub(crate) fn text(&mut self, text: &str) {
        match text.len() {
            length @ 0..32 => self.put([Marker::FixStr(length as u8).to_u8()]),
            length @ 32..256 => self.put([Marker::Str8.to_u8(), length as u8]),
            length @ 256..65_536 => self.put_with_marker::<2, 3>(Marker::Str16, (length as u16).to_be_bytes()),
            length => self.put_with_marker::<4, 5>(Marker::Str32, length_u32(length).to_be_bytes()),
        }
        self.put_all(text.as_bytes());
    }

    #[inline]
    pub(crate) fn option<T>(&mut self, option: Option<T>, write: impl FnOnce(&mut Self, T)) {
        match option {
            None => self.nil(),
            Some(value) => write(self, value),
        }
    }

    #[inline]
    pub(crate) fn list<T>(&mut self, list: &[T], write: impl Fn(&mut Self, &T)) {
        self.array(list.len());
        for item in list {
            write(self, item);
        }
    }

    /// Starts a map of this many pairs.
    #[cfg(feature = "server")]
    pub(crate) fn map(&mut self, length: usize) {
        match length {
            0..16 => self.put([Marker::FixMap(length as u8).to_u8()]),
            16..65_536 => self.put_with_marker::<2, 3>(Marker::Map16, (length as u16).to_be_bytes()),
            _ => self.put_with_marker::<4, 5>(Marker::Map32, length_u32(length).to_be_bytes()),
        }
    }

    /// The length of the buffer, with all that has been written.
    pub(crate) fn position(&self) -> usize {
        self.out.len() + self.used
    }
}

/// For serde, which writes a few bytes at a time.
impl io::Write for BodyWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline(always)]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.put_all(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        BodyWriter::flush(self);
        Ok(())
    }
}

/// Callers pass only lengths that fit a frame.
fn length_u32(length: usize) -> u32 {
    u32::try_from(length).expect("a length within a frame fits in u32")
}
