//! The space that objects take, as the collector reports it.

use serde::{Deserialize, Serialize};

/// The objects in the partitions that one peer collects, as of its last pass. The sum over all peers counts each once. Sizes are
/// approximate, and are those of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ObjectUsage {
    /// Published objects.
    pub objects: u64,
    /// The bytes in the chunks of published objects.
    pub stored_bytes: u64,
    /// Chunks of uploads that are running, or whose coordinator failed less than a lease ago.
    pub uploading_bytes: u64,
    /// Chunks of aborted, replaced, deleted and expired objects that are yet to be deleted.
    pub pending_bytes: u64,
    /// Chunks deleted since the peer started.
    pub reclaimed_bytes: u64,
}
