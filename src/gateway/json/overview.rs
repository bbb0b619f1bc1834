//! A survey of the whole cluster as JSON, for the console.

use super::{RingChange, role_text};
use crate::activity::{Counters, Report, Summary};
use crate::gateway::health::{Health, Response};
use crate::gateway::text::{change_text, sort_by_peer_name};
use crate::gateway::zones::{Zone, Zones};
use crate::membership::{Phase, Route};
use crate::message::{Status, ViewState};
use crate::ops::redis::SerialUsage;
use crate::ring::{MemberId, MemberInfo};
use crate::server::names::DisplayNames;
use crate::server::{Ability, Principal, Survey};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Each member's position in `peers`, by which the other fields refer to it.
type Positions = BTreeMap<MemberId, usize>;

/// The body of `/overview`.
pub(crate) fn overview_json(survey: &Survey, viewer: &Principal) -> Value {
    let Survey { report, topology, .. } = survey;
    let members = members(survey);
    let positions: Positions = members.iter().zip(0..).map(|(member, position)| (member.member, position)).collect();
    let names = DisplayNames::new(&members);

    let mut statuses = survey.statuses.clone();
    for status in statuses.values_mut().flatten() {
        names.apply(status);
        viewer.redact_status(status);
    }

    let labels: Vec<String> = members.iter().map(|member| names.name_of(member.member)).collect();
    let response_of = |member: &MemberInfo| statuses.get(&member.member).map(|status| status.as_ref().map_err(String::as_str));
    let responses: Vec<Response> =
        members.iter().zip(&labels).filter_map(|(member, name)| Some((name.as_str(), response_of(member)?))).collect();

    let peers = members.iter().zip(&labels).map(|(member, name)| {
        let progress = report.members.iter().find(|seen| seen.member.member == member.member).map(|seen| seen.progress);
        let response = response_of(member).unwrap_or(Err("it is being removed"));
        json!({
            "name": name, "address": member.address, "member": member.member.to_string(), "zone": member.zone,
            "role": topology.as_ref().map_or("member", |topology| role_text(topology.config(), member.member)),
            "state": state(survey, member.member, response), "reason": response.err(),
            "pulls_done": progress.unwrap_or_default().done, "pulls_total": progress.unwrap_or_default().total,
            "status": response.ok().and_then(|status| Some(figures(status, survey.counters.get(&member.member)?, &positions))),
        })
    });
    let owners = |layout: fn(&Route) -> &[MemberId]| {
        let of_route = |route| layout(route).iter().filter_map(|owner| positions.get(owner)).collect::<Vec<_>>();
        topology.iter().flat_map(|topology| topology.routes()).map(of_route).collect::<Vec<_>>()
    };

    let mut health = Health::of(&responses, &survey.readiness, topology.as_ref());
    health.check_certificates(&names.name_of(report.me.member), &survey.security, (survey.wall_ms / 1_000) as i64);
    health.compare_options(members.iter().zip(&labels).filter_map(|(it, name)| Some((&**name, survey.options.get(&it.member)?))));
    for (member, warnings) in &survey.warnings {
        health.add_warnings(&names.name_of(*member), warnings);
    }
    let latency = survey.latency.iter().map(|(bound, count)| json!([bound.is_finite().then_some(bound), count]));
    let change = RingChange::of(report);

    json!({
        "time_ms": survey.wall_ms,
        "me": positions.get(&report.me.member),
        "health": health_json(&health, change.as_ref()),
        "peers": peers.collect::<Vec<_>>(),
        "owners": owners(Route::old),
        "change": change.map(|change| json!({
            "text": change_text(&change), "step": change.step, "phases": Phase::ALL.map(Phase::name),
            "owners": owners(Route::target),
        })),
        "zones": zones_json(survey),
        "latency": latency.collect::<Vec<_>>(),
        "disk_free_bytes": report.resources.disk_free,
        "serial": survey.serial.as_deref().map(serial_json),
    })
}

/// The activity of the participants, with this many rows in each ranking.
pub(crate) fn activity_summary(survey: &Survey, limit: usize) -> Summary {
    let members = members(survey);
    let names = DisplayNames::new(&members);
    // The survey may predate the first request for activity.
    let empty = Report::default();

    let peers = members.iter().filter_map(|MemberInfo { member, .. }| {
        let status = survey.statuses.get(member)?.as_ref().map_err(String::clone);
        let report = status.map(|_| survey.activity.get(member).unwrap_or(&empty));
        Some((names.name_of(*member), report))
    });
    Summary::of(&Vec::from_iter(peers), limit)
}

fn serial_json(usage: &SerialUsage) -> Value {
    let used = usage.databases().into_iter().enumerate().filter(|(_, it)| it.position > 0 || it.blocked_clients > 0);
    let databases = used.map(|(db, it)| {
        json!({
            "db": db, "keys": it.keys, "memory_bytes": it.memory_bytes,
            "blocked_clients": it.blocked_clients, "held_pops": it.held_pops,
        })
    });
    json!({ "memory_bytes_max": usage.memory_bytes_max(), "databases": Vec::from_iter(databases) })
}

/// The participants, the members that are being removed and this peer, in natural order: peer-2 before peer-10.
fn members(Survey { report, topology, .. }: &Survey) -> Vec<MemberInfo> {
    let configured = topology.iter().flat_map(|topology| topology.config().all_members());
    // Of the entries for one member the last is kept, since the report has the current addresses.
    let all = [&report.me].into_iter().chain(configured).chain(report.members.iter().map(|seen| &seen.member));
    let unique: BTreeMap<MemberId, &MemberInfo> = all.map(|member| (member.member, member)).collect();
    let mut members: Vec<MemberInfo> = unique.into_values().cloned().collect();
    sort_by_peer_name(&mut members, |member| &member.name);
    members
}

/// The state in `henge status`, or `suspect` for a member that responds although this peer's failure detector doubts it, or `slow`
/// for one that has stepped back.
fn state(survey: &Survey, member: MemberId, response: Result<&Status, &str>) -> &'static str {
    let mut views = survey.statuses.get(&survey.report.me.member).into_iter().flatten().flat_map(|own| &own.gossip.others);
    match response {
        Err(_) => "down",
        Ok(_) if views.any(|view| view.member == member && view.state != ViewState::Alive) => "suspect",
        Ok(_) if survey.readiness.get(&member).is_some_and(|peer| peer.can(Ability::KeepPace).is_err()) => "slow",
        Ok(status) => crate::gateway::health::state(&status.member),
    }
}

fn figures(Status { member, .. }: &Status, counters: &Counters, positions: &Positions) -> Value {
    let requests = member.requests;
    let hints = member.hints.iter().filter(|backlog| backlog.hints > 0).filter_map(|backlog| {
        Some(json!({ "target": positions.get(&backlog.member)?, "count": backlog.hints, "bytes": backlog.bytes }))
    });
    json!({
        "version": member.version, "start": member.generation.0, "uptime_ms": member.uptime_ms, "keys": member.keys,
        "reads": requests.gets.saturating_add(requests.lists),
        "writes": requests.puts.saturating_add(requests.updates).saturating_add(requests.removes),
        "failed": requests.failed,
        "transactions": counters.transactions, "transactions_failed": counters.failed_transactions,
        "latency": Vec::from_iter(counters.latency.iter().map(|(_, count)| count)),
        "syncs": counters.syncs, "sync_seconds": counters.sync_microseconds as f64 / 1e6,
        "memory_held_bytes": member.memory_held_bytes, "memory_cache_bytes": member.memory_cache_bytes,
        "memory_bytes_max": member.memory_bytes_max, "log_bytes": member.log_bytes,
        "hints": hints.collect::<Vec<_>>(),
    })
}

/// `None` unless the cluster has several zones.
fn zones_json(survey: &Survey) -> Option<Value> {
    let up = survey.round_trips.iter().map(|(member, round_trips)| (*member, round_trips)).collect();
    let zones = Zones::of(survey.topology.as_ref()?, &up)?;
    let with_texts = |zone: &Zone| {
        let mut fields = json!(zone);
        fields["label"] = json!(zone.label());
        fields["round_trips_text"] = json!(zone.round_trips_text());
        fields["verdict"] = json!(zones.verdict(zone));
        fields
    };
    Some(json!({ "summary": zones.summary(), "zones": zones.iter().map(with_texts).collect::<Vec<_>>() }))
}

fn health_json(health: &Health, change: Option<&RingChange>) -> Value {
    let (reason, next) = match (health.findings().next(), change) {
        (Some(worst), _) => (Some(worst.text.clone()), Some(worst.next)),
        (None, Some(change)) => (Some(change_text(change)), Some("wait for it to finish; requests are served meanwhile")),
        (None, None) => (None, None),
    };
    json!({
        "level": health.level(), "summary": health.summary(), "reason": reason, "next": next,
        "findings": health.findings().collect::<Vec<_>>(),
    })
}
