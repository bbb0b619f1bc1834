//! The range of counters, and the versions that they consist of.

use super::version::Version;
use super::{Kind, Leaf, Path, Timestamp};
use crate::broken::mutant;

/// The byte that follows the amount of a transaction.
const TRANSACTED: u8 = 1;

/// The value of a counter after an increment, or `None` if the increment must be refused.
///
/// Counters have the range of an `i64`. Concurrent increments can still carry one past it, so an increment that moves such a
/// counter no further from zero is always allowed.
pub fn counter_add(sum: i128, amount: i64) -> Option<i128> {
    sum.checked_add(amount.into()).filter(|after| i64::try_from(*after).is_ok() || after.unsigned_abs() <= sum.unsigned_abs())
}

impl Leaf {
    pub(crate) fn amount(path: &Path, amount: i64, is_transacted: bool) -> Leaf {
        let mut value = Vec::with_capacity(size_of::<i64>() + usize::from(is_transacted));
        value.extend_from_slice(&amount.to_le_bytes());
        if is_transacted {
            value.push(TRANSACTED);
        }
        Leaf { path: path.clone(), kind: Kind::Amount, value: value.into() }
    }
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
        match self.value.split_first_chunk() {
            Some((amount, [] | [TRANSACTED])) => i64::from_le_bytes(*amount),
            _ => 0,
        }
    }

    /// True for an amount that a transaction has written. Only transactions compact those, and they compact no others.
    pub(crate) fn is_transacted(&self) -> bool {
        self.value.get(size_of::<i64>()) == Some(&TRANSACTED)
    }

    /// For a counter TTL: true if it applies to an amount with this timestamp.
    ///
    /// Timestamps follow the fastest clock of the cluster, but an expiry comes from one peer's clock. An existing amount can thus
    /// be dated after the expiry, and the TTL then identifies it by having the same timestamp. The TTL must not apply to the times
    /// in between, at which other peers may yet write.
    pub(crate) fn expires_amount_at(&self, time: Timestamp) -> bool {
        let Some(at_ms) = self.expires_at.unix_ms() else { return false };
        let is_before_expiry = time.wall_ms() < at_ms;
        mutant!(TtlMissesAmounts, return is_before_expiry);
        is_before_expiry || time == self.time
    }
}
