//! The storage engine: the write-ahead log, its segments and records, recovery, and the disk interface.
//!
//! Outside tests, a module imports only those above it:
//!
//! | Module | Purpose |
//! |---|---|
//! | `io` | The `Disk` trait and byte-level helpers |
//! | `trie` | The Merkle trie of one partition |
//! | `log` | Records, segments, the WAL writer and its flush policy |
//! | `meta` | Identity, member records, completeness, fences |
//! | `codec` | Public codecs for the on-disk structures |
//! | `index` | Partitions, hints, expiries, live bytes and pull watches |
//! | `cache` | The record cache and the memory budget |
//! | `checkpoint` | Checkpoint files and their schedule |
//! | `maintenance` | Compaction, scrubbing, repair, disk space, unloading |
//! | `job` | Disk jobs and their executor |
//! | `recovery` | Log scan, replay, salvage |
//! | `check` | Offline verification |
//! | `store` | [`Store`], which composes the rest |

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod cache;
mod check;
mod checkpoint;
pub mod codec;
mod compat;
mod index;
mod io;
mod job;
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
pub use check::{CheckError, Checked, CheckedSegment, Finding, Holds, check, repair};
pub use checkpoint::{BlockPlace, StoreImage, StoreManifest};
pub use compat::*;
pub use index::expiry::{Expiry, has_expired};
pub use index::watches::Late;
pub use io::disk::{Call, Disk, DiskError, Mode, Reason};
pub use job::{DiskDone, DiskJob, execute, read_at_once};
pub use log::corrupt_range::{Gap, Reached, SegmentSurveyed, SurveySegment, Surveyed};
pub use log::error::{RecoveryError, Rot};
pub use log::job::{LogDone, LogWrite, OpenFiles, PrepareSegment, ReadError, ReadRecord, RecordRead, SegmentPrepared, begin_read};
pub use log::location::Location;
pub use log::moves::{Move, Moves};
pub use log::record::{Batch, Malformed, MemberNote, Record, RetryRecord};
pub use log::segment::{SegmentInfo, segment_path};
pub use log::writer::{Appended, Log, Progress, TooLarge};
pub use maintenance::compaction::{ColdSegment, Copied, CopyRecords, DropSegments, GatherRecords, Gathered, Piece};
pub use maintenance::repair::Lost;
pub use maintenance::scrub::{FileScrubbed, ScrubFile, Scrubbed};
pub use maintenance::unload::{LoadPartition, PartitionLoaded};
pub use meta::completeness::{Progress as Completeness, Standing};
pub use meta::dedup::RetryNote;
pub use meta::fences::Fence;
pub use meta::identity::{Identity, IdentityError, load_identity, store_identity};
pub use recovery::open_log::{OpenError, OpenOptions, Opened, open};
pub use recovery::rebuild::{REFUSED_FILE, replace, store_refusal};
pub use recovery::scan::Recovered;
pub use store::exchange::clock_digest;
pub use store::hints::{Debt, LostHint, OwedHint};
pub use store::jobs::{DiskEvent, Unread};
pub use store::open::{Found, StoreBounds, StoreOpenError, StoreOptions};
pub use store::read::Whereabouts;
pub use store::{Held, Listed, Store, StoreError, Taken};
#[cfg(test)]
pub(crate) use testing::memory_disk;
