//! The order in which indexes get their steps. Tokens take turns, and so do the indexes of each, so that a small build never waits
//! for a large one, nor for thousands of another token.

use super::IndexName;
use super::group::FieldIndex;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

#[derive(Debug, Default)]
pub(super) struct Turns {
    /// By token. None is empty.
    queues: BTreeMap<u64, VecDeque<IndexName>>,
    last_token: u64,
}

impl Turns {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Queues an index, unless it waits already.
    pub fn push(&mut self, index: &mut FieldIndex, name: impl FnOnce() -> IndexName) {
        if !std::mem::replace(&mut index.is_queued, true) {
            self.queues.entry(index.token).or_default().push_back(name());
        }
    }

    /// The next index, which may have been dropped.
    pub fn pop(&mut self) -> Option<IndexName> {
        let later = self.queues.range((Bound::Excluded(self.last_token), Bound::Unbounded));
        self.last_token = *later.chain(&self.queues).next()?.0;

        let queue = self.queues.get_mut(&self.last_token)?;
        let name = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&self.last_token);
        }
        name
    }

    pub fn retain(&mut self, is_kept: impl Fn(&IndexName) -> bool) {
        self.queues.retain(|_, queue| {
            queue.retain(&is_kept);
            !queue.is_empty()
        });
    }
}
