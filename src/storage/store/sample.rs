//! Chooses a key at random.

use super::Store;
use crate::message::{DatabaseId, INTERNAL_PREFIX};
use crate::storage::index::partition::Partition;
use bytes::Bytes;

impl Store {
    /// The key at a fraction of those that this replica has in a database. It may have expired. `None` if there is none, or if its
    /// partition is not loaded.
    pub(crate) fn sample_key(&self, database: DatabaseId, fraction: f64) -> Option<Bytes> {
        let keys_in = |partition: &Partition| u64::from(partition.keys_by_database()[database.index()]);
        let partitions = self.index.partitions();
        let mut index = (fraction * partitions.iter().map(keys_in).sum::<u64>() as f64) as u64;

        let partition = partitions.iter().find(|partition| {
            let later = index.checked_sub(keys_in(partition));
            index = later.unwrap_or(index);
            later.is_none()
        })?;
        let trie = partition.loaded()?;
        let key = trie.nth_key(&database.key(b""), index)?;
        if !database.is_default() || key[..] < INTERNAL_PREFIX[..] {
            return Some(key.into());
        }

        // All other keys lie in one range among those of database 0.
        trie.nth_key(b"", index + trie.len() - keys_in(partition)).map(Bytes::from)
    }
}
