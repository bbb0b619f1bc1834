//! `henge scan`: lists the keys that begin with a prefix, in order, optionally with their values.

use super::key_path::{Database, sharded_name};
use super::request_flags::ReadFlags;
use super::serial_keys::{self, SHARDED_FLAGS, SerialKeys};
use super::{Exit, GlobalArgs, output};
use crate::client::Client;
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::folders::Direction;
use crate::message::{Found, Manifest, Value, key_name};
use crate::ops::{Filter, Match, Projection, Range, Read, Retry, Scan, Walk};
use crate::vclock::{Path, SignedContext};
use crate::wire::escaped;
use bytes::Bytes;
use serde_json::json;
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStringExt;
use std::sync::LazyLock;
use std::time::Duration;

/// Once a scan has begun, each of its requests is retried for this long, which outlasts the restart of a peer.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);

/// The flags of `henge scan`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Pages are fetched as they are printed. A scan is not a snapshot, but it lists every key that exists throughout."
)]
pub struct Args {
    /// Key prefix; lists all keys if omitted
    #[arg(default_value = "")]
    prefix: OsString,
    /// List the keys of the serial Redis port, which have no order
    #[arg(long, conflicts_with_all = ["after", "before", "reverse", "conditions", "order", "fields", "count"], conflicts_with_all = SHARDED_FLAGS)]
    serial: bool,
    #[command(flatten)]
    db: Database,
    /// Stop after this many keys
    #[arg(short, long, value_name = "KEYS")]
    limit: Option<u64>,
    /// List only the keys that sort after this one
    #[arg(long, value_name = "KEY", default_value = "")]
    after: String,
    /// List only the keys that sort before this one
    #[arg(long, value_name = "KEY")]
    before: Option<String>,
    /// List the keys in descending order
    #[arg(long)]
    reverse: bool,
    /// List only the documents that meet this condition, such as 'total>=100', 'status in ["open","held"]', 'tags has "bug"' or 'closed missing'; repeat it for up to 8
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Order the documents by the field at this path, and leave out those without it
    #[arg(long, value_name = "PATH", conflicts_with_all = ["after", "before"])]
    order: Option<String>,
    /// Print only the number of keys
    #[arg(long, help_heading = "Output", conflicts_with_all = ["limit", "order", "values", "fields"])]
    count: bool,
    /// Also print these paths of each document
    #[arg(long, help_heading = "Output", value_name = "PATH,PATH", value_delimiter = ',')]
    fields: Vec<String>,
    /// Also print each value, after a tab (multi-line text as a JSON string)
    #[arg(long, help_heading = "Output")]
    values: bool,
    #[command(flatten)]
    flags: ReadFlags,
}

/// Connects and lists.
pub async fn run(args: Args, global: &GlobalArgs) -> Result<(), Exit> {
    run_with_client(args, &global.connect().await?, global.json).await
}

/// Runs the command with an existing client.
pub(super) async fn run_with_client(args: Args, client: &Client, json: bool) -> Result<(), Exit> {
    let limit = args.limit.unwrap_or(u64::MAX);
    if args.serial {
        return SerialKeys { client, database: args.db.id, json }.scan(args.prefix.into_vec().into(), limit, args.values).await;
    }

    let range = range_of(&args, json)?;
    let mut walk = Walk::of(range.scan.clone());
    let count = if args.count {
        let count = walk.count(client, &range).await?;
        output::print_line(if json { json!({ "count": count }) } else { json!(count) })?;
        count
    } else {
        list(&mut walk, client, &range, limit, json).await?
    };

    if let Some(note) = walk.note(&range) {
        output::eprint_line(format!("nothing matches: {note}"));
    }
    let is_narrowed = !args.after.is_empty() || args.before.is_some() || !range.filter.is_empty();
    if limit > 0
        && count == 0
        && !is_narrowed
        && !json
        && let Some(hint) = serial_keys::hint(client, "scan", args.db.id).await
    {
        output::eprint_line(format!("no keys found; {hint}"));
    }
    Ok(())
}

/// Prints up to `limit` keys, and returns their number.
async fn list(walk: &mut Walk, client: &Client, range: &Range, limit: u64, json: bool) -> Result<u64, Exit> {
    let shows_values = range.projection != Projection::Nothing;
    let mut remaining = limit;
    while remaining > 0
        && let Some(scan) = &mut walk.rest
    {
        scan.page_keys = remaining.min(SCAN_PAGE_KEYS_MAX as u64) as u32;
        let mut text = Vec::new();
        let count = if !shows_values && range.filter.is_empty() {
            let keys = walk.keys(client).await?.unwrap_or_default();
            keys.iter().for_each(|key| show_key(key, &mut text, json));
            keys.len()
        } else {
            let entries = walk.entries(client, range).await?.unwrap_or_default();
            for Match { key, found, .. } in &entries {
                match found {
                    Some(found) => show_value(key_name(key), found, &mut text, json),
                    None => show_key(key, &mut text, json),
                }
            }
            entries.len()
        };

        walk.retry = Retry::for_up_to(PATIENCE);
        remaining = remaining.saturating_sub(count as u64);
        output::print_escaping_json(&text)?;
    }
    Ok(limit - remaining)
}

fn range_of(args: &Args, json: bool) -> Result<Range, Exit> {
    let mut filter = Filter::default();
    for condition in &args.conditions {
        filter.parse(condition).map_err(|error| Exit::new(Exit::USAGE, format!("--where '{condition}': {error}")))?;
    }
    if let Some(path) = &args.order {
        filter.order_by(Path::parse(path).map_err(|error| Exit::new(Exit::USAGE, format!("--order '{path}': {error}")))?);
    }
    let projection = match (&args.fields[..], args.values) {
        ([], false) => Projection::Nothing,
        ([], true) => Projection::Whole,
        (paths, _) => Projection::of(paths.iter().map(|path| path.trim()))
            .map_err(|reason| Exit::new(Exit::USAGE, format!("--fields: {reason}")))?,
    };

    let read = args.flags.read_of(Bytes::new())?;
    let prefix = args.db.id.key(sharded_name(&args.prefix)?.as_bytes());
    let bound = |name: &str| if name.is_empty() { Bytes::new() } else { args.db.id.key(name.as_bytes()) };
    let direction = if args.reverse { Direction::Reverse } else { Direction::Forward };
    let scan = Scan { r: read.r, deadline_ms: read.deadline_ms, ..Scan::of(prefix) };
    let scan = scan.between(bound(&args.after), bound(args.before.as_deref().unwrap_or_default()), direction);

    // Only JSON lines show a context.
    let read = Read { wants_context: json && projection != Projection::Nothing, ..read };
    Ok(Range { filter, projection, read, ..Range::of(scan) })
}

fn show_key(key: &[u8], out: &mut Vec<u8>, json: bool) {
    match json {
        true => out.extend(json!({ "key": output::key_text(key) }).to_string().bytes()),
        false => push_column(out, key_name(key)),
    }
    out.push(b'\n');
}

fn show_value(key: &[u8], found: &Found, out: &mut Vec<u8>, json: bool) {
    if json {
        let summary = json!({ "key": output::key_text(key), "context": SignedContext::to_text(&found.context) });
        out.extend(super::get::with_values(&summary, found).bytes());
    } else {
        push_column(out, key);
        out.push(b'\t');
        match (&found.value, found.conflicts.len()) {
            (Some(value), 0) => push_column(out, &one_line(value)),
            (Some(value), paths) => {
                push_column(out, &one_line(value));
                out.extend(format!(" ({paths} more paths are in conflict; see `get`)").bytes());
            }
            (None, _) => out.extend(b"(versions in conflict; see `get`)"),
        }
    }
    out.push(b'\n');
}

/// Appends a key or a value: escaped for a terminal, and verbatim for a program.
pub(super) fn push_column(out: &mut Vec<u8>, text: &[u8]) {
    // Asked once, because it is a system call.
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| std::io::stdout().is_terminal());
    if *IS_TERMINAL { out.extend(escaped(text).bytes()) } else { out.extend(text) }
}

/// Renders a value on one line: text with control characters as a JSON string, binary data and large objects as their length.
pub(super) fn one_line(value: &Value) -> Vec<u8> {
    if let Some(manifest) = Manifest::of(value) {
        return output::object_text(&manifest).into_bytes();
    }
    let bytes = output::value_bytes(value, false);
    match (value, std::str::from_utf8(&bytes)) {
        (_, Ok(text)) if !text.contains(char::is_control) => bytes,
        (Value::Json(json), _) => json.to_vec(),
        (Value::Counter(_) | Value::Set(_), _) => bytes,
        (Value::Bytes(_) | Value::Typed(_), Ok(text)) => serde_json::Value::from(text).to_string().into_bytes(),
        (Value::Bytes(_) | Value::Typed(_), Err(_)) => format!("({} bytes)", bytes.len()).into_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_renders_on_one_line() {
        let bytes = |bytes: &'static [u8]| Value::Bytes(Bytes::from_static(bytes));
        let json = |text: &'static str| Value::Json(Bytes::from_static(text.as_bytes()));
        assert_eq!(one_line(&bytes(b"plain")), b"plain");
        assert_eq!(one_line(&bytes(b"a\nb")), br#""a\nb""#);
        assert_eq!(one_line(&bytes(b"\xff\n")), b"(2 bytes)");
        assert_eq!(one_line(&json(r#""two words""#)), b"two words");
        assert_eq!(one_line(&json(r#""a\nb""#)), br#""a\nb""#);
        assert_eq!(one_line(&json("{}")), b"{}");
    }
}
