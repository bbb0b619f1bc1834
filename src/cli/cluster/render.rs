//! Plans and running changes as text and JSON.

use super::plan::{MemberPlan, Plan, partitions_of};
use super::survey::{ID_DIGITS, Survey};
use crate::cli::layout::{self, plural};
use crate::cli::output::bytes_text;
use crate::gateway::json::{RingChange, role_text};
use crate::gateway::text::{change_text, sort_by_peer_name};
use crate::membership::{Command, MemberReport, PROTOCOL};
use serde_json::json;
use std::fmt::Display;

/// `3 -> 5`, or `3` if both are equal.
fn before_after<T: Display + PartialEq>(before: T, after: T) -> String {
    if before == after { after.to_string() } else { format!("{before} -> {after}") }
}

pub(super) fn plan_text(plan: &Plan) -> String {
    let mut lines = match plan.proposal.command {
        Command::Upgrade(protocol) => vec![format!("Plan: require protocol {protocol} of every member; no data moves")],
        _ => layout_lines(plan),
    };
    lines.extend(plan.warnings.iter().map(|warning| layout::wrap(&format!("Warning: {warning}"), 2)));
    lines.join("\n")
}

fn layout_lines(plan: &Plan) -> Vec<String> {
    let mut table = layout::table();
    table.set_header(["peer", "address", "action", "zone", "weight", "partitions", "receives"]);
    for MemberPlan { member, action, partitions_before, partitions_after, receives } in &plan.members {
        table.add_row([
            member.name.clone(),
            member.address.clone(),
            action.to_string(),
            member.zone.clone(),
            member.weight.to_string(),
            before_after(partitions_before, partitions_after),
            if receives.partitions == 0 { "-".to_string() } else { bytes_text(receives.bytes) },
        ]);
    }

    let moves = match plan.partitions_moved {
        0 => "no partition gains an owner".to_string(),
        partitions => format!(
            "{} of {}, about {} ({})",
            plural(plan.total(|transfer| transfer.partitions), "replica"),
            plural(partitions, "partition"),
            bytes_text(plan.total(|transfer| transfer.bytes)),
            plural(plan.total(|transfer| transfer.keys), "key")
        ),
    };

    let Plan { before, after, .. } = plan;
    let balance = before_after(format!("{:.2}", before.balance), format!("{:.2}", after.balance));
    let mut replicas = before_after(before.replicas, after.replicas);
    let configured = before_after(before.configured_replicas, after.configured_replicas);
    if before.configured_replicas != after.configured_replicas && configured != replicas {
        replicas += &format!(" (configured: {configured})");
    }

    vec![
        table.to_string(),
        format!("Members:     {}", before_after(before.members, after.members)),
        format!("Replicas:    {replicas}"),
        format!("To move:     {moves}"),
        format!("Balance:     {balance} (the fullest peer, relative to its fair share)"),
        format!("Zone spread: {} (the fewest zones of any partition)", before_after(before.zone_spread, after.zone_spread)),
        format!("At risk:     {}", plural(plan.partitions_at_risk, "partition")),
    ]
}

pub(super) fn plan_json(plan: &Plan) -> serde_json::Value {
    let member = |MemberPlan { member, action, partitions_before, partitions_after, receives }: &MemberPlan| {
        json!({
            "name": member.name, "address": member.address, "member": member.member.to_string(),
            "zone": member.zone, "weight": member.weight, "action": action,
            "partitions_before": partitions_before, "partitions_after": partitions_after, "receives": receives,
        })
    };

    json!({
        "event": "plan",
        "epoch": plan.proposal.epoch,
        "protocol": plan.next.protocol,
        "before": plan.before,
        "after": plan.after,
        "members": plan.members.iter().map(member).collect::<Vec<_>>(),
        "partitions_moved": plan.partitions_moved,
        "replicas_moved": plan.total(|transfer| transfer.partitions),
        "bytes_moved": plan.total(|transfer| transfer.bytes),
        "partitions_at_risk": plan.partitions_at_risk,
        "warnings": plan.warnings,
    })
}

pub(super) fn status_text(survey: &Survey) -> String {
    let config = survey.config();
    let topology = &survey.topology;
    let mut members: Vec<_> = survey.view().members.iter().collect();
    sort_by_peer_name(&mut members, |seen| &seen.member.name);

    let mut table = layout::table();
    table.set_header(["peer", "address", "member", "state", "zone", "weight", "partitions", "protocol"]);
    for MemberReport { member, is_live, protocol, .. } in &members {
        let state = match role_text(config, member.member) {
            _ if !is_live => "down",
            "member" => "up",
            role => role,
        };
        table.add_row([
            member.name.clone(),
            member.address.clone(),
            format!("{:.ID_DIGITS$}", member.member.to_string()),
            state.to_string(),
            member.zone.clone(),
            member.weight.to_string(),
            before_after(partitions_of(topology.old(), member.member), partitions_of(topology.target(), member.member)),
            protocol.map_or_else(|| "-".to_string(), |protocol| protocol.to_string()),
        ]);
    }

    let mut change =
        RingChange::of(survey.view()).map_or_else(|| "No ring change is running.".to_string(), |change| change_text(&change));
    if config.protocol < PROTOCOL && members.iter().all(|member| member.protocol >= Some(PROTOCOL)) {
        change += " Every member is upgraded: run `henge cluster upgrade` once you no longer want to roll back.";
    }

    format!(
        "cluster {}: {}, replication factor {}, epoch {}, minimum protocol {}\n{table}\n{}",
        topology.old().cluster(),
        plural(members.len(), "member"),
        before_after(topology.old().configured_replicas(), topology.target().configured_replicas()),
        config.epoch,
        config.protocol,
        layout::wrap(&change, 2)
    )
}
