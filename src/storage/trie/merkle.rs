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
        let own = self.own.map(|hash| Summary { count: 1, sum: hash }).unwrap_or_default();
        self.branches.iter().fold(own, |total, branch| total.and(*branch))
    }
}

impl Trie {
    /// Summarizes the 16 subtrees one nibble below `prefix`, from one node and its children.
    #[must_use]
    pub fn children(&self, prefix: &Nibbles) -> Children {
        let mut children = Children::default();
        for branch in self.branches(prefix) {
            let summary = self.slabs.summary(branch.top);
            match (branch.byte, prefix.parts().1) {
                (None, _) => children.own = Some(summary.sum),
                (Some(byte), half) => {
                    let branch = if half.is_some() { byte & 15 } else { byte >> 4 };
                    let branch = &mut children.branches[usize::from(branch)];
                    *branch = branch.and(summary);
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
        let (bytes, half) = prefix.parts();
        let tops: Vec<Vec<u8>> = match half {
            None => vec![bytes.to_vec()],
            Some(high) => (0..16).map(|low| [bytes, &[high << 4 | low]].concat()).collect(),
        };
        for top in tops {
            keys.extend(self.scan(&top, None).map(|(key, slot)| (key, slot.hash)));
        }
        Some(keys)
    }

    /// The longest common prefix of the keys under `prefix`, or `None` if there are none. Lets the descent skip a shared run such
    /// as `user:0000`. Costs one descent each to the smallest and largest key.
    #[must_use]
    pub fn common(&self, prefix: &Nibbles) -> Option<Nibbles> {
        let branches = self.branches(prefix);
        let (least, greatest) = (branches.first()?, branches.last()?);
        Some(Nibbles::common(&self.end(prefix, least, false), &self.end(prefix, greatest, true)))
    }

    /// The least key below a branch, or the greatest.
    fn end(&self, prefix: &Nibbles, branch: &Branch, greatest: bool) -> Vec<u8> {
        let mut key = prefix.parts().0.to_vec();
        key.extend(branch.byte);
        let mut handle = branch.top;
        self.slabs.text_append(handle, branch.spelled, &mut key);
        while handle.kind().is_inner() {
            let bytes = self.slabs.get(handle);
            if !greatest && !node::own(bytes).is_null() {
                break;
            }
            let mut children = node::each_child(handle.kind(), bytes);
            let (byte, child) = if greatest { children.last() } else { children.next() }.expect("a node has children");
            key.push(byte);
            self.slabs.text_append(child, 0, &mut key);
            handle = child;
        }
        key
    }

    /// The branches after the whole bytes of `prefix`, in order, filtered by its trailing nibble.
    fn branches(&self, prefix: &Nibbles) -> Vec<Branch> {
        let (bytes, half) = prefix.parts();
        let Some((top, spelled)) = self.locate(bytes) else { return Vec::new() };
        let mut branches = Vec::new();
        if spelled < self.slabs.text_length(top) {
            branches.push(Branch { byte: Some(self.slabs.text_byte(top, spelled)), top, spelled: spelled + 1 });
        } else if top.kind().is_leaf() {
            branches.push(Branch { byte: None, top, spelled });
        } else {
            let node = self.slabs.get(top);
            let own = node::own(node);
            if !own.is_null() {
                branches.push(Branch { byte: None, top: own, spelled: 0 });
            }
            branches.extend(node::each_child(top.kind(), node).map(|(byte, top)| Branch { byte: Some(byte), top, spelled: 0 }));
        }
        branches.retain(|branch| half.is_none_or(|half| branch.byte.is_some_and(|byte| byte >> 4 == half)));
        branches
    }
}

/// The keys that share the next byte after a prefix, or (if `byte` is `None`) the key equal to the prefix.
struct Branch {
    byte: Option<u8>,
    /// The root of their subtree.
    top: Handle,
    /// Bytes of `top`'s label consumed by the prefix and `byte`.
    spelled: usize,
}
