//! The message by which members notice quickly that one of them is impaired.

use crate::ring::MemberId;
use serde::{Deserialize, Serialize};

/// The first protocol version with heartbeats.
pub(crate) const PROTOCOL_HEARTBEATS: u16 = 5;

/// A sign of life, which also measures the round trip of its link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The sender's monotonic time, in milliseconds.
    pub time_ms: u64,
    /// The time in the recipient's last heartbeat, plus the time since that arrived.
    pub echo_ms: Option<u64>,
    /// The sender's faults.
    pub faults: Faults,
}

/// A member's faults that others cannot observe. The default has none.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Faults {
    /// True if a write to its log is overdue, or the last one was, or its disk is full, or its clock is wrong.
    pub is_stalled: bool,
    /// The members that are down, silent or late for it.
    pub unreachable: Vec<MemberId>,
}
