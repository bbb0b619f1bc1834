//! Ownership changes, disk faults and clock-gap sealing.

use super::store::range;
use super::*;
use crate::vclock::Generation;

/// An attempt to seal the clock gaps of ended generations. An owner asks every member to fence them and to report any hint that
/// holds one of their dots. If there is none, it pulls from every other owner and marks the remaining counters as seen.
/// Anti-entropy propagates the result.
#[derive(Clone)]
pub(super) struct Sealing {
    pub actor: Actor,
    /// The last counter to seal, and the first generation that has not ended.
    pub end: u64,
    pub generation: u32,
    pub owner: usize,
    pub store: u64,
    pub unfenced: Vec<usize>,
    /// The pulls, and the set of owners when they began.
    pub pulls: Option<(Vec<usize>, Vec<usize>)>,
}

impl World {
    pub(super) fn change_owners(&mut self) {
        let (owners, non_owners) = (self.owners(), self.non_owners());
        if let Some((leaver, pulls)) = self.leaver.clone() {
            // The leaving owner rejects writes. It drops its data once the others have pulled from it.
            if pulls.iter().any(|pull| self.active_pulls.contains(pull)) {
                return;
            }
            if pulls.is_empty() || !pulls.iter().all(|pull| self.pulls[*pull].done && self.is_valid(*pull)) {
                let pulls = owners.iter().map(|owner| self.begin_pull(*owner, leaver)).collect();
                self.leaver = Some((leaver, pulls));
                return;
            }
            // The data must be durable elsewhere before it is dropped.
            owners.iter().for_each(|owner| self.peers[*owner].sync());
            let (store, is_mutated) = (self.new_store(), self.has_mutant(Mutant::DropCounter));
            let peer = &mut self.peers[leaver];
            (peer.owner, peer.complete, peer.leaving, peer.store) = (false, false, false, store);
            peer.used = if is_mutated { 0 } else { peer.used };
            peer.sync();
            self.leaver = None;
            if self.chance(30) {
                self.join(leaver); // Rejoin immediately.
            }
        } else if owners.len() <= self.replicas && !non_owners.is_empty() {
            let joiner = self.pick(&non_owners);
            self.join(joiner);
        } else if owners.len() > self.replicas && owners.iter().all(|owner| self.peers[*owner].complete) {
            let leaver = self.pick(&owners);
            self.peers[leaver].leaving = true;
            self.leaver = Some((leaver, Vec::new()));
        }
    }

    fn join(&mut self, at: usize) {
        let store = self.new_store();
        self.peers[at].join(store);
    }

    /// Picks an owner for a disk fault. Durability holds only if fewer than a quorum of disks fail between repairs.
    fn victim(&mut self) -> Option<usize> {
        let owners = self.owners();
        let all_complete = owners.len() == 3 && owners.iter().all(|owner| self.peers[*owner].complete);
        if self.quorum < 2 || self.leaver.is_some() || !all_complete {
            return None;
        }
        self.disk_faults += 1;
        Some(self.pick(&owners))
    }

    /// Corrupts a WAL. Each key keeps its latest record, an older one, or none.
    pub(super) fn corrupt_wal(&mut self) {
        let Some(victim) = self.victim() else { return };
        let (actor, new) = (self.new_actor(), self.new_store());
        let damaged = std::mem::replace(&mut self.peers[victim].store, new);
        self.peers[victim].hints.clear();
        if self.has_mutant(Mutant::CorruptKeepsClock) {
            self.peers[victim].store.clock = damaged.clock.clone();
        }
        for key in 0..KEYS {
            let older = damaged.old.get(&key).cloned().unwrap_or_default();
            let mut survivor = self.pick(&[damaged.explicit(key), older, Entry::default()]);
            if self.has_mutant(Mutant::SalvageFilled) {
                survivor.fill(&damaged.clock);
            }
            self.peers[victim].store.restore(key, survivor);
        }
        self.retire(victim);
        self.peers[victim].replace_actor(actor);
    }

    pub(super) fn destroy_disk(&mut self) {
        let Some(victim) = self.victim() else { return };
        let store = self.new_store();
        let peer = &mut self.peers[victim];
        (peer.owner, peer.complete, peer.destroyed) = (false, false, true);
        peer.store = store;
        peer.hints.clear();
        self.retire(victim);
        self.add_peer();
    }

    fn retire(&mut self, at: usize) {
        let peer = &self.peers[at];
        self.ended.push((peer.actor, Generation(peer.generation + 1).base()));
    }

    /// Runs one step of clock-gap sealing.
    pub(super) fn seal_gaps(&mut self) {
        let all_owners = |world: &World| (0..world.peers.len()).filter(|at| world.peers[*at].owner).collect::<Vec<_>>();
        let Some(mut sealing) = self.sealing.take() else {
            let (subject, owners) = (self.rng.random_range(0..self.peers.len()), self.owners());
            let (owner, subject) = (self.pick(&owners), &self.peers[subject]);
            let generation = subject.generation + u32::from(subject.destroyed);
            if generation > 0 && self.peers[owner].complete {
                let unfenced = (0..self.peers.len()).filter(|at| !self.peers[*at].destroyed).collect();
                self.sealing = Some(Sealing::new(subject.actor, generation, owner, self.peers[owner].store.id, unfenced));
            }
            return;
        };
        let owner = &self.peers[sealing.owner];
        if owner.store.id != sealing.store || !owner.owner {
            return; // Abort: the store has been replaced.
        }
        if let Some(member) = sealing.unfenced.pop() {
            let is_mutated = self.has_mutant(Mutant::SealEarly);
            let peer = &mut self.peers[member];
            let fence = peer.fence.entry(sealing.actor).or_default();
            *fence = sealing.generation.max(*fence);
            let mut held = peer.hints.values().flat_map(|hint| hint.entry.dots());
            if !is_mutated && held.any(|dot| dot.actor == sealing.actor && dot.counter <= sealing.end) {
                return; // Abort: a hint still holds a dot in the range.
            }
            self.sealing = Some(sealing);
            return;
        }
        match sealing.pulls.take() {
            None => {
                let owners = all_owners(self);
                let pulls =
                    owners.iter().filter(|at| **at != sealing.owner).map(|at| self.begin_pull(sealing.owner, *at)).collect();
                sealing.pulls = Some((pulls, owners));
                self.sealing = Some(sealing);
            }
            Some((_, owners)) if owners != all_owners(self) => {}
            Some((pulls, owners)) if pulls.iter().any(|pull| self.active_pulls.contains(pull)) => {
                sealing.pulls = Some((pulls, owners));
                self.sealing = Some(sealing);
            }
            Some((pulls, _)) if pulls.iter().all(|pull| self.pulls[*pull].done) => {
                self.peers[sealing.owner].store.merge_clock(&range(sealing.actor, 1, sealing.end));
                self.gaps_sealed += 1;
            }
            Some(_) => {}
        }
    }

    /// Models restarting every peer and sealing all ended generations. Until then, a dot that a fallback node issued and superseded
    /// before any owner saw it remains in an explicit context.
    pub(super) fn seal_all_gaps(&mut self) {
        let alive = self.peers.iter().filter(|peer| !peer.destroyed);
        let ranges: Vec<(Actor, u64)> =
            alive.map(|peer| (peer.actor, Generation(peer.generation + 1).base())).chain(self.ended.clone()).collect();
        for owner in self.owners() {
            ranges.iter().for_each(|(actor, end)| self.peers[owner].store.merge_clock(&range(*actor, 1, *end)));
        }
    }
}

impl Sealing {
    pub fn new(actor: Actor, generation: u32, owner: usize, store: u64, unfenced: Vec<usize>) -> Sealing {
        Sealing { actor, end: Generation(generation).base(), generation, owner, store, unfenced, pulls: None }
    }
}
