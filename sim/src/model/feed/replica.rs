//! An owner in the model of the change feed: abstract values, in the real trie and change logs.

use bytes::Bytes;
use henge::message::MemberId;
use henge::unstable::changes::{Answer, ChangeLogs, KeyBudget, Question};
use henge::unstable::ring::PartitionId;
use henge::unstable::storage::trie::{Slot, Trie};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A set of dots, as a bit mask.
pub(super) type Dots = u128;

/// A key's versions.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Entry {
    pub live: Dots,
    pub seen: Dots,
}

pub(super) struct Replica {
    pub member: MemberId,
    pub is_reachable: bool,
    pub entries: BTreeMap<Bytes, Entry>,
    /// How often a key's hash has changed.
    pub changes: usize,
    tries: Vec<Trie>,
    logs: ChangeLogs,
    restarts: u32,
    /// See `ChangeLogs::set_bounds`.
    tail_bytes_max: usize,
}

impl Entry {
    pub fn merged(self, other: Entry) -> Entry {
        let live = (self.live & other.live) | (self.live & !other.seen) | (other.live & !self.seen);
        Entry { live, seen: self.seen | other.seen }
    }
}

/// The canonical hash of a key's versions, and that of a collection that is changing.
pub(super) fn hashes_of(key: &Bytes, live: Dots) -> [u64; 2] {
    [0, 1].map(|form: u8| {
        let mut hasher = DefaultHasher::new();
        (key, live, form).hash(&mut hasher);
        if live == 0 { 0 } else { hasher.finish() }
    })
}

/// The first byte decides.
pub(super) fn partition_of(key: &[u8], partitions: usize) -> PartitionId {
    PartitionId((usize::from(key[0]) % partitions) as u16)
}

impl Replica {
    pub fn new(member: MemberId, partitions: usize, tail_bytes_max: usize) -> Replica {
        let tries = (0..partitions).map(|_| Trie::new()).collect();
        let mut replica = Replica {
            member,
            is_reachable: true,
            entries: BTreeMap::new(),
            changes: 0,
            tries,
            logs: ChangeLogs::default(),
            restarts: 0,
            tail_bytes_max,
        };
        replica.lose_logs();
        replica
    }

    pub fn get(&self, key: &Bytes) -> Entry {
        self.entries.get(key).copied().unwrap_or_default()
    }

    pub fn merge(&mut self, key: &Bytes, entry: Entry, is_canonical: bool) {
        let before = self.get(key);
        let merged = before.merged(entry);
        self.entries.insert(key.clone(), merged);
        if merged.live != before.live {
            self.rehash(key, is_canonical);
        }
    }

    pub fn rehash(&mut self, key: &Bytes, is_canonical: bool) {
        let hash = hashes_of(key, self.get(key).live)[usize::from(!is_canonical)];
        let partition = partition_of(key, self.tries.len());
        let trie = &mut self.tries[usize::from(partition.0)];
        let slot = Slot { hash, segment: 0, offset: 0, count: 0, author: 0, class: 0, flags: 0 };
        let old = if hash == 0 { trie.remove(key) } else { trie.insert(key, slot) };
        let old_hash = old.map_or(0, |old| old.hash);
        self.changes += usize::from(old_hash != hash);
        self.logs.record(partition, key, old_hash, hash);
    }

    pub fn lose_logs(&mut self) {
        self.logs = ChangeLogs::default();
        self.restarts += 1;
        self.logs.number_from(self.process_hash());
        self.limit_logs(1 << 20);
    }

    pub fn limit_logs(&mut self, bytes_max: usize) {
        self.logs.set_bounds(bytes_max, self.tail_bytes_max);
    }

    fn process_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.member.0, self.restarts).hash(&mut hasher);
        hasher.finish()
    }

    pub fn answer(&mut self, question: &Question) -> Answer {
        self.logs.register(question, self.member, question.time_ms);

        let mut budget = KeyBudget::new(question.limit);
        let mut partitions = Vec::new();
        for asked in &question.partitions {
            if !budget.is_spent() {
                let trie = &self.tries[usize::from(asked.partition.0)];
                partitions.push((asked.partition, Some(self.logs.view(question, asked, trie, &mut budget))));
            }
        }
        Answer { operation: question.operation, partitions }
    }
}
