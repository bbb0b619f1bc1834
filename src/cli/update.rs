//! `henge update`: filters a value through a command, with compare-and-swap.

use super::input_value::argument_json;
use super::key_path::{Database, parse_key};
use super::layout::plural;
use super::request_flags::{parse_deadline, parse_ttl};
use super::{Exit, GlobalArgs, condition, dotted_key, output};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{Body, Expiry, Found, Value};
use crate::ops::{SWAP_ATTEMPTS, Swap, Verdict};
use crate::vclock::sorted::Score;
use crate::vclock::{Path, leaves_from_json};
use bytes::Bytes;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::Stdio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// The flags of `henge update`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    allow_negative_numbers = true,
    after_help = "Example: henge update visits --default 0 -- jq '. + 1'\n\n\
                  COMMAND reads the value as `get` prints it, and prints the new one. It runs again if the key changes \
                  meanwhile. JSON stays JSON, a string a string, and bytes bytes. If COMMAND fails or prints nothing, \
                  nothing is written (exit code 4). Exit code 7: the key changed during every attempt."
)]
pub struct Args {
    /// The key, taken literally
    key: String,
    /// The program and its arguments, run without a shell
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
    /// Start from this JSON or string if the key does not exist, instead of exiting with code 1
    #[arg(long, value_name = "VALUE")]
    default: Option<String>,
    /// Replace the key's time to live: 500ms, 30s, 15m, 12h, 7d
    #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
    ttl: Option<u64>,
    /// Remove the key's time to live
    #[arg(long, conflicts_with = "ttl")]
    persist: bool,
    /// Start from the newest sibling and discard the others, instead of exiting with code 5
    #[arg(long)]
    lww: bool,
    /// Run COMMAND at most this many times
    #[arg(long, value_name = "N", default_value_t = SWAP_ATTEMPTS, value_parser = clap::value_parser!(u32).range(1..))]
    attempts: u32,
    /// Timeout of each request in milliseconds
    #[arg(long, value_name = "MS", value_parser = parse_deadline)]
    deadline: Option<u32>,
    #[command(flatten)]
    db: Database,
}

/// Updates the key, and prints the value written.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    let key = parse_key(args.db, &args.key)?;
    let client = &global.connect().await?;
    let json = global.json;
    let default =
        args.default.as_ref().map(|text| argument_json(text, &Path::ROOT)).transpose()?.map(|json| trimmed(&json)).map(Value::Json);
    let expiry = if args.persist { Expiry::Never } else { args.ttl.map_or(Expiry::Keep, Expiry::After) };
    let swap =
        Swap { key, expiry, last_writer_wins: args.lww, attempts_max: args.attempts, deadline_ms: args.deadline.unwrap_or(0) };
    dotted_key::warn_if_path(args.db, &args.key, client).await;

    let args = &args;
    let default = default.as_ref();
    let change = |found: Option<Found>| async move {
        transform(current(&args.key, found.as_ref(), default)?, &args.command).await.map(Some)
    };
    let Some((value, verdict)) = swap.run(client, change).await? else { return Ok(()) };

    if json {
        output::print_line(condition::verdict_json(&swap.key, &verdict, client))?;
    }
    match verdict {
        Verdict::Applied { .. } if json => Ok(()),
        Verdict::Applied { .. } => output::print_value(&value),
        Verdict::ConditionFailed { .. } => {
            Err(condition::failed(&format!("another client changed {} during {}", args.key, plural(args.attempts, "attempt"))))
        }
    }
}

fn current<'a>(key: &str, found: Option<&'a Found>, default: Option<&'a Value>) -> Result<&'a Value, Exit> {
    match found {
        Some(Found { value: Some(value), conflicts, .. }) if conflicts.is_empty() => Ok(value),
        Some(_) => Err(Exit::new(Exit::SIBLINGS, format!("{key} has siblings; nothing was written; see `get`, or use --lww"))),
        None => default.ok_or_else(|| Exit::new(Exit::NOT_FOUND, format!("{key} not found; use --default to create it"))),
    }
}

/// The new value, which has the type of the old one, for printing and for writing.
async fn transform(old: &Value, command: &[OsString]) -> Result<(Value, Body), Exit> {
    let mut input = output::value_bytes(old, false);
    let Value::Json(old) = old else {
        let bytes = filter(command, &input).await?;
        return Ok((Value::Bytes(bytes.clone()), Body::Bytes(bytes)));
    };

    input.push(b'\n');
    let printed = filter(command, &input).await?;
    let json = if old.starts_with(b"\"") {
        let text = str::from_utf8(&printed).map_err(|_| refused("the key holds a string, but the command did not print UTF-8"))?;
        Bytes::from(serde_json::Value::from(text.strip_suffix('\n').unwrap_or(text)).to_string())
    } else {
        leaves_from_json(&printed, &Path::ROOT)
            .map_err(|error| refused(format!("the key holds JSON, but the command's output is invalid: {error}")))?;
        if Value::Json(old.clone()).is_sorted_set() { sorted_set(&printed)? } else { trimmed(&printed) }
    };
    Ok((Value::Json(json.clone()), Body::Json(json)))
}

/// Spells the numbers of an object as scores again, since JSON tools do not keep their spelling.
fn sorted_set(json: &[u8]) -> Result<Bytes, Exit> {
    let not_scores = || refused("the key holds a sorted set, but the command did not print an object of numbers");
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(json).map_err(|_| not_scores())?;

    let mut texts = Vec::new();
    for (name, number) in members {
        let score = Score::from_number(number.get().as_bytes()).ok_or_else(not_scores)?;
        texts.push(format!("{}:{}", serde_json::Value::from(name), score.to_json()));
    }
    Ok(format!("{{{}}}", texts.join(",")).into())
}

fn trimmed(json: &Bytes) -> Bytes {
    json.slice_ref(json.trim_ascii())
}

/// Runs the command on `input` and returns its output.
async fn filter(command: &[OsString], input: &[u8]) -> Result<Bytes, Exit> {
    let name = command[0].display();
    let cannot_run = |error: std::io::Error| Exit::new(Exit::USAGE, format!("cannot run {name}: {error}; nothing was written"));
    let spawned =
        Command::new(&command[0]).args(&command[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let mut child = spawned.map_err(cannot_run)?;
    let (mut stdin, stdout) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");

    let feed = async move {
        // A command need not read its input.
        let _ = stdin.write_all(input).await;
        Ok(())
    };
    let collect = async {
        let mut printed = Vec::new();
        stdout.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut printed).await.map_err(cannot_run)?;
        if printed.len() > VALUE_BYTES_MAX {
            let limit = output::bytes_text(VALUE_BYTES_MAX as u64);
            return Err(refused(format!("the output of {name} exceeds the value size limit of {limit}")));
        }
        Ok(printed)
    };

    // In sequence, these would deadlock once both pipes are full.
    let ((), printed) = tokio::try_join!(feed, collect)?;
    match child.wait().await.map_err(cannot_run)? {
        status if !status.success() => Err(refused(format!("{name} failed ({status})"))),
        _ if printed.is_empty() => Err(refused(format!("{name} printed no value"))),
        _ => Ok(printed.into()),
    }
}

fn refused(reason: impl std::fmt::Display) -> Exit {
    Exit::new(Exit::REFUSED, format!("{reason}; nothing was written"))
}
