//! Dropping and unloading a partition. Its keys leave the index at once, and their accounting follows in steps.
//!
//! Until then the index overstates the live bytes of segments.

use super::walk::KeyWalk;
use super::{Index, location_of};
use crate::ring::PartitionId;
use crate::storage::log::location::Location;
use crate::storage::trie::Trie;

/// The former keys of a partition.
#[derive(Debug)]
pub(super) struct Detached {
    partition: PartitionId,
    trie: Trie,
    walk: KeyWalk,
    /// False if the partition is only unloaded, and its records are still live.
    is_dropped: bool,
}

impl Index {
    /// Drops a partition's state, including its hints but not its register.
    pub fn clear(&mut self, partition: PartitionId) {
        let state = &mut self.partitions[usize::from(partition.0)];
        self.usage.subtract(state.unloaded_usage());

        let trie = state.clear();
        match self.detached.iter_mut().find(|keys| keys.is_unloading(partition)) {
            // An unfinished unload holds the keys. Those that it has visited were subtracted above; its walk releases the rest.
            Some(keys) => keys.is_dropped = true,
            None => self.detached.push_back(Detached { partition, trie, walk: KeyWalk::default(), is_dropped: true }),
        }

        if self.hints.in_partition(partition).next().is_some() {
            self.hints.clear_partitions(|other| other == partition);
        }
    }

    /// Unloads a partition, whose checkpoint file must be up to date.
    pub fn unload(&mut self, partition: PartitionId) {
        let trie = self.partition_mut(partition).unload();
        self.detached.push_back(Detached { partition, trie, walk: KeyWalk::default(), is_dropped: false });
    }

    /// Installs a reloaded trie. Returns false if it does not match the one that was unloaded.
    pub fn load(&mut self, partition: PartitionId, trie: Trie) -> bool {
        self.detached.retain(|keys| !keys.is_unloading(partition));
        self.partition_mut(partition).load(trie)
    }

    /// True until [`Index::release_detached`] has caught up.
    pub fn has_detached(&self) -> bool {
        !self.detached.is_empty()
    }

    /// Accounts for up to `budget` detached keys. Passes on the location of each record that is no longer live.
    pub fn release_detached(&mut self, budget: &mut usize, mut on_dead: impl FnMut(Location)) {
        while let Some(Detached { partition, trie, walk, is_dropped }) = self.detached.front_mut() {
            let state = &mut self.partitions[usize::from(partition.0)];
            let is_done = walk.advance(trie, budget, |_, slot| {
                if *is_dropped {
                    self.usage.remove(location_of(slot));
                    on_dead(location_of(slot));
                } else {
                    state.unloaded_usage_mut().add(location_of(slot));
                }
            });

            if !is_done {
                return;
            }
            self.detached.pop_front();
        }
    }
}

impl Detached {
    fn is_unloading(&self, partition: PartitionId) -> bool {
        self.partition == partition && !self.is_dropped
    }
}
