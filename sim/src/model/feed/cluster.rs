//! Three owners of a few keys, with their writes, their repairs and their faults.

use super::replica::{Dots, Entry, Replica};
use crate::rng::SimRng;
use bytes::Bytes;
use henge::message::MemberId;
use std::collections::BTreeSet;

pub(super) const MAJORITY: usize = 2;
/// With this tail, an answer of two changes names only the first, and has a bookmark.
const SHORT_TAIL_BYTES: usize = 100;

pub(super) struct Cluster {
    pub rng: SimRng,
    pub keys: Vec<Bytes>,
    pub partitions: usize,
    pub replicas: Vec<Replica>,
    /// Advances with every step.
    pub time_ms: u64,
    /// True if the only faults are lost and late messages.
    pub is_gentle: bool,
    /// True once nothing happens any more.
    pub is_at_rest: bool,
    pub has_lost_data: bool,
    pub writes: Vec<Write>,
    /// The dots that any write has superseded.
    pub superseded: Dots,
    /// The messages in flight, each with the index of its write.
    network: Vec<(MemberId, usize)>,
    members: u128,
    tail_bytes_max: usize,
}

pub(super) struct Write {
    pub key: Bytes,
    pub entry: Entry,
    pub acked_ms: Option<u64>,
    holders: BTreeSet<MemberId>,
}

impl Cluster {
    pub fn new(mut rng: SimRng) -> Cluster {
        let keys = Vec::from_iter(["a", "b", "c", "d", "e"].map(Bytes::from).into_iter().take(rng.between(1, 5) as usize));
        let partitions = *rng.pick(&[1, 1, 2, 3]);
        let is_gentle = rng.chance(0.3);
        let tail_bytes_max = if !is_gentle && rng.chance(0.5) { SHORT_TAIL_BYTES } else { 1 << 20 };
        let mut cluster = Cluster {
            keys,
            partitions,
            replicas: (0..3).map(|member| Replica::new(MemberId(member), partitions, tail_bytes_max)).collect(),
            time_ms: 1,
            is_gentle,
            is_at_rest: false,
            has_lost_data: false,
            writes: Vec::new(),
            superseded: 0,
            network: Vec::new(),
            members: 3,
            tail_bytes_max,
            rng,
        };

        if cluster.rng.chance(0.6) {
            cluster.keys.clone().into_iter().for_each(|key| cluster.write(0, key, true, 0));
            cluster.repair_all();
        }
        cluster
    }

    /// The pages that a consumer may need to pass all bookmarks: one to compare and one to deliver, for each change of a replica.
    pub fn bookmark_pages_max(&self) -> usize {
        let changes = self.replicas.iter().map(|replica| replica.changes).max().unwrap_or(0);
        if self.tail_bytes_max == SHORT_TAIL_BYTES { 2 * changes } else { 0 }
    }

    /// Takes any number of steps.
    pub fn meanwhile(&mut self) {
        self.time_ms += 1;
        while !self.is_at_rest && self.rng.chance(0.55) {
            self.time_ms += 1;
            self.step();
        }
    }

    /// The indexes of the reachable replicas, in random order. There are at least two.
    pub fn reachable(&mut self) -> Vec<usize> {
        let mut indexes = Vec::from_iter((0..self.replicas.len()).filter(|index| self.replicas[*index].is_reachable));
        self.rng.shuffle(&mut indexes);
        indexes
    }

    /// A read of a majority, which may fail.
    pub fn read(&mut self, key: &Bytes) -> Option<Dots> {
        self.meanwhile();
        let first = self.reachable()[0];
        let member = self.replicas[first].member;
        let entry = self.replicas[first].get(key);

        self.meanwhile();
        let second = self.reachable().into_iter().find(|index| *index != first)?;
        let has_failed = self.replicas[first].member != member || (!self.is_at_rest && self.rng.chance(0.05));
        (!has_failed).then(|| entry.merged(self.replicas[second].get(key)).live)
    }

    pub fn repair_all(&mut self) {
        self.network.clear();
        for (to, from) in [(0, 1), (0, 2), (1, 0), (2, 0)] {
            self.pull(to, from);
        }
        for replica in &mut self.replicas {
            replica.is_reachable = true;
            self.keys.iter().for_each(|key| replica.rehash(key, true));
        }
    }

    fn step(&mut self) {
        let [at, other, ..] = self.reachable()[..] else { unreachable!("one replica fails at a time") };
        let key = self.rng.pick(&self.keys).clone();
        let live = self.replicas[at].get(&key).live;
        // Removals can bring a key back to an earlier state.
        match self.rng.weighted(&[5, 15, 5, 5, 50, 6, 6, if self.is_gentle { 0 } else { 8 }]) {
            0 => self.write(at, key, true, live),
            1 => self.write(at, key, false, live),
            2 => self.write(at, key, true, 0),
            3 => self.write(at, key, false, live.checked_ilog2().map_or(0, |newest| 1 << newest)),
            4 => self.receive(),
            5 => self.pull(at, other),
            6 => self.replicas[at].rehash(&key, true),
            _ => self.fail(at),
        }
    }

    fn write(&mut self, at: usize, key: Bytes, adds_dot: bool, superseded: Dots) {
        let index = self.writes.len();
        let Some(dot) = Dots::from(adds_dot).checked_shl(index as u32) else { return };
        self.superseded |= superseded;
        let entry = Entry { live: dot, seen: dot | superseded };
        self.writes.push(Write { key, entry, acked_ms: None, holders: BTreeSet::new() });

        self.apply(self.replicas[at].member, index);
        for other in (0..self.replicas.len()).filter(|other| *other != at) {
            if self.rng.chance(0.85) {
                self.network.push((self.replicas[other].member, index));
            }
        }
    }

    /// A message may arrive late, and twice.
    fn receive(&mut self) {
        if self.network.is_empty() {
            return;
        }
        let position = self.rng.below(self.network.len() as u64) as usize;
        let (to, index) = if self.rng.chance(0.1) { self.network[position] } else { self.network.remove(position) };
        self.apply(to, index);
    }

    fn apply(&mut self, to: MemberId, index: usize) {
        let Some(replica) = self.replicas.iter_mut().find(|replica| replica.member == to && replica.is_reachable) else { return };
        let write = &mut self.writes[index];
        replica.merge(&write.key, write.entry, self.rng.chance(0.85));
        write.holders.insert(to);
        if self.replicas.iter().filter(|replica| write.holders.contains(&replica.member)).count() >= MAJORITY {
            write.acked_ms.get_or_insert(self.time_ms);
        }
    }

    fn pull(&mut self, to: usize, from: usize) {
        for (key, entry) in self.replicas[from].entries.clone() {
            self.replicas[to].merge(&key, entry, true);
        }
    }

    fn fail(&mut self, at: usize) {
        let are_all_reachable = self.reachable().len() == self.replicas.len();
        match self.rng.weighted(&[4, 6, 4, 2, 2, 1]) {
            0 => self.replicas[at].is_reachable = !are_all_reachable,
            1 => self.replicas.iter_mut().for_each(|replica| replica.is_reachable = true),
            2 => self.replicas[at].lose_logs(),
            3 => self.replicas[at].limit_logs(self.rng.between(400, 1_400) as usize),
            4 if are_all_reachable => self.replace(at, &[0, 1, 2]),
            4 => {}
            _ => {
                self.has_lost_data = true;
                self.replace(at, &[(at + 1) % self.replicas.len()]);
            }
        }
    }

    fn replace(&mut self, at: usize, sources: &[usize]) {
        self.replicas.push(Replica::new(MemberId(self.members), self.partitions, self.tail_bytes_max));
        self.members += 1;
        sources.iter().for_each(|source| self.pull(self.replicas.len() - 1, *source));
        self.replicas.swap_remove(at);
    }
}
