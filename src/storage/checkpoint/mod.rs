//! Checkpoints, which bound WAL replay at startup.
//!
//! A checkpoint consists of one file (an "image") per *part*, and a *manifest* that lists them. Each partition is a part, and so
//! are the store-wide tables: membership, registers, fences and the dedup table. [`schedule::parts_of`] maps records to parts; a
//! record can modify more than one.
//!
//! * A file is an atomic snapshot of its part's in-memory state at some LSN. It *reflects* that LSN and all later ones before the
//!   next record that modifies the part.
//! * The manifest lists a file only once the file and its directory entry are synced and the WAL is durable up to the reflected
//!   LSN. The manifest is replaced by rename, and obsolete files are removed after the rename is durable.
//! * Startup loads the manifest and its files, then replays the WAL from the segment with the first record missing from any file.
//!   Each record is applied only to the parts that lack it.
//! * The manifest also proves durability: a WAL that ends before a reflected LSN is corrupt, not torn.
//! * Dirty parts are written one at a time, round-robin, as the WAL grows. A round spans `limits::CHECKPOINT_LOG_RATIO` times
//!   the checkpoint's size in WAL bytes, less if that would be too many records to replay, and at least
//!   `limits::CHECKPOINT_BYTES_MIN`. Startup therefore reads at most the checkpoint plus two rounds of WAL.
//!
//! # Corruption
//!
//! A corrupt file is logged, moved to `quarantine/` and rewritten.
//!
//! * The manifest and the store-wide tables (except the dedup table) are stored twice, so both survive a single corruption.
//! * If a partition's file is corrupt, the whole WAL is replayed. If the start of the WAL has been reclaimed, the partition is
//!   rebuilt from the records after its checkpoint and completed from the other owners
//!   ([`partial`](crate::storage::recovery::partial)).
//! * The whole WAL is also replayed if it is unreadable after the checkpoint: the range may have been repaired, and only a full
//!   replay can prove that it is safe to skip.
//!
//! # Contract with compaction
//!
//! The durable manifest's minimum reflected LSN ([`Manifest::min_reflected`]) never decreases, so a segment below
//! it can be dropped once the index no longer references it. A checkpoint file may still point into that segment; replay then
//! replaces the stale location. A repair record is useless without a full replay, so no WAL segment is dropped until the checkpoint
//! has passed every such record.

mod dedup;
pub(super) mod file;
pub(super) mod global;
mod job;
pub(super) mod manifest;
mod partition;
pub(super) mod reader;
pub(super) mod schedule;
#[cfg(test)]
mod tests;

pub use file::BlockCursor;
pub(super) use file::{BadFile, read_blocks};
pub use job::{StoreCheckpointFile, StoreManifest};
pub(super) use job::{store_checkpoint_file, store_manifest};
pub(super) use manifest::{Manifest, ManifestEntry};
pub(super) use partition::PartitionDecoder;
pub(super) use reader::verify_files;
#[cfg(test)]
pub(super) use {
    dedup::DedupLog,
    file::{FileKind, HEADER_BYTES, Header},
    global::{GlobalEncoder, GlobalState},
    manifest::{Part, checkpoint_path},
    partition::PartitionEncoder,
};

/// The directory of the checkpoint files and the manifest.
pub(super) const CHECKPOINT_DIR: &str = "checkpoint";
/// The two copies of the manifest.
pub(super) const MANIFEST_PATHS: [&str; 2] = ["checkpoint/MANIFEST.0", "checkpoint/MANIFEST.1"];
