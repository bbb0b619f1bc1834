//! Stores the known result of a merge, without reading or decoding the key.
//!
//! A merge depends only on the live versions, the explicit context, the write, and on which of the write's dots the clock
//! contains. So a coordinator merges once, and every owner in the same state installs that result. A plain value needs none if it
//! replaces all that the key has: it is its own result.

use super::read::LookupHint;
use super::{ApplyOutcome, KeyState, Pieces, Store};
use crate::broken::{mutant, unless_mutant};
use crate::message::Lsn;
use crate::message::writes::{MergeResult, MergedWrite};
use crate::ring::PartitionId;
use crate::storage::index::EntrySummary;
use crate::storage::index::expiry::Expiry;
use crate::storage::log::record::Record;
use crate::storage::meta::dedup::DedupEntry;
use crate::storage::trie::LeafRef;
use crate::vclock::{
    Dot, DotSet, Dots, Entry, ExpiresAt, Kind, Timestamp, count_versions, needs_general_form, pack, pack_versions, plain,
    split_context, unpack,
};
use bytes::Bytes;

/// A larger entry is a collection, which is changed in parts and checked against the size limits (bytes).
const RESULT_BYTES_MAX: usize = 4 << 10;
/// Roughly what a packed version takes besides its path and value.
const VERSION_BYTES: usize = 8;

/// The counts of the simulator's comparisons between installed results and merges.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct InstallAudit {
    compared: u64,
    wrong: u64,
}

fn is_small(entry: &Entry) -> bool {
    let bytes = entry.live().iter().map(|version| VERSION_BYTES + version.path.as_bytes().len() + version.value.len());
    bytes.sum::<usize>() <= RESULT_BYTES_MAX
}

impl Store {
    /// The hash of a key's versions, as the base of a merge. `None` for a collection, over which nothing is installed.
    pub(crate) fn base_digest(&self, partition: PartitionId, key: &[u8], lookup: LookupHint) -> Option<u64> {
        let Some((slot, _)) = self.slot_at(partition, key, lookup) else { return Some(0) };
        (!self.is_slot_of_collection(partition, key, slot)).then_some(slot.hash)
    }

    /// Encodes and hashes the result of a merge for all owners. `None` if they could not install it.
    pub(crate) fn merge_result(
        &self,
        MergedWrite { key, base_digest, write, issued, merged }: MergedWrite<'_>,
    ) -> Option<Box<MergeResult>> {
        // The slot of a single version at the root holds its dot, and an absent key has no slot.
        if merged.live().is_empty() || !needs_general_form(merged) || !is_small(merged) {
            return None;
        }

        let mut new_dots = Dots::new();
        let mut newest = Timestamp::default();
        for version in merged.live().iter().filter(|version| issued.contains(&version.dot)) {
            new_dots.push(version.dot);
            newest = newest.max(version.time);
        }

        let EntrySummary { hash, expiry, .. } = self.index.summarize(key, merged);
        let is_unchanged = hash == base_digest;
        if is_unchanged {
            return None;
        }

        let is_whole_in_write = count_versions(write) == Some(merged.live().len() as u64);
        Some(Box::new(MergeResult {
            base_digest,
            digest: hash,
            entry: (!is_whole_in_write).then(|| pack_versions(merged)),
            first_expiry: expiry.map_or(ExpiresAt::NEVER, |expiry| ExpiresAt::at(expiry.first_ms)),
            hidden_at: expiry.map_or(ExpiresAt::NEVER, |expiry| expiry.hidden_at()),
            new_dots,
            newest,
        }))
    }

    /// Has the effect of [`Store::merge`], but reports no versions of a `result`. Does nothing and returns `None` if the result
    /// is unknown, or if a merge here could give another.
    pub(crate) fn install(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        lookup: LookupHint,
        write: &Bytes,
        result: Option<&MergeResult>,
        dedup_entry: Option<&DedupEntry>,
    ) -> Option<ApplyOutcome> {
        let state = self.index.partition(partition);
        let (slot, leaf) = self.slot_at(partition, key, lookup).unzip();
        if slot.is_some_and(|slot| self.is_slot_of_collection(partition, key, slot)) {
            return None;
        }

        let only_dot = slot.and_then(|slot| self.index.dot_of(slot));
        let mut replaces_key = slot.is_none();
        let mut knows_context = true;
        let (versions, plain) = split_context(write, |interval| {
            replaces_key |= only_dot.is_some_and(|dot| interval.contains(dot));
            knows_context &= state.clock().contains_interval(&interval);
        })?;

        let has_same_base = result.is_some_and(|result| result.base_digest == slot.map_or(0, |slot| slot.hash));
        mutant!(PlainOverwrites, replaces_key |= only_dot.is_some());
        let (summary, new_dots, newest) = match (result, &plain) {
            (Some(result), _) if unless_mutant!(InstallOverOtherBase, has_same_base, true) => {
                let expiry = Expiry::new(result.first_expiry, result.hidden_at);
                (EntrySummary { hash: result.digest, expiry, root: None }, &result.new_dots[..], result.newest)
            }
            (None, Some(plain)) if replaces_key => {
                (self.index.summarize_plain(key, write, plain), std::slice::from_ref(&plain.dot), plain.time)
            }
            _ => return None,
        };

        // An explicit context may have superseded a new dot already.
        let has_context =
            unless_mutant!(InstallDropsOwnContext, !state.contexts().is_empty() && state.contexts().get(key).is_some(), false);
        // What the clock lacks of the write's context must be kept with the key.
        mutant!(InstallDropsWritesContext, knows_context = true);
        // A dot that is in the clock may have been deleted since. Writing it again would revive it.
        let is_new = unless_mutant!(InstallRevives, !new_dots.iter().any(|dot| state.clock().contains(*dot)), true);
        if has_context || !knows_context || !is_new {
            return None;
        }

        let record = result.and_then(|result| result.entry.as_ref()).map_or(versions.pieces(), |entry| entry.split_at(0).into());
        if self.install_audit.is_some() {
            self.compare_with_merge(partition, key, write, record, summary, new_dots);
        }
        if !self.watches.is_empty() {
            self.watches.note_arrival(partition, key, new_dots);
        }
        for dot in new_dots {
            self.index.partition_mut(partition).clock_mut().insert(*dot);
        }

        let position = self.put_packed(partition, key, leaf.flatten().as_ref(), record, summary, dedup_entry);
        let held = summary.root.map_or(KeyState::Absent, |(dot, _)| KeyState::Plain(dot));
        Some(ApplyOutcome { position, held, newest })
    }

    /// Like [`Store::put_at`], for an entry that is encoded already.
    #[inline(always)]
    fn put_packed(
        &mut self,
        partition: PartitionId,
        key: &Bytes,
        leaf: Option<&LeafRef>,
        record: Pieces<'_>,
        summary: EntrySummary,
        dedup_entry: Option<&DedupEntry>,
    ) -> Lsn {
        let (position, location) = match dedup_entry {
            None => self.append_pieces(partition, key, record),
            dedup_entry => self.append_entry(partition, key, &record.concat(), &DotSet::new(), dedup_entry),
        };
        let old = self.index.put(partition, key, leaf, summary, location);

        // The next write reads a counter or a document, but replaces a string unseen.
        let is_read_again = summary.root.is_none_or(|(_, kind)| kind == Kind::Amount);
        self.replace_cached(old, is_read_again.then_some((location, record)));
        position
    }

    /// For the simulator: from now on each installed result is compared with a merge, if the key's record is in memory.
    pub fn audit_installs(&mut self) {
        self.install_audit = Some(InstallAudit::default());
    }

    /// The number of comparisons that have failed since [`Store::audit_installs`].
    pub fn wrong_installs(&self) -> u64 {
        self.install_audit.map_or(0, |audit| audit.wrong)
    }

    /// The number of comparisons since [`Store::audit_installs`]. An install over a record that is only on disk is not compared.
    pub(crate) fn compared_installs(&self) -> u64 {
        self.install_audit.map_or(0, |audit| audit.compared)
    }

    #[cold]
    fn compare_with_merge(
        &mut self,
        partition: PartitionId,
        key: &[u8],
        write: &Bytes,
        record: Pieces<'_>,
        summary: EntrySummary,
        new_dots: &[Dot],
    ) {
        let (Some(mut entry), Ok(write)) = (self.peek_entry(partition, key), unpack(write)) else { return };
        let mut clock = self.clock(partition).clone();
        // After a loss of data, the clock may lack a version that has survived.
        let has_same_dots =
            write.dots().filter(|dot| !clock.contains(*dot) && !entry.is_live(*dot)).all(|dot| new_dots.contains(&dot));
        entry.apply(write, &mut clock);

        let merged = pack(&entry);
        let expected =
            plain(&merged).map_or_else(|| self.index.summarize(key, &entry), |it| self.index.summarize_plain(key, &merged, &it));
        let is_equal = has_same_dots && merged == record.concat() && summary == expected;
        if let Some(audit) = &mut self.install_audit {
            audit.compared += 1;
            audit.wrong += u64::from(!is_equal);
        }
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
