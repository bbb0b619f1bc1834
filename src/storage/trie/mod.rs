//! A partition's trie, which is both its ordered key index and its Merkle tree.
//!
//! This is a radix trie with path compression: inner nodes exist only where keys diverge, and a leaf stores only its key's
//! remaining suffix. Each inner node carries the number of keys below it and the sum of their hashes (its Merkle hash), so two
//! replicas find their differences by descending where these differ. The shape is canonical: it depends only on the current keys,
//! not on the order of inserts and deletes.
//!
//! | Module | Contents |
//! |---|---|
//! | `handle`, `slab` | 8 KiB chunks of equal-sized slots and 32-bit handles; with no pointers, chunks serialize as is |
//! | `label`, `leaf`, `node` | byte layouts of labels, leaves and inner nodes |
//! | `insert`, `remove` | updates, each along a single path |
//! | `defragment` | frees the chunks that removals have left sparse |
//! | `scan` | ordered iteration from any key |
//! | `column`, `expiry` | expiry times beside the chunks, and the search for keys that are due |
//! | `nibbles`, `merkle` | 16-way descent for anti-entropy |
//! | `check` | invariant checks |
//! | `codec` | serialization for checkpoints |
//!
//! All traversals are iterative, since a 4,096-byte key can be 4,096 nodes deep.

mod check;
mod codec;
mod column;
mod defragment;
pub(super) mod expiry;
mod handle;
mod insert;
mod label;
mod leaf;
mod merkle;
mod nibbles;
mod node;
mod remove;
mod reverse_scan;
mod scan;
mod slab;

#[cfg(test)]
mod tests;

use crate::base::prefetch::{prefetch, prefetch_bytes};
use handle::{Handle, Kind};
use slab::Slabs;

pub(in crate::storage) use codec::TrieDecoder;
pub use merkle::Children;
pub use nibbles::Nibbles;
pub(in crate::storage) use reverse_scan::ReverseScan;
pub use scan::Scan;

/// Largest scratch path retained between updates, in nodes. Longer paths are rare and would waste memory.
const SCRATCH_PATH_MAX: usize = 64;
/// Largest scratch label buffer retained between updates, in bytes.
const SCRATCH_LABEL_MAX: usize = 256;

/// The 24-byte value stored per key: its newest dot, its hash and its record's location.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slot {
    /// Keyed, full-avalanche hash of the key, its live dots and its value's CRC. Merkle hashes are sums of these, so a weaker hash
    /// would let two differences cancel out.
    pub hash: u64,
    /// Segment of the log that holds the record.
    pub segment: u32,
    /// Offset in the segment, in units of 8 bytes.
    pub offset: u32,
    /// The dot's sequence number within its generation.
    pub count: u32,
    /// Alias for the dot's actor and generation.
    pub author: u16,
    /// Size class of the read that fetches the record.
    pub class: u8,
    /// Caller-defined flags, opaque to the trie.
    pub flags: u8,
}

/// Key count and Merkle hash of a set of keys. Equal contents give equal summaries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// Number of keys. Compared along with the hash, since sums can collide.
    pub count: u64,
    /// Sum of the keys' hashes modulo 2^64.
    pub sum: u64,
}

impl Summary {
    /// Combines the summaries of two disjoint key sets.
    #[must_use]
    pub fn combine(self, other: Summary) -> Summary {
        Summary { count: self.count + other.count, sum: self.sum.wrapping_add(other.sum) }
    }
}

/// The trie of one partition. Keys are up to `limits::KEY_BYTES_MAX` bytes of any value and may be prefixes of one another.
#[derive(Clone)]
pub struct Trie {
    root: Handle,
    slabs: Slabs,
    /// Scratch buffer for an update's path: each node and the edge taken. Reused to avoid allocation.
    path: Vec<(Handle, u8)>,
    /// Scratch buffer for rewriting labels.
    label: Vec<u8>,
    /// Incremented on every structural change, invalidating each existing [`LeafRef`].
    version: u32,
    /// Number of keys with an expiry.
    expiring: u64,
}

/// A cached lookup: a key's leaf and its ancestors. Survives value updates, but not the insertion or removal of any key.
#[derive(Clone, Copy, Debug)]
pub struct LeafRef {
    version: u32,
    leaf: Handle,
    ancestors: [Handle; ANCESTORS_MAX],
    depth: u8,
}

/// Maximum depth of a [`LeafRef`]. Deeper leaves are rare and are looked up by key.
const ANCESTORS_MAX: usize = 8;

impl Trie {
    /// An empty trie.
    #[must_use]
    pub const fn new() -> Trie {
        Trie { root: Handle::NULL, slabs: Slabs::new(), path: Vec::new(), label: Vec::new(), version: 0, expiring: 0 }
    }

    /// Prepares this trie to replace `other`, invalidating every [`LeafRef`] obtained from `other`.
    pub fn supersede(&mut self, other: &Trie) {
        self.version = other.version.wrapping_add(1);
    }

    /// Returns the key's value.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Slot> {
        self.look_up(key).map(|(slot, _)| slot)
    }

    /// Returns the key's value and, unless the leaf is too deep, its [`LeafRef`].
    #[inline]
    pub fn look_up(&self, key: &[u8]) -> Option<(Slot, Option<LeafRef>)> {
        let mut descent = self.begin_descent(key);
        while descent.step() {}
        descent.end()
    }

    /// Returns the value at `leaf_ref`, or `None` if the reference is stale.
    #[inline]
    pub fn at(&self, leaf_ref: &LeafRef) -> Option<Slot> {
        (leaf_ref.version == self.version).then(|| self.slabs.leaf_slot(leaf_ref.leaf))
    }

    /// Prefetches the root handle and the chunk table pointer into the CPU cache.
    #[inline]
    pub fn prefetch(&self) {
        prefetch(&self.root);
        self.slabs.prefetch();
    }

    /// Starts a lookup that the caller advances one node at a time.
    #[inline]
    pub fn begin_descent<'t>(&'t self, key: &'t [u8]) -> Descent<'t> {
        Descent {
            trie: self,
            handle: self.root,
            rest: key,
            ancestors: [Handle::NULL; ANCESTORS_MAX],
            depth: 0,
            is_unvisited: !self.root.is_null(),
        }
    }

    /// Number of keys.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.slabs.summary(self.root).count
    }

    /// True if the trie has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.root.is_null()
    }

    /// The root Merkle hash: the sum of all key hashes modulo 2^64.
    #[must_use]
    pub fn root_hash(&self) -> u64 {
        self.slabs.summary(self.root).sum
    }

    /// Count and Merkle hash of the keys that begin with `prefix`.
    #[must_use]
    pub fn summary(&self, prefix: &[u8]) -> Summary {
        self.locate(prefix).map(|(handle, _)| self.slabs.summary(handle)).unwrap_or_default()
    }

    /// Memory use in bytes, including unused slots, tables and this struct, but excluding allocator overhead.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let kept = self.path.capacity() * size_of::<(Handle, u8)>() + self.label.capacity();
        size_of::<Trie>() + self.slabs.bytes() + kept
    }

    /// Returns the root of the subtree under `prefix`, and how many bytes of its label the prefix consumes.
    fn locate(&self, prefix: &[u8]) -> Option<(Handle, usize)> {
        let mut handle = self.root;
        let mut rest = prefix;
        while !handle.is_null() {
            let common = self.slabs.label_common(handle, rest);
            if common == rest.len() {
                return Some((handle, common));
            }
            if common < self.slabs.label_length(handle) || handle.kind().is_leaf() {
                return None;
            }

            handle = node::child(handle.kind(), self.slabs.get(handle), rest[common]);
            rest = &rest[common + 1..];
        }
        None
    }

    /// Points the last edge of `path`, or the root if `path` is empty, at `handle`.
    fn relink(&mut self, path: &[(Handle, u8)], handle: Handle) {
        match path.last() {
            Some((node, byte)) => self.slabs.node_replace(*node, *byte, handle),
            None => self.root = handle,
        }
    }

    /// Retains the scratch buffers for the next update, unless they have grown large.
    fn retain_scratch(&mut self, mut path: Vec<(Handle, u8)>, mut label: Vec<u8>) {
        path.clear();
        label.clear();
        self.path = if path.capacity() <= SCRATCH_PATH_MAX { path } else { Vec::new() };
        self.label = if label.capacity() <= SCRATCH_LABEL_MAX { label } else { Vec::new() };
    }
}

/// A lookup in progress.
#[derive(Clone, Copy)]
pub struct Descent<'t> {
    trie: &'t Trie,
    handle: Handle,
    /// The unmatched suffix of the key.
    rest: &'t [u8],
    /// The first `ANCESTORS_MAX` nodes visited; `depth` counts beyond that.
    ancestors: [Handle; ANCESTORS_MAX],
    depth: u8,
    /// The current node has not been read yet.
    is_unvisited: bool,
}

impl Descent<'_> {
    /// Prefetches the next node's chunk table entry.
    #[inline(always)]
    fn prefetch_chunk_entry(&self) {
        if self.is_unvisited {
            self.trie.slabs.prefetch_chunk_entry(self.handle);
        }
    }

    /// Prefetches the parts of the node that the next step reads.
    #[inline(always)]
    fn prefetch_node(&self) {
        if !self.is_unvisited {
            return;
        }

        let node = self.trie.slabs.get(self.handle);
        match self.rest.first() {
            // This kind spans many cache lines. Assume an empty label, the usual case, and fetch only the header and child.
            Some(byte) if self.handle.kind() == Kind::NODE256 => {
                prefetch(&node[0]);
                prefetch(&node[node::child_offset_256(*byte)]);
            }
            _ => prefetch_bytes(node),
        }
    }

    /// Prefetches an out-of-line label. The root, which holds the prefix common to all keys, usually has one.
    #[inline]
    fn prefetch_label(&self) {
        if self.handle.kind().is_inner() {
            self.trie.slabs.prefetch_label(self.handle);
        }
    }

    /// Descends one node. Returns false when the lookup has finished.
    #[inline(always)]
    pub fn step(&mut self) -> bool {
        self.is_unvisited = false;
        if !self.handle.kind().is_inner() {
            return false;
        }

        if let Some(ancestors) = self.ancestors.get_mut(usize::from(self.depth)) {
            *ancestors = self.handle;
        }
        self.depth = self.depth.saturating_add(1);

        let slabs = &self.trie.slabs;
        let node = slabs.get(self.handle);
        let Some(rest) = slabs.label_strip(node, node::LABEL, self.rest) else {
            self.handle = Handle::NULL;
            return false;
        };
        let Some((byte, below)) = rest.split_first() else {
            self.handle = node::terminal(node);
            self.rest = rest;
            return false;
        };

        self.handle = node::child(self.handle.kind(), node, *byte);
        self.rest = below;
        self.is_unvisited = !self.handle.is_null();
        self.is_unvisited
    }

    /// Returns the key's value and leaf reference. Call only after `step` has returned false.
    #[inline(always)]
    pub fn end(&self) -> Option<(Slot, Option<LeafRef>)> {
        if self.handle.is_null() {
            return None;
        }

        let slabs = &self.trie.slabs;
        let leaf = slabs.get(self.handle);
        let slot = slabs.label_strip(leaf, leaf::LABEL, self.rest)?.is_empty().then(|| leaf::read(leaf))?;
        let leaf_ref = LeafRef { version: self.trie.version, leaf: self.handle, ancestors: self.ancestors, depth: self.depth };
        Some((slot, (usize::from(self.depth) <= ANCESTORS_MAX).then_some(leaf_ref)))
    }
}

/// Number of lookups to interleave in bulk operations.
pub const LOOKUP_BATCH: usize = 32;

/// Runs the lookups to completion with group prefetching: all nodes of a level are prefetched before any is read, so their cache
/// misses overlap (Chen et al., "Improving Hash Join Performance through Prefetching", 2004).
pub fn descend_interleaved(descents: &mut [Descent<'_>]) {
    for descent in &*descents {
        descent.prefetch_chunk_entry();
    }
    for descent in &*descents {
        descent.prefetch_node();
    }
    for descent in &*descents {
        descent.prefetch_label();
    }

    loop {
        let mut any_active = false;
        for descent in &mut *descents {
            any_active |= descent.step();
            descent.prefetch_chunk_entry();
        }
        if !any_active {
            return;
        }

        for descent in &*descents {
            descent.prefetch_node();
        }
    }
}

impl Default for Trie {
    fn default() -> Trie {
        Trie::new()
    }
}

impl std::fmt::Debug for Trie {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Trie({} keys, hash {:016x})", self.len(), self.root_hash())
    }
}
