//! Batched digest reads for partitions that have not changed recently.
//!
//! Each owner keeps a Merkle hash of each partition for anti-entropy, and the hashes usually match. Equal hashes imply equal state
//! for every key, so a coordinator that owns a key need not fetch it from other replicas. It sends them the partition hashes for
//! all reads of a batch in one `Confirm`, and responds from its own copy if they match. This is equivalent to a quorum read: a
//! write that only the other replicas had applied would have changed their hashes.
//!
//! This is only a fast path. A read falls back to a regular quorum read (`read`) if the partition changed recently, a hash
//! differs, or the request times out.

use super::Requests;
use super::cardinality::reply_with_cardinality;
use super::hedge::{HEDGE_RETRY_MS, probe_slow_owners};
use super::operation::{ReadParams, send_reply};
use super::read_mode::ReadMode;
use crate::broken::mutant;
use crate::coordinator::{Merged, Responsiveness, found_or_missing, plain_found, sample_reply, snapshot_reply};
use crate::limits::DIGEST_READ_IDLE_MS;
use crate::message::{Confirm, Confirmed, Lsn, Message, OperationId, Quorum};
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::{CHECK_MS, Now};
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use smallvec::SmallVec;
use std::collections::VecDeque;

/// Reads that are waiting for a partition digest match.
#[derive(Default, Debug)]
pub(in crate::peer) struct DigestReads {
    /// The state of each partition as of its last read.
    hashes: Vec<CachedHash>,
    /// The rounds of the current batch, not yet sent.
    unsent: Vec<Round>,
    /// Rounds awaiting responses, oldest first.
    sent: VecDeque<Round>,
    /// Total number of reads in `unsent` and `sent`.
    reads: usize,
    /// Spare buffer, reused by the next round.
    spare: Vec<Waiting>,
}

/// After this long, reads fall back to quorum reads regardless of the retransmission budget.
const WAIT_MS_MAX: u64 = 4 * CHECK_MS;

/// Maximum capacity of the spare buffer: about one busy batch.
const READS_KEPT_MAX: usize = 256;

/// A partition's cached Merkle hash. Every read needs it, and getting it from the trie would cost CPU cache misses.
#[derive(Clone, Copy, Debug)]
struct CachedHash {
    /// The LSN of the partition's last record when the hash was cached.
    changed_at: Lsn,
    hash: u64,
    /// When this hash was first observed, or the fast path last failed (monotonic milliseconds).
    since_ms: u64,
}

/// Reads that share one digest request to the same owners.
#[derive(Debug)]
struct Round {
    /// Owners that have not responded yet.
    waits_for: Others,
    sent_ms: u64,
    /// When to check next whether to stop waiting (monotonic milliseconds).
    due_ms: u64,
    reads: Vec<Waiting>,
}

/// Owners besides this peer.
type Others = SmallVec<[MemberId; 2]>;

#[derive(Debug)]
struct Waiting {
    params: ReadParams,
    /// The partition's Merkle hash when the read arrived.
    hash: u64,
    is_confirmed: bool,
}

impl Round {
    /// A round uses the id of its first read.
    fn id(&self) -> OperationId {
        self.reads[0].params.id
    }
}

impl DigestReads {
    /// The number of waiting reads.
    pub fn len(&self) -> usize {
        self.reads
    }

    /// The earliest timeout of a round (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.sent.iter().map(|round| round.due_ms).min()
    }

    /// Disables the fast path for a partition for `DIGEST_READ_IDLE_MS` after a failed attempt.
    pub(super) fn back_off(&mut self, partition: PartitionId, now_ms: u64) {
        if let Some(cached) = self.hashes.get_mut(usize::from(partition.0)) {
            cached.since_ms = now_ms;
        }
    }
}

impl Requests {
    /// Serves a read locally (R = 1), adds it to a digest round, or else starts a quorum read. `lookup` is the prefetched lookup,
    /// if any.
    #[inline(always)]
    pub fn read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams, lookup: LookupHint) {
        if params.must_see.is_none() && cx.cluster.is_owner(params.partition) {
            if params.r == 1 {
                if reply_from_local(cx, replica, &params, lookup) {
                    return;
                }
            } else if let Some((index, hash)) = self.round_for(cx, replica, &params) {
                self.resend_budget.deposit();
                self.digest_reads.unsent[index].reads.push(Waiting { params, hash, is_confirmed: true });
                self.digest_reads.reads += 1;
                return;
            }
        }

        self.begin_read(cx, replica, params);
    }

    /// The index of a round that the read can join, and the partition's hash. `None` if the partition changed recently or too few
    /// owners are responsive.
    #[inline]
    fn round_for(&mut self, cx: &mut Cx<'_>, replica: &Replica, params: &ReadParams) -> Option<(usize, u64)> {
        let partition = params.partition;
        let hash = self.idle_partition_hash(cx, replica, partition)?;

        let owners = cx.cluster.owners_of(partition);
        let is_compatible =
            |round: &Round| round.waits_for.len() == params.r - 1 && round.waits_for.iter().all(|other| owners.contains(other));
        if let Some(index) = self.digest_reads.unsent.iter().position(is_compatible) {
            return Some((index, hash));
        }

        let waits_for = self.digest_targets(cx, params)?;
        let reads = std::mem::take(&mut self.digest_reads.spare);
        self.digest_reads.unsent.push(Round { waits_for, sent_ms: 0, due_ms: 0, reads });
        Some((self.digest_reads.unsent.len() - 1, hash))
    }

    /// A partition's hash, unless it has changed recently. Requires: the partition exists.
    #[inline]
    pub(super) fn idle_partition_hash(&mut self, cx: &Cx<'_>, replica: &Replica, partition: PartitionId) -> Option<u64> {
        let CachedHash { hash, since_ms, .. } = self.cached_hash(cx, replica, partition);
        (cx.now.monotonic_ms >= since_ms + DIGEST_READ_IDLE_MS).then_some(hash)
    }

    /// Refreshes and returns a partition's cached hash. Requires: the partition exists.
    #[inline]
    fn cached_hash(&mut self, cx: &Cx<'_>, replica: &Replica, partition: PartitionId) -> CachedHash {
        let store = replica.store();
        let now_ms = cx.now.monotonic_ms;
        let changed_at = store.changed_at(partition);
        let hashes = &mut self.digest_reads.hashes;
        if hashes.is_empty() {
            hashes.resize(cx.cluster.partition_count(), CachedHash { changed_at: Lsn(u64::MAX), hash: 0, since_ms: now_ms });
        }

        let cached = &mut hashes[usize::from(partition.0)];
        if cached.changed_at != changed_at {
            let hash = store.summary(partition).1;
            // Not every record changes the partition's contents.
            let since_ms = if cached.hash == hash { cached.since_ms } else { now_ms };
            *cached = CachedHash { changed_at, hash, since_ms };
        }
        *cached
    }

    /// Discards a partition's cached hash, which has changed without a log record.
    pub fn forget_partition_hash(&mut self, partition: PartitionId) {
        if let Some(cached) = self.digest_reads.hashes.get_mut(usize::from(partition.0)) {
            cached.changed_at = Lsn(u64::MAX);
        }
    }

    /// True if a read of this partition is likely to join a digest round.
    pub fn expects_digest_read(&self, now: Now, replica: &Replica, partition: PartitionId, r: Quorum) -> bool {
        let is_unchanged = |cached: &CachedHash| {
            cached.changed_at == replica.store().changed_at(partition) && now.monotonic_ms >= cached.since_ms + DIGEST_READ_IDLE_MS
        };
        r != Quorum::Exactly(1) && self.digest_reads.hashes.get(usize::from(partition.0)).is_some_and(is_unchanged)
    }

    /// Selects R - 1 other owners that are neither slow nor down. All reads of a batch select the same ones where possible.
    fn digest_targets(&mut self, cx: &mut Cx<'_>, params: &ReadParams) -> Option<Others> {
        let mut owners = cx.health().classify(cx.cluster.owners_of(params.partition));
        probe_slow_owners(cx, &params.key, &owners);
        self.order_for_read(cx.cluster, &mut owners);

        let quick =
            owners.iter().filter(|(owner, responsiveness)| *owner != cx.cluster.me() && *responsiveness == Responsiveness::Quick);
        let others: Others = quick.map(|(owner, _)| *owner).take(params.r - 1).collect();
        (others.len() == params.r - 1).then_some(others)
    }

    /// Sends the digest requests of this batch.
    pub fn send_digest_requests(&mut self, cx: &mut Cx<'_>) {
        for mut round in std::mem::take(&mut self.digest_reads.unsent) {
            let hashes = round.reads.iter().map(|read| (read.params.partition, read.hash)).collect();
            let confirm = Message::Confirm(Confirm { operation: round.id(), sums: hashes });
            cx.outgoing.messages().send_to_all(round.waits_for.iter().copied().collect(), confirm);

            round.sent_ms = cx.now.monotonic_ms;
            round.due_ms = cx.latency.plan_shared_hedge(&round.waits_for, cx.now.monotonic_ms);
            self.digest_reads.sent.push_back(round);
        }
    }

    /// Responds to a digest request with the indexes of the hashes that this peer cannot confirm.
    pub fn on_digest_request(&mut self, cx: &mut Cx<'_>, replica: &Replica, from: MemberId, confirm: &Confirm) {
        let mut others = Vec::new();
        for (slot, (partition, hash)) in (0..).zip(&confirm.sums) {
            let own = self.durable_partition_hash(cx, replica, *partition);
            let mut is_equal = own == Some(*hash);
            mutant!(SumsUnread, is_equal = own.is_some());
            if !is_equal {
                others.push(slot);
            }
        }

        let confirmed = Confirmed { operation: confirm.operation, others };
        replica.respond(cx, from, Message::Confirmed(confirmed), Lsn(0));
    }

    /// A partition's hash, if this peer has a complete copy whose last change is durable.
    #[inline]
    pub(super) fn durable_partition_hash(&mut self, cx: &Cx<'_>, replica: &Replica, partition: PartitionId) -> Option<u64> {
        if !cx.cluster.is_writer(partition) || !replica.counts_as_complete(partition) {
            return None;
        }
        let cached = self.cached_hash(cx, replica, partition);
        (replica.read_barrier(cached.changed_at) <= replica.store().durable()).then_some(cached.hash)
    }

    /// Handles a digest response, which lists the mismatches.
    pub fn on_digest_response(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, confirmed: &Confirmed) {
        let index = self.digest_reads.sent.iter().position(|round| round.id() == confirmed.operation);
        let took_ms = index.map(|index| cx.now.monotonic_ms.saturating_sub(self.digest_reads.sent[index].sent_ms));
        cx.latency.on_read_response(from, confirmed.operation, took_ms, cx.now.monotonic_ms);

        let Some(index) = index else { return };
        let round = &mut self.digest_reads.sent[index];
        round.waits_for.retain(|other| *other != from);
        for slot in &confirmed.others {
            if let Some(read) = round.reads.get_mut(*slot as usize) {
                read.is_confirmed = false;
            }
        }

        if round.waits_for.is_empty() {
            self.end_round(cx, replica, index);
        }
    }

    /// Serves the reads that every queried owner confirmed, and starts quorum reads for the rest.
    fn end_round(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, index: usize) {
        let Some(mut round) = self.digest_reads.sent.remove(index) else { return };
        for other in &round.waits_for {
            cx.latency.record_wait(*other, cx.now.monotonic_ms.saturating_sub(round.sent_ms));
        }
        self.digest_reads.reads -= round.reads.len();

        let has_all = round.waits_for.is_empty();
        let store = replica.store();
        let lookup = store.prefetch(round.reads.iter().map(|read| Some((read.params.partition, &read.params.key[..], true))));
        for (Waiting { params, hash, is_confirmed }, lookup) in round.reads.drain(..).zip(lookup) {
            // Local changes made since the request are unconfirmed.
            if is_confirmed && has_all && self.cached_hash(cx, replica, params.partition).hash == hash {
                self.finish_confirmed(cx, replica, params, lookup);
            } else {
                self.read_without_digest(cx, replica, params);
            }
        }

        if round.reads.capacity() <= READS_KEPT_MAX {
            self.digest_reads.spare = round.reads;
        }
    }

    /// Serves a read whose state R owners are known to hold. `lookup` is the prefetched lookup.
    #[inline]
    pub(super) fn finish_confirmed(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams, lookup: LookupHint) {
        if !reply_from_local(cx, replica, &params, lookup)
            && let Some(params) = self.wait_for_record(cx, replica, params)
        {
            self.read_without_digest(cx, replica, params);
        }
    }

    fn read_without_digest(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams) {
        self.digest_reads.back_off(params.partition, cx.now.monotonic_ms);
        self.begin_read(cx, replica, params);
    }

    /// Checks the rounds that have exceeded the usual latency.
    pub fn wake_digest_reads(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        self.end_waiting_reads(cx, replica, cx.now.monotonic_ms);
        while let Some(index) = self.digest_reads.sent.iter().position(|round| round.due_ms <= cx.now.monotonic_ms) {
            let round = &self.digest_reads.sent[index];
            match self.next_round_check(cx, &round.waits_for.clone(), round.sent_ms, round.reads.len()) {
                Some(due_ms) => self.digest_reads.sent[index].due_ms = due_ms,
                None => self.end_round(cx, replica, index),
            }
        }
    }

    /// When to check an overdue round again. `None` if its reads should fall back: the hedging budget allows it or a queried
    /// owner is unresponsive. Treating a request as lost is budgeted too: when everything is late, few requests are actually lost,
    /// and quorum reads would multiply the load on a busy cluster.
    pub(super) fn next_round_check(&mut self, cx: &mut Cx<'_>, waits_for: &[MemberId], sent_ms: u64, reads: usize) -> Option<u64> {
        let waited_ms = cx.now.monotonic_ms.saturating_sub(sent_ms);
        let is_lost = waited_ms >= WAIT_MS_MAX || (waited_ms >= CHECK_MS && self.resend_budget.take_all(reads));
        let is_late = waits_for.iter().any(|other| !cx.health().meets(*other, Criterion::Prompt));
        if is_lost || is_late || cx.latency.may_hedge() {
            return None;
        }
        Some(cx.now.monotonic_ms + HEDGE_RETRY_MS)
    }

    /// Turns all waiting reads into quorum reads, which fixes their owners.
    pub(super) fn end_digest_rounds(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        self.send_digest_requests(cx);
        while !self.digest_reads.sent.is_empty() {
            self.end_round(cx, replica, 0);
        }
        self.end_waiting_reads(cx, replica, u64::MAX);
    }

    /// Falls back to quorum reads for the rounds waiting on a member that has become unreachable.
    pub(super) fn fail_over_digest_reads(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, member: MemberId) {
        while let Some(index) = self.digest_reads.sent.iter().position(|round| round.waits_for.contains(&member)) {
            self.end_round(cx, replica, index);
        }
    }
}

/// Serves a read from the local copy, which R owners are known to hold. Returns false if that is not possible immediately.
/// `lookup` is the prefetched lookup.
pub(super) fn reply_from_local(cx: &mut Cx<'_>, replica: &mut Replica, params: &ReadParams, lookup: LookupHint) -> bool {
    if !replica.counts_as_complete(params.partition) {
        return false;
    }

    let answered = params.r as u8;
    if params.path.is_root()
        && !params.wants_context
        && !matches!(params.mode, ReadMode::Snapshot { .. })
        && let Some((plain, value)) = replica.read_local_plain(cx.cluster, params.partition, &params.key, lookup)
        && let Some(reply) = plain_found(&plain, value, answered, cx.now.wall_ms)
    {
        send_reply(cx, params.to, reply, Lsn(0));
        return true;
    }

    if let Some(cardinality) = params.count_locally(cx.cluster, replica) {
        reply_with_cardinality(cx, params, cardinality, answered);
        return true;
    }

    let selection = params.selection(cx.cluster, replica);
    let Some(local) = replica.read_local(cx.cluster, params.partition, &params.key, selection.as_deref()) else { return false };
    let merged = Merged { entry: local.entry, answered, agreed: answered, stood_in: 0, behind: Vec::new() };
    let signing_keys = params.wants_context.then(|| cx.cluster.signing_keys());
    let reply = match params.mode {
        ReadMode::Sample(_) | ReadMode::Cardinality { .. } => sample_reply(
            &merged,
            &params.key,
            cx.now.wall_ms,
            params.last_writer_wins,
            signing_keys.filter(|_| selection.is_none()),
        ),
        ReadMode::Value => {
            found_or_missing(&merged, &params.key, &params.path, cx.now.wall_ms, params.last_writer_wins, signing_keys)
        }
        ReadMode::Snapshot { bytes_max } => {
            snapshot_reply(&merged, cx.now.wall_ms, bytes_max).reporting_clients(cx.stats.has_clients(cx.now))
        }
    };
    send_reply(cx, params.to, reply, Lsn(0));
    true
}
