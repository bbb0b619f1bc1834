//! The metadata that S3 stores with an object. `spec/storage-format.md` has the encoding.

use super::tags::Tagging;
use super::{Checksum, Code, Digests, Error, Tags};
use crate::base::msgpack;
use crate::limits::s3::{METADATA_BYTES_MAX, STORED_HEADERS_BYTES_MAX};
use crate::message::{Body, Typed, check_unreserved};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The type of an object that has none.
pub(super) const OPAQUE: &str = "application/octet-stream";

/// The attributes of an object. A native client can write any, so they are not trusted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attributes {
    /// Identifies the write, so that its author can recognize it after a lost reply.
    pub(super) write_id: u128,
    pub etag: EntityTag,
    /// Unix milliseconds.
    pub modified_ms: u64,
    pub headers: Headers,
    pub checksum: Option<Checksum>,
    /// Not stored while unused.
    #[serde(default, skip_serializing_if = "Tagging::is_unused")]
    pub(super) tagging: Tagging,
}

/// The attributes that a client chooses.
#[derive(Clone, Default, Debug)]
pub struct Metadata {
    pub headers: Headers,
    pub tags: Tags,
}

/// The ETag of an object or part.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EntityTag {
    /// The MD5 of the bytes or, with parts, that of the parts' MD5s.
    pub digest: u128,
    /// 0 unless the object was uploaded in parts.
    pub parts: u16,
}

/// The headers that a read returns, by their lowercase names.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Headers(BTreeMap<String, Bytes>);

impl Attributes {
    pub(super) fn new(write_id: u128, modified_ms: u64, metadata: Metadata, digests: Digests) -> Attributes {
        Attributes {
            write_id,
            etag: EntityTag::of_md5(digests.md5),
            modified_ms,
            headers: metadata.headers,
            checksum: digests.checksum,
            tagging: Tagging::of(metadata.tags),
        }
    }

    pub fn tags(&self) -> &Tags {
        &self.tagging.tags
    }

    /// `None` if the attributes are malformed or exceed the limits, so that those of a copy always fit a value.
    pub fn decode(encoded: &[u8]) -> Option<Attributes> {
        let attributes: Attributes = msgpack::decode(encoded).ok()?;
        let headers = Headers::new(attributes.headers.0).ok()?;
        attributes.checksum.as_ref().is_none_or(Checksum::is_valid).then_some(Attributes { headers, ..attributes })
    }

    pub fn encode(&self) -> Bytes {
        msgpack::encode(self).into()
    }

    /// The value of an object that is stored inline.
    pub(super) fn with_data(&self, data: &[u8]) -> Typed {
        Typed::new(self.headers.content_type(), data).expect("the type is valid").with_attributes(&self.encode())
    }
}

impl EntityTag {
    pub fn of_md5(digest: u128) -> EntityTag {
        EntityTag { digest, parts: 0 }
    }

    /// True if `text` is this tag, with or without quotes.
    pub fn is(&self, text: &str) -> bool {
        unquoted(text) == unquoted(&self.to_string())
    }

    /// True if the value of a header such as `If-Match` is `*`, or lists this tag.
    pub(super) fn is_in(&self, list: &str) -> bool {
        let own = self.to_string();
        list.trim() == "*" || list.split(',').any(|text| unquoted(text) == unquoted(&own))
    }
}

fn unquoted(tag: &str) -> &str {
    tag.trim().trim_matches('"')
}

/// With quotes.
impl fmt::Display for EntityTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.parts == 0 { write!(f, "\"{:032x}\"", self.digest) } else { write!(f, "\"{:032x}-{}\"", self.digest, self.parts) }
    }
}

impl Headers {
    /// Starts the names of user metadata.
    pub const METADATA_PREFIX: &str = "x-amz-meta-";
    /// The other headers that are stored.
    pub const STANDARD: [&str; 6] =
        ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"];

    /// # Errors
    /// `MetadataTooLarge`.
    pub fn new(headers: BTreeMap<String, Bytes>) -> Result<Headers, Error> {
        let metadata =
            headers.iter().filter_map(|(name, value)| Some(name.strip_prefix(Headers::METADATA_PREFIX)?.len() + value.len()));
        let all = headers.iter().map(|(name, value)| name.len() + value.len());
        if metadata.sum::<usize>() > METADATA_BYTES_MAX || all.sum::<usize>() > STORED_HEADERS_BYTES_MAX {
            let limits =
                format!("{METADATA_BYTES_MAX} bytes of user metadata, and {STORED_HEADERS_BYTES_MAX} with its other headers");
            return Err(Code::MetadataTooLarge.because(format!("an object may have {limits}")));
        }

        Ok(Headers(headers))
    }

    pub(super) fn of_type(content_type: &str) -> Headers {
        Headers([("content-type".to_string(), Bytes::copy_from_slice(content_type.as_bytes()))].into())
    }

    pub fn is_stored(name: &str) -> bool {
        name.starts_with(Headers::METADATA_PREFIX) || Headers::STANDARD.contains(&name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value)).filter(|(name, _)| Headers::is_stored(name))
    }

    /// The content type for other frontends, which unlike S3 do not accept arbitrary text as a type.
    pub(super) fn content_type(&self) -> &str {
        let is_valid =
            |text: &&str| Typed::new(text, &[]).is_ok_and(|typed| check_unreserved(b"", Some(&Body::Typed(typed))).is_ok());
        self.0.get("content-type").and_then(|value| str::from_utf8(value).ok()).filter(is_valid).unwrap_or(OPAQUE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::s3::Algorithm;

    fn attributes(headers: impl IntoIterator<Item = (String, usize)>, digest_bytes: usize) -> Attributes {
        let headers = Headers(headers.into_iter().map(|(name, bytes)| (name, vec![b'x'; bytes].into())).collect());
        let checksum = Some(Checksum { algorithm: Algorithm::Crc32, digest: vec![0; digest_bytes].into(), parts: 0 });
        Attributes::new(0, 0, Metadata { headers, ..Metadata::default() }, Digests { md5: 0, checksum })
    }

    #[test]
    fn tags_are_stored_only_if_there_are_any() {
        type Untagged = (u128, EntityTag, u64, Headers, Option<Checksum>);
        let mut attributes = attributes([], 4);
        assert!(msgpack::decode::<Untagged>(&attributes.encode()).is_ok());

        attributes.tagging.tags.insert("state".into(), "draft".into()).unwrap();
        assert_eq!(Attributes::decode(&attributes.encode()), Some(attributes));
    }

    #[test]
    fn only_attributes_that_leave_room_in_a_value_are_decoded() {
        let decodes = |attributes: Attributes| Attributes::decode(&attributes.encode()).is_some();
        assert!(!decodes(attributes([("x-amz-meta-a".into(), 60_000)], 4)) && !decodes(attributes([], 60_000)));
        // The shortest names take the most space.
        let names = (0..=127u8).flat_map(|a| (0..=127u8).map(move |b| String::from_utf8(vec![a, b]).unwrap()));
        let largest = attributes(names.take(STORED_HEADERS_BYTES_MAX / 2).map(|name| (name, 0)), 4);
        assert!(largest.encode().len() < usize::from(u16::MAX) / 2 && decodes(largest));
    }
}
