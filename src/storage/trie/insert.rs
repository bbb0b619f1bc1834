//! Insertion: descend, make one change, then update the counts and Merkle hashes along the path.

use super::handle::Handle;
use super::{LeafRef, Slot, Summary, Trie, label, node};
use crate::limits::KEY_BYTES_MAX;

impl Trie {
    /// Inserts or replaces the key's value and returns the previous one.
    ///
    /// Panics if the key is longer than `limits::KEY_BYTES_MAX`; callers must validate external input.
    pub fn insert(&mut self, key: &[u8], slot: Slot) -> Option<Slot> {
        assert!(key.len() <= KEY_BYTES_MAX, "a key of {} bytes reached the trie; at most {KEY_BYTES_MAX} are allowed", key.len());

        let mut path = std::mem::take(&mut self.path);
        let mut label = std::mem::take(&mut self.label);
        let replaced = self.insert_below(key, slot, &mut path, &mut label);

        let (count, hash) = match replaced {
            Some(old) => (0, slot.hash.wrapping_sub(old.hash)),
            None => {
                self.version = self.version.wrapping_add(1);
                (1, slot.hash)
            }
        };
        for (node, _) in &path {
            self.slabs.node_adjust(*node, count, hash);
        }

        self.retain_scratch(path, label);
        replaced
    }

    /// Replaces the value at `leaf_ref` and returns the old one. Panics if the reference is stale; check with [`Trie::at`].
    pub fn replace(&mut self, leaf_ref: &LeafRef, slot: Slot) -> Slot {
        assert!(leaf_ref.version == self.version, "stale trie position");
        let old = self.slabs.leaf_replace(leaf_ref.leaf, slot);
        let delta = slot.hash.wrapping_sub(old.hash);
        // Relocating a record does not change its hash.
        if delta != 0 {
            for node in &leaf_ref.ancestors[..usize::from(leaf_ref.depth)] {
                self.slabs.node_adjust(*node, 0, delta);
            }
        }
        old
    }

    /// Inserts the key and leaves in `path` the nodes whose summaries still need updating.
    fn insert_below(&mut self, key: &[u8], slot: Slot, path: &mut Vec<(Handle, u8)>, label: &mut Vec<u8>) -> Option<Slot> {
        let mut handle = self.root;
        let mut rest = key;
        if handle.is_null() {
            self.root = self.slabs.leaf_new(rest, slot);
            return None;
        }

        loop {
            let kind = handle.kind();
            let bytes = self.slabs.get(handle);
            let below = self.slabs.label_strip(bytes, label::offset(kind), rest);
            if kind.is_leaf() {
                if below.is_some_and(<[u8]>::is_empty) {
                    return Some(self.slabs.leaf_replace(handle, slot));
                }
                self.split(handle, rest, slot, path, label);
                return None;
            }

            let Some(below) = below else {
                self.split(handle, rest, slot, path, label);
                return None;
            };

            let Some((byte, below)) = below.split_first() else {
                path.push((handle, 0));
                let terminal = node::terminal(bytes);
                if !terminal.is_null() {
                    return Some(self.slabs.leaf_replace(terminal, slot));
                }
                let terminal = self.slabs.leaf_new(&[], slot);
                self.slabs.node_set_terminal(handle, terminal);
                return None;
            };

            let child = node::child(kind, bytes, *byte);
            if child.is_null() {
                let leaf = self.slabs.leaf_new(below, slot);
                let grown = self.slabs.node_add(handle, *byte, leaf);
                if grown != handle {
                    self.relink(path, grown);
                }
                path.push((grown, *byte));
                return None;
            }

            path.push((handle, *byte));
            handle = child;
            rest = below;
        }
    }

    /// Splits `handle`'s label where the key diverges, adding a parent whose two entries are `handle` and a new leaf.
    fn split(&mut self, handle: Handle, rest: &[u8], slot: Slot, path: &[(Handle, u8)], label: &mut Vec<u8>) {
        label.clear();
        self.slabs.label_append(handle, 0, label);
        let common = self.slabs.label_common(handle, rest);
        let summary = self.slabs.summary(handle).combine(Summary { count: 1, sum: slot.hash });
        let mut node = self.slabs.node_new(&label[..common], summary);
        self.slabs.times.set_bound(node, self.slabs.times.first_ms(handle));

        match label[common..].split_first() {
            Some((byte, below)) => {
                let moved = self.set_label(handle, below);
                node = self.slabs.node_add(node, *byte, moved);
            }
            None => {
                let moved = self.set_label(handle, &[]);
                self.slabs.node_set_terminal(node, moved);
            }
        }

        match rest[common..].split_first() {
            Some((byte, below)) => {
                let leaf = self.slabs.leaf_new(below, slot);
                node = self.slabs.node_add(node, *byte, leaf);
            }
            None => {
                let leaf = self.slabs.leaf_new(&[], slot);
                self.slabs.node_set_terminal(node, leaf);
            }
        }

        self.relink(path, node);
    }

    /// Replaces the label of a node or leaf and returns its possibly changed handle.
    pub(super) fn set_label(&mut self, handle: Handle, label: &[u8]) -> Handle {
        if handle.kind().is_leaf() {
            return self.slabs.leaf_move(handle, label);
        }
        self.slabs.label_replace(handle, label);
        handle
    }
}
