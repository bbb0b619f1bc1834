//! Inner nodes, where keys diverge.
//!
//! ```text
//!           0 hash u64 | 8 count u32 | 12 terminal u32 | 16 children u8 | 17 prefix (length, 10 bytes) | 28 …
//! Node4     28 bytes [u8; 4]                   | 32 handles [u32; 4]
//! Node16    28 bytes [u8; 16]                  | 44 handles [u32; 16]
//! Map32…128 28 bitmap 256 bits | 60 ranks [u8; 4] | 64 handles [u32; 32, 64 or 128], by rank
//! Node256   28 handles [u32; 256], by byte
//! ```
//! `count` and the Merkle `hash` summarize the subtree. `terminal` is the leaf of the key that ends at this node, which allows one
//! key to be a prefix of another. Children are sorted by byte. `ranks` holds the number of bits set before each 64-bit word of the
//! bitmap.
//!
//! A node always has the smallest kind that fits its children, even after a delete, which keeps the shape canonical.

use super::Summary;
use super::handle::{Handle, Kind};
use super::slab::{Slabs, put_u32, put_u64, u32_at, u64_at};

/// Offset of the label, and its inline capacity.
pub(super) const LABEL: usize = 17;
pub(super) const LABEL_BYTES: usize = 10;

const HASH: usize = 0;
const COUNT: usize = 8;
const TERMINAL: usize = 12;
const CHILDREN: usize = 16;
const BODY: usize = 28;
const MAP_RANKS: usize = 60;
const MAP_HANDLES: usize = 64;

/// The smallest node kind that fits this many children.
pub(super) fn kind_for(children: usize) -> Kind {
    match children {
        0..=4 => Kind::NODE4,
        5..=16 => Kind::NODE16,
        17..=32 => Kind::MAP32,
        33..=64 => Kind::MAP64,
        65..=128 => Kind::MAP128,
        _ => Kind::NODE256,
    }
}

/// The leaf of the key that ends at this node, or null.
#[inline]
pub(super) fn terminal(node: &[u8]) -> Handle {
    Handle::from_bits(u32_at(node, TERMINAL))
}

/// The child for a byte, or null.
#[inline(always)]
pub(super) fn child(kind: Kind, node: &[u8], byte: u8) -> Handle {
    child_offset(kind, node, byte).map_or(Handle::NULL, |at| Handle::from_bits(u32_at(node, at)))
}

/// The first child for a byte of at least `from`, and its byte.
pub(super) fn child_from(kind: Kind, node: &[u8], from: u8) -> Option<(u8, Handle)> {
    match kind {
        Kind::NODE4 | Kind::NODE16 => {
            let children = children(kind, node);
            let handles = list_handles(kind);
            let index = node[BODY..BODY + children].iter().position(|byte| *byte >= from)?;
            Some((node[BODY + index], Handle::from_bits(u32_at(node, handles + 4 * index))))
        }
        Kind::MAP32 | Kind::MAP64 | Kind::MAP128 => {
            let first = usize::from(from >> 6);
            for word in first..4 {
                let low = if word == first { from & 63 } else { 0 };
                let bits = map_word(node, word) & (u64::MAX << low);
                if bits != 0 {
                    let byte = (word * 64) as u8 + bits.trailing_zeros() as u8;
                    return Some((byte, Handle::from_bits(u32_at(node, MAP_HANDLES + 4 * map_rank(node, byte)))));
                }
            }
            None
        }
        _ => (from..=255).find_map(|byte| {
            let handle = Handle::from_bits(u32_at(node, BODY + 4 * usize::from(byte)));
            (!handle.is_null()).then_some((byte, handle))
        }),
    }
}

/// The last child whose byte is at most `up_to`.
pub(super) fn child_up_to(kind: Kind, node: &[u8], up_to: u8) -> Option<(u8, Handle)> {
    let byte = match kind {
        Kind::NODE4 | Kind::NODE16 => node[BODY..BODY + children(kind, node)].iter().copied().rfind(|byte| *byte <= up_to),
        _ => (0..=up_to).rfind(|byte| child_offset(kind, node, *byte).is_some()),
    }?;
    Some((byte, child(kind, node, byte)))
}

/// All children in order.
pub(super) fn each_child(kind: Kind, node: &[u8]) -> impl Iterator<Item = (u8, Handle)> {
    let mut from = Some(0);
    std::iter::from_fn(move || {
        let (byte, handle) = child_from(kind, node, from?)?;
        from = byte.checked_add(1);
        Some((byte, handle))
    })
}

/// The terminal leaf, which has no byte, and then the children.
pub(super) fn each_entry(kind: Kind, node: &[u8]) -> impl Iterator<Item = (Option<u8>, Handle)> {
    let terminal = Some((None, terminal(node))).filter(|(_, leaf)| !leaf.is_null());
    terminal.into_iter().chain(each_child(kind, node).map(|(byte, child)| (Some(byte), child)))
}

/// Offset within the node of the child handle for `byte`, if there is one.
#[inline(always)]
fn child_offset(kind: Kind, node: &[u8], byte: u8) -> Option<usize> {
    match kind {
        Kind::NODE4 => {
            let node: &[u8; Kind::NODE4.bytes()] = node.first_chunk()?;
            // SWAR search: a matching byte XORs to zero. The lowest zero byte reported is never a false positive.
            let differing = u32_at(node, BODY) ^ (u32::from(byte) * 0x0101_0101);
            let zeros = differing.wrapping_sub(0x0101_0101) & !differing & 0x8080_8080;
            let index = zeros.trailing_zeros() as usize / 8;
            (index < usize::from(node[CHILDREN])).then_some(BODY + 4 + 4 * index)
        }
        Kind::NODE16 => {
            let node: &[u8; Kind::NODE16.bytes()] = node.first_chunk()?;
            // The same search over two words; the second is used only if the first has no match.
            let zeros = |at| {
                let differing = u64_at(node, at) ^ (u64::from(byte) * 0x0101_0101_0101_0101);
                differing.wrapping_sub(0x0101_0101_0101_0101) & !differing & 0x8080_8080_8080_8080
            };
            let index = match zeros(BODY) {
                0 => 8 + zeros(BODY + 8).trailing_zeros() as usize / 8,
                low => low.trailing_zeros() as usize / 8,
            };
            (index < usize::from(node[CHILDREN])).then_some(BODY + 16 + 4 * index)
        }
        Kind::MAP32 | Kind::MAP64 | Kind::MAP128 => {
            let word = map_word(node, usize::from(byte >> 6));
            (word >> (byte & 63) & 1 == 1).then(|| MAP_HANDLES + 4 * map_rank(node, byte))
        }
        _ => Some(child_offset_256(byte)).filter(|at| u32_at(node, *at) != 0),
    }
}

/// Offset of the possibly null child handle for `byte` in a `NODE256`.
#[inline(always)]
pub(super) fn child_offset_256(byte: u8) -> usize {
    BODY + 4 * usize::from(byte)
}

/// Number of children. The node must have at least one.
fn children(kind: Kind, node: &[u8]) -> usize {
    // A count of 256 wraps to 0.
    if kind == Kind::NODE256 && node[CHILDREN] == 0 { 256 } else { usize::from(node[CHILDREN]) }
}

/// True if the node's kind, child count, ordering and ranks are consistent.
pub(super) fn is_valid(kind: Kind, node: &[u8]) -> bool {
    let count = children(kind, node);
    if count == 0 || kind_for(count) != kind {
        return false;
    }

    match kind {
        Kind::NODE4 | Kind::NODE16 => node[BODY..BODY + count].is_sorted_by(|a, b| a < b),
        Kind::NODE256 => (0..256).filter(|byte| u32_at(node, BODY + 4 * byte) != 0).count() == count,
        _ => {
            let mut before = 0;
            for word in 0..4 {
                if usize::from(node[MAP_RANKS + word]) != before {
                    return false;
                }
                before += map_word(node, word).count_ones() as usize;
            }
            before == count
        }
    }
}

fn list_handles(kind: Kind) -> usize {
    if kind == Kind::NODE4 { BODY + 4 } else { BODY + 16 }
}

#[inline]
fn map_word(node: &[u8], word: usize) -> u64 {
    u64_at(node, BODY + 8 * word)
}

/// How many bits are set before the one of `byte`.
#[inline]
fn map_rank(node: &[u8], byte: u8) -> usize {
    let word = usize::from(byte >> 6);
    let before = map_word(node, word) & ((1 << (byte & 63)) - 1);
    usize::from(node[MAP_RANKS + word]) + before.count_ones() as usize
}

/// Adds a child. The node must have spare capacity and no child for `byte`.
fn add(kind: Kind, node: &mut [u8], byte: u8, child: Handle) {
    let count = usize::from(node[CHILDREN]);
    match kind {
        Kind::NODE4 | Kind::NODE16 => {
            let index = node[BODY..BODY + count].iter().filter(|each| **each < byte).count();
            node.copy_within(BODY + index..BODY + count, BODY + index + 1);
            node[BODY + index] = byte;
            insert_handle(node, list_handles(kind), index, count, child);
        }
        Kind::MAP32 | Kind::MAP64 | Kind::MAP128 => {
            let word = usize::from(byte >> 6);
            let rank = map_rank(node, byte);
            put_u64(node, BODY + 8 * word, map_word(node, word) | 1 << (byte & 63));
            for rank in &mut node[MAP_RANKS..MAP_RANKS + 4][word + 1..] {
                *rank += 1;
            }
            insert_handle(node, MAP_HANDLES, rank, count, child);
        }
        _ => put_u32(node, BODY + 4 * usize::from(byte), child.bits()),
    }
    node[CHILDREN] = node[CHILDREN].wrapping_add(1);
}

/// Inserts a handle at `index`, shifting the later ones.
fn insert_handle(node: &mut [u8], handles: usize, index: usize, count: usize, child: Handle) {
    node.copy_within(handles + 4 * index..handles + 4 * count, handles + 4 * index + 4);
    put_u32(node, handles + 4 * index, child.bits());
}

/// Removes the child for `byte`, which must exist.
fn remove(kind: Kind, node: &mut [u8], byte: u8) {
    let at = child_offset(kind, node, byte).expect("the child to remove exists");
    let count = usize::from(node[CHILDREN]);
    match kind {
        Kind::NODE4 | Kind::NODE16 => {
            let handles = list_handles(kind);
            let index = (at - handles) / 4;
            node.copy_within(BODY + index + 1..BODY + count, BODY + index);
            node.copy_within(at + 4..handles + 4 * count, at);
        }
        Kind::MAP32 | Kind::MAP64 | Kind::MAP128 => {
            let word = usize::from(byte >> 6);
            put_u64(node, BODY + 8 * word, map_word(node, word) & !(1 << (byte & 63)));
            for rank in &mut node[MAP_RANKS..MAP_RANKS + 4][word + 1..] {
                *rank -= 1;
            }
            node.copy_within(at + 4..MAP_HANDLES + 4 * count, at);
        }
        _ => put_u32(node, at, 0),
    }
    node[CHILDREN] = node[CHILDREN].wrapping_sub(1);
}

impl Slabs {
    /// Allocates an empty node. The caller must add two entries.
    pub(super) fn node_new(&mut self, prefix: &[u8], summary: Summary) -> Handle {
        let node = self.allocate(Kind::NODE4);
        self.label_put(node, prefix);
        self.node_summarize(node, summary);
        node
    }

    /// Key count and Merkle hash of the subtree.
    pub(super) fn node_summary(&self, node: Handle) -> Summary {
        let slot = self.get(node);
        Summary { count: u64::from(u32_at(slot, COUNT)), sum: u64_at(slot, HASH) }
    }

    fn node_summarize(&mut self, node: Handle, summary: Summary) {
        let count = u32::try_from(summary.count).expect("a trie's 8 GiB hold fewer than 2^32 keys");
        let slot = self.get_mut(node);
        put_u32(slot, COUNT, count);
        put_u64(slot, HASH, summary.sum);
    }

    /// Adds deltas to the count and the Merkle hash; the hash wraps.
    #[inline]
    pub(super) fn node_adjust(&mut self, node: Handle, count: i32, hash: u64) {
        let slot = self.get_mut(node);
        put_u32(slot, COUNT, u32_at(slot, COUNT).checked_add_signed(count).expect("a count fits 32 bits"));
        put_u64(slot, HASH, u64_at(slot, HASH).wrapping_add(hash));
    }

    /// The leaf of the key that ends at this node, or null.
    pub(super) fn node_terminal(&self, node: Handle) -> Handle {
        terminal(self.get(node))
    }

    pub(super) fn node_set_terminal(&mut self, node: Handle, leaf: Handle) {
        put_u32(self.get_mut(node), TERMINAL, leaf.bits());
    }

    /// Number of children. The node must have at least one.
    pub(super) fn node_children(&self, node: Handle) -> usize {
        children(node.kind(), self.get(node))
    }

    /// Replaces the child for `byte`, which must exist.
    pub(super) fn node_replace(&mut self, node: Handle, byte: u8, child: Handle) {
        let slot = self.get_mut(node);
        let at = child_offset(node.kind(), slot, byte).expect("the child to replace exists");
        put_u32(slot, at, child.bits());
    }

    /// Adds a child for `byte`, which must have none. Returns the node's possibly changed handle.
    pub(super) fn node_add(&mut self, node: Handle, byte: u8, child: Handle) -> Handle {
        let count = usize::from(self.get(node)[CHILDREN]) + 1;
        let node = self.node_resize(node, kind_for(count));
        add(node.kind(), self.get_mut(node), byte, child);
        node
    }

    /// Removes the child for `byte`, which must exist and not be the only one. Returns the node's possibly changed handle.
    pub(super) fn node_remove(&mut self, node: Handle, byte: u8) -> Handle {
        remove(node.kind(), self.get_mut(node), byte);
        let count = usize::from(self.get(node)[CHILDREN]);
        self.node_resize(node, kind_for(count))
    }

    /// Converts the node to `kind` and returns its possibly changed handle.
    fn node_resize(&mut self, node: Handle, kind: Kind) -> Handle {
        if node.kind() == kind {
            return node;
        }

        let mut old = [0; Kind::NODE256.bytes()];
        let old = &mut old[..node.kind().bytes()];
        old.copy_from_slice(self.get(node));
        let bound_ms = self.times.first_ms(node);
        self.free(node);

        let resized = self.allocate(kind);
        self.times.set_bound(resized, bound_ms);
        let slot = self.get_mut(resized);
        slot[..BODY].copy_from_slice(&old[..BODY]);
        slot[CHILDREN] = 0;
        for (byte, child) in each_child(node.kind(), old) {
            add(kind, slot, byte, child);
        }
        resized
    }

    /// Frees the node and its label, but not its children.
    pub(super) fn node_free(&mut self, node: Handle) {
        self.label_clear(node);
        self.free(node);
    }
}
