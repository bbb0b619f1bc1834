//! Decodes a record one effect at a time, and frees each fragment as it is passed.
//!
//! The restore of a key is one record, which may be as large as the database. Its effects together take several times that.

use super::effect::Effect;
use super::format::{FormatError, body_of, take_value};
use crate::base::msgpack;
use bytes::{Buf, Bytes};
use rmp_serde::decode::Error as DecodeError;
use std::collections::VecDeque;

/// The version, two lengths of arrays and the time take at most this many bytes.
const HEADER_BYTES_MAX: usize = 20;

pub(crate) struct RecordReader {
    /// The time of the record, in Unix milliseconds.
    pub time_ms: u64,
    remaining_effects: u32,
    /// The unread data before `pieces`.
    buffer: Bytes,
    pieces: VecDeque<Bytes>,
}

impl RecordReader {
    /// `pieces` are the record's fragments without their flags.
    pub fn new(pieces: Vec<Bytes>) -> Result<RecordReader, FormatError> {
        let mut reader = RecordReader { time_ms: 0, remaining_effects: 0, buffer: Bytes::new(), pieces: pieces.into() };
        reader.fill(HEADER_BYTES_MAX);

        let mut rest = body_of(&reader.buffer)?;
        let fields = rmp::decode::read_array_len(&mut rest).map_err(DecodeError::from)?;
        if fields != 2 {
            return Err(DecodeError::LengthMismatch(fields).into());
        }
        reader.time_ms = take_value(&mut rest)?;
        reader.remaining_effects = rmp::decode::read_array_len(&mut rest).map_err(DecodeError::from)?;
        reader.keep_last(rest.len());
        Ok(reader)
    }

    /// The time of the record with these fragments, if they are valid.
    #[cfg(feature = "cli")]
    pub fn time_of(fragments: &[Bytes]) -> Option<u64> {
        let pieces = fragments.iter().filter(|fragment| !fragment.is_empty()).map(|fragment| fragment.slice(1..)).collect();
        RecordReader::new(pieces).ok().map(|reader| reader.time_ms)
    }

    /// Extends the buffer to at least this many bytes, or to the end of the record.
    fn fill(&mut self, bytes_min: usize) {
        let mut bytes = self.buffer.len();
        let mut joined = vec![std::mem::take(&mut self.buffer)];
        while bytes < bytes_min
            && let Some(piece) = self.pieces.pop_front()
        {
            bytes += piece.len();
            joined.push(piece);
        }
        self.buffer = joined.concat().into();
    }

    fn keep_last(&mut self, bytes: usize) {
        self.buffer.advance(self.buffer.len() - bytes);
    }

    fn read_effect(&mut self) -> Result<Effect, FormatError> {
        let mut has_grown = false;
        while !self.pieces.is_empty() && msgpack::skip_values(&self.buffer, 1).is_none() {
            self.fill(8 * self.buffer.len() + 1);
            has_grown = true;
        }

        let mut rest = &self.buffer[..];
        let effect = take_value(&mut rest)?;
        if has_grown && rest.len() < self.buffer.len() / 2 {
            // The encoding of a large value must not stay in memory beside that value.
            self.buffer = Bytes::copy_from_slice(rest);
        } else {
            self.keep_last(rest.len());
        }
        Ok(effect)
    }
}

/// The caller must stop at the first error.
impl Iterator for RecordReader {
    type Item = Result<Effect, FormatError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining_effects = self.remaining_effects.checked_sub(1)?;
        Some(self.read_effect())
    }
}
