//! Anti-entropy queries: the Merkle hashes of a prefix's 16 subtrees, the keys of a small subtree, and longest common prefixes.
//!
//! The descent goes by nibble rather than by node, because tries with different keys have different nodes. A fan-out of 16 is
//! cheapest: 256 transfers 4.5 times as many bytes when there are few differences.

use super::handle::Handle;
use super::{Nibbles, Summary, Trie, node};

/// One Merkle tree level: the keys under a prefix, grouped by their next nibble.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Children {
    /// The hash of the key equal to the prefix, if present.
    pub own: Option<u64>,
    /// Key count and Merkle hash for each next nibble.
    pub branches: [Summary; 16],
}

impl Children {
    /// The summary of all keys under the prefix.
    #[must_use]
    pub fn total(&self) -> Summary {
        let terminal = self.own.map(|hash| Summary { count: 1, sum: hash }).unwrap_or_default();
        self.branches.iter().fold(terminal, |total, branch| total.combine(*branch))
    }
}

impl Trie {
    /// Summarizes the 16 subtrees one nibble below `prefix`, from one node and its children.
    #[must_use]
    pub fn children(&self, prefix: &Nibbles) -> Children {
        let mut children = Children::default();
        for branch in self.branches(prefix) {
            let summary = self.slabs.summary(branch.subtree);
            match (branch.byte, prefix.parts().1) {
                (None, _) => children.own = Some(summary.sum),
                (Some(byte), odd_nibble) => {
                    let branch = if odd_nibble.is_some() { byte & 15 } else { byte >> 4 };
                    let branch = &mut children.branches[usize::from(branch)];
                    *branch = branch.combine(summary);
                }
            }
        }
        children
    }

    /// The keys under `prefix` with their hashes, in order. Returns `None` if there are more than `count_max`; the caller should
    /// then descend further.
    #[must_use]
    pub fn list(&self, prefix: &Nibbles, count_max: usize) -> Option<Vec<(Vec<u8>, u64)>> {
        let count = self.children(prefix).total().count;
        if count > count_max as u64 {
            return None;
        }

        let mut keys = Vec::with_capacity(count as usize);
        let (bytes, odd_nibble) = prefix.parts();
        let subtrees: Vec<Vec<u8>> = match odd_nibble {
            None => vec![bytes.to_vec()],
            Some(high) => (0..16).map(|low| [bytes, &[high << 4 | low]].concat()).collect(),
        };
        for subtree in subtrees {
            keys.extend(self.scan(&subtree, None).map(|(key, slot)| (key, slot.hash)));
        }
        Some(keys)
    }

    /// The longest common prefix of the keys under `prefix`, or `None` if there are none. Lets the descent skip a shared run such
    /// as `user:0000`. Costs one descent each to the smallest and largest key.
    #[must_use]
    pub fn common(&self, prefix: &Nibbles) -> Option<Nibbles> {
        let branches = self.branches(prefix);
        let first = branches.first()?;
        let last = branches.last()?;
        Some(Nibbles::common(&self.end(prefix, first, false), &self.end(prefix, last, true)))
    }

    /// The least key below a branch, or the greatest.
    fn end(&self, prefix: &Nibbles, branch: &Branch, last: bool) -> Vec<u8> {
        let mut key = prefix.parts().0.to_vec();
        key.extend(branch.byte);
        let mut handle = branch.subtree;
        self.slabs.label_append(handle, branch.consumed, &mut key);

        while handle.kind().is_inner() {
            let bytes = self.slabs.get(handle);
            if !last && !node::terminal(bytes).is_null() {
                break;
            }
            let mut children = node::each_child(handle.kind(), bytes);
            let (byte, child) = if last { children.last() } else { children.next() }.expect("a node has children");
            key.push(byte);
            self.slabs.label_append(child, 0, &mut key);
            handle = child;
        }
        key
    }

    /// The branches after the whole bytes of `prefix`, in order, filtered by its trailing nibble.
    fn branches(&self, prefix: &Nibbles) -> Vec<Branch> {
        let (bytes, odd_nibble) = prefix.parts();
        let Some((subtree, consumed)) = self.locate(bytes) else { return Vec::new() };

        let mut branches = Vec::new();
        if consumed < self.slabs.label_length(subtree) {
            branches.push(Branch { byte: Some(self.slabs.label_byte(subtree, consumed)), subtree, consumed: consumed + 1 });
        } else if subtree.kind().is_leaf() {
            branches.push(Branch { byte: None, subtree, consumed });
        } else {
            let node = self.slabs.get(subtree);
            let terminal = node::terminal(node);
            if !terminal.is_null() {
                branches.push(Branch { byte: None, subtree: terminal, consumed: 0 });
            }
            branches.extend(node::each_child(subtree.kind(), node).map(|(byte, subtree)| Branch {
                byte: Some(byte),
                subtree,
                consumed: 0,
            }));
        }

        branches.retain(|branch| odd_nibble.is_none_or(|odd_nibble| branch.byte.is_some_and(|byte| byte >> 4 == odd_nibble)));
        branches
    }
}

/// The keys that share the next byte after a prefix, or (if `byte` is `None`) the key equal to the prefix.
struct Branch {
    byte: Option<u8>,
    /// The root of their subtree.
    subtree: Handle,
    /// Bytes of `subtree`'s label consumed by the prefix and `byte`.
    consumed: usize,
}
