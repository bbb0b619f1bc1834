//! Iteration in key order.

use super::handle::Handle;
use super::slab::Slabs;
use super::{Slot, Trie, node};
use crate::base::prefetch::prefetch_bytes;
use std::cmp::Ordering;

/// An ordered scan of the keys under a prefix. The `Iterator` copies each key; `next_key` and `next_into` avoid that allocation.
#[derive(Clone)]
pub struct Scan<'trie> {
    trie: &'trie Trie,
    /// The key bytes from the root to the current position.
    key: Vec<u8>,
    /// The nodes from the subtree's root to the current position.
    stack: Vec<Frame>,
    /// The next leaf to yield, or null; `key` is its key.
    leaf: Handle,
}

/// A node that has been entered.
#[derive(Clone, Copy)]
struct Frame {
    node: Handle,
    /// Key length at the end of this node's label.
    key_bytes: u16,
    /// Cursor: 0 is the node's terminal leaf, 1 + b the first child with a byte of at least b, and 257 the end.
    next: u16,
    /// Children with a byte below this have been prefetched.
    prefetched: u16,
}

/// Number of children prefetched at a time.
const PREFETCH_CHILDREN: usize = 16;

impl Trie {
    /// Scans the keys that begin with `prefix` and are greater than `after`, in order. Seeking costs one descent. `after` need not
    /// be in the trie or begin with the prefix.
    #[must_use]
    pub fn scan(&self, prefix: &[u8], after: Option<&[u8]>) -> Scan<'_> {
        let mut scan = Scan { trie: self, key: Vec::new(), stack: Vec::new(), leaf: Handle::NULL };
        let Some((subtree, consumed)) = self.locate(prefix) else { return scan };

        scan.key.extend_from_slice(&prefix[..prefix.len() - consumed]);
        match after {
            Some(after) if after.starts_with(prefix) => scan.seek(subtree, after),
            Some(after) if after > prefix => {}
            _ => scan.enter(subtree),
        }
        scan
    }

    /// The key at an index among those that begin with `prefix`, in order. It costs one descent.
    pub(in crate::storage) fn nth_key(&self, prefix: &[u8], mut index: u64) -> Option<Vec<u8>> {
        let (mut handle, consumed) = self.locate(prefix)?;
        let mut key = prefix.to_vec();
        self.slabs.label_append(handle, consumed, &mut key);

        while handle.kind().is_inner() {
            let (byte, child) = node::each_entry(handle.kind(), self.slabs.get(handle)).find(|(_, child)| {
                let later = index.checked_sub(self.slabs.summary(*child).count);
                index = later.unwrap_or(index);
                later.is_none()
            })?;
            key.extend(byte);
            self.slabs.label_append(child, 0, &mut key);
            handle = child;
        }
        (index == 0).then_some(key)
    }
}

impl Scan<'_> {
    /// Returns the next key, borrowed until the next call, and its value.
    pub fn next_key(&mut self) -> Option<(&[u8], Slot)> {
        while self.leaf.is_null() {
            let frame = self.stack.last_mut()?;
            let kind = frame.node.kind();
            let bytes = self.trie.slabs.get(frame.node);
            self.key.truncate(usize::from(frame.key_bytes));
            if frame.next == 0 {
                frame.next = 1;
                self.leaf = node::terminal(bytes);
                continue;
            }

            match u8::try_from(frame.next - 1).ok().and_then(|from| node::child_from(kind, bytes, from)) {
                Some((byte, child)) => {
                    frame.next = u16::from(byte) + 2;
                    if u16::from(byte) >= frame.prefetched {
                        frame.prefetched = prefetch_children(&self.trie.slabs, frame.node, byte);
                    }
                    self.key.push(byte);
                    self.enter(child);
                }
                None => {
                    self.stack.pop();
                }
            }
        }

        let leaf = std::mem::replace(&mut self.leaf, Handle::NULL);
        Some((&self.key, self.trie.slabs.leaf_slot(leaf)))
    }

    /// Like `next_key`, but overwrites `key` with the key.
    pub fn next_into(&mut self, key: &mut Vec<u8>) -> Option<Slot> {
        let (next, slot) = self.next_key()?;
        key.clear();
        key.extend_from_slice(next);
        Some(slot)
    }

    /// Enters a subtree at its first key. `key` must end just before the label of `handle`.
    fn enter(&mut self, handle: Handle) {
        self.trie.slabs.label_append(handle, 0, &mut self.key);
        if handle.kind().is_leaf() {
            self.leaf = handle;
        } else {
            self.push(handle, 0);
        }
    }

    /// Seeks to the first key greater than `after`. `key` must end just before the label of `subtree` and be a prefix of `after`.
    fn seek(&mut self, subtree: Handle, after: &[u8]) {
        let slabs = &self.trie.slabs;
        let mut handle = subtree;
        while !handle.is_null() {
            let rest = &after[self.key.len()..];
            let common = slabs.label_common(handle, rest);
            if common < slabs.label_length(handle) {
                let label = slabs.label_byte(handle, common);
                // The label diverges from `after`, so the whole subtree sorts on one side of it.
                if rest.get(common).is_none_or(|byte| label.cmp(byte) == Ordering::Greater) {
                    self.enter(handle);
                }
                return;
            }
            if handle.kind().is_leaf() {
                return;
            }

            slabs.label_append(handle, 0, &mut self.key);
            let Some(byte) = rest.get(common) else {
                self.push(handle, 1);
                return;
            };
            self.push(handle, u16::from(*byte) + 2);
            self.key.push(*byte);
            handle = node::child(handle.kind(), slabs.get(handle), *byte);
        }
    }

    fn push(&mut self, node: Handle, next: u16) {
        let key_bytes = u16::try_from(self.key.len()).expect("keys are shorter than 64 KiB");
        self.stack.push(Frame { node, key_bytes, next, prefetched: 0 });
    }
}

/// Prefetches the next children starting at byte `from`, so that their cache misses overlap. Returns the first byte not prefetched.
fn prefetch_children(slabs: &Slabs, node: Handle, from: u8) -> u16 {
    let kind = node.kind();
    let bytes = slabs.get(node);
    let mut next = Some(from);
    for _ in 0..PREFETCH_CHILDREN {
        let Some((byte, child)) = next.and_then(|from| node::child_from(kind, bytes, from)) else { break };
        prefetch_bytes(slabs.get(child));
        next = byte.checked_add(1);
    }
    next.map_or(256, u16::from)
}

impl Iterator for Scan<'_> {
    type Item = (Vec<u8>, Slot);

    fn next(&mut self) -> Option<(Vec<u8>, Slot)> {
        self.next_key().map(|(key, slot)| (key.to_vec(), slot))
    }
}
