//! Makes room near the limit of memory or disk, by deleting the keys of a cache that expire soonest.
//!
//! The local replica only proposes keys, since it may have missed a PERSIST. A transaction then deletes those that have a TTL on a
//! majority. Eviction is a client of its own peer, and works in rounds: it lists the buckets, searches the tries, and deletes.

mod policy;
mod search;

pub use policy::EvictionPolicy;

use super::cluster::health::Health;
use super::replica::Replica;
use super::{Call, Origin, Response};
use crate::limits::{ROUND_BYTES_TARGET, SCAN_PAGE_KEYS_MAX, SILENCE_MS, TRANSACTION_OPERATIONS_MAX};
use crate::message::bucket_key::BUCKETS_ROOT;
use crate::message::lock::{LockNeed, LockedCall};
use crate::message::{KeyOperation, List, Mutation, Quorum, Reply, Request, Transaction, TransactionOutcome, heartbeat};
use crate::ring::PartitionId;
use crate::storage::Store;
use bytes::Bytes;
use search::{Search, Victim};
use std::collections::{BTreeMap, VecDeque};

/// Together they hold more keys than the clients have writes in flight, so eviction keeps up.
const TRANSACTIONS_IN_FLIGHT_MAX: usize = 64;
/// The keys in flight take at most 1/n of the memory.
const IN_FLIGHT_SHARE: usize = 32;
/// The memory of a key in flight, apart from its record.
const KEY_OVERHEAD_BYTES: u64 = 1 << 10;
/// The pause after a round that has evicted nothing.
const RETRY_MS: u64 = 250;

/// Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(super) struct Eviction {
    stage: Stage,
    /// The transactions in flight by request id, each with its partition and its memory.
    in_flight: BTreeMap<u64, (PartitionId, u64)>,
    last_request: u64,
    /// When the next step is due without a response.
    due_ms: Option<u64>,
    /// False if another round like this one would be in vain.
    may_repeat: bool,
    /// See [`Search::next_horizon_ms`].
    horizon_ms: Option<u64>,
    /// The sizes of evicted large objects, each with the time by which its chunks should be gone.
    pending_chunks: VecDeque<(u64, u64)>,
    evicted_keys: u64,
}

#[derive(Default, Debug)]
enum Stage {
    #[default]
    Idle,
    /// With the cursor of the next page, until that has been requested.
    ListingBuckets(Search, Option<Bytes>),
    Searching(Search),
    Deleting(VecDeque<(PartitionId, Vec<Victim>)>),
}

impl Eviction {
    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys
    }

    pub fn next_wake(&self) -> Option<u64> {
        self.due_ms
    }

    /// True if the outbox may have a response for it.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        !self.in_flight.is_empty() || matches!(self.stage, Stage::ListingBuckets(..))
    }

    /// Takes a step, and returns the calls to start.
    pub fn advance(&mut self, health: Health<'_>, store: &mut Store, policy: &EvictionPolicy) -> Vec<(Origin, Call)> {
        let now_ms = health.now.monotonic_ms;
        self.due_ms.take_if(|due_ms| *due_ms <= now_ms);

        let mut calls = Vec::new();
        self.stage = match std::mem::take(&mut self.stage) {
            Stage::Idle if self.due_ms.is_some() => Stage::Idle,
            Stage::Idle => self.begin_round(health, store, policy),
            Stage::ListingBuckets(search, cursor) => {
                calls.extend(cursor.map(|after| (self.next_origin(), list_buckets(after))));
                Stage::ListingBuckets(search, None)
            }
            Stage::Searching(mut search) => {
                self.due_ms = Some(now_ms + 1);
                if search.advance(store, policy) {
                    self.horizon_ms = search.next_horizon_ms();
                    // A horizon that was too near is no reason to pause.
                    self.may_repeat &= self.horizon_ms.is_none();

                    // Owners that are equally full find the same keys, so each starts elsewhere.
                    let mut victims = Vec::from_iter(search.finish(store));
                    let me = health.cluster.me();
                    victims
                        .sort_by_key(|(partition, _)| health.cluster.owners_of(*partition).iter().position(|owner| *owner == me));
                    Stage::Deleting(victims.into())
                } else {
                    Stage::Searching(search)
                }
            }
            Stage::Deleting(mut victims) => {
                calls = self.delete(store, &mut victims);
                if !calls.is_empty() {
                    self.due_ms = Some(now_ms + SILENCE_MS);
                }
                self.end_if_done(store, victims, now_ms)
            }
        };
        calls
    }

    fn begin_round(&mut self, health: Health<'_>, store: &Store, policy: &EvictionPolicy) -> Stage {
        let cluster = health.cluster;
        self.pending_chunks.retain(|(_, until_ms)| health.now.monotonic_ms < *until_ms);
        // An older proposer cannot decode an eviction.
        if !cluster.has_lives() || cluster.stages.own() > heartbeat::Stage::Serving {
            return Stage::Idle;
        }
        let Some(excess) = store.excess(self.pending_chunks.iter().map(|(bytes, _)| bytes).sum()) else { return Stage::Idle };

        let is_ready = |partition: &PartitionId| {
            cluster.is_writer(*partition)
                && health.has_majority(*partition)
                && self.in_flight.values().all(|(busy, _)| busy != partition)
        };
        self.may_repeat = self.horizon_ms.is_some();
        let search = Search::new(excess, self.horizon_ms.unwrap_or(u64::MAX), cluster.partitions().filter(is_ready).collect());

        self.due_ms = Some(health.now.monotonic_ms + 1);
        if policy.may_cover_buckets() { Stage::ListingBuckets(search, Some(Bytes::new())) } else { Stage::Searching(search) }
    }

    /// The next transactions that the limits allow.
    fn delete(&mut self, store: &Store, queue: &mut VecDeque<(PartitionId, Vec<Victim>)>) -> Vec<(Origin, Call)> {
        let bytes_max = (store.memory().bytes_max / IN_FLIGHT_SHARE) as u64;
        let mut calls = Vec::new();
        while self.in_flight.len() < TRANSACTIONS_IN_FLIGHT_MAX
            && self.in_flight.values().map(|(_, bytes)| bytes).sum::<u64>() < bytes_max
            && let Some((partition, mut victims)) = queue.pop_front()
        {
            let (transaction, bytes) = take_transaction(store, &mut victims);
            if !victims.is_empty() {
                queue.push_back((partition, victims));
            }

            if !transaction.operations.is_empty() {
                let origin = self.next_origin();
                self.in_flight.insert(origin.request, (partition, bytes));
                // The locks keep it from falling between the read and the write of an INCR or HSET.
                calls.push((origin, Call::Locked(Box::new(LockedCall::Transact(transaction, LockNeed::Progress)))));
            }
        }
        calls
    }

    /// A transaction that is stuck does not hold up the next round.
    fn end_if_done(&mut self, store: &mut Store, queue: VecDeque<(PartitionId, Vec<Victim>)>, now_ms: u64) -> Stage {
        if !queue.is_empty() || (!self.in_flight.is_empty() && self.due_ms.is_some()) {
            return Stage::Deleting(queue);
        }

        store.request_memory_accounting();
        self.due_ms = Some(now_ms + if self.may_repeat { 1 } else { RETRY_MS });
        Stage::Idle
    }

    pub fn on_response(
        &mut self,
        health: Health<'_>,
        replica: &mut Replica,
        policy: &EvictionPolicy,
        to: Origin,
        response: Response,
    ) {
        let now_ms = health.now.monotonic_ms;
        match (response, self.in_flight.remove(&to.request)) {
            (Response::Request(reply), _) => self.on_buckets(reply, now_ms),
            (Response::Transaction(Ok(outcome)), Some((partition, _))) => {
                // The local replica may be stale, and would then propose the same keys again.
                if outcome.results.iter().any(|result| result.number.is_none()) {
                    replica.expiry.lagging.insert(partition);
                }
                self.count(health, policy, &outcome);
            }
            _ => {}
        }

        if matches!(self.stage, Stage::Deleting(_)) {
            self.due_ms = Some(now_ms + if self.in_flight.is_empty() { 0 } else { SILENCE_MS });
        }
    }

    fn on_buckets(&mut self, reply: Reply, now_ms: u64) {
        let (Stage::ListingBuckets(mut search, _), Reply::Listed(listed)) = (std::mem::take(&mut self.stage), reply) else {
            self.due_ms = Some(now_ms + RETRY_MS);
            return;
        };

        search.buckets.extend(listed.keys.iter().map(|key| key.slice(BUCKETS_ROOT.len()..)));
        self.stage = if listed.more { Stage::ListingBuckets(search, Some(listed.resume_after)) } else { Stage::Searching(search) };
        self.due_ms = Some(now_ms);
    }

    fn count(&mut self, health: Health<'_>, policy: &EvictionPolicy, outcome: &TransactionOutcome) {
        let sizes = || outcome.results.iter().filter_map(|result| result.number);
        self.evicted_keys += sizes().count() as u64;
        self.may_repeat |= sizes().next().is_some();

        // Without this credit, the rest of the cache would be evicted while the chunks wait for their lease to end.
        let object_bytes = sizes().sum::<i64>() as u64;
        if object_bytes > 0 {
            self.pending_chunks.push_back((object_bytes, health.now.monotonic_ms + policy.lease_ms + policy.lease_ms / 8));
        }
    }

    fn next_origin(&mut self) -> Origin {
        self.last_request += 1;
        Origin { client: Origin::EVICTION_CLIENT, request: self.last_request }
    }
}

fn list_buckets(after: Bytes) -> Call {
    let list = List { prefix: BUCKETS_ROOT.into(), after, limit: SCAN_PAGE_KEYS_MAX as u32, r: Quorum::Default, deadline_ms: 0 };
    Call::Request(Request::List(list))
}

/// A transaction for the next victims that have not changed since the search, and its memory.
fn take_transaction(store: &Store, victims: &mut Vec<Victim>) -> (Transaction, u64) {
    let mut operations = Vec::new();
    let mut bytes = 0;
    while operations.len() < TRANSACTION_OPERATIONS_MAX
        && bytes < ROUND_BYTES_TARGET as u64
        && let Some(Victim { expiry_ms, partition, key }) = victims.pop()
    {
        if let Some(size) = store.size_if_expiring(partition, &key, expiry_ms) {
            bytes += size + KEY_OVERHEAD_BYTES;
            operations.push(KeyOperation::new(key).then(Mutation::Evict));
        }
    }
    (Transaction::new(operations).accepting_abridged(), bytes)
}
