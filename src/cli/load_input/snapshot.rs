//! The keys of a Redis snapshot, as the records that the same commands would have stored through the first port.

use super::super::layout::plural;
use super::super::load_lines::{check_key, push_string};
use super::super::output::key_label;
use super::{Content, Entry, InputError, Malformed, Record};
use crate::limits::{PATH_BYTES_MAX, RESP_COMMAND_BYTES_MAX, TTL_MS_MAX};
use crate::message::{Body, DatabaseId, is_reserved_name};
use crate::ops::replace::{check_set, leaves_of_long_text};
use crate::rdb::{self, Contents, Unsupported};
use crate::system::wall_ms;
use crate::vclock::{Path, element_text};
use crate::wire::escaped;
use bytes::Bytes;
use std::io::Read;

/// The longest string fits, also beside its compressed form. No collection of this size does.
const VALUE_BYTES_MAX: u64 = 2 * RESP_COMMAND_BYTES_MAX as u64 + (1 << 20);

/// The start of 2120, for expiries beyond the longest TTL. It is fixed so that `--verify` finds it again.
const DISTANT_EXPIRY_MS: u64 = 4_733_510_400_000;
const EXCEEDS_LIMITS: &str = "the value or one of its members is too large for the first port";

pub(super) struct SnapshotReader<R> {
    reader: rdb::Reader<R>,
    /// The number of keys read.
    pub(super) keys: u64,
    shortened_expiries: u64,
    /// Filled at the end of the snapshot.
    pub(super) notes: Vec<String>,
}

/// Why the first port cannot have a key.
pub(in crate::cli) struct Misfit {
    pub reason: String,
    suits_serial_port: bool,
}

impl<R: Read> SnapshotReader<R> {
    pub(super) fn new(input: R) -> Result<SnapshotReader<R>, InputError> {
        Ok(SnapshotReader { reader: rdb::Reader::open(input, VALUE_BYTES_MAX)?, keys: 0, shortened_expiries: 0, notes: Vec::new() })
    }

    pub(super) fn read(&mut self) -> Result<Option<Entry>, InputError> {
        let Some(entry) = self.reader.read()? else {
            self.notes.extend(self.reader.notes.drain(..).map(|note| note.to_string()));
            if let count @ 1.. = std::mem::take(&mut self.shortened_expiries) {
                self.notes.push(format!("{} with over 100 years to live will expire in 2120 instead", plural(count, "key")));
            }
            return Ok(None);
        };
        self.keys += 1;

        let line = self.keys;
        let now_ms = wall_ms();
        if entry.has_expired(now_ms) {
            // It is only counted, so it need not fit.
            let key = database_of(&entry).unwrap_or_default().key(&entry.name);
            return Ok(Some(Ok(Record { line, key, content: Content::Body(Body::Bytes(Bytes::new())), expiry_ms: 1 })));
        }

        let mut expiry_ms = entry.expiry_ms.unwrap_or(0);
        if expiry_ms > now_ms + TTL_MS_MAX {
            expiry_ms = DISTANT_EXPIRY_MS;
            self.shortened_expiries += 1;
        }

        let record = first_port_value(&entry).map(|(key, content)| Record { line, key, content, expiry_ms });
        let describe = |Misfit { reason, suits_serial_port }| {
            let advice = if suits_serial_port { "; try --serial" } else { "" };
            Malformed { line, column: 0, reason: format!("key {}: {reason}{advice}", entry_label(&entry)) }
        };
        Ok(Some(record.map_err(describe)))
    }
}

impl From<rdb::Error> for InputError {
    fn from(error: rdb::Error) -> InputError {
        InputError::whole(error.to_string())
    }
}

/// Names a key for a message.
pub(in crate::cli) fn entry_label(entry: &rdb::Entry) -> String {
    let name = &entry.name[..entry.name.len().min(200)];
    match database_of(entry) {
        Ok(database) => key_label(&database.key(name)),
        Err(_) => format!("{} (database {})", escaped(name), entry.database),
    }
}

/// Fails if neither port can have this key.
pub(in crate::cli) fn database_of(entry: &rdb::Entry) -> Result<DatabaseId, String> {
    if is_reserved_name(&entry.name) {
        return Err("its name starts with a prefix that henge reserves".into());
    }
    let database = entry.database.try_into().ok().and_then(DatabaseId::new);
    database.ok_or_else(|| format!("henge has only the databases 0 to {}", DatabaseId::COUNT - 1))
}

/// The key and its value, as the first port stores them.
pub(in crate::cli) fn first_port_value(entry: &rdb::Entry) -> Result<(Bytes, Content), Misfit> {
    let on_both_ports = |reason| Misfit { reason, suits_serial_port: false };
    let on_this_port = |reason| Misfit { reason, suits_serial_port: true };

    let key = database_of(entry).map_err(on_both_ports)?.key(&entry.name);
    let content = match &entry.contents {
        Ok(Contents::String(bytes)) if bytes.len() > RESP_COMMAND_BYTES_MAX => Err(on_both_ports(string_too_long())),
        Ok(contents) => content(contents).map_err(on_this_port),
        Err(Unsupported::TooLarge) => Err(on_this_port(EXCEEDS_LIMITS.into())),
        Err(unsupported) => Err(on_both_ports(unsupported.to_string())),
    }?;

    check_key(&entry.name, 0).and(check_key(&key, 0)).map_err(|(_, reason)| on_this_port(reason))?;
    Ok((key, content))
}

pub(in crate::cli) fn string_too_long() -> String {
    format!("a string has at most {RESP_COMMAND_BYTES_MAX} bytes")
}

fn content(contents: &Contents) -> Result<Content, String> {
    match contents {
        Contents::String(bytes) => Ok(Content::Body(Body::Bytes(bytes.clone()))),
        Contents::Hash(fields) => object(fields.iter().map(|(name, value)| (name, value)), |json, value| {
            push_string(json, &element_text(value));
        }),
        Contents::SortedSet(members) => object(members.iter().map(|member| (&member.name, member.score)), |json, score| {
            json.push_str(&score.to_json());
        }),
        Contents::Set(members) => {
            let mut members = members.clone();
            members.sort();
            members.dedup();
            check_set(&members).map_err(|_| EXCEEDS_LIMITS)?;
            Ok(Content::Set(members))
        }
        Contents::List(_) | Contents::Stream(_) => Err("the first port has no lists or streams".into()),
    }
}

/// The document with these members.
fn object<'a, V>(members: impl Iterator<Item = (&'a Bytes, V)>, push_value: impl Fn(&mut String, V)) -> Result<Content, String> {
    let mut json = String::new();
    for (name, value) in members {
        json.push(if json.is_empty() { '{' } else { ',' });
        push_string(&mut json, &element_text(name));
        json.push(':');
        push_value(&mut json, value);
    }
    json.push('}');

    // A shorter text is within every limit.
    if json.len() >= PATH_BYTES_MAX / 4 && leaves_of_long_text(json.as_bytes(), &Path::ROOT).is_err() {
        return Err(EXCEEDS_LIMITS.into());
    }
    Ok(Content::Body(Body::Json(json.into())))
}
