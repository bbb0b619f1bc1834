//! A set of keys in bounded memory.

use std::collections::HashSet;
use twox_hash::XxHash3_64;

/// With this many keys the tables take 72 MiB, and soon afterwards they would double.
pub(super) const KEYS_MAX: usize = 7_000_000;
/// Small tables grow one at a time, so the old and the new size are never both allocated in full.
const TABLES: usize = 64;

/// Holds 64-bit hashes. Among `KEYS_MAX` keys, the chance that any two are confused is about one in a million.
pub(super) struct KeySet {
    tables: Vec<HashSet<u64>>,
    room: usize,
    /// True once a key was left out for lack of room.
    pub(super) has_overflowed: bool,
}

impl KeySet {
    pub(super) fn new(capacity: usize) -> KeySet {
        KeySet { tables: vec![HashSet::new(); TABLES], room: capacity, has_overflowed: false }
    }

    /// Adds the key if there is room. False if it was already present.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        let hash = XxHash3_64::oneshot(key);
        let is_full = self.room == 0;
        let is_new = if is_full { !self.table(hash).contains(&hash) } else { self.table(hash).insert(hash) };
        self.room -= usize::from(is_new && !is_full);
        self.has_overflowed |= is_new && is_full;
        is_new
    }

    /// True if the key was present.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let hash = XxHash3_64::oneshot(key);
        let was_present = self.table(hash).remove(&hash);
        self.room += usize::from(was_present);
        was_present
    }

    fn table(&mut self, hash: u64) -> &mut HashSet<u64> {
        &mut self.tables[hash as usize % TABLES]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_still_recognizes_its_keys() {
        let mut set = KeySet::new(2);
        assert_eq!([b"a", b"b", b"a"].map(|key| set.insert(key)), [true, true, false]);
        assert!(!set.has_overflowed);
        assert_eq!([b"c", b"c", b"b"].map(|key| set.insert(key)), [true, true, false]);
        assert!(set.has_overflowed);
        assert_eq!([b"c", b"a", b"a"].map(|key| set.remove(key)), [false, true, false]);
    }
}
