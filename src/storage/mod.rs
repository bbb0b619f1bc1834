//! The storage engine: the write-ahead log, its segments and records, recovery, and the disk interface.
//!
//! Apart from tests, a module imports only those above it:
//!
//! | Module | Purpose |
//! |---|---|
//! | `io` | The `Disk` trait and byte-level helpers |
//! | `legacy` | The marks of formats that are only read |
//! | `trie` | The Merkle trie of one partition |
//! | `log` | Records, segments, the WAL writer and its flush policy |
//! | `meta` | Identity, member records, completeness, fences |
//! | `codec` | Public codecs for the on-disk structures |
//! | `index` | Partitions, hints, expiries, live bytes, pull watches, change logs and the indexes of fields |
//! | `cache` | The caches of records and collections, and the memory budget |
//! | `checkpoint` | Checkpoint files and their schedule |
//! | `maintenance` | Compaction, scrubbing, repair, disk space, defragmentation, unloading |
//! | `job` | Disk jobs and their executor |
//! | `recovery` | Log scan, replay, salvage |
//! | `check` | Offline verification and reading |
//! | `store` | [`Store`], which composes the rest |

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod cache;
mod check;
mod checkpoint;
pub mod codec;
mod index;
mod io;
mod job;
mod legacy;
mod log;
mod maintenance;
mod meta;
mod recovery;
mod store;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
pub mod trie;

pub use cache::budget::Memory;
pub use check::{CheckError, CheckReport, Finding, StoppedStore, StoppedStoreError, StoredKey, check, repair};
pub(crate) use index::changes;
pub(crate) use index::contexts::shared_prefix_len;
pub(crate) use index::fields::IndexName;
pub(crate) use index::walk::KeyWalk;
pub use index::watches::LateArrivals;
pub use io::disk::{Call, Disk, DiskError, Mode, Reason};
pub(crate) use job::execute_read;
pub use job::{DiskDone, DiskJob, execute, try_read_inline};
pub use log::error::RecoveryError;
pub use log::job::{LogWrite, OpenFiles, PrepareSegment, ReadError, RecordRead, begin_read};
pub use log::location::Location;
pub use log::record::{Batch, DedupRecord, Record};
pub use log::segment::{SegmentInfo, segment_path};
pub use log::writer::Log;
pub use maintenance::repair::LostRecord;
pub use meta::completeness::CompletenessProgress;
pub(crate) use meta::completeness::PullSources;
#[cfg(test)]
pub use meta::completeness::ReplicaCompleteness;
pub use meta::dedup::DedupEntry;
pub use meta::identity::load_identity;
pub use recovery::open_log::{OpenError, OpenOptions, Opened, open};
pub use recovery::rebuild::{REFUSED_FILE, replace, store_refusal};
pub use store::collections::Part;
pub(crate) use store::eviction::Excess;
pub use store::exchange::clock_digest;
pub use store::hints::{HintBacklog, LostHint, PendingHint};
pub use store::jobs::{DiskEvent, ReadFailure};
pub(crate) use store::last_read::Reuse;
pub use store::open::{RecoverySummary, StoreBounds, StoreOpenError, StoreOptions};
pub use store::read::LookupHint;
pub(crate) use store::read::StoredDocument;
pub(crate) use store::replace::Replacement;
pub use store::{ApplyOutcome, KeyState, ListedKey, Store, StoreError};
#[cfg(test)]
pub(crate) use testing::{harness::Harness, memory_disk};
