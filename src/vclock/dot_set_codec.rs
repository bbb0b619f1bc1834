//! The binary encoding of dot sets.
//!
//! ```text
//! actor count: varint
//! per actor, in order:  id: 8 bytes, big-endian | interval count: varint
//!   per interval, in order:  first: varint (later intervals: first - previous last - 2) | last - first: varint
//! ```
//! The empty set is a single zero byte. The encoding is canonical.

use super::varint::{spell, take, take_array, take_count};
use super::{Actor, Interval, PackError, Seen};

/// Minimum encoded size of an actor: id, count and one interval.
const ACTOR_BYTES_MIN: usize = 11;
/// Minimum encoded size of an interval.
const INTERVAL_BYTES_MIN: usize = 2;

/// Appends an encoded dot set to `out`.
pub fn encode_seen(seen: &Seen, out: &mut Vec<u8>) {
    spell_seen(seen, |piece| out.extend_from_slice(piece));
}

/// Encodes a dot set through a stack buffer, so that `put` and its per-call overhead usually run only once.
pub(super) fn spell_seen(seen: &Seen, mut put: impl FnMut(&[u8])) {
    let mut piece = Piece { bytes: [0; PIECE_BYTES], used: 0 };
    piece.number(seen.runs().count() as u64);
    for (actor, intervals) in seen.runs() {
        piece.make_room(size_of::<Actor>() + NUMBER_BYTES_MAX, &mut put);
        piece.push(actor.0.to_be_bytes(), size_of::<Actor>());
        piece.number(intervals.len() as u64);
        each_pair(intervals, |gap, length| {
            piece.make_room(2 * NUMBER_BYTES_MAX, &mut put);
            piece.number(gap);
            piece.number(length);
        });
    }
    put(&piece.bytes[..piece.used]);
}

struct Piece {
    bytes: [u8; PIECE_BYTES],
    used: usize,
}

/// Enough for three actors with one interval each.
const PIECE_BYTES: usize = 128;
const NUMBER_BYTES_MAX: usize = 10;

impl Piece {
    #[inline]
    fn make_room(&mut self, bytes: usize, put: &mut impl FnMut(&[u8])) {
        if self.used + bytes > PIECE_BYTES {
            put(&self.bytes[..self.used]);
            self.used = 0;
        }
    }

    /// Appends the first `used` bytes.
    #[inline]
    fn push<const N: usize>(&mut self, bytes: [u8; N], used: usize) {
        self.bytes[self.used..self.used + N].copy_from_slice(&bytes);
        self.used += used;
    }

    #[inline]
    fn number(&mut self, number: u64) {
        let (spelled, used) = spell(number);
        self.push(spelled, used);
    }
}

/// Yields the encoded (gap, length) pair of each of an actor's intervals.
#[inline]
fn each_pair(intervals: &[Interval], mut each: impl FnMut(u64, u64)) {
    let mut last = None;
    for interval in intervals {
        each(last.map_or(interval.first, |last| interval.first - last - 2), interval.last - interval.first);
        last = Some(interval.last);
    }
}

/// Decodes a dot set and advances `bytes`. Accepts only the canonical encoding: sorted actors, and sorted, non-adjacent intervals.
pub fn decode_seen(bytes: &mut &[u8]) -> Result<Seen, PackError> {
    let mut seen = Seen::new();
    each_interval(bytes, |interval| seen.append(interval))?;
    Ok(seen)
}

/// Like `decode_seen`, but passes the intervals to `each` instead of building a set.
#[inline]
pub(super) fn each_interval(bytes: &mut &[u8], mut each: impl FnMut(Interval)) -> Result<(), PackError> {
    let mut before: Option<Actor> = None;
    for _ in 0..take_count(bytes, ACTOR_BYTES_MIN)? {
        let actor = Actor(u64::from_be_bytes(take_array(bytes)?));
        let intervals = take_count(bytes, INTERVAL_BYTES_MIN)?;
        if before.is_some_and(|before| before >= actor) || intervals == 0 {
            return Err(PackError::Order);
        }
        before = Some(actor);
        let mut last: Option<u64> = None;
        for _ in 0..intervals {
            let (gap, length) = (take(bytes)?, take(bytes)?);
            let base = last.map_or(Some(0), |last| last.checked_add(2)).ok_or(PackError::Number)?;
            let first = base.checked_add(gap).ok_or(PackError::Number)?;
            let interval = Interval { actor, first, last: first.checked_add(length).ok_or(PackError::Number)? };
            each(interval);
            last = Some(interval.last);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::{check, mangled, seen};
    use proptest::prelude::*;
    use std::cell::Cell;

    fn encoded(seen: &Seen) -> Vec<u8> {
        let mut out = Vec::new();
        encode_seen(seen, &mut out);
        out
    }

    #[test]
    fn dot_set_round_trips_and_leaves_trailing_bytes() {
        check("dot sets", 4_000, seen(), |seen| {
            let mut bytes = encoded(&seen);
            bytes.push(77);
            let mut rest = bytes.as_slice();
            prop_assert_eq!(decode_seen(&mut rest).unwrap(), seen);
            prop_assert_eq!(rest, &[77]);
            Ok(())
        });
    }

    #[test]
    fn only_canonical_encodings_are_accepted() {
        let accepted = Cell::new(0u32);
        check("mangled dot sets", 20_000, mangled(seen().prop_map(|seen| encoded(&seen).into())), |bytes| {
            let mut rest = bytes.as_slice();
            if let Ok(seen) = decode_seen(&mut rest) {
                accepted.set(accepted.get() + 1);
                prop_assert_eq!(&bytes[..bytes.len() - rest.len()], &encoded(&seen)[..]);
            }
            Ok(())
        });
        println!("  {} of them were accepted", accepted.get());
        assert!(accepted.get() > 1_000);
    }

    #[test]
    fn oversized_counts_are_rejected_before_allocation() {
        assert_eq!(decode_seen(&mut &[0xff, 0xff, 0xff, 0x7f, 0, 0][..]), Err(PackError::Truncated));
        let one_actor = [&[1u8][..], &[0; 8], &[0xff, 0xff, 0x7f, 0]].concat();
        assert_eq!(decode_seen(&mut one_actor.as_slice()), Err(PackError::Truncated));
        let up_to_the_end = [&[1u8][..], &[0; 8], &[2, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 0, 0, 0]].concat();
        assert_eq!(decode_seen(&mut up_to_the_end.as_slice()), Err(PackError::Number));
    }
}
