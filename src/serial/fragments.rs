//! Cuts the encoding of a record into the entries of a journal, or the parts of a snapshot.
//!
//! A value may have megabytes, and is already in memory for its request and its dataset. So it is copied one fragment at a time.

use super::effect::Effect;
use super::format::{FIRST, LAST, Record};
use bytes::Bytes;
use std::collections::VecDeque;
use std::io::{self, Write};

/// The remaining fragments of a record. A clone shares their data.
#[derive(Clone)]
pub(crate) struct Fragments {
    /// The remaining encoding, in pieces of any length but zero.
    pieces: VecDeque<Bytes>,
    remaining_bytes: usize,
    bytes_max: usize,
    is_first: bool,
}

/// Collects an encoding, in which the long strings are shared instead of copied.
struct Encoder<'a> {
    pieces: VecDeque<Bytes>,
    /// The bytes after `pieces`.
    buffer: Vec<u8>,
    /// The long strings that are still to come, in order.
    long_strings: VecDeque<&'a Bytes>,
    piece_bytes: usize,
}

impl Record {
    /// The record's encoding, cut into entries or parts with at most this much data each.
    pub fn fragments(&self, bytes_max: usize) -> Fragments {
        let mut long_strings = VecDeque::new();
        let estimate: usize = self.effects.iter().map(Effect::bytes).sum();
        if estimate > bytes_max {
            long_strings.extend(self.effects.iter().flat_map(Effect::values).filter(|value| value.len() > bytes_max / 4));
        }

        let mut buffer = Vec::with_capacity(bytes_max.min(estimate + estimate / 8 + 64));
        buffer.push(self.format());
        let mut encoder = Encoder { pieces: VecDeque::new(), buffer, long_strings, piece_bytes: bytes_max };
        rmp_serde::encode::write(&mut encoder, self).expect("serializing to memory cannot fail");
        encoder.end_piece();

        let remaining_bytes = encoder.pieces.iter().map(Bytes::len).sum();
        Fragments { pieces: encoder.pieces, remaining_bytes, bytes_max, is_first: true }
    }
}

impl Fragments {
    /// The next fragment, if it is also the last.
    pub fn into_only(mut self) -> Option<Bytes> {
        if self.remaining_bytes <= self.bytes_max { self.next() } else { None }
    }
}

impl Iterator for Fragments {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let data_bytes = self.remaining_bytes.min(self.bytes_max);
        if data_bytes == 0 {
            return None;
        }
        self.remaining_bytes -= data_bytes;

        let first = if std::mem::take(&mut self.is_first) { FIRST } else { 0 };
        let last = if self.remaining_bytes == 0 { LAST } else { 0 };
        let length = 1 + data_bytes;
        let mut fragment = Vec::with_capacity(length);
        fragment.push(first | last);

        while fragment.len() < length {
            let piece = &mut self.pieces[0];
            fragment.extend_from_slice(&piece.split_to(piece.len().min(length - fragment.len())));
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
        debug_assert_eq!(last == LAST, self.pieces.is_empty(), "a record must end with the last of its data");
        Some(fragment.into())
    }
}

impl Encoder<'_> {
    fn end_piece(&mut self) {
        if !self.buffer.is_empty() {
            self.pieces.push_back(std::mem::take(&mut self.buffer).into());
        }
    }
}

impl Write for Encoder<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Serde passes only slices, so a long string is recognized by its address and length.
        if self.long_strings.front().is_some_and(|string| std::ptr::eq(&string[..], bytes)) {
            self.end_piece();
            self.pieces.extend(self.long_strings.pop_front().cloned());
            return Ok(bytes.len());
        }

        if self.buffer.len() + bytes.len() > self.piece_bytes {
            self.end_piece();
            self.buffer.reserve(self.piece_bytes);
        }
        self.buffer.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serial::{KeyChange, begins_record, encode, ends_record};

    fn record_with(value: &Bytes) -> Record {
        let changes = [
            KeyChange::Put(value.clone()),
            KeyChange::SetFields(vec![("short".into(), value.clone()), (value.clone(), Bytes::new())]),
            KeyChange::Insert { index: 0, elements: vec![value.clone(), "short".into(), value.clone()] },
        ];
        Record { time_ms: 7, effects: changes.map(|change| Effect::Key("key".into(), change)).into() }
    }

    #[test]
    fn fragments_of_any_size_add_up_to_the_encoding() {
        let record = record_with(&Bytes::from_iter(0..100));
        let encoded = encode(&record);

        for bytes_max in (1..700).chain([usize::MAX]) {
            let fragments = Vec::from_iter(record.fragments(bytes_max));
            assert!(fragments.iter().map(|fragment| &fragment[1..]).eq(encoded.chunks(bytes_max)), "{bytes_max}");
            for (index, fragment) in fragments.iter().enumerate() {
                assert_eq!((begins_record(fragment), ends_record(fragment)), (index == 0, index + 1 == fragments.len()));
            }
            assert_eq!(record.fragments(bytes_max).into_only().is_some(), fragments.len() == 1);
        }
    }

    #[test]
    fn long_strings_are_shared_with_the_record() {
        let value = Bytes::from(vec![0; 1_000]);
        let pieces = record_with(&value).fragments(100).pieces;
        assert_eq!(pieces.iter().filter(|piece| piece.as_ptr() == value.as_ptr()).count(), 5);
    }
}
