//! SCAN cursors: 64-bit handles for the last key visited.

use crate::limits;
use bytes::Bytes;
use lru::LruCache;
use std::collections::BTreeMap;

pub(super) type Cursor = u64;

/// Cursors stay below 2^53, so that languages without integers keep them exact.
const CURSOR_MAX: Cursor = (1 << 53) - 1;

/// An LRU table of scan positions for each token. Each scan keeps its last two cursors, so that a page can be retried.
pub(crate) struct Cursors {
    /// The last cursor issued. It starts at random, so cursors of other peers and earlier runs are almost surely unknown here.
    last: Cursor,
    /// By the token's name. None is empty.
    tables: BTreeMap<String, LruCache<Cursor, ScanPosition>>,
}

struct ScanPosition {
    after: Bytes,
    previous: Option<Cursor>,
}

impl Cursors {
    /// Creates an empty table. `random` makes its cursors distinct from those of other peers.
    pub(super) fn new(random: u64) -> Cursors {
        Cursors { last: random, tables: BTreeMap::new() }
    }

    /// The key to resume after. `None` if this peer never issued the cursor to this user, or has evicted it.
    pub(crate) fn resume_key(&mut self, user: &str, cursor: Cursor) -> Option<Bytes> {
        self.tables.get_mut(user)?.get(&cursor).map(|position| position.after.clone())
    }

    /// Like [`Cursors::resume_key`], for a scan that continues at another peer, and so is complete here.
    pub(crate) fn hand_over(&mut self, user: &str, cursor: Cursor) -> Option<Bytes> {
        let after = self.resume_key(user, cursor);
        self.finish(user, cursor);
        after
    }

    /// Issues the successor of cursor `from` (0 for a new scan), which resumes after the key `after`.
    pub(crate) fn advance(&mut self, user: &str, from: Cursor, after: Bytes) -> Cursor {
        let positions = self.tables.entry(user.to_string()).or_insert_with(LruCache::unbounded);
        let previous = positions.get_mut(&from).map(|position| (from, position.previous.take()));
        if let Some((_, Some(oldest))) = previous {
            positions.pop(&oldest);
        }

        // Cursor 0 is reserved for starting a scan.
        let cursor = self.last % CURSOR_MAX + 1;
        self.last = cursor;

        // Copy the key, so that it does not keep a large page buffer alive.
        let after = Bytes::copy_from_slice(&after);
        positions.put(cursor, ScanPosition { after, previous: previous.map(|(from, _)| from) });

        if self.len() > limits::RESP_CURSORS_MAX {
            self.evict();
        }
        cursor
    }

    /// The user with the most cursors loses one, so that no tenant can end the scans of another.
    fn evict(&mut self) {
        if let Some(largest) = self.tables.values_mut().max_by_key(|positions| positions.len()) {
            largest.pop_lru();
        }
        self.tables.retain(|_, positions| !positions.is_empty());
    }

    /// Marks the scan at `cursor` as complete: its cursors are evicted before those of the user's scans in progress.
    pub(crate) fn finish(&mut self, user: &str, cursor: Cursor) {
        let Some(positions) = self.tables.get_mut(user) else { return };
        if let Some(previous) = positions.peek(&cursor).and_then(|position| position.previous) {
            positions.pop(&previous);
        }
        positions.demote(&cursor);
    }

    pub(crate) fn len(&self) -> usize {
        self.tables.values().map(LruCache::len).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: &str = "app";

    #[test]
    fn a_scan_keeps_its_last_two_cursors_and_no_more() {
        let mut cursors = Cursors::new(7);
        let mut last = 0;
        let all: Vec<Cursor> = (0..100)
            .map(|number: u32| {
                last = cursors.advance(USER, last, number.to_string().into());
                last
            })
            .collect();
        assert_eq!(cursors.len(), 2);
        assert_eq!(cursors.resume_key(USER, all[99]), Some("99".into()));
        assert_eq!(cursors.resume_key(USER, all[98]), Some("98".into()));
        assert_eq!(cursors.resume_key(USER, all[97]), None);
        // Retrying a page leaves the newer cursor valid.
        let retried = cursors.advance(USER, all[98], "99".into());
        assert_eq!((cursors.resume_key(USER, retried), cursors.resume_key(USER, all[99])), (Some("99".into()), Some("99".into())));
    }

    #[test]
    fn least_recently_used_cursors_are_evicted() {
        let mut cursors = Cursors::new(0);
        let first = cursors.advance(USER, 0, "first".into());
        let second = cursors.advance(USER, 0, "second".into());
        for _ in 0..limits::RESP_CURSORS_MAX - 2 {
            cursors.advance(USER, 0, "other".into());
        }
        assert!(cursors.resume_key(USER, first).is_some());
        cursors.advance(USER, 0, "one more".into());
        assert_eq!((cursors.resume_key(USER, first).is_some(), cursors.resume_key(USER, second)), (true, None));
    }

    #[test]
    fn completed_scans_do_not_evict_one_in_progress() {
        let mut cursors = Cursors::new(0);
        let slow = cursors.advance(USER, 0, "slow".into());
        for _ in 0..2 * limits::RESP_CURSORS_MAX {
            let first = cursors.advance(USER, 0, "a".into());
            let second = cursors.advance(USER, first, "b".into());
            cursors.finish(USER, second);
            assert!(cursors.tables[USER].contains(&second), "the last page can be requested again");
        }
        assert_eq!(cursors.resume_key(USER, slow), Some("slow".into()));
    }

    #[test]
    fn cursors_do_not_repeat_after_32_bits() {
        let mut cursors = Cursors::new(0);
        let first = cursors.advance(USER, 0, "first".into());
        cursors.last += u64::from(u32::MAX);
        assert_ne!(cursors.advance(USER, 0, "later".into()), first);
    }

    #[test]
    fn cursors_are_never_0_fit_53_bits_and_are_not_those_of_another_peer() {
        for random in [0, u64::MAX, CURSOR_MAX - 1, CURSOR_MAX] {
            let cursor = Cursors::new(random).advance(USER, 0, "key".into());
            assert!(cursor != 0 && cursor < 1 << 53, "{cursor}");
        }
        let foreign = Cursors::new(1).advance(USER, 0, "key".into());
        let mut own = Cursors::new(2);
        own.advance(USER, 0, "key".into());
        assert_eq!(own.resume_key(USER, foreign), None);
    }

    #[test]
    fn one_user_can_neither_use_nor_evict_the_cursor_of_another() {
        let mut cursors = Cursors::new(0);
        let cursor = cursors.advance(USER, 0, "k".into());
        assert_eq!(cursors.resume_key("other", cursor), None);

        for _ in 0..2 * limits::RESP_CURSORS_MAX {
            cursors.advance("other", 0, "x".into());
        }
        assert_eq!(cursors.resume_key(USER, cursor), Some("k".into()));
        assert_eq!(cursors.len(), limits::RESP_CURSORS_MAX);
    }
}
