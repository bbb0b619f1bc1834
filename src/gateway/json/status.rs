//! Peer status as JSON.

use super::KeyJson;
use crate::message::{ExchangeStatus, HintStatus, IndexStatus, LinkStatus, Quorum, Status, SyncMode, ViewState};
use crate::ring::MemberId;
use serde_json::json;
use std::collections::BTreeMap;

fn index_json(IndexStatus { prefix, path, keys, bytes, is_ready }: &IndexStatus) -> serde_json::Value {
    json!({ "prefix": KeyJson::new(prefix), "path": path, "keys": keys, "bytes": bytes, "is_ready": is_ready })
}

/// The name of a gossip state.
pub fn state_text(state: ViewState) -> &'static str {
    match state {
        ViewState::Alive => "alive",
        ViewState::Suspect => "suspect",
        ViewState::Dead => "dead",
    }
}

/// A WAL sync mode in the syntax of `--sync`.
pub fn sync_text(sync: SyncMode) -> String {
    match sync {
        SyncMode::Always => "always".to_string(),
        SyncMode::Interval(ms) => format!("interval:{ms}"),
        SyncMode::Never => "never".to_string(),
    }
}

/// R or W as the options spell it.
pub(crate) fn quorum_text(quorum: Quorum) -> String {
    match quorum {
        Quorum::Default => "quorum".into(),
        Quorum::Exactly(count) => count.to_string(),
        Quorum::All => "all".into(),
    }
}

/// Renders a peer's status under the given name and address.
pub fn status_json(name: &str, address: &str, status: &Status) -> serde_json::Value {
    let Status { member, links, exchanges: comparisons, gossip } = status;
    let views: BTreeMap<MemberId, _> = gossip.others.iter().map(|view| (view.member, view)).collect();
    let link = |link: &LinkStatus| match views.get(&link.member) {
        None => json!({ "name": link.name, "address": link.address, "up": link.up }),
        Some(view) => json!({
            "name": link.name,
            "address": link.address,
            "up": link.up,
            "state": state_text(view.state),
            "since_ms": view.since_ms,
            "generation": view.generation.0,
            "incarnation": view.incarnation,
            "incomplete": view.incomplete,
            "wall_offset_ms": view.wall_offset_ms,
        }),
    };
    let links: Vec<_> = links.iter().map(link).collect();
    let comparisons: Vec<_> = comparisons.iter().map(|exchange| exchange_json(exchange, status)).collect();

    json!({
        "name": name,
        "address": address,
        "state": if member.cluster.is_some() { "up" } else { "standing by" },
        "member": member.member.to_string(),
        "cluster": member.cluster.map(|cluster| cluster.to_string()),
        "generation": member.generation.0,
        "version": member.version,
        "sync": sync_text(member.sync),
        "uptime_ms": member.uptime_ms,
        "partitions": member.partitions,
        "keys": member.keys,
        "contexts": member.contexts,
        "log_bytes": member.log_bytes,
        "trie_bytes": member.trie_bytes,
        "memory_bytes_max": member.memory_bytes_max,
        "memory_held_bytes": member.memory_held_bytes,
        "memory_cache_bytes": member.memory_cache_bytes,
        "in_flight": member.in_flight,
        "requests": member.requests,
        "repairs": member.repairs,
        "hints": member.hints.iter().map(hint_backlog_json).collect::<Vec<_>>(),
        "hints_full": member.hints_full,
        "shared": member.shared,
        "in_step": member.in_step,
        "hedges": member.hedges,
        "stood_in": member.stood_in,
        "incomplete_partitions": member.incomplete_partitions,
        "exchanges_done": member.exchanges_done,
        "exchanges_needed": member.exchanges_needed,
        "open_gaps": member.open_gaps,
        "alarms": member.alarms,
        "scrub_rounds": member.scrub_rounds,
        "scrubbed_bytes": member.scrubbed_bytes,
        "scrub_damage": member.scrub_damage,
        "index_bytes": member.index_bytes,
        "indexes": Vec::from_iter(member.indexes.iter().map(index_json)),
        "links": links,
        "exchanges": comparisons,
        "incarnation": gossip.incarnation,
        "local_health": gossip.local_health,
        "clock_trouble": gossip.clock_trouble,
    })
}

fn hint_backlog_json(backlog: &HintStatus) -> serde_json::Value {
    json!({
        "name": backlog.name,
        "hints": backlog.hints,
        "bytes": backlog.bytes,
        "oldest_ms": backlog.oldest_ms,
        "delivered": backlog.delivered,
        "in_flight": backlog.in_flight,
    })
}

fn exchange_json(exchange: &ExchangeStatus, status: &Status) -> serde_json::Value {
    let name = status.links.iter().find(|link| link.member == exchange.member).map(|link| link.name.as_str());
    json!({
        "name": name,
        "partitions": exchange.partitions,
        "in_step": exchange.in_step,
        "all_within_ms": exchange.all_within_ms,
        "pulls": exchange.pulls,
        "keys": exchange.keys,
        "sent_bytes": exchange.sent_bytes,
        "received_bytes": exchange.received_bytes,
    })
}
