//! Runs eviction as a client of this peer.

use super::{Effect, EvictionPolicy, Now, Origin, Peer};
use crate::base::recency::RecentReads;
use crate::broken::mutant;
use crate::message::key_group::Retirements;
use crate::ring::MemberId;
use crate::storage::LookupHint;

const PULL_PAUSE_MS: u64 = 10;

impl Peer {
    /// Makes keys a cache.
    pub fn set_eviction_policy(&mut self, policy: EvictionPolicy) {
        // Until the collectors report, any of the stored chunks may be garbage.
        if self.env.cluster.partitions().any(|partition| self.replica.store().may_have_objects(partition)) {
            self.eviction.pending_chunks.credit(u64::MAX, policy.lease_ms, self.env.now.monotonic_ms);
        }

        self.requests.recent_reads = if policy.prefixes.is_empty() {
            RecentReads::default()
        } else {
            RecentReads::new(self.replica.store().memory().bytes_max, self.env.now.monotonic_ms)
        };
        self.requests.eviction_policy = policy;
    }

    /// The number of keys that this peer has evicted since its start; `None` if no key is a cache.
    pub fn evicted_keys(&self) -> Option<u64> {
        self.has_cache().then(|| self.eviction.evicted_keys())
    }

    /// Takes the size of the garbage that the local collector waits to delete, after each of its passes.
    pub fn report_pending_chunks(&mut self, bytes: u64) {
        let me = self.env.cluster.me();
        mutant!(GarbageUnreported, return);
        if self.has_cache() && (bytes > 0 || self.eviction.pending_chunks.reported_by(me) > 0) {
            self.eviction.pending_chunks.on_report(me, bytes, self.requests.eviction_policy.lease_ms, self.env.now.monotonic_ms);
            self.eviction.is_report_due = true;
        }
    }

    pub(super) fn on_retirements(&mut self, now: Now, from: MemberId, retirements: &Retirements) {
        self.replica.store_mut().note_retired(&retirements.ids);
        if self.has_cache() {
            let lease_ms = self.requests.eviction_policy.lease_ms;
            self.eviction.pending_chunks.credit(retirements.evicted_bytes, lease_ms, now.monotonic_ms);
            self.eviction.pending_chunks.on_report(from, retirements.pending_bytes, lease_ms, now.monotonic_ms);
            mutant!(RemoteReadsIgnored, return);
            self.requests.recent_reads.insert(&retirements.read_hashes, now.monotonic_ms);
        }
    }

    #[inline]
    pub(crate) fn has_cache(&self) -> bool {
        !self.requests.eviction_policy.prefixes.is_empty()
    }

    /// True if new keys will soon be refused, although eviction could make room for them.
    #[inline]
    pub(crate) fn is_eviction_behind(&self) -> bool {
        self.has_cache() && self.eviction.is_productive() && self.replica.store().is_excess_large()
    }

    #[inline]
    pub(super) fn advance_eviction(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        if !self.has_cache() {
            return;
        }

        self.announce_reads(now, outbox);
        let cx = &mut self.env.cx(now, outbox);
        let calls = self.eviction.advance(cx, &mut self.replica, &self.requests.eviction_policy, &self.requests.recent_reads);
        for (from, mut call) in calls {
            self.on_call(now, from, &mut call, LookupHint::default(), outbox);
        }
        if std::mem::take(&mut self.eviction.is_report_due) {
            self.announce_retirements(Retirements::default(), outbox);
        }

        // Neither repair nor uploads may take the last room, which locks and counters need.
        if self.is_eviction_behind() {
            self.repair.anti_entropy.pause_pulls(now.monotonic_ms + PULL_PAUSE_MS);
        }
        self.requests.defers_chunks = self.replica.store().needs_chunk_deletes(self.eviction.pending_chunks.local_bytes());
        mutant!(UploadsFillCache, self.requests.defers_chunks = false);
    }

    #[inline]
    fn announce_reads(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        let cluster = &self.env.cluster;
        let store = self.replica.store();
        let cache_keys = || store.expiring_keys() as usize * cluster.partition_count() / cluster.owned_count().max(1);

        if let Some(read_hashes) = self.requests.recent_reads.advance(now.monotonic_ms, cache_keys) {
            self.announce_retirements(Retirements { read_hashes, ..Retirements::default() }, outbox);
        }
    }

    #[inline]
    pub(super) fn take_eviction_responses(&mut self, outbox: &mut Vec<Effect>) {
        if !self.eviction.is_waiting() {
            return;
        }

        let is_own = |effect: &mut Effect| matches!(effect, Effect::Respond { to, .. } if to.client == Origin::EVICTION_CLIENT);
        let mut evicted_bytes = 0;
        for effect in outbox.extract_if(.., is_own) {
            if let Effect::Respond { to, response, .. } = effect {
                evicted_bytes += self.eviction.on_response(self.env.now, &mut self.replica, to, response);
            }
        }

        if evicted_bytes > 0 {
            self.eviction.pending_chunks.credit(evicted_bytes, self.requests.eviction_policy.lease_ms, self.env.now.monotonic_ms);
            mutant!(EvictionUnannounced, return);
            self.announce_retirements(Retirements { evicted_bytes, ..Retirements::default() }, outbox);
        }
    }
}
