//! Reads a Redis snapshot as the keys of serial databases, for `--serial` and `--dry-run`.

use super::super::load_input::{database_of, entry_label, string_too_long};
use super::super::output::eprint_line;
use super::super::tally::Tally;
use super::Exit;
use crate::limits::{RESP_COMMAND_BYTES_MAX, SERIAL_KEY_BYTES_MAX};
use crate::message::DatabaseId;
use crate::rdb::{self, Contents};
use crate::serial::Item;
use bytes::Bytes;
use serde_json::{Value as Json, json};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

/// A damaged length cannot claim more memory than this.
const VALUE_BYTES_MAX: u64 = 4 << 30;

/// A key, as a serial database holds it.
pub(super) struct SerialKey {
    pub database: DatabaseId,
    pub name: Bytes,
    pub item: Item,
}

/// The keys that a port cannot take, each described with the reason.
#[derive(Default)]
pub(super) struct Misfits(pub Tally<String>);

impl Misfits {
    pub fn add(&mut self, label: &str, reason: &str) {
        self.0.add(|| format!("key {label}: {reason}"));
    }

    pub fn print(&self) {
        self.0.print("key", String::clone);
    }

    pub fn json(&self) -> Json {
        json!({ "count": self.0.count, "first": self.0.first })
    }
}

/// Reads a snapshot once beforehand, so that a damaged one changes nothing. False for any other file.
pub(super) fn is_damaged(file: &File) -> io::Result<bool> {
    let mut head = [0; rdb::HEADER_BYTES];
    Ok(file.read_exact_at(&mut head, 0).is_ok() && rdb::is_snapshot(&head) && !rdb::has_valid_checksum(file)?)
}

pub(super) fn open<R: Read>(input: R) -> Result<rdb::Reader<R>, Exit> {
    rdb::Reader::open(input, VALUE_BYTES_MAX).map_err(|error| unreadable(&error, "--serial and --dry-run need one, uncompressed"))
}

pub(super) fn unreadable(error: &rdb::Error, outcome: &str) -> Exit {
    let code = if let rdb::Error::Io(_) = error { Exit::USAGE } else { Exit::REFUSED };
    Exit::new(code, format!("cannot read the input: {error}; {outcome}"))
}

pub(super) fn print_notes(notes: &[rdb::Note]) {
    for note in notes {
        eprint_line(format!("note: {note}"));
    }
}

pub(super) fn notes_json(notes: &[rdb::Note]) -> Json {
    notes.iter().map(ToString::to_string).collect()
}

/// `None` if no serial database can have the key, which is then added to `misfits`.
pub(super) fn serial_key(entry: rdb::Entry, misfits: &mut Misfits) -> Option<SerialKey> {
    let label = entry_label(&entry);
    convert(entry).inspect_err(|reason| misfits.add(&label, reason)).ok()
}

fn convert(entry: rdb::Entry) -> Result<SerialKey, String> {
    let database = database_of(&entry)?;
    if entry.name.len() > SERIAL_KEY_BYTES_MAX {
        return Err(format!("a key has at most {SERIAL_KEY_BYTES_MAX} bytes"));
    }

    let item = match entry.contents.map_err(|unsupported| unsupported.to_string())? {
        Contents::String(bytes) if bytes.len() > RESP_COMMAND_BYTES_MAX => return Err(string_too_long()),
        contents => contents.into_item(entry.expiry_ms).map_err(|_| "its value is inconsistent")?,
    };
    Ok(SerialKey { database, name: entry.name, item })
}
