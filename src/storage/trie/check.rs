//! Invariant checks for tests, the simulator and suspected memory corruption.

use super::handle::{Handle, KINDS, Kind};
use super::{Summary, Trie, leaf, node};

/// A violated trie invariant, caused by a bug or faulty memory.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the trie is inconsistent at the key prefix {prefix:02x?}: {what}; load the partition again")]
pub struct InvariantViolation {
    /// The key prefix of the offending node.
    pub prefix: Vec<u8>,
    /// A description of the violation.
    pub what: &'static str,
}

/// A node whose children are being visited.
struct Visit {
    node: Handle,
    key_bytes: usize,
    /// The next child's byte is at least this; 256: all have been visited.
    next: u16,
    /// Summary of the entries visited so far.
    found: Summary,
}

impl Trie {
    /// Verifies every node's count and Merkle hash, that the shape is canonical, and that no slot has leaked. Linear in the number
    /// of keys.
    ///
    /// # Errors
    /// The first violation found.
    pub fn check(&self) -> Result<(), InvariantViolation> {
        let mut reached = [0; KINDS];
        let mut key = Vec::new();
        let mut stack: Vec<Visit> = Vec::new();
        let mut entering = (!self.root.is_null()).then_some(self.root);

        loop {
            if let Some(handle) = entering.take() {
                self.check_one(handle, &key, &mut reached)?;
                self.slabs.label_append(handle, 0, &mut key);
                let found = self.slabs.summary(if handle.kind().is_leaf() { handle } else { self.slabs.node_terminal(handle) });
                if handle.kind().is_inner() {
                    stack.push(Visit { node: handle, key_bytes: key.len(), next: 0, found });
                } else if let Some(parent) = stack.last_mut() {
                    parent.found = parent.found.combine(found);
                }
            }

            let Some(visit) = stack.last_mut() else { break };
            key.truncate(visit.key_bytes);
            let bytes = self.slabs.get(visit.node);
            let next = u8::try_from(visit.next).ok().and_then(|from| node::child_from(visit.node.kind(), bytes, from));
            if let Some((byte, child)) = next {
                visit.next = u16::from(byte) + 1;
                key.push(byte);
                entering = Some(child);
                continue;
            }

            let found = visit.found;
            if found != self.slabs.node_summary(visit.node) {
                return Err(InvariantViolation { prefix: key, what: "the count or Merkle hash does not match the subtree" });
            }
            stack.pop();
            if let Some(parent) = stack.last_mut() {
                parent.found = parent.found.combine(found);
            }
        }

        if reached != self.slabs.live() {
            return Err(InvariantViolation { prefix: Vec::new(), what: "allocated slots are unreachable" });
        }
        Ok(())
    }

    /// Checks one node or leaf and adds its slots to `reached`.
    fn check_one(&self, handle: Handle, key: &[u8], reached: &mut [u64; KINDS]) -> Result<(), InvariantViolation> {
        let violation = |message| Err(InvariantViolation { prefix: key.to_vec(), what: message });
        let kind = handle.kind();
        reached[kind.index()] += 1;
        reached[Kind::OVERFLOW.index()] += self.slabs.label_pieces(handle);

        if kind.is_leaf() {
            let fits = kind == leaf::kind_for(self.slabs.label_length(handle));
            return if fits { Ok(()) } else { violation("a leaf's kind does not match its label") };
        }
        if !kind.is_inner() {
            return violation("dangling node handle");
        }

        let bound_ms = self.slabs.times.first_ms(handle);
        if self.earliest_below(handle).is_some_and(|earliest_ms| bound_ms.is_none_or(|bound_ms| earliest_ms < bound_ms)) {
            return violation("a key expires before the bound of its node");
        }

        let terminal = self.slabs.node_terminal(handle);
        if !terminal.is_null() {
            reached[terminal.kind().index()] += 1;
            if terminal.kind() != Kind::LEAF7 || self.slabs.label_length(terminal) != 0 {
                return violation("the leaf of a key that ends at a node has a label");
            }
        }

        let bytes = self.slabs.get(handle);
        let listed: Vec<(u8, Handle)> = node::each_child(kind, bytes).collect();
        let entries = listed.len() + usize::from(!terminal.is_null());
        if entries < 2 || listed.is_empty() {
            return violation("a node has fewer than two entries");
        }
        if listed.len() != self.slabs.node_children(handle) || kind != node::kind_for(listed.len()) {
            return violation("a node's kind does not match its children");
        }
        if !listed.is_sorted_by(|a, b| a.0 < b.0) {
            return violation("children are not in order");
        }

        for byte in 0..=255 {
            let expected = listed.iter().find(|(edge, _)| *edge == byte).map_or(Handle::NULL, |(_, child)| *child);
            if node::child(kind, bytes, byte) != expected {
                return violation("a child is not found by its byte");
            }
        }
        Ok(())
    }
}
