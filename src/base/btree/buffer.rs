//! The allocation of a leaf. It is padded to its size class, which takes no further memory, and lets many changes happen in place.

use super::memory::allocation_bytes;
use bytes::Bytes;
use std::ops::Range;

const CACHE_LINE_BYTES: usize = 64;

/// Returns a buffer that begins with these parts.
pub(super) fn concat(parts: &[&[u8]]) -> Bytes {
    let capacity = allocation_bytes(parts.iter().map(|part| part.len()).sum());
    let mut bytes = Vec::with_capacity(capacity);
    for part in parts {
        bytes.extend_from_slice(part);
    }

    // Only a full vector becomes a `Bytes` without another allocation.
    bytes.resize(capacity, 0);
    bytes.into()
}

/// Takes the items of a vector into a new allocation.
pub(super) fn moved<T>(items: &mut Vec<T>) -> Vec<T> {
    let mut moved = Vec::with_capacity(items.len());
    moved.append(items);
    moved
}

/// Replaces a range of the first `len` bytes. The buffer is copied if it is shared, or if its size class changes.
pub(super) fn splice(buffer: &mut Bytes, len: usize, range: Range<usize>, new: &[u8]) {
    if allocation_bytes(len - range.len() + new.len()) != buffer.len() || !buffer.is_unique() {
        *buffer = concat(&[&buffer[..range.start], new, &buffer[range.end..len]]);
        return;
    }

    let mut bytes = Vec::from(std::mem::take(buffer));
    let new_end = range.start + new.len();
    bytes.copy_within(range.end..len, new_end);
    bytes[range.start..new_end].copy_from_slice(new);
    // The buffer may have been the last slice of a larger one, whose remainder this frees.
    *buffer = bytes.into_boxed_slice().into();
}

/// Loads all cache lines at once. A scan finds each record from the one before, and so would wait for them one by one.
#[inline]
pub(super) fn prefetch(bytes: &[u8]) {
    let (lines, _) = bytes.as_chunks::<CACHE_LINE_BYTES>();
    std::hint::black_box(lines.iter().fold(0, |bits, line| bits | line[CACHE_LINE_BYTES - 1]));
}
