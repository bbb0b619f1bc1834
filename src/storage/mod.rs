//! The storage engine: the write-ahead log, its segments and records, recovery, and the disk interface.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod cache;
mod check;
mod checkpoint;
pub mod coded;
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
pub mod trie;

pub use cache::budget::Memory;
pub use check::{CheckError, Checked, CheckedSegment, Finding, Holds, check, repair};
pub use checkpoint::{BlockPlace, StoreImage, StoreManifest};
pub use index::expiry::{Expiry, has_expired};
pub use io::disk::{Call, Disk, DiskError, Mode, Reason};
pub use job::{
    DiskDone, DiskJob, LogDone, LogWrite, OpenFiles, PrepareSegment, ReadError, ReadRecord, RecordRead, SegmentPrepared,
    begin_read, execute, read_at_once,
};
pub use log::corrupt_range::{Gap, Reached, SegmentSurveyed, SurveySegment, Surveyed};
pub use log::location::Location;
pub use log::moves::{Move, Moves};
pub use log::record::{Batch, Malformed, MemberNote, Record, RetryRecord};
pub use log::segment::{SegmentInfo, segment_path};
pub use log::writer::{Appended, Log, Progress, TooLarge};
pub use maintenance::compaction::{ColdSegment, Copied, CopyRecords, DropSegments, GatherRecords, Gathered, Piece};
pub use maintenance::repair::Lost;
pub use maintenance::scrub::{FileScrubbed, ScrubFile, Scrubbed};
pub use maintenance::unload::{LoadPartition, PartitionLoaded};
pub use meta::completeness::{Fence, Progress as Completeness, Standing};
pub use meta::identity::{Identity, IdentityError, load_identity, store_identity};
pub use recovery::open_log::{OpenError, OpenOptions, Opened, open};
pub use recovery::rebuild::{REFUSED_FILE, replace, store_refusal};
pub use recovery::scan::{Recovered, RecoveryError, Rot};
pub use store::exchange::{Late, clock_digest};
pub use store::hints::{Debt, LostHint, OwedHint};
pub use store::jobs::{DiskEvent, Unread};
pub use store::open::{Found, StoreBounds, StoreOpenError, StoreOptions};
pub use store::read::Whereabouts;
pub use store::{Held, Listed, RetryNote, Store, StoreError, Taken};
#[cfg(test)]
pub(crate) use testing::memory_disk;
