//! Returns the memory of removed keys. A chunk is deallocated only with its last slot, which scattered removals rarely free.
//!
//! Each kind of slot is allocated from one chunk until that is full. A pass over all keys moves the slots of the other chunks that
//! have gaps, so each of those ends either full or deallocated.

use super::handle::Handle;
use super::slab::{Slabs, put_u32, u32_at};
use super::{Trie, label};

impl Trie {
    /// The memory that defragmenting every key would free, approximately.
    pub(in crate::storage) fn reclaimable_bytes(&self) -> usize {
        self.slabs.reclaimable_bytes()
    }

    /// Moves a key's leaf and its ancestors out of chunks that have gaps.
    pub(in crate::storage) fn defragment(&mut self, key: &[u8]) {
        let mut path = std::mem::take(&mut self.path);
        if let Some(leaf) = self.find_path(key, &mut path) {
            self.version = self.version.wrapping_add(1);

            // From the bottom up, so that the handle of each parent is still valid.
            self.evacuate(leaf, &path);
            while let Some((node, _)) = path.pop() {
                self.evacuate(node, &path);
            }
        }

        let label = std::mem::take(&mut self.label);
        self.retain_scratch(path, label);
    }

    /// `path` has the ancestors of the node or leaf.
    fn evacuate(&mut self, handle: Handle, path: &[(Handle, u8)]) {
        self.slabs.evacuate_label(handle);

        let Some(moved) = self.slabs.evacuate(handle) else { return };
        match path.last() {
            Some((parent, _)) if self.slabs.node_terminal(*parent) == handle => self.slabs.node_set_terminal(*parent, moved),
            _ => self.relink(path, moved),
        }
    }
}

impl Slabs {
    /// Moves a slot, if its chunk should be emptied. The caller updates the reference to it.
    fn evacuate(&mut self, handle: Handle) -> Option<Handle> {
        if !self.is_in_sparse_chunk(handle) {
            return None;
        }

        let moved = self.allocate(handle.kind());
        let bytes = self.get(handle).to_vec();
        self.get_mut(moved).copy_from_slice(&bytes);
        self.times.set(moved, self.times.get(handle));

        self.free(handle);
        Some(moved)
    }

    /// Moves the overflow pieces of a label.
    fn evacuate_label(&mut self, handle: Handle) {
        let mut previous = handle;
        let mut link = label::first_piece_offset(handle.kind());
        for _ in 0..self.label_pieces(handle) {
            let mut piece = Handle::from_bits(u32_at(self.get(previous), link));
            if let Some(moved) = self.evacuate(piece) {
                put_u32(self.get_mut(previous), link, moved.bits());
                piece = moved;
            }

            previous = piece;
            link = 0;
        }
    }
}
