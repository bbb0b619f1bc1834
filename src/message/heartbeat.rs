//! The message by which members notice quickly that one of them is impaired.

use crate::ring::MemberId;
use crate::vclock::Timestamp;
use serde::{Deserialize, Serialize};

/// A sign of life, which also measures the round trip of its link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sender's monotonic time, in milliseconds.
    pub time_ms: u64,
    /// The time in the recipient's last heartbeat, plus the time since that arrived.
    pub echo_ms: Option<u64>,
    /// The sender's faults.
    pub faults: Faults,
    /// The sender's stage, and what it has acknowledged of the recipient's.
    pub stages: StageReport,
    /// True if the sender has no recent request or response on this link.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_idle: bool,
    /// The sender's pace. The frame has it only if it is not the default.
    #[serde(default, skip_serializing)]
    pub pace: Pace,
}

/// The figures by which a member judges whether it is much slower than the others. `None` if there is no recent one.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Pace {
    /// The usual time of a sync of its log, in microseconds.
    pub sync_us: Option<u32>,
    /// The time by which a round trip on its best link usually exceeds that link's minimum, in microseconds.
    pub lag_us: Option<u32>,
    /// True if it suspects that it lags, and needs more frequent heartbeats to find out.
    pub wants_probes: bool,
}

/// How far a process has got in taking over its locks, or in handing them on. Within a cycle, it never goes back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Stage {
    /// The process serves its locks jointly with the next owners.
    Starting,
    /// The process serves its locks alone.
    Serving,
    /// The process is slow, and serves its locks jointly with the next owners again.
    SteppingBack,
    /// The next owners serve them, until the process starts its next cycle.
    SteppedBack,
    /// The process is about to exit, and serves its locks jointly with the next owners.
    Stopping,
    /// The next owners serve them.
    Relieved,
}

impl Stage {
    /// True from when a slow process begins to hand on its locks until it returns or stops.
    #[inline]
    pub(crate) fn has_stepped_back(self) -> bool {
        matches!(self, Stage::SteppingBack | Stage::SteppedBack)
    }

    /// True if the next owners serve the process's locks without it.
    #[inline]
    pub(crate) fn has_no_locks(self) -> bool {
        matches!(self, Stage::SteppedBack | Stage::Relieved)
    }
}

/// The stages at both ends of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StageReport {
    /// The sender's.
    pub own: Stage,
    /// The recipient's latest stage from before which the sender has no lock left.
    pub acknowledged: Option<Stage>,
    /// The sender's hybrid logical clock.
    pub time: Timestamp,
    /// The cycles of the two stages.
    #[serde(default, skip_serializing_if = "Cycles::are_first")]
    pub cycles: Cycles,
}

/// How often each end of a link has returned from stepping back.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Cycles {
    /// The cycle of [`StageReport::own`].
    pub own: u32,
    /// The cycle of [`StageReport::acknowledged`].
    pub acknowledged: u32,
}

impl Cycles {
    fn are_first(&self) -> bool {
        *self == Cycles::default()
    }
}

/// A member's faults that others cannot observe. The default has none.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Faults {
    /// True if a write to its log is overdue, or the last one was, or its disk is full, or its clock is wrong.
    pub is_stalled: bool,
    /// The members that are down, silent or late for it.
    pub unreachable: Vec<MemberId>,
}
