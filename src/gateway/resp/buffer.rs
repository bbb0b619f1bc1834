//! A byte queue in chunks. Unlike one growing buffer, it copies at most one chunk as it grows, and frees memory as it drains.

use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;

/// A chunk of this size takes no more appends (bytes).
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// [`ChunkedBuffer::shrink`] keeps less memory than this (bytes).
const RETAINED_BYTES: usize = 4 << 10;
/// The capacity with which a chunk starts (bytes).
const INITIAL_BYTES: usize = 256;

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

    /// Appends a copy. All long contents get chunks of one size, so that the allocator can reuse the memory of any reply for the
    /// next. Freed memory of other sizes would stay resident beside it.
    #[inline]
    pub(super) fn put_slice(&mut self, bytes: &[u8]) {
        self.len += bytes.len();
        if bytes.len() <= self.tail.capacity() - self.tail.len() {
            self.tail.extend_from_slice(bytes);
        } else {
            self.put_growing(bytes);
        }
    }

    #[cold]
    fn put_growing(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.tail.len() >= CHUNK_BYTES {
                self.end_chunk();
            }

            let (piece, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - self.tail.len()));
            if !self.tail.try_reclaim(piece.len()) {
                let capacity = (self.tail.len() + piece.len()).next_power_of_two().max(INITIAL_BYTES);
                let start = std::mem::replace(&mut self.tail, BytesMut::with_capacity(capacity));
                self.tail.extend_from_slice(&start);
            }
            self.tail.extend_from_slice(piece);
            bytes = rest;
        }
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut contents = Vec::with_capacity(self.len);
        for chunk in &self.full {
            contents.extend_from_slice(&chunk.bytes);
        }
        contents.extend_from_slice(&self.tail);
        contents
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
    fn copies_of_any_length_fill_chunks_of_one_size() {
        let input: Vec<u8> = (0..3 * CHUNK_BYTES + 3).map(|index| (index % 251) as u8).collect();
        for length in [7, 1_000, CHUNK_BYTES, input.len()] {
            let mut buffer = ChunkedBuffer::default();
            for piece in input.chunks(length) {
                buffer.put_slice(piece);
                assert!(buffer.tail.capacity() <= CHUNK_BYTES);
            }
            assert!(buffer.len() == input.len() && buffer.to_vec() == input);
            assert_eq!(Vec::from_iter(buffer.full.iter().map(|chunk| chunk.bytes.len())), [CHUNK_BYTES; 3]);
        }
    }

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
