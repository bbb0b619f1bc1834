//! The text output of `henge status`: overall health, a table of peers, then each problem.

use super::{Report, Ring, health_of, responses, security};
use crate::cli::layout;
use crate::cli::options::format_sync;
use crate::cli::serial_keys::SerialCounts;
use crate::gateway::health::{responding, state};
use crate::gateway::text::{bytes_text, change_text, duration_text};
use crate::gateway::zones::{Zone, Zones};
use crate::message::{MemberStatus, Status};
use crate::system::wall_ms;
use comfy_table::{ContentArrangement, Table};

/// Renders the reports without a trailing newline. Unless `wide`, every line fits [`layout::WIDTH`].
pub(super) fn render(reports: &[Report], ring: &Ring, wide: bool) -> String {
    let Ring { change, zones, .. } = ring;
    let responses = responses(reports);
    let mut health = health_of(reports, ring);
    // `cluster wait` leaves these out: the restart that raises a limit must not wait for the aborts to end.
    for report in reports {
        health.add_warnings(&report.name, &report.warnings);
    }
    let lags_ms = super::followers::least_lags_ms(reports);
    health.add_stopped_followers(super::followers::warnings(&lags_ms));
    let now = (wall_ms() / 1_000) as i64;

    let verdict = format!("Health: {} ({})", health.level().to_uppercase(), health.summary());
    let mut lines = vec![verdict, table(reports, zones.as_ref(), wide).to_string()];
    if let Some(zones) = zones {
        lines.push(super::zones::table(zones, wide).to_string());
    }

    let zones = zones.as_ref().map(|zones| format!("Zones: {}", zones.summary()));
    let change = change.as_ref().map(change_text);
    let objects = super::objects::summary(reports);
    let tls = security::summary(reports, now);
    // Each peer has all serial keys, unless it is still loading them.
    let serial = reports.iter().filter_map(|report| report.serial.as_ref()).max_by_key(|counts| counts.keys);
    let indexes = super::indexes::summary(responding(&responses).map(|(_, status)| status));
    let followers = super::followers::summary(&lags_ms);
    let summaries = [zones, tls, serial.and_then(SerialCounts::summary), objects, indexes, followers, change];
    let details = summaries.iter().flatten().chain(health.findings().map(|finding| &finding.text));
    if wide {
        lines.extend(details.cloned());
        lines.extend(responding(&responses).filter_map(|(name, status)| sync_summary(name, status)));
    } else {
        lines.extend(details.map(|line| layout::wrap(line, 2)));
    }

    let up = responding(&responses).count();
    if up < reports.len() {
        // Scripts read this line: keep its wording, and keep it last.
        lines.push(format!("{up} of {} peers are up", reports.len()));
    }
    lines.join("\n")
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

fn table(reports: &[Report], zones: Option<&Zones>, wide: bool) -> Table {
    let mut table = layout::table();
    let mut columns = COLUMNS.to_vec();
    if wide {
        table.set_content_arrangement(ContentArrangement::Disabled);
        columns.extend_from_slice(WIDE_COLUMNS);
    }

    let mut header = vec!["peer", "address"];
    if zones.is_some() {
        header.push("zone");
    }
    header.extend(columns.iter().map(|(heading, _)| *heading));
    table.set_header(header);

    for Report { member, name, address, response, .. } in reports {
        let mut row = vec![name.clone(), address.clone()];
        if let Some(zones) = zones {
            row.push(zones.zone_of(*member).map(Zone::label).unwrap_or_default());
        }
        match response {
            Ok(status) => row.extend(columns.iter().map(|(_, cell)| cell(status))),
            Err(_) => row.push("down".to_string()),
        }
        table.add_row(row);
    }
    table
}

/// Memory in use, including the cache, and the limit.
fn memory(member: &MemberStatus) -> String {
    format!("{} of {}", bytes_text(member.memory_held_bytes + member.memory_cache_bytes), bytes_text(member.memory_bytes_max))
}

/// How many partitions anti-entropy found in sync, and how recently. `None` if the peer shares no partitions.
fn sync_summary(name: &str, Status { member, exchanges: comparisons, .. }: &Status) -> Option<String> {
    let within = comparisons.iter().try_fold(0, |longest, comparison| Some(longest.max(comparison.all_within_ms?)));
    let within = within.map(|ms| format!(", all compared within {}", duration_text(ms))).unwrap_or_default();
    (member.shared > 0)
        .then(|| format!("{name}: {} of {} partitions in sync with all replicas{within}", member.in_step, member.shared))
}
