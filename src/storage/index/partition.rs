//! A partition's in-memory state: its trie, its clock, and the few explicit contexts that the clock does not yet subsume.

use super::contexts::Contexts;
use super::expiry::{Expiry, FormerExpiries};
use super::usage::Usage;
use super::walk::KeyWalk;
use crate::broken::{mutant, unless_mutant};
use crate::message::{DatabaseId, INTERNAL_PREFIX, Lsn, is_internal_key};
use crate::ring::database::DATABASES_PREFIX;
use crate::storage::meta::completeness::ReplicaCompleteness;
use crate::storage::trie::{LeafRef, Summary, Trie};
use crate::vclock::{Actor, Dot, DotSet, Generation, Interval};
use bytes::Bytes;

/// One partition of a store. Nothing in here is shared with another partition.
#[derive(Debug, Default)]
pub(in crate::storage) struct Partition {
    /// The live keys; empty while unloaded.
    trie: Trie,
    unloaded: Option<UnloadedTrie>,
    /// While unloaded: its live bytes per segment, so that it can be dropped without its keys.
    unloaded_usage: Usage,
    /// Size of the live keys' records, by their size classes.
    record_bytes: u64,
    /// Keys with an expiry, by database. Internal ones do not count.
    expiring_keys: [u32; DatabaseId::COUNT],
    /// The total length of those keys. Copies of them take this much, however little the trie does.
    expiring_key_bytes: usize,
    /// Present while a checkpoint walks the expiries.
    former_expiries: Option<FormerExpiries>,
    /// True if its keys were accessed since the last unload check.
    is_used: bool,
    /// Every dot that has been seen here.
    clock: DotSet,
    /// LSN of the last clock merged from another owner. Reads depend on it, since it may be what marks a dot as deleted.
    clock_lsn: Lsn,
    /// Explicit contexts of live and deleted keys: the dots in a key's causal context that are not in the clock.
    /// Few keys have one, so a side table keeps trie slots at 24 bytes.
    contexts: Contexts,
    /// Whether this replica is complete.
    completeness: ReplicaCompleteness,
    /// Dots issued in this generation. Never reset within it (mutant `drop_counter`).
    issued: u32,
    /// The value of `issued` when the partition was last reset.
    issued_before: u32,
}

/// The metadata that stays in memory while a trie is unloaded.
#[derive(Clone, Copy, Debug)]
struct UnloadedTrie {
    summary: Summary,
    internal_keys: u64,
    database_keys: [u32; DatabaseId::COUNT],
    earliest_expiry_ms: Option<u64>,
    /// The memory reserved for reloading it.
    bytes: usize,
}

impl Partition {
    #[inline]
    pub fn clock(&self) -> &DotSet {
        &self.clock
    }

    /// The clock, for adding dots.
    #[inline]
    pub fn clock_mut(&mut self) -> &mut DotSet {
        &mut self.clock
    }

    /// LSN of the last clock merged from another owner.
    #[inline]
    pub fn clock_lsn(&self) -> Lsn {
        self.clock_lsn
    }

    #[inline]
    pub fn set_clock_lsn(&mut self, lsn: Lsn) {
        self.clock_lsn = lsn;
    }

    #[inline]
    pub fn completeness(&self) -> &ReplicaCompleteness {
        &self.completeness
    }

    #[inline]
    pub fn set_completeness(&mut self, completeness: ReplicaCompleteness) {
        self.completeness = completeness;
    }

    #[inline]
    pub fn is_complete(&self) -> bool {
        self.completeness == ReplicaCompleteness::Complete
    }

    /// Approximate size of the live keys' records, available even while unloaded.
    pub fn record_bytes(&self) -> u64 {
        self.record_bytes
    }

    #[inline]
    pub fn add_record_bytes(&mut self, bytes: u64) {
        self.record_bytes += bytes;
    }

    #[inline]
    pub fn remove_record_bytes(&mut self, bytes: u64) {
        self.record_bytes -= bytes;
    }

    /// Records an access, which postpones unloading.
    #[inline]
    pub fn mark_used(&mut self) {
        self.is_used = true;
    }

    /// True if the partition was accessed since the last call.
    #[inline]
    pub fn take_used(&mut self) -> bool {
        std::mem::take(&mut self.is_used)
    }

    /// The live keys. Panics if unloaded; see `Store::ensure_loaded`.
    #[inline]
    pub fn trie(&self) -> &Trie {
        self.loaded().expect(LOADED)
    }

    /// Mutable access to the live keys. Panics if unloaded.
    #[inline]
    pub fn trie_mut(&mut self) -> &mut Trie {
        assert!(self.is_loaded(), "{LOADED}");
        &mut self.trie
    }

    /// The live keys, if they are in memory.
    #[inline]
    pub fn loaded(&self) -> Option<&Trie> {
        self.is_loaded().then_some(&self.trie)
    }

    /// The trie, which is empty while unloaded. Only for prefetching.
    #[inline]
    pub fn trie_for_prefetch(&self) -> &Trie {
        &self.trie
    }

    /// True if its keys are in memory.
    #[inline]
    pub fn is_loaded(&self) -> bool {
        self.unloaded.is_none()
    }

    /// The key count and Merkle hash, available even while unloaded.
    pub fn summary(&self) -> Summary {
        self.unloaded.map_or_else(|| Summary { count: self.trie.len(), sum: self.trie.root_hash() }, |trie| trie.summary)
    }

    /// The number of chunks and control records, available even while unloaded. The trie counts the keys of every subtree.
    pub fn internal_keys(&self) -> u64 {
        if let Some(trie) = &self.unloaded {
            return trie.internal_keys;
        }
        match self.trie.summary(INTERNAL_PREFIX).count {
            0 => 0,
            reserved => reserved - self.trie.summary(DATABASES_PREFIX).count,
        }
    }

    /// The number of live keys in each database, available even while unloaded.
    pub fn keys_by_database(&self) -> [u32; DatabaseId::COUNT] {
        if let Some(trie) = &self.unloaded {
            return trie.database_keys;
        }

        let mut counts = [0; DatabaseId::COUNT];
        let elsewhere = self.trie.summary(DATABASES_PREFIX).count;
        if elsewhere > 0 {
            for database in DatabaseId::all() {
                counts[database.index()] = self.trie.summary(&database.whole()).count as u32;
            }
        }
        counts[0] = (self.user_keys() - elsewhere) as u32;
        counts
    }

    /// How many of those have an expiry.
    pub fn expiring_keys_by_database(&self) -> [u32; DatabaseId::COUNT] {
        self.expiring_keys
    }

    /// The number of live keys that clients can see.
    pub fn user_keys(&self) -> u64 {
        self.summary().count - self.internal_keys()
    }

    /// The number of keys with an expiry that clients can see, available even while unloaded.
    pub fn expiring_keys(&self) -> u64 {
        self.expiring_keys.iter().copied().map(u64::from).sum()
    }

    /// The total length of those keys.
    pub fn expiring_key_bytes(&self) -> usize {
        self.expiring_key_bytes
    }

    /// Counts a key whose expiry has been added or removed.
    pub fn count_expiry(&mut self, key: &[u8], old: Option<Expiry>, new: Option<Expiry>) {
        if !is_internal_key(key) {
            let count = &mut self.expiring_keys[DatabaseId::of(key).index()];
            *count = *count + u32::from(new.is_some()) - u32::from(old.is_some());
            self.expiring_key_bytes += new.map_or(0, |_| key.len());
            self.expiring_key_bytes -= old.map_or(0, |_| key.len());
        }
    }

    /// A lower bound on the keys' expiries, available even while unloaded. `None` if no key has one.
    pub fn earliest_expiry_ms(&self) -> Option<u64> {
        self.unloaded.map_or_else(|| self.trie.earliest_ms(), |trie| trie.earliest_expiry_ms)
    }

    pub(super) fn set_expiry(&mut self, key: &[u8], leaf: Option<&LeafRef>, expiry: Option<Expiry>) {
        if expiry.is_none() && self.trie.expiring() == 0 {
            return;
        }

        let old = self.trie_mut().set_expiry(key, leaf, expiry);
        self.count_expiry(key, old, expiry);
        if old != expiry
            && let Some(former) = &mut self.former_expiries
        {
            former.entry(Bytes::copy_from_slice(key)).or_insert(old);
        }
    }

    /// Starts a snapshot of the trie's chunks and of its expiries.
    pub fn begin_snapshot(&mut self) {
        self.trie_mut().begin_snapshot();
        self.former_expiries = Some(FormerExpiries::new());
    }

    /// Visits the snapshot's next expiries, and returns true after the last. A key that changes after its turn is visited twice,
    /// with the same times.
    pub fn walk_snapshot_expiries(&mut self, walk: &mut KeyWalk, budget: &mut usize, mut visit: impl FnMut(&[u8], Expiry)) -> bool {
        let Some(former) = &self.former_expiries else { return true };
        let is_done = walk.advance_expiring(
            &mut self.trie,
            u64::MAX,
            |_| true,
            budget,
            |key, expiry| {
                if !former.contains_key(key) {
                    visit(key, expiry);
                }
            },
        );

        for (key, expiry) in self.former_expiries.take_if(|_| is_done).unwrap_or_default() {
            if let Some(expiry) = expiry {
                visit(&key, expiry);
            }
        }
        is_done
    }

    /// The live bytes per segment; empty while loaded.
    pub fn unloaded_usage(&self) -> &Usage {
        &self.unloaded_usage
    }

    pub(super) fn unloaded_usage_mut(&mut self) -> &mut Usage {
        &mut self.unloaded_usage
    }

    /// Takes the trie. The caller adds its records to the unloaded usage.
    pub(super) fn unload(&mut self) -> Trie {
        self.unloaded = Some(UnloadedTrie {
            summary: self.summary(),
            internal_keys: self.internal_keys(),
            database_keys: self.keys_by_database(),
            earliest_expiry_ms: self.trie.earliest_ms(),
            bytes: self.trie.bytes(),
        });
        self.replace_trie(Trie::new())
    }

    /// Installs a reloaded trie. Returns false if it does not match the one that was unloaded.
    pub(super) fn load(&mut self, trie: Trie) -> bool {
        let is_same = self.unloaded.is_some() && self.summary() == trie.summary(&[]);
        if is_same {
            self.unloaded = None;
            self.unloaded_usage = Usage::default();
            self.replace_trie(trie);
        }
        is_same
    }

    /// Replaces the trie, invalidating lookup hints into the old one, which it returns.
    pub fn replace_trie(&mut self, mut trie: Trie) -> Trie {
        trie.supersede(&self.trie);
        std::mem::replace(&mut self.trie, trie)
    }

    /// Prepares to replace the empty partition `before`, invalidating lookup hints into it.
    pub fn supersede(&mut self, before: &Partition) {
        self.trie.supersede(&before.trie);
    }

    /// Issues a run of `count` dots and returns the first; they enter the clock with their versions. Requires that many to be left.
    pub fn issue_dots(&mut self, actor: Actor, generation: Generation, count: u32) -> Dot {
        mutant!(
            DotsWrap,
            if count > self.dots_left() {
                self.issued = 0
            }
        );
        assert!(count <= self.dots_left(), "the coordinator checks that enough dots are left");

        let first = self.issued + 1;
        self.issued += count;
        Dot { actor, counter: generation.base() | u64::from(first) }
    }

    /// Dots that this generation can still issue.
    pub fn dots_left(&self) -> u32 {
        ISSUED_MAX - self.issued
    }

    /// Skips dots until at most `left` remain.
    pub fn skip_dots(&mut self, left: u32) {
        self.issued = self.issued.max(ISSUED_MAX.saturating_sub(left));
    }

    /// The last dot issued in this generation before the partition was last reset. This replica has seen all later ones. The counter
    /// is 0 once it has seen all earlier ones too, which takes the sealing of their gap.
    pub fn last_dot_before_reset(&self, actor: Actor, generation: Generation) -> Dot {
        let last = generation.base() | u64::from(self.issued_before);
        let has_seen_all = self.is_complete() && self.clock.contains_interval(&Interval { actor, first: 1, last: last.max(1) });
        Dot { actor, counter: if has_seen_all { 0 } else { last } }
    }

    /// Resumes the dot counter from the clock, for the mutant `no_start`. This would be correct only if a store never lost writes.
    pub fn resume_counter(&mut self, actor: Actor, generation: Generation) {
        let own = self.clock.intervals(actor).iter().filter(|interval| interval.last > generation.base());
        self.issued = own.map(|interval| (interval.last - generation.base()) as u32).max().unwrap_or(0);
    }

    /// Resets everything except the dot counter: issued dots may survive elsewhere, and a dot must identify one value. Returns the
    /// former trie.
    pub(super) fn clear(&mut self) -> Trie {
        let issued = unless_mutant!(DropCounter, self.issued, 0);

        let mut trie = Trie::new();
        trie.supersede(&self.trie);
        std::mem::replace(self, Partition { trie, issued, issued_before: issued, ..Partition::default() }).trie
    }

    #[inline]
    pub fn contexts(&self) -> &Contexts {
        &self.contexts
    }

    #[inline]
    pub fn remove_context(&mut self, key: &[u8]) {
        if !self.contexts.is_empty() {
            self.contexts.remove(key);
        }
    }

    /// Replaces the explicit context of a key.
    pub fn set_context(&mut self, key: &[u8], context: DotSet) {
        if !context.is_empty() {
            self.contexts.insert(key, context);
        } else {
            self.remove_context(key);
        }
    }

    /// Removes the clock's dots from all contexts and drops those that become empty.
    pub fn strip_contexts(&mut self) {
        self.contexts.strip(&self.clock);
    }

    /// Approximate memory of keys, versions, expiries and contexts. Includes unloaded keys, or new keys could use up the memory
    /// needed to reload them.
    pub fn bytes(&self) -> usize {
        self.unloaded.map_or_else(|| self.trie.bytes(), |trie| trie.bytes) + self.contexts.bytes()
    }

    /// Approximate memory of the explicit contexts and the clock. Both grow with each write while the replica lacks earlier ones.
    #[inline]
    pub fn causal_bytes(&self) -> usize {
        self.contexts.bytes() + self.clock_bytes()
    }

    #[inline]
    pub fn clock_bytes(&self) -> usize {
        self.clock.interval_count() * size_of::<Interval>()
    }

    /// Memory currently used by the trie.
    pub fn trie_bytes(&self) -> usize {
        self.trie.bytes()
    }
}

/// The most dots that a partition issues in a generation. It is one below the maximum, so that the first dot of an empty run still
/// belongs to this generation.
const ISSUED_MAX: u32 = u32::MAX - 1;

const LOADED: &str = "a partition's index must be loaded before a lookup";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dots_are_consecutive_within_a_generation() {
        let (mut partition, actor) = (Partition::default(), Actor(7));
        let first = partition.issue_dots(actor, Generation(5), 3);
        assert_eq!(first.counter, Generation(5).base() + 1);
        assert_eq!(partition.issue_dots(actor, Generation(5), 1).counter, Generation(5).base() + 4);
    }

    #[test]
    fn clearing_resets_the_clock_but_does_not_reuse_dots() {
        let (mut partition, actor) = (Partition::default(), Actor(7));
        let first = partition.issue_dots(actor, Generation(5), 3);
        partition.clock.insert(first);
        partition.clear();
        assert!(partition.clock.is_empty());
        assert_eq!(partition.issue_dots(actor, Generation(5), 1).counter, Generation(5).base() + 4);
    }
}
