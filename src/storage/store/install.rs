//! Stores the result of another owner's merge, without reading, decoding or hashing the key.
//!
//! A merge depends only on the live versions, the explicit context, the write, and on which of the write's dots the clock
//! contains. If those are as they were at the coordinator, its result is what a merge here would give. Otherwise the write is merged.

use super::Store;
use super::read::LookupHint;
use crate::broken::mutant;
use crate::message::Lsn;
use crate::message::writes::MergeResult;
use crate::ring::PartitionId;
use crate::storage::index::expiry::Expiry;
use crate::storage::log::record::Record;
use crate::storage::meta::dedup::DedupEntry;
use crate::vclock::{DotSet, Dots, Entry, ExpiresAt, Timestamp, has_context_within, pack, unpack};
use bytes::Bytes;

/// The result travels beside its write, so a larger one would cost the links more than it saves the replicas (bytes).
const RESULT_BYTES_MAX: usize = 1 << 10;
/// Roughly what a packed version takes besides its path and value.
const VERSION_BYTES: usize = 8;

/// What is known before a merge whose result may be offered to the other owners.
pub(super) struct MergeInput {
    base_digest: u64,
    dots: Dots,
    new_dots: Dots,
    newest: Timestamp,
}

impl MergeInput {
    /// `None` if the result could not be installed elsewhere.
    pub fn of(base: &Entry, base_digest: u64, write: &Entry, clock: &DotSet) -> Option<MergeInput> {
        if !base.context().is_empty() || !is_small(write) {
            return None;
        }

        let dots: Dots = write.dots().collect();
        let new_dots = dots.iter().copied().filter(|dot| !clock.contains(*dot)).collect();
        let newest = write.live().iter().map(|version| version.time).max().unwrap_or_default();
        Some(MergeInput { base_digest, dots, new_dots, newest })
    }
}

fn is_small(entry: &Entry) -> bool {
    let bytes = entry.live().iter().map(|version| VERSION_BYTES + version.path.as_bytes().len() + version.value.len());
    bytes.sum::<usize>() <= RESULT_BYTES_MAX
}

impl Store {
    /// Encodes a merged entry for the other owners. `None` if they could not install it.
    pub(super) fn merge_result(&self, key: &[u8], input: MergeInput, merged: &Entry) -> Option<Box<MergeResult>> {
        let MergeInput { base_digest, dots, new_dots, newest } = input;
        // The slot of a single version at the root holds its dot, and an absent key has no slot.
        let is_general = merged.live().len() > 1 || merged.live().first().is_some_and(|only| !only.path.is_root());
        // A replica that has not seen such a dot would keep its version.
        let has_superseded_dot = || dots.iter().any(|dot| !merged.is_live(*dot));
        if !is_general || !merged.context().is_empty() || !is_small(merged) || has_superseded_dot() {
            return None;
        }

        let expiry = Expiry::from_entry(merged);
        Some(Box::new(MergeResult {
            base_digest,
            digest: self.index.leaf_hash(key, merged),
            entry: pack(merged),
            first_expiry: expiry.map_or(ExpiresAt::NEVER, |expiry| ExpiresAt::at(expiry.first_ms)),
            hidden_at: expiry.map_or(ExpiresAt::NEVER, |expiry| expiry.hidden_at()),
            new_dots,
            newest,
        }))
    }

    /// Stores the coordinator's result of merging `write`, and returns its LSN. Does nothing and returns `None` if a merge here
    /// could give another result.
    #[inline]
    pub(crate) fn install(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
        write: &Bytes,
        result: &MergeResult,
    ) -> Option<Lsn> {
        let state = self.index.partition(partition);
        let found = self.slot_at(partition, key, lookup);

        let mut has_same_base = found.map_or(0, |(slot, _)| slot.hash) == result.base_digest;
        mutant!(InstallOverOtherBase, has_same_base = true);
        // An explicit context may have superseded a new dot already.
        let mut has_context = !state.contexts().is_empty() && state.contexts().get(key).is_some();
        mutant!(InstallDropsOwnContext, has_context = false);
        // What the clock lacks of the write's context must be kept with the key.
        let mut knows_context = has_context_within(write, state.clock());
        mutant!(InstallDropsWritesContext, knows_context = true);
        // A dot that is in the clock may have been deleted since. Writing it again would revive it.
        let mut is_new = !result.new_dots.iter().any(|dot| state.clock().contains(*dot));
        mutant!(InstallRevives, is_new = true);
        if !has_same_base || has_context || !knows_context || !is_new {
            return None;
        }

        if self.wrong_installs.is_some() {
            self.compare_with_merge(partition, key, write, result);
        }
        if !self.watches.is_empty() {
            self.watches.note_arrival(partition, key, &result.new_dots);
        }
        self.index.partition_mut(partition).clock_mut().extend(result.new_dots.iter().copied());

        let lookup = LookupHint { leaf: found.and_then(|(_, leaf)| leaf), ..lookup };
        Some(self.put_result(partition, key, lookup, result, None))
    }

    /// Like [`Store::put_at`], for an entry that is encoded already.
    pub(super) fn put_result(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
        result: &MergeResult,
        dedup_entry: Option<&DedupEntry>,
    ) -> Lsn {
        let (position, location) = self.append_entry(partition, key, &result.entry, &DotSet::new(), dedup_entry);
        let expiry = Expiry::new(result.first_expiry, result.hidden_at);
        let old = self.index.update_hashed(partition, key, lookup.leaf.as_ref(), result.digest, expiry, location);
        self.replace_cached(partition, key, old, Some((location, &result.entry)));
        position
    }

    /// For the simulator: from now on each installed result is compared with a merge, if the key's record is in memory.
    #[doc(hidden)]
    pub fn audit_installs(&mut self) {
        self.wrong_installs = Some(0);
    }

    /// The number of comparisons that have failed since [`Store::audit_installs`].
    #[doc(hidden)]
    pub fn wrong_installs(&self) -> u64 {
        self.wrong_installs.unwrap_or(0)
    }

    #[cold]
    fn compare_with_merge(&mut self, partition: PartitionId, key: &[u8], write: &Bytes, result: &MergeResult) {
        let (Some(mut entry), Ok(write)) = (self.peek_entry(partition, key), unpack(write)) else { return };
        entry.apply(write, &mut self.clock(partition).clone());

        let is_equal = pack(&entry) == result.entry
            && self.index.leaf_hash(key, &entry) == result.digest
            && Expiry::from_entry(&entry) == Expiry::new(result.first_expiry, result.hidden_at);
        self.wrong_installs = self.wrong_installs.map(|wrong| wrong + u64::from(!is_equal));
    }

    /// Reads a key without changing the cache. `None` for a collection or a record that is only on disk.
    fn peek_entry(&self, partition: PartitionId, key: &[u8]) -> Option<Entry> {
        let Some(location) = self.index.location(partition, key) else { return Some(self.read_context(partition, key)) };
        let logged = || match Record::read(self.log.peek(location)?) {
            Ok((_, Record::Entry { entry, .. })) => Some(entry),
            _ => None,
        };

        let packed = self.cache.peek(location).or_else(logged).filter(|_| self.collections.get(partition, key).is_none())?;
        let (versions, _) = unpack(&Bytes::copy_from_slice(packed)).ok()?.split();
        Some(Entry::from_sorted(versions, self.index.context(partition, key)))
    }
}

#[cfg(test)]
mod tests;
