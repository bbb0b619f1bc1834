//! Constructors and accessors for the replication messages, whose released field names predate the terms of hinted handoff.

use crate::message::{Apply, DotReport, OperationId, StoodIn};
use crate::ring::MemberId;
use bytes::Bytes;

impl Apply {
    /// A request that an owner apply a packed entry, and acknowledge it as its sync mode prescribes.
    #[inline]
    pub(crate) fn new(operation: OperationId, key: Bytes, entry: Bytes) -> Apply {
        Apply { operation, key, entry, naming: DotReport::Nothing, owed: Vec::new(), relief: false }
    }

    /// Like [`Apply::new`], but the recipient syncs before it acknowledges, in every sync mode.
    pub(crate) fn synced(operation: OperationId, key: Bytes, entry: Bytes) -> Apply {
        Apply { relief: true, ..Apply::new(operation, key, entry) }
    }

    /// True if the recipient must sync before it acknowledges.
    #[inline]
    pub(crate) fn needs_sync(&self) -> bool {
        self.relief
    }

    /// A hint. If it is optional, the recipient may ignore it, and anti-entropy then repairs the targets.
    pub(crate) fn hint(operation: OperationId, key: Bytes, entry: Bytes, targets: &[MemberId], is_optional: bool) -> Apply {
        // A fallback node never reports dots, so `naming` can carry the flag.
        let naming = if is_optional { DotReport::Rest } else { DotReport::Nothing };
        Apply { naming, owed: targets.to_vec(), ..Apply::new(operation, key, entry) }
    }

    #[inline]
    pub(crate) fn is_optional_hint(&self) -> bool {
        !self.owed.is_empty() && matches!(self.naming, DotReport::Rest)
    }

    /// The owners for which the recipient stores a hint. Empty if it applies the entry as an owner.
    #[inline]
    pub(crate) fn hint_targets(&self) -> &[MemberId] {
        &self.owed
    }
}

impl StoodIn {
    /// The owners for which this fallback node has stored a hint.
    pub(crate) fn hint_targets(&self) -> &[MemberId] {
        &self.owed
    }
}
