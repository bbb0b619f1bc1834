//! One lifecycle rule: which objects or uploads expire, and when.

use super::DAY_MS;
use crate::broken::unless_mutant;
use crate::ops::s3::{Attributes, Object, Tags};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LifecycleRule {
    pub id: String,
    pub is_enabled: bool,
    pub filter: Filter,
    pub expiration: Expiration,
}

/// The action `AbortIncompleteMultipartUpload` of an enabled rule.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UploadRule {
    pub id: String,
    pub prefix: String,
    /// An upload ends at the first midnight UTC at which it has this age.
    pub days: u32,
}

/// Conditions that must all hold.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Filter {
    pub prefix: String,
    /// The rule has the original form, a prefix without a filter around it. Its client expects that form back.
    pub is_bare: bool,
    pub tags: Tags,
    /// Exclusive bounds on the object's length, in bytes.
    pub larger_than: Option<u64>,
    pub smaller_than: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expiration {
    /// At the first midnight UTC at which the object has this age.
    Days(u32),
    /// From this midnight on, in Unix milliseconds. That includes objects that are written later.
    Date(u64),
}

/// The properties of an object that rules depend on.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    name: &'a [u8],
    length: u64,
    attributes: &'a Attributes,
    has_members: bool,
    has_siblings: bool,
}

impl<'a> Candidate<'a> {
    pub fn of(name: &'a [u8], object: &'a Object) -> Candidate<'a> {
        let Object { has_members, has_siblings, .. } = *object;
        Candidate { name, length: object.length(), attributes: &object.attributes, has_members, has_siblings }
    }

    /// An object that has just been put.
    pub fn of_put(name: &'a [u8], length: u64, attributes: &'a Attributes) -> Candidate<'a> {
        Candidate { name, length, attributes, has_members: false, has_siblings: false }
    }
}

impl LifecycleRule {
    /// When it expires this object, in Unix milliseconds.
    pub(super) fn expiry_ms(&self, object: Candidate<'_>) -> Option<u64> {
        // The removal of a member leaves no timestamp, so the last write of its key may be later than any that shows.
        let is_age_known = unless_mutant!(LifecycleAgesCollections, !object.has_members, true);

        let is_decidable = is_age_known || matches!(self.expiration, Expiration::Date(_));
        let applies = self.is_enabled && is_decidable && self.filter.matches(object);
        applies.then(|| self.expiration.time_ms(object.attributes.modified_ms))
    }
}

impl UploadRule {
    /// When it aborts an upload to this name, in Unix milliseconds.
    pub(super) fn abort_ms(&self, name: &[u8], initiated_ms: u64) -> Option<u64> {
        name.starts_with(self.prefix.as_bytes()).then(|| Expiration::Days(self.days).time_ms(initiated_ms))
    }
}

impl Filter {
    fn matches(&self, object: Candidate<'_>) -> bool {
        // A delete would also remove the siblings, whose tags and lengths may differ.
        let tests_value = !self.tags.is_empty() || self.larger_than.is_some() || self.smaller_than.is_some();
        if tests_value && object.has_siblings {
            return false;
        }

        object.name.starts_with(self.prefix.as_bytes())
            && self.tags.is_subset(object.attributes.tags())
            && self.larger_than.is_none_or(|bytes| object.length > bytes)
            && self.smaller_than.is_none_or(|bytes| object.length < bytes)
    }
}

impl Expiration {
    pub(super) fn time_ms(self, modified_ms: u64) -> u64 {
        match self {
            Expiration::Days(days) => (modified_ms.div_ceil(DAY_MS) + u64::from(days)).saturating_mul(DAY_MS),
            Expiration::Date(time_ms) => time_ms,
        }
    }
}
