//! A seeded model of one partition with its owners, fallback nodes and faults, built on the real dots, dot sets and entries. Each
//! protocol rule has a mutant that disables it, so a failing run shows why the rule is needed.

mod checker;
mod faults;
mod peer;
mod pull;
mod request;
mod scenarios;
mod store;

pub(in crate::vclock) use scenarios::{
    delete_before_write, hint_from_fenced_generation, late_arrival, write_from_fenced_generation,
};

use super::*;
use peer::Peer;
use pull::Pull;
use rand::{RngExt, SeedableRng, rngs::ChaCha8Rng};
use std::collections::{BTreeMap, BTreeSet};
use store::Store;

const KEYS: u8 = 3;

/// The mutants. Each variant describes the bug it injects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::vclock) enum Mutant {
    /// A new dot claims its actor's earlier dots (a context as a plain version vector).
    VvOnly,
    /// Receiving an entry adds the dots of its context to the clock, not only those of its live versions.
    AddContext,
    /// A fallback node fills contexts from a clock, although it discards delivered hints.
    FallbackClock,
    /// After power loss, counters resume from their on-disk value in the same generation.
    SameGeneration,
    /// After power loss, the counters that the previous generation may have used are marked as seen.
    SkipSeen,
    /// A corrupt store keeps its clock, so it reports lost versions as superseded.
    CorruptKeepsClock,
    /// Entries salvaged from a corrupt store have their contexts filled from the old clock.
    SalvageFilled,
    /// A pull merges the remote clock before comparing every key.
    EarlyClockMerge,
    /// Versions that arrive during a pull are not rechecked before the clock is merged.
    NoLateRecheck,
    /// A pull continues after either store was dropped or restarted.
    StalePull,
    /// Where the live dots are equal the explicit contexts are not exchanged.
    SkipContexts,
    /// Counters are forgotten with a dropped partition.
    DropCounter,
    /// A patch is applied by a coordinator that has not seen the live dots that its client saw.
    BlindPatch,
    /// A patch travels with a context filled from its coordinator's clock.
    FilledPatch,
    /// A write without a context supersedes only the coordinator's versions, not those that replicas report.
    BlindDelete,
    /// Messages from a fenced generation are still accepted.
    NoFence,
    /// An actor's clock gaps are sealed while a fallback node still holds its dots.
    SealEarly,
}

/// A replication message in flight.
#[derive(Clone)]
struct Message {
    to: usize,
    key: u8,
    entry: Entry,
    /// Addressed to an owner; rejected if the recipient no longer is one.
    as_owner: bool,
    hint_targets: BTreeSet<usize>,
    /// The coordinator's actor and generation.
    origin: (Actor, u32),
}

/// A client's last read of a key.
#[derive(Clone)]
struct Session {
    seen_writes: BTreeSet<u32>,
    context: DotSet,
    live: BTreeSet<Dot>,
}

/// The checker's record of one write to one leaf.
struct Write {
    key: u8,
    leaf: u8,
    delete: bool,
    acks: usize,
    past: CausalPast,
}

/// A write's causal past, as a bitset of write indexes.
#[derive(Clone, Default)]
struct CausalPast(Vec<u64>);

impl CausalPast {
    fn add(&mut self, number: u32) {
        let word = number as usize / 64;
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= 1 << (number % 64);
    }

    fn add_all(&mut self, other: &CausalPast) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }

    fn contains(&self, number: u32) -> bool {
        self.0.get(number as usize / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

/// A simulation action.
type Action = fn(&mut World);

pub(in crate::vclock) struct World {
    rng: ChaCha8Rng,
    mutant: Option<Mutant>,
    peers: Vec<Peer>,
    replicas: usize,
    quorum: usize,
    net: Vec<Message>,
    /// All pulls ever started, and the indexes of those in progress.
    pulls: Vec<Pull>,
    active_pulls: Vec<usize>,
    sessions: BTreeMap<(u8, u8), Session>,
    writes: Vec<Write>,
    /// Maps each dot to its write, to detect dot reuse.
    issued: BTreeMap<Dot, u32>,
    next_actor: u64,
    next_store: u64,
    violation: Option<String>,
    leaver: Option<(usize, Vec<usize>)>,
    sealing: Option<faults::Sealing>,
    /// Retired actors, each with an upper bound on its counters.
    ended: Vec<(Actor, u64)>,
    /// Number of disks destroyed or corrupted.
    pub(in crate::vclock) disk_faults: usize,
    /// Number of counter ranges sealed.
    pub(in crate::vclock) gaps_sealed: usize,
    /// A leaf was seen with more than one version.
    pub(in crate::vclock) had_siblings: bool,
}

impl World {
    fn empty(seed: u64, mutant: Option<Mutant>, peers: usize) -> World {
        let mut world = World {
            rng: ChaCha8Rng::seed_from_u64(seed),
            mutant,
            peers: Vec::new(),
            replicas: 3,
            quorum: 2,
            net: Vec::new(),
            pulls: Vec::new(),
            active_pulls: Vec::new(),
            sessions: BTreeMap::new(),
            writes: Vec::new(),
            issued: BTreeMap::new(),
            next_actor: 0,
            next_store: 0,
            violation: None,
            leaver: None,
            sealing: None,
            ended: Vec::new(),
            disk_faults: 0,
            gaps_sealed: 0,
            had_siblings: false,
        };
        (0..peers).for_each(|_| world.add_peer());
        world
    }

    /// A world of five peers, some of them owners.
    pub(in crate::vclock) fn new(seed: u64, mutant: Option<Mutant>) -> World {
        let mut world = World::empty(seed, mutant, 5);
        (world.replicas, world.quorum) = world.pick(&[(3, 2), (3, 2), (2, 1), (1, 1)]);
        for peer in &mut world.peers[..world.replicas] {
            (peer.owner, peer.complete) = (true, true);
            peer.sync();
        }
        world
    }

    fn has_mutant(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    fn add_peer(&mut self) {
        let (actor, store) = (self.new_actor(), self.new_store());
        self.peers.push(Peer::new(actor, store, self.mutant));
    }

    fn new_actor(&mut self) -> Actor {
        self.next_actor += 1;
        Actor(self.next_actor)
    }

    fn new_store(&mut self) -> Store {
        self.next_store += 1;
        Store::new(self.next_store, self.mutant)
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_ratio(percent, 100)
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.rng.random_range(0..from.len())].clone()
    }

    /// The owners that take part in writes.
    fn owners(&self) -> Vec<usize> {
        (0..self.peers.len()).filter(|at| self.peers[*at].owner && !self.peers[*at].leaving).collect()
    }

    fn non_owners(&self) -> Vec<usize> {
        (0..self.peers.len()).filter(|at| !self.peers[*at].owner && !self.peers[*at].destroyed).collect()
    }

    /// Runs the seed's history, lets the replicas converge, and returns any violation.
    pub(in crate::vclock) fn run(&mut self) -> Option<String> {
        const ACTIONS: [(Action, u32); 10] = [
            (World::write, 30),
            (World::read, 15),
            (World::deliver, 20),
            (World::deliver_hint, 6),
            (World::step_anti_entropy, 60),
            (World::change_owners, 6),
            (World::restart, 2),
            (World::corrupt_wal, 1),
            (World::destroy_disk, 1),
            (World::seal_gaps, 12),
        ];
        // Vary the action mix per seed.
        let weights: Vec<u32> = ACTIONS.iter().map(|(_, weight)| weight * self.pick(&[1, 10, 10, 40])).collect();
        let all: u32 = weights.iter().sum();
        for _ in 0..self.rng.random_range(60..=500) {
            let mut drawn = self.rng.random_range(0..all);
            let at = weights.iter().position(|weight| {
                let is_chosen = drawn < *weight;
                drawn = drawn.saturating_sub(*weight);
                is_chosen
            });
            ACTIONS[at.expect("the draw is below the total weight")].0(self);
            if self.violation.is_some() {
                return self.violation.take();
            }
        }
        self.converge();
        self.check()
    }

    /// Delivers all messages and hints, then runs anti-entropy between every pair of owners.
    fn converge(&mut self) {
        for message in std::mem::take(&mut self.net) {
            self.receive(&message);
        }
        for peer in self.non_owners() {
            for (key, hint) in self.peers[peer].hints.clone() {
                self.owners().into_iter().for_each(|owner| self.peers[owner].apply(key, &hint.entry, &BTreeSet::new()));
            }
        }
        let owners = self.owners();
        if let Some((leaver, _)) = self.leaver {
            self.sync_all_pairs(&[owners.as_slice(), &[leaver]].concat());
        }
        self.sync_all_pairs(&owners);
        self.sync_all_pairs(&owners);
    }

    fn sync_all_pairs(&mut self, owners: &[usize]) {
        for _ in 0..3 {
            for (a, b) in owners.iter().flat_map(|a| owners.iter().map(move |b| (*a, *b))) {
                if a != b {
                    let pull = self.new_pull(a, b);
                    pull.run(self);
                }
            }
        }
    }

    /// Delivers one message, sometimes leaving a duplicate in flight.
    fn deliver(&mut self) {
        if self.net.is_empty() {
            return;
        }
        let at = self.rng.random_range(0..self.net.len());
        let message = if self.chance(80) { self.net.remove(at) } else { self.net[at].clone() };
        self.receive(&message);
    }

    fn receive(&mut self, message: &Message) {
        let (actor, generation) = message.origin;
        let fenced = !self.has_mutant(Mutant::NoFence);
        let peer = &mut self.peers[message.to];
        let ended = fenced && peer.fence.get(&actor).is_some_and(|fence| generation < *fence);
        if !peer.destroyed && !peer.leaving && !ended && (peer.owner || !message.as_owner) {
            peer.apply(message.key, &message.entry, &message.hint_targets);
        }
    }

    /// A fallback node delivers a hint and discards it.
    fn deliver_hint(&mut self) {
        let at = self.rng.random_range(0..self.peers.len());
        let keys: Vec<u8> = self.peers[at].hints.keys().copied().collect();
        if self.peers[at].owner || keys.is_empty() {
            return;
        }
        let key = self.pick(&keys);
        let hint = self.peers[at].hints.remove(&key).expect("the key was listed");
        let owners: BTreeSet<usize> = self.owners().into_iter().collect();
        // If a hint target is no longer an owner, deliver to the current owners instead.
        let to: Vec<usize> = if hint.hint_targets.is_subset(&owners) {
            hint.hint_targets.iter().copied().collect()
        } else {
            owners.into_iter().collect()
        };
        for owner in to {
            self.peers[owner].apply(key, &hint.entry, &BTreeSet::new());
            self.peers[owner].sync();
        }
        self.peers[at].sync();
    }

    /// Runs one step of anti-entropy.
    fn step_anti_entropy(&mut self) {
        let owners = self.owners();
        if owners.len() > 1 && self.active_pulls.len() < 4 && self.chance(40) {
            let a = self.rng.random_range(0..owners.len());
            let b = (a + self.rng.random_range(1..owners.len())) % owners.len();
            self.begin_pull(owners[a], owners[b]);
        }
        if !self.active_pulls.is_empty() {
            let at = self.rng.random_range(0..self.active_pulls.len());
            if self.step_pull(self.active_pulls[at]) {
                self.active_pulls.remove(at);
            }
        }
    }

    /// Restarts a peer, either cleanly or after a power loss that discards unsynced state.
    fn restart(&mut self) {
        let alive: Vec<usize> = (0..self.peers.len()).filter(|at| !self.peers[*at].destroyed).collect();
        let (at, clean, store) = (self.pick(&alive), self.chance(40), self.new_store());
        self.peers[at].restart(clean, store.id);
    }
}
