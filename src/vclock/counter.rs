//! The range of counters, and those that start from a string.

use super::{Kind, Version};

/// The path of *offsets*: increments of the whole key that add to its string, the *base*, instead of conflicting with it.
///
/// Replacing the string with an amount would count it once for each peer that did so concurrently. Ordinary amounts cannot add to
/// it, or one that a new string has yet to supersede would. No member has this name, since only hex digits follow that escape.
pub(crate) const OFFSET_PATH: &str = "\u{10FFFF}offset";

/// The value of a counter after an increment, or `None` if the increment must be refused.
///
/// Counters have the range of an `i64`. Concurrent increments can still carry one past it, so an increment that moves such a
/// counter no further from zero is always allowed.
pub fn counter_add(sum: i128, amount: i64) -> Option<i128> {
    sum.checked_add(amount.into()).filter(|after| i64::try_from(*after).is_ok() || after.unsigned_abs() <= sum.unsigned_abs())
}

impl Version {
    /// True for an increment at [`OFFSET_PATH`].
    pub(crate) fn is_offset(&self) -> bool {
        self.kind == Kind::Amount && self.path.as_bytes().strip_suffix(&[0]) == Some(OFFSET_PATH.as_bytes())
    }

    /// The number in a string that can be the base of a counter.
    pub(crate) fn base(&self) -> Option<i64> {
        let digits = std::str::from_utf8(&self.value).ok().filter(|_| self.kind == Kind::Bytes)?;
        digits.parse().ok().filter(|number: &i64| number.to_string() == digits)
    }

    /// The value of a version of kind `Amount`; 0 if it is malformed.
    pub(crate) fn amount(&self) -> i64 {
        self.value[..].try_into().map_or(0, i64::from_le_bytes)
    }
}
