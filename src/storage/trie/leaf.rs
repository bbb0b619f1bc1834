//! A leaf holds a key's value (`Slot`) and its label, the key suffix after the last branch.
//!
//! ```text
//!  0 hash u64 | 8 segment u32 | 12 offset u32 | 16 count u32 | 20 author u16 | 22 class u8 | 23 flags u8 | 24 text
//! ```
//! A leaf uses the smallest kind that fits its label. Labels over 71 bytes go to overflow pieces, with the smallest leaf kind.

use super::handle::{Handle, Kind};
use super::slab::{Slabs, put_u32, put_u64, u32_at, u64_at};
use super::{Slot, Summary};

/// Offset of the label.
pub(super) const LABEL: usize = 24;

/// The leaf kind for a label of this length.
pub(super) fn kind_for(label_bytes: usize) -> Kind {
    match label_bytes {
        0..=7 => Kind::LEAF7,
        8..=15 => Kind::LEAF15,
        16..=23 => Kind::LEAF23,
        24..=39 => Kind::LEAF39,
        40..=71 => Kind::LEAF71,
        _ => Kind::LEAF7,
    }
}

/// Decodes a leaf's value.
#[inline]
pub(super) fn read(slot: &[u8]) -> Slot {
    let slot = &slot[..LABEL];
    Slot {
        hash: u64_at(slot, 0),
        segment: u32_at(slot, 8),
        offset: u32_at(slot, 12),
        count: u32_at(slot, 16),
        author: u16::from_le_bytes([slot[20], slot[21]]),
        class: slot[22],
        flags: slot[23],
    }
}

/// Encodes a leaf's value.
pub(super) fn write(to: &mut [u8], slot: Slot) {
    let to = &mut to[..LABEL];
    put_u64(to, 0, slot.hash);
    put_u32(to, 8, slot.segment);
    put_u32(to, 12, slot.offset);
    put_u32(to, 16, slot.count);
    to[20..22].copy_from_slice(&slot.author.to_le_bytes());
    to[22] = slot.class;
    to[23] = slot.flags;
}

impl Slabs {
    pub(super) fn leaf_new(&mut self, label: &[u8], slot: Slot) -> Handle {
        let leaf = self.allocate(kind_for(label.len()));
        write(self.get_mut(leaf), slot);
        self.label_put(leaf, label);
        leaf
    }

    /// The leaf's value.
    #[inline]
    pub(super) fn leaf_slot(&self, leaf: Handle) -> Slot {
        read(self.get(leaf))
    }

    /// Replaces the leaf's value and returns the old one.
    pub(super) fn leaf_replace(&mut self, leaf: Handle, slot: Slot) -> Slot {
        let bytes = self.get_mut(leaf);
        let old = read(bytes);
        write(bytes, slot);
        old
    }

    /// Replaces the leaf's label and returns its handle, which changes if the label needs a different kind.
    pub(super) fn leaf_move(&mut self, leaf: Handle, label: &[u8]) -> Handle {
        if kind_for(label.len()) == leaf.kind() {
            self.label_replace(leaf, label);
            return leaf;
        }

        let slot = self.leaf_slot(leaf);
        let expiry = self.times.get(leaf);
        self.leaf_free(leaf);

        let moved = self.leaf_new(label, slot);
        self.times.set(moved, expiry);
        moved
    }

    /// Frees the leaf and its overflow pieces.
    pub(super) fn leaf_free(&mut self, leaf: Handle) {
        self.label_clear(leaf);
        self.free(leaf);
    }

    /// Key count and Merkle hash for a node, leaf or null handle.
    pub(super) fn summary(&self, handle: Handle) -> Summary {
        match handle.kind() {
            kind if kind.is_inner() => self.node_summary(handle),
            kind if kind.is_leaf() => Summary { count: 1, sum: u64_at(self.get(handle), 0) },
            _ => Summary::default(),
        }
    }
}
