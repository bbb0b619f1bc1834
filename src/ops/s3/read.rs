//! Reads of one object. A value from any other frontend is an object too.

use super::attributes::OPAQUE;
use super::backend::retry_read;
use super::tags::Tagging;
use super::{Attributes, Bucket, Code, EntityTag, Error, Headers, S3Backend};
use crate::broken::unless_mutant;
use crate::message::{ETag, Failure, Manifest, Members, Quorum, Value};
use crate::ops::snapshot::{self, SnapshotRead};
use crate::ops::{Backend, Consistency, Part, Read};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::json;
use std::ops::Range;

/// One version of an object.
#[derive(Clone, Debug)]
pub struct Object {
    pub content: Content,
    pub attributes: Attributes,
    /// Unlike the ETag, it changes with every write.
    pub(super) version: ETag,
    /// The object was written through another frontend, so its attributes are derived.
    pub(super) is_foreign: bool,
    /// The object is a document or a collection.
    pub(super) has_members: bool,
    /// The object's key has concurrent values, of which this is the last writer's.
    pub(super) has_siblings: bool,
}

#[derive(Clone, Debug)]
pub enum Content {
    Inline(Bytes),
    Chunked(Manifest),
}

/// The conditions of a read, or of the source of a copy. Times are in Unix seconds.
#[derive(Clone, Default, Debug)]
pub struct Preconditions {
    pub if_match: Option<String>,
    pub if_none_match: Option<String>,
    pub if_modified_since: Option<u64>,
    pub if_unmodified_since: Option<u64>,
}

/// Why [`Preconditions`] do not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unmet {
    Modified,
    NotModified,
}

impl Object {
    pub fn length(&self) -> u64 {
        match &self.content {
            Content::Inline(bytes) => bytes.len() as u64,
            Content::Chunked(manifest) => manifest.length,
        }
    }

    /// The bytes of a part, by its position from 1. An object that was not uploaded in parts has one.
    pub fn part(&self, position: u16) -> Option<Range<u64>> {
        let index = usize::from(position.checked_sub(1)?);
        let end = self.length();
        let range = match &self.content {
            Content::Inline(_) => (index == 0).then_some(0..end),
            Content::Chunked(manifest) => manifest.extent_ranges().nth(index),
        };

        // An empty last part has no extent.
        range.or((position == self.attributes.etag.parts).then_some(end..end))
    }
}

impl Preconditions {
    /// As in RFC 9110, section 13.2.2, a condition on the ETag overrides the corresponding one on the time.
    pub fn check(&self, attributes: &Attributes) -> Result<(), Unmet> {
        let etag = attributes.etag;
        let modified = attributes.modified_ms / 1_000;

        let is_expected = match (&self.if_match, self.if_unmodified_since) {
            (Some(tags), _) => etag.is_in(tags),
            (None, time) => time.is_none_or(|time| modified <= time),
        };
        let is_known = match (&self.if_none_match, self.if_modified_since) {
            // The comparison is weak, and proxies weaken the tags of what they compress.
            (Some(tags), _) => etag.is_in(&tags.replace("W/", "")),
            (None, time) => time.is_some_and(|time| modified <= time),
        };

        if !is_expected {
            return Err(Unmet::Modified);
        }
        if is_known {
            return Err(Unmet::NotModified);
        }
        Ok(())
    }
}

impl<B: S3Backend> Bucket<B> {
    /// The current version of an object, or the last writer's among siblings.
    pub async fn get(&self, name: &[u8]) -> Result<Object, Error> {
        self.dated(&self.key(name), self.get_undated(name).await?).await
    }

    /// Like [`Bucket::get`], but the time of a foreign object is 0.
    pub(crate) async fn get_undated(&self, name: &[u8]) -> Result<Object, Error> {
        let consistency = unless_mutant!(ObjectReadPlain, Consistency::Linearizable, Consistency::Strict);
        self.read_undated(&self.existing_key(name)?, consistency).await?.ok_or_else(no_such_key)
    }

    /// Gives a foreign object its time, which takes another read of its key.
    pub(crate) async fn dated(&self, key: &Bytes, mut object: Object) -> Result<Object, Error> {
        if object.is_foreign {
            object.attributes.modified_ms = Box::pin(self.written_ms(key)).await?;
        }
        Ok(object)
    }

    pub(super) async fn read(&self, key: &Bytes, consistency: Consistency) -> Result<Option<Object>, Error> {
        let Some(object) = self.read_undated(key, consistency).await? else { return Ok(None) };
        self.dated(key, object).await.map(Some)
    }

    /// Like [`Bucket::read`], but the time of a foreign object is 0.
    pub(super) async fn read_undated(&self, key: &Bytes, consistency: Consistency) -> Result<Option<Object>, Error> {
        let read = Read { consistency, last_writer_wins: true, ..Read::of(key.clone()) };
        let Some(found) = retry_read(&self.backend, || read.send(&self.backend)).await?.into_found() else { return Ok(None) };
        let version = ETag::of(&found.dots, true);
        let Some(value) = found.value else { return Ok(None) };

        let stored = attributes_of(&value);
        let is_foreign = stored.is_none();
        let has_members = has_members(&value);
        let (content, content_type) = content_of(value);
        let attributes = stored.unwrap_or_else(|| derived_attributes(version, &content_type));
        Ok(Some(Object { content, attributes, version, is_foreign, has_members, has_siblings: found.hidden > 0 }))
    }

    /// When an object was stored, by the clock of a replica. Its own time is that of a frontend, whose clock nothing checks. `None`
    /// if the key has just been deleted.
    pub(super) async fn stored_ms(&self, key: &Bytes, object: &Object) -> Result<Option<u64>, Error> {
        if let Some(stored_ms) = object.attributes.tagging.stored_ms {
            return Ok(Some(stored_ms));
        }

        let written_ms = Box::pin(self.written_ms(key)).await?;
        Ok((written_ms > 0).then_some(written_ms))
    }

    /// The time of a key's newest version, which only a snapshot shows. 0 if the key has just been deleted.
    pub(super) async fn written_ms(&self, key: &Bytes) -> Result<u64, Error> {
        let read = || snapshot::read(&self.backend, key.clone(), Quorum::Default, u32::MAX);
        let (SnapshotRead::Found(snapshot, _), _) = retry_read(&self.backend, read).await? else { return Ok(0) };
        Ok(snapshot.live().iter().map(|version| version.time.wall_ms()).max().unwrap_or(0))
    }
}

pub(super) fn no_such_key() -> Error {
    Code::NoSuchKey.because("the key does not exist")
}

/// True if the key holds an object with S3's metadata, whether or not its bucket exists.
pub(in crate::ops) async fn is_written_by_s3(backend: &impl Backend, key: &Bytes) -> Result<bool, Failure> {
    // A quorum can miss an object that a scan has already found.
    let read =
        Read { consistency: Consistency::Linearizable, part: Part::SUMMARY, last_writer_wins: true, ..Read::of(key.clone()) };
    let value = read.send(backend).await?.into_found().and_then(|found| found.value);
    Ok(value.as_ref().and_then(attributes_of).is_some())
}

fn attributes_of(value: &Value) -> Option<Attributes> {
    let Value::Typed(typed) = value else { return None };
    Attributes::decode(&typed.attributes())
}

/// The attributes of a value from another frontend, without its time.
fn derived_attributes(version: ETag, content_type: &str) -> Attributes {
    // Clients take a tag of 32 digits for the MD5 of the data, unless it has a number of parts.
    let etag = EntityTag { digest: version.bits(), parts: 1 };
    let headers = Headers::of_type(content_type);
    Attributes { write_id: 0, etag, modified_ms: 0, headers, checksum: None, tagging: Tagging::default() }
}

fn has_members(value: &Value) -> bool {
    match value {
        Value::Set(_) => true,
        Value::Json(json) => json.starts_with(b"{"),
        Value::Bytes(_) | Value::Typed(_) | Value::Counter(_) => false,
    }
}

/// A value's bytes and their type.
fn content_of(value: Value) -> (Content, String) {
    if let Some(manifest) = Manifest::of(&value) {
        let content_type = if manifest.content_type.is_empty() { OPAQUE.to_string() } else { manifest.content_type.clone() };
        return (Content::Chunked(manifest), content_type);
    }

    match value {
        Value::Typed(typed) => (Content::Inline(typed.bytes()), typed.content_type().to_string()),
        Value::Bytes(bytes) => (Content::Inline(bytes), OPAQUE.to_string()),
        Value::Json(json) | Value::Counter(json) => (Content::Inline(json), "application/json".to_string()),
        Value::Set(members) => (Content::Inline(set_json(&members)), "application/json".to_string()),
    }
}

fn set_json(members: &Members) -> Bytes {
    let member =
        |bytes: Bytes| str::from_utf8(&bytes).map_or_else(|_| json!({ "base64": STANDARD.encode(&bytes) }), |text| json!(text));
    members.iter().map(member).collect::<serde_json::Value>().to_string().into()
}
