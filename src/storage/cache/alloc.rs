//! `Bytes` with data and refcount in one allocation.

use bytes::Bytes;

/// Larger data is allocated separately from its refcount.
pub(in crate::storage) const SINGLE_ALLOC_BYTES_MAX: usize = 1_008;

/// Copies `bytes`. Up to about 1 KiB, data and refcount share an allocation: a reader increments the refcount first and would
/// otherwise take two cache misses.
pub(in crate::storage) fn shared_copy(bytes: &[u8]) -> Bytes {
    fn piece<const N: usize>(bytes: &[u8]) -> Bytes {
        let mut piece = [0; N];
        piece[..bytes.len()].copy_from_slice(bytes);
        let mut whole = Bytes::from_owner(piece);
        whole.truncate(bytes.len());
        whole
    }
    // With the refcount, each size fills a number of 64-byte cache lines that matches an allocator size class. Eight bytes are left
    // spare because the allocator may add up to seven for alignment.
    match (bytes.len() + 2 * size_of::<usize>()).div_ceil(64) {
        1 => piece::<48>(bytes),
        2 => piece::<112>(bytes),
        3 => piece::<176>(bytes),
        4 => piece::<240>(bytes),
        5 => piece::<304>(bytes),
        6 => piece::<368>(bytes),
        7 => piece::<432>(bytes),
        8 => piece::<496>(bytes),
        9..=10 => piece::<624>(bytes),
        11..=12 => piece::<752>(bytes),
        13..=16 => piece::<SINGLE_ALLOC_BYTES_MAX>(bytes),
        _ => Bytes::copy_from_slice(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_equals_the_input_at_every_length() {
        let bytes: Vec<u8> = (0..2_000u32).map(|n| (n * 7 + n / 256) as u8).collect();
        for length in 0..bytes.len() {
            assert_eq!(shared_copy(&bytes[..length]), bytes[..length]);
        }
    }
}
