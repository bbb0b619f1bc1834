//! The range of counters.

use super::{Kind, Version};

/// The value of a counter after an increment, or `None` if the increment must be refused.
///
/// Counters have the range of an `i64`. Concurrent increments can still carry one past it, so an increment that moves such a
/// counter no further from zero is always allowed.
pub fn counter_add(sum: i128, amount: i64) -> Option<i128> {
    sum.checked_add(amount.into()).filter(|after| i64::try_from(*after).is_ok() || after.unsigned_abs() <= sum.unsigned_abs())
}

impl Kind {
    /// True for the versions of a counter: its amounts and its TTLs.
    pub(crate) fn is_counter(self) -> bool {
        matches!(self, Kind::Amount | Kind::Term)
    }
}

impl Version {
    /// The value of a version of kind `Amount`; 0 if it is malformed.
    pub(crate) fn amount(&self) -> i64 {
        self.value[..].try_into().map_or(0, i64::from_le_bytes)
    }
}
