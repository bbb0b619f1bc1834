//! The value of a key, in each of its encodings.

use super::field_expiries::{ExpiringField, FieldExpiries};
use super::input::{ELEMENT_BYTES, Input};
use super::packed::Packing::{self, Intset, Listpack, Ziplist, Zipmap};
use super::{Dialect, Error, stream};
use crate::serial::stream::StreamChange;
use crate::serial::{Item, KeyChange};
use crate::vclock::member_position;
use crate::vclock::sorted::{Score, Scored};
use bytes::Bytes;

/// The codes of the types and their encodings.
pub(super) mod code {
    pub const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    pub const SORTED_SET_DECIMAL: u8 = 3;
    pub const HASH: u8 = 4;
    pub const SORTED_SET: u8 = 5;
    pub const MODULE: u8 = 7;
    pub const HASH_ZIPMAP: u8 = 9;
    pub const LIST_ZIPLIST: u8 = 10;
    pub const SET_INTSET: u8 = 11;
    pub const SORTED_SET_ZIPLIST: u8 = 12;
    pub const HASH_ZIPLIST: u8 = 13;
    pub const LIST_ZIPLISTS: u8 = 14;
    pub const STREAM_1: u8 = 15;
    pub const HASH_LISTPACK: u8 = 16;
    pub const SORTED_SET_LISTPACK: u8 = 17;
    pub const LIST_LISTPACKS: u8 = 18;
    pub const STREAM_2: u8 = 19;
    pub const SET_LISTPACK: u8 = 20;
    pub const STREAM_3: u8 = 21;
    pub const VALKEY_EXPIRING_HASH: u8 = 22;
    pub const EXPIRING_HASH: u8 = 24;
    pub const EXPIRING_HASH_LISTPACK: u8 = 25;
    pub const STREAM_4: u8 = 26;
    pub const STREAM_5: u8 = 27;
    pub const KEYDB_CRON_JOB: u8 = 64;
}

/// Every peer decodes and applies one change at a time, which takes some 200 bytes for each of its elements.
const CHANGE_ELEMENTS_MAX: usize = 4_096;

/// The expiry of a field that has none.
pub(super) const VALKEY_NO_EXPIRY: i64 = -1;

#[derive(PartialEq, Debug)]
pub(crate) enum Contents {
    String(Bytes),
    List(Vec<Bytes>),
    Set(Vec<Bytes>),
    Hash(Vec<(Bytes, Bytes)>),
    SortedSet(Vec<Scored>),
    /// The changes that build it.
    Stream(Vec<StreamChange>),
    /// The text of a RedisJSON document, which may be invalid.
    Document(Bytes),
}

/// Why a value has been passed over. The keys after it are unaffected.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub(crate) enum Unsupported {
    #[error("it has the type {0} of a Redis module")]
    Module(String),
    #[error("some of its members expire through EXPIREMEMBER of KeyDB, which henge lacks")]
    MemberExpiry,
    #[error("it is a cron job of KeyDB")]
    CronJob,
    #[error("it is too large")]
    TooLarge,
    #[error("it was not read, since it exceeds the free memory of the server; raise its maxmemory, or load a snapshot")]
    NoRoomAtSource,
    #[error("it has the unknown type {0}")]
    Type(u8),
    #[error("its value is damaged")]
    Damaged,
    #[error("its checksum does not match")]
    Checksum,
    #[error("serial databases have no JSON documents")]
    Document,
}

impl Contents {
    pub fn is_empty_collection(&self) -> bool {
        match self {
            Contents::String(_) | Contents::Stream(_) | Contents::Document(_) => false,
            Contents::List(elements) | Contents::Set(elements) => elements.is_empty(),
            Contents::Hash(fields) => fields.is_empty(),
            Contents::SortedSet(members) => members.is_empty(),
        }
    }

    /// The approximate memory of the contents, in bytes.
    pub fn bytes(&self) -> usize {
        let element = |bytes: &Bytes| ELEMENT_BYTES as usize + bytes.len();
        match self {
            Contents::String(bytes) | Contents::Document(bytes) => element(bytes),
            Contents::List(elements) | Contents::Set(elements) => elements.iter().map(element).sum(),
            Contents::Hash(fields) => fields.iter().map(|(name, value)| element(name) + element(value)).sum(),
            Contents::SortedSet(members) => members.iter().map(|member| element(&member.name)).sum(),
            Contents::Stream(changes) => changes.iter().map(|change| size_of::<StreamChange>() + change.bytes()).sum(),
        }
    }

    /// The changes that create a key of a serial database with these contents.
    pub fn into_changes(self) -> Result<Vec<KeyChange>, Unsupported> {
        Ok(match self {
            _ if self.is_empty_collection() => Vec::new(),
            Contents::String(bytes) => vec![KeyChange::Put(bytes)],
            Contents::List(elements) => in_parts(elements, |index, elements| KeyChange::Insert { index, elements }),
            Contents::Set(mut members) => {
                // In the order of a snapshot, each part follows the one before, and fills whole leaves.
                members.sort_by_cached_key(|name| member_position(name));
                in_parts(members, |_, members| KeyChange::AddMembers(members))
            }
            Contents::Hash(mut fields) => {
                fields.sort_by_cached_key(|(name, _)| member_position(name));
                in_parts(fields, |_, fields| KeyChange::SetFields(fields))
            }
            Contents::SortedSet(members) => in_parts(members, |_, members| KeyChange::SetScores(members)),
            Contents::Stream(changes) => changes.into_iter().map(KeyChange::Stream).collect(),
            Contents::Document(_) => return Err(Unsupported::Document),
        })
    }

    /// The key that those changes create. Requires: it is not an empty collection.
    pub fn into_item(self, field_expiries: FieldExpiries, expiry_ms: Option<u64>) -> Result<Item, Unsupported> {
        let changes = self.into_changes()?.into_iter().chain(field_expiries.into_change());
        Ok(Item::build(changes, expiry_ms).expect("each change refers only to what an earlier one has created"))
    }
}

/// Makes a change of each part of the elements, from the index of its first.
fn in_parts<T>(elements: Vec<T>, change_of: fn(usize, Vec<T>) -> KeyChange) -> Vec<KeyChange> {
    let starts = (0..elements.len()).step_by(CHANGE_ELEMENTS_MAX);
    let mut rest = elements.into_iter();
    starts.map(|start| change_of(start, rest.by_ref().take(CHANGE_ELEMENTS_MAX).collect())).collect()
}

/// `None` if the type is unknown. The expiries of a hash's fields go to `expiries`.
pub(super) fn read(
    input: &mut Input<'_>,
    code: u8,
    dialect: Dialect,
    expiries: &mut FieldExpiries,
) -> Result<Option<Result<Contents, Unsupported>>, Error> {
    let contents = match (code, dialect) {
        (code::STRING, _) => Contents::String(input.string()?),
        (code::LIST, _) => Contents::List(input.sequence(Input::string)?),
        (code::SET, _) => Contents::Set(input.sequence(Input::string)?),
        (code::SET_INTSET, _) => Contents::Set(input.packed(Intset)?),
        (code::SET_LISTPACK, _) => Contents::Set(input.packed(Listpack)?),
        (code::HASH, _) => Contents::Hash(input.sequence(field)?),
        (code::HASH_ZIPMAP, _) => Contents::Hash(pairs(input, Zipmap)?),
        (code::HASH_ZIPLIST, _) => Contents::Hash(pairs(input, Ziplist)?),
        (code::HASH_LISTPACK, _) => Contents::Hash(pairs(input, Listpack)?),
        (code::SORTED_SET, _) => Contents::SortedSet(input.sequence(scored_member)?),
        (code::SORTED_SET_DECIMAL, _) => Contents::SortedSet(input.sequence(decimal_scored_member)?),
        (code::SORTED_SET_ZIPLIST, _) => Contents::SortedSet(packed_scores(input, Ziplist)?),
        (code::SORTED_SET_LISTPACK, _) => Contents::SortedSet(packed_scores(input, Listpack)?),
        (code::LIST_ZIPLIST, _) => Contents::List(input.packed(Ziplist)?),
        (code::LIST_ZIPLISTS, _) => list(input.sequence(|input| input.packed(Ziplist))?),
        (code::LIST_LISTPACKS, _) => list(input.sequence(list_node)?),

        (code::STREAM_1, _) => stream::read(input, 1)?,
        (code::STREAM_2, _) => stream::read(input, 2)?,
        (code::STREAM_3, _) => stream::read(input, 3)?,
        (code::STREAM_4, Dialect::Redis) => stream::read(input, 4)?,
        (code::STREAM_5, Dialect::Redis) => stream::read(input, 5)?,

        (code::VALKEY_EXPIRING_HASH, Dialect::Valkey) => expiries.take_from(input.sequence(valkey_field)?),
        (code::EXPIRING_HASH, Dialect::Redis) => expiries.take_from(expiring_fields(input)?),
        (code::EXPIRING_HASH_LISTPACK, Dialect::Redis) => expiries.take_from(packed_expiring_fields(input)?),
        (code::MODULE, _) => return module(input).map(Some),
        (code::KEYDB_CRON_JOB, Dialect::Redis) => return skip_cron_job(input).map(|()| Some(Err(Unsupported::CronJob))),
        _ => return Ok(None),
    };
    Ok(Some(Ok(contents)))
}

fn field(input: &mut Input<'_>) -> Result<(Bytes, Bytes), Error> {
    Ok((input.string()?, input.string()?))
}

/// A packed string whose elements come in groups of `N`.
fn groups<const N: usize>(input: &mut Input<'_>, packing: Packing) -> Result<Vec<[Bytes; N]>, Error> {
    match input.packed(packing)?.as_chunks() {
        (groups, []) => Ok(groups.to_vec()),
        _ => Err(input.damaged("a member lacks its value")),
    }
}

fn pairs(input: &mut Input<'_>, packing: Packing) -> Result<Vec<(Bytes, Bytes)>, Error> {
    Ok(groups::<2>(input, packing)?.into_iter().map(Into::into).collect())
}

fn scored_member(input: &mut Input<'_>) -> Result<Scored, Error> {
    let name = input.string()?;
    let score = Score::new(f64::from_le_bytes(input.array()?)).ok_or_else(|| input.damaged("a score is not a number"))?;
    Ok(Scored { score, name })
}

/// Before Redis 4, a score is a byte of length and a text. The three greatest lengths stand for special values.
fn decimal_scored_member(input: &mut Input<'_>) -> Result<Scored, Error> {
    let name = input.string()?;
    let score = match input.byte()? {
        255 => Score::new(f64::NEG_INFINITY),
        254 => Score::new(f64::INFINITY),
        253 => None,
        length => {
            let text: Vec<u8> = (0..length).map(|_| input.byte()).collect::<Result<_, _>>()?;
            parse_score(&text)
        }
    };
    Ok(Scored { score: score.ok_or_else(|| input.damaged("a score is not a number"))?, name })
}

fn parse_score(text: &[u8]) -> Option<Score> {
    Score::new(str::from_utf8(text).ok()?.parse().ok()?)
}

fn packed_scores(input: &mut Input<'_>, packing: Packing) -> Result<Vec<Scored>, Error> {
    let members = pairs(input, packing)?.into_iter().map(|(name, text)| Some(Scored { score: parse_score(&text)?, name }));
    members.collect::<Option<_>>().ok_or_else(|| input.damaged("a score is not a number"))
}

fn list(nodes: Vec<Vec<Bytes>>) -> Contents {
    Contents::List(nodes.into_iter().flatten().collect())
}

fn list_node(input: &mut Input<'_>) -> Result<Vec<Bytes>, Error> {
    const ONE_ELEMENT: u64 = 1;
    const PACKED: u64 = 2;
    match input.number()? {
        ONE_ELEMENT => Ok(vec![input.string()?]),
        PACKED => input.packed(Listpack),
        _ => Err(input.damaged("a node of a list has an unknown kind")),
    }
}

fn valkey_field(input: &mut Input<'_>) -> Result<ExpiringField, Error> {
    let (name, value) = field(input)?;
    let expiry_ms = match i64::from_le_bytes(input.array()?) {
        VALKEY_NO_EXPIRY => None,
        expiry_ms => Some(expiry_ms.try_into().unwrap_or(0)),
    };
    Ok((name, value, expiry_ms))
}

/// Reads a hash whose fields may expire. It starts with the earliest expiry, and those of its fields count from 1 at that time.
fn expiring_fields(input: &mut Input<'_>) -> Result<Vec<ExpiringField>, Error> {
    let earliest_ms = input.time_ms()?;
    input.sequence(|input| {
        let expiry_ms = input.number()?.checked_sub(1).map(|offset_ms| earliest_ms.saturating_add(offset_ms));
        let (name, value) = field(input)?;
        Ok((name, value, expiry_ms))
    })
}

/// Unlike in [`expiring_fields`], the expiries are absolute. Both have 0 for none.
fn packed_expiring_fields(input: &mut Input<'_>) -> Result<Vec<ExpiringField>, Error> {
    input.time_ms()?;
    let fields = groups(input, Listpack)?.into_iter().map(|[name, value, digits]| {
        let expiry_ms: u64 = str::from_utf8(&digits).ok()?.parse().ok()?;
        Some((name, value, (expiry_ms != 0).then_some(expiry_ms)))
    });
    fields.collect::<Option<_>>().ok_or_else(|| input.damaged("the expiry of a field is not a number"))
}

fn skip_cron_job(input: &mut Input<'_>) -> Result<(), Error> {
    let _script = input.string()?;
    let _start = input.time_ms()?;
    let _interval = input.time_ms()?;
    let _keys = input.sequence(Input::string)?;
    let _arguments = input.sequence(Input::string)?;
    Ok(())
}

/// The id of a module's type has its name in nine characters of six bits, followed by a version of ten.
fn module(input: &mut Input<'_>) -> Result<Result<Contents, Unsupported>, Error> {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = input.number()?;
    let name: String = (0..9).rev().map(|place| char::from(ALPHABET[(id >> (10 + 6 * place)) as usize % 64])).collect();

    Ok(match (name.as_str(), id % (1 << 10), module_fields(input)?) {
        // The other versions are binary, and not the text.
        ("ReJSON-RL", 2 | 3, Some(json)) => Ok(Contents::Document(json)),
        _ => Err(Unsupported::Module(name)),
    })
}

/// Reads the fields of a module's value. Each has a tag, so that it can be read without the module. Returns the first string.
pub(super) fn module_fields(input: &mut Input<'_>) -> Result<Option<Bytes>, Error> {
    const END: u64 = 0;
    const SIGNED: u64 = 1;
    const UNSIGNED: u64 = 2;
    const FLOAT: u64 = 3;
    const DOUBLE: u64 = 4;
    const STRING: u64 = 5;

    let mut first_string = None;
    loop {
        match input.number()? {
            END => return Ok(first_string),
            SIGNED | UNSIGNED => input.skip_numbers(1)?,
            FLOAT => input.skip(4)?,
            DOUBLE => input.skip(8)?,
            STRING => _ = first_string.get_or_insert(input.string()?),
            _ => return Err(input.damaged("a field of a module has an unknown kind")),
        }
    }
}
