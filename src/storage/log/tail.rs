//! The log tail cache: the latest batches in their on-disk form, since most reads are of recently written data.
//!
//! A write thus needs neither a copy nor a slot in the record cache; an entry gets those when it is read. Batches stay back to back
//! in the buffers they were built in, and the oldest buffers are recycled.

use super::location::Location;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;

/// The latest log batches, and buffers for the next ones.
#[derive(Debug)]
pub(super) struct TailCache {
    /// Oldest first.
    batches: VecDeque<Batch>,
    /// Memory used by `batches`.
    bytes: usize,
    bytes_max: usize,
    /// The unused remainder of the last batch's buffer.
    rest: BytesMut,
    /// A buffer reclaimed from evicted batches. Obtaining fresh memory costs more than filling it.
    spare: BytesMut,
}

#[derive(Debug)]
struct Batch {
    segment: u32,
    /// Byte offset in the segment.
    offset: u64,
    bytes: Bytes,
}

/// Default buffer size, enough for several batches under load. A larger batch grows its buffer.
const BUFFER_BYTES: usize = 1 << 20;
/// Buffers are sized so that at least this many fit in the cache.
const BUFFERS_MIN: usize = 8;
/// A batch starts in a buffer's remainder only if more than 1/n of it is left, since outgrowing it costs a copy.
const REST_SHARE: usize = 8;
/// Larger buffers are not recycled, so that one huge batch cannot pin its memory forever.
const SPARE_BYTES_MAX: usize = 4 << 20;

impl TailCache {
    pub fn new() -> TailCache {
        TailCache { batches: VecDeque::new(), bytes: 0, bytes_max: 0, rest: BytesMut::new(), spare: BytesMut::new() }
    }

    /// Memory used by cached batches.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Buffer capacity held for future batches.
    pub fn free_bytes(&self) -> usize {
        self.rest.capacity() + self.spare.capacity()
    }

    /// Sets the size limit and evicts any excess.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict();
    }

    /// Evicts the oldest batches until the cache is within its limit.
    fn evict(&mut self) {
        while self.bytes > self.bytes_max
            && let Some(batch) = self.batches.pop_front()
        {
            self.bytes -= batch.bytes.len() + size_of::<Batch>();

            // Evicting the last batch in a buffer reclaims the whole buffer.
            if let Ok(mut buffer) = batch.bytes.try_into_mut() {
                buffer.clear();
                let is_reclaimed = buffer.try_reclaim(self.buffer_bytes());
                if is_reclaimed && (self.spare.capacity() + 1..=SPARE_BYTES_MAX).contains(&buffer.capacity()) {
                    self.spare = buffer;
                }
            }
        }
    }

    fn buffer_bytes(&self) -> usize {
        BUFFER_BYTES.min(self.bytes_max / BUFFERS_MIN)
    }

    /// A buffer for the next batch.
    pub fn buffer(&mut self) -> BytesMut {
        let rest = std::mem::take(&mut self.rest);
        if rest.capacity() > self.buffer_bytes() / REST_SHARE {
            return rest;
        }

        let spare = std::mem::take(&mut self.spare);
        if spare.capacity() == 0 { BytesMut::with_capacity(self.buffer_bytes()) } else { spare }
    }

    /// Freezes a finished batch and keeps the rest of its buffer for the next one.
    pub fn complete(&mut self, mut buffer: BytesMut) -> Bytes {
        let is_oversized = buffer.capacity() > SPARE_BYTES_MAX;
        let batch = buffer.split().freeze();
        if !is_oversized && buffer.capacity() > self.rest.capacity() {
            self.rest = buffer;
        }
        batch
    }

    /// Caches a batch that has been written at this segment and offset.
    pub fn push(&mut self, segment: u32, offset: u64, bytes: Bytes) {
        self.bytes += bytes.len() + size_of::<Batch>();
        self.batches.push_back(Batch { segment, offset, bytes });
        self.evict();
    }

    /// The cached bytes from `location` to the end of its batch.
    pub fn at(&self, location: Location) -> Option<&[u8]> {
        let target = (location.segment, location.byte());
        let after = self.batches.partition_point(|batch| (batch.segment, batch.offset) <= target);
        let batch = self.batches.get(after.checked_sub(1)?).filter(|batch| batch.segment == location.segment)?;
        batch.bytes.get(usize::try_from(location.byte() - batch.offset).ok()?..).filter(|rest| !rest.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(segment: u32, byte: u32) -> Location {
        Location { segment, offset: byte / 8, class: 0 }
    }

    /// Builds a batch the way the log does.
    fn batch(tail: &mut TailCache, bytes: &[u8]) -> Bytes {
        let mut buffer = tail.buffer();
        buffer.extend_from_slice(bytes);
        tail.complete(buffer)
    }

    #[test]
    fn batches_are_found_by_location_and_evicted_oldest_first() {
        let mut tail = TailCache::new();
        let none = batch(&mut tail, &[1; 80]);
        tail.push(1, 64, none);
        assert_eq!(tail.at(at(1, 64)), None, "the initial limit is 0");
        let bytes_max = 800 << 10;
        tail.set_bytes_max(bytes_max);
        let written: Vec<(u32, u64, Vec<u8>)> =
            (0..64u64).map(|n| (1 + (n / 40) as u32, 64 + n % 40 * 32_768, vec![n as u8; 32_768])).collect();
        for (number, (segment, offset, bytes)) in written.iter().enumerate() {
            let next = batch(&mut tail, bytes);
            tail.push(*segment, *offset, next);
            assert!(tail.bytes() <= bytes_max && tail.free_bytes() <= bytes_max);
            let mut is_kept = false;
            for (segment, offset, bytes) in &written[..=number] {
                let found = tail.at(at(*segment, *offset as u32 + 8));
                assert!(found.is_some() || !is_kept, "eviction is oldest first");
                is_kept = found.is_some();
                assert!(found.is_none_or(|found| found == &bytes[8..]));
            }
            assert!(is_kept);
        }
        assert_eq!(tail.at(at(2, 40 * 32_768)), None, "nothing has been written there");
        assert_eq!(tail.at(at(3, 64)), None);
        let large = batch(&mut tail, &vec![9; 2 * bytes_max]);
        tail.push(3, 64, large);
        assert_eq!((tail.at(at(3, 64)), tail.bytes()), (None, 0), "the batch exceeds the limit");
    }

    #[test]
    fn an_oversized_buffer_is_not_retained() {
        let mut tail = TailCache::new();
        tail.set_bytes_max(64 << 20);
        let mut buffer = tail.buffer();
        (0..5).for_each(|_| buffer.extend_from_slice(&vec![1; 1 << 20]));
        assert!(buffer.capacity() > buffer.len(), "the buffer has spare capacity");
        let oversized = tail.complete(buffer);
        assert_eq!((oversized.len(), tail.free_bytes()), (5 << 20, 0));
    }

    #[test]
    fn buffers_are_recycled() {
        let mut tail = TailCache::new();
        tail.set_bytes_max(64 << 10);
        let mut addresses = std::collections::BTreeSet::new();
        for number in 0..1_000u64 {
            let next = batch(&mut tail, &[number as u8; 1_000]);
            addresses.insert(next.as_ptr() as usize);
            tail.push(1, 64 + number * 1_000, next);
        }
        assert!(addresses.len() < 200, "{} addresses for 1,000 batches, of which 62 are cached", addresses.len());
    }
}
