//! The binary encoding of dot sets.
//!
//! ```text
//! actor count: varint
//! per actor, in order:  id: 8 bytes, big-endian | interval count: varint
//!   per interval, in order:  first: varint (later intervals: first - previous last - 2) | last - first: varint
//! ```
//! The empty set is a single zero byte. The encoding is canonical.

use super::varint::{encode, take, take_array, take_count};
use super::{Actor, DotSet, Interval, PackError};

/// Minimum encoded size of an actor: id, count and one interval.
const ACTOR_BYTES_MIN: usize = 11;
/// Minimum encoded size of an interval.
const INTERVAL_BYTES_MIN: usize = 2;

/// Appends an encoded dot set to `out`.
pub fn encode_dot_set(set: &DotSet, out: &mut Vec<u8>) {
    with_encoded(set, |encoded| out.extend_from_slice(encoded));
}

/// Lends the encoding of a dot set to `finish`. Only that of a large set is allocated.
#[inline]
pub(super) fn with_encoded(set: &DotSet, finish: impl FnOnce(&[u8])) {
    let mut spilled = Vec::new();
    let mut chunk = Chunk { bytes: [0; CHUNK_BYTES], used: 0 };
    chunk.push_varint(set.runs().count() as u64);

    for (actor, intervals) in set.runs() {
        chunk.reserve(size_of::<Actor>() + VARINT_BYTES_MAX, &mut spilled);
        chunk.push(actor.0.to_be_bytes(), size_of::<Actor>());
        chunk.push_varint(intervals.len() as u64);
        each_pair(intervals, |gap, length| {
            chunk.reserve(2 * VARINT_BYTES_MAX, &mut spilled);
            chunk.push_varint(gap);
            chunk.push_varint(length);
        });
    }

    let mut encoded = &chunk.bytes[..chunk.used];
    if !spilled.is_empty() {
        spilled.extend_from_slice(encoded);
        encoded = &spilled;
    }
    finish(encoded);
}

struct Chunk {
    bytes: [u8; CHUNK_BYTES],
    used: usize,
}

/// Enough for three actors with one interval each.
const CHUNK_BYTES: usize = 128;
const VARINT_BYTES_MAX: usize = 10;

impl Chunk {
    #[inline]
    fn reserve(&mut self, bytes: usize, spilled: &mut Vec<u8>) {
        if self.used + bytes > CHUNK_BYTES {
            spilled.extend_from_slice(&self.bytes[..self.used]);
            self.used = 0;
        }
    }

    /// Appends the first `used` bytes.
    #[inline]
    fn push<const N: usize>(&mut self, bytes: [u8; N], used: usize) {
        self.bytes[self.used..self.used + N].copy_from_slice(&bytes);
        self.used += used;
    }

    #[inline(always)]
    fn push_varint(&mut self, number: u64) {
        if number < 0x80 {
            self.push([number as u8], 1);
            return;
        }

        let (varint, used) = encode(number);
        self.push(varint, used);
    }
}

/// Yields the encoded (gap, length) pair of each of an actor's intervals.
#[inline]
fn each_pair(intervals: &[Interval], mut visit: impl FnMut(u64, u64)) {
    let mut last = None;
    for interval in intervals {
        visit(last.map_or(interval.first, |last| interval.first - last - 2), interval.last - interval.first);
        last = Some(interval.last);
    }
}

/// Decodes a dot set and advances `bytes`. Accepts only the canonical encoding: sorted actors, and sorted, non-adjacent intervals.
pub fn decode_dot_set(bytes: &mut &[u8]) -> Result<DotSet, PackError> {
    let mut set = DotSet::new();
    each_interval(bytes, |interval| set.append(interval))?;
    Ok(set)
}

/// Like `decode_dot_set`, but passes the intervals to `visit` instead of building a set.
#[inline]
pub(super) fn each_interval(bytes: &mut &[u8], mut visit: impl FnMut(Interval)) -> Result<(), PackError> {
    let mut previous: Option<Actor> = None;
    for _ in 0..take_count(bytes, ACTOR_BYTES_MIN)? {
        let actor = Actor(u64::from_be_bytes(take_array(bytes)?));
        let intervals = take_count(bytes, INTERVAL_BYTES_MIN)?;
        if previous.is_some_and(|previous| previous >= actor) || intervals == 0 {
            return Err(PackError::Order);
        }
        previous = Some(actor);

        let mut last: Option<u64> = None;
        for _ in 0..intervals {
            let gap = take(bytes)?;
            let length = take(bytes)?;
            let base = last.map_or(Some(0), |last| last.checked_add(2)).ok_or(PackError::Number)?;
            let first = base.checked_add(gap).ok_or(PackError::Number)?;
            let interval = Interval { actor, first, last: first.checked_add(length).ok_or(PackError::Number)? };
            visit(interval);
            last = Some(interval.last);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::{check, dot_set, mangled};
    use proptest::prelude::*;
    use std::cell::Cell;

    fn encoded(set: &DotSet) -> Vec<u8> {
        let mut out = Vec::new();
        encode_dot_set(set, &mut out);
        out
    }

    #[test]
    fn dot_set_round_trips_and_leaves_trailing_bytes() {
        check("dot sets", 4_000, dot_set(), |set| {
            let mut bytes = encoded(&set);
            bytes.push(77);
            let mut rest = bytes.as_slice();
            prop_assert_eq!(decode_dot_set(&mut rest).unwrap(), set);
            prop_assert_eq!(rest, &[77]);
            Ok(())
        });
    }

    #[test]
    fn only_canonical_encodings_are_accepted() {
        let accepted = Cell::new(0u32);
        check("mangled dot sets", 20_000, mangled(dot_set().prop_map(|set| encoded(&set).into())), |bytes| {
            let mut rest = bytes.as_slice();
            if let Ok(set) = decode_dot_set(&mut rest) {
                accepted.set(accepted.get() + 1);
                prop_assert_eq!(&bytes[..bytes.len() - rest.len()], &encoded(&set)[..]);
            }
            Ok(())
        });
        println!("  {} of them were accepted", accepted.get());
        assert!(accepted.get() > 1_000);
    }

    #[test]
    fn oversized_counts_are_rejected_before_allocation() {
        assert_eq!(decode_dot_set(&mut &[0xff, 0xff, 0xff, 0x7f, 0, 0][..]), Err(PackError::Truncated));
        let one_actor = [&[1u8][..], &[0; 8], &[0xff, 0xff, 0x7f, 0]].concat();
        assert_eq!(decode_dot_set(&mut one_actor.as_slice()), Err(PackError::Truncated));
        let overflowing = [&[1u8][..], &[0; 8], &[2, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 0, 0, 0]].concat();
        assert_eq!(decode_dot_set(&mut overflowing.as_slice()), Err(PackError::Number));
    }
}
