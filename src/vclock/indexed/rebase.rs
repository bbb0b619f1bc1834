//! Folds the changes into the base in one pass over its encoding, which keeps the index and decodes no version.

use super::{IndexedEntry, VALID};
use crate::vclock::packed::{BLOCK_LEAVES, Encoder, VersionRef};
use crate::vclock::{Dot, DotSet, LeafHasher};
use bytes::Bytes;

impl IndexedEntry {
    /// Returns the new base: the encoding of all versions, two or more, with this explicit context. Adds them to `hasher`.
    pub fn rebase(&mut self, context: &DotSet, hasher: &mut LeafHasher) -> Bytes {
        let count = self.totals.size().leaves;
        let added_bytes: usize = self.added.values().map(|version| 16 + version.path.as_bytes().len() + version.value.len()).sum();
        let capacity = self.base.len() + added_bytes;
        let dots = first_of_each_author(self.live_dots().dots);
        let mut encoder = Encoder::new(count, context, dots.into_iter(), self.min_time_ms(), self.totals.columns(), capacity);

        let mut renumbered = vec![None; self.base_dots.len()];
        let mut added_dots = Vec::with_capacity(self.added.len());
        let mut leaf = 0;
        let mut previous = Vec::new();
        self.for_each_live(|old_leaf, version| {
            encoder.add(&previous, version);
            hasher.add_ref(version);
            previous.clear();
            previous.extend(version.path);

            match old_leaf {
                Some(old_leaf) => renumbered[old_leaf] = Some(leaf),
                None => added_dots.push((version.dot, leaf)),
            }
            leaf += 1;
        });

        self.base_dots.retain_mut(|(_, leaf)| {
            let Some(new) = renumbered[*leaf as usize] else { return false };
            *leaf = new;
            true
        });
        self.base_dots.append(&mut added_dots);
        // A stable sort makes use of the sorted part.
        self.base_dots.sort();
        self.base_dots.shrink_to_fit();

        // The copy has no spare capacity, which the cache would not count.
        self.base = Bytes::copy_from_slice(&encoder.finish());
        self.live = vec![u16::MAX; count.div_ceil(BLOCK_LEAVES)];
        self.added.clear();
        self.added_paths.clear();
        self.positions = None;
        self.base.clone()
    }

    /// The lowest timestamp of all versions, in Unix milliseconds.
    fn min_time_ms(&self) -> u64 {
        let mut min_ms = u64::MAX;
        if !self.base_dots.is_empty() && self.live.iter().all(|bits| *bits == u16::MAX) {
            min_ms = self.added.values().map(|version| version.time.wall_ms()).fold(self.blocks().min_time_ms(), u64::min);
        } else {
            self.for_each_live(|_, version| min_ms = min_ms.min(version.time.wall_ms()));
        }
        min_ms
    }

    /// Visits all versions in (path, dot) order, those of the base with the number of their leaf.
    fn for_each_live(&self, mut visit: impl FnMut(Option<usize>, VersionRef<'_>)) {
        let mut added = self.added.values().map(VersionRef::from).peekable();
        let mut leaf = 0;
        let visit_leaf = |old: VersionRef<'_>| {
            if self.is_live(leaf) {
                while let Some(new) = added.next_if(|new| (new.path, new.dot) < (old.path, old.dot)) {
                    visit(None, new);
                }
                visit(Some(leaf), old);
            }
            leaf += 1;
        };
        self.blocks().for_each_leaf(visit_leaf).expect(VALID);

        for new in added {
            visit(None, new);
        }
    }
}

/// Shortens each ascending run of one author's dots to its first.
fn first_of_each_author(mut dots: Vec<Dot>) -> Vec<Dot> {
    dots.dedup_by(|next, first| next.actor == first.actor && next.generation() == first.generation() && next > first);
    dots
}
