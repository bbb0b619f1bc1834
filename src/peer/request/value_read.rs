//! Majority reads of whole values in batches, which any peer coordinates in one round trip.
//!
//! Forwarding would send each read to an owner, which would then ask another: among nine peers, a pipeline would take 80 messages
//! on as many links. Here it takes one message to each owner that is needed, and one back. A peer that owns the key asks for
//! hashes, and compares them with its own. Any other also asks one owner for the entry.
//!
//! This is only a fast path. A read becomes an ordinary request if the hashes differ, or an owner cannot answer at once or in time.

use super::Requests;
use super::admit::{deadline, read_params};
use super::hedge::probe_slow_owners;
use super::operation::{ReplyTo, send_reply};
use crate::broken::mutant;
use crate::coordinator::{Merged, Responsiveness, found_or_missing};
use crate::limits::{DIGEST_READ_IDLE_MS, VALUE_ANSWER_BYTES_MAX, VALUE_QUERIES_MAX};
use crate::message::values::{BriefReply, PROTOCOL_VALUES, ValueAnswer, ValueMessage, ValueQuery, value_read};
use crate::message::{Lsn, OperationId, Request};
use crate::peer::env::Cx;
use crate::peer::outgoing::Part;
use crate::peer::replica::Replica;
use crate::peer::{Effect, Origin, PeerMessage};
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use crate::vclock::{Path, plain, unpack};
use bytes::{Buf, Bytes};
use smallvec::{SmallVec, smallvec};
use std::collections::VecDeque;

/// The reads that wait for answers.
#[derive(Default, Debug)]
pub(super) struct ValueReads {
    /// The reads of the current batch.
    unsent: Round,
    /// Oldest first.
    sent: VecDeque<Round>,
    /// The number of reads in all rounds that have not ended.
    count: usize,
    /// For each partition, until when its reads avoid this path after it has failed (monotonic milliseconds).
    avoided_until_ms: Vec<u64>,
}

/// Reads whose queries are sent together.
#[derive(Default, Debug)]
struct Round {
    id: OperationId,
    /// A read is `None` once it has ended.
    reads: Vec<Option<Read>>,
    /// The owners that have yet to answer.
    targets: Vec<Target>,
    sent_ms: u64,
    /// When to check next whether to stop waiting (monotonic milliseconds).
    due_ms: u64,
}

#[derive(Debug)]
struct Target {
    member: MemberId,
    /// Empty once they have been sent.
    queries: Vec<ValueQuery>,
    /// The index in the round of each query's read.
    reads: Vec<u32>,
}

#[derive(Debug)]
struct Read {
    to: Part,
    key: Bytes,
    partition: PartitionId,
    source: Source,
    missing_answers: u8,
    /// The hash in all answers so far, and the entry if one had it.
    agreed: Option<ValueAnswer>,
}

/// Where a read's value comes from.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Source {
    /// The local replica, if the others have its hash of the partition. That spares them a lookup, but any write changes it.
    LocalByPartition,
    /// The local replica, if the others have its hash of the key.
    LocalByKey,
    /// The first of the owners that were asked.
    Remote,
}

impl ValueReads {
    pub fn len(&self) -> usize {
        self.count
    }

    /// The earliest timeout of a round (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        self.sent.iter().map(|round| round.due_ms).min()
    }
}

impl Read {
    /// Adds an owner's answer. False if there is none, or if it differs from an earlier one.
    #[inline]
    fn accept(&mut self, answer: Option<ValueAnswer>) -> bool {
        let Some(answer) = answer else { return false };
        self.missing_answers -= 1;
        let mut is_equal = self.agreed.as_ref().is_none_or(|agreed| agreed.hash == answer.hash);
        mutant!(ValueHashesUnread, is_equal = true);
        if self.agreed.is_none() || !answer.entry.is_empty() {
            self.agreed = Some(answer);
        }
        is_equal
    }
}

impl Requests {
    /// Starts a frontend's reads, which get one response.
    pub fn read_values(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: Origin, keys: Vec<Bytes>) {
        let parts = cx.outgoing.groups.open(from, keys.len(), None, cx.outbox);
        self.value_reads.unsent.reads.reserve(keys.len());
        for (to, key) in parts.zip(keys) {
            match self.admit_key(cx.cluster, replica, &key, LookupHint::default()) {
                Ok(partition) => match self.choose_targets(cx, partition, &key) {
                    Some(targets) => self.query_owners(cx, replica, &targets, partition, to, key),
                    None => self.read_as_request(cx, replica, to, key),
                },
                Err(rejection) => send_reply(cx, ReplyTo::Part(to), rejection.into(), Lsn(0)),
            }
        }
    }

    fn read_as_request(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, to: Part, key: Bytes) {
        self.admit(cx, replica, ReplyTo::Part(to), &mut Request::Get(value_read(key)), LookupHint::default());
    }

    /// The nearest other owners that complete a majority, as indexes into the targets of the unsent round. Among equals, those that
    /// are asked anyway come first. `None` if the read should be an ordinary request.
    #[inline]
    fn choose_targets(&mut self, cx: &mut Cx<'_>, partition: PartitionId, key: &Bytes) -> Option<SmallVec<[usize; 2]>> {
        let owners = cx.cluster.owners_of(partition);
        let needed = owners.len() / 2 + 1 - usize::from(cx.cluster.is_owner(partition));
        let avoided_until_ms = self.value_reads.avoided_until_ms.get(usize::from(partition.0));
        if needed == 0
            || !cx.cluster.is_fit_to_coordinate()
            || avoided_until_ms.is_some_and(|until_ms| cx.now.monotonic_ms < *until_ms)
        {
            return None;
        }

        let targets = &self.value_reads.unsent.targets;
        let position = |targets: &[Target], owner: MemberId| targets.iter().position(|target| target.member == owner);
        if cx.cluster.is_one_site() {
            let chosen: SmallVec<_> = owners.iter().filter_map(|owner| position(targets, *owner)).take(needed).collect();
            if chosen.len() == needed {
                return Some(chosen);
            }
        }

        let mut ranked = cx.health().classify(cx.cluster.owners_of(partition));
        probe_slow_owners(cx, key, &ranked);
        self.order_for_read(cx.cluster, &mut ranked);
        ranked.sort_by_key(|(owner, _)| (cx.cluster.distance(*owner), position(targets, *owner).is_none()));

        let targets = &mut self.value_reads.unsent.targets;
        let mut chosen = SmallVec::new();
        for (member, responsiveness) in ranked {
            let is_usable = responsiveness == Responsiveness::Quick && cx.cluster.protocol_of(member) >= Some(PROTOCOL_VALUES);
            if is_usable && member != cx.cluster.me() {
                chosen.push(position(targets, member).unwrap_or_else(|| {
                    targets.push(Target { member, queries: Vec::with_capacity(16), reads: Vec::with_capacity(16) });
                    targets.len() - 1
                }));
                if chosen.len() == needed {
                    return Some(chosen);
                }
            }
        }
        None
    }

    #[inline]
    fn query_owners(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        targets: &[usize],
        partition: PartitionId,
        to: Part,
        key: Bytes,
    ) {
        let source = if !cx.cluster.is_owner(partition) {
            Source::Remote
        } else if self.idle_partition_hash(cx, replica, partition).is_some() {
            Source::LocalByPartition
        } else {
            Source::LocalByKey
        };

        let round = &mut self.value_reads.unsent;
        for (nth, index) in targets.iter().enumerate() {
            let target = &mut round.targets[*index];
            target.reads.push(round.reads.len() as u32);
            target.queries.push(match source {
                Source::LocalByPartition => ValueQuery::Partition(partition),
                Source::Remote if nth == 0 => ValueQuery::Entry(key.clone()),
                Source::LocalByKey | Source::Remote => ValueQuery::Digest(key.clone()),
            });
        }

        round.reads.push(Some(Read { to, key, partition, source, missing_answers: targets.len() as u8, agreed: None }));
        self.value_reads.count += 1;
        self.resend_budget.deposit();
        if round.reads.len() == VALUE_QUERIES_MAX {
            self.send_value_queries(cx);
        }
    }

    /// Sends the queries of this batch.
    #[inline]
    pub fn send_value_queries(&mut self, cx: &mut Cx<'_>) {
        self.value_reads.unsent.targets.retain(|target| !target.reads.is_empty());
        if self.value_reads.unsent.targets.is_empty() {
            return;
        }

        let mut round = Round { id: cx.next_operation_id(), ..std::mem::take(&mut self.value_reads.unsent) };
        for Target { member, queries, .. } in &mut round.targets {
            cx.latency.on_read_sent(*member, cx.now.monotonic_ms);
            send(cx, *member, ValueMessage::Queries(round.id, std::mem::take(queries)));
        }

        round.sent_ms = cx.now.monotonic_ms;
        round.due_ms = cx.latency.plan_shared_hedge(&round.members(), cx.now.monotonic_ms);
        self.value_reads.sent.push_back(round);
    }

    /// Handles another peer's queries, or its answers.
    pub fn on_value_message(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, from: MemberId, message: ValueMessage) {
        match message {
            ValueMessage::Queries(id, queries) => {
                let answers = self.answer(cx, replica, &queries);
                send(cx, from, ValueMessage::Answers(id, answers));
            }
            ValueMessage::Answers(id, answers) => self.on_answers(cx, replica, from, id, answers),
        }
    }

    fn answer(&mut self, cx: &Cx<'_>, replica: &mut Replica, queries: &[ValueQuery]) -> Vec<Option<ValueAnswer>> {
        let lookups = replica.store().prefetch(queries.iter().filter_map(|query| {
            let (ValueQuery::Digest(key) | ValueQuery::Entry(key)) = query else { return None };
            let partition = cx.cluster.partition_to_serve(key).ok().filter(|partition| cx.cluster.is_owner(*partition));
            Some(partition.map(|partition| (partition, &key[..], matches!(query, ValueQuery::Entry(_)))))
        }));

        let mut lookups = lookups.into_iter();
        let mut room = VALUE_ANSWER_BYTES_MAX;
        let answer = |query: &ValueQuery| {
            let (hash, entry) = match query {
                ValueQuery::Partition(partition) => (self.durable_partition_hash(cx, replica, *partition)?, Bytes::new()),
                ValueQuery::Digest(key) | ValueQuery::Entry(key) => {
                    let lookup = lookups.next()?;
                    let hash = replica.digest_at(cx.cluster, lookup.partition?, key, lookup)?;
                    if hash == 0 || matches!(query, ValueQuery::Digest(_)) {
                        (hash, Bytes::new())
                    } else {
                        (hash, replica.store_mut().read_packed(lookup.partition?, key, lookup)?)
                    }
                }
            };
            room = room.checked_sub(entry.len())?;
            Some(ValueAnswer { hash, entry })
        };
        queries.iter().map(answer).collect()
    }

    fn on_answers(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        from: MemberId,
        id: OperationId,
        answers: Vec<Option<ValueAnswer>>,
    ) {
        let rounds = &mut self.value_reads.sent;
        let position = rounds.iter().position(|round| round.id == id);
        let took_ms = position.map(|position| cx.now.monotonic_ms.saturating_sub(rounds[position].sent_ms));
        cx.latency.on_read_response(from, id, took_ms, cx.now.monotonic_ms);

        let Some(position) = position else { return };
        let round = &mut rounds[position];
        let Some(target) = round.targets.iter().position(|target| target.member == from) else { return };
        let target = round.targets.swap_remove(target);

        let mut agreed = Vec::with_capacity(target.reads.len());
        let mut failed = Vec::new();
        // A missing answer counts as a failed one, so that no read is left waiting.
        for (index, answer) in target.reads.into_iter().zip(answers.into_iter().chain(std::iter::repeat(None))) {
            let slot = &mut round.reads[index as usize];
            let Some(read) = slot.as_mut() else { continue };
            if !read.accept(answer) {
                failed.extend(slot.take());
            } else if read.missing_answers == 0 {
                agreed.extend(slot.take());
            }
        }
        if round.targets.is_empty() {
            rounds.remove(position);
        }
        self.value_reads.count -= agreed.len() + failed.len();

        let local = agreed.iter().filter(|read| read.source != Source::Remote);
        let mut lookups = replica.store().prefetch(local.map(|read| Some((read.partition, &read.key[..], true)))).into_iter();
        for read in agreed {
            let unserved = match read.source {
                Source::Remote => finish_remote(cx, read),
                _ => self.finish_local(cx, replica, read, lookups.next().unwrap_or_default()),
            };
            failed.extend(unserved);
        }

        for read in failed {
            self.fall_back(cx, replica, read);
        }
    }

    /// Serves a read from the local replica. Returns the read if the local hash differs from that of the other owners.
    #[inline]
    fn finish_local(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, read: Read, lookup: LookupHint) -> Option<Read> {
        let own = match read.source {
            Source::LocalByPartition => self.durable_partition_hash(cx, replica, read.partition),
            _ => replica.digest_at(cx.cluster, read.partition, &read.key, lookup),
        };
        let mut is_equal = own.is_some() && own == read.agreed.as_ref().map(|agreed| agreed.hash);
        mutant!(OwnValueHashUnread, is_equal = true);
        if !is_equal {
            return Some(read);
        }

        cx.stats.counts_mut().gets += 1;
        if let Some((header, value)) = replica.read_local_plain(cx.cluster, read.partition, &read.key, lookup)
            && header.is_bytes_at(cx.now.wall_ms)
        {
            cx.outgoing.groups.reply(read.to, BriefReply::Bytes(value), Lsn(0), cx.outbox);
            return None;
        }

        let to = ReplyTo::Part(read.to);
        match read_params(cx, to, &mut value_read(read.key), read.partition, deadline(cx.now, 0)) {
            Ok(params) => self.finish_confirmed(cx, replica, params, lookup),
            Err(rejection) => send_reply(cx, to, rejection.into(), Lsn(0)),
        }
        None
    }

    /// The partition's next reads are likely to fail too, since its keys are being written or are on disk.
    #[cold]
    fn fall_back(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, read: Read) {
        if read.source == Source::LocalByPartition {
            self.digest_reads.back_off(read.partition, cx.now.monotonic_ms);
        } else {
            let avoided_until_ms = &mut self.value_reads.avoided_until_ms;
            avoided_until_ms.resize(cx.cluster.partition_count(), 0);
            avoided_until_ms[usize::from(read.partition.0)] = cx.now.monotonic_ms + DIGEST_READ_IDLE_MS;
        }
        self.read_as_request(cx, replica, read.to, read.key);
    }

    /// Turns the remaining reads of a round into ordinary requests.
    fn abandon_round(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, position: usize) {
        let Some(round) = self.value_reads.sent.remove(position) else { return };
        for target in &round.targets {
            cx.latency.record_wait(target.member, cx.now.monotonic_ms.saturating_sub(round.sent_ms));
        }
        for read in round.reads.into_iter().flatten() {
            self.value_reads.count -= 1;
            self.read_as_request(cx, replica, read.to, read.key);
        }
    }

    /// Checks the rounds that have exceeded the usual latency.
    pub fn wake_value_reads(&mut self, cx: &mut Cx<'_>, replica: &mut Replica) {
        while let Some(position) = self.value_reads.sent.iter().position(|round| round.due_ms <= cx.now.monotonic_ms) {
            let round = &self.value_reads.sent[position];
            let members = round.members();
            let sent_ms = round.sent_ms;
            let reads = round.reads.iter().flatten().count();
            match self.next_round_check(cx, &members, sent_ms, reads) {
                Some(due_ms) => self.value_reads.sent[position].due_ms = due_ms,
                None => self.abandon_round(cx, replica, position),
            }
        }
    }

    /// Abandons the rounds that wait for a member for which `is_lost` holds.
    pub(super) fn abandon_value_reads(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, is_lost: impl Fn(MemberId) -> bool) {
        self.send_value_queries(cx);
        let is_affected = |round: &Round| round.targets.iter().any(|target| is_lost(target.member));
        while let Some(position) = self.value_reads.sent.iter().position(is_affected) {
            self.abandon_round(cx, replica, position);
        }
    }
}

impl Round {
    fn members(&self) -> SmallVec<[MemberId; 8]> {
        self.targets.iter().map(|target| target.member).collect()
    }
}

/// Serves a read from the entry that an owner has sent. Returns the read if the entry cannot be decoded.
#[inline]
fn finish_remote(cx: &mut Cx<'_>, mut read: Read) -> Option<Read> {
    let Some(ValueAnswer { hash, mut entry }) = read.agreed.take() else { return Some(read) };
    let reply = match plain(&entry) {
        Some(header) if header.is_bytes_at(cx.now.wall_ms) => {
            entry.advance(header.value.start);
            BriefReply::Bytes(entry)
        }
        _ if hash == 0 => BriefReply::Missing,
        _ => {
            let Ok(entry) = unpack(&entry) else { return Some(read) };
            let answered = (cx.cluster.owners_of(read.partition).len() / 2 + 1) as u8;
            let merged = Merged { entry, answered, agreed: answered, stood_in: 0, behind: Vec::new() };
            BriefReply::take(&mut found_or_missing(&merged, &read.key, &Path::ROOT, cx.now.wall_ms, true, None))
        }
    };

    cx.stats.counts_mut().gets += 1;
    cx.outgoing.groups.reply(read.to, reply, Lsn(0), cx.outbox);
    None
}

fn send(cx: &mut Cx<'_>, to: MemberId, message: ValueMessage) {
    cx.outbox.push(Effect::Send { to: smallvec![to], message: PeerMessage::Values(message), after: Lsn(0) });
}
