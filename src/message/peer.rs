//! The messages with which peers replicate, read and list keys.

use super::{ReplicaDiagnostics, SyncMode};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::{Dots, Entry, ExpiresAt, Path, Selection, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::sync::Arc;

/// A log sequence number (LSN) in the write-ahead log. 0 precedes the first record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct Lsn(pub u64);

/// Identifies an operation at its coordinator. Each generation counts up from a different base, so a response delayed past a
/// restart matches no operation. 0 is reserved for messages that belong to none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
pub struct OperationId(pub u64);

/// The recipients of a message: usually one member, or the owners of a key.
pub type Recipients = SmallVec<MemberId, 3>;

/// Which side owns the operation IDs in a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OperationOwner {
    /// The sender: the message is a request.
    Sender,
    /// The recipient: the message is a response.
    Recipient,
}

/// Applies an entry at a replica. Writes, retries, read repair and hint delivery all use it.
#[derive(Clone, PartialEq, Debug)]
pub struct Apply {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The key.
    pub key: Bytes,
    /// The packed entry (`vclock::packed`): versions and context.
    pub entry: Bytes,
    /// Which versions the replica should report if the write does not supersede them.
    pub report: DotReport,
    /// Hint targets, sorted. If empty, the recipient applies the entry as an owner; otherwise it stores a hint for these owners.
    pub hint_targets: Vec<MemberId>,
    /// Sync before acking, in every sync mode, because the sender discards its copy on the ack.
    pub needs_sync: bool,
}

impl Apply {
    /// A request that an owner apply a packed entry, and acknowledge it as its sync mode prescribes.
    #[inline]
    pub(crate) fn new(operation: OperationId, key: Bytes, entry: Bytes) -> Apply {
        Apply { operation, key, entry, report: DotReport::Nothing, hint_targets: Vec::new(), needs_sync: false }
    }

    /// Like [`Apply::new`], but the recipient syncs before it acknowledges, in every sync mode.
    pub(crate) fn synced(operation: OperationId, key: Bytes, entry: Bytes) -> Apply {
        Apply { needs_sync: true, ..Apply::new(operation, key, entry) }
    }

    /// A hint. If it is optional, the recipient may ignore it, and anti-entropy then repairs the targets.
    pub(crate) fn hint(operation: OperationId, key: Bytes, entry: Bytes, targets: &[MemberId], is_optional: bool) -> Apply {
        // A fallback node never reports dots, so `report` can carry the flag.
        let report = if is_optional { DotReport::Rest } else { DotReport::Nothing };
        Apply { report, hint_targets: targets.to_vec(), ..Apply::new(operation, key, entry) }
    }

    #[inline]
    pub(crate) fn is_optional_hint(&self) -> bool {
        !self.hint_targets.is_empty() && matches!(self.report, DotReport::Rest)
    }
}

/// Selects the live dots a replica reports in its ack: those that a write without a context should have superseded but did not.
#[derive(Clone, PartialEq, Debug)]
pub enum DotReport {
    /// None: the write has a context or is not a client write.
    Nothing,
    /// All that are older than the entry's versions, which form a new whole value. The common case.
    Rest,
    /// The dots that match the filter.
    Of(Arc<DotFilter>),
}

/// Filter for the live dots that a write without a context has yet to supersede.
#[derive(Clone, PartialEq, Debug)]
pub struct DotFilter {
    /// The paths the write replaces.
    pub scope: Scope,
    /// The write's own dots. The replica reports nothing unless all are live after the merge: otherwise the write has itself been
    /// superseded and must not supersede later writes.
    pub dots: Dots,
    /// Only versions older than this are reported; on a tie, those whose dot is lower than the write's first dot. Of two concurrent
    /// writes without a context, only the later may learn of the other, or each would supersede the other and both would be lost.
    ///
    /// A write that creates no dot, such as a delete, cannot be superseded and uses `Timestamp(u64::MAX)` to match everything.
    pub before: Timestamp,
}

impl DotFilter {
    /// The filter for a whole-value write. `written` must contain only that write's versions.
    pub fn for_whole_value(written: &Entry) -> DotFilter {
        let before = written.live().first().map_or(Timestamp(u64::MAX), |version| version.time);
        DotFilter { scope: Scope::whole(), dots: written.dots().collect(), before }
    }
}

/// The parts of a document that a write replaces. Each list is sorted.
///
/// With a single list, a delete would take the leaves above its path, and a merge patch the contents of an object.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Scope {
    /// Paths that are set. Replaces their subtrees and any leaves at their ancestors; the root path replaces everything.
    pub set: SmallVec<Path, 1>,
    /// Paths that are deleted. Replaces their subtrees.
    pub removed: Vec<Path>,
    /// Paths that must be objects. Replaces leaves, other than empty maps, at these paths and their ancestors.
    pub objects: Vec<Path>,
}

impl Scope {
    /// The scope of a write that replaces the whole value.
    pub fn whole() -> Scope {
        Scope { set: [Path::ROOT].into(), ..Scope::default() }
    }

    /// Whether this equals [`Scope::whole`].
    pub fn is_whole(&self) -> bool {
        matches!(self.set.as_slice(), [only] if only.is_root()) && self.removed.is_empty() && self.objects.is_empty()
    }
}

/// Response to [`Apply`].
#[derive(Clone, PartialEq, Debug)]
pub struct Applied {
    /// The coordinator's operations. Never empty; several share a message only if its other fields apply to all of them.
    pub operations: SmallVec<OperationId, 1>,
    /// The replica's sync mode.
    pub sync: SyncMode,
    /// The dots selected by the request's [`DotReport`].
    pub unsuperseded: Dots,
    /// Whether a complete owner (one with no unrepaired data loss) applied it. Only then is `unsuperseded` authoritative.
    pub complete: bool,
}

/// Reads a key from a replica.
#[derive(Clone, PartialEq, Debug)]
pub struct Fetch {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The key.
    pub key: Bytes,
    /// How much of the entry to return.
    pub mode: FetchMode,
    /// With [`FetchMode::Dots`]: the digest (`vclock::leaf_hash`) of the coordinator's own live state. A replica with the same
    /// digest responds with just [`Agreed`]. 0 if there is no such state, or if the replica's context is needed too.
    pub hash: u64,
}

/// A [`Fetch`] that needs only some versions. The response may hold others too. Its context is filled all the same, so it must not
/// be applied to a replica. `fetch.hash` is the digest of the selected versions.
#[derive(Clone, PartialEq, Debug)]
pub struct PartialFetch {
    /// The key, and how much of each selected version to return.
    pub fetch: Fetch,
    /// The versions needed.
    pub selection: Arc<Selection>,
}

/// How much of an entry a [`Fetch`] returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FetchMode {
    /// The whole entry.
    Full,
    /// Dots and context only, without values.
    Dots,
    /// The whole entry, plus diagnostics for a `Why` request.
    Explain,
}

/// Response to [`Fetch`].
#[derive(Clone, PartialEq, Debug)]
pub struct Fetched {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// The packed entry, its context filled from the partition clock. With `FetchMode::Dots` the versions have no values.
    pub entry: Bytes,
    /// The mode of the request.
    pub mode: FetchMode,
    /// Whether the replica has no unrepaired data loss, so that absence is authoritative.
    pub complete: bool,
    /// Diagnostics, with `FetchMode::Explain`.
    pub holding: Option<Box<ReplicaDiagnostics>>,
}

/// Digest match: the replica has the same live state as the coordinator. Their causal contexts may still differ.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Agreed {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// Whether the replica has no unrepaired data loss.
    pub complete: bool,
}

/// A digest read of whole partitions, which validates a batch of reads of any keys in them.
#[derive(Clone, PartialEq, Debug)]
pub struct Confirm {
    /// The operation of the first read in the batch.
    pub operation: OperationId,
    /// For each read, its partition and the coordinator's Merkle hash of that partition.
    pub sums: Vec<(PartitionId, u64)>,
}

/// Response to [`Confirm`].
#[derive(Clone, PartialEq, Debug)]
pub struct Confirmed {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// Request indexes at which the replica's hash differs or is not authoritative. All others match.
    pub others: Vec<u32>,
}

/// Lists a replica's keys.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScanAsk {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// Partitions to scan.
    pub partitions: Vec<u16>,
    /// Only keys with this prefix.
    pub prefix: Bytes,
    /// Only keys after this one.
    pub after: Bytes,
    /// Maximum number of keys.
    pub limit: u32,
}

/// Response to [`ScanAsk`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScanPage {
    /// The coordinator's operation.
    pub operation: OperationId,
    /// Keys from all requested partitions, in key order.
    pub items: Vec<ScanItem>,
    /// Whether more keys follow.
    pub more: bool,
    /// Whether none of the requested partitions has unrepaired data loss.
    pub complete: bool,
    /// Requested partitions with unrepaired data loss. In these, an unlisted key may still exist.
    pub incomplete: Vec<u16>,
}

/// A key and the keyed hash of its live state. Equal hashes imply equal states.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ScanItem {
    /// The key.
    pub key: Bytes,
    /// The leaf's hash in the trie.
    pub hash: u64,
    /// When its last version expires, in Unix milliseconds; 0 for never.
    pub hidden_ms: u64,
}

impl ScanItem {
    #[inline]
    pub(crate) fn hidden_at(&self) -> ExpiresAt {
        ExpiresAt::from_stored(self.hidden_ms)
    }
}
