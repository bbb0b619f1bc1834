//! Cuts the contents of a file's blocks into records.

use super::ReadError;
use super::block::BlockReader;
use crate::limits::RECORD_BYTES_MAX;
use bytes::{Buf, Bytes};
use std::io::Read;

/// The contents of all blocks, joined.
pub(super) struct Stream<R> {
    pub blocks: BlockReader<R>,
    /// The unread part of the current block.
    block: Bytes,
}

impl<R: Read> Stream<R> {
    pub fn new(blocks: BlockReader<R>) -> Stream<R> {
        Stream { blocks, block: Bytes::new() }
    }

    /// See `Reader::fork`.
    pub fn fork<S>(&self, open_at: impl FnOnce(u64) -> S) -> Stream<S> {
        Stream { blocks: self.blocks.fork(open_at), block: self.block.clone() }
    }

    /// The tag and body of the next record.
    pub fn record(&mut self) -> Result<(u8, Bytes), ReadError> {
        let mut header = self.take(1 + size_of::<u32>())?;
        match (header.get_u8(), header.get_u32_le() as usize) {
            // A copy, because a small record would keep its whole block in memory.
            (tag, length @ ..=RECORD_BYTES_MAX) => Ok((tag, Bytes::copy_from_slice(&self.take(length)?))),
            (_, length) => Err(self.blocks.damaged(format!("a record of {length} bytes is over the limit"))),
        }
    }

    fn take(&mut self, length: usize) -> Result<Bytes, ReadError> {
        if length <= self.block.len() {
            return Ok(self.block.split_to(length));
        }
        // It grows with the data, so a false length allocates nothing.
        let mut joined = Vec::new();
        while joined.len() < length {
            if self.block.is_empty() {
                self.block = self.blocks.next()?.ok_or_else(|| self.blocks.damaged("its last record is missing"))?.into();
            }
            joined.extend_from_slice(&self.block.split_to(self.block.len().min(length - joined.len())));
        }
        Ok(joined.into())
    }

    /// True after the last record of a finished file.
    pub fn is_at_end(&mut self) -> Result<bool, ReadError> {
        if self.block.is_empty() {
            let Some(block) = self.blocks.next()? else { return Ok(true) };
            self.block = block.into();
        }
        Ok(false)
    }

    pub fn is_at_end_of_block(&self) -> bool {
        self.block.is_empty()
    }
}
