//! `henge status`: shows the status of every member.

use super::options::show_sync;
use super::{Exit, Global, output};
use crate::client::Client;
use crate::gateway::json::{state_text, status_json};
use crate::limits::HINT_AGE_WARNING_MS;
use crate::message::{Failure, GossipStatus, MemberStatus, Status, ViewState};
use crate::ring::Founder;
use crate::server::names::DisplayNames;
use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use serde_json::json;
use std::collections::BTreeMap;

/// The flags of `henge status`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {}

/// A member and its status response.
struct Asked {
    name: String,
    address: String,
    answer: Result<Status, Failure>,
}

/// Connects and prints the cluster's status.
pub async fn run(args: Args, global: &Global) -> Result<(), Exit> {
    run_on(args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_on(_: Args, client: &Client, json: bool) -> Result<(), Exit> {
    let mut asked = ask(client, json).await?;
    // Natural order: peer-2 before peer-10.
    asked.sort_by(|a, b| (a.name.len(), &a.name).cmp(&(b.name.len(), &b.name)));
    if json {
        return asked.iter().try_for_each(|asked| output::print_line(asked_json(asked)));
    }
    output::print_line(table(&asked))?;
    let down = asked.iter().filter(|asked| asked.answer.is_err()).count();
    for Asked { name, answer, .. } in &asked {
        match answer {
            Err(failure) => output::print_line(format!("{name} is down: {}", failure.message))?,
            Ok(status) if status.member.cluster.is_none() => {
                output::print_line(format!("{name} waits to be formed; see `henge form`"))?
            }
            Ok(status) => told(name, status).into_iter().try_for_each(output::print_line)?,
        }
    }
    said_of_others(&asked).into_iter().try_for_each(output::print_line)?;
    for debts in asked.iter().filter_map(|asked| asked.answer.as_ref().ok()).flat_map(debts_in_words) {
        output::print_line(debts)?;
    }
    asked.iter().filter_map(in_step_text).try_for_each(output::print_line)?;
    if down > 0 {
        output::print_line(format!("{} of {} peers are up", asked.len() - down, asked.len()))?;
    }
    Ok(())
}

/// Describes a peer's pending hints, one line per hint target.
fn debts_in_words(status: &Status) -> Vec<String> {
    let MemberStatus { name, debts, hints_full, .. } = &status.member;
    let mut lines: Vec<String> = debts
        .iter()
        .map(|debt| {
            let paid = if debt.paid > 0 { format!(", {} handed over so far", debt.paid) } else { String::new() };
            let alarm = match debt.oldest_ms >= HINT_AGE_WARNING_MS {
                true => format!("; warning: bring {} back, it has been away for long", debt.name),
                false => String::new(),
            };
            format!(
                "{name} keeps {} keys ({}) for {}, the oldest for {}{paid}{alarm}",
                debt.hints,
                output::bytes_text(debt.bytes),
                debt.name,
                output::duration_text(debt.oldest_ms)
            )
        })
        .collect();
    if *hints_full {
        lines.push(format!("{name} keeps as much for others as it may, and stands in for nothing new until some of them are back"));
    }
    lines
}

/// Describes a member's incomplete partitions, repair progress, scrub findings and alarms.
fn told(name: &str, Status { member, comparisons, .. }: &Status) -> Vec<String> {
    let mut lines = Vec::new();
    if member.incomplete_partitions > 0 {
        let percent = 100 * u64::from(member.comparisons_done) / u64::from(member.comparisons_needed).max(1);
        let keys: u64 = comparisons.iter().map(|comparison| comparison.keys).sum();
        let bytes = output::bytes_text(comparisons.iter().map(|comparison| comparison.received_bytes).sum());
        lines.push(format!(
            "{name}: {} of {} partitions incomplete: compared with {} of {} owners; until then they count for no read; \
             repair is at {percent} %, with {keys} keys ({bytes}) fetched",
            member.incomplete_partitions, member.partitions, member.comparisons_done, member.comparisons_needed
        ));
    }
    if member.scrub_damage > 0 {
        let scrubbed = output::bytes_text(member.scrubbed_bytes);
        lines.push(format!(
            "{name}: {} damaged places found on its disk, in {scrubbed} looked through since it was started: check the disk",
            member.scrub_damage
        ));
    }
    lines.extend(member.alarms.iter().map(|alarm| format!("{name}: ALARM: {alarm}")));
    lines
}

/// Queries all members concurrently, so that a down peer does not delay the others. Duplicate names are disambiguated in text
/// output only.
async fn ask(client: &Client, json: bool) -> Result<Vec<Asked>, Exit> {
    let members = match client.ring_table().await {
        Ok(table) => table.members.clone(),
        // Before bootstrap there is no member list, so report only the connected peer.
        Err(_) => {
            let status = client.status().await?;
            return Ok(vec![Asked {
                name: status.member.name.clone(),
                address: status.member.address.clone(),
                answer: Ok(status),
            }]);
        }
    };
    let answers: Vec<_> = members
        .iter()
        .cloned()
        .map(|Founder { name, address, .. }| {
            let client = client.clone();
            tokio::spawn(async move {
                let answer = client.status_at(&address).await;
                Asked { name, address, answer }
            })
        })
        .collect();
    let mut asked = Vec::new();
    for answer in answers {
        asked.push(answer.await.map_err(|error| Exit::new(Exit::UNAVAILABLE, error.to_string()))?);
    }
    if !json {
        let names = DisplayNames::new(&members);
        for (asked, founder) in asked.iter_mut().zip(&members) {
            asked.name = names.of(founder.member);
            if let Ok(status) = &mut asked.answer {
                names.apply(status);
                status.member.name.clone_from(&asked.name);
            }
        }
    }
    Ok(asked)
}

/// Describes gossip problems: clock warnings, degraded local health and members not seen as alive.
fn said_of_others(asked: &[Asked]) -> Vec<String> {
    let mut said = Vec::new();
    // Maps (member, state) to the peers that report it and for how long.
    let mut doubts: BTreeMap<(&str, &str), Vec<(&str, u64)>> = BTreeMap::new();
    for Asked { name, answer, .. } in asked {
        let Ok(Status { gossip, links, .. }) = answer else { continue };
        let GossipStatus { local_health, clock_trouble, others, .. } = gossip;
        if let Some(trouble) = clock_trouble {
            said.push(format!("{name}: {trouble}"));
        }
        if *local_health > 0 {
            said.push(format!("{name} is slow, and knows it: it probes at a pace of 1/{}", local_health + 1));
        }
        for view in others.iter().filter(|view| view.state != ViewState::Alive) {
            let of = links.iter().find(|link| link.member == view.member).map_or("a member", |link| link.name.as_str());
            doubts.entry((of, state_text(view.state))).or_default().push((name, view.since_ms));
        }
    }
    said.extend(doubts.into_iter().map(|((of, state), by)| {
        let by: Vec<String> = by.iter().map(|(name, ms)| format!("{name} (for {})", output::duration_text(*ms))).collect();
        format!("{of} is {state} in the view of {}", by.join(", "))
    }));
    said
}

fn table(asked: &[Asked]) -> Table {
    let mut table = Table::new();
    table.load_preset(UTF8_FULL_CONDENSED).set_header([
        "peer",
        "address",
        "state",
        "up for",
        "links",
        "partitions",
        "keys",
        "log",
        "trie",
        "memory",
        "in flight",
        "puts",
        "gets",
        "failed",
        "repairs",
        "in step",
        "sync",
    ]);
    for Asked { name, address, answer } in asked {
        match answer {
            Err(_) => table.add_row([name.as_str(), address, "down"]),
            Ok(status) => table.add_row(row(name, address, status)),
        };
    }
    table
}

fn row(name: &str, address: &str, Status { member, links, .. }: &Status) -> Vec<String> {
    let MemberStatus { requests, .. } = member;
    let up = links.iter().filter(|link| link.up).count();
    vec![
        name.to_string(),
        address.to_string(),
        if member.cluster.is_some() { "up" } else { "standing by" }.to_string(),
        output::duration_text(member.uptime_ms),
        format!("{up}/{}", links.len()),
        member.partitions.to_string(),
        member.keys.to_string(),
        output::bytes_text(member.log_bytes),
        output::bytes_text(member.trie_bytes),
        memory_text(member),
        member.in_flight.to_string(),
        (requests.puts + requests.updates + requests.removes).to_string(),
        (requests.gets + requests.lists).to_string(),
        requests.failed.to_string(),
        member.repairs.to_string(),
        format!("{}/{}", member.in_step, member.shared),
        show_sync(member.sync),
    ]
}

/// Memory in use, including the cache, and the limit.
fn memory_text(member: &MemberStatus) -> String {
    let taken = member.memory_held_bytes + member.memory_cache_bytes;
    format!("{} of {}", output::bytes_text(taken), output::bytes_text(member.memory_bytes_max))
}

/// Summarizes how many partitions anti-entropy found in sync. `None` if the peer is down or shares no partitions.
fn in_step_text(asked: &Asked) -> Option<String> {
    let Status { member, comparisons, .. } = asked.answer.as_ref().ok()?;
    if member.shared == 0 {
        return None;
    }
    let within = comparisons.iter().map(|comparison| comparison.all_within_ms).try_fold(0, |most, within| Some(most.max(within?)));
    let within = within.map(|ms| format!(", all compared within {}", output::duration_text(ms))).unwrap_or_default();
    Some(format!("{}: in step with all partners: {} of {} partitions{within}", asked.name, member.in_step, member.shared))
}

fn asked_json(Asked { name, address, answer }: &Asked) -> serde_json::Value {
    match answer {
        Err(failure) => json!({ "name": name, "address": address, "state": "down", "reason": failure.message }),
        Ok(status) => status_json(name, address, status),
    }
}
