//! Labels: the key bytes stored in a node, a shared prefix in an inner node or the key's suffix in a leaf.
//!
//! ```text
//! short: | length | bytes … |        long: | 255 | length u16 | handle u32 of the first piece |
//! piece: | handle u32 of the next piece | 60 bytes |
//! ```
//! Short labels are inline: up to 10 bytes in an inner node, and as many as the kind allows in a leaf. Long labels use a chain of
//! overflow pieces, and are rare enough that one piece size suffices.

use super::handle::{Handle, Kind};
use super::leaf;
use super::node;
use super::slab::{Slabs, put_u32, u32_at};
use crate::base::prefetch::prefetch_bytes;

/// Length byte that marks an out-of-line label.
pub(super) const LONG: u8 = 255;
/// Label bytes per overflow piece.
pub(super) const OVERFLOW_LABEL_BYTES: usize = 60;

/// Offset of the label's length byte, and the inline capacity.
#[inline]
pub(super) fn field(kind: Kind) -> (usize, usize) {
    if kind.is_inner() { (node::LABEL, node::LABEL_BYTES) } else { (leaf::LABEL, kind.bytes() - leaf::LABEL - 1) }
}

/// Offset of the label's length byte.
#[inline(always)]
pub(super) fn offset(kind: Kind) -> usize {
    if kind.is_inner() { node::LABEL } else { leaf::LABEL }
}

/// Offset of the handle of a long label's first piece.
pub(super) fn first_piece_offset(kind: Kind) -> usize {
    offset(kind) + 3
}

impl Slabs {
    /// Length of the node's label in bytes.
    pub(super) fn label_length(&self, handle: Handle) -> usize {
        let at = offset(handle.kind());
        let slot = self.get(handle);
        if slot[at] == LONG { usize::from(u16::from_le_bytes([slot[at + 1], slot[at + 2]])) } else { usize::from(slot[at]) }
    }

    /// Length of the common prefix of the node's label and `key`.
    pub(super) fn label_common(&self, handle: Handle, key: &[u8]) -> usize {
        let mut common = 0;
        for part in self.label_parts(handle) {
            let equal = part.iter().zip(&key[common..]).take_while(|(a, b)| a == b).count();
            common += equal;
            if equal < part.len() {
                break;
            }
        }
        common
    }

    /// Appends the node's label, without its first `skip` bytes.
    pub(super) fn label_append(&self, handle: Handle, skip: usize, to: &mut Vec<u8>) {
        let mut skip = skip;
        for part in self.label_parts(handle) {
            to.extend_from_slice(&part[skip.min(part.len())..]);
            skip = skip.saturating_sub(part.len());
        }
    }

    /// One byte of the node's label. Panics if `index` is out of range.
    pub(super) fn label_byte(&self, handle: Handle, index: usize) -> u8 {
        let mut index = index;
        for part in self.label_parts(handle) {
            match part.get(index) {
                Some(byte) => return *byte,
                None => index -= part.len(),
            }
        }
        panic!("label index {index} is out of bounds")
    }

    /// Strips the node's label from the front of `key`; `None` on mismatch. Runs at every step of a lookup.
    #[inline(always)]
    pub(super) fn label_strip<'key>(&self, slot: &[u8], at: usize, key: &'key [u8]) -> Option<&'key [u8]> {
        let length = slot[at];
        if length == 0 {
            return Some(key);
        }
        if length != LONG {
            let label = &slot[at + 1..at + 1 + usize::from(length)];
            let (begin, rest) = key.split_at_checked(label.len())?;
            return equal(begin, label).then_some(rest);
        }
        self.label_strip_long(slot, at, key)
    }

    /// Prefetches the first overflow piece, if any. `node` must be an inner node.
    #[inline]
    pub(super) fn prefetch_label(&self, node: Handle) {
        let slot = self.get(node);
        if slot[node::LABEL] == LONG {
            prefetch_bytes(self.get(Handle::from_bits(u32_at(slot, node::LABEL + 3))));
        }
    }

    #[cold]
    #[inline(never)]
    fn label_strip_long<'key>(&self, slot: &[u8], at: usize, key: &'key [u8]) -> Option<&'key [u8]> {
        let length = usize::from(u16::from_le_bytes([slot[at + 1], slot[at + 2]]));
        let (mut begin, rest) = key.split_at_checked(length)?;

        let mut piece = Handle::from_bits(u32_at(slot, at + 3));
        while !begin.is_empty() {
            let (part, after) = begin.split_at(begin.len().min(OVERFLOW_LABEL_BYTES));
            let slot = self.get(piece);
            if !equal(part, &slot[4..4 + part.len()]) {
                return None;
            }
            begin = after;
            piece = Handle::from_bits(u32_at(slot, 0));
        }
        Some(rest)
    }

    /// Replaces the label. A leaf must already have the kind that `leaf::kind_for` returns for the new length.
    pub(super) fn label_replace(&mut self, handle: Handle, label: &[u8]) {
        self.label_clear(handle);
        self.label_put(handle, label);
    }

    /// Like `label_replace`, for a node that has no label yet.
    pub(super) fn label_put(&mut self, handle: Handle, label: &[u8]) {
        let (at, fits) = field(handle.kind());
        if label.len() <= fits {
            let slot = self.get_mut(handle);
            slot[at] = label.len() as u8;
            slot[at + 1..at + 1 + label.len()].copy_from_slice(label);
            return;
        }

        let length = u16::try_from(label.len()).expect("keys are shorter than 64 KiB");
        let mut next = Handle::NULL;
        for part in label.chunks(OVERFLOW_LABEL_BYTES).rev() {
            let piece = self.allocate(Kind::OVERFLOW);
            let slot = self.get_mut(piece);
            put_u32(slot, 0, next.bits());
            slot[4..4 + part.len()].copy_from_slice(part);
            next = piece;
        }

        let slot = self.get_mut(handle);
        slot[at] = LONG;
        slot[at + 1..at + 3].copy_from_slice(&length.to_le_bytes());
        put_u32(slot, at + 3, next.bits());
    }

    /// Clears the label and frees its overflow pieces. Call before freeing the node.
    pub(super) fn label_clear(&mut self, handle: Handle) {
        let at = offset(handle.kind());
        let slot = self.get_mut(handle);
        let mut piece = if slot[at] == LONG { Handle::from_bits(u32_at(slot, at + 3)) } else { Handle::NULL };
        slot[at] = 0;

        while !piece.is_null() {
            let next = Handle::from_bits(u32_at(self.get(piece), 0));
            self.free(piece);
            piece = next;
        }
    }

    /// Number of overflow pieces in the node's label.
    pub(super) fn label_pieces(&self, handle: Handle) -> u64 {
        let long = self.get(handle)[offset(handle.kind())] == LONG;
        if long { self.label_length(handle).div_ceil(OVERFLOW_LABEL_BYTES) as u64 } else { 0 }
    }

    /// Iterates over the label's contiguous fragments.
    fn label_parts(&self, handle: Handle) -> Parts<'_> {
        let at = offset(handle.kind());
        let slot = self.get(handle);
        match slot[at] {
            LONG => self.long_parts(slot, at),
            length => Parts { slabs: self, short: Some(&slot[at + 1..at + 1 + usize::from(length)]), left: 0, piece: Handle::NULL },
        }
    }

    fn long_parts(&self, slot: &[u8], at: usize) -> Parts<'_> {
        let left = usize::from(u16::from_le_bytes([slot[at + 1], slot[at + 2]]));
        Parts { slabs: self, short: None, left, piece: Handle::from_bits(u32_at(slot, at + 3)) }
    }
}

/// Compares slices of equal length. Most labels are at most 16 bytes and compare as two overlapping words, avoiding a call.
#[inline(always)]
fn equal(a: &[u8], b: &[u8]) -> bool {
    match a.len() {
        0..4 => a.iter().zip(b).all(|(a, b)| a == b),
        4..8 => ends(a).map(u32::from_le_bytes) == ends(b).map(u32::from_le_bytes),
        8..=16 => ends(a).map(u64::from_le_bytes) == ends(b).map(u64::from_le_bytes),
        _ => a == b,
    }
}

/// The first and last `N` bytes. Panics if `label` is shorter than `N`.
#[inline(always)]
fn ends<const N: usize>(label: &[u8]) -> [[u8; N]; 2] {
    [label.first_chunk(), label.last_chunk()].map(|chunk| *chunk.expect("the length was checked"))
}

/// The fragments of a label, in order.
struct Parts<'trie> {
    slabs: &'trie Slabs,
    short: Option<&'trie [u8]>,
    /// Bytes remaining in overflow pieces.
    left: usize,
    piece: Handle,
}

impl<'trie> Iterator for Parts<'trie> {
    type Item = &'trie [u8];

    fn next(&mut self) -> Option<&'trie [u8]> {
        if let Some(short) = self.short.take() {
            return Some(short);
        }
        if self.left == 0 {
            return None;
        }

        let slot = self.slabs.get(self.piece);
        let bytes = self.left.min(OVERFLOW_LABEL_BYTES);
        self.left -= bytes;
        self.piece = Handle::from_bits(u32_at(slot, 0));
        Some(&slot[4..4 + bytes])
    }
}
