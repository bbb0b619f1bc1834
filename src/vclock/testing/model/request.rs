//! Client operations: puts, single-leaf patches and deletes, with or without a context, and reads with read repair.

use super::*;

impl World {
    pub(super) fn write(&mut self) {
        let key = self.rng.random_range(0..KEYS);
        let leaves: &[u8] = self.pick(&[&[0, 1][..], &[0, 1], &[0], &[1]]);
        let (owners, non_owners) = (self.owners(), self.non_owners());
        let all = [owners.clone(), non_owners].concat();
        let coordinator = if self.chance(85) { self.pick(&owners) } else { self.pick(&all) };
        let (delete, patch) = (self.chance(30), leaves.len() == 1);
        let session = (self.rng.random_range(0..3), key);
        let session = if self.chance(60) { self.sessions.get(&session).cloned() } else { None };
        let (mut recipients, mut delayed) = (vec![coordinator], Vec::new());
        for at in all.into_iter().filter(|at| *at != coordinator) {
            if !self.peers[at].owner && !self.chance(20) {
                continue;
            }
            match (self.chance(50), self.chance(70)) {
                (true, _) => recipients.push(at),
                (false, true) => delayed.push(at),
                (false, false) => {}
            }
        }
        if session.is_none() && delete && !recipients.iter().any(|at| self.peers[*at].owner) {
            return; // A fallback node cannot know what it would delete.
        }
        if let Some(Session { live, .. }) = &session
            && patch
            && !self.has_mutant(Mutant::BlindPatch)
            && !self.catch_up(coordinator, key, live)
        {
            return; // Fail rather than guess which leaf each dot belongs to.
        }
        let view = self.peers[coordinator].view(key);
        let (seen_writes, context) = match session.clone() {
            Some(session) => (session.seen_writes, session.context),
            None => (view.live().iter().map(|version| leaf_and_number(version).1).collect(), view.context().clone()),
        };
        let replaced = |version: &&Version| leaves.contains(&leaf_and_number(version).0) && context.contains(version.dot);
        let mut superseded =
            if patch { view.live().iter().filter(replaced).map(|version| version.dot).collect() } else { context.clone() };
        let (first, mut new) = (self.writes.len() as u32, Vec::new());
        for leaf in leaves {
            let number = self.record_write(key, *leaf, delete, &seen_writes);
            if delete {
                continue;
            }
            let dot = self.peers[coordinator].next_dot();
            if *self.issued.entry(dot).or_insert(number) != number {
                self.violation = Some(format!("dot {dot} issued twice"));
                return;
            }
            new.push(version_of(dot, *leaf, number));
            let claimed = if self.has_mutant(Mutant::VvOnly) { 1 } else { dot.counter };
            superseded.union_with(&store::range(dot.actor, claimed, dot.counter));
        }
        if patch && self.has_mutant(Mutant::FilledPatch) {
            superseded.union_with(view.context());
        }
        let new_dots: BTreeSet<Dot> = new.iter().map(|version| version.dot).collect();
        let mut entry = Entry::new(new, superseded);
        let hint_targets: BTreeSet<usize> =
            owners.iter().copied().filter(|at| !recipients.contains(at) || *at == coordinator).collect();
        recipients.iter().for_each(|at| self.peers[*at].apply(key, &entry, &hint_targets));
        if session.is_none() && !self.has_mutant(Mutant::BlindDelete) {
            // Supersede the siblings that replicas report before responding.
            let siblings = self.surviving_siblings(&recipients, key, leaves, &new_dots);
            if !siblings.is_empty() {
                (first..self.writes.len() as u32).for_each(|number| self.extend_past(number, siblings.values()));
                let second_round = Entry::new(Vec::new(), siblings.into_keys().collect());
                recipients.iter().for_each(|at| self.peers[*at].apply(key, &second_round, &hint_targets));
                entry.merge(second_round);
            }
        }
        let origin = (self.peers[coordinator].actor, self.peers[coordinator].generation);
        for to in delayed {
            let as_owner = self.peers[to].owner;
            self.net.push(Message { to, key, entry: entry.clone(), as_owner, hint_targets: hint_targets.clone(), origin });
        }
        let counts = |peer: &Peer| (peer.owner && peer.complete) || session.is_some() || !delete;
        if recipients.iter().filter(|at| counts(&self.peers[**at])).count() >= self.quorum {
            recipients.iter().for_each(|at| self.peers[*at].sync()); // An ack waits for the disk.
            (first as usize..self.writes.len()).for_each(|at| self.writes[at].acks = recipients.len());
            if session.is_none() && !self.surviving_siblings(&recipients, key, leaves, &new_dots).is_empty() {
                self.violation = Some(format!("a write of key {key} without a context left a sibling"));
            }
        }
    }

    /// A patch's coordinator reads from other owners to catch up with the client's dots. Returns false if some are still unknown.
    fn catch_up(&mut self, coordinator: usize, key: u8, live: &BTreeSet<Dot>) -> bool {
        let is_caught_up = |world: &World| {
            let view = world.peers[coordinator].view(key);
            live.iter().all(|dot| view.has_seen(*dot))
        };
        if !is_caught_up(self) {
            let owners = self.owners();
            let hint_targets: BTreeSet<usize> = owners.iter().copied().collect();
            for at in owners {
                if at != coordinator && self.chance(70) {
                    let view = self.peers[at].view(key);
                    self.peers[coordinator].apply(key, &view, &hint_targets);
                }
            }
        }
        is_caught_up(self)
    }

    /// The live dots of these leaves other than the write's own, mapped to their write indexes.
    fn surviving_siblings(&self, recipients: &[usize], key: u8, leaves: &[u8], new_dots: &BTreeSet<Dot>) -> BTreeMap<Dot, u32> {
        let mut siblings = BTreeMap::new();
        for version in recipients.iter().flat_map(|at| self.peers[*at].view(key).split().0) {
            let (leaf, number) = leaf_and_number(&version);
            if leaves.contains(&leaf) && !new_dots.contains(&version.dot) {
                siblings.insert(version.dot, number);
            }
        }
        siblings
    }

    /// Records a write for the checker. `seen_writes` are the writes that its client or coordinator had seen.
    fn record_write(&mut self, key: u8, leaf: u8, delete: bool, seen_writes: &BTreeSet<u32>) -> u32 {
        let number = self.writes.len() as u32;
        self.writes.push(Write { key, leaf, delete, acks: 0, past: CausalPast::default() });
        self.extend_past(number, seen_writes);
        number
    }

    fn extend_past<'a>(&mut self, number: u32, seen: impl IntoIterator<Item = &'a u32>) {
        let mut past = std::mem::take(&mut self.writes[number as usize].past);
        let leaf = self.writes[number as usize].leaf;
        for other in seen.into_iter().filter(|other| self.writes[**other as usize].leaf == leaf) {
            past.add(*other);
            past.add_all(&self.writes[*other as usize].past);
        }
        self.writes[number as usize].past = past;
    }

    pub(super) fn read(&mut self) {
        let key = self.rng.random_range(0..KEYS);
        let owners = self.owners();
        let complete: Vec<usize> = owners.iter().copied().filter(|at| self.peers[*at].complete).collect();
        let mut replicas = vec![self.pick(if complete.is_empty() { &owners } else { &complete })];
        if self.chance(70) {
            replicas.push(self.pick(&[owners, self.non_owners()].concat()));
        }
        // Reads return only durable state.
        replicas.iter().for_each(|at| self.peers[*at].sync());
        let mut entry = self.peers[replicas[0]].view(key);
        replicas[1..].iter().for_each(|at| entry.merge(self.peers[*at].view(key)));
        self.had_siblings |= checker::has_siblings(&entry);
        let seen_writes = entry.live().iter().map(|version| leaf_and_number(version).1).collect();
        let session = Session { seen_writes, context: entry.context().clone(), live: entry.dots().collect() };
        let client = self.rng.random_range(0..3);
        self.sessions.insert((client, key), session);
        if self.chance(50) {
            for at in replicas.into_iter().filter(|at| self.peers[*at].owner).collect::<Vec<_>>() {
                self.peers[at].apply(key, &entry, &BTreeSet::new());
            }
        }
    }
}
