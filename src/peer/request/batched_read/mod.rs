//! The batched read: the reads of a batch reach their quorums together, in one round trip, by comparing hashes.
//!
//! Equal hashes imply equal state, so this is equivalent to a quorum read. If a partition is idle, an owner compares its Merkle
//! hash, which covers any read of any key. A frontend's reads of whole values otherwise compare the hash of the key, and a peer
//! that is no owner asks one owner for the entry. Forwarding them instead would cost a pipeline 80 messages among nine peers.
//!
//! A small key that is being written needs no other path. Its local entry is copied when the query is sent, which follows this peer's
//! earlier writes on the link, and both sides wait for their disks. No read joins a query that has left, since it must see the
//! writes that have ended meanwhile.
//!
//! A read continues as a general one (`read`) if the hashes differ, or an owner declines or is late.

mod answers;
mod hashes;
mod round;

pub(super) use hashes::PartitionHashes;

use super::Requests;
use super::admit::{deadline, read_params};
use super::hedge::{HEDGE_RETRY_MS, probe_slow_owners};
use super::large_read::{cost_of_value, is_large, reserve_reply};
use super::local_read::reply_from_local;
use super::operation::{ReadParams, ReplyTo, send_reply};
use crate::broken::unless_mutant;
use crate::coordinator::{Merged, Responsiveness, Target as ReadTarget, read_reply};
use crate::limits::VALUE_QUERIES_MAX;
use crate::message::values::{BriefReply, QueryResult, ValueAnswer, ValueMessage};
use crate::message::{Confirmed, Lsn, OperationId, PlainRead};
use crate::peer::cluster::health::Criterion;
use crate::peer::env::Cx;
use crate::peer::outgoing::Part;
use crate::peer::replica::Replica;
use crate::peer::{CHECK_MS, Origin};
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use crate::vclock::{Path, live_bytes, unpack};
use bytes::Bytes;
use round::{Read, Reader, Round, Source, Target};
use smallvec::SmallVec;
use std::collections::VecDeque;

/// After this long, a round is abandoned regardless of the retransmission budget.
const WAIT_MS_MAX: u64 = 4 * CHECK_MS;

/// The reads that wait for answers.
#[derive(Default, Debug)]
pub(super) struct BatchedReads {
    /// The reads of the current batch.
    unsent: Round,
    /// Oldest first.
    sent: VecDeque<Round>,
    /// The number of reads in all rounds that have not ended.
    count: usize,
}

/// Indexes into the targets of the unsent round.
type Targets = SmallVec<usize, 2>;

impl BatchedReads {
    pub fn len(&self) -> usize {
        self.count
    }

    /// The earliest timeout of a round (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.sent.iter().map(|round| round.due_ms).min()
    }
}

impl Requests {
    /// Starts a read that has been admitted: locally if R = 1, in a round if its partition is idle, or else as a general read.
    #[inline(always)]
    pub fn read(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams, lookup: LookupHint) {
        let partition = params.partition;
        if params.must_see.is_none() && cx.cluster.is_owner(partition) {
            if params.r == 1 {
                if reply_from_local(cx, replica, &params, lookup) {
                    return;
                }
            } else if let Some(source) = self.hashes.if_idle(cx, replica, partition).map(Source::LocalByPartition)
                && let Some(targets) = self.choose_targets(cx, partition, &params.key, source, params.r)
            {
                self.join_round(cx, replica, &targets, Reader::Admitted(Box::new(params)), partition, source);
                return;
            }
        }
        self.begin_read(cx, replica, params);
    }

    /// Starts a frontend's reads, which get one response.
    pub fn read_values(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: Origin, keys: Vec<Bytes>) {
        let parts = cx.outgoing.groups.open(from, keys.len(), cx.outbox);
        self.batched_reads.unsent.reads.reserve(keys.len());

        for (to, key) in parts.zip(keys) {
            self.recent_reads.on_read(&key, |key| self.eviction_policy.covers(key));
            if let Ok(partition) = self.admit_key(cx.cluster, replica, &key, LookupHint::default())
                && let Some(source) = self.source_of_value(cx, replica, partition)
                && let Some(targets) = self.choose_targets(cx, partition, &key, source, majority(cx, partition))
            {
                self.join_round(cx, replica, &targets, Reader::Value { to, key }, partition, source);
            } else {
                self.read_alone(cx, replica, Reader::Value { to, key });
            }
        }
    }

    #[inline]
    fn source_of_value(&mut self, cx: &Cx<'_>, replica: &Replica, partition: PartitionId) -> Option<Source> {
        if !cx.cluster.is_fit_to_coordinate() {
            return None;
        }
        if !cx.cluster.is_owner(partition) {
            return Some(Source::Remote);
        }
        Some(self.hashes.if_idle(cx, replica, partition).map_or(Source::LocalByKey, Source::LocalByPartition))
    }

    /// The nearest other owners that complete a quorum of `r`. Among equals, those that are asked anyway come first. `None` if
    /// none is needed, or too few are quick.
    #[inline]
    fn choose_targets(
        &mut self,
        cx: &mut Cx<'_>,
        partition: PartitionId,
        key: &Bytes,
        source: Source,
        r: usize,
    ) -> Option<Targets> {
        let owners = cx.cluster.owners_of(partition);
        let needed = r - usize::from(source != Source::Remote);
        if needed == 0 {
            return None;
        }

        let round = &self.batched_reads.unsent;
        let mut chosen = Targets::new();
        if cx.cluster.is_one_site() {
            for (index, target) in round.targets.iter().enumerate() {
                if owners.contains(&target.member) {
                    chosen.push(index);
                }
                if chosen.len() == needed {
                    return Some(chosen);
                }
            }
            chosen.clear();
        }

        let mut ranked = cx.health().classify(owners);
        probe_slow_owners(cx, key, &ranked);
        self.order_for_read(cx.cluster, &mut ranked);
        ranked.sort_by_key(|(owner, _)| (cx.cluster.distance(*owner), round.position_of(*owner).is_none()));

        let round = &mut self.batched_reads.unsent;
        for (member, responsiveness) in ranked {
            if member == cx.cluster.me() || responsiveness != Responsiveness::Quick {
                continue;
            }

            chosen.push(round.position_of(member).unwrap_or_else(|| {
                round.targets.push(Target { member, reads: Vec::with_capacity(16) });
                round.targets.len() - 1
            }));
            if chosen.len() == needed {
                return Some(chosen);
            }
        }
        None
    }

    #[inline]
    fn join_round(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        targets: &[usize],
        reader: Reader,
        partition: PartitionId,
        source: Source,
    ) {
        let round = &mut self.batched_reads.unsent;
        for index in targets {
            round.targets[*index].reads.push(Some(round.reads.len() as u32));
        }
        let first_target = targets[0] as u16;
        round.reads.push(Some(Read {
            reader,
            partition,
            source,
            first_target,
            missing_answers: targets.len() as u8,
            agreed: None,
        }));

        self.batched_reads.count += 1;
        self.resend_budget.deposit();
        if round.reads.len() == VALUE_QUERIES_MAX {
            self.send_read_round(cx, replica);
        }
    }

    /// Sends the queries of this batch.
    #[inline]
    pub fn send_read_round(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        if self.batched_reads.unsent.reads.is_empty() {
            self.batched_reads.unsent.targets.clear();
            return;
        }

        let mut round = Round { id: cx.next_operation_id(), ..std::mem::take(&mut self.batched_reads.unsent) };
        round.copy_local_entries(cx, replica);
        for (index, target) in round.targets.iter().enumerate() {
            // A read that found too few owners may have left one without a query.
            if !target.reads.is_empty() {
                round.send_to(cx, index);
            }
        }

        round.targets.retain(|target| !target.reads.is_empty());
        round.sent_ms = cx.now.monotonic_ms;
        round.due_ms = cx.latency.plan_shared_hedge(&round.members(), cx.now.monotonic_ms);
        self.batched_reads.sent.push_back(round);
    }

    /// Handles another peer's queries, or its answers.
    pub fn on_value_message(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, message: ValueMessage) {
        match message {
            ValueMessage::Queries(id, queries) => self.hashes.answer(cx, replica, from, id, &queries),
            ValueMessage::Answers(id, mut results) => self.on_answers(cx, replica, from, id, |nth, _| {
                results.get_mut(nth).map_or(QueryResult::Declined, |result| std::mem::replace(result, QueryResult::Omitted))
            }),
        }
    }

    /// Handles the short form of answers, which lists the hashes that differ.
    pub fn on_confirmed(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, confirmed: &Confirmed) {
        self.on_answers(cx, replica, from, confirmed.operation, |nth, read| {
            let hash = read.partition_hash().filter(|_| !confirmed.others.contains(&(nth as u32)));
            hash.map_or(QueryResult::Declined, |hash| QueryResult::Answered(ValueAnswer { hash, entry: Bytes::new() }))
        });
    }

    fn on_answers(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        from: MemberId,
        id: OperationId,
        mut result_of: impl FnMut(usize, &Read) -> QueryResult,
    ) {
        let rounds = &mut self.batched_reads.sent;
        let position = rounds.iter().position(|round| round.id == id);
        let took_ms = position.map(|position| cx.now.monotonic_ms.saturating_sub(rounds[position].sent_ms));
        cx.latency.on_read_response(from, id, took_ms, cx.now.monotonic_ms);

        let Some(position) = position else { return };
        let round = &mut rounds[position];
        let Some(target) = round.position_of(from) else { return };
        let unanswered = &mut round.targets[target].reads;

        let durable = replica.store().durable();
        let mut agreed = Vec::with_capacity(unanswered.len());
        let mut failed = Vec::new();
        let mut has_more = false;
        for (nth, index) in unanswered.iter_mut().enumerate() {
            let Some(slot) = index.map(|index| &mut round.reads[index as usize]) else { continue };
            let Some(read) = slot else { continue };
            let is_equal = match result_of(nth, read) {
                QueryResult::Answered(answer) => read.accept(answer),
                QueryResult::Declined => false,
                QueryResult::Omitted => {
                    has_more = true;
                    continue;
                }
            };

            *index = None;
            if !is_equal {
                failed.extend(slot.take());
            } else if read.missing_answers == 0 && read.needed_lsn() <= durable {
                agreed.extend(slot.take());
            } else if read.missing_answers == 0 {
                // It stays in the round, whose timer turns to the other owners if this peer's disk has stalled.
                round.unsynced_lsn = round.unsynced_lsn.max(Some(read.needed_lsn()));
            }
        }

        if has_more {
            // An owner whose disk has stalled must become late.
            cx.latency.on_read_sent(from, cx.now.monotonic_ms);
        } else {
            round.targets.swap_remove(target);
        }
        if round.has_ended() {
            rounds.remove(position);
        }
        self.finish_reads(cx, replica, agreed, failed);
    }

    /// Serves the reads that have waited only for the local disk.
    #[inline]
    pub fn finish_synced_reads(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        let durable = replica.store().durable();
        let is_synced = |round: &Round| round.unsynced_lsn.is_some_and(|lsn| lsn <= durable);

        while let Some(position) = self.batched_reads.sent.iter().position(is_synced) {
            let round = &mut self.batched_reads.sent[position];
            round.unsynced_lsn = None;
            let agreed = round.reads.iter_mut().filter_map(|slot| slot.take_if(|read| read.missing_answers == 0)).collect();
            if round.has_ended() {
                self.batched_reads.sent.remove(position);
            }
            self.finish_reads(cx, replica, agreed, Vec::new());
        }
    }

    /// Ends reads that have left their round.
    #[inline]
    fn finish_reads(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, agreed: Vec<Read>, mut failed: Vec<Read>) {
        self.batched_reads.count -= agreed.len() + failed.len();

        let local = agreed.iter().filter(|read| read.needs_replica());
        let mut lookups =
            replica.store().prefetch(local.map(|read| Some((read.partition, &read.reader.key()[..], true)))).into_iter();
        for read in agreed {
            let unserved = if read.needs_replica() {
                self.finish_local(cx, replica, read, lookups.next().unwrap_or_default())
            } else {
                finish_from_entry(cx, replica, read)
            };
            failed.extend(unserved);
        }

        for read in failed {
            self.fall_back(cx, replica, read);
        }
    }

    /// Serves a read from the local replica. Returns the read if that replica differs from the others.
    #[inline]
    fn finish_local(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, read: Read, lookup: LookupHint) -> Option<Read> {
        // The local replica may have changed since the queries were sent.
        let own = match read.source {
            Source::LocalByPartition(_) => self.hashes.if_durable(cx, replica, read.partition),
            _ => replica.digest_at(cx.cluster, read.partition, read.reader.key(), lookup),
        };
        let is_equal =
            unless_mutant!(OwnValueHashUnread, own.is_some() && own == read.agreed.as_ref().map(|agreed| agreed.hash), true);
        if !is_equal {
            return Some(read);
        }

        match read.reader {
            Reader::Admitted(params) => self.finish_confirmed(cx, replica, *params, lookup),
            Reader::Value { to, key } if is_left_out(cx, replica, to, read.partition, &key, lookup) => {
                cx.outgoing.groups.reply(to, BriefReply::Large { key, cost: None }, Lsn(0), cx.outbox);
            }
            Reader::Value { to, key } => {
                cx.stats.counts_mut().gets += 1;
                if let Some(value) = replica.read_local_bytes(cx, read.partition, &key, lookup) {
                    cx.outgoing.groups.reply(to, BriefReply::Bytes(value), Lsn(0), cx.outbox);
                    return None;
                }

                let to = ReplyTo::Part(to);
                match read_params(cx, to, PlainRead::of_value(key), read.partition, deadline(cx.now, 0)) {
                    Ok(params) => self.finish_confirmed(cx, replica, params, lookup),
                    Err(rejection) => send_reply(cx, to, rejection.into(), Lsn(0)),
                }
            }
        }
        None
    }

    /// Serves a read whose state R owners are known to hold.
    #[inline]
    fn finish_confirmed(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, params: ReadParams, lookup: LookupHint) {
        if !reply_from_local(cx, replica, &params, lookup)
            && let Some(params) = self.wait_for_record(cx, replica, params)
        {
            self.hashes.back_off(params.partition, cx.now.monotonic_ms);
            self.begin_read(cx, replica, params);
        }
    }

    #[cold]
    fn fall_back(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, read: Read) {
        // Back off first, so that the read cannot join another round.
        self.hashes.back_off(read.partition, cx.now.monotonic_ms);
        self.read_alone(cx, replica, read.reader);
    }

    fn read_alone(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, reader: Reader) {
        match reader {
            Reader::Admitted(params) => self.begin_read(cx, replica, *params),
            Reader::Value { to, key } => {
                let owned = cx.cluster.partition_to_serve(&key).ok().filter(|partition| cx.cluster.is_owner(*partition));
                if owned.is_some_and(|partition| is_left_out(cx, replica, to, partition, &key, LookupHint::default())) {
                    return cx.outgoing.groups.reply(to, BriefReply::Large { key, cost: None }, Lsn(0), cx.outbox);
                }

                let to = ReplyTo::Part(to);
                if let Err(rejection) = self.admit_read(cx, replica, to, PlainRead::of_value(key), LookupHint::default(), None) {
                    send_reply(cx, to, rejection.into(), Lsn(0));
                }
            }
        }
    }

    /// Checks the rounds that have exceeded the usual latency.
    pub fn wake_read_rounds(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        let now_ms = cx.now.monotonic_ms;
        while let Some(position) = self.batched_reads.sent.iter().position(|round| round.due_ms <= now_ms) {
            let round = &mut self.batched_reads.sent[position];
            let waited_ms = now_ms.saturating_sub(round.sent_ms);
            let reads = round.reads.iter().flatten().count();

            // Treating a query as lost is budgeted: when everything is late, few are actually lost, and general reads would
            // multiply the load on a busy cluster.
            let is_lost = waited_ms >= WAIT_MS_MAX || (waited_ms >= CHECK_MS && self.resend_budget.take_all(reads));
            let is_late = round.targets.iter().any(|target| !cx.health().meets(target.member, Criterion::Prompt));
            if is_lost || is_late || cx.latency.may_hedge() {
                self.abandon_round(cx, replica, position);
            } else {
                round.due_ms = now_ms + HEDGE_RETRY_MS;
            }
        }
    }

    /// Abandons the rounds that wait for a member for which `is_lost` holds.
    pub(super) fn abandon_read_rounds(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, is_lost: impl Fn(MemberId) -> bool) {
        self.send_read_round(cx, replica);

        let is_affected = |round: &Round| round.targets.iter().any(|target| is_lost(target.member));
        while let Some(position) = self.batched_reads.sent.iter().position(is_affected) {
            self.abandon_round(cx, replica, position);
        }
    }

    fn abandon_round(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, position: usize) {
        let Some(round) = self.batched_reads.sent.remove(position) else { return };
        for target in &round.targets {
            cx.latency.record_wait(target.member, cx.now.monotonic_ms.saturating_sub(round.sent_ms));
        }

        for read in round.reads.into_iter().flatten() {
            self.batched_reads.count -= 1;
            self.fall_back(cx, replica, read);
        }
    }
}

/// True for a value that is read together with others, and is large or finds no room. They get one response, which could otherwise
/// be of any size.
#[inline]
fn is_left_out(cx: &mut Cx<'_>, replica: &Replica, to: Part, partition: PartitionId, key: &[u8], lookup: LookupHint) -> bool {
    let Some(cost) = cost_of_value(replica, partition, key, lookup) else { return false };
    !cx.outgoing.groups.is_alone(to) && (is_large(&cost) || !reserve_reply(cx, replica, to, cost))
}

fn majority(cx: &Cx<'_>, partition: PartitionId) -> usize {
    cx.cluster.owners_of(partition).len() / 2 + 1
}

/// Serves a read from the entry on which the owners agree. Returns the read if the entry cannot be decoded.
#[inline]
fn finish_from_entry(cx: &mut Cx<'_>, replica: &Replica, mut read: Read) -> Option<Read> {
    let Reader::Value { to, .. } = read.reader else { return Some(read) };
    let Some(ValueAnswer { hash, entry }) = read.agreed.take() else { return Some(read) };
    let reply = match live_bytes(entry, cx.now.wall_ms) {
        Ok(value) => BriefReply::Bytes(value),
        _ if hash == 0 => BriefReply::Missing,
        Err(entry) => {
            let Ok(entry) = unpack(&entry) else { return Some(read) };
            let answered = majority(cx, read.partition) as u8;
            let merged = Merged { entry, answered, agreed: answered, stood_in: 0, behind: Vec::new() };
            BriefReply::take(&mut read_reply(&merged, read.reader.key(), ReadTarget::Path(&Path::ROOT, None), cx.now.wall_ms, true))
        }
    };

    let is_unfit = |cost: &u32| !cx.outgoing.groups.is_alone(to) && !reserve_reply(cx, replica, to, *cost as usize);
    if let cost @ Some(_) = reply.reserved_cost().filter(is_unfit) {
        cx.outgoing.groups.reply(to, BriefReply::Large { key: read.reader.key().clone(), cost }, Lsn(0), cx.outbox);
    } else {
        cx.stats.counts_mut().gets += 1;
        cx.outgoing.groups.reply(to, reply, Lsn(0), cx.outbox);
    }
    None
}
