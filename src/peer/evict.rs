//! Runs eviction as a client of this peer.

use super::{Effect, EvictionPolicy, Now, Origin, Peer};
use crate::broken::mutant;
use crate::message::key_group::Retirements;
use crate::storage::LookupHint;

impl Peer {
    /// Makes keys a cache. Like the next method, it may change in any release.
    #[doc(hidden)]
    pub fn set_eviction_policy(&mut self, policy: EvictionPolicy) {
        if !policy.prefixes.is_empty() && self.topology().is_some() && !self.env.cluster.has_lives() {
            tracing::warn!("no key is evicted until all peers run this release and `henge cluster upgrade` has ended");
        }
        self.requests.eviction_policy = policy;
    }

    /// The number of keys that this peer has evicted since its start; `None` if no key is a cache.
    #[doc(hidden)]
    pub fn evicted_keys(&self) -> Option<u64> {
        (!self.requests.eviction_policy.prefixes.is_empty()).then(|| self.eviction.evicted_keys())
    }

    /// True if new keys will soon be refused, although eviction could make room for them.
    #[inline]
    pub(crate) fn is_eviction_behind(&self) -> bool {
        self.eviction.is_productive() && self.replica.store().is_excess_large()
    }

    #[inline]
    pub(super) fn advance_eviction(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        if self.requests.eviction_policy.prefixes.is_empty() {
            return;
        }

        let calls = self.eviction.advance(&mut self.env.cx(now, outbox), &mut self.replica, &self.requests.eviction_policy);
        for (from, mut call) in calls {
            self.on_call(now, from, &mut call, LookupHint::default(), outbox);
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
                evicted_bytes += self.eviction.on_response(self.env.health().now, &mut self.replica, to, response);
            }
        }

        if evicted_bytes > 0 {
            self.eviction.credit_chunks(self.env.health(), &self.requests.eviction_policy, evicted_bytes);
            mutant!(EvictionUnannounced, return);
            self.announce_retirements(Retirements { ids: Vec::new(), evicted_bytes }, outbox);
        }
    }
}
