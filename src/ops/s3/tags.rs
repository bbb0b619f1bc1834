//! Tags. Those of an object are among its attributes, so they change atomically with it.

use super::copy::in_place_attempts;
use super::write::conflict;
use super::{Attributes, Bucket, Code, Error, S3Backend};
use crate::auth::Action;
use crate::limits::s3::{BUCKET_TAGS_MAX, TAG_KEY_UNITS_MAX, TAG_VALUE_UNITS_MAX, TAGS_MAX};
use crate::message::Expiry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The tags of an object.
pub type Tags = TagSet<TAGS_MAX>;
pub type BucketTags = TagSet<BUCKET_TAGS_MAX>;

/// Up to `MAX` values by key. They are within the limits, also after decoding.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct TagSet<const MAX: usize>(BTreeMap<String, String>);

/// The attributes that only an object with tags, or one that had some, stores.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Tagging {
    pub tags: Tags,
    /// If the tags were changed: the time of the version that stored the object, in Unix milliseconds. Its age counts from then.
    pub stored_ms: Option<u64>,
}

impl<const MAX: usize> TagSet<MAX> {
    /// # Errors
    /// `InvalidTag`.
    pub fn insert(&mut self, key: String, value: String) -> Result<(), Error> {
        let is_valid = |text: &str, units_max: usize| {
            let is_beyond_xml = |character: char| character.is_control() || matches!(character, '\u{fffe}' | '\u{ffff}');
            text.encode_utf16().count() <= units_max && !text.contains(is_beyond_xml)
        };

        if key.is_empty() || !is_valid(&key, TAG_KEY_UNITS_MAX) || !is_valid(&value, TAG_VALUE_UNITS_MAX) {
            return Err(Code::InvalidTag.because(format!(
                "a tag's key has 1 to {TAG_KEY_UNITS_MAX} printable characters, and its value at most {TAG_VALUE_UNITS_MAX}"
            )));
        }
        if self.0.contains_key(&key) {
            return Err(Code::InvalidTag.because(format!("more than one tag has the key {key:?}")));
        }
        if self.len() == MAX {
            return Err(Code::InvalidTag.because(format!("an object has at most {TAGS_MAX} tags, and a bucket {BUCKET_TAGS_MAX}")));
        }

        self.0.insert(key, value);
        Ok(())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    pub fn is_subset(&self, other: &Self) -> bool {
        self.iter().all(|(key, value)| other.0.get(key) == Some(value))
    }
}

impl<const MAX: usize> TryFrom<BTreeMap<String, String>> for TagSet<MAX> {
    type Error = Error;

    fn try_from(pairs: BTreeMap<String, String>) -> Result<Self, Error> {
        let mut tags = Self::default();
        for (key, value) in pairs {
            tags.insert(key, value)?;
        }
        Ok(tags)
    }
}

impl Tagging {
    /// The tagging of a new object.
    pub fn of(tags: Tags) -> Tagging {
        Tagging { tags, stored_ms: None }
    }

    pub fn is_unused(&self) -> bool {
        *self == Tagging::default()
    }
}

impl<B: S3Backend> Bucket<B> {
    /// Replaces an object's tags. It keeps its ETag, age and TTL.
    pub async fn set_tags(&self, name: &[u8], tags: &Tags) -> Result<(), Error> {
        let key = self.existing_key(name)?;
        self.backend.authorize(Action::Write(&key))?;

        let mut attempts = in_place_attempts();
        while attempts.next(self.backend.runtime()).await {
            let object = self.get_undated(name).await?;
            if object.attributes.tags() == tags {
                return Ok(());
            }
            // Attributes would turn a document, counter or set into plain bytes.
            if object.is_foreign {
                let remedy = "copy it onto itself with new metadata first";
                return Err(Code::InvalidRequest.because(format!("only an object written through S3 can have tags; {remedy}")));
            }

            let tagging = Tagging { tags: tags.clone(), stored_ms: self.stored_ms(&key, &object).await? };
            let attributes = Attributes { tagging, ..object.attributes.clone() };
            if self.replace_attributes(&key, &object, &attributes, Expiry::Keep).await? {
                return Ok(());
            }
        }

        Err(conflict())
    }
}
