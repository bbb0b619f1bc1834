//! MessagePack encoder for the frequent frame kinds, writing directly to the send buffer. The others use serde (`positional`).

use crate::message::{Attempt, Quorum, Retry, SyncMode};
use crate::ring::MemberId;
use crate::vclock::Dot;
use bytes::{BufMut, BytesMut};
use rmp::Marker;
use std::io;

/// Maximum encoded size of a dot: an array marker and two integers. Used only for estimates.
pub(super) const DOT_BYTES: usize = 19;

/// Size of the staging buffer, which amortises the per-call cost of appending to the send buffer.
const STAGING_BYTES: usize = 256;

/// Encodes MessagePack into a growable send buffer, so it cannot fail. Integers and lengths use their shortest form.
pub(super) struct BodyWriter<'a> {
    out: &'a mut BytesMut,
    staging: [u8; STAGING_BYTES],
    used: usize,
}

impl BodyWriter<'_> {
    /// Runs `write` and flushes its output to `out`.
    #[inline]
    pub(super) fn write(out: &mut BytesMut, write: impl FnOnce(&mut BodyWriter<'_>)) {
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
    pub(super) fn array(&mut self, length: usize) {
        match length {
            0..16 => self.put([Marker::FixArray(length as u8).to_u8()]),
            16..65_536 => self.put_with_marker::<2, 3>(Marker::Array16, (length as u16).to_be_bytes()),
            _ => self.put_with_marker::<4, 5>(Marker::Array32, length_u32(length).to_be_bytes()),
        }
    }

    #[inline(always)]
    pub(super) fn number(&mut self, number: impl Into<u64>) {
        match number.into() {
            number @ 0..128 => self.put([number as u8]),
            number @ 0x1_0000_0000.. => self.put_with_marker::<8, 9>(Marker::U64, number.to_be_bytes()),
            number => self.medium_number(number as u32),
        }
    }

    #[inline(never)]
    fn medium_number(&mut self, number: u32) {
        match number {
            number @ 0..256 => self.put([Marker::U8.to_u8(), number as u8]),
            number @ 256..65_536 => self.put_with_marker::<2, 3>(Marker::U16, (number as u16).to_be_bytes()),
            number => self.put_with_marker::<4, 5>(Marker::U32, number.to_be_bytes()),
        }
    }

    pub(super) fn signed(&mut self, number: i64) {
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
    pub(super) fn flag(&mut self, flag: bool) {
        self.put([if flag { Marker::True } else { Marker::False }.to_u8()]);
    }

    #[inline]
    pub(super) fn nil(&mut self) {
        self.put([Marker::Null.to_u8()]);
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        match bytes.len() {
            length @ 0..256 => self.put([Marker::Bin8.to_u8(), length as u8]),
            length @ 256..65_536 => self.put_with_marker::<2, 3>(Marker::Bin16, (length as u16).to_be_bytes()),
            length => self.put_with_marker::<4, 5>(Marker::Bin32, length_u32(length).to_be_bytes()),
        }
        self.put_all(bytes);
    }

    #[inline]
    pub(super) fn text(&mut self, text: &str) {
        match text.len() {
            length @ 0..32 => self.put([Marker::FixStr(length as u8).to_u8()]),
            length @ 32..256 => self.put([Marker::Str8.to_u8(), length as u8]),
            length @ 256..65_536 => self.put_with_marker::<2, 3>(Marker::Str16, (length as u16).to_be_bytes()),
            length => self.put_with_marker::<4, 5>(Marker::Str32, length_u32(length).to_be_bytes()),
        }
        self.put_all(text.as_bytes());
    }

    #[inline]
    pub(super) fn option<T>(&mut self, option: Option<T>, write: impl FnOnce(&mut Self, T)) {
        match option {
            None => self.nil(),
            Some(value) => write(self, value),
        }
    }

    #[inline]
    pub(super) fn list<T>(&mut self, list: &[T], write: impl Fn(&mut Self, &T)) {
        self.array(list.len());
        for item in list {
            write(self, item);
        }
    }

    #[inline]
    pub(super) fn member(&mut self, member: MemberId) {
        let mut bytes = [0; 18];
        bytes[..2].copy_from_slice(&[Marker::Bin8.to_u8(), 16]);
        bytes[2..].copy_from_slice(&member.0.to_be_bytes());
        self.put(bytes);
    }

    #[inline]
    pub(super) fn dots(&mut self, dots: &[Dot]) {
        self.list(dots, |out, dot| {
            out.array(2);
            out.number(dot.actor.0);
            out.number(dot.counter);
        });
    }

    #[inline]
    pub(super) fn quorum(&mut self, quorum: Quorum) {
        self.number(u8::from(quorum));
    }

    #[inline(always)]
    pub(super) fn sync(&mut self, sync: SyncMode) {
        let (number, interval_ms) = sync_to_wire(sync);
        self.array(2);
        self.number(number);
        self.number(interval_ms);
    }

    #[inline]
    pub(super) fn attempt(&mut self, attempt: &Attempt) {
        self.array(2);
        self.member(attempt.member);
        self.number(attempt.start.0);
    }

    #[inline]
    pub(super) fn retry(&mut self, retry: &Option<Retry>) {
        self.option(retry.as_ref(), |out, retry| {
            out.array(3);
            out.number(retry.session);
            out.number(retry.number);
            out.option(retry.first.as_ref(), BodyWriter::attempt);
        });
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

/// Encodes a sync mode as (mode number, interval in milliseconds).
pub(super) fn sync_to_wire(sync: SyncMode) -> (u8, u32) {
    match sync {
        SyncMode::Always => (0, 0),
        SyncMode::Interval(interval_ms) => (1, interval_ms),
        SyncMode::Never => (2, 0),
    }
}
