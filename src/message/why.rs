//! The `Why` request and its response, which explain the result of reading a key.

use crate::ring::MemberId;
use crate::vclock::Dot;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Requests an explanation of the result of reading a key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Why {
    /// The key.
    pub key: Bytes,
    /// Dotted path; empty for the whole key.
    pub path: String,
    /// Timeout in milliseconds; 0 for the default.
    pub deadline_ms: u32,
}

/// Diagnostics that a replica returns along with a key's entry.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ReplicaDiagnostics {
    /// Number of intervals in the key's explicit context.
    pub context_intervals: u32,
    /// The hint targets, if the replica is a fallback node.
    pub hint_targets: Vec<MemberId>,
}

/// Response to [`Why`]: a key's placement, its versions on each replica, and the result at each read quorum.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Explained {
    /// The key.
    pub key: Bytes,
    /// Dotted path; empty for the whole key.
    pub path: String,
    /// The hashed part of the key: its `{group}` if it has one, otherwise the whole key.
    pub group: Bytes,
    /// Hash of `group`.
    pub hash: u64,
    /// The key's partition: the top bits of `hash`.
    pub partition: u16,
    /// Total number of partitions.
    pub partitions: u16,
    /// The owners, then the other reachable members, in preference list order.
    pub replicas: Vec<Replica>,
    /// The versions that any replica holds at or below the path, in (path, dot) order; at most `limits::WHY_VERSIONS_MAX`.
    pub versions: Vec<VersionReport>,
    /// Number of versions omitted by that limit.
    pub more: u32,
    /// The possible results of reads with R = 1, 2, ….
    pub quorums: Vec<QuorumOutcomes>,
}

/// One member's role and state for the key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// The member.
    pub member: MemberId,
    /// The member's name.
    pub name: String,
    /// The member's advertised address.
    pub address: String,
    /// The member's zone.
    pub zone: String,
    /// Whether it is an owner rather than a possible fallback node.
    pub is_owner: bool,
    /// Whether the peer that served the request can reach it.
    pub is_live: bool,
    /// The member's state for the key; `None` if it did not respond.
    pub held: Option<Held>,
}

/// Summary of a replica's entry for the key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Held {
    /// Whether the replica can read its entry.
    pub is_readable: bool,
    /// Whether it is an owner with no unrepaired data loss, so that absence is authoritative.
    pub complete: bool,
    /// Number of live versions in the whole key.
    pub versions: u32,
    /// Number of intervals in the key's explicit context.
    pub context_intervals: u32,
    /// The hint targets, if the replica is a fallback node.
    pub hint_targets: Vec<MemberId>,
}

/// A version and its status across the replicas.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct VersionReport {
    /// The version's dot.
    pub dot: Dot,
    /// The member that created it, if known.
    pub author: Option<MemberId>,
    /// Dotted path of the leaf.
    pub path: String,
    /// Value kind: 0 bytes, 1 scalar, 2 array, 3 empty object, 4 counter amount, 5 set element, 6 counter TTL, 7 bytes with a
    /// content type.
    pub kind: u8,
    /// Value size in bytes, excluding the content type.
    pub bytes: u32,
    /// Write time in Unix milliseconds, by the coordinator's clock.
    pub wall_ms: u64,
    /// Expiry in Unix milliseconds; 0 for never.
    pub expiry_ms: u64,
    /// The replicas that hold it.
    pub held_by: Vec<MemberId>,
    /// The version's status.
    pub status: VersionStatus,
    /// For a superseded version, the replicas that have seen it but do not hold it.
    pub superseded_at: Vec<MemberId>,
    /// For a superseded version, the live versions that replace it. For a sibling, the other siblings.
    pub concurrent: Vec<Dot>,
}

/// The status of a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum VersionStatus {
    /// The current value.
    Shown = 0,
    /// The sibling (concurrent version) that last-writer-wins selects.
    SiblingNewest = 1,
    /// A sibling that last-writer-wins hides.
    SiblingOlder = 2,
    /// Expired, and hidden from reads.
    Expired = 3,
    /// Superseded or deleted: some replica has seen it but does not hold it.
    Replaced = 4,
}

/// The possible results of a read at one quorum size.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct QuorumOutcomes {
    /// Read quorum.
    pub r: u8,
    /// One entry per combination of responding owners. If too few responded, all of them combined with the fallback nodes.
    pub choices: Vec<Choice>,
}

/// The result a read would get from one set of replicas.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Choice {
    /// The replicas.
    pub members: Vec<MemberId>,
    /// The read's outcome.
    pub outcome: ReadOutcome,
    /// Whether it would return the same versions as a read of all replicas.
    pub same: bool,
}

/// The outcome of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum ReadOutcome {
    /// Too few replicas are reachable.
    Unreachable = 0,
    /// No value was found.
    Missing = 1,
    /// A value was found.
    Found = 2,
}

impl From<VersionStatus> for u8 {
    fn from(status: VersionStatus) -> u8 {
        status as u8
    }
}

impl TryFrom<u8> for VersionStatus {
    type Error = String;

    fn try_from(number: u8) -> Result<VersionStatus, String> {
        use VersionStatus::*;
        let statuses = [Shown, SiblingNewest, SiblingOlder, Expired, Replaced];
        statuses.get(usize::from(number)).copied().ok_or_else(|| format!("unknown version status {number}"))
    }
}

impl From<ReadOutcome> for u8 {
    fn from(outcome: ReadOutcome) -> u8 {
        outcome as u8
    }
}

impl TryFrom<u8> for ReadOutcome {
    type Error = String;

    fn try_from(number: u8) -> Result<ReadOutcome, String> {
        let outcomes = [ReadOutcome::Unreachable, ReadOutcome::Missing, ReadOutcome::Found];
        outcomes.get(usize::from(number)).copied().ok_or_else(|| format!("unknown read response kind {number}"))
    }
}
