//! Errors from reading a log at startup.

use super::record::Malformed;
use crate::message::Lsn;
use crate::ring::PlacementError;
use crate::storage::io::disk::DiskError;
use crate::vclock::PackError;

/// Why a log was not recovered. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecoveryError {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Previously durable data is corrupt.
    #[error(transparent)]
    Rot(Box<LogCorruption>),
    /// A segment's header is corrupt, which makes the whole file unreadable, or a record that later deltas change is.
    #[error("{file} is corrupt: {found}. {ADVICE}")]
    Header {
        /// The file.
        file: String,
        /// A description of the corruption.
        found: String,
    },
    /// A segment's file is missing.
    #[error("{file} is missing, but {named_by}. {ADVICE}")]
    Missing {
        /// The file.
        file: String,
        /// The evidence that the file should exist.
        named_by: String,
    },
    /// Written by a newer version of henge.
    #[error("{file} at byte {offset}: {found}; use a newer henge")]
    Newer {
        /// The file.
        file: String,
        /// The record's byte offset; 0 for the file as a whole.
        offset: u64,
        /// The unsupported version, kind or flags.
        found: String,
    },
    /// A record has a valid checksum but cannot be decoded, so it was written incorrectly.
    #[error("{file} at byte {offset}: {found}, though its checksum is valid: this is a bug in henge. {ADVICE}")]
    Malformed {
        /// The file.
        file: String,
        /// The record's byte offset.
        offset: u64,
        /// The decoding error.
        found: Malformed,
    },
}

/// Corruption of a previously durable log record.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{file} is corrupt at byte {offset}: expected record {}, found {found}; {proof}, so this is not a torn write. {ADVICE}", .position.0)]
pub struct LogCorruption {
    /// The file.
    pub file: String,
    /// The bad record's byte offset.
    pub offset: u64,
    /// The expected LSN.
    pub position: Lsn,
    /// A description of the data found instead.
    pub found: String,
    /// The evidence that the record was durable.
    pub proof: String,
}

pub(in crate::storage) const ADVICE: &str = "Nothing was changed. Check the disk; then restore the file from a backup, or run \
     `henge serve --quarantine` once, with the peer's usual flags: readable data is kept, the corrupt log is moved to quarantine/, \
     and the other owners restore the rest";

/// Why a record with a valid checksum cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub(in crate::storage) enum BadRecord {
    #[error(transparent)]
    Pack(#[from] PackError),
    #[error(transparent)]
    Change(#[from] rmp_serde::decode::Error),
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("its ring state cannot be decoded")]
    RingState,
    #[error("its register cannot be decoded")]
    Register,
    #[error("its hint cannot be decoded")]
    Hint,
    #[error("its hint targets are not sorted")]
    UnsortedTargets,
    #[error("it comes before the membership list")]
    BeforeMembership,
    #[error("there is no partition {0}")]
    NoPartition(u16),
    #[error("it contains a record of an unexpected kind")]
    UnexpectedKind,
}
