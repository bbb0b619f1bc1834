//! Compares one replica with what a cursor says about its partition.

use super::queue::{Changed, Queue};
use crate::limits::CHANGES_KEY_BYTES_MAX;
use crate::message::changes::{Difference, Listed, PartitionQuestion, Question, ReplicaView, Subject};
use crate::message::{INTERNAL_PREFIX, behind_reserved_names};
use crate::ring::database::DATABASES_PREFIX;
use crate::storage::trie::Trie;
use bytes::Bytes;
use std::collections::BTreeSet;

/// How many more keys an answer should name. One partition's changes have a limit of their own, and may exceed it.
#[derive(Clone, Copy, Debug)]
pub struct KeyBudget {
    keys: usize,
    bytes: usize,
}

impl KeyBudget {
    /// The budget of a whole answer.
    pub fn new(limit: u32) -> KeyBudget {
        KeyBudget { keys: limit as usize, bytes: CHANGES_KEY_BYTES_MAX }
    }

    /// True if no further partition is to be compared.
    pub fn is_spent(self) -> bool {
        self.keys == 0 || self.bytes == 0
    }

    fn spend(&mut self, key: &[u8]) {
        self.keys = self.keys.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(key.len());
    }
}

/// A replica's keys, and their log under the subject of a question.
pub(super) struct Replica<'a> {
    pub question: &'a Question,
    pub trie: &'a Trie,
    pub queue: &'a Queue,
    pub tail_bytes_max: usize,
}

impl Replica<'_> {
    pub fn view(&self, asked: &PartitionQuestion, budget: &mut KeyBudget) -> ReplicaView {
        let fingerprint = self.fingerprint();
        let delivered = asked.delivered.iter().map(|key| self.hash_of(key)).collect();
        let difference = self.changed_keys(asked, fingerprint).map(|Changed { keys: changed, bookmark }| {
            let mut keys = Vec::from_iter(changed.into_iter().map(|key| (Bytes::copy_from_slice(key), self.hash_of(key))));
            // The listing comes first, so that hot keys cannot hold it up. It waits only for a consumer that is far behind.
            let changed_count = keys.len();
            let listed = if bookmark.is_some() { asked.listed.clone() } else { self.list(&asked.listed, budget, &mut keys) };
            keys[..changed_count].iter().for_each(|(key, _)| budget.spend(key));
            Difference { keys, listed, bookmark }
        });
        ReplicaView { fingerprint, delivered, difference }
    }

    fn fingerprint(&self) -> u64 {
        let sum = |prefix: &[u8]| self.trie.summary(prefix).sum;
        match &self.question.subject {
            Subject::Key(key) => self.hash_of(key),
            Subject::Prefix(prefix) if INTERNAL_PREFIX.starts_with(prefix) => sum(prefix).wrapping_sub(sum(INTERNAL_PREFIX)),
            Subject::Prefix(prefix) => sum(prefix),
            Subject::AllDatabases => sum(b"").wrapping_sub(sum(INTERNAL_PREFIX)).wrapping_add(sum(DATABASES_PREFIX)),
        }
    }

    fn hash_of(&self, key: &[u8]) -> u64 {
        self.trie.get(key).map_or(0, |slot| slot.hash)
    }

    /// The listed keys that may differ from the cursor's states. `None` if they are unknown.
    fn changed_keys(&self, asked: &PartitionQuestion, fingerprint: u64) -> Option<Changed<'_>> {
        if asked.listed == Listed::None {
            return Some(Changed::default());
        }

        let logged = self.queue.changed_since(fingerprint, &asked.fingerprints, self.tail_bytes_max);
        let mut changed = match (logged, &self.question.subject) {
            (Some(changed), _) => changed,
            // Nothing else can differ, so the cursor of a key never ends.
            (None, Subject::Key(key)) => Changed { keys: BTreeSet::from([&key[..]]), bookmark: None },
            (None, Subject::Prefix(_) | Subject::AllDatabases) => return None,
        };
        if let Some(recent_ms) = self.question.recent_ms
            && changed.bookmark.is_none()
        {
            changed.keys.extend(self.queue.keys_after(recent_ms));
        }
        changed.keys.retain(|key| asked.listed.includes(key));
        Some(changed)
    }

    /// Appends the next keys of the listing, and returns how far that gets. Requires: the budget is not spent.
    fn list(&self, listed: &Listed, budget: &mut KeyBudget, keys: &mut Vec<(Bytes, u64)>) -> Listed {
        let subject = &self.question.subject;
        let prefix: &[u8] = match (subject, listed) {
            (_, Listed::All) => return Listed::All,
            (Subject::Key(key), _) => {
                keys.extend(self.trie.get(key).map(|slot| (key.clone(), slot.hash)));
                return Listed::All;
            }
            (Subject::Prefix(prefix), _) => prefix,
            (Subject::AllDatabases, _) => b"",
        };

        let after = if let Listed::UpTo(last) = listed { Some(&last[..]) } else { None };
        let mut scan = self.trie.scan(prefix, after);
        let mut reached = listed.clone();
        while let Some((key, slot)) = scan.next_key() {
            if !subject.covers(key) {
                let precedes_databases = *subject == Subject::AllDatabases && key < &DATABASES_PREFIX[..];
                let resume_after = if precedes_databases { DATABASES_PREFIX.to_vec() } else { behind_reserved_names() };
                scan = self.trie.scan(prefix, Some(&resume_after));
                continue;
            }
            if budget.is_spent() {
                return reached;
            }

            budget.spend(key);
            let key = Bytes::copy_from_slice(key);
            reached = Listed::UpTo(key.clone());
            keys.push((key, slot.hash));
        }
        Listed::All
    }
}
