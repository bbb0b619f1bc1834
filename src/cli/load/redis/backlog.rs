//! The changes that a feed has received, and that have yet to be copied.

use super::connection::Command;
use super::selection::Selection;
use super::{Exit, KeyName};
use bytes::Bytes;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Instant;

/// The memory of a key or an argument, besides its data.
const OVERHEAD_BYTES: usize = 128;

/// The state that a feed's reader shares with the copy.
pub(super) struct Backlog {
    pub selection: Selection,
    /// How far the feed has been read: a replication offset, or the number of replies to PING.
    pub position: u64,
    /// Every change before this time has arrived.
    pub caught_up_at: Instant,
    /// True once changes may have been lost. The feed has then ended.
    pub has_gap: bool,
    /// A change that stops the load.
    pub refusal: Option<Exit>,
    pub writes: Writes,
    keys: HashMap<KeyName, Change>,
    /// The commands whose keys only the server can name, each with its database.
    unresolved: Vec<(u64, Command)>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Change {
    /// The key was last known to be unchanged at this time.
    pub since: Instant,
    /// True if the change would explain that the key is gone.
    pub may_remove: bool,
}

/// Who has changed a key.
#[derive(Clone, Copy)]
pub(super) enum Author {
    Client,
    /// An expiry or an eviction.
    Server,
    /// In the replication stream, the server's own deletions look like those of clients.
    Either,
}

/// Counts of changes.
#[derive(Clone, Copy, Default)]
pub(super) struct Writes {
    pub by_clients: u64,
    pub by_either: u64,
    /// This count and the next are of keys outside the selection.
    pub by_clients_elsewhere: u64,
    pub by_either_elsewhere: u64,
}

impl Backlog {
    pub fn new(selection: Selection, bytes_max: usize) -> Backlog {
        Backlog {
            selection,
            position: 0,
            caught_up_at: Instant::now(),
            has_gap: false,
            refusal: None,
            writes: Writes::default(),
            keys: HashMap::new(),
            unresolved: Vec::new(),
            bytes: 0,
            bytes_max,
        }
    }

    pub fn add(&mut self, key: KeyName, author: Author, may_remove: bool) {
        let is_selected = self.selection.covers(&key);
        match (author, is_selected) {
            (Author::Client, true) => self.writes.by_clients += 1,
            (Author::Client, false) => self.writes.by_clients_elsewhere += 1,
            (Author::Either, true) => self.writes.by_either += 1,
            (Author::Either, false) => self.writes.by_either_elsewhere += 1,
            (Author::Server, _) => {}
        }
        if is_selected {
            self.insert(key, Change { since: self.caught_up_at, may_remove });
        }
    }

    pub fn add_unresolved(&mut self, database: u64, args: &[Bytes]) {
        if self.selection.covers_database(database) {
            self.unresolved.push((database, args.to_vec()));
            self.grow(args.iter().map(memory_of).sum());
        }
    }

    pub fn take_unresolved(&mut self) -> Vec<(u64, Command)> {
        self.bytes -= self.unresolved.iter().flat_map(|(_, args)| args).map(memory_of).sum::<usize>();
        std::mem::take(&mut self.unresolved)
    }

    /// Removes and returns all keys but those that must wait.
    pub fn take(&mut self, must_wait: impl Fn(&KeyName) -> bool) -> HashMap<KeyName, Change> {
        let mut taken = std::mem::take(&mut self.keys);
        self.keys.extend(taken.extract_if(|key, _| must_wait(key)));
        self.bytes -= taken.keys().map(|key| memory_of(&key.name)).sum::<usize>();
        taken
    }

    /// Every change before this time has been taken.
    pub fn level_at(&self) -> Instant {
        self.keys.values().map(|change| change.since).min().unwrap_or(self.caught_up_at)
    }

    pub fn has_removal_of(&self, key: &KeyName) -> bool {
        self.keys.get(key).is_some_and(|change| change.may_remove)
    }

    pub fn is_half_full(&self) -> bool {
        self.bytes > self.bytes_max / 2
    }

    fn insert(&mut self, key: KeyName, change: Change) {
        let bytes = memory_of(&key.name);
        match self.keys.entry(key) {
            Entry::Occupied(earlier) => earlier.into_mut().may_remove |= change.may_remove,
            Entry::Vacant(place) => {
                place.insert(change);
                self.grow(bytes);
            }
        }
    }

    fn grow(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.has_gap |= self.bytes > self.bytes_max;
    }
}

fn memory_of(word: &Bytes) -> usize {
    OVERHEAD_BYTES + word.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn add(backlog: &mut Backlog, names: &'static str) {
        for name in names.split(' ') {
            backlog.add(KeyName { database: 0, name: name.into() }, Author::Client, false);
        }
    }

    #[test]
    fn only_distinct_keys_overflow_into_a_gap() {
        let mut backlog = Backlog::new(Selection::default(), 3 * OVERHEAD_BYTES);
        add(&mut backlog, "a b a b");
        assert_eq!(backlog.take(|_| false).len(), 2);
        add(&mut backlog, "c d");
        assert!(backlog.is_half_full() && !backlog.has_gap);

        add(&mut backlog, "e");
        assert!(backlog.has_gap);
    }

    #[test]
    fn a_key_that_waits_counts_as_lag_from_its_first_change() {
        let mut backlog = Backlog::new(Selection::default(), usize::MAX);
        let start = backlog.caught_up_at;
        add(&mut backlog, "large");
        backlog.caught_up_at += Duration::from_secs(9);
        add(&mut backlog, "large small");

        backlog.take(|key| key.name == "large");
        assert_eq!(backlog.level_at(), start);
        backlog.take(|_| false);
        assert_eq!(backlog.level_at(), backlog.caught_up_at);
    }
}
