//! Recognizes large reads before they start.
//!
//! A frontend cannot know the size of a reply in advance, and runs many reads at once. So it submits each as if it were small. One
//! that turns out to be large is handed back without any work, and runs when its client and the peer have room for it. The same
//! happens to one of medium size, but only while many of those are running.
//!
//! Only an owner of the key knows its size. It paces the reads of both sizes that other peers forward, and those learn the size from
//! the reply.

use super::forward::Forwarding;
use super::operation::ReplyTo;
use super::read_mode::ReadMode;
use crate::consensus::{ConsensusMessage, Proposal};
use crate::limits::{
    FORWARDED_REPLY_SHARE, LARGE_READ_COST_MIN, REPLY_BYTES_PER_COST, RESERVED_READ_COST_MIN, SILENCE_MS, VALUE_BYTES_MAX,
};
use crate::message::channel::ChannelCall;
use crate::message::values::BriefReply;
use crate::message::{FetchMode, Lsn, OperationId, Part, Reply, Request, TransactionRequest, is_chunk_key};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::{Call, PeerMessage, outgoing};
use crate::ring::{MemberId, PartitionId};
use crate::storage::LookupHint;
use crate::vclock::sorted::RankQuery;
use crate::vclock::{MemberQuery, MemberReport};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A page or range of up to this many members is small, unless the members themselves are large.
const SMALL_MEMBERS_MAX: u32 = 256;

/// The latest large value that each owner has sent for a frontend's reads of whole values.
#[derive(Default, Debug)]
pub(super) struct LargeReplies(BTreeMap<MemberId, LargeReply>);

#[derive(Debug)]
struct LargeReply {
    cost: u32,
    /// Until when the owner counts as busy with such replies (monotonic milliseconds).
    until_ms: u64,
}

impl LargeReplies {
    /// Handles the reply to a forwarded read. If too many large values already wait for the rest of their calls, ends the read
    /// without its value, and returns true.
    pub fn leave_out_unless_room(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        from: MemberId,
        to: ReplyTo,
        forwarding: &Forwarding,
        reply: &Reply,
    ) -> bool {
        let (ReplyTo::Part(part), Reply::Found(found)) = (to, reply) else { return false };
        let Some(cost) = found.reserved_cost() else { return false };

        self.0.retain(|_, earlier| cx.now.monotonic_ms < earlier.until_ms);
        self.0.insert(from, LargeReply { cost, until_ms: cx.now.monotonic_ms + SILENCE_MS });

        !reserve_reply(cx, replica, part, cost as usize) && leave_out(cx, to, forwarding, cost)
    }

    /// The likely cost of a late read, if its owner is still sending the large values of earlier ones.
    pub fn cost_if_queued(&self, cx: &Cx<'_>, forwarding: &Forwarding) -> Option<u32> {
        let mut latest = forwarding.waits_for().filter_map(|(owner, _)| self.0.get(&owner));
        latest.find(|reply| cx.now.monotonic_ms < reply.until_ms).map(|reply| reply.cost)
    }
}

/// Counts a reply of this cost while it waits for the rest of its call. False if too many do so already.
pub(super) fn reserve_reply(cx: &mut Cx<'_>, replica: &Replica, part: outgoing::Part, cost: usize) -> bool {
    let bytes_max = replica.store().memory().bytes_max / FORWARDED_REPLY_SHARE;
    cx.outgoing.groups.reserve(part, REPLY_BYTES_PER_COST * cost, bytes_max)
}

/// Tells the caller to repeat a forwarded read as a large one. False unless it is one of several reads of a call.
pub(super) fn leave_out(cx: &mut Cx<'_>, to: ReplyTo, forwarding: &Forwarding, cost: u32) -> bool {
    let (ReplyTo::Part(part), Some(Request::Read(read))) = (to, forwarding.request()) else { return false };
    if cx.outgoing.groups.is_alone(part) {
        return false;
    }

    cx.outgoing.groups.reply(part, BriefReply::Large { key: read.key.clone(), cost: Some(cost) }, Lsn(0), cx.outbox);
    true
}

/// The cost of what a call reads; `None` if that is too little to reserve. A call for several whole values has none, because it
/// leaves out those that do not fit.
pub(in crate::peer) fn read_cost(cluster: &Cluster, replica: &mut Replica, call: &Call) -> Option<usize> {
    match call {
        Call::Reads(keys) if keys.len() == 1 => cost_of_part(cluster, replica, &keys[0], || Part::Whole),
        Call::Request(Request::Read(read)) => cost_of_part(cluster, replica, &read.key, || read.part.clone()),
        // The coordinator holds the entry of each owner. If it has none itself, it must expect large ones.
        Call::Request(Request::Why(why)) => {
            let partition = cluster.partition_of(&why.key);
            let is_owner = cluster.is_owner(partition);
            let cost = if is_owner { cost_of_part(cluster, replica, &why.key, || Part::Whole)? } else { VALUE_BYTES_MAX };
            Some(cost * cluster.owners_of(partition).len())
        }
        _ => cost_of_transaction(cluster, replica, call.transaction()?),
    }
}

/// The cost of a call that lists many topics, and otherwise `None`. `subscription_bytes` is the memory of all subscriptions.
pub(in crate::peer) fn cost_of_channel_call(call: &ChannelCall, subscription_bytes: usize) -> Option<usize> {
    /// A list shares its names with the subscriptions, and takes about 1/n of their memory.
    const LIST_SHARE: usize = 4;

    let cost = subscription_bytes / LIST_SHARE / REPLY_BYTES_PER_COST;
    (matches!(call, ChannelCall::ListTopics) && cost >= LARGE_READ_COST_MIN).then_some(cost)
}

/// The id, the cost and the timeout (milliseconds, or 0) of a large read that another peer forwards or fetches in this message.
#[inline]
pub(in crate::peer) fn forwarded_large_read(
    cluster: &Cluster,
    replica: &mut Replica,
    message: &PeerMessage,
) -> Option<(OperationId, usize, u32)> {
    match message {
        // Chunks have a congestion window of their own.
        PeerMessage::Forwarding(message)
            if let Some(Request::Read(read)) = message.request()
                && !is_chunk_key(&read.key) =>
        {
            let cost = cost_of_part(cluster, replica, &read.key, || read.part.clone())?;
            Some((message.id, cost, read.deadline_ms))
        }
        PeerMessage::Fetch(fetch) if fetch.mode != FetchMode::Dots && !is_chunk_key(&fetch.key) => {
            Some((fetch.operation, cost_of_part(cluster, replica, &fetch.key, || Part::Whole)?, 0))
        }
        PeerMessage::Consensus(messages) if let [message] = &messages[..] => proposed_large_read(cluster, replica, message),
        _ => None,
    }
}

/// Like [`forwarded_large_read`], for one consensus message.
#[inline]
pub(in crate::peer) fn proposed_large_read(
    cluster: &Cluster,
    replica: &mut Replica,
    message: &ConsensusMessage,
) -> Option<(OperationId, usize, u32)> {
    match message {
        ConsensusMessage::Propose(Proposal { id, transaction, .. }) if transaction.is_read_only() => {
            Some((*id, cost_of_transaction(cluster, replica, transaction)?, transaction.deadline_ms))
        }
        _ => None,
    }
}

/// Of a transaction that writes, only the values that it returns count.
fn cost_of_transaction(cluster: &Cluster, replica: &mut Replica, transaction: &TransactionRequest) -> Option<usize> {
    let is_read_only = transaction.is_read_only();
    let reads = transaction.steps.iter().filter(|step| is_read_only || step.wants_value);
    reads.filter_map(|read| cost_of_part(cluster, replica, &read.key, || read.part.clone())).reduce(usize::saturating_add)
}

/// True for the cost of a large read.
#[inline]
pub(super) fn is_large(cost: &usize) -> bool {
    *cost >= LARGE_READ_COST_MIN
}

/// The cost of reading a whole key; `None` if that is too little to reserve.
#[inline]
pub(super) fn cost_of_value(replica: &Replica, partition: PartitionId, key: &[u8], lookup: LookupHint) -> Option<usize> {
    Some(replica.store().read_cost(partition, key, lookup)).filter(|cost| *cost >= RESERVED_READ_COST_MIN)
}

/// Like [`cost_of_value`], for a part of any key. `None` also if this peer does not own it.
pub(in crate::peer) fn cost_of_part(
    cluster: &Cluster,
    replica: &mut Replica,
    key: &Bytes,
    part: impl FnOnce() -> Part,
) -> Option<usize> {
    let partition = cluster.partition_to_serve(key).ok().filter(|partition| cluster.is_owner(*partition))?;
    let cost = cost_of_value(replica, partition, key, LookupHint::default())?;

    if !is_large(&cost) {
        return matches!(part(), Part::Whole | Part::Path(_)).then_some(cost);
    }

    let (mode, path) = ReadMode::of(part()).ok()?;
    if matches!(mode, ReadMode::Snapshot { .. }) {
        // A backup limits the bytes of its reads itself.
        return None;
    }
    if !replica.store().is_collection(partition, key) {
        return Some(cost);
    }

    let members = members_read(&mode);
    let reads_all = match mode {
        ReadMode::Value => path.is_root(),
        ReadMode::Snapshot { .. } | ReadMode::Prior(_) => false,
        ReadMode::Sample(paths) => paths.iter().any(|path| path.is_root()),
        ReadMode::Cardinality { query: MemberQuery::Page(page), .. } => page.members > SMALL_MEMBERS_MAX,
        ReadMode::Cardinality { query: MemberQuery::Ranks(query), .. } => is_long_range(cluster, replica, partition, key, *query),
    };
    if reads_all {
        return Some(cost);
    }

    // A few long members cost as much as a string of their size.
    let bytes = replica.store().largest_leaf(partition, key).map_or(cost, |largest| cost.min(members.saturating_mul(largest)));
    Some(bytes / REPLY_BYTES_PER_COST).filter(is_large)
}

/// The most members that a read of a few of them returns, with the one that shows the collection's type.
fn members_read(mode: &ReadMode) -> usize {
    let named = match mode {
        ReadMode::Value | ReadMode::Snapshot { .. } | ReadMode::Prior(_) => 0,
        ReadMode::Sample(paths) => paths.len(),
        ReadMode::Cardinality { query: MemberQuery::Page(page), .. } => page.members as usize,
        ReadMode::Cardinality { query: MemberQuery::Ranks(query), .. } => query.limit.min(SMALL_MEMBERS_MAX) as usize,
    };
    named + 1
}

/// True also if the members cannot be counted now, for example because they are only on disk.
fn is_long_range(cluster: &Cluster, replica: &mut Replica, partition: PartitionId, key: &Bytes, query: RankQuery) -> bool {
    if query.limit <= SMALL_MEMBERS_MAX {
        return false;
    }

    let skipped = query.offset;
    let count = MemberQuery::Ranks(Box::new(RankQuery { limit: 0, ..query }));
    match replica.read_cardinality(cluster, partition, key, &count).map(|local| local.report) {
        Some(MemberReport::Ranks(ranked)) => ranked.count.saturating_sub(skipped) > SMALL_MEMBERS_MAX,
        _ => true,
    }
}
