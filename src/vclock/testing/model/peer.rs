//! A model peer: an owner with a store, or a fallback node with hints.

use super::store::range;
use super::*;
use crate::vclock::Generation;

/// An entry with its explicit context, and its hint targets.
#[derive(Clone, Default)]
pub(super) struct Hint {
    pub entry: Entry,
    pub hint_targets: BTreeSet<usize>,
}

/// The state that survives a restart.
#[derive(Clone)]
struct Disk {
    store: Store,
    hints: BTreeMap<u8, Hint>,
    used: u64,
    complete: bool,
    partners: BTreeSet<usize>,
}

pub(super) struct Peer {
    mutant: Option<Mutant>,
    pub actor: Actor,
    pub generation: u32,
    /// Number of dots issued in this generation.
    pub used: u64,
    pub owner: bool,
    pub complete: bool,
    pub destroyed: bool,
    pub leaving: bool,
    /// Per actor, the lowest generation still accepted.
    pub fence: BTreeMap<Actor, u32>,
    /// The complete owners that this peer has pulled from while incomplete.
    pub partners: BTreeSet<usize>,
    pub store: Store,
    pub hints: BTreeMap<u8, Hint>,
    /// Every dot ever held as a hint. Used only by the `FallbackClock` mutant.
    hinted_dots: DotSet,
    disk: Disk,
}

impl Peer {
    pub fn new(actor: Actor, store: Store, mutant: Option<Mutant>) -> Peer {
        let disk = Disk { store: store.clone(), hints: BTreeMap::new(), used: 0, complete: false, partners: BTreeSet::new() };
        Peer {
            mutant,
            actor,
            generation: 0,
            used: 0,
            owner: false,
            complete: false,
            destroyed: false,
            leaving: false,
            fence: BTreeMap::new(),
            partners: BTreeSet::new(),
            store,
            hints: BTreeMap::new(),
            hinted_dots: DotSet::new(),
            disk,
        }
    }

    /// Syncs everything.
    pub fn sync(&mut self) {
        let (store, hints, partners) = (self.store.clone(), self.hints.clone(), self.partners.clone());
        self.disk = Disk { store, hints, used: self.used, complete: self.complete, partners };
    }

    pub fn next_dot(&mut self) -> Dot {
        self.used += 1;
        Dot { actor: self.actor, counter: Generation(self.generation).base() + self.used }
    }

    /// This peer's read response for a key. The context includes the live dots.
    pub fn view(&self, key: u8) -> Entry {
        let mut entry = if self.owner { self.store.filled(key) } else { self.hints.get(&key).cloned().unwrap_or_default().entry };
        if !self.owner && self.mutant == Some(Mutant::FallbackClock) {
            entry.fill(&self.hinted_dots);
        }
        let live: DotSet = entry.dots().collect();
        entry.fill(&live);
        entry
    }

    /// Applies an entry: an owner stores it, and a fallback node keeps it as a hint for `hint_targets`.
    pub fn apply(&mut self, key: u8, entry: &Entry, hint_targets: &BTreeSet<usize>) {
        if self.owner {
            return self.store.apply(key, entry);
        }
        let hint = self.hints.entry(key).or_default();
        hint.entry.merge(entry.clone());
        hint.hint_targets.extend(hint_targets);
        entry.dots().for_each(|dot| self.hinted_dots.insert(dot));
    }

    /// Restarts in a new generation, which is synced before use.
    pub fn restart(&mut self, clean: bool, store: u64) {
        if clean {
            self.sync();
        }
        let Disk { store: found, hints, used, complete, partners } = self.disk.clone();
        (self.store, self.hints, self.used, self.complete, self.partners) = (found, hints, used, complete, partners);
        self.store.id = store;
        if self.owner && (clean || self.mutant == Some(Mutant::SkipSeen)) {
            // After a clean shutdown the store knows which dots it issued and seals its own gap.
            let first = Generation(self.generation).base() + self.used + 1;
            self.store.merge_clock(&range(self.actor, first, Generation(self.generation + 1).base()));
        }
        if clean || self.mutant != Some(Mutant::SameGeneration) {
            (self.generation, self.used) = (self.generation + 1, 0);
        }
        self.sync();
    }

    /// Switches to a new actor after data loss.
    pub fn replace_actor(&mut self, actor: Actor) {
        (self.actor, self.generation, self.used) = (actor, 0, 0);
        (self.complete, self.partners) = (false, BTreeSet::new());
        self.sync();
    }

    /// Becomes an owner and applies its hints to the new store.
    pub fn join(&mut self, store: Store) {
        let hints = std::mem::take(&mut self.hints);
        (self.hinted_dots, self.store, self.partners) = (DotSet::new(), store, BTreeSet::new());
        (self.owner, self.complete) = (true, false);
        hints.iter().for_each(|(key, hint)| self.store.apply(*key, &hint.entry));
        self.sync();
    }
}
