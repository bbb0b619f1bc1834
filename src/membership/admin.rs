//! Requests that inspect and change the membership, and their replies.

use super::paxos::Ballot;
use super::{Command, Consent, Progress, RingConfig};
use crate::activity::{Counters, Report};
use crate::ring::{Change, MemberId, MemberInfo};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A request from an operator's tool, or from a peer that has no link.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AdminRequest {
    /// Returns [`AdminReply::Report`].
    Inspect,
    /// Runs a command. Returns `Committed`, `Conflict`, `Refused` or `Unknown`.
    Propose(Proposal),
    /// Offers the sender's snapshot, if any, and returns the recipient's. Peers do this when a link is refused, which is how a
    /// joiner learns of its cluster and a removed peer of its removal.
    Exchange(Option<Snapshot>),
    /// Returns [`AdminReply::RoundTrips`].
    RoundTrips,
    /// Returns [`AdminReply::Options`].
    Options,
    /// Reports that a backup of all keys has just been completed. Returns [`AdminReply::Recorded`].
    BackupCompleted,
    /// Returns [`AdminReply::Activity`] for this many milliseconds back. The peer samples requests only for a few seconds after such
    /// a request, so the first report is empty.
    Activity(u64),
    /// Returns [`AdminReply::Counters`].
    Counters,
    /// Returns [`AdminReply::Time`].
    Time,
    /// Returns [`AdminReply::Warnings`].
    Warnings,
    /// Returns [`AdminReply::JournalTail`] for the serial database with this number.
    JournalTail(u8),
    /// Reports that the continuous backup or the mirror with this name has the writes up to a time, in Unix milliseconds. `None`
    /// makes the peer forget it. Returns [`AdminReply::Recorded`].
    Follower(String, Option<u64>),
    /// Returns [`AdminReply::Followers`].
    Followers,
}

/// The values of a peer's options that must be equal at all peers, by name. One that does not apply to the peer is left out.
#[cfg(feature = "server")]
pub(crate) type SharedOptions = BTreeMap<String, String>;

/// A peer's round trip to each linked member that sends heartbeats, in milliseconds and without queueing.
pub type RoundTrips = Vec<(MemberId, u64)>;

/// A command, and the state for which it was planned.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// The command applies only to this epoch, so one of two competing plans fails.
    pub epoch: u64,
    /// The command.
    pub command: Command,
    /// The risks accepted.
    pub consent: Consent,
}

/// Everything that a peer needs to become a member. It includes the cluster's signing key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// The cluster's formation.
    pub formed: Change,
    /// The newest known configuration.
    pub config: RingConfig,
}

/// The reply to an [`AdminRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AdminReply {
    /// The peer's view.
    Report(Box<RingReport>),
    /// The peer's snapshot; `None` if it belongs to no cluster.
    Snapshot(Option<Snapshot>),
    /// The command has taken effect, in this epoch.
    Committed(u64),
    /// The command had no effect, because the epoch differs or another command is being proposed. Plan again.
    Conflict,
    /// The command had no effect, for this reason.
    Refused(String),
    /// The command may still take effect. Carries the reason.
    Unknown(String),
    /// The round trips of the peer's links.
    RoundTrips(RoundTrips),
    /// The values of the options that must be equal at all peers, by name.
    Options(BTreeMap<String, String>),
    /// The peer has recorded the report.
    Recorded,
    /// The activity of the peer's clients, for `henge top`.
    Activity(Box<Report>),
    /// The peer's latencies and further totals, for `henge top` and the console.
    Counters(Counters),
    /// The peer's wall clock in Unix milliseconds, and whether the clocks of the other members confirm it.
    Time(u64, bool),
    /// Recent troubles of the peer's clients, such as aborted scripts, for `henge status`. They name no key.
    Warnings(Vec<String>),
    /// The ballot that the peer has accepted last in a journal's partition, and that batch's unapplied entries by position.
    JournalTail(Option<Ballot>, BTreeMap<u64, Bytes>),
    /// The milliseconds by which each continuous backup and mirror is behind, by name.
    Followers(BTreeMap<String, u64>),
}

/// One peer's view of the membership, and its own capacity.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RingReport {
    /// The peer, as it is configured.
    pub me: MemberInfo,
    /// The peer's ring snapshot, with the signing key zeroed; `None` if it belongs to no cluster.
    pub ring: Option<Snapshot>,
    /// The participants, including the peer itself.
    pub members: Vec<MemberReport>,
    /// The peer's memory and disk.
    pub resources: Resources,
    /// The replicas that it holds.
    pub partitions: Vec<PartitionUsage>,
    /// How many of their keys are in databases other than 0: partition, database and keys. The frame has it after the report.
    #[serde(skip)]
    pub(crate) database_keys: Vec<(u16, u8, u32)>,
    /// The frame has the impairments after the key counts.
    #[serde(skip)]
    pub(crate) reported_impairments: Option<Impairments>,
}

/// The conditions that limit what a peer can do, and that its status has no fields for.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Impairments {
    pub is_disk_full: bool,
    pub is_disk_stalled: bool,
    /// The peer refuses new keys.
    pub is_out_of_memory: bool,
    /// The peer has missed writes, and takes no others while it lacks the memory to fetch them.
    pub cannot_catch_up: bool,
    /// The peer has yet to load its serial databases.
    pub is_loading: bool,
    /// The peer is repairing corrupt records, and might refuse to start again. The frame has this after the other impairments.
    #[serde(skip)]
    pub is_repairing_log: bool,
    /// Why the peer has stepped back, if it has. The frame has this last.
    #[serde(skip)]
    pub slowness: Option<Slowness>,
}

/// The way in which a peer is much slower than the other owners.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Slowness {
    /// The syncs of its log take longer.
    Disk,
    /// Messages wait for it, because it is throttled, or its network is.
    Lag,
}

impl Slowness {
    /// The cause as a label of a metric, or in a header.
    pub fn name(self) -> &'static str {
        match self {
            Slowness::Disk => "disk",
            Slowness::Lag => "lag",
        }
    }
}

#[cfg(feature = "server")]
impl RingReport {
    /// The peer's impairments or, if it is too old to report them, those that its resources show.
    pub(crate) fn impairments(&self) -> Impairments {
        self.reported_impairments.unwrap_or(Impairments {
            is_disk_full: self.resources.disk_free == Some(0),
            is_out_of_memory: self.resources.memory_free == 0,
            ..Impairments::default()
        })
    }
}

/// A participant, as seen by the reporting peer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The member, with its current address.
    pub member: MemberInfo,
    /// Whether it is reachable.
    pub is_live: bool,
    /// The protocol version of its link, if it has one.
    pub protocol: Option<u16>,
    /// Whether the current phase waits for it.
    pub is_awaited: bool,
    /// The member's pulls in the current phase.
    pub progress: Progress,
}

/// A peer's capacity, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Resources {
    /// How much more its index may grow before it refuses new keys.
    pub memory_free: u64,
    /// How much more it may write before its disk counts as full, if known.
    pub disk_free: Option<u64>,
}

/// The size of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionUsage {
    /// The partition.
    pub partition: u16,
    /// Live keys.
    pub keys: u64,
    /// Estimated bytes of live records.
    pub disk_bytes: u64,
    /// Estimated bytes of index.
    pub memory_bytes: u64,
    /// False if it may lack acknowledged writes.
    pub is_complete: bool,
}
