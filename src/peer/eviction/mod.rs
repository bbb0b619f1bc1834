//! Makes room near the limit of memory or disk, by deleting the keys of a cache that are idle and expire soonest.
//!
//! The local replica only proposes keys, since it may have missed a PERSIST. A transaction then deletes those that have a TTL on a
//! majority. Eviction is a client of its own peer, and works in rounds with the stages of [`EvictionStage`].

mod buckets;
mod chunks;
mod policy;
mod search;
mod sizing;

pub use policy::EvictionPolicy;

use super::cluster::Cluster;
use super::cluster::health::Health;
use super::env::Cx;
use super::replica::Replica;
use super::{Call, Now, Origin, Response};
use crate::base::recency::RecentReads;
use crate::broken::mutant;
use crate::limits::{ROUND_BYTES_TARGET, SILENCE_MS, TRANSACTION_OPERATIONS_MAX};
use crate::message::lock::{LockNeed, LockedCall};
use crate::message::{KeyStep, StepWrite, TransactionRequest, heartbeat};
use crate::ring::PartitionId;
use crate::storage::{Excess, Store};
use crate::vclock::CheckedTime;
use buckets::{BUCKET_MS, BucketCheck, KnownBuckets, UNREADABLE_MS};
use chunks::PendingChunks;
use search::{Search, Victim};
use sizing::Sizing;
use std::collections::{BTreeMap, VecDeque};

/// Together they hold more keys than the clients have writes in flight, so eviction keeps up.
const TRANSACTIONS_IN_FLIGHT_MAX: usize = 64;
/// The keys in flight take at most 1/n of the memory.
const IN_FLIGHT_SHARE: usize = 32;
/// The memory of a key in flight, apart from its record.
const KEY_OVERHEAD_BYTES: u64 = 1 << 10;
/// A key in flight is copied into its lock, and into the messages and log records of each stage of its round.
const KEY_COPIES: u64 = 8;
/// The pause after a round that has evicted nothing.
const RETRY_MS: u64 = 250;
/// A round is barren if it evicts less than 1/n of the keys that it wanted. The other owners take their shares too.
const BARREN_SHARE: u64 = 16;
/// After this many in a row, waiting for eviction is pointless.
const BARREN_ROUNDS_MAX: u64 = 4;
/// The cache is crowded out once this many searches in a row have found too few keys. The first may have overestimated the need.
const SHORT_SEARCHES_MAX: u64 = 4;

/// Times are monotonic milliseconds.
#[derive(Default, Debug)]
pub(super) struct Eviction {
    stage: EvictionStage,
    /// The transactions in flight by request id, each with its partition and its memory.
    in_flight: BTreeMap<u64, (PartitionId, u64)>,
    /// The names of possible buckets that are being read, by request id.
    questions: BTreeMap<u64, String>,
    buckets: KnownBuckets,
    last_request: u64,
    /// When the next step is due without a response.
    due_ms: Option<u64>,
    /// False if another round like this one would be in vain.
    may_repeat: bool,
    barren_rounds: u64,
    /// How many searches of the whole cache have found too few keys, since there was last enough room or enough keys.
    short_searches: u64,
    /// False if this round leaves out partitions.
    is_round_complete: bool,
    /// The round is barren unless `evicted_keys` exceeds this.
    quota: u64,
    /// See [`Search::next_horizon_ms`].
    horizon_ms: Option<u64>,
    pub pending_chunks: PendingChunks,
    /// True if the other members have yet to get the local collector's last report.
    pub is_report_due: bool,
    evicted_keys: u64,
}

#[derive(Default, Debug)]
enum EvictionStage {
    #[default]
    Idle,
    Searching(Search),
    CheckingBuckets(BucketCheck),
    Sizing(Sizing),
    Deleting(Queue),
}

type Queue = VecDeque<(PartitionId, Vec<Victim>)>;
type Calls = Vec<(Origin, Call)>;

impl Eviction {
    pub fn evicted_keys(&self) -> u64 {
        self.evicted_keys
    }

    pub fn next_wake(&self) -> Option<u64> {
        self.due_ms
    }

    /// False if recent rounds have found few keys, or could not delete them.
    #[inline]
    pub fn is_productive(&self) -> bool {
        self.barren_rounds < BARREN_ROUNDS_MAX
    }

    /// True if even an empty cache would not make enough room.
    pub fn is_crowded_out(&self) -> bool {
        self.short_searches >= SHORT_SEARCHES_MAX
    }

    /// True if the outbox may have a response for it.
    #[inline]
    pub fn is_waiting(&self) -> bool {
        !self.in_flight.is_empty() || !self.questions.is_empty()
    }

    /// Takes a step, and returns the calls to start.
    pub fn advance(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, policy: &EvictionPolicy, reads: &RecentReads) -> Calls {
        let now_ms = cx.now.monotonic_ms;
        self.due_ms.take_if(|due_ms| *due_ms <= now_ms);
        self.pending_chunks.update(cx.cluster, now_ms);

        let mut calls = Vec::new();
        self.stage = match std::mem::take(&mut self.stage) {
            EvictionStage::Idle if self.due_ms.is_some() => EvictionStage::Idle,
            EvictionStage::Idle => self.begin_round(cx.health(), replica.store()),
            EvictionStage::Searching(search) => self.search(search, replica.store_mut(), policy, reads),
            EvictionStage::CheckingBuckets(check) => self.check_buckets(check, replica.store(), cx.cluster, &mut calls),
            EvictionStage::Sizing(sizing) => self.size(sizing, cx, replica),
            EvictionStage::Deleting(mut queue) => {
                calls = self.delete(replica.store(), &mut queue);
                if !calls.is_empty() {
                    self.due_ms = Some(now_ms + SILENCE_MS);
                }
                self.stage = self.end_if_done(replica.store_mut(), queue, now_ms);
                return calls;
            }
        };

        if !matches!(self.stage, EvictionStage::Idle) {
            self.due_ms = self.questions.is_empty().then_some(now_ms + 1);
        }
        calls
    }

    fn excess(&self, store: &Store) -> Option<Excess> {
        store.excess(self.pending_chunks.local_bytes())
    }

    fn begin_round(&mut self, health: Health<'_>, store: &Store) -> EvictionStage {
        let cluster = health.cluster;
        let mut is_stopping = cluster.stages.own() >= heartbeat::Stage::Stopping;
        mutant!(SlowPeerEvictsNothing, is_stopping |= cluster.stages.own().has_stepped_back());
        if cluster.topology().is_none() || cluster.awaits_upgrade() || is_stopping {
            self.barren_rounds = BARREN_ROUNDS_MAX;
            return EvictionStage::Idle;
        }
        let Some(excess) = self.excess(store) else {
            self.barren_rounds = 0;
            self.short_searches = 0;
            return EvictionStage::Idle;
        };

        let is_ready = |partition: &PartitionId| {
            cluster.is_writer(*partition)
                && health.has_majority(*partition)
                && self.in_flight.values().all(|(busy, _)| busy != partition)
        };
        self.may_repeat = self.horizon_ms.is_some();
        self.buckets.retain(|_, until_ms| health.now.monotonic_ms < *until_ms);
        let partitions: Vec<PartitionId> = cluster.partitions().filter(is_ready).collect();
        self.is_round_complete = partitions.len() == cluster.partitions().filter(|id| cluster.is_writer(*id)).count();

        let time = cluster.checked_time(health.now).unwrap_or(CheckedTime::EPOCH);
        let search = Search::new(excess.keys, self.horizon_ms, time, partitions);
        self.quota = self.evicted_keys + search.wanted as u64 / BARREN_SHARE;
        EvictionStage::Searching(search)
    }

    fn search(&mut self, mut search: Search, store: &mut Store, policy: &EvictionPolicy, reads: &RecentReads) -> EvictionStage {
        if !search.advance(store, policy, reads, &self.buckets) {
            return EvictionStage::Searching(search);
        }

        if search.is_satisfied() {
            self.short_searches = 0;
        } else if self.is_round_complete && !search.has_horizon() {
            self.short_searches += 1;
        }

        self.horizon_ms = search.next_horizon_ms();
        // A horizon that was too near is no reason to pause.
        self.may_repeat &= self.horizon_ms.is_none();
        EvictionStage::CheckingBuckets(BucketCheck::new(search.finish()))
    }

    fn check_buckets(&mut self, mut check: BucketCheck, store: &Store, cluster: &Cluster, calls: &mut Calls) -> EvictionStage {
        while self.questions.len() < TRANSACTIONS_IN_FLIGHT_MAX
            && let Some((name, transaction)) = check.next_question()
        {
            let origin = self.next_origin();
            self.questions.insert(origin.request, name);
            calls.push((origin, Call::Transaction(transaction)));
        }

        if !self.questions.is_empty() {
            EvictionStage::CheckingBuckets(check)
        } else if self.excess(store).is_some_and(|excess| excess.record_bytes.is_none()) {
            EvictionStage::Deleting(queue_of(check.finish(), cluster))
        } else {
            EvictionStage::Sizing(Sizing::new(check.finish()))
        }
    }

    /// Other peers may have made room since the round began.
    fn size(&self, mut sizing: Sizing, cx: &mut Cx<'_>, replica: &mut Replica) -> EvictionStage {
        let Some(needed_bytes) = self.excess(replica.store()).and_then(|excess| excess.record_bytes) else {
            return EvictionStage::Idle;
        };
        match sizing.advance(cx, replica, needed_bytes) {
            Some(victims) => EvictionStage::Deleting(queue_of(victims, cx.cluster)),
            None => EvictionStage::Sizing(sizing),
        }
    }

    /// The next transactions that the limits allow.
    fn delete(&mut self, store: &Store, queue: &mut Queue) -> Calls {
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

            if !transaction.steps.is_empty() {
                let origin = self.next_origin();
                self.in_flight.insert(origin.request, (partition, bytes));
                // The locks keep it from falling between the read and the write of an INCR or HSET.
                calls.push((origin, Call::Locked(Box::new(LockedCall::Transact(transaction, LockNeed::Progress)))));
            }
        }
        calls
    }

    /// A transaction that is stuck does not hold up the next round.
    fn end_if_done(&mut self, store: &mut Store, queue: Queue, now_ms: u64) -> EvictionStage {
        if !queue.is_empty() || (!self.in_flight.is_empty() && self.due_ms.is_some()) {
            return EvictionStage::Deleting(queue);
        }

        self.barren_rounds = if self.evicted_keys > self.quota { 0 } else { self.barren_rounds + 1 };
        store.request_memory_accounting();
        self.due_ms = Some(now_ms + if self.may_repeat { 1 } else { RETRY_MS });
        EvictionStage::Idle
    }

    /// Returns the size of the large objects that were evicted.
    pub fn on_response(&mut self, now: Now, replica: &mut Replica, to: Origin, response: Response) -> u64 {
        let Response::Transaction(reply) = response else { return 0 };
        if let Some(name) = self.questions.remove(&to.request) {
            self.on_bucket(now, name, reply.ok().map(|outcome| !outcome.succeeded()));
            return 0;
        }

        let Some((partition, _)) = self.in_flight.remove(&to.request) else { return 0 };
        if matches!(self.stage, EvictionStage::Deleting(_)) {
            self.due_ms = Some(now.monotonic_ms + if self.in_flight.is_empty() { 0 } else { SILENCE_MS });
        }

        let results = reply.map(|outcome| outcome.results).unwrap_or_default();
        let sizes: Vec<u64> = results.iter().filter_map(|result| result.number).map(|bytes| bytes as u64).collect();
        // The local replica may be stale, and would then propose the same keys again.
        if sizes.len() < results.len() {
            replica.expiry.lagging.insert(partition);
        }
        self.evicted_keys += sizes.len() as u64;
        self.may_repeat |= !sizes.is_empty();
        sizes.iter().sum()
    }

    fn on_bucket(&mut self, now: Now, name: String, is_bucket: Option<bool>) {
        self.due_ms = Some(now.monotonic_ms);
        match (&mut self.stage, is_bucket) {
            (EvictionStage::CheckingBuckets(check), Some(false)) => _ = check.cleared.insert(name),
            _ => {
                self.buckets.insert(name, now.monotonic_ms + if is_bucket.is_some() { BUCKET_MS } else { UNREADABLE_MS });
                self.may_repeat = true;
            }
        }
    }

    fn next_origin(&mut self) -> Origin {
        self.last_request += 1;
        Origin { client: Origin::EVICTION_CLIENT, request: self.last_request }
    }
}

/// Owners that are equally full find the same keys, so each starts elsewhere.
fn queue_of(victims: Vec<Victim>, cluster: &Cluster) -> Queue {
    let mut by_partition = BTreeMap::<PartitionId, Vec<Victim>>::new();
    for victim in victims {
        by_partition.entry(victim.partition).or_default().push(victim);
    }

    let mut queue = Vec::from_iter(by_partition);
    queue.sort_by_key(|(partition, _)| cluster.owners_of(*partition).iter().position(|owner| *owner == cluster.me()));
    queue.into()
}

/// A transaction for the next victims that have not changed since the search, and its memory.
fn take_transaction(store: &Store, victims: &mut Vec<Victim>) -> (TransactionRequest, u64) {
    let mut operations = Vec::new();
    let mut bytes = 0;
    while operations.len() < TRANSACTION_OPERATIONS_MAX
        && bytes < ROUND_BYTES_TARGET as u64
        && let Some(victim) = victims.pop()
    {
        if let Some(size) = victim.record_bytes(store) {
            bytes += size + KEY_COPIES * victim.key.len() as u64 + KEY_OVERHEAD_BYTES;
            operations.push(KeyStep::new(victim.key).then(StepWrite::Evict));
        }
    }
    (TransactionRequest::new(operations).accepting_abridged(), bytes)
}
