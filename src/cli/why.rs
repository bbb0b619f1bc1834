//! `henge why`: explains the result of a read from each replica's versions.

use super::dotted_key::{self, Access};
use super::key_path::{Database, KeyPath};
use super::layout::plural;
use super::point_in_time::rfc3339;
use super::{Exit, GlobalArgs, layout, output};
use crate::client::Client;
use crate::gateway::json::{dot_text, kind_text, name_text, why_json};
use crate::message::{Choice, Explained, QuorumOutcomes, ReadOutcome, Replica, VersionReport, VersionStatus, key_name};
use crate::ops;
use crate::ring::MemberId;
use crate::vclock::Kind;
use crate::wire::escaped;
use comfy_table::Table;

/// The flags of `henge why`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Queries every reachable peer for its versions of the key and waits for all responses or the deadline. In \
                  KEY.path the key ends at the first dot, as with `query`. Exit code 1: no responding peer holds the key.")]
pub struct Args {
    /// KEY.path.to.leaf, or KEY
    #[arg(value_name = "KEY.path")]
    key: String,
    /// Document path, if not given as KEY.path
    path: Option<String>,
    /// Request timeout in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=60))]
    deadline: u32,
    #[command(flatten)]
    db: Database,
}

/// Connects and prints the explanation.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    // Validate the argument before connecting.
    KeyPath::parse(args.db, &args.key, args.path.as_deref())?;
    run_with_client(args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.path.is_none() {
        dotted_key::check(args.db, &args.key, Access::Read, client).await?;
    }
    explain(KeyPath::parse(args.db, &args.key, args.path.as_deref())?, args.deadline, client, json).await
}

async fn explain(target: KeyPath, deadline_s: u32, client: &Client, json: bool) -> Result<(), Exit> {
    let explained = ops::explain(client, target.key, target.path, deadline_s * 1_000).await?;
    if json {
        output::print_line(output::with_database(why_json(&explained), &explained.key))?;
    } else {
        output::print_line(render(&explained))?;
    }
    if explained.versions.is_empty() { Err(Exit::silent(Exit::NOT_FOUND)) } else { Ok(()) }
}

fn render(explained: &Explained) -> String {
    let mut text = placement_text(explained);
    text.push_str(&format!("\n{}\n", replica_table(explained)));
    for (replica, held) in explained.replicas.iter().filter_map(|replica| Some((replica, replica.held.as_ref()?))) {
        if !held.hint_targets.is_empty() {
            let targets = names(explained, &held.hint_targets);
            text.push_str(&format!("{} holds a pending hint for {targets}.\n", replica.name));
        }
    }

    text.push('\n');
    text.push_str(&versions_text(explained));

    text.push_str("\nRead results by the number of responding owners:\n");
    for quorum in &explained.quorums {
        text.push_str(&format!("  R={}: {}\n", quorum.r, read_outcome_text(explained, quorum)));
    }
    text.pop();
    text
}

/// Describes the key's partition and the hash that selects it.
fn placement_text(explained: &Explained) -> String {
    let key = output::key_label(&explained.key);
    let hashed = match key_name(&explained.group) == key_name(&explained.key) {
        true => "the key".to_string(),
        false => format!("its hash tag {:?}", output::key_text(&explained.group)),
    };
    let path = if explained.path.is_empty() { String::new() } else { format!(" (path {})", escaped(&explained.path)) };
    let Explained { hash, partition, partitions, .. } = explained;
    format!("{key}{path} is in partition {partition} of {partitions}: the hash of {hashed} is {hash:016x}.")
}

fn replica_table(explained: &Explained) -> Table {
    let mut table = layout::table();
    table.set_header(["peer", "address", "zone", "role", "state", "versions", "context"]);
    let holds = |replica: &Replica| replica.held.as_ref().is_some_and(|held| held.versions > 0 || held.context_intervals > 0);
    for (at, replica) in explained.replicas.iter().enumerate().filter(|(_, replica)| replica.is_owner || holds(replica)) {
        let held = replica.held.as_ref();
        let state = match (replica.is_live, held) {
            (false, _) => "down",
            (true, None) => "no response",
            (true, Some(held)) if !held.is_readable => "unreadable",
            (true, Some(held)) if replica.is_owner && !held.complete => "incomplete",
            (true, Some(_)) => "up",
        };

        let intervals = |count: u32| if count == 0 { "-".to_string() } else { plural(count, "interval") };
        table.add_row([
            replica.name.clone(),
            replica.address.clone(),
            replica.zone.clone(),
            if replica.is_owner { format!("owner {}", at + 1) } else { "fallback".to_string() },
            state.to_string(),
            held.map_or_else(|| "?".to_string(), |held| held.versions.to_string()),
            held.map_or_else(|| "?".to_string(), |held| intervals(held.context_intervals)),
        ]);
    }
    table
}

fn versions_text(explained: &Explained) -> String {
    let subject =
        if explained.path.is_empty() { "the key".to_string() } else { format!("anything at {}", escaped(&explained.path)) };
    if explained.versions.is_empty() {
        let unresponsive = explained.replicas.iter().filter(|replica| replica.is_owner && replica.held.is_none()).count();
        let caveat = match unresponsive {
            0 => String::new(),
            count => format!("\n{} did not respond and may hold it.", plural(count, "owner")),
        };
        return format!("No responding peer holds {subject}: it was deleted or never written.{caveat}\n");
    }

    let mut table = layout::table();
    table.set_header(["version", "path", "value", "written", "held by", "status"]);
    for version in &explained.versions {
        table.add_row([
            dot_text(explained, version.dot),
            if version.path.is_empty() { "-".to_string() } else { escaped(&version.path) },
            format!(
                "{}, {} bytes{}",
                kind_text(version.kind),
                version.bytes,
                if version.bytes == u32::MAX { " or more" } else { "" }
            ),
            time_text(version.wall_ms),
            names(explained, &version.held_by),
            status_text(explained, version),
        ]);
    }

    let more = if explained.more == 0 { String::new() } else { format!("{} more versions are not listed.\n", explained.more) };
    format!("{table}\n{more}")
}

fn status_text(explained: &Explained, version: &VersionReport) -> String {
    let concurrent = version.concurrent.iter().map(|dot| dot_text(explained, *dot)).collect::<Vec<_>>().join(", ");
    match version.status {
        VersionStatus::Shown => {
            const AMOUNT: u8 = Kind::Amount as u8;
            const ELEMENT: u8 = Kind::Element as u8;
            const TERM: u8 = Kind::Term as u8;
            let subject = match version.kind {
                AMOUNT => "counter component",
                ELEMENT => "set member",
                TERM => return format!("resets the counter at {}", time_text(version.expiry_ms)),
                _ => "current value",
            };
            let until = if version.expiry_ms == 0 { String::new() } else { format!(", until {}", time_text(version.expiry_ms)) };
            format!("{subject}{until}")
        }
        VersionStatus::SiblingNewest => {
            format!("concurrent with {concurrent}; newest sibling, shown by --lww")
        }
        VersionStatus::SiblingOlder => format!("concurrent with {concurrent}; older sibling, hidden by --lww"),
        VersionStatus::Expired => format!("expired at {}", time_text(version.expiry_ms)),
        VersionStatus::Replaced => {
            let removed_on = names(explained, &version.superseded_at);
            let by = if concurrent.is_empty() { "deleted".to_string() } else { format!("superseded by {concurrent}") };
            let stale_on = names(explained, &version.held_by);
            format!("{by} on {removed_on}; stale on {stale_on}")
        }
    }
}

fn read_outcome_text(explained: &Explained, quorum: &QuorumOutcomes) -> String {
    let count = quorum.choices.len();
    let is_short = quorum.choices.iter().any(|choice| choice.members.len() < usize::from(quorum.r));
    if is_short {
        return "unavailable: too few replicas are up".to_string();
    }

    let describe = |choice: &Choice| match (choice.outcome, choice.same) {
        (ReadOutcome::Unreachable, _) => "unavailable",
        (ReadOutcome::Missing, true) => "not found",
        (ReadOutcome::Missing, false) => "not found, although other replicas hold it",
        (ReadOutcome::Found, true) => "found, up to date",
        (ReadOutcome::Found, false) => "found, but stale or partial",
    };

    let mut kinds: Vec<(&str, Vec<&Choice>)> = Vec::new();
    for choice in &quorum.choices {
        match kinds.iter_mut().find(|(outcome, _)| *outcome == describe(choice)) {
            Some((_, choices)) => choices.push(choice),
            None => kinds.push((describe(choice), vec![choice])),
        }
    }

    match kinds.as_slice() {
        [(outcome, choices)] if count == 1 => format!("{outcome} (from {})", names(explained, &choices[0].members)),
        [(outcome, _)] => format!("{outcome} (from any of them)"),
        kinds => {
            let from = |choices: &[&Choice]| {
                choices.iter().map(|choice| names(explained, &choice.members)).collect::<Vec<_>>().join("; or ")
            };
            kinds.iter().map(|(outcome, choices)| format!("{outcome} (from {})", from(choices))).collect::<Vec<_>>().join(", ")
        }
    }
}

fn names(explained: &Explained, members: &[MemberId]) -> String {
    let mut names: Vec<String> = members.iter().map(|member| name_text(explained, *member)).collect();
    match names.pop() {
        None => "none".to_string(),
        Some(only) if names.is_empty() => only,
        Some(last) => format!("{} and {last}", names.join(", ")),
    }
}

/// Formats Unix milliseconds as UTC.
pub(super) fn time_text(ms: u64) -> String {
    rfc3339(ms).replace('T', " ").replace('Z', " UTC")
}

#[cfg(test)]
mod tests {
    use super::time_text;

    #[test]
    fn timestamps_are_formatted_as_utc() {
        for (ms, text) in [
            (0, "1970-01-01 00:00:00.000 UTC"),
            (951_782_400_000, "2000-02-29 00:00:00.000 UTC"),
            (1_700_000_000_123, "2023-11-14 22:13:20.123 UTC"),
            (4_107_542_399_999, "2100-02-28 23:59:59.999 UTC"),
            (4_107_542_400_000, "2100-03-01 00:00:00.000 UTC"),
            (253_402_300_799_999, "9999-12-31 23:59:59.999 UTC"),
            (253_402_300_800_000, "a time after the year 9999"),
        ] {
            assert_eq!(time_text(ms), text);
        }
    }
}
