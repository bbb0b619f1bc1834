//! Cuts a value into parts of a bounded size, without copying its strings.

use super::REPLY_BYTES;
use crate::message::browse::{Piece, ValuePart};
use crate::serial::Value;
use bytes::Bytes;
use std::collections::VecDeque;
use std::ops::Range;

/// Each piece counts for this much more than its bytes, which bounds a part of empty strings.
const PIECE_OVERHEAD_BYTES: usize = 16;

/// Reads a clone of a value, so later writes do not affect its parts.
pub(crate) struct ValueReader {
    value: Value,
    /// The indexes of the elements that have not been begun.
    elements: Range<usize>,
    /// The rest of the current element.
    strings: VecDeque<Bytes>,
    /// A collection of few elements is copied out of its database, so some of it seems unshared from the start.
    initial_unshared_bytes: usize,
}

impl ValueReader {
    /// A reader of up to `limit` elements, or of the rest of a string.
    pub(super) fn new(value: Value, from: u64, limit: u64) -> ValueReader {
        let length = length(&value) as u64;
        let start = from.min(length) as usize;
        let (value, elements) = match value {
            Value::String(bytes) => (Value::String(bytes.slice(start..)), 0..1),
            collection => (collection, start..from.saturating_add(limit).min(length) as usize),
        };
        let initial_unshared_bytes = value.unshared_bytes();
        ValueReader { value, elements, strings: VecDeque::new(), initial_unshared_bytes }
    }

    /// Estimates the memory of the elements that writers have replaced or deleted, and that only this reader keeps.
    pub fn pinned_bytes(&self) -> usize {
        self.value.unshared_bytes().saturating_sub(self.initial_unshared_bytes)
    }

    /// The next part, and the reader unless that part is the last.
    pub fn next_part(mut self) -> (ValuePart, Option<ValueReader>) {
        let mut pieces = Vec::new();
        let mut room = REPLY_BYTES;
        while room > 0
            && let Some(piece) = self.next_piece(room)
        {
            room = room.saturating_sub(piece.bytes.len() + PIECE_OVERHEAD_BYTES);
            pieces.push(piece);
        }

        let is_last = self.strings.is_empty() && self.elements.is_empty();
        (ValuePart { pieces, is_last }, (!is_last).then_some(self))
    }

    fn next_piece(&mut self, room: usize) -> Option<Piece> {
        if self.strings.is_empty() {
            self.strings = element(&self.value, self.elements.next()?).into();
        }

        let mut rest = self.strings.pop_front()?;
        let bytes = rest.split_to(piece_length(&rest, room));
        let ends_string = rest.is_empty();
        if !ends_string {
            self.strings.push_front(rest);
        }
        Some(Piece { bytes, ends_string, ends_element: self.strings.is_empty() })
    }
}

/// The number of elements, or the bytes of a string.
pub(super) fn length(value: &Value) -> usize {
    match value {
        Value::String(bytes) => bytes.len(),
        Value::Hash(fields) => fields.len(),
        Value::Set(members) => members.len(),
        Value::SortedSet(set) => set.ranking.len(),
        Value::List(list) => list.len(),
        Value::Stream(stream) => stream.entries.len(),
    }
}

fn element(value: &Value, index: usize) -> Vec<Bytes> {
    match value {
        Value::String(bytes) => vec![bytes.clone()],
        Value::Hash(fields) => fields.range(index..index + 1).flat_map(|(name, value)| [name, value]).collect(),
        Value::Set(members) => members.range(index..index + 1).map(|(name, ())| name).collect(),
        Value::SortedSet(set) => {
            let member = set.ranking.at(index);
            vec![member.name, member.score.to_string().into()]
        }
        Value::List(list) => vec![list.at(index)],
        Value::Stream(stream) => {
            let (id, mut strings) = stream.entries.at(index);
            strings.insert(0, id.to_string().into());
            strings
        }
    }
}

/// Exceeds `room` by up to three bytes to finish a UTF-8 character, so that each page of a text is valid text.
fn piece_length(string: &[u8], room: usize) -> usize {
    let Some(beyond) = string.get(room..) else { return string.len() };
    room + beyond.iter().take(3).take_while(|byte| matches!(**byte, 0x80..=0xbf)).count()
}
