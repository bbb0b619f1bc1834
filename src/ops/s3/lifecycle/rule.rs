//! One lifecycle rule: which objects expire, and when.

use super::DAY_MS;
use crate::ops::s3::{Attributes, Tags};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LifecycleRule {
    pub id: String,
    pub is_enabled: bool,
    pub filter: Filter,
    pub expiration: Expiration,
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

impl Filter {
    pub(super) fn matches(&self, name: &[u8], length: u64, attributes: &Attributes) -> bool {
        name.starts_with(self.prefix.as_bytes())
            && self.tags.is_subset(attributes.tags())
            && self.larger_than.is_none_or(|bytes| length > bytes)
            && self.smaller_than.is_none_or(|bytes| length < bytes)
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
