//! Removal. A node left with one entry is collapsed, so the shape is as if the key had never been inserted.

use super::handle::Handle;
use super::{Slot, Trie, label, node};

impl Trie {
    /// Removes the key and returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Slot> {
        let mut path = std::mem::take(&mut self.path);
        let mut label = std::mem::take(&mut self.label);
        let Some(leaf) = self.find_path(key, &mut path) else {
            self.retain_scratch(path, label);
            return None;
        };

        let slot = self.slabs.leaf_slot(leaf);
        self.version = self.version.wrapping_add(1);
        let terminal = path.last().is_some_and(|(node, _)| self.slabs.node_terminal(*node) == leaf);
        self.expiring -= u64::from(self.slabs.times.first_ms(leaf).is_some());
        self.slabs.leaf_free(leaf);

        for (node, _) in &path {
            self.slabs.node_adjust(*node, -1, slot.hash.wrapping_neg());
        }
        match path.pop() {
            Some((node, byte)) => self.remove_entry(node, (!terminal).then_some(byte), &path, &mut label),
            None => self.root = Handle::NULL,
        }

        self.retain_scratch(path, label);
        Some(slot)
    }

    /// Finds the key's leaf and records its ancestors in `path`.
    pub(super) fn find_path(&self, key: &[u8], path: &mut Vec<(Handle, u8)>) -> Option<Handle> {
        let mut handle = self.root;
        let mut rest = key;
        loop {
            let kind = handle.kind();
            if handle.is_null() {
                return None;
            }

            let bytes = self.slabs.get(handle);
            rest = self.slabs.label_strip(bytes, label::offset(kind), rest)?;
            if kind.is_leaf() {
                return rest.is_empty().then_some(handle);
            }

            let Some((byte, below)) = rest.split_first() else {
                path.push((handle, 0));
                let terminal = node::terminal(bytes);
                return (!terminal.is_null()).then_some(terminal);
            };
            path.push((handle, *byte));
            handle = node::child(kind, bytes, *byte);
            rest = below;
        }
    }

    /// Removes the child for `byte`, or the node's terminal leaf if `None`. If one entry remains, it replaces the node.
    fn remove_entry(&mut self, node: Handle, byte: Option<u8>, path: &[(Handle, u8)], label: &mut Vec<u8>) {
        let has_terminal = !self.slabs.node_terminal(node).is_null();
        let entries = self.slabs.node_children(node) + usize::from(has_terminal);
        if entries > 2 {
            let Some(byte) = byte else {
                self.slabs.node_set_terminal(node, Handle::NULL);
                return;
            };
            let shrunk = self.slabs.node_remove(node, byte);
            if shrunk != node {
                self.relink(path, shrunk);
            }
            return;
        }

        label.clear();
        self.slabs.label_append(node, 0, label);
        let left =
            if byte.is_some() && has_terminal { self.slabs.node_terminal(node) } else { self.other_child(node, byte, label) };
        self.slabs.label_append(left, 0, label);
        let left = self.set_label(left, label);

        self.slabs.node_free(node);
        self.relink(path, left);
    }

    /// Returns the only child other than the one for `byte`, and appends its edge byte to `label`.
    fn other_child(&self, node: Handle, byte: Option<u8>, label: &mut Vec<u8>) -> Handle {
        let mut children = node::each_child(node.kind(), self.slabs.get(node));
        let (other, child) = children.find(|(each, _)| Some(*each) != byte).expect("a node has at least two entries");
        label.push(other);
        child
    }
}
