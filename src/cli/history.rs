//! `henge history`: shows each state of a key that a continuous backup has recorded.

use super::directory::{Change, Directory, SerialPart};
use super::key_path::{Database, parse_key, sharded_name};
use super::point_in_time::rfc3339;
use super::{Exit, GlobalArgs, output};
use crate::gateway::json::{ConflictJson, ValueJson};
use crate::message::{KeySnapshot, Value};
use crate::serial::{self, Item, Members};
use crate::vclock::{Path, render};
use bytes::Bytes;
use serde::Serialize;
use std::ffi::OsString;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// The flags of `henge history`.
#[derive(clap::Args, Clone, Debug)]
#[command(
    after_help = "Each line has a time and the key's state from then on, oldest first. A delete or a new TTL has no exact time: \
                        it is marked with ~, and was made shortly before. Exit code 1: the backup has no state of the key; 6: the \
                        backup is damaged."
)]
pub struct Args {
    /// The key, taken literally
    key: OsString,
    /// The directory of `henge backup --follow`
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    /// Show a key of the serial Redis port; a collection is shown by its type and length
    #[arg(long)]
    serial: bool,
    #[command(flatten)]
    db: Database,
}

/// One state of the key.
#[derive(Serialize, Default)]
struct Line {
    /// The change was made between these two times, in Unix milliseconds.
    earliest_ms: u64,
    time_ms: u64,
    found: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ValueJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conflicts: Vec<ConflictJson>,
    /// These two describe a collection of the serial port.
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_ms: Option<u64>,
}

/// Reads the whole directory, and prints the states as it finds them.
pub fn run(args: &Args, global: &GlobalArgs) -> Result<(), Exit> {
    let key = if args.serial { Bytes::copy_from_slice(args.key.as_bytes()) } else { parse_key(args.db, sharded_name(&args.key)?)? };
    let directory = Directory::open(&args.from)?;
    let mut changes = directory.changes(|other| !args.serial && other == key)?;
    let (mut serial, mut last_item) = (SerialPart::default(), None);
    let mut is_found = false;

    while let Some(change) = changes.next()? {
        let line = match change {
            Change::Key { state, times_ms, .. } => Line::of_snapshot(state.map(|(_, snapshot)| snapshot), times_ms),
            Change::Serial { records, times_ms } if args.serial => {
                records.iter().try_for_each(|record| serial.apply(record)).map_err(|reason| changes.invalid(reason))?;
                let item = serial.databases.get(&args.db.id).and_then(|replay| replay.dataset.get(&key));
                if item == last_item {
                    continue;
                }
                last_item = item;
                Line::of_item(last_item.as_ref(), times_ms)
            }
            Change::Serial { .. } => continue,
        };
        is_found = true;
        let text = if global.json { output::raw_json(&line) } else { line.text() };
        output::print_escaping_json(format!("{text}\n").as_bytes())?;
    }

    let hint = if args.serial { "" } else { "; a key of the serial port needs --serial" };
    let missing = || Exit::new(Exit::NOT_FOUND, format!("{:?} has no state of {}{hint}", args.from, output::key_label(&key)));
    is_found.then_some(()).ok_or_else(missing)
}

impl Line {
    fn absent(times_ms: Range<u64>) -> Line {
        Line { earliest_ms: times_ms.start, time_ms: times_ms.end.saturating_sub(1), ..Line::default() }
    }

    fn of_snapshot(snapshot: Option<KeySnapshot>, times_ms: Range<u64>) -> Line {
        let Some(rendered) = snapshot.and_then(|snapshot| render(snapshot.entry(), &Path::ROOT, times_ms.start.max(1), false))
        else {
            return Line::absent(times_ms);
        };
        Line {
            found: true,
            value: rendered.value.as_ref().map(ValueJson::new),
            conflicts: ConflictJson::all(&rendered.conflicts),
            expiry_ms: rendered.expires_at().unix_ms(),
            ..Line::absent(times_ms)
        }
    }

    fn of_item(item: Option<&Item>, times_ms: Range<u64>) -> Line {
        let Some(Item { value, expiry_ms }) = item else { return Line::absent(times_ms) };
        let line = Line { found: true, expiry_ms: *expiry_ms, ..Line::absent(times_ms) };
        let length = match value {
            serial::Value::String(bytes) => return Line { value: Some(ValueJson::new(&Value::Bytes(bytes.clone()))), ..line },
            serial::Value::Hash(fields) => fields.len(),
            serial::Value::Set(members) => members.len(),
            serial::Value::SortedSet(_) => value.as_scores().map_or(0, Members::len),
            serial::Value::List(elements) => elements.len(),
            serial::Value::Stream(stream) => stream.entries.len(),
        };
        Line { r#type: Some(value.type_name()), length: Some(length), ..line }
    }

    fn text(&self) -> String {
        let mut parts = Vec::from_iter(self.value.as_ref().map(output::raw_json));
        parts.extend(self.r#type.zip(self.length).map(|(name, length)| format!("({name} of {length})")));
        parts.extend((!self.conflicts.is_empty()).then(|| format!("(siblings: {})", output::raw_json(&self.conflicts))));
        parts.extend(self.expiry_ms.map(|expiry_ms| format!("(expires at {})", rfc3339(expiry_ms))));
        parts.extend((!self.found).then(|| "(deleted)".to_string()));

        let mark = if self.earliest_ms == self.time_ms { ' ' } else { '~' };
        format!("{} {mark} {}", rfc3339(self.time_ms), parts.join(" "))
    }
}
