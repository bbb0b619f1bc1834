//! Invalidations that wait for a client, within the peer's memory for tracking.

use super::{Invalidation, Trackers};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The approximate memory of a name, besides its bytes. It is the same in a table, so a name needs no more once it has left that.
pub(super) const NAME_OVERHEAD_BYTES: usize = 96;

/// Invalidations in their order. If their names take too much memory, [`Invalidation::All`] replaces them.
#[derive(Default)]
pub(super) struct Backlog {
    all: Arc<Trackers>,
    items: Vec<Invalidation>,
    bytes: usize,
    has_overflowed: bool,
}

impl Backlog {
    pub fn new(all: Arc<Trackers>) -> Backlog {
        Backlog { all, items: Vec::new(), bytes: 0, has_overflowed: false }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub fn push(&mut self, invalidation: Invalidation) {
        let Invalidation::Keys(names) = &invalidation else {
            if !self.items.contains(&invalidation) {
                self.items.push(invalidation);
            }
            return;
        };
        if self.has_overflowed {
            return;
        }

        self.set_bytes(self.bytes + names.iter().map(|name| NAME_OVERHEAD_BYTES + name.len()).sum::<usize>());
        if self.all.allows_backlog(self.bytes) {
            return self.items.push(invalidation);
        }

        self.has_overflowed = true;
        self.items.retain(|earlier| !matches!(earlier, Invalidation::Keys(_)));
        self.items.shrink_to_fit();
        self.set_bytes(0);
        self.push(Invalidation::All);
    }

    pub fn take(&mut self) -> Vec<Invalidation> {
        self.has_overflowed = false;
        self.set_bytes(0);
        std::mem::take(&mut self.items)
    }

    fn set_bytes(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.all.backlog_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

#[cfg(test)]
mod tests {
    use super::super::MEMORY_DIVISOR;
    use super::*;

    /// Has 100 kB for its tables, and as much for its backlogs.
    fn peer(trackers: usize) -> Arc<Trackers> {
        let all = Trackers::new(100_000 * MEMORY_DIVISOR);
        all.count.store(trackers, Relaxed);
        Arc::new(all)
    }

    /// Each name counts as 100 bytes.
    fn backlog_of(all: &Arc<Trackers>, names: usize) -> Backlog {
        let mut backlog = Backlog::new(all.clone());
        for _ in 0..names {
            backlog.push(Invalidation::Keys(vec!["name".into()]));
        }
        backlog
    }

    #[test]
    fn a_backlog_exceeds_its_share_only_with_memory_that_is_free() {
        let all = peer(10);
        let mut first = backlog_of(&all, 2_000);
        assert_eq!(backlog_of(&all, 100).take().len(), 100);
        assert_eq!(backlog_of(&all, 500).take(), [Invalidation::All]);
        assert_eq!(first.take().len(), 2_000);

        all.table_bytes.store(100_000, Relaxed);
        assert_eq!(backlog_of(&all, 1_000).take().len(), 1_000);
        assert_eq!(backlog_of(&all, 1_001).take(), [Invalidation::All]);
    }

    #[test]
    fn a_backlog_returns_its_memory_when_it_overflows_or_ends() {
        let all = peer(1);
        let _overflowed = backlog_of(&all, 3_000);
        drop(backlog_of(&all, 10));
        assert_eq!(all.backlog_bytes.load(Relaxed), 0);
    }
}
