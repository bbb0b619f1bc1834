//! The outer layer of a backup. Each block's checksum is seeded with the previous one, so a block that is missing, repeated, moved
//! or from another backup is detected. An empty block marks the end.

use super::ReadError;
use std::io::{self, Read, Write};
use twox_hash::XxHash3_64;

/// The first format, which has only the plain values of database 0.
pub const FORMAT: u32 = 1;
/// The first format with serial databases.
pub(crate) const FORMAT_SERIAL: u32 = 4;
/// The first format with function libraries.
pub(crate) const FORMAT_LIBRARIES: u32 = 5;
/// The first format with a record for the S3 bucket of its prefix.
pub(crate) const FORMAT_BUCKET: u32 = 6;
/// The format that this release writes. Its keys may name their whole values, and its bucket record may be empty.
pub(crate) const FORMAT_CURRENT: u32 = 7;
/// The most that a block may hold, before compression.
pub const BLOCK_BYTES: usize = 1 << 20;

/// Exceeds the worst case of compression.
const COMPRESSED_BYTES_MAX: usize = 2 * BLOCK_BYTES;
/// The fastest regular level, so that one core keeps up with the cluster.
const ZSTD_LEVEL: i32 = 1;
const HEADER_BYTES: usize = 16;

/// The start of a file's header, and the newest of its formats.
#[derive(Clone, Copy)]
pub(super) struct FileKind {
    magic: [u8; 8],
    format: u32,
}

impl FileKind {
    pub const BACKUP: FileKind = FileKind { magic: *b"HENGEBAK", format: FORMAT_CURRENT };
    pub const LOG: FileKind = FileKind { magic: *b"HENGELOG", format: 1 };
}

/// The end of a block, from which a file can be continued.
#[derive(Clone, Copy)]
pub(crate) struct BlockEnd {
    pub offset: u64,
    pub checksum: u64,
}

/// Compresses and frames a stream of records.
pub struct BlockWriter<W> {
    output: W,
    compressor: zstd::bulk::Compressor<'static>,
    checksum: u64,
    written: u64,
}

impl<W: Write> BlockWriter<W> {
    /// Writes the file header.
    ///
    /// # Errors
    /// Here and below, those of the output.
    pub fn new(output: W) -> io::Result<BlockWriter<W>> {
        BlockWriter::with_format(output, FORMAT)
    }

    pub(crate) fn with_format(output: W, format: u32) -> io::Result<BlockWriter<W>> {
        BlockWriter::of_kind(output, FileKind { format, ..FileKind::BACKUP })
    }

    pub(super) fn of_kind(mut output: W, kind: FileKind) -> io::Result<BlockWriter<W>> {
        output.write_all(&header(kind.magic, kind.format))?;
        BlockWriter::after(output, BlockEnd { offset: HEADER_BYTES as u64, checksum: 0 })
    }

    /// Continues a file, whose output is at the end of a block.
    pub(crate) fn after(output: W, end: BlockEnd) -> io::Result<BlockWriter<W>> {
        Ok(BlockWriter {
            output,
            compressor: zstd::bulk::Compressor::new(ZSTD_LEVEL)?,
            checksum: end.checksum,
            written: end.offset,
        })
    }

    /// Writes bytes of the stream, as one or more blocks.
    pub fn write(&mut self, records: &[u8]) -> io::Result<()> {
        for block in records.chunks(BLOCK_BYTES) {
            let compressed = self.compressor.compress(block)?;
            self.write_block(&compressed)?;
        }
        Ok(())
    }

    /// Marks the backup as finished. Returns the output and the number of bytes written to it.
    pub fn finish(mut self) -> io::Result<(W, u64)> {
        self.write_end()?;
        Ok((self.output, self.written))
    }

    pub(crate) fn write_end(&mut self) -> io::Result<()> {
        self.write_block(&[])
    }

    /// The end of the last block.
    pub(crate) fn end(&self) -> BlockEnd {
        BlockEnd { offset: self.written, checksum: self.checksum }
    }

    fn write_block(&mut self, compressed: &[u8]) -> io::Result<()> {
        self.checksum = XxHash3_64::oneshot_with_seed(self.checksum, compressed);
        self.written += (HEADER_BYTES + compressed.len()) as u64;
        self.output.write_all(&header(self.checksum.to_le_bytes(), compressed.len() as u32))?;
        self.output.write_all(compressed)
    }
}

/// Checks that a backup is finished and has all its checksums right. This is much faster than reading its records.
///
/// # Errors
/// If it is not.
pub fn check_blocks(input: impl Read) -> Result<(), ReadError> {
    let mut blocks = BlockReader::open(input, FileKind::BACKUP)?;
    while blocks.next_compressed()? {}
    Ok(())
}

/// Returns only blocks whose checksums are right.
pub(super) struct BlockReader<R> {
    input: R,
    /// The bytes last read.
    buffer: Vec<u8>,
    checksum: u64,
    block_offset: u64,
    offset: u64,
    pub format: u32,
}

impl<R: Read> BlockReader<R> {
    pub fn open(input: R, kind: FileKind) -> Result<BlockReader<R>, ReadError> {
        let mut blocks = BlockReader { input, buffer: Vec::new(), checksum: 0, block_offset: 0, offset: 0, format: 0 };
        match blocks.read_header() {
            Err(ReadError::Io(error)) => Err(error.into()),
            _ if blocks.buffer.iter().zip(kind.magic).any(|(byte, expected)| *byte != expected) => Err(ReadError::NotABackup),
            Ok((_, format)) if (FORMAT..=kind.format).contains(&format) => Ok(BlockReader { format, ..blocks }),
            Ok((_, format)) => Err(ReadError::Newer(format, kind.format)),
            Err(error) => Err(error),
        }
    }

    /// See `Reader::fork`.
    pub fn fork<S>(&self, open_at: impl FnOnce(u64) -> S) -> BlockReader<S> {
        let BlockReader { checksum, block_offset, offset, format, .. } = *self;
        BlockReader { input: open_at(offset), buffer: Vec::new(), checksum, block_offset, offset, format }
    }

    /// The contents of the next block, or `None` at the end.
    pub fn next(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        let block = self.next_compressed()?.then(|| zstd::bulk::decompress(&self.buffer, BLOCK_BYTES)).transpose();
        block.map_err(|error| self.damaged(format!("it cannot be decompressed ({error})")))
    }

    /// The end of the current block.
    pub fn end(&self) -> BlockEnd {
        BlockEnd { offset: self.offset, checksum: self.checksum }
    }

    /// An error in the current block.
    pub fn damaged(&self, reason: impl Into<String>) -> ReadError {
        ReadError::Damaged { offset: self.block_offset, reason: reason.into() }
    }

    /// Reads a block into the buffer. Returns false at the end.
    fn next_compressed(&mut self) -> Result<bool, ReadError> {
        self.block_offset = self.offset;
        let (checksum, length) = self.read_header()?;
        if length as usize > COMPRESSED_BYTES_MAX {
            return Err(self.damaged(format!("its length of {length} bytes is over the limit")));
        }
        self.read_exactly(length as usize)?;
        self.checksum = XxHash3_64::oneshot_with_seed(self.checksum, &self.buffer);
        if self.checksum != u64::from_le_bytes(checksum) {
            return Err(self.damaged("its checksum does not match"));
        }
        if length == 0 && self.input.by_ref().take(1).read_to_end(&mut self.buffer)? > 0 {
            return Err(self.damaged("other data follows the end of the backup"));
        }
        Ok(length > 0)
    }

    /// A header has its own checksum, or a damaged length would look like a cut.
    fn read_header(&mut self) -> Result<([u8; 8], u32), ReadError> {
        self.read_exactly(HEADER_BYTES)?;
        let fields =
            self.buffer.split_first_chunk().and_then(|(first, rest)| Some((*first, u32::from_le_bytes(*rest.first_chunk()?))));
        fields.filter(|(first, second)| self.buffer == header(*first, *second)).ok_or_else(|| self.damaged("its header is corrupt"))
    }

    fn read_exactly(&mut self, length: usize) -> Result<(), ReadError> {
        self.buffer.clear();
        self.offset += self.input.by_ref().take(length as u64).read_to_end(&mut self.buffer)? as u64;
        if self.buffer.len() == length { Ok(()) } else { Err(ReadError::Unfinished(self.offset)) }
    }
}

/// The header of the file (magic, format) or of a block (checksum, length).
fn header(first: [u8; 8], second: u32) -> Vec<u8> {
    let fields = [&first[..], &second.to_le_bytes()].concat();
    [&fields[..], &crc32c::crc32c(&fields).to_le_bytes()].concat()
}
