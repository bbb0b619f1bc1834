//! The JSON bodies of batches, and the parts that other bodies share with them.
//!
//! A member that is null counts as absent, since generated clients send it so. Only `json` can have null as its value.

use super::context::parse_context;
use super::key_path::check_key;
use super::problem::{Kind, Problem};
use crate::limits::{BATCH_ENTRIES_MAX, TTL_MS_MAX};
use crate::message::{Body, Expiry, is_reserved_name};
use crate::ops::{Change, Write, WriteOptions};
use crate::vclock::strip_bom;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::collections::BTreeSet;

/// The keys of a `/batch/get`.
pub(super) fn parse_keys(body: &[u8]) -> Result<Vec<Bytes>, Problem> {
    parse_object::<GetBatch<'_>>(strip_bom(body))?.keys.parse(BATCH_ENTRIES_MAX, parse_key)
}

/// The writes of a `/batch/put`, without the options that the query sets.
pub(super) fn parse_puts(body: &[u8]) -> Result<Vec<Write>, Problem> {
    parse_writes(body, |entry| entry_to_put(parse_object(entry)?))
}

/// The writes of a `/batch/delete`, likewise.
pub(super) fn parse_deletes(body: &[u8]) -> Result<Vec<Write>, Problem> {
    parse_writes(body, |entry| {
        let DeleteEntry { key, context } = parse_object(entry)?;
        let key = parse_key(&key)?;
        if is_reserved_name(&key) {
            return Err(
                Problem::new(Kind::BadKey, "the key is reserved for henge's own keys and the other databases").next("leave it out")
            );
        }
        let context = context.as_deref().map(parse_context).transpose()?.unwrap_or_default();
        Ok(Write { key, change: Change::DELETE_KEY, options: WriteOptions { context, ..WriteOptions::default() } })
    })
}

fn parse_writes(body: &[u8], parse_entry: fn(&[u8]) -> Result<Write, Problem>) -> Result<Vec<Write>, Problem> {
    let mut keys = BTreeSet::new();
    parse_object::<WriteBatch<'_>>(strip_bom(body))?.entries.parse(BATCH_ENTRIES_MAX, |entry| {
        let write = parse_entry(entry.get().as_bytes())?;
        if !keys.insert(write.key.clone()) {
            let problem = bad_body("an earlier entry has the same key, and entries are not written in order");
            return Err(problem.next("give each key once"));
        }
        Ok(write)
    })
}

/// The unparsed elements of an array. Those past the limit are only counted: millions of tiny ones would take many times the
/// memory that was reserved for the body.
#[derive(Default)]
pub(super) struct Entries<'a> {
    kept: Vec<&'a RawValue>,
    count: usize,
}

impl Entries<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Requires: `count_max` is at most that of a batch.
    pub(super) fn parse<T>(
        self,
        count_max: usize,
        mut parse: impl FnMut(&RawValue) -> Result<T, Problem>,
    ) -> Result<Vec<T>, Problem> {
        check_count(self.count, count_max)?;
        (1..).zip(self.kept).map(|(number, entry)| parse(entry).map_err(|problem| problem.in_entry(number))).collect()
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Entries<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Entries<'a>, D::Error> {
        from.deserialize_seq(Entries::default())
    }
}

impl<'de: 'a, 'a> Visitor<'de> for Entries<'a> {
    type Value = Entries<'a>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<Entries<'a>, A::Error> {
        while let Some(element) = elements.next_element::<&RawValue>()? {
            self.count += 1;
            if self.count <= BATCH_ENTRIES_MAX {
                self.kept.push(element);
            }
        }
        Ok(self)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Base64 {
    base64: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GetBatch<'a> {
    #[serde(borrow)]
    keys: Entries<'a>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WriteBatch<'a> {
    #[serde(borrow)]
    entries: Entries<'a>,
}

/// A `/batch/put` entry. It must have exactly one of `json`, `text` and `base64`. The last two may have a `content_type`,
/// equivalent to the header of a PUT.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PutEntry {
    key: Box<RawValue>,
    #[serde(default, deserialize_with = "present")]
    json: Option<Box<RawValue>>,
    text: Option<String>,
    base64: Option<String>,
    content_type: Option<String>,
    context: Option<String>,
    ttl: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DeleteEntry {
    key: Box<RawValue>,
    context: Option<String>,
}

/// Treats `null` as a value, not as an absent member.
pub(super) fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

pub(super) fn is_null(json: &RawValue) -> bool {
    json.get() == "null"
}

fn check_count(count: usize, count_max: usize) -> Result<(), Problem> {
    if count == 0 {
        return Err(bad_body("the request has no entries").next("give at least one entry"));
    }
    if count > count_max {
        let detail = format!("the request has {count} entries, and at most {count_max} are allowed");
        return Err(Problem::new(Kind::TooLarge, detail).next("split the request"));
    }
    Ok(())
}

/// Parses a JSON object. serde alone would also fill a struct from an array, and read the key `["user"]` as base64.
pub(super) fn parse_object<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Problem> {
    let parsed = match json.trim_ascii_start().first() {
        Some(b'{') => serde_json::from_slice(json).map_err(|error| bad_body(&error.to_string())),
        _ => Err(bad_body("expected a JSON object")),
    };
    parsed.map_err(|problem| problem.next("see docs/use/http.md or /openapi.json for the format"))
}

pub(super) fn bad_body(detail: &str) -> Problem {
    Problem::new(Kind::BadBody, detail)
}

pub(super) fn parse_key(json: &RawValue) -> Result<Bytes, Problem> {
    let key = parse_bytes(json, "key")?;
    check_key(&key).map_err(|error| Problem::new(Kind::BadKey, error.to_string()).next("a key must be 1 to 4096 bytes"))?;
    Ok(key.into())
}

/// Parses a string, or binary data. `noun` names it in an error.
pub(super) fn parse_bytes(json: &RawValue, noun: &str) -> Result<Vec<u8>, Problem> {
    let json = json.get().as_bytes();
    match json.first() {
        Some(b'"') => Ok(serde_json::from_slice::<String>(json).map_err(|error| bad_body(&error.to_string()))?.into_bytes()),
        Some(b'{') => decode_base64(&parse_object::<Base64>(json)?.base64),
        _ => Err(bad_body(&format!(r#"a {noun} is a string or {{"base64": "..."}}"#))),
    }
}

fn decode_base64(base64: &str) -> Result<Vec<u8>, Problem> {
    STANDARD.decode(base64).map_err(|error| bad_body(&format!("invalid padded base64: {error}")))
}

/// Converts an entry to a write. The caller fills in the batch-wide options.
fn entry_to_put(entry: PutEntry) -> Result<Write, Problem> {
    let PutEntry { key, json, text, base64, content_type, context, ttl } = entry;
    let body = ValueFields { json, text, base64, content_type }.into_body()?;
    let expiry = parse_ttl(ttl.as_deref())?;
    let key = parse_key(&key)?;
    let context = context.as_deref().map(parse_context).transpose()?.unwrap_or_default();
    Ok(Write { key, change: Change::Put(body), options: WriteOptions { context, expiry, ..WriteOptions::default() } })
}

/// The members of an entry that give its value.
pub(super) struct ValueFields {
    pub json: Option<Box<RawValue>>,
    pub text: Option<String>,
    pub base64: Option<String>,
    pub content_type: Option<String>,
}

impl ValueFields {
    pub(super) fn into_body(self) -> Result<Body, Problem> {
        let typed = |bytes: Bytes| {
            let content_type = self.content_type.as_deref().unwrap_or_default();
            Body::of_type(content_type, bytes).map_err(|error| bad_body(&format!("content_type: {error}")))
        };
        let has_bytes = self.text.is_some() || self.base64.is_some();
        match (self.json.filter(|json| !(has_bytes && is_null(json))), self.text, self.base64) {
            (Some(_), ..) if self.content_type.is_some() => {
                Err(bad_body("content_type applies only to text and base64; json is always application/json"))
            }
            (Some(json), None, None) => Ok(Body::Json(Box::<str>::from(json).into_boxed_bytes().into())),
            (None, Some(text), None) => typed(text.into()),
            (None, None, Some(base64)) => typed(decode_base64(&base64)?.into()),
            _ => Err(bad_body("an entry must have exactly one of json, text and base64")),
        }
    }
}

pub(super) fn parse_ttl(json: Option<&RawValue>) -> Result<Option<Expiry>, Problem> {
    match json.map(RawValue::get) {
        Some(r#""keep""#) => Ok(Some(Expiry::Keep)),
        _ => parse_seconds(json, r#"ttl must be "keep", "never","#),
    }
}

pub(super) fn parse_expire(json: Option<&RawValue>) -> Result<Option<Expiry>, Problem> {
    parse_seconds(json, r#"expire must be "never","#)
}

/// `words` begins the message for an invalid value.
fn parse_seconds(json: Option<&RawValue>, words: &str) -> Result<Option<Expiry>, Problem> {
    const SECONDS_MAX: u64 = TTL_MS_MAX / 1_000;
    match json.map(RawValue::get) {
        None => Ok(None),
        Some(r#""never""#) => Ok(Some(Expiry::Never)),
        Some(json) => match json.parse::<u64>() {
            Ok(seconds @ 1..=SECONDS_MAX) => Ok(Some(Expiry::After(seconds * 1_000))),
            _ => Err(bad_body(&format!("{words} or a number of seconds from 1 to {SECONDS_MAX}"))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(text: &str) -> Result<Write, Problem> {
        entry_to_put(parse_object(text.as_bytes())?)
    }

    #[test]
    fn entries_past_the_limit_are_counted_but_not_kept() {
        let text = format!("{:?}", vec!["a"; 5_000]);
        let entries: Entries<'_> = serde_json::from_str(&text).unwrap();
        assert_eq!((entries.kept.len(), entries.count), (BATCH_ENTRIES_MAX, 5_000));
        assert_eq!(entries.parse(BATCH_ENTRIES_MAX, parse_key).unwrap_err().status(), 413);
        let full = format!(r#"{{"keys": {:?}}}"#, vec!["a"; BATCH_ENTRIES_MAX]);
        assert_eq!(parse_keys(full.as_bytes()).unwrap().len(), BATCH_ENTRIES_MAX);
    }

    #[test]
    fn entry_requires_exactly_one_value_and_accepts_json_null() {
        assert_eq!(put(r#"{"key":"a","json":null}"#).unwrap().change, Change::Put(Body::Json("null".into())));
        assert_eq!(put(r#"{"key":"a","json":{"n": 1.0}}"#).unwrap().change, Change::Put(Body::Json(r#"{"n": 1.0}"#.into())));
        assert_eq!(put(r#"{"key":"a","text":"hi"}"#).unwrap().change, Change::Put(Body::Bytes("hi".into())));
        let binary = put(r#"{"key":{"base64":"/w=="},"base64":"//4=","ttl":5,"context":"AAEC"}"#).unwrap();
        assert_eq!(
            (&binary.key[..], binary.change, binary.options.expiry),
            (&b"\xff"[..], Change::Put(Body::Bytes(Bytes::from_static(b"\xff\xfe"))), Some(Expiry::After(5_000)))
        );
        assert_eq!(binary.options.context, &[0, 1, 2][..]);
        let typed = Body::Typed(crate::message::Typed::new("text/css", b"a{}").unwrap());
        assert_eq!(put(r#"{"key":"a","text":"a{}","content_type":"text/css"}"#).unwrap().change, Change::Put(typed.clone()));
        assert_eq!(put(r#"{"key":"a","base64":"YXt9","content_type":" text/css"}"#).unwrap().change, Change::Put(typed));
        assert_eq!(
            put(r#"{"key":"a","text":"1","content_type":"application/json"}"#).unwrap().change,
            Change::Put(Body::Json("1".into()))
        );
        for invalid in [
            r#"{"key":"a","json":1,"content_type":"application/json"}"#,
            r#"{"key":"a","text":"x","content_type":"image"}"#,
            r#"{"key":"a","content_type":"image/png"}"#,
            r#"{"key":"a"}"#,
            r#"{"key":"a","text":null}"#,
            r#"{"key":null,"text":"x"}"#,
            r#"{"key":"a","json":1,"text":"x"}"#,
            r#"{"key":"","text":"x"}"#,
            r#"{"key":7,"text":"x"}"#,
            r#"{"key":{"base64":"?"},"text":"x"}"#,
            r#"{"key":"a","base64":"a"}"#,
            r#"{"key":"a","text":"x","ttl":0}"#,
            r#"{"key":"a","text":"x","context":""}"#,
            r#"{"key":"a","text":"x","more":1}"#,
            r#"{"text":"x"}"#,
        ] {
            assert!(put(invalid).is_err(), "{invalid}");
        }
    }
}
