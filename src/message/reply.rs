//! Responses from a peer to a client.

use super::Quorum;
use super::query::Queried;
use super::request::Attempt;
use super::why::Explained;
use super::{Failure, FailureKind};
use crate::broken::mutant;
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::ring::{Change, ClusterId, MemberId, MemberInfo};
use crate::vclock::{Dots, ExpiresAt, Generation, MemberReport};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use twox_hash::XxHash3_64;

/// The response to a [`Request`](super::Request).
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// W replicas have acknowledged a write.
    Written(Receipt),
    /// A read has found a value.
    Found(Found),
    /// The key or path does not exist, according to R complete owners.
    Missing(Missing),
    /// R owners agree on the result of a query of members.
    Members(Box<FoundMembers>),
    /// The replicas differ, and the query of members has asked not to merge them.
    Diverged {
        /// The number of replicas that responded.
        answered: u8,
    },
    /// A page of keys.
    Listed(Listed),
    /// A round of a query.
    Queried(Box<Queried>),
    /// The diagnostics of a key.
    Explained(Box<Explained>),
    /// The members and partition owners.
    Ring(RingTable),
    /// The peer's health and metrics.
    Status(Box<Status>),
    /// The peer's identity.
    Description(Description),
    /// The initial membership is durable.
    Formed,
    /// The request has failed, or its outcome is unknown.
    Failed(Failure),
}

/// See [`Reply::Members`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FoundMembers {
    /// A sample that has the key's type and expiry, and the members of a page.
    pub(crate) sample: Found,
    pub(crate) report: MemberReport,
}

impl Reply {
    /// Moves a reply out of a borrowed effect.
    #[inline]
    pub(crate) fn take(&mut self) -> Reply {
        std::mem::replace(self, Reply::Formed)
    }

    /// Tells the reader of a snapshot whether its coordinator has other clients. A snapshot hides no siblings, so that count is
    /// free.
    pub(crate) fn reporting_clients(mut self, has_clients: bool) -> Reply {
        if let Reply::Found(found) = &mut self {
            found.hidden = has_clients.into();
        }
        self
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Reply {
        Reply::Failed(failure)
    }
}

/// When a peer syncs its write-ahead log. Reported in every ack.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SyncMode {
    /// Before each ack.
    #[default]
    Always,
    /// Periodically, at this interval in milliseconds.
    Interval(u32),
    /// When the operating system chooses to.
    Never,
}

/// One replica's acknowledgement of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ack {
    /// The replica.
    pub member: MemberId,
    /// The replica's sync mode.
    pub sync: SyncMode,
}

/// The acknowledgements of a write. The usual two are stored inline.
pub type Acks = SmallVec<Ack, 2>;

/// The result of a successful write.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Receipt {
    /// The write's coordinator and its generation, which a retry must specify.
    pub coordinator: Attempt,
    /// The replicas that had acknowledged the write when the response was sent.
    pub acks: Acks,
    /// The dots (version IDs) the write created, one per leaf.
    pub dots: Dots,
    /// The dots of the versions the write superseded.
    pub covered: Dots,
    /// The key's signed causal context after the write. Empty unless requested.
    pub context: Bytes,
    /// The fallback nodes among `acks`.
    pub stood_in: Vec<FallbackAck>,
}

/// A fallback node that stored a write as a hint, to deliver when the unavailable owners return.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FallbackAck {
    /// The fallback node.
    pub member: MemberId,
    /// The hint targets.
    pub hint_targets: Vec<MemberId>,
}

pub use crate::vclock::{Conflict, Members, Typed, TypedError, Value};

/// The result of a read that found a value.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Found {
    /// The value, without its conflicting paths; `None` if the whole value is in conflict.
    pub value: Option<Value>,
    /// The paths that have siblings, in order.
    pub conflicts: Vec<Conflict>,
    /// Number of siblings that last-writer-wins omitted from this response.
    pub hidden: u32,
    /// Signed causal context. A write that passes it supersedes the versions read. Empty unless requested.
    pub context: Bytes,
    /// Number of replicas that responded.
    pub answered: u8,
    /// Number of those that held exactly the returned versions.
    pub agreed: u8,
    /// The live dots, in (path, dot) order.
    pub dots: Dots,
    /// Number of responses from fallback nodes and owners with unrepaired data loss. These can supply a value but cannot prove
    /// absence. 0 if enough complete owners responded; otherwise the value may be stale.
    pub stood_in: u8,
    /// Earliest expiry of any returned part of the value, in Unix milliseconds; 0 for never. Other parts may live longer, so do not
    /// copy it to a write: [`Expiry::Keep`](super::Expiry::Keep) keeps the expiry of the key.
    pub expiry_ms: u64,
}

impl Found {
    /// About the memory of its values and context.
    pub(crate) fn approximate_bytes(&self) -> usize {
        let value_bytes = |value: &Value| match value {
            Value::Bytes(bytes) | Value::Json(bytes) | Value::Counter(bytes) => bytes.len(),
            Value::Typed(typed) => typed.as_packed().len(),
            Value::Set(members) => members.iter().map(|member| member.len() + 1).sum(),
        };
        let values = self.value.iter().chain(self.conflicts.iter().flat_map(|conflict| &conflict.values));
        values.map(value_bytes).sum::<usize>() + self.context.len() + size_of_val(&self.dots[..])
    }

    #[inline]
    pub(crate) fn expires_at(&self) -> ExpiresAt {
        ExpiresAt::from_stored(self.expiry_ms)
    }

    /// See [`Reply::reporting_clients`].
    pub(crate) fn reports_clients(&self) -> bool {
        self.hidden != 0
    }

    /// A hash of the value, if it is bytes.
    pub(crate) fn string_digest(&self) -> Option<u64> {
        match self.value.as_ref()? {
            Value::Bytes(bytes) => Some(XxHash3_64::oneshot(bytes)),
            Value::Typed(typed) => Some(XxHash3_64::oneshot_with_seed(1, typed.as_packed())),
            _ => None,
        }
    }

    /// Fails unless R complete owners responded, so that the value reflects every write that an overlapping quorum acknowledged.
    pub(crate) fn require_owners(&self) -> Result<(), Failure> {
        Found::check_stood_in(self.stood_in)
    }

    /// Like [`Self::require_owners`], given the number of fallback nodes that a read has counted.
    pub(crate) fn check_stood_in(stood_in: u8) -> Result<(), Failure> {
        if stood_in == 0 {
            return Ok(());
        }
        let message = "too few owners of the key responded, so its value may be stale: nothing was done; try again later";
        Err(Failure::new(FailureKind::Unavailable, message))
    }
}

/// Fails if fallback nodes have completed a Redis command's read, whose reply could not say so. Only R = 1 allows that.
#[inline]
pub(crate) fn check_redis_read(r: Quorum, stood_in: u8) -> Result<(), Failure> {
    mutant!(RedisReadSloppy, return Ok(()));
    if r == Quorum::Exactly(1) { Ok(()) } else { Found::check_stood_in(stood_in) }
}

/// The result of a read that found no value.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Missing {
    /// Signed causal context of the read. Empty unless requested.
    pub context: Bytes,
    /// Number of complete owners (owners with no unrepaired data loss) that responded.
    pub answered: u8,
}

/// A page of keys.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Listed {
    /// The keys, in byte order.
    pub keys: Vec<Bytes>,
    /// True if there may be more after the last key.
    pub more: bool,
    /// Cursor to pass as `after` for the next page: all keys up to and including it were scanned. Empty on the last page.
    pub resume_after: Bytes,
}

/// The membership and the owners of every partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RingTable {
    /// Cluster ID.
    pub cluster: ClusterId,
    /// Replication factor (N).
    pub replicas: u8,
    /// The members, indexed by `owners`.
    pub members: Vec<MemberInfo>,
    /// Each partition's owners in preference order, as indexes into `members`. The number of partitions is a power of two.
    pub owners: Vec<Vec<u16>>,
}

/// A peer's identity, used by `henge form`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Description {
    /// The peer's entry for the initial membership.
    pub info: MemberInfo,
    /// The peer's membership log; empty until the cluster is formed. Secrets are blanked unless the client is on loopback or has
    /// authenticated with the shared secret.
    pub changes: Vec<Change>,
    /// The latest generation it knows for each member. A member's replacement must use a later one.
    pub generations: Vec<(MemberId, Generation)>,
}

/// A peer's health and metrics.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The peer's own state.
    pub member: MemberStatus,
    /// The peer's links to the other members.
    pub links: Vec<LinkStatus>,
    /// The peer's anti-entropy progress with each other member.
    pub exchanges: Vec<ExchangeStatus>,
    /// The state of the peer's failure detector.
    pub gossip: GossipStatus,
}

/// The state of a peer's failure detector.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct GossipStatus {
    /// SWIM incarnation: how often the peer has refuted a suspicion or updated its record since startup.
    pub incarnation: u32,
    /// Lifeguard local health score, from 0 (healthy) to 7. A higher score slows probing and delays suspicion of others.
    pub local_health: u8,
    /// Human-readable description of a problem with the wall clock, if any.
    pub clock_trouble: Option<String>,
    /// Every other member.
    pub others: Vec<MemberView>,
}

impl GossipStatus {
    /// True if a majority of the known clocks agree with each other, and are over a minute from this peer's. Without such a
    /// majority, every peer may have `clock_trouble`, but none is known to be wrong.
    pub(crate) fn has_wrong_clock(&self) -> bool {
        let mut offsets = Vec::from_iter(self.others.iter().filter_map(|view| view.wall_offset_ms));
        let clocks = offsets.len() + 1;
        let majority = clocks / 2 + 1;

        offsets.retain(|offset_ms| offset_ms.unsigned_abs() > CLOCK_AHEAD_MS_MAX);
        offsets.sort_unstable();
        let agree = |others: &[i64]| others[0].abs_diff(others[majority - 1]) <= CLOCK_AHEAD_MS_MAX;
        self.clock_trouble.is_some() && offsets.windows(majority).any(agree)
    }
}

/// One member as seen by a peer's failure detector.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberView {
    /// The member.
    pub member: MemberId,
    /// The member's liveness state.
    pub state: ViewState,
    /// Time in that state, in milliseconds.
    pub since_ms: u64,
    /// The member's latest known generation; 0 if unknown.
    pub generation: Generation,
    /// The member's incarnation within that generation.
    pub incarnation: u32,
    /// Number of its partitions with unrepaired data loss, as it reports.
    pub incomplete: u32,
    /// How far its wall clock is ahead of the observer's, in milliseconds, if measured.
    pub wall_offset_ms: Option<i64>,
}

/// A member's SWIM state. The discriminants are wire values.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum ViewState {
    /// The member is considered up.
    Alive = 0,
    /// A probe failed; the member can still refute the suspicion.
    Suspect = 1,
    /// The member did not refute a suspicion in time.
    Dead = 2,
}

impl From<ViewState> for u8 {
    fn from(state: ViewState) -> u8 {
        state as u8
    }
}

impl TryFrom<u8> for ViewState {
    type Error = String;

    fn try_from(wire: u8) -> Result<ViewState, String> {
        use ViewState::*;
        let known = [Alive, Suspect, Dead].into_iter().find(|state| *state as u8 == wire);
        known.ok_or_else(|| format!("unknown member state {wire}"))
    }
}

/// A peer's own state and metrics.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct MemberStatus {
    /// Member ID.
    pub member: MemberId,
    /// Human-readable name.
    pub name: String,
    /// Advertised address.
    pub address: String,
    /// Cluster ID, once the cluster is formed.
    pub cluster: Option<ClusterId>,
    /// Generation, which increases at every startup.
    pub generation: Generation,
    /// The henge version.
    pub version: String,
    /// Sync mode of the write-ahead log.
    pub sync: SyncMode,
    /// Uptime, in milliseconds.
    pub uptime_ms: u64,
    /// Number of partitions owned.
    pub partitions: u32,
    /// Number of keys stored.
    pub keys: u64,
    /// Number of explicit per-key contexts, left by deletes and by writes that have not converged yet.
    pub contexts: u64,
    /// Log size, in bytes.
    pub log_bytes: u64,
    /// Memory used by the index tries, in bytes.
    pub trie_bytes: u64,
    /// Memory limit of the whole process, in bytes.
    pub memory_bytes_max: u64,
    /// Approximate memory that cannot be evicted, in bytes.
    pub memory_held_bytes: u64,
    /// Approximate memory used by the evictable read cache, in bytes.
    pub memory_cache_bytes: u64,
    /// Requests in flight.
    pub in_flight: u32,
    /// Request counts since startup.
    pub requests: RequestCounts,
    /// Replicas updated by read repair since startup.
    pub repairs: u64,
    /// Pending hints, one entry per hint target.
    pub hints: Vec<HintStatus>,
    /// Whether hint storage is full, so that new hints are rejected.
    pub hints_full: bool,
    /// Number of owned partitions that also have other owners.
    pub shared: u32,
    /// Shared partitions that are in sync: the last anti-entropy exchange with each other owner found equal contents and clocks.
    pub in_step: u32,
    /// Hedged reads since startup: slow reads that queried one extra replica.
    pub hedges: u64,
    /// Reads since startup that used fallback nodes.
    pub stood_in: u64,
    /// Partitions with data loss that anti-entropy has not repaired yet.
    pub incomplete_partitions: u32,
    /// Anti-entropy exchanges with complete owners that those partitions have finished.
    pub exchanges_done: u32,
    /// Exchanges they need in order to become complete.
    pub exchanges_needed: u32,
    /// Unsealed gaps in the partition clocks, left by finished generations; 0 while a member is down.
    pub open_gaps: u32,
    /// Alarms for the operator, kept until the process exits.
    pub alarms: Vec<String>,
    /// Full scrubs of the disk since startup.
    pub scrub_rounds: u64,
    /// Bytes scrubbed since startup.
    pub scrubbed_bytes: u64,
    /// Corrupt ranges found by scrubbing since startup.
    pub scrub_damage: u64,
    /// Memory used by the indexes of fields, in bytes.
    pub index_bytes: u64,
    /// The largest of them, in descending order.
    pub indexes: Vec<IndexStatus>,
}

/// One of a peer's indexes of fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IndexStatus {
    /// The prefix of its keys.
    pub prefix: Bytes,
    /// The dotted path of its field.
    pub path: String,
    /// The number of keys that it has read.
    pub keys: u64,
    /// Its memory, in bytes.
    pub bytes: u64,
    /// False while it is being built.
    pub is_ready: bool,
}

/// The hints a peer holds for one target.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HintStatus {
    /// The hint target.
    pub member: MemberId,
    /// The target's name.
    pub name: String,
    /// Number of keys with a pending hint.
    pub hints: u64,
    /// Approximate size of the pending hints, in bytes.
    pub bytes: u64,
    /// Approximate age of the oldest hint, in milliseconds.
    pub oldest_ms: u64,
    /// Hints delivered since this peer started.
    pub delivered: u64,
    /// Deliveries in flight.
    pub in_flight: u32,
}

/// Progress of a peer's anti-entropy pulls from one other member.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ExchangeStatus {
    /// The other member.
    pub member: MemberId,
    /// Number of partitions that both own.
    pub partitions: u32,
    /// Number of those that are in sync: the last exchange found equal contents and clocks.
    pub in_step: u32,
    /// Milliseconds within which every shared partition was last compared; `None` until all have been.
    pub all_within_ms: Option<u64>,
    /// Pulls completed since startup.
    pub pulls: u64,
    /// Keys fetched by those pulls.
    pub keys: u64,
    /// Approximate request bytes sent.
    pub sent_bytes: u64,
    /// Approximate response bytes received.
    pub received_bytes: u64,
}

pub use counts::RequestCounts;

mod counts {
    use serde::{Deserialize, Serialize};

    /// Requests a peer has coordinated since startup, by kind.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
    pub struct RequestCounts {
        /// Puts.
        pub puts: u64,
        /// Deletes of keys and paths.
        pub removes: u64,
        /// Updates.
        pub updates: u64,
        /// Gets.
        pub gets: u64,
        /// Lists.
        pub lists: u64,
        /// Failed requests of any kind.
        pub failed: u64,
    }
}

/// The state of a peer's link to another member.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct LinkStatus {
    /// The other member.
    pub member: MemberId,
    /// The other member's name.
    pub name: String,
    /// The other member's advertised address.
    pub address: String,
    /// True while the link is up.
    pub up: bool,
}
