//! Defragments the tries from which many keys have been removed, one at a time and in steps.

use crate::storage::index::Index;
use crate::storage::index::partition::Partition;
use crate::storage::index::walk::KeyWalk;

/// A trie is defragmented once that would free 1/n of it, so each removal pays for visiting n keys.
const RECLAIMABLE_SHARE: usize = 8;
/// Replaces that while new keys are refused, or soon will be.
const RECLAIMABLE_SHARE_WHEN_SHORT: usize = 64;
/// Moving a key counts as this many keys of a step's budget.
const KEY_COST: usize = 4;

#[derive(Default, Debug)]
pub(in crate::storage) struct Defragmenter {
    /// The indexes of the partitions to visit, last first.
    pending: Vec<usize>,
    walk: KeyWalk,
}

impl Defragmenter {
    /// Picks the partitions for a round, unless one is running. Returns true if there is work.
    pub fn plan(&mut self, index: &Index, is_short_of_memory: bool) -> bool {
        let share = if is_short_of_memory { RECLAIMABLE_SHARE_WHEN_SHORT } else { RECLAIMABLE_SHARE };
        let is_sparse =
            |partition: &Partition| partition.loaded().is_some_and(|trie| trie.reclaimable_bytes() > trie.bytes() / share);

        if self.pending.is_empty() {
            let partitions = index.partitions();
            self.pending.extend((0..partitions.len()).filter(|at| is_sparse(&partitions[*at])));
        }
        !self.pending.is_empty()
    }

    /// Uses up the budget, unless the round ends.
    pub fn advance(&mut self, index: &mut Index, budget: &mut usize) {
        while *budget > 0
            && let Some(at) = self.pending.last()
        {
            let partition = &mut index.partitions_mut()[*at];
            let mut keys = Vec::new();
            let mut limit = budget.div_ceil(KEY_COST);
            let is_done =
                partition.loaded().is_none_or(|trie| self.walk.advance(trie, &mut limit, |key, _| keys.push(key.to_vec())));

            for key in &keys {
                partition.trie_mut().defragment(key);
            }
            *budget = budget.saturating_sub(KEY_COST * keys.len());

            if is_done {
                self.pending.pop();
                self.walk = KeyWalk::default();
            }
        }
    }
}
