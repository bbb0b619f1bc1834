//! Reads that the local replica answers alone.

use super::cardinality::reply_with_cardinality;
use super::operation::{ReadParams, send_reply};
use super::read_mode::ReadMode;
use crate::coordinator::{Merged, found_or_missing, plain_found, sample_reply, snapshot_reply};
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
