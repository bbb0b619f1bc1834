//! CPU cache prefetching.

use prefetch_index::prefetch_index;
use std::slice;

/// Prefetches the start of a value without blocking, so that consecutive cache misses overlap. Ordinary loads would overlap only as
/// far as the CPU can execute ahead.
#[inline(always)]
pub fn prefetch<T>(value: &T) {
    prefetch_index(slice::from_ref(value), 0);
}

/// Prefetches the first few cache lines and the last byte of a slice. The hardware prefetcher handles the rest.
#[inline]
pub fn prefetch_bytes(bytes: &[u8]) {
    let Some(last) = bytes.last() else { return };
    prefetch(&bytes[0]);
    for line in 1..LINES_MAX {
        match bytes.get(line * LINE_BYTES) {
            Some(byte) => prefetch(byte),
            None => break,
        }
    }
    prefetch(last);
}

/// Cache line size.
const LINE_BYTES: usize = 64;
const LINES_MAX: usize = 4;
