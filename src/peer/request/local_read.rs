//! Reads that the local replica answers alone.

use super::cardinality::reply_with_cardinality;
use super::feed::finish_feed_document;
use super::operation::{ReadParams, ReplyTo, send_reply};
use super::read_mode::ReadMode;
use super::read_reply::ReadReply;
use crate::coordinator::{Merged, document_reply, plain_reply};
use crate::message::Lsn;
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::storage::LookupHint;

/// Serves a read from the local copy, which R owners are known to hold. Returns false if that is not possible immediately.
/// `lookup` is the prefetched lookup.
pub(super) fn reply_from_local(cx: &mut Cx<'_>, replica: &mut Replica, params: &ReadParams, lookup: LookupHint) -> bool {
    if !replica.counts_as_complete(params.partition) {
        return false;
    }

    let answered = params.r as u8;
    let is_for_update = matches!(params.to, ReplyTo::Update(_));
    let is_of_value = matches!(params.mode, ReadMode::Value);
    // Of the updates, mainly increments read a whole value, and a counter is no string.
    let expects_counter = is_for_update && is_of_value;
    if params.path.is_root()
        && !expects_counter
        && !params.wants_context
        && !matches!(params.mode, ReadMode::Snapshot { .. })
        && let Some((plain, value)) = replica.read_local_plain(cx.cluster, params.partition, &params.key, lookup)
        && let Some(reply) = plain_reply(&plain, value, answered, cx.now.wall_ms)
    {
        send_reply(cx, params.to, reply, Lsn(0));
        return true;
    }

    if params.path.is_root()
        && is_of_value
        && !is_for_update
        && let Some(document) = replica.read_local_document(cx, params.partition, &params.key, lookup)
    {
        let signing_keys = params.wants_context.then(|| cx.cluster.signing_keys());
        let reply = document_reply(document.rendered, document.context, &params.key, signing_keys, answered);
        match params.to {
            ReplyTo::Feed(feed) => finish_feed_document(cx, feed, &params.key, reply, document.hash),
            to => send_reply(cx, to, reply, Lsn(0)),
        }
        return true;
    }

    if let Some(cardinality) = params.count_locally(cx.cluster, replica) {
        reply_with_cardinality(cx, params, cardinality, answered);
        return true;
    }

    let selection = params.selection(cx.cluster, replica, lookup);
    let Some(local) =
        replica.read_local(cx.cluster, params.partition, &params.key, selection.as_deref(), lookup, params.to.reuse())
    else {
        return false;
    };
    let merged = Merged { entry: local.entry, answered, agreed: answered, stood_in: 0, behind: Vec::new() };
    let reply = ReadReply {
        key: &params.key,
        path: &params.path,
        mode: &params.mode,
        last_writer_wins: params.last_writer_wins,
        wants_context: params.wants_context,
        is_partial: selection.is_some(),
    };
    reply.send(cx, replica, params.to, &merged);
    true
}
