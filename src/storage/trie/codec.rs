//! Trie serialization for checkpoints. Chunks are written in their in-memory layout.
//!
//! ```text
//! chunk:  0  u8  kind; 0: vacant entry, no further fields
//!         1  u16 slots   3  u16 live slots   5  u16 high-water mark   7  u16 free list head + 1; 0: empty
//!         9  raw slots up to the high-water mark
//! ```
//! The caller verifies checksums, but the structure is still validated in full: a dangling handle would panic in a later lookup,
//! and two handles to one slot could make a traversal loop forever.

use super::handle::{CHUNKS_MAX, Handle, Kind};
use super::slab::{ChunkHeader, Slabs, u32_at};
use super::{Slot, Summary, Trie, label, leaf, node};
use crate::limits::KEY_BYTES_MAX;
use crate::storage::io::fields::Reader;
use bytes::{BufMut, BytesMut};
use std::hint::black_box;

/// A structural error in a serialized trie.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub(in crate::storage) struct BadTrie(&'static str);

impl Trie {
    /// The root handle, which must be stored along with the chunks.
    pub(in crate::storage) fn root_bits(&self) -> u32 {
        self.root.bits()
    }

    /// Starts to serialize the chunks as they are now. The trie may change meanwhile.
    pub(in crate::storage) fn begin_snapshot(&mut self) {
        self.slabs.begin_snapshot();
    }

    /// True while chunks of the snapshot remain.
    pub(in crate::storage) fn has_snapshot(&self) -> bool {
        self.slabs.has_snapshot()
    }

    /// Serializes the snapshot's next chunk, and returns its size.
    pub(in crate::storage) fn put_snapshot_chunk(&mut self, out: &mut BytesMut) -> usize {
        let begin = out.len();
        self.slabs.put_snapshot_chunk(out);
        out.len() - begin
    }
}

impl Slabs {
    /// Serializes one chunk.
    pub(super) fn encode_chunk(&self, chunk: usize, out: &mut BytesMut) {
        let Some((header, bytes)) = self.chunk(chunk) else {
            out.put_u8(0);
            return;
        };

        let ChunkHeader { kind, slots, live, high_water, free_head } = header;
        out.put_u8(kind.code());
        for number in [slots, live, high_water, free_head] {
            out.put_u16_le(number);
        }
        out.put_slice(&bytes[..usize::from(high_water) * kind.bytes()]);
    }
}

/// Builds a trie from serialized chunks.
pub(in crate::storage) struct TrieDecoder {
    trie: Trie,
    /// Per chunk, the allocated slots.
    used: Vec<Slots>,
    /// Per chunk, the slots that a validated handle references.
    reached: Vec<Slots>,
}

/// A bitmap of a chunk's slots.
type Slots = [u64; 4];

fn has(slots: &Slots, slot: usize) -> bool {
    slots[slot / 64] >> (slot % 64) & 1 == 1
}

/// Marks a slot; false if it was marked already.
fn mark(slots: &mut Slots, slot: usize) -> bool {
    let was = has(slots, slot);
    slots[slot / 64] |= 1 << (slot % 64);
    !was
}

impl TrieDecoder {
    pub(in crate::storage) fn new() -> TrieDecoder {
        TrieDecoder { trie: Trie::new(), used: Vec::new(), reached: Vec::new() }
    }

    /// Decodes the next chunk.
    pub(in crate::storage) fn decode_chunk(&mut self, reader: &mut Reader<'_>) -> Result<(), BadTrie> {
        const SHORT: BadTrie = BadTrie("a chunk is truncated");
        if self.used.len() == CHUNKS_MAX {
            return Err(BadTrie("it has too many chunks"));
        }

        let mut used = [0; 4];
        let code = reader.u8().ok_or(SHORT)?;
        if code == 0 {
            self.trie.slabs.put_vacant();
        } else {
            let kind = Kind::from_code(code).ok_or(BadTrie("unknown chunk kind"))?;
            let mut number = || Some(u16::from_le_bytes(reader.take(2)?.try_into().ok()?));
            let slots = number().ok_or(SHORT)?;
            let live = number().ok_or(SHORT)?;
            let high_water = number().ok_or(SHORT)?;
            let free_head = number().ok_or(SHORT)?;
            if usize::from(slots) > kind.slots() || high_water > slots || live > high_water || live == 0 {
                return Err(BadTrie("the slots of a chunk are miscounted"));
            }

            let bytes = reader.take(usize::from(high_water) * kind.bytes()).ok_or(SHORT)?;
            for slot in 0..usize::from(high_water) {
                mark(&mut used, slot);
            }
            let header = ChunkHeader { kind, slots, live, high_water, free_head };
            self.check_free_list(&mut used, header, bytes)?;
            if !self.trie.slabs.put_chunk(header, bytes) {
                return Err(BadTrie("two chunks of a kind are small"));
            }
        }

        self.used.push(used);
        self.reached.push([0; 4]);
        Ok(())
    }

    /// Validates the chunk's free list and clears its slots in `used`.
    fn check_free_list(&self, used: &mut Slots, header: ChunkHeader, bytes: &[u8]) -> Result<(), BadTrie> {
        let ChunkHeader { kind, live, high_water, mut free_head, .. } = header;
        for _ in 0..high_water - live {
            let slot = usize::from(free_head).wrapping_sub(1);
            if slot > 255 || !has(used, slot) {
                return Err(BadTrie("a chunk's free list is invalid"));
            }

            used[slot / 64] &= !(1 << (slot % 64));
            let at = slot * kind.bytes();
            free_head = u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        }
        if free_head == 0 { Ok(()) } else { Err(BadTrie("a chunk's free list does not terminate")) }
    }

    fn each_used(
        &mut self,
        chunk: usize,
        mut visit: impl FnMut(&mut TrieDecoder, Handle) -> Result<(), BadTrie>,
    ) -> Result<(), BadTrie> {
        let Some(kind) = self.trie.slabs.kind(chunk) else { return Ok(()) };
        let used = self.used[chunk];
        for slot in 0..kind.slots() {
            if has(&used, slot) {
                visit(self, Handle::new(kind, chunk, slot))?;
            }
        }
        Ok(())
    }

    /// Verifies that every allocated slot is referenced exactly once and that counts and Merkle hashes are correct. Passes each
    /// leaf's value to `on_leaf`. Call after the last chunk.
    pub(in crate::storage) fn check(&mut self, root_bits: u32, mut on_leaf: impl FnMut(Slot)) -> Result<(), BadTrie> {
        self.trie.root = Handle::from_bits(root_bits);
        if !self.trie.root.is_null() {
            self.reach(self.trie.root)?;
            if self.trie.root.kind() == Kind::OVERFLOW {
                return Err(BadTrie("the root is an overflow slot"));
            }
        }

        for chunk in 0..self.used.len() {
            self.each_used(chunk, |decoder, handle| {
                if handle.kind().is_leaf() {
                    on_leaf(decoder.trie.slabs.leaf_slot(handle));
                }
                decoder.check_slot(handle)
            })?;
        }

        if self.used == self.reached { Ok(()) } else { Err(BadTrie("allocated slots are unreachable")) }
    }

    /// Maps each leaf's value through `change`, preserving its hash.
    pub(in crate::storage) fn change_slots(&mut self, mut change: impl FnMut(Slot) -> Slot) {
        for chunk in 0..self.used.len() {
            self.each_used(chunk, |decoder, handle| {
                if handle.kind().is_leaf() {
                    let bytes = decoder.trie.slabs.get_mut(handle);
                    let old = leaf::read(bytes);
                    leaf::write(bytes, Slot { hash: old.hash, ..change(old) });
                }
                Ok(())
            })
            .expect("the visitor never fails");
        }
    }

    /// The trie, for adding expiries. Requires a successful `check`.
    pub(in crate::storage) fn trie_mut(&mut self) -> &mut Trie {
        &mut self.trie
    }

    /// Returns the trie. Requires a successful `check`.
    pub(in crate::storage) fn finish(self) -> Trie {
        self.trie
    }

    /// Marks the handle's target as referenced. Fails if it is unallocated or already referenced.
    fn reach(&mut self, handle: Handle) -> Result<(), BadTrie> {
        let chunk = handle.chunk();
        let slot = handle.slot();
        let is_used = self.used.get(chunk).is_some_and(|used| has(used, slot));
        if handle.is_null() || !is_used || self.trie.slabs.kind(chunk) != Some(handle.kind()) {
            return Err(BadTrie("dangling handle"));
        }
        if mark(&mut self.reached[chunk], slot) { Ok(()) } else { Err(BadTrie("two handles point to the same slot")) }
    }

    fn check_slot(&mut self, handle: Handle) -> Result<(), BadTrie> {
        let kind = handle.kind();
        if kind == Kind::OVERFLOW {
            return Ok(());
        }

        let label_bytes = self.check_label(handle)?;
        if kind.is_leaf() {
            return if leaf::kind_for(label_bytes) == kind { Ok(()) } else { Err(BadTrie("a leaf is of the wrong kind")) };
        }

        let bytes = self.trie.slabs.get(handle);
        if !node::is_valid(kind, bytes) {
            return Err(BadTrie("a node is inconsistent"));
        }

        let terminal = node::terminal(bytes);
        let children: Vec<Handle> = node::each_child(kind, bytes).map(|(_, child)| child).collect();
        // Validate the handles before dereferencing them, then touch all children so that their cache misses overlap.
        for child in &children {
            self.reach(*child)?;
        }
        black_box(children.iter().fold(0, |touched, child| touched ^ self.trie.slabs.get(*child)[0]));

        let mut total = Summary::default();
        if !terminal.is_null() {
            self.reach(terminal)?;
            if terminal.kind() != Kind::LEAF7 || self.trie.slabs.label_length(terminal) != 0 {
                return Err(BadTrie("the leaf of a key that ends at a node has a label"));
            }
            total = self.trie.slabs.summary(terminal);
        } else if children.len() < 2 {
            return Err(BadTrie("a node has fewer than two entries"));
        }

        for child in children {
            if child.kind() == Kind::OVERFLOW {
                return Err(BadTrie("a node points to an overflow slot"));
            }
            total = total.combine(self.trie.slabs.summary(child));
        }

        let is_consistent = total == self.trie.slabs.node_summary(handle);
        if is_consistent { Ok(()) } else { Err(BadTrie("the count or Merkle hash does not match the subtree")) }
    }

    /// Validates the label of a node or leaf and returns its length.
    fn check_label(&mut self, handle: Handle) -> Result<usize, BadTrie> {
        let (at, fits) = label::field(handle.kind());
        let slot = self.trie.slabs.get(handle);
        if slot[at] != label::LONG {
            let length = usize::from(slot[at]);
            return if length <= fits { Ok(length) } else { Err(BadTrie("a label overflows its slot")) };
        }

        let length = usize::from(u16::from_le_bytes([slot[at + 1], slot[at + 2]]));
        if !(fits + 1..=KEY_BYTES_MAX).contains(&length) {
            return Err(BadTrie("a long label has an invalid length"));
        }

        let mut piece = Handle::from_bits(u32_at(slot, at + 3));
        for _ in 0..length.div_ceil(label::OVERFLOW_LABEL_BYTES) {
            self.reach(piece)?;
            if piece.kind() != Kind::OVERFLOW {
                return Err(BadTrie("a label continues in a slot that is not an overflow slot"));
            }
            piece = Handle::from_bits(u32_at(self.trie.slabs.get(piece), 0));
        }
        if piece.is_null() { Ok(length) } else { Err(BadTrie("a label continues past its length")) }
    }
}
