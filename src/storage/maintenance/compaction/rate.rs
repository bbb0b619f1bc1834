//! Rate limiting for compaction.
//!
//! Scanning and copying compete with writes for the disk, the CPUs and the core's thread. Under write load, compaction therefore
//! takes small steps in proportion to WAL growth: the further garbage exceeds its threshold, the more bytes are scanned per byte
//! appended. Garbage from a burst drains gradually, and under steady load it settles where production and reclamation balance.

use super::Compaction;
use crate::storage::maintenance::context::Cx;

/// The compaction rate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rate {
    /// Unthrottled.
    Full,
    /// Proportional to WAL growth. `excess` is the percentage by which garbage exceeds the threshold.
    Proportional { excess: u64 },
}

impl Rate {
    /// The rate under write load when garbage is `excess` percent over the threshold.
    pub fn for_excess(excess: u64) -> Rate {
        if excess > EXCESS_MAX { Rate::Full } else { Rate::Proportional { excess: excess.max(1) } }
    }

    /// The divisor applied to scan and copy sizes.
    pub fn divisor(self) -> usize {
        match self {
            Rate::Full => 1,
            Rate::Proportional { .. } => THROTTLED_DIVISOR,
        }
    }
}

/// The next piece is due at a deadline or a WAL byte count, whichever is reached first.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Due {
    /// Monotonic milliseconds.
    pub ms: u64,
    /// Total bytes appended to the WAL.
    appended: u64,
}

impl Due {
    /// Due at `ms` (monotonic milliseconds), regardless of WAL growth.
    pub fn at(ms: u64) -> Due {
        Due { ms, appended: u64::MAX }
    }

    pub fn is_reached(&self, monotonic_ms: u64, appended: u64) -> bool {
        monotonic_ms >= self.ms || appended >= self.appended
    }
}

/// For each this many percent of excess garbage, one byte is scanned per WAL byte appended.
const EXCESS_PER_LOG: u64 = 10;
/// Above this percentage of excess garbage, compaction is unthrottled.
const EXCESS_MAX: u64 = 60;
/// Keeps the core's work per throttled scan or copy well under a millisecond. Smaller steps would cost too many syncs.
const THROTTLED_DIVISOR: usize = 8;

impl Compaction {
    /// When the next piece is due after scanning `bytes`.
    pub(super) fn next_due(&self, cx: &Cx<'_>, bytes: u64) -> Due {
        match self.rate {
            Rate::Full => Due::default(),
            Rate::Proportional { excess } => Due {
                ms: self.quiet_from(cx.log, cx.checkpoints, cx.flush),
                appended: cx.log.appended_bytes() + bytes * EXCESS_PER_LOG / excess,
            },
        }
    }
}
