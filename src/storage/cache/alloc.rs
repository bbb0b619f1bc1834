//! `Bytes` with data and refcount in one allocation.

use bytes::Bytes;

/// Larger data is allocated separately from its refcount.
pub(in crate::storage) const SINGLE_ALLOC_BYTES_MAX: usize = 1_008;

/// Copies `bytes`. Up to about 1 KiB, data and refcount share an allocation: a reader increments the refcount first and would
/// otherwise take two cache misses.
pub(in crate::storage) fn shared_copy(bytes: &[u8]) -> Bytes {
    shared_concat([&bytes[..0], bytes])
}

/// Like [`shared_copy`], for bytes in two parts.
pub(in crate::storage) fn shared_concat(pieces: [&[u8]; 2]) -> Bytes {
    fn inline<const N: usize>([head, tail]: [&[u8]; 2]) -> Bytes {
        let mut inline = [0; N];
        inline[..head.len()].copy_from_slice(head);
        inline[head.len()..][..tail.len()].copy_from_slice(tail);
        let mut shared = Bytes::from_owner(inline);
        shared.truncate(head.len() + tail.len());
        shared
    }

    // With the refcount, each size fills a number of 64-byte cache lines that matches an allocator size class. Eight bytes are left
    // spare because the allocator may add up to seven for alignment.
    match (pieces[0].len() + pieces[1].len() + 2 * size_of::<usize>()).div_ceil(64) {
        1 => inline::<48>(pieces),
        2 => inline::<112>(pieces),
        3 => inline::<176>(pieces),
        4 => inline::<240>(pieces),
        5 => inline::<304>(pieces),
        6 => inline::<368>(pieces),
        7 => inline::<432>(pieces),
        8 => inline::<496>(pieces),
        9..=10 => inline::<624>(pieces),
        11..=12 => inline::<752>(pieces),
        13..=16 => inline::<SINGLE_ALLOC_BYTES_MAX>(pieces),
        _ => pieces.concat().into(),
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
