//! Front coding of key and prefix lists: each item stores the length it shares with the previous one.
//!
//! ```text
//! per key:     shared: short (bytes)       | rest: short (bytes)       | the rest
//! per prefix:  shared: short (nibbles)     | rest: short (nibbles)     | the rest, two nibbles per byte, high nibble first
//! short: one byte below 128, else two: 128 + its high seven bits, its low eight bits
//! ```
//!
//! A few bytes can expand to a key of thousands, so the decoded size is limited as well as the input.

use super::body_reader::BodyReader;
use super::body_writer::BodyWriter;
use super::{Kind, WireError};
use crate::limits::{FETCH_KEYS_MAX, FRONT_CODED_BYTES_MAX, KEY_BYTES_MAX, WINDOW_FACTOR_MAX};
use crate::message::Prefix;
use bytes::Bytes;

const _: () = assert!(WINDOW_FACTOR_MAX * FETCH_KEYS_MAX * KEY_BYTES_MAX <= FRONT_CODED_BYTES_MAX);

/// A bounds-checked cursor over a byte string.
pub(super) struct Cursor<'a> {
    kind: Kind,
    field: &'static str,
    rest: &'a [u8],
}

impl<'a> Cursor<'a> {
    pub(super) fn new(kind: Kind, field: &'static str, rest: &'a [u8]) -> Cursor<'a> {
        Cursor { kind, field, rest }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    #[cold]
    pub(super) fn malformed(&self, problem: &str) -> WireError {
        WireError::Malformed { kind: self.kind.into(), what: format!("{}: {problem}", self.field) }
    }

    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or_else(|| self.malformed("shorter than its declared length"))?;
        self.rest = rest;
        Ok(taken)
    }

    pub(super) fn u64(&mut self) -> Result<u64, WireError> {
        let bytes = self.take(8)?;
        Ok(bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    pub(super) fn short(&mut self) -> Result<usize, WireError> {
        let first = usize::from(self.take(1)?[0]);
        match first {
            0..128 => Ok(first),
            _ => Ok((first & 127) << 8 | usize::from(self.take(1)?[0])),
        }
    }
}

/// Appends a number below 32,768.
pub(super) fn put_short(out: &mut Vec<u8>, number: usize) {
    match number {
        0..128 => out.push(number as u8),
        _ => {
            let number = u16::try_from(number).ok().filter(|number| *number < 1 << 15).expect("the count is below 32,768");
            out.extend([0x80 | (number >> 8) as u8, number as u8]);
        }
    }
}

pub(super) fn write_keys(out: &mut BodyWriter<'_>, keys: &[Bytes]) {
    let mut encoded = Vec::with_capacity(keys.iter().map(|key| key.len() + 2).sum());
    let mut previous: &[u8] = &[];
    for key in keys {
        let shared = previous.iter().zip(key.iter()).take_while(|(a, b)| a == b).count();
        put_short(&mut encoded, shared);
        put_short(&mut encoded, key.len() - shared);
        encoded.extend(&key[shared..]);
        previous = key;
    }
    out.bytes(&encoded);
}

pub(super) fn read_keys(kind: Kind, field: &'static str, body: &mut BodyReader<'_>) -> Result<Vec<Bytes>, WireError> {
    let encoded = body.bytes(field)?;
    let mut cursor = Cursor::new(kind, field, &encoded);
    let mut keys: Vec<Bytes> = Vec::new();
    let mut total = 0;

    while !cursor.is_empty() {
        let shared = cursor.short()?;
        let rest = cursor.short()?;
        let previous = keys.last().map_or(&[][..], |key| key);
        let shared_prefix =
            previous.get(..shared).ok_or_else(|| cursor.malformed("the shared prefix is longer than the previous item"))?;

        total += shared + rest;
        if shared + rest > KEY_BYTES_MAX || total > FRONT_CODED_BYTES_MAX {
            return Err(cursor.malformed("too long"));
        }

        keys.push([shared_prefix, cursor.take(rest)?].concat().into());
    }
    Ok(keys)
}

pub(super) fn write_prefixes(out: &mut BodyWriter<'_>, prefixes: &[Prefix]) {
    let mut encoded = Vec::with_capacity(prefixes.len() * 6);
    let mut previous: Vec<u8> = Vec::new();
    for prefix in prefixes {
        let nibbles = nibbles(prefix);
        let shared = previous.iter().zip(&nibbles).take_while(|(a, b)| a == b).count();
        put_short(&mut encoded, shared);
        put_short(&mut encoded, nibbles.len() - shared);
        put_nibbles(&mut encoded, &nibbles[shared..]);
        previous = nibbles;
    }
    out.bytes(&encoded);
}

pub(super) fn read_prefixes(kind: Kind, field: &'static str, body: &mut BodyReader<'_>) -> Result<Vec<Prefix>, WireError> {
    let encoded = body.bytes(field)?;
    let mut cursor = Cursor::new(kind, field, &encoded);
    let mut prefixes = Vec::new();
    let mut previous: Vec<u8> = Vec::new();
    let mut total = 0;

    while !cursor.is_empty() {
        let shared = cursor.short()?;
        let rest = cursor.short()?;
        if shared > previous.len() {
            return Err(cursor.malformed("the shared prefix is longer than the previous item"));
        }

        total += shared + rest;
        if shared + rest > 2 * KEY_BYTES_MAX || total > FRONT_CODED_BYTES_MAX {
            return Err(cursor.malformed("too long"));
        }

        previous.truncate(shared);
        previous.extend(take_nibbles(&mut cursor, rest)?);
        prefixes.push(prefix_of(&previous));
    }
    Ok(prefixes)
}

/// Appends nibbles, packed two per byte.
pub(super) fn put_nibbles(out: &mut Vec<u8>, nibbles: &[u8]) {
    out.extend(nibbles.chunks(2).map(|pair| pair[0] << 4 | pair.get(1).copied().unwrap_or(0)));
}

/// Reads `count` packed nibbles.
pub(super) fn take_nibbles(cursor: &mut Cursor<'_>, count: usize) -> Result<Vec<u8>, WireError> {
    let bytes = cursor.take(count.div_ceil(2))?;
    let mut nibbles: Vec<u8> = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).collect();
    nibbles.truncate(count);
    Ok(nibbles)
}

fn nibbles(prefix: &Prefix) -> Vec<u8> {
    let mut nibbles: Vec<u8> = prefix.bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).collect();
    if prefix.odd {
        nibbles.pop();
    }
    nibbles
}

fn prefix_of(nibbles: &[u8]) -> Prefix {
    let mut bytes = Vec::with_capacity(nibbles.len().div_ceil(2));
    put_nibbles(&mut bytes, nibbles);
    Prefix { bytes, odd: nibbles.len() % 2 == 1 }
}
