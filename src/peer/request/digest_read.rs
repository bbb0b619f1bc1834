//! Batched digest reads for partitions that have not changed recently.
//!
//! Each owner keeps a Merkle hash of each partition for anti-entropy, and the hashes usually match. Equal hashes imply equal state
//! for every key, so a coordinator that owns a key need not fetch it from other replicas. It sends them the partition hashes for
//! all reads of a batch in one `Confirm`, and responds from its own copy if they match. This is equivalent to a quorum read: a
//! write that only the other replicas had applied would have changed their hashes.
//!
//! This is only a fast path. A read falls back to a regular quorum read (`read`) if the partition changed recently, a hash
//! differs, the value is not in memory, or the request times out.

use super::operation::Wanted;
use crate::broken::{Rule, is_broken};
use crate::coordinator::{Merged, Pace, found_or_missing, plain_found};
use crate::limits::REST_MS;
use crate::message::{Confirm, Confirmed, Message, OperationId, Position, Quorum};
use crate::peer::cluster::latency::LOOK_AGAIN_MS;
use crate::peer::{CHECK_MS, Now, Output, Peer};
use crate::ring::{MemberId, PartitionId};
use crate::storage::Whereabouts;
use smallvec::SmallVec;
use std::collections::VecDeque;

/// Reads that are waiting for a partition digest match.
#[derive(Default, Debug)]
pub(in crate::peer) struct Confirming {
    /// The state of each partition as of its last read.
    rests: Vec<Rest>,
    /// The rounds of the current batch, not yet sent.
    gathered: Vec<Round>,
    /// Rounds awaiting responses, oldest first.
    asked: VecDeque<Round>,
    /// Total number of reads in `gathered` and `asked`.
    reads: usize,
    /// Spare buffer, reused by the next round.
    room: Vec<Waiting>,
}

/// After this long, reads fall back to quorum reads regardless of the retransmission budget.
const WAIT_MS_MAX: u64 = 4 * CHECK_MS;

/// Maximum capacity of the spare buffer: about one busy batch.
const READS_KEPT_MAX: usize = 256;

/// A partition's cached Merkle hash. Every read needs it, and getting it from the trie would cost CPU cache misses.
#[derive(Clone, Copy, Debug)]
struct Rest {
    /// The LSN of the partition's last record when the hash was cached.
    changed_at: Position,
    sum: u64,
    /// When this hash was first observed, or the fast path last failed (monotonic milliseconds).
    since_ms: u64,
}

/// Reads that share one digest request to the same owners.
#[derive(Debug)]
struct Round {
    /// Owners that have not responded yet.
    waits_for: Others,
    asked_ms: u64,
    /// When to check next whether to stop waiting (monotonic milliseconds).
    due_ms: u64,
    reads: Vec<Waiting>,
}

/// Owners besides this peer.
type Others = SmallVec<[MemberId; 2]>;

#[derive(Debug)]
struct Waiting {
    wanted: Wanted,
    /// The partition's Merkle hash when the read arrived.
    sum: u64,
    is_confirmed: bool,
}

impl Round {
    /// A round uses the id of its first read.
    fn id(&self) -> OperationId {
        self.reads[0].wanted.id
    }
}

impl Confirming {
    /// The number of waiting reads.
    pub fn len(&self) -> usize {
        self.reads
    }

    /// The earliest timeout of a round (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.asked.iter().map(|round| round.due_ms).min()
    }

    /// Disables the fast path for a partition for `REST_MS` after a failed attempt.
    fn disturb(&mut self, partition: PartitionId, now_ms: u64) {
        if let Some(rest) = self.rests.get_mut(usize::from(partition.0)) {
            rest.since_ms = now_ms;
        }
    }
}

impl Peer {
    /// Serves a read locally (R = 1), adds it to a digest round, or else starts a quorum read. `found` is the prefetched lookup, if
    /// any.
    #[inline]
    pub(in crate::peer) fn read(&mut self, now: Now, wanted: Wanted, found: Whereabouts, outbox: &mut Vec<Output>) {
        if wanted.must_see.is_none() && self.is_owner(wanted.partition) {
            if wanted.r == 1 {
                if self.answer_alone(now, &wanted, found, outbox) {
                    return;
                }
            } else if let Some((at, sum)) = self.round_for(now, &wanted) {
                self.asking_again.earn();
                self.confirming.gathered[at].reads.push(Waiting { wanted, sum, is_confirmed: true });
                self.confirming.reads += 1;
                return;
            }
        }
        self.begin_read(now, wanted, outbox);
    }

    /// The index of a round that the read can join, and the partition's hash. `None` if the partition changed recently or too few
    /// owners are responsive.
    #[inline]
    fn round_for(&mut self, now: Now, wanted: &Wanted) -> Option<(usize, u64)> {
        let partition = wanted.partition;
        let Rest { sum, since_ms, .. } = self.rest_of(partition);
        if now.monotonic_ms < since_ms + REST_MS {
            return None;
        }
        let owners = &self.owners.all[usize::from(partition.0)];
        let is_for_it =
            |round: &Round| round.waits_for.len() == wanted.r - 1 && round.waits_for.iter().all(|other| owners.contains(other));
        if let Some(at) = self.confirming.gathered.iter().position(is_for_it) {
            return Some((at, sum));
        }
        let waits_for = self.others_to_ask(now, wanted)?;
        let reads = std::mem::take(&mut self.confirming.room);
        self.confirming.gathered.push(Round { waits_for, asked_ms: 0, due_ms: 0, reads });
        Some((self.confirming.gathered.len() - 1, sum))
    }

    /// Refreshes and returns a partition's cached hash. Requires: the partition exists.
    fn rest_of(&mut self, partition: PartitionId) -> Rest {
        let (store, now_ms) = (self.replica.store(), self.now.monotonic_ms);
        let changed_at = store.changed_at(partition);
        let rests = &mut self.confirming.rests;
        if rests.is_empty() {
            rests.resize(self.owners.all.len(), Rest { changed_at: Position(u64::MAX), sum: 0, since_ms: now_ms });
        }
        let rest = &mut rests[usize::from(partition.0)];
        if rest.changed_at != changed_at {
            let sum = store.summary(partition).1;
            // Not every record changes the partition's contents.
            let since_ms = if rest.sum == sum { rest.since_ms } else { now_ms };
            *rest = Rest { changed_at, sum, since_ms };
        }
        *rest
    }

    /// True if a read of this partition is likely to join a digest round.
    pub(in crate::peer) fn is_to_wait(&self, partition: PartitionId, r: Quorum) -> bool {
        let is_at_rest = |rest: &Rest| {
            rest.changed_at == self.replica.store().changed_at(partition) && self.now.monotonic_ms >= rest.since_ms + REST_MS
        };
        r != Quorum::Exactly(1) && self.confirming.rests.get(usize::from(partition.0)).is_some_and(is_at_rest)
    }

    /// Selects R - 1 other owners that are neither slow nor down. All reads of a batch select the same ones where possible.
    fn others_to_ask(&mut self, now: Now, wanted: &Wanted) -> Option<Others> {
        let mut owners = self.owner_paces(wanted.partition);
        self.try_the_slow(now, &wanted.key, &owners);
        self.shuffle(&mut owners);
        let quick = owners.iter().filter(|(owner, pace)| *owner != self.me && *pace == Pace::Quick);
        let others: Others = quick.map(|(owner, _)| *owner).take(wanted.r - 1).collect();
        (others.len() == wanted.r - 1).then_some(others)
    }

    /// Sends the digest requests of this batch.
    pub(in crate::peer) fn ask_to_confirm(&mut self, now: Now, outbox: &mut Vec<Output>) {
        for mut round in std::mem::take(&mut self.confirming.gathered) {
            let sums = round.reads.iter().map(|read| (read.wanted.partition, read.sum)).collect();
            let confirm = Message::Confirm(Confirm { operation: round.id(), sums });
            self.effects.send_to_all(round.waits_for.iter().copied().collect(), confirm);
            round.asked_ms = now.monotonic_ms;
            round.due_ms = self.paces.ask_together(&round.waits_for, now.monotonic_ms);
            self.confirming.asked.push_back(round);
        }
        self.flush_effects(outbox);
    }

    /// Responds to a digest request with the indexes of the hashes that this peer cannot confirm.
    pub(in crate::peer) fn on_confirm(&mut self, from: MemberId, confirm: &Confirm, outbox: &mut Vec<Output>) {
        let mut others = Vec::new();
        for (place, (partition, sum)) in (0..).zip(&confirm.sums) {
            if !self.holds_the_same(*partition, *sum) {
                others.push(place);
            }
        }
        let confirmed = Confirmed { operation: confirm.operation, others };
        self.respond(from, Message::Confirmed(confirmed), Position(0), outbox);
    }

    /// True if this peer owns a complete copy of the partition whose hash is `sum` and whose last change is durable.
    fn holds_the_same(&mut self, partition: PartitionId, sum: u64) -> bool {
        let is_known = usize::from(partition.0) < self.owners.all.len();
        if !is_known || !self.is_owner(partition) || !self.counts_for(partition) {
            return false;
        }
        let rest = self.rest_of(partition);
        (rest.sum == sum || is_broken(Rule::SumsUnread)) && self.told_after(rest.changed_at) <= self.released()
    }

    /// Handles a digest response, which lists the mismatches.
    pub(in crate::peer) fn on_confirmed(&mut self, now: Now, from: MemberId, confirmed: &Confirmed, outbox: &mut Vec<Output>) {
        let at = self.confirming.asked.iter().position(|round| round.id() == confirmed.operation);
        let took_ms = at.map(|at| now.monotonic_ms.saturating_sub(self.confirming.asked[at].asked_ms));
        self.paces.on_answered(from, confirmed.operation, took_ms, now.monotonic_ms);
        let Some(at) = at else { return };
        let round = &mut self.confirming.asked[at];
        round.waits_for.retain(|other| *other != from);
        for place in &confirmed.others {
            if let Some(read) = round.reads.get_mut(*place as usize) {
                read.is_confirmed = false;
            }
        }
        if round.waits_for.is_empty() {
            self.end_round(now, at, outbox);
        }
    }

    /// Serves the reads that every queried owner confirmed, and starts quorum reads for the rest.
    fn end_round(&mut self, now: Now, at: usize, outbox: &mut Vec<Output>) {
        let Some(mut round) = self.confirming.asked.remove(at) else { return };
        for other in &round.waits_for {
            self.paces.note_waited(*other, now.monotonic_ms.saturating_sub(round.asked_ms));
        }
        self.confirming.reads -= round.reads.len();
        let has_all = round.waits_for.is_empty();
        let store = self.replica.store();
        let found = store.look_ahead(round.reads.iter().map(|read| Some((read.wanted.partition, &read.wanted.key[..], true))));
        for (Waiting { wanted, sum, is_confirmed }, found) in round.reads.drain(..).zip(found) {
            // Local changes made since the request are unconfirmed.
            let is_confirmed = is_confirmed && has_all && self.rest_of(wanted.partition).sum == sum;
            if !(is_confirmed && self.answer_alone(now, &wanted, found, outbox)) {
                self.confirming.disturb(wanted.partition, now.monotonic_ms);
                self.begin_read(now, wanted, outbox);
            }
        }
        if round.reads.capacity() <= READS_KEPT_MAX {
            self.confirming.room = round.reads;
        }
    }

    /// Serves a read from the local copy, which R owners are known to hold. Returns false if that is not possible immediately.
    /// `found` is the prefetched lookup.
    fn answer_alone(&mut self, now: Now, wanted: &Wanted, found: Whereabouts, outbox: &mut Vec<Output>) -> bool {
        if !self.counts_for(wanted.partition) {
            return false;
        }
        let answered = wanted.r as u8;
        if wanted.path.is_root()
            && !wanted.wants_context
            && let Some((plain, value)) = self.plain_at_hand(wanted.partition, &wanted.key, found)
            && let Some(reply) = plain_found(&plain, value, answered, now.wall_ms)
        {
            self.reply(wanted.to, reply, Position(0), outbox);
            return true;
        }
        let Some(own) = self.at_hand(wanted.partition, &wanted.key) else { return false };
        let merged = Merged { entry: own.entry, answered, agreed: answered, stood_in: 0, behind: Vec::new() };
        let seal = wanted.wants_context.then(|| self.seal_keys());
        let reply = found_or_missing(&merged, &wanted.key, &wanted.path, now.wall_ms, wanted.last_writer_wins, seal);
        self.reply(wanted.to, reply, Position(0), outbox);
        true
    }

    /// Checks rounds that have exceeded the usual latency. Their reads fall back to quorum reads if the hedging budget allows or a
    /// queried owner is unresponsive. Treating a request as lost is budgeted too: when everything is late, few requests are
    /// actually lost, and quorum reads would multiply the load on a busy cluster.
    pub(in crate::peer) fn wake_confirming(&mut self, now: Now, outbox: &mut Vec<Output>) {
        while let Some(at) = self.confirming.asked.iter().position(|round| round.due_ms <= now.monotonic_ms) {
            let round = &self.confirming.asked[at];
            let waited_ms = now.monotonic_ms.saturating_sub(round.asked_ms);
            let is_lost = waited_ms >= WAIT_MS_MAX || (waited_ms >= CHECK_MS && self.asking_again.take_all(round.reads.len()));
            let is_late = round.waits_for.iter().any(|other| self.paces.is_late(*other, now.monotonic_ms));
            if is_lost || is_late || self.paces.may_hedge() {
                self.end_round(now, at, outbox);
            } else {
                self.confirming.asked[at].due_ms = now.monotonic_ms + LOOK_AGAIN_MS;
            }
        }
    }

    /// Falls back to quorum reads for the rounds waiting on a member that has become unreachable.
    pub(super) fn confirm_without(&mut self, now: Now, member: MemberId, outbox: &mut Vec<Output>) {
        while let Some(at) = self.confirming.asked.iter().position(|round| round.waits_for.contains(&member)) {
            self.end_round(now, at, outbox);
        }
    }
}
