//! `henge get`: reads a whole value.

use super::key_path::{Database, parse_key, sharded_name};
use super::layout::plural;
use super::output_file::{OutputFile, STDOUT};
use super::request_flags::ReadFlags;
use super::serial_keys::{self, SHARDED_FLAGS, SerialKeys};
use super::{Exit, GlobalArgs, output, transfer};
use crate::client::Client;
use crate::gateway::json::{ConflictJson, ValueJson};
use crate::message::{Conflict, DatabaseId, ETag, Found, Manifest, Missing, Value, database_suffix};
use crate::ops::{Consistency, Lookup, Part, Read};
use crate::vclock::SignedContext;
use crate::wire::escaped;
use bytes::Bytes;
use serde_json::json;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The flags of `henge get`.
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Documents are printed as JSON (indented on a terminal, one line in a pipe), strings unquoted and bytes \
                  verbatim; on a terminal, control characters are escaped unless -o - is given. \
                  Exit code 1: the key does not exist. Exit code 5: the key has siblings; each is printed in its \
                  own block. A value above 1 MiB is streamed to a file or a pipe and its checksum verified; on a terminal, \
                  as a sibling or with --json it is only described.")]
pub struct Args {
    /// The key, taken literally
    key: OsString,
    /// Read a key of the serial Redis port; a collection is printed as one line per element
    #[arg(long, conflicts_with = "etag", conflicts_with_all = SHARDED_FLAGS)]
    serial: bool,
    /// Write only the value to this file, which is replaced once the value is complete; - is standard output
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
    #[command(flatten)]
    db: Database,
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
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    if !args.serial {
        // Validate the key and the context before connecting.
        command(&args)?.flags.read_of(Bytes::new())?;
    }
    run_with_client(args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    if args.serial {
        check_output(args.output.as_deref(), json)?;
        return SerialKeys { client, database: args.db.id, json }.get(args.key.into_vec().into(), args.output.as_deref()).await;
    }
    read(command(&args)?, client, json).await
}

fn command(args: &Args) -> Result<ReadCommand<'_>, Exit> {
    let key = parse_key(args.db, sharded_name(&args.key)?)?;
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
    check_output(command.output.as_deref(), json || command.etag)?;

    let mut read = Read { part: Part::Path(command.path.clone()), ..command.flags.read_of(command.key.clone())? };
    if command.linearizable {
        read.require(Consistency::Linearizable);
    }

    match read.send(client).await? {
        Lookup::Found(found) => {
            if let Some(value) = &found.value
                && found.conflicts.is_empty()
            {
                deliver(&command, value, client, json).await?;
            }
            show_found(&command, &found, json)
        }
        Lookup::Missing(missing) => show_missing(&command, &missing, client, json).await,
    }
}

fn check_output(output: Option<&Path>, is_stdout_taken: bool) -> Result<(), Exit> {
    if output == Some(Path::new(STDOUT)) && is_stdout_taken {
        return Err(Exit::new(Exit::USAGE, "--output - would mix the value with the output of --json or --etag; name a file"));
    }
    Ok(())
}

/// Writes the value to `--output`, or else to standard output unless that is for `--json` or `--etag`.
async fn deliver(command: &ReadCommand<'_>, value: &Value, client: &Client, json: bool) -> Result<(), Exit> {
    match (Manifest::of(value), command.output.as_deref()) {
        (_, None) if json || command.etag => Ok(()),
        (None, None) => output::print_value(value),
        (None, Some(path)) => transfer::check_written(path, OutputFile::save(path, &output::value_bytes(value, false))),
        (Some(manifest), None) if std::io::stdout().is_terminal() => {
            let object = output::object_text(&manifest);
            Err(Exit::new(
                Exit::REFUSED,
                format!("too large for a terminal {object}; use -o FILE, a pipe, or -o - to print it anyway"),
            ))
        }
        (Some(manifest), path) => {
            transfer::download(client, command.key.clone(), manifest, path.unwrap_or(Path::new(STDOUT))).await
        }
    }
}

/// Prints everything but a conflict-free value.
fn show_found(command: &ReadCommand, found: &Found, json: bool) -> Result<(), Exit> {
    if json {
        output::print_line(found_json(command, found))?;
    } else if command.etag {
        output::print_line(ETag::of(&found.dots, command.flags.lww))?;
    } else if !found.conflicts.is_empty() {
        show_conflicts(found)?;
    }
    if command.flags.print_context && !json {
        output::print_line(SignedContext::to_text(&found.context))?;
    }

    if found.hidden > 0 {
        output::eprint_if_terminal(format!("{} not shown", plural(found.hidden, "older sibling")));
    }
    if found.stood_in > 0 {
        output::eprint_line(format!(
            "warning: {} of {} responses came from fallback nodes or incomplete replicas; newer versions may exist",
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
        let location = if path.is_empty() { String::new() } else { format!("{}: ", escaped(path)) };
        for (nth, value) in (1..).zip(values) {
            output::print_line(match values.len() {
                1 => format!("--- {location}one sibling has this value, and another has none"),
                count => format!("--- {location}sibling {nth} of {count}"),
            })?;
            if let Some(manifest) = Manifest::of(value) {
                output::print_line(output::object_text(&manifest))?;
                continue;
            }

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
        "path": command.path,
        "found": true,
        "kind": match &found.value {
            Some(value) if Manifest::of(value).is_some() => "object",
            Some(Value::Bytes(_) | Value::Typed(_)) => "bytes", Some(Value::Json(_)) => "json",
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
    with_values(&output::with_key(summary, &command.key), found)
}

/// A JSON object with `value` and `conflicts` added.
pub(super) fn with_values(summary: &serde_json::Value, found: &Found) -> String {
    let value = output::raw_json(&found.value.as_ref().map(ValueJson::new));
    output::with_members(summary, [("value", value), ("conflicts", output::raw_json(&ConflictJson::all(&found.conflicts)))])
}

async fn show_missing(command: &ReadCommand<'_>, missing: &Missing, client: &Client, json: bool) -> Result<(), Exit> {
    let key = output::key_text(&command.key) + &database_suffix(&command.key);
    let context = SignedContext::to_text(&missing.context);
    if json {
        let fields = json!({ "path": command.path, "found": false, "answered": missing.answered, "context": context });
        output::print_line(output::with_key(fields, &command.key))?;
        return Err(Exit::silent(Exit::NOT_FOUND));
    }

    if command.flags.print_context {
        output::print_line(context)?;
    }
    let mut message = match command.path.as_str() {
        "" if key.contains('.') => format!("{key} not found (use `query KEY.path` to read a document path)"),
        "" => format!("{key} not found"),
        path => format!("path {path} not found in {key}"),
    };
    if command.path.is_empty()
        && let Some(hint) = serial_keys::hint(client, "get", DatabaseId::of(&command.key)).await
    {
        message = format!("{message}; {hint}");
    }
    Err(Exit::new(Exit::NOT_FOUND, message))
}
