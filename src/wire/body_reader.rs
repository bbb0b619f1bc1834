//! Zero-copy MessagePack decoder for the frequent frame kinds. The others use serde (`positional`).

use super::WireError;
use crate::base::msgpack::skip_values;
use crate::message::{Attempt, Quorum, Retry, SyncMode};
use crate::ring::MemberId;
use crate::vclock::{Actor, Dot, Dots, Generation, Path};
use bytes::Bytes;
use rmp::{Marker, decode};
use smallvec::SmallVec;

/// Decodes a MessagePack body. Each method takes a field name for error messages. Declared lengths are checked against the
/// remaining input before allocating. Integers may have any width.
pub(super) struct BodyReader<'a> {
    /// The number of the frame's kind, for errors.
    kind: u8,
    /// The frame that contains `rest`. Decoded byte strings are slices of it.
    frame: &'a Bytes,
    rest: &'a [u8],
}

impl<'a> BodyReader<'a> {
    /// `body` must be a slice of `frame`.
    #[inline]
    pub(super) fn new(kind: impl Into<u8>, frame: &'a Bytes, body: &'a [u8]) -> BodyReader<'a> {
        BodyReader { kind: kind.into(), frame, rest: body }
    }

    #[cold]
    pub(super) fn malformed(&self, field: &str, problem: &str) -> WireError {
        WireError::Malformed { kind: self.kind, what: format!("{field}: {problem}") }
    }

    /// Enters an array of at least `known` positional fields. Returns the number of extra fields from a newer version, which the
    /// caller must `skip` after reading the known ones.
    #[inline(always)]
    pub(super) fn fields(&mut self, field: &str, known: u32) -> Result<u32, WireError> {
        let count = self.array_length().ok_or_else(|| self.malformed(field, "expected an array"))?;
        count.checked_sub(known).ok_or_else(|| self.malformed(field, &format!("{count} fields where {known} are needed")))
    }

    /// Decodes the first `known` fields of an array, and skips any that a newer version has appended.
    #[inline]
    pub(super) fn array<T>(
        &mut self,
        field: &str,
        known: u32,
        read: impl FnOnce(&mut Self) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let extra = self.fields(field, known)?;
        let value = read(self)?;
        self.skip(extra)?;
        Ok(value)
    }

    /// Skips values of any type. Does not recurse, so deep nesting cannot overflow the stack.
    #[inline]
    pub(super) fn skip(&mut self, values: u32) -> Result<(), WireError> {
        if values == 0 {
            return Ok(());
        }
        self.rest =
            skip_values(self.rest, u64::from(values)).ok_or_else(|| self.malformed("additional fields", "invalid or truncated"))?;
        Ok(())
    }

    /// Consumes `values` if the input starts with those bytes.
    #[inline]
    pub(super) fn consume_prefix(&mut self, values: &[u8]) -> bool {
        let rest = self.rest.strip_prefix(values);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Returns the next value, of any type, still encoded.
    pub(super) fn value(&mut self, field: &str) -> Result<&'a [u8], WireError> {
        let after = skip_values(self.rest, 1).ok_or_else(|| self.malformed(field, "invalid or truncated"))?;
        let value = &self.rest[..self.rest.len() - after.len()];
        self.rest = after;
        Ok(value)
    }

    /// Fails if there are trailing bytes.
    #[inline]
    pub(super) fn finish(self) -> Result<(), WireError> {
        match self.rest.len() {
            0 => Ok(()),
            _ => Err(self.malformed("end", "trailing bytes after the body's array")),
        }
    }

    /// Reads an array length, with a fast path for the short form.
    #[inline]
    fn array_length(&mut self) -> Option<u32> {
        match *self.rest {
            [marker @ 0x90..=0x9f, ref rest @ ..] => {
                self.rest = rest;
                Some(u32::from(marker & 0x0f))
            }
            _ => decode::read_array_len(&mut self.rest).ok(),
        }
    }

    /// Reads an unsigned integer, with fast paths for the common encodings.
    #[inline(always)]
    fn integer(&mut self) -> Option<u64> {
        match *self.rest {
            [number @ 0..=0x7f, ref rest @ ..] => {
                self.rest = rest;
                Some(u64::from(number))
            }
            [0xce, a, b, c, d, ref rest @ ..] => {
                self.rest = rest;
                Some(u64::from(u32::from_be_bytes([a, b, c, d])))
            }
            [0xcf, a, b, c, d, e, f, g, h, ref rest @ ..] => {
                self.rest = rest;
                Some(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
            }
            _ => decode::read_int(&mut self.rest).ok(),
        }
    }

    #[inline]
    fn byte_length(&mut self) -> Option<u32> {
        match *self.rest {
            [0xc4, length, ref rest @ ..] => {
                self.rest = rest;
                Some(u32::from(length))
            }
            _ => decode::read_bin_len(&mut self.rest).ok(),
        }
    }

    /// Reads an unsigned integer that must fit `T`.
    #[inline(always)]
    pub(super) fn number<T: TryFrom<u64>>(&mut self, field: &str) -> Result<T, WireError> {
        let number = self.integer().ok_or_else(|| self.malformed(field, "expected an unsigned integer"))?;
        T::try_from(number).map_err(|_| self.malformed(field, &format!("{number} is out of range")))
    }

    pub(super) fn signed(&mut self, field: &str) -> Result<i64, WireError> {
        decode::read_int(&mut self.rest).map_err(|_| self.malformed(field, "expected a 64-bit integer"))
    }

    /// Expects nil.
    pub(super) fn nil(&mut self, field: &str) -> Result<(), WireError> {
        match self.rest.split_first() {
            Some((&first, rest)) if first == Marker::Null.to_u8() => {
                self.rest = rest;
                Ok(())
            }
            _ => Err(self.malformed(field, "expected nil")),
        }
    }

    #[inline]
    pub(super) fn flag(&mut self, field: &str) -> Result<bool, WireError> {
        decode::read_bool(&mut self.rest).map_err(|_| self.malformed(field, "expected true or false"))
    }

    /// A byte string, as a slice of the frame.
    #[inline]
    pub(super) fn bytes(&mut self, field: &str) -> Result<Bytes, WireError> {
        self.raw(field).map(|bytes| self.frame.slice_ref(bytes))
    }

    /// An encoded path. A long one is a slice of the frame.
    #[inline]
    pub(super) fn path(&mut self, field: &str) -> Result<Path, WireError> {
        Path::from_slice_of(self.frame, self.raw(field)?).map_err(|_| self.malformed(field, "invalid path encoding"))
    }

    /// A byte string that outlives the frame.
    pub(super) fn copied_bytes(&mut self, field: &str) -> Result<Bytes, WireError> {
        self.raw(field).map(Bytes::copy_from_slice)
    }

    #[inline(always)]
    fn raw(&mut self, field: &str) -> Result<&'a [u8], WireError> {
        let length = self.byte_length().ok_or_else(|| self.malformed(field, "expected a byte string"))?;
        self.take(field, length)
    }

    #[inline]
    pub(super) fn text(&mut self, field: &str) -> Result<String, WireError> {
        let length = decode::read_str_len(&mut self.rest).map_err(|_| self.malformed(field, "expected a string"))?;
        let bytes = self.take(field, length)?;
        std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| self.malformed(field, "the text is not UTF-8"))
    }

    #[inline]
    fn take(&mut self, field: &str, length: u32) -> Result<&'a [u8], WireError> {
        let (taken, rest) =
            self.rest.split_at_checked(length as usize).ok_or_else(|| self.malformed(field, "shorter than its declared length"))?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    pub(super) fn option<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, WireError>) -> Result<Option<T>, WireError> {
        match self.rest.split_first() {
            Some((&first, rest)) if first == Marker::Null.to_u8() => {
                self.rest = rest;
                Ok(None)
            }
            _ => read(self).map(Some),
        }
    }

    /// Reads a list. `item_bytes_min` is the smallest encoded item size, used to reject an impossible length before allocating.
    #[inline]
    pub(super) fn list<T>(
        &mut self,
        field: &str,
        item_bytes_min: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let length = self.list_length(field, item_bytes_min)?;
        let mut list = Vec::with_capacity(length);
        for _ in 0..length {
            list.push(read(self)?);
        }
        Ok(list)
    }

    /// Like `list`, but stores short lists inline.
    #[inline(always)]
    pub(super) fn small_list<T, const INLINE: usize>(
        &mut self,
        field: &str,
        item_bytes_min: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<SmallVec<T, INLINE>, WireError> {
        let length = self.list_length(field, item_bytes_min)?;
        let mut small_list = if length > INLINE { SmallVec::with_capacity(length) } else { SmallVec::new() };
        for _ in 0..length {
            small_list.push(read(self)?);
        }
        Ok(small_list)
    }

    #[inline]
    fn list_length(&mut self, field: &str, item_bytes_min: usize) -> Result<usize, WireError> {
        let length = self.array_length().ok_or_else(|| self.malformed(field, "expected a list"))? as usize;
        if length.saturating_mul(item_bytes_min) > self.rest.len() {
            return Err(self.malformed(field, "shorter than its declared length"));
        }
        Ok(length)
    }

    #[inline]
    pub(super) fn member(&mut self, field: &str) -> Result<MemberId, WireError> {
        let bytes = self.raw(field)?;
        let bytes = bytes.try_into().map_err(|_| self.malformed(field, "a member id must be 16 bytes"))?;
        Ok(MemberId(u128::from_be_bytes(bytes)))
    }

    #[inline]
    pub(super) fn dots(&mut self, field: &str) -> Result<Dots, WireError> {
        self.small_list(field, 3, |body| {
            let extra = body.fields(field, 2)?;
            let dot = Dot { actor: Actor(body.number(field)?), counter: body.number(field)? };
            body.skip(extra)?;
            Ok(dot)
        })
    }

    #[inline]
    pub(super) fn quorum(&mut self, field: &str) -> Result<Quorum, WireError> {
        self.number::<u8>(field).map(Quorum::from)
    }

    #[inline(always)]
    pub(super) fn sync(&mut self, field: &str) -> Result<SyncMode, WireError> {
        let extra = self.fields(field, 2)?;
        let number = self.number(field)?;
        let interval_ms = self.number(field)?;
        self.skip(extra)?;
        sync_from_wire(number, interval_ms).ok_or_else(|| self.malformed(field, "expected 0, 1 or 2"))
    }

    #[inline]
    pub(super) fn attempt(&mut self, field: &str) -> Result<Attempt, WireError> {
        let extra = self.fields(field, 2)?;
        let attempt = Attempt { member: self.member(field)?, generation: Generation(self.number(field)?) };
        self.skip(extra)?;
        Ok(attempt)
    }

    #[inline]
    pub(super) fn retry(&mut self, field: &str) -> Result<Option<Retry>, WireError> {
        self.option(|body| {
            let extra = body.fields(field, 3)?;
            let retry = Retry {
                session: body.number(field)?,
                number: body.number(field)?,
                first: body.option(|body| body.attempt(field))?,
            };
            body.skip(extra)?;
            Ok(retry)
        })
    }
}

/// Inverse of `sync_to_wire`; `None` for an unknown mode. `interval_ms` applies only to the interval mode.
pub(super) fn sync_from_wire(number: u8, interval_ms: u32) -> Option<SyncMode> {
    match number {
        0 => Some(SyncMode::Always),
        1 => Some(SyncMode::Interval(interval_ms)),
        2 => Some(SyncMode::Never),
        _ => None,
    }
}
