//! The container format of checkpoint files and the manifest: a header followed by blocks.
//!
//! ```text
//!  0  u64  magic "HENGECHK"             32  u64  actor under which the store wrote
//!  8  u32  format version               40  u32  generation that wrote the file
//! 12  u32  kind: 1 snapshot of a        44  u32  partition; 0 in other kinds
//!          partition, 2 of the tables,  48  u64  LSN of the snapshot
//!          3 manifest                   56  u32  zero
//! 16  u64  file number, never reused    60  u32  CRC32C of the 60 bytes before
//! 24  u64  salt, random for each file   64  ...  blocks
//! ```
//!
//! Blocks use the WAL's record framing. The CRC is seeded with the file's salt and the block's offset, and the LSN field holds the
//! block number, starting at 1. The file ends immediately after an `END` block.

use crate::membership::RingState;
use crate::message::Lsn;
use crate::storage::io::disk::{Disk, DiskError};
use crate::storage::io::fields::Reader;
use crate::storage::io::window::Window;
use crate::storage::legacy;
use crate::storage::log::frame::{self, FRAME_BYTES};
use crate::storage::log::record::needs_format_9;
use crate::vclock::{Actor, Generation};
use bytes::{BufMut, Bytes, BytesMut};

/// Offset of the first block.
pub(in crate::storage) const HEADER_BYTES: usize = 64;
const MAGIC: [u8; 8] = *b"HENGECHK";
/// The newest storage format. A release that would misread a file refuses its version, instead of discarding the file as corrupt.
const VERSION: u32 = 9;
/// Format 9 has not changed the manifest.
pub(super) const MANIFEST_VERSION: u32 = 8;

/// The version of the other files of a directory with this ring state.
pub(super) fn version_for(ring_state: Option<&RingState>) -> u32 {
    if needs_format_9(ring_state) { VERSION } else { 8 }
}

/// The type of a checkpoint file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::storage) enum FileKind {
    /// A snapshot of one partition.
    Partition(u16),
    /// A snapshot of the store-wide tables.
    Global,
    /// The list of current checkpoint files.
    Manifest,
}

/// A decoded file header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::storage) struct Header {
    /// The format of the directory.
    pub version: u32,
    /// The file type.
    pub kind: FileKind,
    /// The file number; never reused.
    pub number: u64,
    /// The salt of its blocks.
    pub salt: u64,
    /// The store's actor. A rebuilt WAL has a new actor and restarts LSNs at 1.
    pub actor: Actor,
    /// The generation that wrote the file.
    pub generation: Generation,
    /// The LSN at which the snapshot was taken.
    pub position: Lsn,
}

/// Block types. Numbers are never reused.
pub(in crate::storage) mod block {
    /// End-of-file marker.
    pub const END: u8 = 0;
    /// Partition metadata: trie root, completeness, clock and authors.
    pub const METADATA: u8 = 1;
    /// Trie chunks.
    pub const CHUNKS: u8 = 2;
    /// Explicit contexts.
    pub const CONTEXTS: u8 = 3;
    /// Expiry times.
    pub const EXPIRIES: u8 = 4;
    /// Hints for other owners.
    pub const HINTS: u8 = 5;
    /// Store-wide records, in batch encoding.
    pub const RECORDS: u8 = 6;
    /// Corrupt WAL ranges that have been repaired.
    pub const REPAIRED_RANGES: u8 = 7;
    /// The manifest's file list.
    pub const FILES: u8 = 8;
    /// The deltas of hints.
    pub const HINT_DELTAS: u8 = 9;
}

/// Why a checkpoint file cannot be read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(in crate::storage) enum BadFile {
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Written by a newer version of henge.
    #[error("format version {0}, but this program supports only versions up to {VERSION}")]
    Version(u32),
    /// Corrupt or inconsistent contents.
    #[error("{0}")]
    Corrupt(String),
}

pub(in crate::storage) fn corrupt(message: impl Into<String>) -> BadFile {
    BadFile::Corrupt(message.into())
}

/// Builds a checkpoint file in memory.
#[derive(Debug, Default)]
pub(in crate::storage) struct Writer {
    bytes: BytesMut,
    salt: u64,
    blocks: u64,
}

/// A block is closed once it reaches this size.
pub(super) const BLOCK_BYTES: usize = 256 << 10;

impl Writer {
    pub(in crate::storage) fn new(header: &Header) -> Writer {
        Writer { bytes: BytesMut::from(&encode_header(header)[..]), salt: header.salt, blocks: 0 }
    }

    /// Allocates room for this many more bytes, so that no later step has to copy the whole file.
    pub(super) fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    /// Appends a block.
    pub(in crate::storage) fn block(&mut self, kind: u8, fill: impl FnOnce(&mut BytesMut)) {
        let begin = self.bytes.len();
        self.bytes.put_bytes(0, FRAME_BYTES - 1);
        self.bytes.put_u8(kind);
        fill(&mut self.bytes);

        let length = self.bytes.len() - begin;
        assert!(length <= crate::limits::RECORD_BYTES_MAX, "a block must stay below the record size limit");
        self.bytes.put_bytes(0, frame::padded(length) - length);
        self.bytes[begin + 4..begin + 8].copy_from_slice(&(length as u32).to_le_bytes());

        self.blocks += 1;
        frame::stamp(&mut self.bytes[begin..], self.salt, begin as u64, Lsn(self.blocks));
    }

    /// Appends rows, split into blocks as needed. Writes nothing if there are no rows.
    pub(in crate::storage) fn rows<T>(&mut self, kind: u8, rows: impl Iterator<Item = T>, mut put: impl FnMut(&mut BytesMut, T)) {
        let mut rows = rows.peekable();
        while rows.peek().is_some() {
            self.block(kind, |out| {
                let begin = out.len();
                while out.len() - begin < BLOCK_BYTES
                    && let Some(row) = rows.next()
                {
                    put(out, row);
                }
            });
        }
    }

    /// Appends the `END` block and returns the file's bytes.
    pub(in crate::storage) fn finish(mut self) -> Bytes {
        self.block(block::END, |_| {});
        self.bytes.freeze()
    }
}

fn encode_header(header: &Header) -> [u8; HEADER_BYTES] {
    let (kind, partition) = match header.kind {
        FileKind::Partition(partition) => (1u32, partition),
        FileKind::Global => (2, 0),
        FileKind::Manifest => (3, 0),
    };

    let mut out = Vec::with_capacity(HEADER_BYTES);
    out.put_slice(&MAGIC);
    out.put_u32_le(header.version);
    out.put_u32_le(kind);
    out.put_u64_le(header.number);
    out.put_u64_le(header.salt);
    out.put_u64_le(header.actor.0);
    out.put_u32_le(header.generation.0);
    out.put_u32_le(partition.into());
    out.put_u64_le(header.position.0);
    out.put_u32_le(0);
    out.put_u32_le(crc32c::crc32c(&out));
    out.try_into().expect("the fields fill the header")
}

fn decode_header(bytes: &[u8]) -> Result<Header, BadFile> {
    let no_header = || corrupt("its header is corrupt");
    let (bytes, crc) = bytes.split_at_checked(HEADER_BYTES - 4).ok_or_else(no_header)?;
    if bytes[..8] != MAGIC || *crc != crc32c::crc32c(bytes).to_le_bytes() {
        return Err(no_header());
    }

    let mut reader = Reader::new(&bytes[8..]);
    let version = reader.u32().ok_or_else(no_header)?;
    if version != VERSION && !legacy::CHECKPOINT_VERSIONS.contains(&version) {
        return Err(BadFile::Version(version));
    }

    let mut read = || {
        let kind = reader.u32()?;
        let number = reader.u64()?;
        let salt = reader.u64()?;
        let actor = Actor(reader.u64()?);
        let generation = Generation(reader.u32()?);
        let partition = reader.u32()?;
        let kind = match kind {
            1 => FileKind::Partition(u16::try_from(partition).ok()?),
            2 => FileKind::Global,
            3 => FileKind::Manifest,
            _ => return None,
        };
        Some(Header { version, kind, number, salt, actor, generation, position: Lsn(reader.u64()?) })
    };
    read().ok_or_else(|| corrupt("its header is invalid"))
}

/// Passes every block except `END` to `visit`, in order, and returns the header.
pub(in crate::storage) fn read_file<D: Disk>(
    disk: &D,
    file: &D::File,
    visit: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<Header, BadFile> {
    read_blocks(disk, file, BlockCursor::FIRST, u64::MAX, visit).map(|(header, _)| header)
}

/// A block's file offset and sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BlockCursor {
    at: u64,
    number: u64,
}

impl BlockCursor {
    pub(in crate::storage) const FIRST: BlockCursor = BlockCursor { at: HEADER_BYTES as u64, number: 1 };

    /// The block's byte offset.
    pub fn byte(&self) -> u64 {
        self.at
    }
}

/// Reads about `bytes_max` bytes of blocks starting at `cursor`. Returns the header and where to resume, or `None` at the end of
/// the file.
pub(in crate::storage) fn read_blocks<D: Disk>(
    disk: &D,
    file: &D::File,
    mut cursor: BlockCursor,
    bytes_max: u64,
    mut visit: impl FnMut(&Header, u8, &[u8]) -> Result<(), BadFile>,
) -> Result<(Header, Option<BlockCursor>), BadFile> {
    let size = disk.size(file)?;
    let mut window = Window::new(disk, file, size);
    let header = decode_header(Window::new(disk, file, size.min(HEADER_BYTES as u64)).get(0, HEADER_BYTES)?)?;

    let limit = cursor.at.saturating_add(bytes_max);
    while cursor.at < limit {
        let BlockCursor { at, number } = cursor;
        let head = window.get(at, FRAME_BYTES)?;
        if head.len() < FRAME_BYTES {
            return Err(corrupt("it is truncated"));
        }

        let bad = |bad: frame::BadFrame| corrupt(format!("{bad} at byte {at}"));
        let count = frame::size(head, size - at).map_err(bad)?;
        let bytes = window.get(at, count)?;
        if bytes.len() < count {
            return Err(corrupt("it is truncated"));
        }
        frame::verify(bytes, header.salt, at).map_err(bad)?;
        if bytes[8..16] != u64::to_le_bytes(number) {
            return Err(corrupt(format!("block {number} is out of sequence")));
        }

        let length = u32::from_le_bytes(bytes[4..8].try_into().expect("four bytes")) as usize;
        let kind = bytes[FRAME_BYTES - 1];
        let body = &bytes[FRAME_BYTES..length];
        cursor = BlockCursor { at: at + count as u64, number: number + 1 };
        if kind == block::END {
            return if cursor.at == size { Ok((header, None)) } else { Err(corrupt("it has trailing data")) };
        }
        visit(&header, kind, body)?;
    }
    Ok((header, Some(cursor)))
}
