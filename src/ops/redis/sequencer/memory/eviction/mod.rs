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
use crate::ops::redis::sequencer::notice::{Notice, PROTOCOL_REPORTS, Report};
use crate::ops::redis::sequencer::task::Sequencer;
use crate::serial::Effect;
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
    pub evicted_keys: u64,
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
}

impl<B: RedisBackend> Sequencer<'_, B> {
    /// True if a request that does not fit should wait for eviction instead of being refused.
    pub(in crate::ops::redis::sequencer) fn may_await_eviction(&self) -> bool {
        mutant!(RefusedBeforeEviction, return false);
        // The batch itself shows whether this database has recovered.
        let has_victims = self.databases.usage.can_evict() || (self.evictor.has_cache() && !self.evictor.hand.is_exhausted());
        has_victims && self.evictor.wait.is_none_or(|wait| self.runtime().monotonic() < wait.since + WAIT_MAX)
    }

    /// The size that the first request of the queue still waits for. Running it again before then would be wasted work.
    fn unreached_total(&self) -> Option<usize> {
        let total_bytes = self.evictor.awaited_total()?;
        let is_waiting = self.queue.first().is_some_and(|request| request.awaits_eviction) && self.may_await_eviction();
        (is_waiting && self.databases.usage.memory_bytes() > total_bytes).then_some(total_bytes)
    }

    /// Notes the keys that a batch has used. If the batch is then discarded, its requests use them again.
    pub(in crate::ops::redis::sequencer) fn record_use(&self, workspace: &Workspace) {
        self.evictor.on_writes(workspace.effects(), self.runtime());
        if let Some((cache, hits)) = self.evictor.cache.as_ref().zip(workspace.hits.as_ref()) {
            cache.borrow_mut().on_reads(hits, workspace.time_ms());
        }
    }

    /// Begins a batch with the evictions for a request that waits. If they suffice, the request runs in the same batch, before
    /// another peer can fill the cache again.
    pub(in crate::ops::redis::sequencer) fn evict_for_waiting(&self, workspace: &mut Workspace, result: &mut EvictionResult) {
        let Some(total_bytes) = self.unreached_total() else { return };
        result.awaited_total = Some(total_bytes);
        self.evict(workspace, result);

        if self.databases.usage.room_of(self.journal.database).elsewhere + workspace.dataset().memory_bytes() <= total_bytes {
            result.awaited_total = None;
        }
    }

    /// Adds the evictions that a batch needs.
    pub(in crate::ops::redis::sequencer) fn evict(&self, workspace: &mut Workspace, result: &mut EvictionResult) {
        if self.databases.settings.eviction.scopes.is_empty() {
            return;
        }

        let usage = &self.databases.usage;
        let database = self.journal.database;
        let total_max = usage.eviction_target(database).min(result.awaited_total.unwrap_or(usize::MAX));
        let memory_bytes = total_max.checked_sub(usage.room_of(database).elsewhere);
        let is_too_large = |workspace: &Workspace| Some(workspace.dataset().memory_bytes()) > memory_bytes;
        let hand = result.hand.get_or_insert(self.evictor.hand);
        if !is_too_large(workspace) {
            return hand.rest();
        }

        let picked = if self.evictor.is_due { Some(database) } else { self.pick_cache() };
        let picked = picked.or((self.evictor.has_cache() && !hand.is_exhausted()).then_some(database));
        let is_picked = picked == Some(database);
        result.next = picked.filter(|_| !is_picked);

        // An exhausted cache is not picked, but it must keep up with its new keys.
        if let Some(cache) = &self.evictor.cache
            && (is_picked || hand.is_exhausted())
        {
            let quota = Quota {
                memory_bytes,
                visited_keys: workspace.effect_bytes() + if is_picked { STEP_KEYS } else { 0 },
                effect_bytes: self.journal.settings.fragment_bytes / 4 * 3 + 2 * workspace.effect_bytes(),
            };
            result.evicted_keys += cache.borrow().evict(hand, workspace, quota);

            if is_picked && is_too_large(workspace) {
                result.next = self.pick_cache().or((result.evicted_keys > 0).then_some(database));
            }
        }
    }

    /// Adopts the result of a batch. `has_advanced` is true if the batch has ended any request of the queue.
    pub(in crate::ops::redis::sequencer) fn finish_eviction(&mut self, result: EvictionResult, has_advanced: bool) {
        if let Some(hand) = result.hand {
            self.evictor.hand = hand;
            self.evictor.is_due = false;
            self.evictor.is_failing = false;
        }
        self.evictor.evicted_keys += result.evicted_keys;
        self.needs_upkeep |= self.evictor.is_due && !self.is_backing_off;

        let earlier = self.evictor.wait.take();
        if let Some(total_bytes) = result.awaited_total
            && let Some(request) = self.queue.first_mut()
        {
            request.awaits_eviction = true;
            let used = self.databases.usage.memory_bytes();
            self.evictor.wait = Some(match earlier {
                Some(wait) if !has_advanced && used >= wait.lowest_bytes => Wait { total_bytes, ..wait },
                _ => Wait { total_bytes, lowest_bytes: used, since: self.runtime().monotonic() },
            });
        }
        if let Some(database) = result.next {
            self.request_eviction(database);
        }
    }

    /// Gives another database time to evict, if the first request waits for that.
    pub(in crate::ops::redis::sequencer) async fn await_eviction(&mut self) {
        if self.unreached_total().is_some() && !self.evictor.is_due {
            self.await_peer(self.runtime().sleep(RETRY_DELAY)).await;
        }
    }

    /// Starts an eviction that no batch has asked for, as after a load or when the limit has fallen.
    pub(in crate::ops::redis::sequencer) fn review_eviction(&mut self) {
        if self.queue.is_empty() {
            self.evictor.wait = None;
        }
        let Some(cache) = &self.evictor.cache else { return };
        cache.borrow_mut().estimate_size(&self.copy.dataset);

        let used = self.databases.usage.memory_bytes();
        let target =
            self.databases.usage.eviction_target(self.journal.database).min(self.evictor.awaited_total().unwrap_or(usize::MAX));
        if used <= target {
            self.evictor.hand.rest();
            self.evictor.is_failing = false;
        } else if self.evictor.is_failing {
            self.request_eviction(self.journal.database);
        } else if self.evictor.hand.is_exhausted() {
            if cache.borrow().probe(&mut self.evictor.hand, &self.copy.dataset, STEP_KEYS, self.copy.dataset.time_ms) {
                self.request_eviction(self.journal.database);
            }
        // The writer keeps its copy just below the target, and this one may be a little larger.
        } else if used > target + target / 64
            && let Some(database) = self.pick_cache()
        {
            self.request_eviction(database);
        }
    }

    pub(in crate::ops::redis::sequencer) fn request_eviction(&mut self, database: DatabaseId) {
        if database == self.journal.database {
            self.evictor.is_due = true;
            self.needs_upkeep = true;
        } else {
            self.databases.inboxes[database.index()].update(|mail| mail.wants_eviction = true);
        }
    }

    /// Tells the other peers which keys have been read here.
    pub(in crate::ops::redis::sequencer) fn announce_reads(&mut self, now: Duration) {
        let Some(cache) = self.evictor.cache.as_mut().map(RefCell::get_mut) else { return };
        let Some(hashes) = cache.recent.advance(millis(now), || cache.keys) else { return };

        mutant!(SerialReadsUnannounced, return);
        if self.journal.backend.cluster_protocol() >= Some(PROTOCOL_REPORTS) {
            self.outbox.send(self.journal.backend, &Notice::of_report(self.journal.database, Report::Read(hashes)));
        }
    }

    fn pick_cache(&self) -> Option<DatabaseId> {
        let sizes = self.databases.usage.databases().map(|usage| usage.evictable_bytes);
        let mut offset = random_index(self.runtime(), sizes.iter().sum());
        DatabaseId::all().find(|database| {
            let is_inside = offset < sizes[database.index()];
            offset = offset.saturating_sub(sizes[database.index()]);
            is_inside
        })
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}
