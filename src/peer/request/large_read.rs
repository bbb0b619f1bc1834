//! Recognizes large reads before they start.
//!
//! A frontend cannot know the size of a reply in advance, and runs many reads at once. So it submits each as if it were small. One
//! that turns out to be large is handed back without any work, and runs when its client and the peer have room for it.
//!
//! Only an owner of the key knows its size. It paces the large reads that other peers forward, and those learn the size from the
//! reply.

use super::read_mode::ReadMode;
use crate::consensus::ConsensusMessage;
use crate::limits::{FORWARDED_REPLY_SHARE, LARGE_READ_COST_MIN, REPLY_BYTES_PER_COST};
use crate::message::values::BriefReply;
use crate::message::{Get, Lsn, Message, OperationId, Part, Reply, Request, Transaction, is_chunk_key};
use crate::peer::cluster::Cluster;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::peer::{Call, PeerMessage, outgoing};
use crate::ring::PartitionId;
use crate::storage::LookupHint;
use crate::vclock::sorted::RankQuery;
use crate::vclock::{MemberQuery, MemberReport};
use bytes::Bytes;

/// A page or range of up to this many members is small, whatever the size of its collection.
const SMALL_MEMBERS_MAX: u32 = 256;

/// The cost of a call if it is a large read, and otherwise `None`. A call for several whole values is never large, because it
/// leaves out the large ones.
pub(in crate::peer) fn large_read_cost(cluster: &Cluster, replica: &mut Replica, call: &Call) -> Option<usize> {
    match call {
        Call::Reads(keys) if keys.len() == 1 => cost_of_part(cluster, replica, &keys[0], ""),
        Call::Request(Request::Get(Get { key, path, .. })) => cost_of_part(cluster, replica, key, path),
        _ => cost_of_transaction(cluster, replica, call.transaction()?),
    }
}

/// The id, the cost and the timeout (milliseconds, or 0) of a large read that another peer forwards in this message.
#[inline]
pub(in crate::peer) fn forwarded_large_read(
    cluster: &Cluster,
    replica: &mut Replica,
    message: &PeerMessage,
) -> Option<(OperationId, usize, u32)> {
    match message {
        // Chunks have a congestion window of their own.
        PeerMessage::Data(Message::Forward(forward))
            if let Request::Get(get) = &forward.request
                && !is_chunk_key(&get.key) =>
        {
            Some((forward.operation, cost_of_part(cluster, replica, &get.key, &get.path)?, get.deadline_ms))
        }
        PeerMessage::Consensus(message)
            if let ConsensusMessage::Forward { id, transaction } = &**message
                && transaction.is_read_only() =>
        {
            Some((*id, cost_of_transaction(cluster, replica, transaction)?, transaction.deadline_ms))
        }
        _ => None,
    }
}

/// Ends one of a call's reads without the large value that an owner has sent, if too many already wait for the rest of their calls.
/// True if it did.
pub(super) fn leave_out_unless_room(cx: &mut Cx<'_>, replica: &Replica, to: outgoing::Part, key: &Bytes, reply: &Reply) -> bool {
    let Reply::Found(found) = reply else { return false };
    let Some(cost) = found.large_read_cost() else { return false };

    let bytes_max = replica.store().memory().bytes_max / FORWARDED_REPLY_SHARE;
    if cx.outgoing.groups.reserve(to, REPLY_BYTES_PER_COST * cost as usize, bytes_max) {
        return false;
    }

    cx.outgoing.groups.reply(to, BriefReply::Large { key: key.clone(), cost: Some(cost) }, Lsn(0), cx.outbox);
    true
}

/// Of a transaction that writes, only the values that it returns count.
fn cost_of_transaction(cluster: &Cluster, replica: &mut Replica, transaction: &Transaction) -> Option<usize> {
    let is_read_only = transaction.is_read_only();
    let reads = transaction.operations.iter().filter(|operation| is_read_only || operation.wants_value);
    reads.filter_map(|read| cost_of_part(cluster, replica, &read.key, &read.path)).reduce(usize::saturating_add)
}

/// The cost of reading a whole key, if that is a large read.
#[inline]
pub(super) fn cost_of_value(replica: &Replica, partition: PartitionId, key: &[u8], lookup: LookupHint) -> Option<usize> {
    Some(replica.store().read_cost(partition, key, lookup)).filter(|cost| *cost >= LARGE_READ_COST_MIN)
}

fn cost_of_part(cluster: &Cluster, replica: &mut Replica, key: &Bytes, path: &str) -> Option<usize> {
    let partition = cluster.partition_to_serve(key).ok().filter(|partition| cluster.is_owner(*partition))?;
    let cost = cost_of_value(replica, partition, key, LookupHint::default())?;
    if Get::parse_snapshot_path(path).is_some() {
        // A backup limits the bytes of its reads itself.
        return None;
    }
    if !replica.store().is_collection(partition, key) {
        return Some(cost);
    }

    let (mode, path) = ReadMode::of(Part::Path(path.to_string())).ok()?;
    let is_large = match mode {
        ReadMode::Value => path.is_root(),
        ReadMode::Snapshot { .. } => false,
        ReadMode::Sample(selection) => selection.is_whole(),
        ReadMode::Cardinality { query: MemberQuery::Page(page), .. } => page.members > SMALL_MEMBERS_MAX,
        ReadMode::Cardinality { query: MemberQuery::Ranks(query), .. } => is_long_range(cluster, replica, partition, key, *query),
    };
    is_large.then_some(cost)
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
