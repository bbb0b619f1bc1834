//! The configuration of a bucket, which is stored as JSON.

use super::{BucketTags, Lifecycle};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Configuration {
    /// Unix milliseconds.
    pub created_ms: u64,
    /// Identifies the request that created the bucket, so that the request can recognize its bucket after a lost reply.
    pub(super) creation_id: u32,
    /// A deletion has begun. Any write of an object cancels it.
    pub(super) is_deleting: bool,
    /// Anyone may read and list all objects. Up to 0.7.0, the canned ACL `public-read` set this. Now a request can only clear it.
    pub is_public: bool,
    pub policy: Option<Policy>,
    pub cors: Vec<CorsRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle: Option<Lifecycle>,
    #[serde(skip_serializing_if = "BucketTags::is_empty")]
    pub tags: BucketTags,
}

/// A bucket policy, which can only allow anyone to read.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Policy {
    /// The policy document, as the client wrote it.
    pub text: String,
    /// The prefixes of the names that anyone may read.
    pub readable: Vec<String>,
    /// The whole names that anyone may read. A release that does not know this field keeps those objects private.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readable_names: Vec<String>,
    /// Whether anyone may list all names.
    pub is_listable: bool,
    /// The prefixes with which anyone may list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listable: Vec<Pattern>,
}

/// A condition on a text.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pattern {
    Equals(String),
    StartsWith(String),
}

/// Origins and headers may have one `*`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct CorsRule {
    pub id: Option<String>,
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    pub headers: Vec<String>,
    pub exposed_headers: Vec<String>,
    pub max_age_seconds: Option<u32>,
}

impl Configuration {
    /// True if anyone may read the object of this name.
    pub fn is_publicly_readable(&self, name: &[u8]) -> bool {
        self.is_public || self.policy.as_ref().is_some_and(|policy| policy.allows_reading(name))
    }

    /// True if anyone may request a listing with this prefix.
    pub fn is_publicly_listable(&self, prefix: &[u8]) -> bool {
        let allows = |policy: &Policy| policy.is_listable || policy.listable.iter().any(|pattern| pattern.matches(prefix));
        self.is_public || self.policy.as_ref().is_some_and(allows)
    }
}

impl Policy {
    fn allows_reading(&self, name: &[u8]) -> bool {
        self.readable.iter().any(|prefix| name.starts_with(prefix.as_bytes()))
            || self.readable_names.iter().any(|readable| name == readable.as_bytes())
    }
}

impl Pattern {
    pub fn matches(&self, text: &[u8]) -> bool {
        match self {
            Pattern::Equals(expected) => text == expected.as_bytes(),
            Pattern::StartsWith(prefix) => text.starts_with(prefix.as_bytes()),
        }
    }
}
