//! The parts of a sequencer that a batch reads.

use super::DatabaseUsage;
use super::copy::LocalCopy;
use super::env::Env;
use super::holds::Holds;
use super::memory::eviction::Evictor;
use super::observers::Observers;
use super::waiters::Waiters;
use crate::ops::redis::backend::RedisBackend;

/// All borrows are shared, since a batch may be discarded. The sequencer applies its results once they hold.
pub(super) struct View<'s, 'a, B> {
    pub env: &'s Env<'a, B>,
    pub copy: &'s LocalCopy,
    pub waiters: &'s Waiters,
    pub observers: &'s Observers,
    pub holds: &'s Holds,
    pub evictor: &'s Evictor,
}

impl<B> Clone for View<'_, '_, B> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<B> Copy for View<'_, '_, B> {}

impl<B: RedisBackend> View<'_, '_, B> {
    /// Publishes the database's size and counters to the other databases and threads.
    pub fn report_usage(self) {
        let View { env, copy, waiters, observers, evictor, .. } = self;
        let dataset = copy.dataset();
        let usage = DatabaseUsage {
            keys: dataset.keys().len(),
            expiring_keys: dataset.expiring_keys(),
            memory_bytes: dataset.memory_bytes(),
            temporary_bytes: dataset.held_bytes() + copy.replay().unfinished_bytes() + observers.tracked().memory_bytes(),
            evictable_bytes: if copy.position() == 0 { 0 } else { evictor.evictable_bytes() },
            awaited_total: evictor.awaited_total(),
            evicted_keys: evictor.evicted_keys(),
            expired_keys: copy.expired_keys(),
            blocked_clients: waiters.len(),
            held_pops: dataset.holds().len(),
            returned_pops: copy.returned_pops(),
            position: copy.position(),
        };
        env.usage().report(env.database(), usage);
        env.usage().offer_copy(env.database(), dataset);
    }
}
