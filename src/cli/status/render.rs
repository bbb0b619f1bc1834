//! The text output of `henge status`: overall health, a table of peers, then each problem.

use super::Report;
use crate::cli::cluster::render::change_text;
use crate::cli::layout::{self, plural};
use crate::cli::options::format_sync;
use crate::cli::output::{bytes_text, duration_text};
use crate::gateway::json::{RingChange, state_text};
use crate::limits::HINT_AGE_WARNING_MS;
use crate::message::{DebtStatus, MemberStatus, Status, ViewState};
use comfy_table::{ContentArrangement, Table};
use std::collections::{BTreeMap, BTreeSet};

/// Renders the reports without a trailing newline. Unless `wide`, every line fits [`layout::WIDTH`].
pub(super) fn render(reports: &[Report], change: Option<&RingChange>, wide: bool) -> String {
    let (mut alarms, mut down, mut repairs, mut warnings) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for Report { name, response, .. } in reports {
        match response {
            Err(failure) => down.push(format!("{name} is down: {}", failure.message)),
            Ok(status) => {
                alarms.extend(status.member.alarms.iter().map(|alarm| format!("{name}: ALARM: {alarm}")));
                repairs.extend(repair_progress(name, status));
                warnings.extend(peer_warnings(name, status));
            }
        }
    }
    warnings.extend(broken_links(reports));
    warnings.extend(suspicions(reports));

    let problems = [(&alarms, "alarm", ""), (&down, "peer", " down"), (&repairs, "peer", " repairing"), (&warnings, "warning", "")];
    let present = problems.iter().filter(|(lines, ..)| !lines.is_empty());
    let counts: Vec<_> = present.map(|(lines, noun, state)| plural(lines.len(), noun) + state).collect();
    let health = if counts.is_empty() {
        format!("Health: OK ({} up)", plural(reports.len(), "peer"))
    } else {
        format!("Health: {} ({})", if alarms.is_empty() { "DEGRADED" } else { "ALARM" }, counts.join(", "))
    };

    let mut lines = vec![health, table(reports, wide).to_string()];
    let (change, objects) = (change.map(change_text), super::objects::summary(reports));
    let details = objects.iter().chain(&change).chain(problems.into_iter().flat_map(|(lines, ..)| lines));
    if wide {
        lines.extend(details.cloned());
        lines.extend(responding(reports).filter_map(|(name, status)| sync_summary(name, status)));
    } else {
        lines.extend(details.map(|line| layout::wrap(line, 2)));
    }
    if !down.is_empty() {
        // Scripts read this line: keep its wording, and keep it last.
        lines.push(format!("{} of {} peers are up", reports.len() - down.len(), reports.len()));
    }
    lines.join("\n")
}

fn responding(reports: &[Report]) -> impl Iterator<Item = (&str, &Status)> {
    reports.iter().filter_map(|report| Some((report.name.as_str(), report.response.as_ref().ok()?)))
}

/// A column's heading and cell renderer.
type Column = (&'static str, fn(&Status) -> String);

const COLUMNS: &[Column] = &[
    ("state", |status| state(&status.member).to_string()),
    ("uptime", |status| duration_text(status.member.uptime_ms)),
    ("links", |status| format!("{}/{}", status.links.iter().filter(|link| link.up).count(), status.links.len())),
    ("in sync", |status| format!("{}/{}", status.member.in_step, status.member.shared)),
    ("keys", |status| status.member.keys.to_string()),
];

const WIDE_COLUMNS: &[Column] = &[
    ("partitions", |status| status.member.partitions.to_string()),
    ("log", |status| bytes_text(status.member.log_bytes)),
    ("index", |status| bytes_text(status.member.trie_bytes)),
    ("memory", |status| memory(&status.member)),
    ("in flight", |status| status.member.in_flight.to_string()),
    ("writes", |Status { member, .. }| (member.requests.puts + member.requests.updates + member.requests.removes).to_string()),
    ("reads", |Status { member, .. }| (member.requests.gets + member.requests.lists).to_string()),
    ("failed", |status| status.member.requests.failed.to_string()),
    ("read repairs", |status| status.member.repairs.to_string()),
    ("sync", |status| format_sync(status.member.sync)),
];

fn table(reports: &[Report], wide: bool) -> Table {
    let (mut table, mut columns) = (layout::table(), COLUMNS.to_vec());
    if wide {
        table.set_content_arrangement(ContentArrangement::Disabled);
        columns.extend_from_slice(WIDE_COLUMNS);
    }
    table.set_header(["peer", "address"].into_iter().chain(columns.iter().map(|(heading, _)| *heading)));
    for Report { name, address, response, .. } in reports {
        let mut row = vec![name.clone(), address.clone()];
        match response {
            Ok(status) => row.extend(columns.iter().map(|(_, cell)| cell(status))),
            Err(_) => row.push("down".to_string()),
        }
        table.add_row(row);
    }
    table
}

fn state(member: &MemberStatus) -> &'static str {
    match member.cluster {
        None => "no cluster",
        Some(_) if member.incomplete_partitions > 0 => "repairing",
        Some(_) => "up",
    }
}

/// Memory in use, including the cache, and the limit.
fn memory(member: &MemberStatus) -> String {
    format!("{} of {}", bytes_text(member.memory_held_bytes + member.memory_cache_bytes), bytes_text(member.memory_bytes_max))
}

/// Progress of the repair after data loss. `None` if all partitions are complete.
fn repair_progress(name: &str, Status { member, comparisons, .. }: &Status) -> Option<String> {
    let MemberStatus { incomplete_partitions, partitions, comparisons_done: done, comparisons_needed: needed, .. } = *member;
    if incomplete_partitions == 0 {
        return None;
    }
    // The exchange counts cover only the partitions that are still incomplete.
    let remaining = 100 - 100 * u64::from(done.min(needed)) / u64::from(needed).max(1);
    let percent = 100 - (remaining * u64::from(incomplete_partitions)).div_ceil(partitions.max(incomplete_partitions).into());
    let keys: u64 = comparisons.iter().map(|comparison| comparison.keys).sum();
    let bytes = bytes_text(comparisons.iter().map(|comparison| comparison.received_bytes).sum());
    let fetched = if keys == 0 { String::new() } else { format!(", {} ({bytes}) fetched", plural(keys, "key")) };
    Some(format!(
        "{name}: repair {percent}% done ({done} of {needed} exchanges){fetched}; \
         {incomplete_partitions} of {partitions} partitions are incomplete and do not count towards read quorums"
    ))
}

fn peer_warnings(name: &str, Status { member, gossip, .. }: &Status) -> Vec<String> {
    let mut warnings = Vec::new();
    if member.cluster.is_none() {
        warnings.push("not in a cluster yet; run `henge form` or `henge cluster join`".to_string());
    }
    if member.scrub_damage > 0 {
        let (ranges, scrubbed) = (plural(member.scrub_damage, "corrupt range"), bytes_text(member.scrubbed_bytes));
        warnings.push(format!("scrub found {ranges} in {scrubbed} since startup; check the disk"));
    }
    warnings.extend(gossip.clock_trouble.clone());
    if gossip.local_health > 0 {
        warnings.push(format!("running slowly; probing at 1/{} of the normal rate", u32::from(gossip.local_health) + 1));
    }
    warnings.extend(member.debts.iter().filter(|target| target.hints > 0).map(pending_hints));
    if member.hints_full {
        warnings.push("hint storage is full; rejecting new hints until their targets return".to_string());
    }
    warnings.into_iter().map(|warning| format!("{name}: {warning}")).collect()
}

fn pending_hints(DebtStatus { name, hints, bytes, oldest_ms, paid, .. }: &DebtStatus) -> String {
    let mut line =
        format!("{} ({}) for {name}, oldest {}", plural(hints, "pending hint"), bytes_text(*bytes), duration_text(*oldest_ms));
    if *paid > 0 {
        line += &format!(", {paid} delivered");
    }
    if *oldest_ms >= HINT_AGE_WARNING_MS {
        line += &format!("; warning: long outage, restart or replace {name}");
    }
    line
}

/// Links that are down although both ends respond to this client, as in a network partition.
fn broken_links(reports: &[Report]) -> impl Iterator<Item = String> {
    let up: BTreeSet<_> = responding(reports).map(|(_, status)| status.member.member).collect();
    responding(reports).filter_map(move |(name, status)| {
        let broken = status.links.iter().filter(|link| !link.up && up.contains(&link.member));
        let targets: Vec<_> = broken.map(|link| link.name.as_str()).collect();
        (!targets.is_empty()).then(|| format!("{name}: no link to {}", targets.join(", ")))
    })
}

/// Members that failure detectors report as suspect or dead, with the observers and durations.
fn suspicions(reports: &[Report]) -> impl Iterator<Item = String> {
    let mut observers: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
    for (name, Status { gossip, links, .. }) in responding(reports) {
        for view in gossip.others.iter().filter(|view| view.state != ViewState::Alive) {
            let member = links.iter().find(|link| link.member == view.member).map_or("a member", |link| link.name.as_str());
            let observer = format!("{name} ({})", duration_text(view.since_ms));
            observers.entry((member, state_text(view.state))).or_default().push(observer);
        }
    }
    observers.into_iter().map(|((member, state), by)| format!("{member} is marked {state} by {}", by.join(", ")))
}

/// How many partitions anti-entropy found in sync, and how recently. `None` if the peer shares no partitions.
fn sync_summary(name: &str, Status { member, comparisons, .. }: &Status) -> Option<String> {
    let within = comparisons.iter().try_fold(0, |longest, comparison| Some(longest.max(comparison.all_within_ms?)));
    let within = within.map(|ms| format!(", all compared within {}", duration_text(ms))).unwrap_or_default();
    (member.shared > 0)
        .then(|| format!("{name}: {} of {} partitions in sync with all replicas{within}", member.in_step, member.shared))
}
