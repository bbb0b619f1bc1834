//! Chooses the keys to evict from one database, with a variant of the CLOCK algorithm that stores nothing for each key.
//!
//! A hand passes over the keys in the order of their hashes, and spares those that have recently been read or written.

use super::policy::{Scope, SerialEviction};
use crate::base::btree::Size;
use crate::base::recency::RecentReads;
use crate::broken::mutant;
use crate::message::DatabaseId;
use crate::ops::redis::execution::workspace::Workspace;
use crate::serial::{Dataset, Effect, ItemHeader};
use crate::vclock::{POSITION_BITS, PageRequest, member_position};
use bytes::Bytes;

/// The positions that the hand passes in one lap.
const LAP: u64 = 1 << POSITION_BITS;
/// The hand spares at most this many candidates in a row, which bounds its work if all are in use.
const SPARED_MAX: u32 = 32;
/// The size of the cache is estimated from this many runs of keys, each of this many keys.
const SAMPLE_WIDTH: usize = 32;
/// A cache of large values has few keys, and a longer record would include them all.
const GENERATION_KEYS_MIN: usize = 16;

pub(super) struct Cache {
    scope: Scope,
    pub recent: RecentReads,
    /// The estimated number of keys that may be evicted.
    pub keys: usize,
    /// The estimated memory of those keys.
    pub memory_bytes: usize,
    /// The size of the dataset from which they were estimated.
    sampled_size: Size,
}

/// A batch moves a copy of the hand, which replaces the sequencer's once the batch has committed.
#[derive(Clone, Copy, Default)]
pub(super) struct Hand {
    /// The position of the next key to look at.
    position: u64,
    /// The positions that it has passed since enough memory was last free.
    travelled: u64,
    /// The candidates that it has spared since its last victim.
    spared: u32,
}

/// The bounds of the eviction in one batch.
pub(super) struct Quota {
    /// The size to which the dataset is to shrink. `None` if even an empty one would be too large.
    pub memory_bytes: Option<usize>,
    pub visited_keys: usize,
    pub effect_bytes: usize,
}

impl Hand {
    /// True after a first lap, and a second that has spared nothing. Only keys that have changed since can be evicted.
    pub fn is_exhausted(self) -> bool {
        self.travelled >= 2 * LAP
    }

    /// Notes that enough memory is free.
    pub fn rest(&mut self) {
        self.travelled = 0;
    }

    fn move_to(&mut self, position: u64) {
        // Keys may have the same position.
        self.travelled = self.travelled.saturating_add(position.saturating_sub(self.position));
        self.position = position;
    }

    /// Moves to the next key that `is_wanted` accepts, and counts the keys on the way off `visits`. Stops at the end of a lap.
    fn seek(
        &mut self,
        dataset: &Dataset,
        visits: &mut usize,
        mut is_wanted: impl FnMut(&Bytes, ItemHeader) -> bool,
    ) -> Option<Bytes> {
        for (name, header) in dataset.page(PageRequest { from: self.position, members: u32::MAX }).0 {
            if *visits == 0 || is_wanted(&name, header) {
                self.move_to(member_position(&name));
                return (*visits > 0).then(|| Bytes::copy_from_slice(&name));
            }
            *visits -= 1;
        }

        self.move_to(LAP);
        self.position = 0;
        *visits = visits.saturating_sub(1);
        None
    }
}

impl Cache {
    /// `None` if the database has no cache. `memory_bytes` is that of the peer, and `now_ms` is monotonic.
    pub fn of(eviction: &SerialEviction, database: DatabaseId, memory_bytes: usize, now_ms: u64) -> Option<Cache> {
        let scope = eviction.scope_of(database)?;
        let recent = RecentReads::new(memory_bytes, now_ms).with_generation_keys_min(GENERATION_KEYS_MIN);
        Some(Cache { scope, recent, keys: 0, memory_bytes: 0, sampled_size: Size::default() })
    }

    pub fn on_writes(&mut self, effects: &[Effect], now_ms: u64) {
        for effect in effects {
            if let Effect::Key(_, change) = effect
                && let Some(name) = effect.keys().last()
                && self.scope.is_cache_write(name, change)
            {
                self.recent.on_write(name, now_ms);
            }
        }
    }

    pub fn on_reads(&mut self, hits: &[(Bytes, ItemHeader)], time_ms: u64) {
        for (name, header) in hits {
            self.recent.on_read(name, |name| self.scope.allows(name, *header, time_ms));
        }
    }

    /// Samples all over the keys, since the hand leaves few candidates behind it.
    pub fn estimate_size(&mut self, dataset: &Dataset) {
        if std::mem::replace(&mut self.sampled_size, dataset.size()) == dataset.size() {
            return;
        }
        let len = dataset.keys().len();
        let starts = (0..len).step_by(len.div_ceil(SAMPLE_WIDTH).max(SAMPLE_WIDTH));

        let mut sampled = 0;
        let mut allowed = 0;
        let mut allowed_bytes = 0;
        for (name, item) in starts.flat_map(|start| dataset.keys().range(start..len).take(SAMPLE_WIDTH)) {
            sampled += 1;
            if self.scope.allows(&name, item.header(), dataset.time_ms) {
                allowed += 1;
                allowed_bytes += item.memory_bytes(&name);
            }
        }
        self.keys = len * allowed / usize::max(sampled, 1);
        self.memory_bytes = (allowed_bytes / usize::max(allowed, 1) * self.keys).min(dataset.memory_bytes());
    }

    /// Moves the hand to the next key that may be evicted. Returns false if there is none among `visits` keys.
    pub fn probe(&self, hand: &mut Hand, dataset: &Dataset, mut visits: usize, time_ms: u64) -> bool {
        hand.seek(dataset, &mut visits, |name, header| self.may_evict(dataset, name, header, time_ms)).is_some()
    }

    /// Evicts keys until a bound of the quota is reached, and returns their number.
    pub fn evict(&self, hand: &mut Hand, workspace: &mut Workspace, quota: Quota) -> u64 {
        let time_ms = workspace.time_ms();
        let effect_bytes_max = workspace.effect_bytes() + quota.effect_bytes;
        let mut visits = quota.visited_keys.min(3 * (workspace.dataset().keys().len() + 1));
        let was_exhausted = hand.is_exhausted();
        let mut evicted = 0;

        while Some(workspace.dataset().memory_bytes()) > quota.memory_bytes {
            if workspace.effect_bytes() >= effect_bytes_max {
                // A cache that had no victims has plenty again.
                if was_exhausted {
                    hand.travelled = LAP;
                }
                return evicted;
            }
            if visits == 0 {
                return evicted;
            }

            let dataset = workspace.dataset();
            let is_first_lap = hand.travelled < LAP;
            let mut spared = hand.spared;
            let victim = hand.seek(dataset, &mut visits, |name, mut header| {
                mutant!(VictimTestedBeforeBatch, header = workspace.committed().get(name).map_or(header, |item| item.header()));
                if !self.may_evict(dataset, name, header, time_ms) {
                    return false;
                }
                let is_spared = is_first_lap && spared < SPARED_MAX && self.recent.contains(name);
                spared = if is_spared { spared + 1 } else { 0 };
                !is_spared
            });
            hand.spared = spared;

            if let Some(name) = victim {
                workspace.evict(name);
                evicted += 1;
            }
        }

        hand.rest();
        evicted
    }

    fn may_evict(&self, dataset: &Dataset, name: &[u8], header: ItemHeader, time_ms: u64) -> bool {
        mutant!(HeldKeyEvicted, return self.scope.allows(name, header, time_ms));
        // A delete would drop the hold, and so its job.
        self.scope.allows(name, header, time_ms) && dataset.holds_of(name).is_empty()
    }
}
