//! Read explanations (`henge why`, `/why`) as JSON.

use super::KeyJson;
use crate::message::{Explained, ReadOutcome, VersionStatus, key_name};
use crate::ring::MemberId;
use crate::vclock::Dot;
use serde_json::json;

/// Renders a key's replicas and versions, and the result for each read quorum.
pub fn why_json(explained: &Explained) -> serde_json::Value {
    let names = |members: &[MemberId]| members.iter().map(|member| name_text(explained, *member)).collect::<Vec<_>>();
    let replicas = explained.replicas.iter().map(|replica| {
        json!({
            "name": replica.name, "address": replica.address, "member": replica.member.to_string(), "zone": replica.zone,
            "owner": replica.is_owner, "live": replica.is_live,
            "held": replica.held.as_ref().map(|held| json!({
                "readable": held.is_readable, "complete": held.complete, "versions": held.versions,
                "context_intervals": held.context_intervals, "hint_targets": names(&held.hint_targets),
            })),
        })
    });

    let versions = explained.versions.iter().map(|version| {
        json!({
            "version": dot_text(explained, version.dot),
            "actor": format!("{:016x}", version.dot.actor.0), "counter": version.dot.counter,
            "author": version.author.map(|author| name_text(explained, author)), "generation": version.dot.generation().0,
            "path": version.path, "kind": kind_text(version.kind), "bytes": version.bytes, "wall_ms": version.wall_ms,
            "expiry_ms": version.expiry_ms, "held_by": names(&version.held_by),
            "status": match version.status {
                VersionStatus::Shown => "shown", VersionStatus::SiblingNewest => "sibling_newest", VersionStatus::SiblingOlder => "sibling_older",
                VersionStatus::Expired => "expired", VersionStatus::Replaced => "replaced",
            },
            "superseded_at": names(&version.superseded_at),
            "concurrent": version.concurrent.iter().map(|dot| dot_text(explained, *dot)).collect::<Vec<_>>(),
        })
    });

    let quorums = explained.quorums.iter().map(|quorum| {
        let choices = quorum.choices.iter().map(|choice| {
            let outcome = match choice.outcome {
                ReadOutcome::Unreachable => "unreachable",
                ReadOutcome::Missing => "not_found",
                ReadOutcome::Found => "found",
            };
            json!({ "peers": names(&choice.members), "outcome": outcome, "same": choice.same })
        });
        json!({ "r": quorum.r, "choices": choices.collect::<Vec<_>>() })
    });

    json!({
        "key": KeyJson::new(key_name(&explained.key)), "path": explained.path, "group": KeyJson::new(&explained.group),
        "hash": format!("{:016x}", explained.hash), "partition": explained.partition, "partitions": explained.partitions,
        "replicas": replicas.collect::<Vec<_>>(), "versions": versions.collect::<Vec<_>>(), "more": explained.more,
        "quorums": quorums.collect::<Vec<_>>(),
    })
}

/// A member's name, or its abbreviated id if the response does not list it.
pub fn name_text(explained: &Explained, member: MemberId) -> String {
    let known = explained.replicas.iter().find(|replica| replica.member == member);
    known.map_or_else(|| member.to_string().chars().take(8).collect(), |replica| replica.name.clone())
}

/// Formats a dot as `peer-2:1763725000.7`: author, generation, and sequence number within that generation.
pub fn dot_text(explained: &Explained, dot: Dot) -> String {
    let author = explained.versions.iter().find(|version| version.dot == dot).and_then(|version| version.author);
    let author = author.map_or_else(|| format!("{:08x}", dot.actor.0 >> 32), |author| name_text(explained, author));
    format!("{author}:{}.{}", dot.generation().0, dot.counter - dot.generation().base())
}

/// A human-readable name for a version's kind.
pub fn kind_text(kind: u8) -> &'static str {
    ["bytes", "a scalar", "an array", "an empty object", "an amount", "an element", "a term", "typed bytes"]
        .get(usize::from(kind))
        .unwrap_or(&"unknown")
}
