//! The range of counters, and the versions that they consist of.

use super::{Kind, Timestamp, Version};
use crate::broken::mutant;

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

    /// For a counter TTL: true if it applies to an amount with this timestamp.
    ///
    /// Timestamps follow the fastest clock of the cluster, but an expiry comes from one peer's clock. An existing amount can thus
    /// be dated after the expiry, and the TTL then identifies it by having the same timestamp. The TTL must not apply to the times
    /// in between, at which other peers may yet write.
    pub(crate) fn expires_amount_at(&self, time: Timestamp) -> bool {
        let is_before_expiry = time.wall_ms() < self.expiry_ms;
        mutant!(TtlMissesAmounts, return is_before_expiry);
        is_before_expiry || (time == self.time && self.expiry_ms != 0)
    }
}
