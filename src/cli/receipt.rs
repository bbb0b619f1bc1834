//! Output for acknowledged writes.

use super::layout::{nonzero, plural};
use super::options::format_sync;
use super::request_flags::WriteFlags;
use super::{Exit, output};
use crate::client::Client;
use crate::gateway::json::{Names, receipt_json};
use crate::message::{Ack, Quorum, Receipt, SyncMode};
use crate::ring::MemberId;
use crate::vclock::SignedContext;

/// Prints a write receipt as JSON, in verbose form, or as one line on a terminal. `action` is the command's verb in the past tense.
pub(super) fn show(
    action: &str,
    key: &[u8],
    receipt: &Receipt,
    flags: &WriteFlags,
    client: &Client,
    json: bool,
) -> Result<(), Exit> {
    if json {
        return output::print_line(to_json(key, receipt, client));
    }

    let sync = weakest_sync(&receipt.acks).map_or(String::new(), |sync| format!(", sync {}", format_sync(sync)));
    let fallback = match receipt.stood_in.len() {
        0 => String::new(),
        count => format!(" (including {})", plural(count, "fallback node")),
    };
    // A conditional write that another proposer committed has no acks.
    let replicas = if receipt.acks.is_empty() { "a majority".into() } else { plural(receipt.acks.len(), "replica") };
    let line = format!("{action} {}: stored by {replicas}{fallback}{sync}", output::key_text(key));

    if flags.verbose {
        output::eprint_line(line);
        for ack in &receipt.acks {
            let fallback = receipt.stood_in.iter().find(|fallback| fallback.member == ack.member);
            let hint_note = fallback.map_or(String::new(), |fallback| {
                let names: Vec<String> = fallback.hint_targets.iter().map(|owner| member_name(client, *owner)).collect();
                format!(", hint for {}", names.join(" and "))
            });
            output::eprint_line(format!("  {} (sync {}{hint_note})", member_name(client, ack.member), format_sync(ack.sync)));
        }

        output::eprint_line(format!("  coordinated by {}", member_name(client, receipt.coordinator.member)));
        if let Some(counts) = nonzero(&[(receipt.dots.len() as u64, "written"), (receipt.covered.len() as u64, "superseded")]) {
            output::eprint_line(format!("  versions: {counts}"));
        }
        output::eprint_line(format!("  context {}", SignedContext::to_text(&receipt.context)));
    } else if rests_on_hints(receipt, flags.w, client) {
        output::eprint_line(format!("warning: {line}; reads may miss it until the owners are back"));
    } else {
        output::eprint_if_terminal(line);
    }

    if flags.print_context {
        output::print_line(SignedContext::to_text(&receipt.context))?;
    }
    Ok(())
}

/// True if fewer than `w` owners have the write. A fallback node may also have answered although it was not needed.
fn rests_on_hints(receipt: &Receipt, w: Quorum, client: &Client) -> bool {
    let owners = receipt.acks.len().saturating_sub(receipt.stood_in.len());
    !receipt.stood_in.is_empty() && client.known_ring().is_none_or(|ring| owners < w.capped_size(ring.replicas.into()))
}

pub(super) fn to_json(key: &[u8], receipt: &Receipt, client: &Client) -> serde_json::Value {
    let names = client.known_ring().map(|table| Names::from_ring(&table)).unwrap_or_default();
    output::with_database(receipt_json(key, receipt, &names), key)
}

/// A member's name, or its abbreviated id if it is not in the ring.
fn member_name(client: &Client, member: MemberId) -> String {
    let ring = client.known_ring();
    let founder = ring.as_ref().and_then(|table| table.members.iter().find(|founder| founder.member == member));
    founder.map_or_else(|| format!("{member:?}"), |founder| founder.name.clone())
}

/// The least durable sync mode among the acknowledging replicas.
fn weakest_sync(acks: &[Ack]) -> Option<SyncMode> {
    acks.iter().map(|ack| ack.sync).max_by_key(|sync| match sync {
        SyncMode::Always => 0,
        SyncMode::Interval(ms) => u64::from(*ms),
        SyncMode::Never => u64::MAX,
    })
}
