//! `henge incr`: increments a counter and prints its value.

use super::condition::ConditionFlags;
use super::dotted_key::{self, Access};
use super::key_path::{Database, KeyPath};
use super::request_flags::{WriteFlags, parse_ttl};
use super::{Exit, GlobalArgs, output, receipt};
use crate::client::Client;
use crate::gateway::json::ValueJson;
use crate::message::{Receipt, Value};
use crate::ops::{Change, Lookup, Part, Read, Write, WriteOptions};
use crate::vclock::SignedContext;
use serde_json::json;

/// The flags of `henge incr`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    allow_negative_numbers = true,
    after_help = "Concurrent increments are never lost. In KEY.path the key ends at the first dot; write \\. for a literal \
                  dot. The value is read after the increment, so it may include other clients' increments. A missing \
                  value becomes a counter. An integer from `put` or a Redis client keeps its type, and needs a majority of \
                  the key's owners. Any other value is rejected (exit code 4), as is a sum outside the signed 64-bit range."
)]
pub struct Args {
    /// KEY, or KEY.path
    #[arg(value_name = "KEY[.path]")]
    key: String,
    /// Amount to add; may be negative
    #[arg(default_value_t = 1)]
    amount: i64,
    /// The path of the counter; KEY is then taken literally. '' for the whole key
    #[arg(long)]
    path: Option<String>,
    /// Reset the counter after this long: 500ms, 30s, 15m, 12h, 7d. If omitted, it keeps its expiry, or gets the key's
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<u64>,
    /// Make the counter permanent, even if the rest of the key expires
    #[arg(long, conflicts_with = "ttl")]
    persist: bool,
    #[command(flatten)]
    condition: ConditionFlags,
    #[command(flatten)]
    flags: WriteFlags,
    #[command(flatten)]
    db: Database,
}

/// Connects and increments the counter.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let target = KeyPath::parse(args.db, &args.key, args.path.as_deref())?;
    increment(target, &args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    increment(KeyPath::parse(args.db, &args.key, args.path.as_deref())?, &args, client, json).await
}

async fn increment(target: KeyPath, args: &Args, client: &Client, json: bool) -> Result<(), Exit> {
    let flags = &args.flags;
    let change = Change::Increment { path: target.path.clone(), amount: args.amount };
    let options = flags.options_with(args.ttl, false, args.persist)?;
    let deadline_ms = options.deadline_ms;

    if args.path.is_none() {
        dotted_key::check(args.db, &args.key, Access::Increment, client).await?;
    }

    if !args.condition.guard().is_empty() {
        let write = Write { key: target.key, change, options: WriteOptions { returned: Some(target.path), ..options } };
        return args.condition.write("incremented", write, flags, client, json).await.map(drop);
    }

    let written = Write { key: target.key.clone(), change, options }.send(client).await?;
    let sum = written.sum();
    let receipt = written.into_receipt()?;
    if !json {
        receipt::show("incremented", &target.key, &receipt, flags, client, false)?;
    }

    let value = match sum {
        Some(sum) => Some(Value::Counter(sum.to_string().into())),
        None => read_counter(&target, &receipt, deadline_ms, client).await?,
    };
    show_counter(&target, &receipt, value, json)
}

/// The increment has been applied even if this read fails.
async fn read_counter(target: &KeyPath, receipt: &Receipt, deadline_ms: u32, client: &Client) -> Result<Option<Value>, Exit> {
    let part = Part::Path(target.path.clone());
    let session = receipt.context.clone();
    let read = Read { part, session, deadline_ms, ..Read::of(target.key.clone()) };
    match read.send(client).await.and_then(Lookup::without_objects) {
        Ok(lookup) => Ok(lookup.into_found().and_then(|found| found.value)),
        Err(failure) => {
            let message = format!("the increment was applied, but reading the counter failed: {}", failure.message);
            Err(Exit { message: Some(message), ..failure.into() })
        }
    }
}

fn show_counter(target: &KeyPath, receipt: &Receipt, value: Option<Value>, json: bool) -> Result<(), Exit> {
    if json {
        let fields =
            json!({ "path": target.path, "acks": receipt.acks.len(), "context": SignedContext::to_text(&receipt.context) });
        let summary = output::with_key(fields, &target.key);
        output::print_line(output::with_members(&summary, [("value", output::raw_json(&value.as_ref().map(ValueJson::new)))]))?;
    }

    match value {
        Some(_) if json => Ok(()),
        Some(value) => output::print_value(&value),
        None => Err(Exit::new(
            Exit::SIBLINGS,
            "the increment was applied, but the counter has a non-counter sibling or was deleted concurrently; see `get`",
        )),
    }
}
