//! Reads the snapshot files (RDB) of Redis, Valkey and KeyDB, one key at a time. A [`payload`] has one value in the same form.
//!
//! ```text
//! magic, version | { opcode and its arguments | type, key, value } | END | CRC-64 of all before
//! ```
//!
//! Values have no length, so one of an unknown type ends the reading. The crate `rdb` is no alternative: it drops streams and the
//! expiries of hash fields without a word.

mod field_expiries;
mod input;
mod output;
mod packed;
pub(crate) mod payload;
mod stream;
#[cfg(test)]
mod tests;
mod value;

pub(crate) use field_expiries::FieldExpiries;
pub(crate) use value::{Contents, Unsupported};

use crate::limits::VALUE_BYTES_MAX;
use crate::serial::Item;
use bytes::Bytes;
use input::{ELEMENT_BYTES, Input};
use std::io::{self, Read};

/// The length of the magic and the version.
pub(crate) const HEADER_BYTES: usize = 9;
/// Earlier versions of the format, those before Redis 2.6, end without a checksum.
const FIRST_VERSION_WITH_CHECKSUM: u16 = 5;
/// The memory of libraries beyond which they cannot fit the one value that stores them all.
const LIBRARIES_BUDGET_BYTES: u64 = 2 * VALUE_BYTES_MAX as u64;

mod opcode {
    pub const KEY_METADATA: u8 = 243;
    pub const SLOT_SIZES: u8 = 244;
    pub const FUNCTIONS: u8 = 245;
    pub const MODULE_DATA: u8 = 247;
    pub const IDLE_TIME: u8 = 248;
    pub const FREQUENCY: u8 = 249;
    pub const PROPERTY: u8 = 250;
    pub const TABLE_SIZES: u8 = 251;
    pub const EXPIRY_MS: u8 = 252;
    pub const EXPIRY_SECONDS: u8 = 253;
    pub const SELECT: u8 = 254;
    pub const END: u8 = 255;
}

/// The two projects have given different meanings to the codes that they added after their split.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Dialect {
    Redis,
    /// From Valkey 9 on. Earlier versions write the files of Redis 7.2.
    Valkey,
}

struct Header {
    dialect: Dialect,
    version: u16,
}

/// Why a snapshot cannot be read any further.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("it is not a snapshot of Redis or Valkey")]
    NotASnapshot,
    #[error("it is truncated at byte {0}")]
    Truncated(u64),
    #[error("it is damaged before byte {offset}: {reason}")]
    Damaged { offset: u64, reason: &'static str },
    #[error("its checksum does not match, so any of its keys may be damaged")]
    Checksum,
    #[error("key {key} has the unknown type {code}; delete such keys in Redis, and save another snapshot")]
    UnknownType { key: String, code: u8 },
    #[error("it goes on after its end, as an append-only file does")]
    TrailingData,
    #[error("it is only the base of an append-only log, and lacks all later writes")]
    AppendOnlyBase,
    #[error(transparent)]
    Io(io::Error),
}

/// A key of a snapshot. Its time may have passed.
#[derive(PartialEq, Debug)]
pub(crate) struct Entry {
    pub database: u64,
    pub name: Bytes,
    /// Unix milliseconds.
    pub expiry_ms: Option<u64>,
    pub contents: Result<Contents, Unsupported>,
    pub field_expiries: FieldExpiries,
}

impl Entry {
    /// True if the key's expiry has passed, or [`Entry::remove_expired_fields`] has left nothing of it.
    pub fn has_expired(&self, wall_ms: u64) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= wall_ms)
            || self.contents.as_ref().is_ok_and(Contents::is_empty_collection)
    }

    pub fn remove_expired_fields(&mut self, wall_ms: u64) {
        if let Ok(contents) = &mut self.contents {
            self.field_expiries.remove_expired(contents, wall_ms);
        }
    }

    /// The key as a serial database holds it. Requires: it is not an empty collection.
    pub fn into_item(self) -> Result<Item, Unsupported> {
        self.contents?.into_item(self.field_expiries, self.expiry_ms)
    }
}

/// Data of a snapshot, or missing from it, that is not a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Note {
    #[error("the snapshot has data of modules besides their keys, such as search indexes, which is left out")]
    ModuleData,
    #[error("the snapshot has no checksum, so damage to its values cannot be detected")]
    NoChecksum,
    #[error("the snapshot is that of one node of a Redis Cluster; load that of each other master too")]
    ClusterNode,
}

pub(crate) struct Reader<'a> {
    input: Input<'a>,
    header: Header,
    database: u64,
    is_finished: bool,
    is_append_only_base: bool,
    /// When the server began to save the snapshot, in Unix milliseconds; 0 unless the part that has been read says so.
    pub saved_ms: u64,
    /// Notes on the snapshot, each once, in the order of the file.
    pub notes: Vec<Note>,
    /// The sources of the function libraries that have been read.
    pub libraries: Result<Vec<Bytes>, Unsupported>,
    library_bytes: u64,
}

/// True if a file that starts with these bytes is a snapshot.
pub(crate) fn is_snapshot(head: &[u8]) -> bool {
    parse_header(head).is_some()
}

/// Reads a snapshot to its end. The last bytes alone prove nothing, since zeros there also mean that it has no checksum.
pub(crate) fn check(source: impl Read + Send) -> Result<(), Error> {
    /// Enough for a property, and for the name of a key in an error. Larger values are passed over without being decoded.
    const BUDGET_BYTES: u64 = 512;

    let mut reader = Reader::open(source, BUDGET_BYTES)?;
    while reader.read()?.is_some() {}
    Ok(())
}

fn parse_header(head: &[u8]) -> Option<Header> {
    let (dialect, version) = match head.get(..HEADER_BYTES)? {
        [b'R', b'E', b'D', b'I', b'S', version @ ..] => (Dialect::Redis, version),
        header => (Dialect::Valkey, header.strip_prefix(b"VALKEY")?),
    };
    if !version.iter().all(u8::is_ascii_digit) {
        return None;
    }
    Some(Header { dialect, version: str::from_utf8(version).ok()?.parse().ok()? })
}

impl<'a> Reader<'a> {
    /// A value that would take more than `value_bytes_max` of memory is passed over, and reported as too large.
    pub fn open(source: impl Read + Send + 'a, value_bytes_max: u64) -> Result<Reader<'a>, Error> {
        let mut input = Input::new(source, value_bytes_max);
        let head = match input.array::<HEADER_BYTES>() {
            Err(Error::Truncated(_)) => return Err(Error::NotASnapshot),
            result => result?,
        };

        let header = parse_header(&head).ok_or(Error::NotASnapshot)?;
        Ok(Reader {
            input,
            header,
            database: 0,
            is_finished: false,
            is_append_only_base: false,
            saved_ms: 0,
            notes: Vec::new(),
            libraries: Ok(Vec::new()),
            library_bytes: 0,
        })
    }

    /// The next key, or `None` once the checksum has been verified. Do not call it again after an error.
    pub fn read(&mut self) -> Result<Option<Entry>, Error> {
        let mut expiry_ms = None;
        while !self.is_finished {
            self.input.renew_budget();
            match self.input.byte()? {
                opcode::END => self.finish()?,
                opcode::SELECT => self.database = self.input.number()?,
                opcode::EXPIRY_MS => expiry_ms = Some(self.input.time_ms()?),
                opcode::EXPIRY_SECONDS => expiry_ms = Some(u64::from(u32::from_le_bytes(self.input.array()?)) * 1_000),
                opcode::FREQUENCY => self.input.skip(1)?,
                opcode::IDLE_TIME => self.input.skip_numbers(1)?,
                opcode::TABLE_SIZES => self.input.skip_numbers(2)?,
                opcode::SLOT_SIZES => {
                    self.input.skip_numbers(3)?;
                    self.note(Note::ClusterNode);
                }
                opcode::PROPERTY => _ = self.read_property()?,
                opcode::FUNCTIONS => self.read_library()?,
                opcode::MODULE_DATA => {
                    self.input.skip_numbers(1)?;
                    value::module_fields(&mut self.input)?;
                    self.note(Note::ModuleData);
                }
                opcode::KEY_METADATA if self.header.dialect == Dialect::Redis => self.skip_key_metadata()?,
                code => {
                    let entry = self.read_key(code, expiry_ms.take())?;
                    // Older versions could save an empty collection, which is no key.
                    if !entry.contents.as_ref().is_ok_and(Contents::is_empty_collection) {
                        return Ok(Some(entry));
                    }
                }
            }
        }
        Ok(None)
    }

    fn finish(&mut self) -> Result<(), Error> {
        let has_checksum = self.header.version >= FIRST_VERSION_WITH_CHECKSUM && self.input.verify_checksum()?;
        if !has_checksum {
            self.note(Note::NoChecksum);
        }
        self.input.require_end()?;

        self.is_finished = true;
        if self.is_append_only_base { Err(Error::AppendOnlyBase) } else { Ok(()) }
    }

    fn read_library(&mut self) -> Result<(), Error> {
        let source = self.input.string()?;
        self.library_bytes += ELEMENT_BYTES + source.len() as u64;

        if self.input.is_over_budget() || self.library_bytes > LIBRARIES_BUDGET_BYTES {
            self.libraries = Err(Unsupported::TooLarge);
        } else if let Ok(sources) = &mut self.libraries {
            sources.push(source);
        }
        Ok(())
    }

    fn read_key(&mut self, code: u8, expiry_ms: Option<u64>) -> Result<Entry, Error> {
        let name = self.input.string()?;
        let mut field_expiries = FieldExpiries::default();
        let Some(contents) = value::read(&mut self.input, code, self.header.dialect, &mut field_expiries)? else {
            let key = format!("\"{}\" of database {}", name[..name.len().min(100)].escape_ascii(), self.database);
            return Err(Error::UnknownType { key, code });
        };

        let mut contents = if self.input.is_over_budget() { Err(Unsupported::TooLarge) } else { contents };

        // KeyDB writes the expiries of a key's members as properties after its value.
        while self.input.skip_if(opcode::PROPERTY)? {
            self.input.renew_budget();
            if self.read_property()? == "keydb-subexpire-key" && contents.is_ok() {
                contents = Err(Unsupported::MemberExpiry);
            }
        }
        Ok(Entry { database: self.database, name, expiry_ms, contents, field_expiries })
    }

    /// Returns the name of the property.
    fn read_property(&mut self) -> Result<Bytes, Error> {
        let name = self.input.string()?;
        let value = self.input.string()?;
        let number: Option<u64> = str::from_utf8(&value).ok().and_then(|digits| digits.parse().ok());
        match (&name[..], number) {
            (b"aof-base", Some(1)) => self.is_append_only_base = true,
            (b"slot-info", _) => self.note(Note::ClusterNode),
            (b"ctime", Some(seconds)) => self.saved_ms = seconds.saturating_mul(1_000),
            _ => {}
        }
        Ok(name)
    }

    /// Modules can attach data to any key.
    fn skip_key_metadata(&mut self) -> Result<(), Error> {
        const CLASS_BYTES: u64 = 4;
        for _ in 0..self.input.number()? {
            self.input.skip(CLASS_BYTES)?;
            value::module_fields(&mut self.input)?;
        }
        self.note(Note::ModuleData);
        Ok(())
    }

    fn note(&mut self, note: Note) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }
}

/// For the fuzzer: reads a snapshot to its end, builds each key as a serial database would, and returns their number.
pub fn count_snapshot_keys(snapshot: &[u8], value_bytes_max: u64) -> Option<usize> {
    let mut reader = Reader::open(snapshot, value_bytes_max).ok()?;
    let mut count = 0;
    while let Some(entry) = reader.read().ok()? {
        count += usize::from(entry.into_item().is_ok());
    }
    Some(count)
}
