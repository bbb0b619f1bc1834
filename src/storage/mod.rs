//! The storage engine: the write-ahead log, its segments and records, recovery, and the disk interface.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod authors;
mod buckets;
mod budget;
mod cache;
mod check;
mod checkpoint;
pub mod coded;
mod compaction;
mod comparing;
mod disk;
mod durability;
mod evidence;
mod expiry;
#[cfg(test)]
mod formats;
mod frame;
mod gap;
mod healed;
mod hinting;
mod hints;
mod identity;
mod job;
mod location;
mod log;
#[cfg(test)]
mod machine;
mod members;
#[cfg(test)]
pub(crate) mod memory_disk;
mod mending;
mod one_piece;
mod open;
mod opening;
mod partition;
mod reading;
mod recent;
mod record;
mod recovery;
mod remains;
mod renewal;
mod replay;
mod room;
mod salvage;
mod scrub;
mod segment;
mod standing;
mod store;
mod supply;
mod tables;
pub mod trie;
mod unloading;
mod usage;
mod varint;
mod window;

pub use budget::Memory;
pub use check::{CheckError, Checked, CheckedSegment, Finding, Holds, check, repair};
pub use checkpoint::{BlockPlace, StoreImage, StoreManifest};
pub use compaction::{ColdSegment, Copied, CopyRecords, DropSegments, GatherRecords, Gathered, Move, Moves, Piece};
pub use comparing::{Late, clock_digest};
pub use disk::{Call, Disk, DiskError, Mode, Reason};
pub use durability::{DiskEvent, Unread};
pub use expiry::{Expiry, has_expired};
pub use gap::{Gap, Reached, SegmentSurveyed, SurveySegment, Surveyed};
pub use hinting::{Debt, LostHint, OwedHint};
pub use identity::{Identity, IdentityError, load_identity, store_identity};
pub use job::{
    DiskDone, DiskJob, LogDone, LogWrite, OpenFiles, PrepareSegment, ReadError, ReadRecord, RecordRead, SegmentPrepared,
    begin_read, execute, read_at_once,
};
pub use location::Location;
pub use log::{Appended, Log, Progress, TooLarge};
pub use mending::Lost;
pub use open::{OpenError, OpenOptions, Opened, open};
pub use opening::{Found, StoreBounds, StoreOpenError, StoreOptions};
pub use reading::Whereabouts;
pub use record::{Batch, Malformed, MemberNote, Record, RetryRecord};
pub use recovery::{Recovered, RecoveryError, Rot};
pub use renewal::{REFUSED_FILE, replace, store_refusal};
pub use scrub::{FileScrubbed, ScrubFile, Scrubbed};
pub use segment::{SegmentInfo, segment_path};
pub use standing::{Fence, Progress as Completeness, Standing};
pub use store::{Held, Listed, RetryNote, Store, StoreError, Taken};
pub use unloading::{LoadPartition, PartitionLoaded};
