//! Converts a key of Redis to what the same commands would have stored through either port. Each error says why it cannot.

use super::KeyName;
use crate::cli::load_input::{Content, Record};
use crate::cli::load_lines::{check_key, push_string};
use crate::cli::output::key_label;
use crate::limits::{PATH_BYTES_MAX, RESP_COMMAND_BYTES_MAX, SERIAL_KEY_BYTES_MAX};
use crate::message::{Body, DatabaseId, is_reserved_name};
use crate::ops::replace::{check_set, leaves_of_long_text};
use crate::rdb::{Contents, Entry, Unsupported};
use crate::serial::Item;
use crate::vclock::sorted::escape_scores;
use crate::vclock::{Path, element_text};
use crate::wire::escaped;
use bytes::Bytes;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const EXCEEDS_LIMITS: &str = "the value or one of its members is too large for the sharded port";
const FIELDS_EXPIRE: &str = "some of its fields expire, and the sharded port expires only whole keys";

impl KeyName {
    /// Names it for a message.
    pub fn label(&self) -> String {
        let name = &self.name[..self.name.len().min(200)];
        match self.database_id() {
            Ok(database) => key_label(&database.key(name)),
            Err(_) => format!("{} (database {})", escaped(name), self.database),
        }
    }

    /// A hash that stands for the key. XXH3 with the database as its seed would confuse short names of different databases.
    pub fn fingerprint(&self) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(self)
    }

    fn database_id(&self) -> Result<DatabaseId, String> {
        if is_reserved_name(&self.name) {
            return Err("its name starts with a prefix that henge reserves".into());
        }
        let database = self.database.try_into().ok().and_then(DatabaseId::new);
        database.ok_or_else(|| format!("henge has only the databases 0 to {}", DatabaseId::COUNT - 1))
    }

    pub fn sharded_port_key(&self) -> Result<Bytes, String> {
        let key = self.database_id()?.key(&self.name);
        check_key(&self.name, 0).and(check_key(&key, 0)).map_err(|(_, reason)| try_serial(&reason))?;
        Ok(key)
    }

    pub fn serial_database(&self) -> Result<DatabaseId, String> {
        if self.name.len() > SERIAL_KEY_BYTES_MAX {
            return Err(format!("a key has at most {SERIAL_KEY_BYTES_MAX} bytes"));
        }
        self.database_id()
    }
}

pub(super) fn sharded_port_record(entry: &Entry) -> Result<Record, String> {
    let key = KeyName::of(entry).sharded_port_key()?;
    let content = match &entry.contents {
        Ok(Contents::String(bytes)) if bytes.len() > RESP_COMMAND_BYTES_MAX => Err(string_too_long()),
        Ok(_) if !entry.field_expiries.is_empty() => Err(try_serial(FIELDS_EXPIRE)),
        Ok(document @ Contents::Document(_)) => content(document),
        Ok(contents) => content(contents).map_err(|reason| try_serial(&reason)),
        Err(Unsupported::TooLarge) => Err(try_serial(EXCEEDS_LIMITS)),
        Err(unsupported) => Err(unsupported.to_string()),
    }?;

    Ok(Record { line: 0, key, content, expiry_ms: entry.expiry_ms.unwrap_or(0) })
}

pub(super) fn serial_item(entry: Entry) -> Result<(DatabaseId, Item), String> {
    let database = KeyName::of(&entry).serial_database()?;
    if matches!(&entry.contents, Ok(Contents::String(bytes)) if bytes.len() > RESP_COMMAND_BYTES_MAX) {
        return Err(string_too_long());
    }

    Ok((database, entry.into_item().map_err(|unsupported| unsupported.to_string())?))
}

fn try_serial(reason: &str) -> String {
    format!("{reason}; try --serial")
}

fn string_too_long() -> String {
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
        Contents::Document(json) => {
            let json = escape_scores(json.clone());
            leaves_of_long_text(&json, &Path::ROOT).map_err(|error| error.to_string())?;
            Ok(Content::Body(Body::Json(json)))
        }
        Contents::List(_) | Contents::Stream(_) => Err("the sharded port has no lists or streams".into()),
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
