//! A byte queue in chunks. Unlike one growing buffer, it never copies its contents and frees memory as it drains.

use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;

/// A chunk of this size takes no more appends (bytes).
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// [`ChunkedBuffer::shrink`] keeps less memory than this (bytes).
const RETAINED_BYTES: usize = 4 << 10;

/// A first-in, first-out queue of bytes.
#[derive(Default)]
pub(super) struct ChunkedBuffer {
    full: VecDeque<Chunk>,
    tail: BytesMut,
    len: usize,
    /// The part of `len` that is in shared chunks.
    shared_len: usize,
}

struct Chunk {
    bytes: Bytes,
    is_shared: bool,
}

impl ChunkedBuffer {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The bytes that are not [shared](Self::append_shared).
    pub(super) fn owned_len(&self) -> usize {
        self.len - self.shared_len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Lets `fill` append to the last chunk, which is shorter than [`CHUNK_BYTES`].
    pub(super) fn append<T>(&mut self, fill: impl FnOnce(&mut BytesMut) -> T) -> T {
        let before = self.tail.len();
        let result = fill(&mut self.tail);
        self.len += self.tail.len() - before;
        if self.tail.len() >= CHUNK_BYTES {
            self.end_chunk();
        }
        result
    }

    /// Appends bytes without copying them. Their owner accounts for their memory.
    pub(super) fn append_shared(&mut self, bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }

        self.end_chunk();
        self.len += bytes.len();
        self.shared_len += bytes.len();
        self.full.push_back(Chunk { bytes, is_shared: true });
    }

    fn end_chunk(&mut self) {
        if !self.tail.is_empty() {
            self.full.push_back(Chunk { bytes: std::mem::take(&mut self.tail).freeze(), is_shared: false });
        }
    }

    /// Frees the memory that an empty queue keeps for its next bytes, unless that is little.
    pub(super) fn shrink(&mut self) {
        if self.is_empty() && self.tail.try_reclaim(RETAINED_BYTES) {
            self.tail = BytesMut::new();
        }
    }

    /// The oldest bytes. Empty only if the queue is.
    pub(super) fn front(&self) -> &[u8] {
        self.full.front().map_or(&self.tail[..], |chunk| &chunk.bytes[..])
    }

    /// Removes the first `count` bytes of [`Self::front`].
    pub(super) fn consume(&mut self, count: usize) {
        self.len -= count;
        let Some(chunk) = self.full.front_mut() else { return self.tail.advance(count) };

        chunk.bytes.advance(count);
        if chunk.is_shared {
            self.shared_len -= count;
        }
        self.full.pop_front_if(|chunk| chunk.bytes.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_leave_in_order_and_drained_chunks_are_freed() {
        let input: Vec<u8> = (0..5 * CHUNK_BYTES + 3).map(|index| (index % 251) as u8).collect();
        for (append, consume) in [(1_000, 700), (CHUNK_BYTES, CHUNK_BYTES), (3 * CHUNK_BYTES, 9_999), (500, 501)] {
            let (mut buffer, mut output, mut pieces) = (ChunkedBuffer::default(), Vec::new(), input.chunks(append));
            while output.len() < input.len() {
                buffer.append(|chunk| chunk.extend_from_slice(pieces.next().unwrap_or_default()));
                let count = buffer.front().len().min(consume);
                assert!(count > 0);
                output.extend_from_slice(&buffer.front()[..count]);
                buffer.consume(count);
            }
            assert!(output == input && buffer.is_empty() && buffer.full.is_empty());
            assert!(!buffer.tail.try_reclaim(3 * CHUNK_BYTES));
        }
    }
}
