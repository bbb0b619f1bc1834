//! SCAN cursors: 64-bit handles for the last key visited.

use crate::limits;
use bytes::Bytes;
use lru::LruCache;
use std::num::NonZeroUsize;

pub(super) type Cursor = u64;

/// Cursors stay below 2^53, so that languages without integers keep them exact.
const CURSOR_MAX: Cursor = (1 << 53) - 1;

/// An LRU table of scan positions. Each scan keeps its last two cursors, so that a page can be retried.
pub(crate) struct Cursors {
    /// The last cursor issued. It starts at random, so cursors of other peers and earlier runs are almost surely unknown here.
    last: Cursor,
    positions: LruCache<Cursor, ScanPosition>,
}

struct ScanPosition {
    after: Bytes,
    previous: Option<Cursor>,
}

impl Cursors {
    /// Creates an empty table. `random` makes its cursors distinct from those of other peers.
    pub(super) fn new(random: u64) -> Cursors {
        let capacity = NonZeroUsize::new(limits::RESP_CURSORS_MAX).unwrap_or(NonZeroUsize::MIN);
        Cursors { last: random, positions: LruCache::new(capacity) }
    }

    /// The key to resume after. `None` if this peer never issued the cursor or has evicted it.
    pub(super) fn resume_key(&mut self, cursor: Cursor) -> Option<Bytes> {
        self.positions.get(&cursor).map(|position| position.after.clone())
    }

    /// Issues the successor of cursor `from` (0 for a new scan), which resumes after the key `after`.
    pub(super) fn advance(&mut self, from: Cursor, after: Bytes) -> Cursor {
        let previous = self.positions.get_mut(&from).map(|position| (from, position.previous.take()));
        if let Some((_, Some(oldest))) = previous {
            self.positions.pop(&oldest);
        }

        // Cursor 0 is reserved for starting a scan.
        let cursor = self.last % CURSOR_MAX + 1;
        self.last = cursor;

        // Copy the key, so that it does not keep a large page buffer alive.
        let after = Bytes::copy_from_slice(&after);
        self.positions.put(cursor, ScanPosition { after, previous: previous.map(|(from, _)| from) });
        cursor
    }

    /// Marks the scan at `cursor` as complete: its cursors are evicted before those of any scan in progress.
    pub(super) fn finish(&mut self, cursor: Cursor) {
        if let Some(previous) = self.positions.peek(&cursor).and_then(|position| position.previous) {
            self.positions.pop(&previous);
        }
        self.positions.demote(&cursor);
    }

    pub(crate) fn len(&self) -> usize {
        self.positions.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_keeps_its_last_two_cursors_and_no_more() {
        let mut cursors = Cursors::new(7);
        let mut last = 0;
        let all: Vec<Cursor> = (0..100)
            .map(|number: u32| {
                last = cursors.advance(last, number.to_string().into());
                last
            })
            .collect();
        assert_eq!(cursors.len(), 2);
        assert_eq!(cursors.resume_key(all[99]), Some("99".into()));
        assert_eq!(cursors.resume_key(all[98]), Some("98".into()));
        assert_eq!(cursors.resume_key(all[97]), None);
        // Retrying a page leaves the newer cursor valid.
        let retried = cursors.advance(all[98], "99".into());
        assert_eq!((cursors.resume_key(retried), cursors.resume_key(all[99])), (Some("99".into()), Some("99".into())));
    }

    #[test]
    fn least_recently_used_cursors_are_evicted() {
        let mut cursors = Cursors::new(0);
        let first = cursors.advance(0, "first".into());
        let second = cursors.advance(0, "second".into());
        for _ in 0..limits::RESP_CURSORS_MAX - 2 {
            cursors.advance(0, "other".into());
        }
        assert!(cursors.resume_key(first).is_some());
        cursors.advance(0, "one more".into());
        assert_eq!((cursors.resume_key(first).is_some(), cursors.resume_key(second)), (true, None));
    }

    #[test]
    fn completed_scans_do_not_evict_one_in_progress() {
        let mut cursors = Cursors::new(0);
        let slow = cursors.advance(0, "slow".into());
        for _ in 0..2 * limits::RESP_CURSORS_MAX {
            let first = cursors.advance(0, "a".into());
            let second = cursors.advance(first, "b".into());
            cursors.finish(second);
            assert!(cursors.positions.contains(&second), "the last page can be requested again");
        }
        assert_eq!(cursors.resume_key(slow), Some("slow".into()));
    }

    #[test]
    fn cursors_do_not_repeat_after_32_bits() {
        let mut cursors = Cursors::new(0);
        let first = cursors.advance(0, "first".into());
        cursors.last += u64::from(u32::MAX);
        assert_ne!(cursors.advance(0, "later".into()), first);
    }

    #[test]
    fn cursors_are_never_0_fit_53_bits_and_are_not_those_of_another_peer() {
        for random in [0, u64::MAX, CURSOR_MAX - 1, CURSOR_MAX] {
            let cursor = Cursors::new(random).advance(0, "key".into());
            assert!(cursor != 0 && cursor < 1 << 53, "{cursor}");
        }
        let foreign = Cursors::new(1).advance(0, "key".into());
        let mut own = Cursors::new(2);
        own.advance(0, "key".into());
        assert_eq!(own.resume_key(foreign), None);
    }
}
