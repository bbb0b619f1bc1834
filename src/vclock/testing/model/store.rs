//! A model of one partition replica.

use super::*;
use crate::vclock::Interval;

/// `id` changes on every restart and ownership change, which invalidates pulls in progress.
#[derive(Clone)]
pub(super) struct Store {
    pub id: u64,
    mutant: Option<Mutant>,
    pub entries: BTreeMap<u8, Entry>,
    /// Each key's previous record, which may still be in the WAL.
    pub old: BTreeMap<u8, Entry>,
    pub clock: DotSet,
}

/// Counters `first..=last` of an actor.
pub(super) fn range(actor: Actor, first: u64, last: u64) -> DotSet {
    let mut seen = DotSet::new();
    seen.insert_interval(Interval { actor, first, last });
    seen
}

impl Store {
    pub fn new(id: u64, mutant: Option<Mutant>) -> Store {
        Store { id, mutant, entries: BTreeMap::new(), old: BTreeMap::new(), clock: DotSet::new() }
    }

    pub fn explicit(&self, key: u8) -> Entry {
        self.entries.get(&key).cloned().unwrap_or_default()
    }

    pub fn filled(&self, key: u8) -> Entry {
        let mut entry = self.explicit(key);
        entry.fill(&self.clock);
        entry
    }

    pub fn live(&self, key: u8) -> BTreeSet<Dot> {
        self.entries.get(&key).into_iter().flat_map(Entry::dots).collect()
    }

    pub fn apply(&mut self, key: u8, incoming: &Entry) {
        let mut entry = self.explicit(key);
        entry.apply(incoming.clone(), &mut self.clock);
        self.put(key, entry);
        if self.mutant == Some(Mutant::AddContext) {
            self.clock.union_with(incoming.context());
        }
    }

    /// Stores a salvaged entry and adds its live dots to the clock.
    pub fn restore(&mut self, key: u8, mut entry: Entry) {
        entry.dots().for_each(|dot| self.clock.insert(dot));
        entry.strip(&self.clock);
        self.put(key, entry);
    }

    pub fn merge_clock(&mut self, clock: &DotSet) {
        self.clock.union_with(clock);
        for (key, mut entry) in self.entries.clone() {
            entry.strip(&self.clock);
            self.put(key, entry);
        }
    }

    fn put(&mut self, key: u8, entry: Entry) {
        if let Some(before) = self.entries.remove(&key) {
            self.old.insert(key, before);
        }
        if !entry.is_empty() {
            self.entries.insert(key, entry);
        }
    }
}
