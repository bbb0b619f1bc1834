//! Iteration in descending key order.

use super::handle::Handle;
use super::{Slot, Trie, node};

/// A scan of the keys under a prefix, from the greatest down.
pub(in crate::storage) struct ReverseScan<'trie> {
    trie: &'trie Trie,
    /// The key bytes from the root to the current position.
    key: Vec<u8>,
    /// The nodes from the subtree's root to the current position.
    stack: Vec<Frame>,
    /// The next leaf to yield, or null; `key` is its key.
    leaf: Handle,
}

/// A node that has been entered. Its terminal leaf comes last, since that key is a prefix of the others.
struct Frame {
    node: Handle,
    /// Key length at the end of this node's label.
    key_bytes: usize,
    /// The greatest byte of the children that remain, if any may.
    up_to: Option<u8>,
}

impl Trie {
    /// Scans the keys that begin with `prefix` and are less than `before`. Seeking costs one descent.
    pub(in crate::storage) fn scan_in_reverse(&self, prefix: &[u8], before: Option<&[u8]>) -> ReverseScan<'_> {
        let mut scan = ReverseScan { trie: self, key: Vec::new(), stack: Vec::new(), leaf: Handle::NULL };
        let Some((subtree, consumed)) = self.locate(prefix) else { return scan };

        scan.key.extend_from_slice(&prefix[..prefix.len() - consumed]);
        match before {
            Some(before) if before.starts_with(prefix) => scan.seek(subtree, before),
            Some(before) if before < prefix => {}
            _ => scan.enter(subtree, Some(u8::MAX)),
        }
        scan
    }
}

impl ReverseScan<'_> {
    /// Enters a leaf, or a node at its children up to a byte. `key` must end just before the label of `handle`.
    fn enter(&mut self, handle: Handle, up_to: Option<u8>) {
        self.trie.slabs.label_append(handle, 0, &mut self.key);
        if handle.kind().is_leaf() {
            self.leaf = handle;
        } else {
            self.stack.push(Frame { node: handle, key_bytes: self.key.len(), up_to });
        }
    }

    /// Seeks to the last key less than `before`. `key` must end just before the label of `subtree` and be a prefix of `before`.
    fn seek(&mut self, subtree: Handle, before: &[u8]) {
        let slabs = &self.trie.slabs;
        let mut handle = subtree;
        while !handle.is_null() {
            let rest = &before[self.key.len()..];
            let common = slabs.label_common(handle, rest);
            // Otherwise `before` is a prefix of every key in the subtree.
            let Some(&byte) = rest.get(common) else { return };
            if common < slabs.label_length(handle) {
                // The label diverges from `before`, so the whole subtree sorts on one side of it.
                if slabs.label_byte(handle, common) < byte {
                    self.enter(handle, Some(u8::MAX));
                }
                return;
            }

            self.enter(handle, byte.checked_sub(1));
            if handle.kind().is_leaf() {
                return;
            }
            self.key.push(byte);
            handle = node::child(handle.kind(), slabs.get(handle), byte);
        }
    }
}

impl Iterator for ReverseScan<'_> {
    type Item = (Vec<u8>, Slot);

    fn next(&mut self) -> Option<(Vec<u8>, Slot)> {
        while self.leaf.is_null() {
            let frame = self.stack.last_mut()?;
            let bytes = self.trie.slabs.get(frame.node);
            self.key.truncate(frame.key_bytes);
            match frame.up_to.and_then(|up_to| node::child_up_to(frame.node.kind(), bytes, up_to)) {
                Some((byte, child)) => {
                    frame.up_to = byte.checked_sub(1);
                    self.key.push(byte);
                    self.enter(child, Some(u8::MAX));
                }
                None => {
                    self.leaf = node::terminal(bytes);
                    self.stack.pop();
                }
            }
        }

        let leaf = std::mem::replace(&mut self.leaf, Handle::NULL);
        Some((self.key.clone(), self.trie.slabs.leaf_slot(leaf)))
    }
}
