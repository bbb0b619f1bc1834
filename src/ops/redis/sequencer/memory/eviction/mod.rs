//! Decides when a sequencer evicts. An eviction is a delete in an ordinary batch, so it has the guard of the head.
//!
//! All databases of a peer have one limit. The sequencer that finds them too large picks a cache at random, in proportion to the
//! caches' sizes, so that a busy cache displaces an idle one.

mod cache;
mod policy;

pub use policy::{MaxmemoryPolicy, SerialEviction};

use crate::broken::mutant;
use crate::limits::REQUEST_DEADLINE_MS;
use crate::message::DatabaseId;
use crate::ops::Runtime;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::random::random_index;
use crate::ops::redis::execution::workspace::Workspace;
use crate::ops::redis::sequencer::SerialSettings;
use crate::ops::redis::sequencer::env::Env;
use crate::ops::redis::sequencer::notice::{Notice, Outbox, Report};
use crate::ops::redis::sequencer::queue::Queue;
use crate::serial::{Dataset, Effect};
use cache::{Cache, Hand, Quota};
use std::cell::RefCell;
use std::time::Duration;

/// The keys that one step looks at, in about a millisecond. A batch looks at one more for each byte of its effects.
const STEP_KEYS: usize = 16_384;
/// A request is refused if eviction has freed no memory for this long.
const WAIT_MAX: Duration = Duration::from_millis(REQUEST_DEADLINE_MS);
/// The interval at which a request runs again while another database evicts for it.
const RETRY_DELAY: Duration = Duration::from_millis(2);

/// The eviction state of one sequencer.
pub(in crate::ops::redis::sequencer) struct Evictor {
    /// `None` if the database has no cache. It may still wait for another.
    cache: Option<RefCell<Cache>>,
    hand: Hand,
    /// True if this database has been picked to evict in its next batch.
    is_due: bool,
    /// True from a failure until the next batch, so that other databases do not wait for this one.
    is_failing: bool,
    /// Set while the first request of the queue waits for memory.
    wait: Option<Wait>,
    evicted_keys: u64,
}

#[derive(Clone, Copy)]
struct Wait {
    /// The size of all databases at which the request fits.
    total_bytes: usize,
    /// Their lowest size during the wait, and the monotonic time at which they reached it.
    lowest_bytes: usize,
    since: Duration,
}

/// The part of a batch's results that concerns eviction.
#[derive(Default)]
pub(in crate::ops::redis::sequencer) struct EvictionResult {
    /// Set if the batch has ended before a request that fits once all databases have shrunk to this size.
    pub awaited_total: Option<usize>,
    /// The hand afterwards, if the batch has moved it.
    hand: Option<Hand>,
    evicted_keys: u64,
    /// The database that is to evict next.
    next: Option<DatabaseId>,
}

impl Evictor {
    pub fn new(settings: &SerialSettings, database: DatabaseId, now: Duration) -> Evictor {
        let cache = Cache::of(&settings.eviction, database, settings.peer_bytes(), millis(now)).map(RefCell::new);
        Evictor { cache, hand: Hand::default(), is_due: false, is_failing: false, wait: None, evicted_keys: 0 }
    }

    pub fn has_cache(&self) -> bool {
        self.cache.is_some()
    }

    /// Estimates the memory that eviction could free. It is zero only if there is known to be none.
    pub fn evictable_bytes(&self) -> usize {
        match &self.cache {
            Some(cache) if !self.hand.is_exhausted() && !self.is_failing => cache.borrow().memory_bytes.max(1),
            _ => 0,
        }
    }

    /// Notes that the journal could not be read or written.
    pub fn on_failure(&mut self) {
        self.is_failing = true;
        self.wait = None;
    }

    /// Notes that the request that has waited for memory has run.
    pub fn end_wait(&mut self) {
        self.wait = None;
    }

    pub fn awaited_total(&self) -> Option<usize> {
        self.wait.map(|wait| wait.total_bytes)
    }

    /// Every peer sees every write, so those need no announcement.
    pub fn on_writes(&self, effects: &[Effect], runtime: &impl Runtime) {
        if let Some(cache) = &self.cache {
            cache.borrow_mut().on_writes(effects, millis(runtime.monotonic()));
        }
    }

    pub fn on_announced_reads(&self, hashes: &[u8], now: Duration) {
        if let Some(cache) = &self.cache {
            cache.borrow_mut().recent.insert(hashes, millis(now));
        }
    }

    /// The monotonic time at which reads are to be announced.
    pub fn next_announcement(&self) -> Option<Duration> {
        self.cache.as_ref()?.borrow().recent.next_wake().map(Duration::from_millis)
    }

    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys
    }

    /// True if this database has been picked to evict in its next batch.
    pub fn is_due(&self) -> bool {
        self.is_due
    }

    /// Notes that this database has been picked to evict.
    pub fn on_picked(&mut self) {
        self.is_due = true;
    }

    /// True if a request that does not fit should wait for eviction instead of being refused.
    pub fn may_await_eviction(&self, env: &Env<'_, impl RedisBackend>) -> bool {
        mutant!(RefusedBeforeEviction, return false);
        // The batch itself shows whether this database has recovered.
        let has_victims = env.usage().can_evict() || (self.has_cache() && !self.hand.is_exhausted());
        has_victims && self.wait.is_none_or(|wait| env.runtime().monotonic() < wait.since + WAIT_MAX)
    }

    /// The size that the first request of the queue still waits for. Running it again before then would be wasted work.
    fn unreached_total(&self, env: &Env<'_, impl RedisBackend>, queue: &Queue) -> Option<usize> {
        let total_bytes = self.awaited_total()?;
        let is_waiting = queue.ready().first().is_some_and(|request| request.awaits_eviction) && self.may_await_eviction(env);
        (is_waiting && env.usage().memory_bytes() > total_bytes).then_some(total_bytes)
    }

    /// Notes the keys that a batch has used. If the batch is then discarded, its requests use them again.
    pub fn record_use(&self, workspace: &Workspace, runtime: &impl Runtime) {
        self.on_writes(workspace.effects(), runtime);
        if let Some((cache, hits)) = self.cache.as_ref().zip(workspace.hits.as_ref()) {
            cache.borrow_mut().on_reads(hits, workspace.time_ms());
        }
    }

    /// Begins a batch with the evictions for a request that waits. If they suffice, the request runs in the same batch, before
    /// another peer can fill the cache again.
    pub fn evict_for_waiting(
        &self,
        env: &Env<'_, impl RedisBackend>,
        queue: &Queue,
        workspace: &mut Workspace,
        result: &mut EvictionResult,
    ) {
        let Some(total_bytes) = self.unreached_total(env, queue) else { return };
        result.awaited_total = Some(total_bytes);
        self.evict(env, workspace, result);

        if env.usage().room_of(env.database()).elsewhere + workspace.dataset().memory_bytes() <= total_bytes {
            result.awaited_total = None;
        }
    }

    /// Adds the evictions that a batch needs.
    pub fn evict(&self, env: &Env<'_, impl RedisBackend>, workspace: &mut Workspace, result: &mut EvictionResult) {
        if env.databases.settings.eviction.scopes.is_empty() {
            return;
        }

        let usage = env.usage();
        let database = env.database();
        let total_max = usage.eviction_target(database).min(result.awaited_total.unwrap_or(usize::MAX));
        let memory_bytes = total_max.checked_sub(usage.room_of(database).elsewhere);
        let is_too_large = |workspace: &Workspace| Some(workspace.dataset().memory_bytes()) > memory_bytes;
        let hand = result.hand.get_or_insert(self.hand);
        if !is_too_large(workspace) {
            return hand.rest();
        }

        let picked = if self.is_due { Some(database) } else { pick_cache(env) };
        let picked = picked.or((self.has_cache() && !hand.is_exhausted()).then_some(database));
        let is_picked = picked == Some(database);
        result.next = picked.filter(|_| !is_picked);

        // An exhausted cache is not picked, but it must keep up with its new keys.
        if let Some(cache) = &self.cache
            && (is_picked || hand.is_exhausted())
        {
            let quota = Quota {
                memory_bytes,
                visited_keys: workspace.effect_bytes() + if is_picked { STEP_KEYS } else { 0 },
                effect_bytes: env.journal.settings.fragment_bytes / 4 * 3 + 2 * workspace.effect_bytes(),
            };
            result.evicted_keys += cache.borrow().evict(hand, workspace, quota);

            if is_picked && is_too_large(workspace) {
                result.next = pick_cache(env).or((result.evicted_keys > 0).then_some(database));
            }
        }
    }

    /// Adopts the result of a batch. `has_advanced` is true if the batch has ended any request of the queue. Returns the database
    /// that is to evict next.
    pub fn finish(
        &mut self,
        env: &Env<'_, impl RedisBackend>,
        queue: &mut Queue,
        result: EvictionResult,
        has_advanced: bool,
    ) -> Option<DatabaseId> {
        if let Some(hand) = result.hand {
            self.hand = hand;
            self.is_due = false;
            self.is_failing = false;
        }
        self.evicted_keys += result.evicted_keys;

        let earlier = self.wait.take();
        if let Some(total_bytes) = result.awaited_total
            && let Some(request) = queue.first_mut()
        {
            request.awaits_eviction = true;
            let used = env.usage().memory_bytes();
            self.wait = Some(match earlier {
                Some(wait) if !has_advanced && used >= wait.lowest_bytes => Wait { total_bytes, ..wait },
                _ => Wait { total_bytes, lowest_bytes: used, since: env.runtime().monotonic() },
            });
        }
        result.next
    }

    /// The time to give another database for its eviction, if the first request waits for that.
    pub fn retry_delay(&self, env: &Env<'_, impl RedisBackend>, queue: &Queue) -> Option<Duration> {
        if self.unreached_total(env, queue).is_some() && !self.is_due { Some(RETRY_DELAY) } else { None }
    }

    /// Returns a database that is to evict although no batch has asked for it, as after a load or when the limit has fallen.
    pub fn review(&mut self, env: &Env<'_, impl RedisBackend>, queue: &Queue, dataset: &Dataset) -> Option<DatabaseId> {
        if queue.ready().is_empty() {
            self.wait = None;
        }
        let cache = self.cache.as_ref()?;
        cache.borrow_mut().estimate_size(dataset);

        let used = env.usage().memory_bytes();
        let target = env.usage().eviction_target(env.database()).min(self.awaited_total().unwrap_or(usize::MAX));
        if used <= target {
            self.hand.rest();
            self.is_failing = false;
            None
        } else if self.is_failing {
            Some(env.database())
        } else if self.hand.is_exhausted() {
            cache.borrow().probe(&mut self.hand, dataset, STEP_KEYS, dataset.time_ms).then_some(env.database())
        // The writer keeps its copy just below the target, and this one may be a little larger.
        } else if used > target + target / 64 {
            pick_cache(env)
        } else {
            None
        }
    }

    /// Tells the other peers which keys have been read here.
    pub fn announce_reads<'a>(&mut self, env: &Env<'a, impl RedisBackend>, outbox: &mut Outbox<'a>, now: Duration) {
        let Some(cache) = self.cache.as_mut().map(RefCell::get_mut) else { return };
        let Some(hashes) = cache.recent.advance(millis(now), || cache.keys) else { return };

        mutant!(SerialReadsUnannounced, return);
        outbox.send(env.backend(), &Notice::of_report(env.database(), Report::Read(hashes)));
    }
}

fn pick_cache(env: &Env<'_, impl RedisBackend>) -> Option<DatabaseId> {
    let sizes = env.usage().databases().map(|usage| usage.evictable_bytes);
    let mut offset = random_index(env.runtime(), sizes.iter().sum());
    DatabaseId::all().find(|database| {
        let is_inside = offset < sizes[database.index()];
        offset = offset.saturating_sub(sizes[database.index()]);
        is_inside
    })
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}
