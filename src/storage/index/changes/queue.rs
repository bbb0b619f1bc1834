//! The recent changes of one subject's keys in one partition.

use crate::broken::unless_mutant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The memory of a change apart from its key, with the slack of the queue and of the allocator (bytes).
const CHANGE_BYTES: usize = 72;

/// Oldest first.
#[derive(Debug, Default)]
pub(super) struct Queue {
    changes: VecDeque<KeyChange>,
    bytes: usize,
}

#[derive(Debug)]
struct KeyChange {
    key: Box<[u8]>,
    /// The key's new hash minus its old one, which is also the change of the fingerprint.
    delta: u64,
    /// The time of the last question before it.
    asked_ms: u64,
    /// Orders it among the changes of all partitions.
    number: u64,
}

impl Queue {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn push(&mut self, key: &[u8], delta: u64, asked_ms: u64, number: u64) {
        self.bytes += CHANGE_BYTES + key.len();
        self.changes.push_back(KeyChange { key: key.into(), delta, asked_ms, number });
    }

    /// Undoes changes, newest first, until `fingerprint` has become one of `earlier`. The keys passed include all that differ
    /// between the two states. `None` if the queue ends first.
    ///
    /// Different states have equal sums only by chance, so a match proves itself, whatever the queue has lost.
    pub fn keys_since(&self, mut fingerprint: u64, earlier: &[u64]) -> Option<BTreeSet<&[u8]>> {
        let mut undone = 0;
        for change in self.changes.iter().rev() {
            if earlier.contains(&fingerprint) {
                break;
            }
            fingerprint = fingerprint.wrapping_sub(change.delta);
            undone += 1;
        }

        let has_matched = unless_mutant!(GapSkipped, earlier.contains(&fingerprint), true);
        has_matched.then(|| self.changes.iter().rev().take(undone).map(|change| &change.key[..]).collect())
    }

    /// The keys that have changed since the question of this time.
    pub fn keys_after(&self, asked_ms: u64) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().rev().take_while(move |change| change.asked_ms >= asked_ms).map(|change| &change.key[..])
    }

    pub fn oldest_number(&self) -> Option<u64> {
        self.changes.front().map(|change| change.number)
    }

    pub fn drop_oldest(&mut self) {
        if let Some(oldest) = self.changes.pop_front() {
            self.bytes -= CHANGE_BYTES + oldest.key.len();
        }
        if self.changes.len() < self.changes.capacity() / 2 {
            self.changes.shrink_to(self.changes.len() * 3 / 2);
        }
    }

    /// Leaves one change for each key between two questions. Cursors name the states at questions, so a hot counter costs a
    /// consumer that is away only one change.
    pub fn merge(&mut self) {
        let mut newest: BTreeMap<(u64, &[u8]), usize> = BTreeMap::new();
        let mut deltas: Vec<Option<u64>> = vec![None; self.changes.len()];
        for (index, change) in self.changes.iter().enumerate().rev() {
            let kept = *newest.entry((change.asked_ms, &change.key)).or_insert(index);
            deltas[kept] = Some(deltas[kept].unwrap_or(0).wrapping_add(change.delta));
        }

        let changes = std::mem::take(&mut self.changes).into_iter().zip(deltas);
        self.changes = changes.filter_map(|(change, delta)| Some(KeyChange { delta: delta?, ..change })).collect();
        self.changes.shrink_to_fit();
        self.bytes = self.changes.iter().map(|change| CHANGE_BYTES + change.key.len()).sum();
    }
}
