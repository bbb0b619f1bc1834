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

    /// For a counter TTL: it applies to the amounts with a timestamp below this one.
    ///
    /// Timestamps follow the fastest clock of the cluster, and an expiry only one peer's. So the amounts that a TTL was written for
    /// can have timestamps beyond its expiry, though not beyond its own.
    pub(crate) fn ttl_bound(&self) -> Timestamp {
        let expiry = Timestamp::from_wall_ms(self.expiry_ms);
        mutant!(TtlMissesAmounts, return expiry);
        if self.expiry_ms == 0 { expiry } else { expiry.max(self.time.successor()) }
    }
}
