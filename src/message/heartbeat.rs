//! The message by which members notice quickly that one of them is impaired.

use crate::ring::MemberId;
use crate::vclock::Timestamp;
use serde::{Deserialize, Serialize};

/// The first protocol version with heartbeats.
pub(crate) const PROTOCOL_HEARTBEATS: u16 = 5;
/// The first in which they report stages.
pub(crate) const PROTOCOL_STAGES: u16 = 6;

/// A sign of life, which also measures the round trip of its link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sender's monotonic time, in milliseconds.
    pub time_ms: u64,
    /// The time in the recipient's last heartbeat, plus the time since that arrived.
    pub echo_ms: Option<u64>,
    /// The sender's faults.
    pub faults: Faults,
    /// Present on links of protocol 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stages: Option<StageReport>,
    /// True if the sender has no recent request or response on this link. Requires `stages`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_idle: bool,
}

/// How far a process has got in taking over its locks, or in handing them on. It never goes back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Stage {
    /// The process serves its locks jointly with the next owners.
    Starting,
    /// The process serves its locks alone.
    Serving,
    /// The process serves its locks jointly with the next owners again.
    Stopping,
    /// The next owners serve them.
    Relieved,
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
}

/// A member's faults that others cannot observe. The default has none.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Faults {
    /// True if a write to its log is overdue, or the last one was, or its disk is full, or its clock is wrong.
    pub is_stalled: bool,
    /// The members that are down, silent or late for it.
    pub unreachable: Vec<MemberId>,
}
