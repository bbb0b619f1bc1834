//! Merges a transaction's writes of each key into one delta. Replicas apply deltas one at a time, so a plain read could otherwise
//! see a state in the middle of a block, such as a hash that it has deleted and not yet filled again.

use super::{Changes, Evaluator};
use crate::broken::mutant;
use crate::consensus::Delta;
use crate::message::Detail;
use crate::vclock::{Dot, DotSet, Entry, pack, unpack};
use bytes::Bytes;

impl Evaluator<'_> {
    /// `changes` are those of the current transaction, and `entries` its keys afterwards.
    pub(super) fn coalesce(&self, changes: &mut Changes, entries: &mut [(&Bytes, Entry)]) {
        mutant!(BlockAppliedInSteps, return);
        let deltas = &changes.deltas;
        if !(1..deltas.len()).any(|at| deltas[..at].iter().any(|earlier| earlier.key == deltas[at].key)) {
            return;
        }

        let mut merged = merge_by_key(deltas);
        let issued: DotSet = (self.changes.dots..changes.dots).map(|offset| self.dot_at(offset)).collect();
        let mut kept = Vec::from_iter(merged.iter().flat_map(|(_, delta)| delta.dots()).filter(|dot| issued.contains(*dot)));
        kept.sort_unstable();

        // A dot that no replica ever sees live would leave a hole in the clocks, so the later versions take its place.
        let dots = self.changes.dots + kept.len() as u32;
        if dots < changes.dots {
            if self.detail == Detail::Full {
                // The receipts have named the dots.
                return;
            }

            changes.dots = dots;
            for (key, entry) in entries {
                let Some((_, delta)) = merged.iter_mut().find(|(written, _)| written == *key) else { continue };
                *delta = renumber(std::mem::take(delta), &issued, &kept, self.dot_at(self.changes.dots));
                *entry = self.keys.get(key).expect("the key was stabilized").entry.clone();
                entry.merge_with(delta);
            }
        }
        changes.deltas = merged.into_iter().map(|(key, delta)| Delta { key, entry: pack(&delta) }).collect();
    }
}

/// The keys stay in the order of their first writes.
fn merge_by_key(deltas: &[Delta]) -> Vec<(Bytes, Entry)> {
    let mut merged: Vec<(Bytes, Entry)> = Vec::new();
    for delta in deltas {
        let entry = unpack(&delta.entry).expect("a locally packed entry is valid");
        match merged.iter_mut().find(|(key, _)| *key == delta.key) {
            Some((_, earlier)) => earlier.merge(entry),
            None => merged.push((delta.key.clone(), entry)),
        }
    }
    merged
}

/// Replaces the sorted dots in `kept` by consecutive ones from `first`, and removes every trace of the other `issued` ones.
fn renumber(delta: Entry, issued: &DotSet, kept: &[Dot], first: Dot) -> Entry {
    let (mut versions, mut context) = delta.split();
    context.subtract(issued);
    for version in &mut versions {
        if let Ok(rank) = kept.binary_search(&version.dot) {
            version.dot.counter = first.counter + rank as u64;
        }
    }
    Entry::new(versions, context)
}
