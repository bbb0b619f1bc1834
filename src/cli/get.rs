//! `henge get`: reads a whole value.

use super::key_path::parse_key;
use super::layout::plural;
use super::request_flags::ReadFlags;
use super::{Exit, Global, output};
use crate::client::{Client, Read};
use crate::gateway::json::{ConflictJson, ValueJson};
use crate::message::{Conflict, ETag, Found, Get, Missing, Value};
use crate::vclock::SignedContext;
use bytes::Bytes;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The flags of `henge get`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Documents are printed as JSON (indented on a terminal, one line in a pipe), strings unquoted and bytes \
                  verbatim. Exit code 1: the key does not exist. Exit code 5: the key has siblings; each is printed in its \
                  own block.")]
pub struct Args {
    /// The key, taken literally
    key: String,
    /// Write only the value to this file
    #[arg(short, long, value_name = "FILE", help_heading = "Output")]
    output: Option<PathBuf>,
    /// Print the ETag, for --if-match, instead of the value; add --output to get both
    #[arg(long, help_heading = "Output")]
    etag: bool,
    /// Order the read with conditional writes; needs a majority of the key's owners
    #[arg(long, conflicts_with_all = ["r", "context", "print_context"], help_heading = "Request")]
    linearizable: bool,
    #[command(flatten)]
    flags: ReadFlags,
}

/// The target and output options of a read.
pub(super) struct ReadCommand<'a> {
    pub(super) key: Bytes,
    /// In the client's syntax; empty for the whole key.
    pub(super) path: String,
    pub(super) output: Option<PathBuf>,
    /// Whether to print the ETag instead of the value.
    pub(super) etag: bool,
    pub(super) linearizable: bool,
    pub(super) flags: &'a ReadFlags,
}

/// Connects and reads.
pub async fn run(args: Args, global: &Global) -> Result<(), Exit> {
    let command = command(&args)?;
    // Validate the context before connecting.
    command.flags.context()?;
    read(command, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    read(command(&args)?, client, json).await
}

fn command(args: &Args) -> Result<ReadCommand<'_>, Exit> {
    let key = parse_key(&args.key)?;
    Ok(ReadCommand {
        key,
        path: String::new(),
        output: args.output.clone(),
        etag: args.etag,
        linearizable: args.linearizable,
        flags: &args.flags,
    })
}

/// Performs the read and prints the result.
pub(super) async fn read(command: ReadCommand<'_>, client: &Client, json: bool) -> Result<(), Exit> {
    let flags = command.flags;
    let get = Get {
        key: command.key.clone(),
        path: command.path.clone(),
        r: flags.r,
        session: flags.context()?,
        last_writer_wins: flags.lww,
        deadline_ms: flags.deadline_ms(),
        wants_context: true,
    };
    let read = if command.linearizable { client.get_linearizable(get).await } else { client.get(get).await };
    match read? {
        Read::Found(found) => show_found(&command, &found, json),
        Read::Missing(missing) => show_missing(&command, &missing, json),
    }
}

fn show_found(command: &ReadCommand, found: &Found, json: bool) -> Result<(), Exit> {
    if let (Some(file), Some(value), true) = (&command.output, &found.value, found.conflicts.is_empty()) {
        let write_error = |error| Exit::new(Exit::REFUSED, format!("cannot write {}: {error}", file.display()));
        std::fs::write(file, output::value_bytes(value, false)).map_err(write_error)?;
    }
    if json {
        output::print_line(found_json(command, found))?;
    } else if command.etag {
        output::print_line(ETag::of(&found.dots, command.flags.lww))?;
    } else if found.conflicts.is_empty() {
        if let (Some(value), None) = (&found.value, &command.output) {
            output::print_value(value)?;
        }
    } else {
        show_conflicts(found)?;
    }
    if command.flags.print_context && !json {
        output::print_line(SignedContext::to_text(&found.context))?;
    }
    if found.hidden > 0 {
        output::eprint_if_terminal(format!("{} not shown", plural(found.hidden, "older sibling")));
    }
    if found.stood_in > 0 {
        output::eprint_if_terminal(format!(
            "{} of {} responses came from fallback nodes or incomplete replicas; newer versions may exist",
            found.stood_in, found.answered
        ));
    }
    if found.conflicts.is_empty() { Ok(()) } else { Err(conflict_exit(command, found)) }
}

/// Prints one block for the conflict-free part of the value and one per sibling.
fn show_conflicts(found: &Found) -> Result<(), Exit> {
    if let Some(value) = &found.value {
        output::print_line("--- the value without what is in conflict")?;
        output::print_value(value)?;
    }
    for Conflict { path, values } in &found.conflicts {
        let location = if path.is_empty() { String::new() } else { format!("{path}: ") };
        for (nth, value) in (1..).zip(values) {
            output::print_line(format!("--- {location}sibling {nth} of {}", values.len()))?;
            output::print_value(value)?;
            let is_bytes = matches!(value, Value::Bytes(_) | Value::Typed(_));
            if is_bytes && !output::value_bytes(value, false).ends_with(b"\n") {
                output::print(b"\n")?;
            }
        }
    }
    Ok(())
}

fn conflict_exit(command: &ReadCommand, found: &Found) -> Exit {
    let key = output::key_text(&command.key);
    let paths = found.conflicts.len();
    let context = if command.flags.print_context { "printed above" } else { "from --print-context" };
    let file = command.output.as_ref().map_or(String::new(), |file| format!("{} was not written; ", file.display()));
    let location = match found.conflicts.first() {
        Some(conflict) if conflict.path.is_empty() => String::new(),
        _ => format!(" at {}", plural(paths, "path")),
    };
    let message = format!("{key} has siblings{location}; {file}write with the --context {context}, or read with --lww");
    Exit::new(Exit::SIBLINGS, message)
}

fn found_json(command: &ReadCommand, found: &Found) -> String {
    let mut summary = json!({
        "key": output::key_text(&command.key),
        "path": command.path,
        "found": true,
        "kind": match &found.value { Some(Value::Bytes(_) | Value::Typed(_)) => "bytes", Some(Value::Json(_)) => "json",
            Some(Value::Counter(_)) => "counter", Some(Value::Set(_)) => "set", None => "conflict",
        },
        "hidden": found.hidden,
        "answered": found.answered,
        "agreed": found.agreed,
        "stood_in": found.stood_in,
        "expiry_ms": found.expiry_ms,
        "context": SignedContext::to_text(&found.context),
    });
    // `--if-match` tests the whole key, so the tag of a path would mislead.
    if command.path.is_empty() {
        summary["etag"] = ETag::of(&found.dots, command.flags.lww).to_string().into();
    }
    with_values(&summary, found)
}

/// A JSON object with `value` and `conflicts` added. Stored JSON stays text, because `serde_json::Value` reserves some member names.
pub(super) fn with_values(summary: &serde_json::Value, found: &Found) -> String {
    let mut fields: BTreeMap<&str, _> =
        summary.as_object().into_iter().flatten().map(|(name, field)| (&**name, raw(field))).collect();
    fields.insert("value", raw(&found.value.as_ref().map(ValueJson::new)));
    fields.insert("conflicts", raw(&ConflictJson::all(&found.conflicts)));
    raw(&fields).to_string()
}

fn raw(value: &impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("maps with string keys serialize")
}

fn show_missing(command: &ReadCommand, missing: &Missing, json: bool) -> Result<(), Exit> {
    let (key, context) = (output::key_text(&command.key), SignedContext::to_text(&missing.context));
    if json {
        output::print_line(json!({
            "key": key, "path": command.path, "found": false, "answered": missing.answered, "context": context,
        }))?;
        return Err(Exit::silent(Exit::NOT_FOUND));
    }
    if command.flags.print_context {
        output::print_line(context)?;
    }
    let message = match command.path.as_str() {
        "" if key.contains('.') => format!("{key} not found (use `query KEY.path` to read a document path)"),
        "" => format!("{key} not found"),
        path => format!("path {path} not found in {key}"),
    };
    Err(Exit::new(Exit::NOT_FOUND, message))
}
