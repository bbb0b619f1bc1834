//! The keys on which transactions are evaluated.

use crate::vclock::{Entry, Size};
use bytes::Bytes;

/// A key as read from a quorum.
#[derive(Debug)]
pub(crate) struct MergedKey {
    /// The merged versions, with a filled context.
    pub entry: Entry,
    /// The hash of those versions, if they are the whole key and it is known. It is the base of the next delta's result.
    pub digest: Option<u64>,
    /// True if the replicas differed.
    pub is_divergent: bool,
    /// True if a deadline need not carry the versions that were read, because every owner has synced them.
    pub is_at_all_owners: bool,
    /// The size of the versions that were not read. If there are any, the context must not be written back.
    pub omitted: Size,
}

/// Distinct keys, sorted. There are usually one or two, for which the node of a tree would take kilobytes.
#[derive(Default, Debug)]
pub(crate) struct MergedKeys(Vec<(Bytes, MergedKey)>);

impl MergedKey {
    /// A key as one replica has it.
    #[inline]
    pub fn new(entry: Entry, digest: Option<u64>, omitted: Size) -> MergedKey {
        MergedKey { entry, digest, is_divergent: false, is_at_all_owners: false, omitted }
    }
}

impl MergedKeys {
    pub fn get(&self, key: &[u8]) -> Option<&MergedKey> {
        self.position(key).map(|at| &self.0[at].1)
    }

    pub fn get_mut(&mut self, key: &[u8]) -> Option<&mut MergedKey> {
        self.position(key).map(|at| &mut self.0[at].1)
    }

    pub fn iter(&self) -> impl Iterator<Item = &(Bytes, MergedKey)> {
        self.0.iter()
    }

    fn position(&self, key: &[u8]) -> Option<usize> {
        self.0.binary_search_by(|(other, _)| other[..].cmp(key)).ok()
    }
}

impl FromIterator<(Bytes, MergedKey)> for MergedKeys {
    fn from_iter<I: IntoIterator<Item = (Bytes, MergedKey)>>(keys: I) -> MergedKeys {
        let mut keys = Vec::from_iter(keys);
        keys.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        MergedKeys(keys)
    }
}
