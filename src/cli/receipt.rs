//! Output for acknowledged writes.

use super::layout::{nonzero, plural};
use super::options::show_sync;
use super::request_flags::WriteFlags;
use super::{Exit, output};
use crate::client::Client;
use crate::gateway::json::{Names, receipt_json};
use crate::message::{Ack, Receipt, SyncMode};
use crate::ring::MemberId;
use crate::vclock::Sealed;

/// Prints a write receipt as JSON, in verbose form, or as one line on a terminal. `did` is the command's verb in the past tense.
pub(super) fn show(did: &str, key: &[u8], receipt: &Receipt, flags: &WriteFlags, client: &Client, json: bool) -> Result<(), Exit> {
    if json {
        let names = client.known_ring().map(|table| Names::of(&table)).unwrap_or_default();
        return output::print_line(receipt_json(key, receipt, &names));
    }
    let sync = weakest_sync(&receipt.acks).map_or(String::new(), |sync| format!(", sync {}", show_sync(sync)));
    let stood_in = match receipt.stood_in.len() {
        0 => String::new(),
        count => format!(" (including {})", plural(count, "fallback node")),
    };
    let line = format!("{did} {}: stored by {}{stood_in}{sync}", output::key_text(key), plural(receipt.acks.len(), "replica"));
    if flags.verbose {
        output::remark(line);
        for ack in &receipt.acks {
            let stood_in = receipt.stood_in.iter().find(|stood_in| stood_in.member == ack.member);
            let for_whom = stood_in.map_or(String::new(), |stood_in| {
                let names: Vec<String> = stood_in.owed.iter().map(|owner| name_of(client, *owner)).collect();
                format!(", hint for {}", names.join(" and "))
            });
            output::remark(format!("  {} (sync {}{for_whom})", name_of(client, ack.member), show_sync(ack.sync)));
        }
        output::remark(format!("  coordinated by {}", name_of(client, receipt.coordinator.member)));
        if let Some(counts) = nonzero(&[(receipt.dots.len() as u64, "written"), (receipt.covered.len() as u64, "superseded")]) {
            output::remark(format!("  versions: {counts}"));
        }
        output::remark(format!("  context {}", Sealed::to_text(&receipt.context)));
    } else {
        output::remark_at_terminal(line);
    }
    if flags.print_context {
        output::print_line(Sealed::to_text(&receipt.context))?;
    }
    Ok(())
}

/// A member's name, or its abbreviated id if it is not in the ring.
fn name_of(client: &Client, member: MemberId) -> String {
    let known = client.known_ring();
    let founder = known.as_ref().and_then(|table| table.members.iter().find(|founder| founder.member == member));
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
