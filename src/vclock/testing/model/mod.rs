//! A seeded model of one partition with its owners, fallback nodes and faults, built on the real dots, dot sets and entries. Each
//! protocol rule has a mutant that disables it, so a failing run shows why the rule is needed.

mod checker;
mod faults;
mod peer;
mod pull;
mod request;
mod scenarios;
mod store;

pub(in crate::vclock) use scenarios::{delete_before_write, hint_of_an_ended_start, late_arrival, write_of_an_ended_start};

use super::*;
use peer::Peer;
use pull::Pull;
use rand::{RngExt, SeedableRng, rngs::ChaCha8Rng};
use std::collections::{BTreeMap, BTreeSet};
use store::Store;

const KEYS: u8 = 3;

/// The mutants. Each variant describes the bug it injects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::vclock) enum Rule {
    /// A new dot claims its actor's earlier dots (a context as a plain version vector).
    VvOnly,
    /// Receiving an entry adds the dots of its context to the clock, not only those of its live versions.
    AddContext,
    /// A fallback node fills contexts from a clock, although it discards delivered hints.
    StandinClock,
    /// After power loss, counters resume from their on-disk value in the same generation.
    NoStart,
    /// After power loss, the counters that the previous generation may have used are marked as seen.
    SkipSeen,
    /// A corrupt store keeps its clock, so it reports lost versions as superseded.
    HoleClock,
    /// Entries salvaged from a corrupt store have their contexts filled from the old clock.
    HoleFill,
    /// A pull merges the remote clock before comparing every key.
    EarlyTakeover,
    /// Versions that arrive during a pull are not rechecked before the clock is merged.
    LateTakeover,
    /// A pull continues after either store was dropped or restarted.
    StaleTakeover,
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
    CloseEarly,
}

/// A replication message in flight.
#[derive(Clone)]
struct Message {
    to: usize,
    key: u8,
    entry: Entry,
    /// Addressed to an owner; rejected if the recipient no longer is one.
    as_owner: bool,
    owed: BTreeSet<usize>,
    /// The coordinator's actor and generation.
    origin: (Actor, u32),
}

/// A client's last read of a key.
#[derive(Clone)]
struct Session {
    numbers: BTreeSet<u32>,
    context: Seen,
    live: BTreeSet<Dot>,
}

/// The checker's record of one write to one leaf.
struct Write {
    key: u8,
    leaf: u8,
    delete: bool,
    acks: usize,
    past: Past,
}

/// A write's causal past, as a bitset of write indexes.
#[derive(Clone, Default)]
struct Past(Vec<u64>);

impl Past {
    fn add(&mut self, number: u32) {
        let word = number as usize / 64;
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= 1 << (number % 64);
    }

    fn add_all(&mut self, other: &Past) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }

    fn contains(&self, number: u32) -> bool {
        self.0.get(number as usize / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }
}

/// A simulation action.
type Act = fn(&mut World);

pub(in crate::vclock) struct World {
    rng: ChaCha8Rng,
    broken: Option<Rule>,
    peers: Vec<Peer>,
    replicas: usize,
    quorum: usize,
    net: Vec<Message>,
    /// All pulls ever started, and the indexes of those in progress.
    pulls: Vec<Pull>,
    under_way: Vec<usize>,
    sessions: BTreeMap<(u8, u8), Session>,
    writes: Vec<Write>,
    /// Maps each dot to its write, to detect dot reuse.
    issued: BTreeMap<Dot, u32>,
    next_actor: u64,
    next_store: u64,
    bad: Option<String>,
    leaver: Option<(usize, Vec<usize>)>,
    closing: Option<faults::Closing>,
    /// Retired actors, each with an upper bound on its counters.
    ended: Vec<(Actor, u64)>,
    /// Number of disks destroyed or corrupted.
    pub(in crate::vclock) disasters: usize,
    /// Number of counter ranges sealed.
    pub(in crate::vclock) closed: usize,
    /// A leaf was seen with more than one version.
    pub(in crate::vclock) had_siblings: bool,
}

impl World {
    fn empty(seed: u64, broken: Option<Rule>, peers: usize) -> World {
        let mut world = World {
            rng: ChaCha8Rng::seed_from_u64(seed),
            broken,
            peers: Vec::new(),
            replicas: 3,
            quorum: 2,
            net: Vec::new(),
            pulls: Vec::new(),
            under_way: Vec::new(),
            sessions: BTreeMap::new(),
            writes: Vec::new(),
            issued: BTreeMap::new(),
            next_actor: 0,
            next_store: 0,
            bad: None,
            leaver: None,
            closing: None,
            ended: Vec::new(),
            disasters: 0,
            closed: 0,
            had_siblings: false,
        };
        (0..peers).for_each(|_| world.add_peer());
        world
    }

    /// A world of five peers, some of them owners.
    pub(in crate::vclock) fn new(seed: u64, broken: Option<Rule>) -> World {
        let mut world = World::empty(seed, broken, 5);
        (world.replicas, world.quorum) = world.pick(&[(3, 2), (3, 2), (2, 1), (1, 1)]);
        for peer in &mut world.peers[..world.replicas] {
            (peer.owner, peer.complete) = (true, true);
            peer.save();
        }
        world
    }

    fn is_broken(&self, rule: Rule) -> bool {
        self.broken == Some(rule)
    }

    fn add_peer(&mut self) {
        let (actor, store) = (self.new_actor(), self.new_store());
        self.peers.push(Peer::new(actor, store, self.broken));
    }

    fn new_actor(&mut self) -> Actor {
        self.next_actor += 1;
        Actor(self.next_actor)
    }

    fn new_store(&mut self) -> Store {
        self.next_store += 1;
        Store::new(self.next_store, self.broken)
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

    fn others(&self) -> Vec<usize> {
        (0..self.peers.len()).filter(|at| !self.peers[*at].owner && !self.peers[*at].gone).collect()
    }

    /// Runs the seed's history, lets the replicas converge, and returns any violation.
    pub(in crate::vclock) fn run(&mut self) -> Option<String> {
        const ACTS: [(Act, u32); 10] = [
            (World::write, 30),
            (World::read, 15),
            (World::deliver, 20),
            (World::pay, 6),
            (World::compare, 60),
            (World::change_owners, 6),
            (World::restart, 2),
            (World::lose_part_of_a_log, 1),
            (World::destroy_a_disk, 1),
            (World::close, 12),
        ];
        // Vary the action mix per seed.
        let weights: Vec<u32> = ACTS.iter().map(|(_, weight)| weight * self.pick(&[1, 10, 10, 40])).collect();
        let all: u32 = weights.iter().sum();
        for _ in 0..self.rng.random_range(60..=500) {
            let mut drawn = self.rng.random_range(0..all);
            let at = weights.iter().position(|weight| {
                let here = drawn < *weight;
                drawn = drawn.saturating_sub(*weight);
                here
            });
            ACTS[at.expect("the draw is below the total weight")].0(self);
            if self.bad.is_some() {
                return self.bad.take();
            }
        }
        self.heal();
        self.judge()
    }

    /// Delivers all messages and hints, then runs anti-entropy between every pair of owners.
    fn heal(&mut self) {
        for message in std::mem::take(&mut self.net) {
            self.arrive(&message);
        }
        for peer in self.others() {
            for (key, hint) in self.peers[peer].hints.clone() {
                self.owners().into_iter().for_each(|owner| self.peers[owner].take(key, &hint.entry, &BTreeSet::new()));
            }
        }
        let owners = self.owners();
        if let Some((leaver, _)) = self.leaver {
            self.make_equal(&[owners.as_slice(), &[leaver]].concat());
        }
        self.make_equal(&owners);
        self.make_equal(&owners);
    }

    fn make_equal(&mut self, owners: &[usize]) {
        for _ in 0..3 {
            for (a, b) in owners.iter().flat_map(|a| owners.iter().map(move |b| (*a, *b))) {
                if a != b {
                    let pull = self.new_pull(a, b);
                    pull.whole(self);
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
        self.arrive(&message);
    }

    fn arrive(&mut self, message: &Message) {
        let (actor, start) = message.origin;
        let fenced = !self.is_broken(Rule::NoFence);
        let peer = &mut self.peers[message.to];
        let ended = fenced && peer.fence.get(&actor).is_some_and(|fence| start < *fence);
        if !peer.gone && !peer.leaving && !ended && (peer.owner || !message.as_owner) {
            peer.take(message.key, &message.entry, &message.owed);
        }
    }

    /// A fallback node delivers a hint and discards it.
    fn pay(&mut self) {
        let at = self.rng.random_range(0..self.peers.len());
        let keys: Vec<u8> = self.peers[at].hints.keys().copied().collect();
        if self.peers[at].owner || keys.is_empty() {
            return;
        }
        let key = self.pick(&keys);
        let hint = self.peers[at].hints.remove(&key).expect("the key was listed");
        let owners: BTreeSet<usize> = self.owners().into_iter().collect();
        // If a hint target is no longer an owner, deliver to the current owners instead.
        let to: Vec<usize> =
            if hint.owed.is_subset(&owners) { hint.owed.iter().copied().collect() } else { owners.into_iter().collect() };
        for owner in to {
            self.peers[owner].take(key, &hint.entry, &BTreeSet::new());
            self.peers[owner].save();
        }
        self.peers[at].save();
    }

    /// Runs one step of anti-entropy.
    fn compare(&mut self) {
        let owners = self.owners();
        if owners.len() > 1 && self.under_way.len() < 4 && self.chance(40) {
            let a = self.rng.random_range(0..owners.len());
            let b = (a + self.rng.random_range(1..owners.len())) % owners.len();
            self.begin_pull(owners[a], owners[b]);
        }
        if !self.under_way.is_empty() {
            let at = self.rng.random_range(0..self.under_way.len());
            if self.step_pull(self.under_way[at]) {
                self.under_way.remove(at);
            }
        }
    }

    /// Restarts a peer, either cleanly or after a power loss that discards unsynced state.
    fn restart(&mut self) {
        let there: Vec<usize> = (0..self.peers.len()).filter(|at| !self.peers[*at].gone).collect();
        let (at, clean, store) = (self.pick(&there), self.chance(40), self.new_store());
        self.peers[at].begin(clean, store.id);
    }
}
