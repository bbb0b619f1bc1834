//! The expiry times of keys. Each inner node has a lower bound on those below it, so a search visits only the keys that are due.
//!
//! Extending a TTL, which sessions do on every request, changes only the leaf. The search that next finds nothing under a bound
//! raises it.

use super::column::Column;
use super::handle::Handle;
use super::{LeafRef, Trie, node};
use crate::base::prefetch::prefetch_bytes;
use crate::vclock::ExpiresAt;
use std::ops::ControlFlow;

/// The expiry times of a key, in Unix milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Expiry {
    /// When its first version becomes obsolete.
    pub first_ms: u64,
    /// When its last version, and thus the key, expires; 0 if some version never does.
    pub hidden_ms: u64,
}

impl Expiry {
    /// `None` if no version ever becomes obsolete.
    #[inline]
    pub(crate) fn new(first: ExpiresAt, hidden: ExpiresAt) -> Option<Expiry> {
        Some(Expiry { first_ms: first.unix_ms()?, hidden_ms: hidden.to_stored() })
    }

    #[inline]
    pub(crate) fn hidden_at(&self) -> ExpiresAt {
        ExpiresAt::from_stored(self.hidden_ms)
    }
}

/// The times of all slots. Both times of an inner node are its bound, which is never after those of its entries.
#[derive(Clone)]
pub(super) struct Times {
    first_ms: Column,
    /// `hidden_ms ^ first_ms`. Most keys expire all at once, and take no memory here.
    differences: Column,
}

impl Times {
    pub const fn new() -> Times {
        Times { first_ms: Column::new(), differences: Column::new() }
    }

    #[inline]
    pub fn first_ms(&self, handle: Handle) -> Option<u64> {
        Some(self.first_ms.get(handle)).filter(|first_ms| *first_ms != 0 && !handle.is_null())
    }

    #[inline]
    pub fn get(&self, handle: Handle) -> Option<Expiry> {
        self.first_ms(handle).map(|first_ms| Expiry { first_ms, hidden_ms: first_ms ^ self.differences.get(handle) })
    }

    #[inline]
    pub fn set(&mut self, handle: Handle, expiry: Option<Expiry>) {
        self.first_ms.set(handle, expiry.map_or(0, |expiry| expiry.first_ms));
        self.differences.set(handle, expiry.map_or(0, |expiry| expiry.first_ms ^ expiry.hidden_ms));
    }

    pub fn set_bound(&mut self, node: Handle, bound_ms: Option<u64>) {
        self.first_ms.set(node, bound_ms.unwrap_or(0));
    }

    fn is_due(&self, handle: Handle, by_ms: u64) -> bool {
        self.first_ms(handle).is_some_and(|first_ms| first_ms <= by_ms)
    }

    pub fn bytes(&self) -> usize {
        self.first_ms.bytes() + self.differences.bytes()
    }
}

/// A pending step of a depth-first search.
enum Step {
    /// `key_bytes` is the length of the parent's key.
    Enter {
        handle: Handle,
        key_bytes: usize,
        edge: Option<u8>,
    },
    Leave(Handle),
}

impl Trie {
    /// The number of keys with an expiry.
    pub(in crate::storage) fn expiring(&self) -> u64 {
        self.expiring
    }

    /// A lower bound on all expiries; `None` if no key has one.
    #[inline]
    pub(in crate::storage) fn earliest_ms(&self) -> Option<u64> {
        self.slabs.times.first_ms(self.root).filter(|_| self.expiring > 0)
    }

    pub(in crate::storage) fn expiry(&self, key: &[u8]) -> Option<Expiry> {
        if self.expiring == 0 {
            return None;
        }

        let mut descent = self.begin_descent(key);
        while descent.step() {}
        descent.end().and_then(|_| self.slabs.times.get(descent.handle))
    }

    #[inline]
    pub(in crate::storage) fn prefetch_expiry(&self, leaf_ref: &LeafRef) {
        self.slabs.times.first_ms.prefetch(leaf_ref.leaf);
    }

    /// Replaces a key's expiry, and returns the previous one. Does nothing if the key is absent. `leaf_ref` may be stale.
    /// Requires: `first_ms` is not 0.
    pub(in crate::storage) fn set_expiry(
        &mut self,
        key: &[u8],
        leaf_ref: Option<&LeafRef>,
        expiry: Option<Expiry>,
    ) -> Option<Expiry> {
        if let Some(LeafRef { leaf, ancestors, depth, .. }) = leaf_ref.filter(|leaf_ref| leaf_ref.version == self.version) {
            return self.set_leaf_expiry(*leaf, ancestors[..usize::from(*depth)].iter().copied(), expiry);
        }

        let mut path = std::mem::take(&mut self.path);
        let leaf = self.find_path(key, &mut path);
        let old = leaf.and_then(|leaf| self.set_leaf_expiry(leaf, path.iter().map(|(node, _)| *node), expiry));

        let label = std::mem::take(&mut self.label);
        self.retain_scratch(path, label);
        old
    }

    fn set_leaf_expiry(
        &mut self,
        leaf: Handle,
        ancestors: impl DoubleEndedIterator<Item = Handle>,
        expiry: Option<Expiry>,
    ) -> Option<Expiry> {
        let times = &mut self.slabs.times;
        let old = times.get(leaf);
        times.set(leaf, expiry);
        self.expiring = self.expiring + u64::from(expiry.is_some()) - u64::from(old.is_some());

        if let Some(Expiry { first_ms, .. }) = expiry
            && old.is_none_or(|old| first_ms < old.first_ms)
        {
            for node in ancestors.rev() {
                if times.is_due(node, first_ms) {
                    break;
                }
                times.set_bound(node, Some(first_ms));
            }
        }
        old
    }

    /// Visits in order the keys beyond `after` whose first expiry is at most `by_ms`. Returns true if it has visited all.
    ///
    /// Each key costs one of `budget`, and so does each node that has no such key. A later search skips that node.
    /// `is_wanted` gets prefixes of keys, and can rule out all keys that have one.
    pub(in crate::storage) fn search_expiring(
        &mut self,
        after: Option<&[u8]>,
        by_ms: u64,
        is_wanted: impl Fn(&[u8]) -> bool,
        budget: &mut usize,
        mut visit: impl FnMut(&[u8], Expiry) -> ControlFlow<()>,
    ) -> bool {
        if self.earliest_ms().is_none_or(|earliest_ms| earliest_ms > by_ms) {
            return true;
        }

        let mut key = Vec::new();
        let mut stack = vec![Step::Enter { handle: self.root, key_bytes: 0, edge: None }];
        while *budget > 0
            && let Some(step) = stack.pop()
        {
            match step {
                Step::Enter { handle, key_bytes, edge } => {
                    key.truncate(key_bytes);
                    key.extend(edge);
                    self.slabs.label_append(handle, 0, &mut key);
                    if !is_wanted(&key) {
                        continue;
                    }

                    let is_beyond = after.is_none_or(|after| key[..] > *after);
                    if handle.kind().is_inner() {
                        if is_beyond || after.is_some_and(|after| after.starts_with(&key)) {
                            self.push_due_entries(handle, key.len(), by_ms, &mut stack);
                        }
                    } else if is_beyond && let Some(expiry) = self.slabs.times.get(handle) {
                        *budget -= 1;
                        if visit(&key, expiry).is_break() {
                            return false;
                        }
                    }
                }
                Step::Leave(node) => {
                    let bound_ms = self.earliest_below(node);
                    self.slabs.times.set_bound(node, bound_ms);
                    *budget -= usize::from(!self.slabs.times.is_due(node, by_ms));
                }
            }
        }
        stack.is_empty()
    }

    fn push_due_entries(&self, node: Handle, key_bytes: usize, by_ms: u64, stack: &mut Vec<Step>) {
        stack.push(Step::Leave(node));

        let first = stack.len();
        let due = node::each_entry(node.kind(), self.slabs.get(node)).filter(|(_, entry)| self.slabs.times.is_due(*entry, by_ms));
        for (edge, handle) in due {
            prefetch_bytes(self.slabs.get(handle));
            stack.push(Step::Enter { handle, key_bytes, edge });
        }
        stack[first..].reverse();
    }

    /// The earliest time of a node's entries.
    pub(super) fn earliest_below(&self, node: Handle) -> Option<u64> {
        node::each_entry(node.kind(), self.slabs.get(node)).filter_map(|(_, entry)| self.slabs.times.first_ms(entry)).min()
    }
}
