//! The formats of a backup file and of a continuous backup, and the offline merge of data directories. See `spec/backup-format.md`.
//!
//! A backup is a stream of records (`record`), cut into compressed blocks with chained checksums (`block`). It is written and read
//! in one pass, so it can go through a pipe.

mod block;
mod copies;
pub mod log;
mod reader;
mod record;
mod serial;
mod stream;
#[cfg(test)]
mod tests;

pub use block::{BLOCK_BYTES, BlockWriter, check_blocks};
pub(crate) use block::{BlockEnd, FORMAT_CURRENT};
pub use copies::{Copies, CopiesError};
pub use reader::{Reader, Record};
pub use record::{Encoder, Losses, Origin, Totals};

/// Why a backup cannot be read. Each message continues a sentence that starts with the backup's name.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The input failed.
    #[error("cannot be read: {0}")]
    Io(#[from] std::io::Error),
    /// The file does not start like a backup.
    #[error("is not a henge backup, or its first bytes are damaged")]
    NotABackup,
    /// The file has a format that this release does not know.
    #[error("has backup format {0}, and this release reads only formats up to {1}; use a newer henge")]
    Newer(u32, u32),
    /// The file ends early, after this many bytes.
    #[error("is unfinished: it ends at byte {0}, so the backup or a copy of it was interrupted")]
    Unfinished(u64),
    /// The file's contents are wrong.
    #[error("is damaged in the block at byte {offset}: {reason}")]
    Damaged {
        /// The start of the block.
        offset: u64,
        /// A description of the corruption.
        reason: String,
    },
}
