//! The recent changes of one subject's keys in one partition.
//!
//! The newest changes are the *tail*, which one answer can name, and in which those of a key may be merged. Older ones are
//! *frozen*. An answer that cannot name all changes stops at a frozen one, and returns a *bookmark*: the fingerprint after that
//! change, plus its number. No other log has that number, so only this one continues from the bookmark.

use crate::broken::unless_mutant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The memory of a change apart from its key, with the slack of the queue and of the allocator (bytes).
const CHANGE_BYTES: usize = 72;
/// An answer with a bookmark names 1/n of what a tail holds. A cursor must have room for those of several owners.
const PART_SHARE: usize = 4;

/// Oldest first.
#[derive(Debug, Default)]
pub(super) struct Queue {
    changes: VecDeque<KeyChange>,
    bytes: usize,
    /// The number and the memory of the frozen changes.
    frozen: usize,
    frozen_bytes: usize,
}

#[derive(Debug)]
pub(super) struct KeyChange {
    pub key: Box<[u8]>,
    /// The key's new hash minus its old one, which is also the change of the fingerprint.
    pub delta: u64,
    /// The time of the last question before it.
    pub asked_ms: u64,
    /// Orders it among the changes of all partitions.
    pub number: u64,
}

/// The keys that may differ from a cursor's state.
#[derive(Default)]
pub(super) struct Changed<'a> {
    pub keys: BTreeSet<&'a [u8]>,
    /// Present if there are further ones.
    pub bookmark: Option<u64>,
}

impl Queue {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, change: KeyChange, tail_bytes_max: usize) {
        self.bytes += change.bytes();
        self.changes.push_back(change);
        if self.bytes - self.frozen_bytes > tail_bytes_max {
            self.merge();
            // The next merge would come too soon to pay for itself.
            if self.bytes - self.frozen_bytes > tail_bytes_max / 2 {
                (self.frozen, self.frozen_bytes) = (self.changes.len(), self.bytes);
            }
        }
    }

    /// The changes that lead from one of the `earlier` fingerprints or bookmarks to `fingerprint`. `None` if the queue has lost
    /// some.
    pub fn changed_since(&self, fingerprint: u64, earlier: &[u64], tail_bytes_max: usize) -> Option<Changed<'_>> {
        let found = self.undo_until(fingerprint, earlier);
        let (start, state) = unless_mutant!(GapSkipped, found?, found.unwrap_or_default());

        let is_whole = start >= self.frozen || self.end_of(start, tail_bytes_max) == self.changes.len();
        let end = if is_whole { self.changes.len() } else { self.end_of(start, tail_bytes_max / PART_SHARE).min(self.frozen) };
        let named = self.changes.range(start..end);

        let state_at_end = named.clone().fold(state, |state, change| state.wrapping_add(change.delta));
        let bookmark = (end < self.changes.len()).then(|| self.changes[end - 1].bookmark(state_at_end));
        Some(Changed { keys: named.map(|change| &change.key[..]).collect(), bookmark })
    }

    /// Undoes changes, newest first, until `fingerprint` matches one of `earlier`. Returns how many remain, and their fingerprint.
    ///
    /// Different states have equal sums only by chance, so a match proves itself, whatever the queue has lost.
    fn undo_until(&self, mut fingerprint: u64, earlier: &[u64]) -> Option<(usize, u64)> {
        for (index, change) in self.changes.iter().enumerate().rev() {
            if earlier.contains(&fingerprint) || earlier.contains(&change.bookmark(fingerprint)) {
                return Some((index + 1, fingerprint));
            }
            fingerprint = fingerprint.wrapping_sub(change.delta);
        }
        earlier.contains(&fingerprint).then_some((0, fingerprint))
    }

    /// The index after the change with which those from `start` on exceed a size, or else the queue's length.
    fn end_of(&self, start: usize, bytes_max: usize) -> usize {
        let mut bytes = 0;
        let last = self.changes.range(start..).position(|change| {
            bytes += change.bytes();
            bytes > bytes_max
        });
        last.map_or(self.changes.len(), |last| start + last + 1)
    }

    /// The keys of the tail that have changed since the question of this time.
    pub fn keys_after(&self, asked_ms: u64) -> impl Iterator<Item = &[u8]> {
        self.changes.range(self.frozen..).rev().take_while(move |change| change.asked_ms >= asked_ms).map(|change| &change.key[..])
    }

    pub fn oldest_number(&self) -> Option<u64> {
        self.changes.front().map(|change| change.number)
    }

    pub fn drop_oldest(&mut self) {
        let Some(oldest) = self.changes.pop_front() else { return };
        self.bytes -= oldest.bytes();
        self.frozen = self.frozen.saturating_sub(1);
        self.frozen_bytes = self.frozen_bytes.saturating_sub(oldest.bytes());
        self.release_slack();
    }

    /// Leaves one change in the tail for each key between two questions. Cursors name the states at questions, so a hot counter
    /// costs a consumer that is away only one change.
    pub fn merge(&mut self) {
        let tail = Vec::from_iter(self.changes.drain(self.frozen..));
        let mut newest: BTreeMap<(u64, &[u8]), usize> = BTreeMap::new();
        let mut deltas: Vec<Option<u64>> = vec![None; tail.len()];
        for (index, change) in tail.iter().enumerate().rev() {
            let kept = *newest.entry((change.asked_ms, &change.key)).or_insert(index);
            deltas[kept] = Some(deltas[kept].unwrap_or(0).wrapping_add(change.delta));
        }

        self.changes.extend(tail.into_iter().zip(deltas).filter_map(|(change, delta)| Some(KeyChange { delta: delta?, ..change })));
        self.bytes = self.frozen_bytes + self.changes.range(self.frozen..).map(KeyChange::bytes).sum::<usize>();
        self.release_slack();
    }

    fn release_slack(&mut self) {
        if self.changes.len() < self.changes.capacity() / 2 {
            self.changes.shrink_to(self.changes.len() * 3 / 2);
        }
    }
}

impl KeyChange {
    fn bytes(&self) -> usize {
        CHANGE_BYTES + self.key.len()
    }

    fn bookmark(&self, fingerprint_after: u64) -> u64 {
        fingerprint_after.wrapping_add(self.number)
    }
}
