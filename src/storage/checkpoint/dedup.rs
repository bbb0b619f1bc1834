//! The store's copy of the dedup table, kept for checkpoints. The coordinator has its own representation.

use crate::limits::{DEDUP_ENTRIES_MAX, DEDUP_TTL_MS};
use crate::ring::PartitionId;
use crate::storage::log::record::{DedupRecord, Record};
use bytes::{Buf, BufMut, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::ops::Range;

/// Recent dedup entries, oldest first: as many as the coordinator keeps, plus up to one page (`Page`). Every write adds an entry,
/// so pages are used to avoid per-entry allocation and to evict entries without visiting them.
#[derive(Debug, Default)]
pub(in crate::storage) struct DedupLog {
    pages: VecDeque<Page>,
    count: usize,
    /// The number of entries ever appended.
    appended: u64,
    /// For each removed partition, the value of `appended` at its removal.
    removed_at: BTreeMap<PartitionId, u64>,
}

#[derive(Debug)]
struct Page {
    count: usize,
    /// Time of the newest entry (Unix milliseconds).
    wall_ms: u64,
    /// Rows of partition, length, record kind and record body.
    buffer: BytesMut,
}

/// Initial capacity of a page.
const PAGE_BYTES: usize = 32 << 10;
/// A page with less free space than this is full. Most rows are far smaller; a larger one grows its page.
const ROW_BYTES: usize = 256;
/// Partition and length.
const HEAD_BYTES: usize = size_of::<u16>() + size_of::<u32>();

impl Page {
    fn new(wall_ms: u64) -> Page {
        Page { count: 0, wall_ms, buffer: BytesMut::with_capacity(PAGE_BYTES) }
    }

    fn is_full(&self) -> bool {
        self.buffer.capacity() - self.buffer.len() < ROW_BYTES
    }

    fn rows(&self) -> impl Iterator<Item = (PartitionId, &[u8])> {
        let mut rest = &self.buffer[..];
        iter::from_fn(move || {
            let partition = PartitionId(rest.try_get_u16_le().ok()?);
            let (row, more) = rest[size_of::<u32>()..].split_at((&rest[..]).get_u32_le() as usize);
            rest = more;
            Some((partition, row))
        })
    }

    fn push(&mut self, partition: PartitionId, put: impl FnOnce(&mut BytesMut)) {
        let at = self.buffer.len();
        self.buffer.put_u16_le(partition.0);
        self.buffer.put_u32_le(0);
        put(&mut self.buffer);

        let length = (self.buffer.len() - at - HEAD_BYTES) as u32;
        self.buffer[at + size_of::<u16>()..at + HEAD_BYTES].copy_from_slice(&length.to_le_bytes());
        self.count += 1;
    }
}

impl DedupLog {
    /// Appends an entry and evicts the pages that recovery would ignore.
    pub(in crate::storage) fn push(&mut self, partition: PartitionId, dedup_entry: &DedupRecord<'_>) {
        if self.pages.back().is_none_or(Page::is_full) {
            self.pages.push_back(Page::new(dedup_entry.wall_ms));
        }

        let record = Record::Entry { partition: partition.0, epoch: 0, key: &[], entry: &[], gone: &[], retry: Some(*dedup_entry) };
        if let Some(page) = self.pages.back_mut() {
            page.push(partition, |out| record.put(out, 0));
            page.wall_ms = dedup_entry.wall_ms;
        }
        self.count += 1;
        self.appended += 1;

        let is_evictable = |page: &Page, count: usize| {
            count - page.count >= DEDUP_ENTRIES_MAX || page.wall_ms.saturating_add(DEDUP_TTL_MS) < dedup_entry.wall_ms
        };
        while let Some(oldest) = self.pages.pop_front_if(|page| is_evictable(page, self.count)) {
            self.count -= oldest.count;
        }
    }

    /// Hides a partition's entries until they are evicted. A ring change removes hundreds of partitions, so this must not scan.
    pub(in crate::storage) fn remove_partition(&mut self, partition: PartitionId) {
        self.removed_at.insert(partition, self.appended);
    }

    /// Approximate memory use in bytes.
    pub(in crate::storage) fn bytes(&self) -> usize {
        self.pages.len() * PAGE_BYTES
    }

    /// The sequence numbers of the entries.
    pub(in crate::storage) fn numbers(&self) -> Range<u64> {
        self.appended - self.count as u64..self.appended
    }

    /// The remaining entries with these numbers, each encoded as a record kind and body.
    pub(in crate::storage) fn encoded(&self, numbers: Range<u64>) -> impl Iterator<Item = &[u8]> {
        let mut first = self.numbers().start;
        let mut pages = self.pages.iter().peekable();
        while let Some(page) = pages.next_if(|page| first + page.count as u64 <= numbers.start) {
            first += page.count as u64;
        }

        let rows = (first..numbers.end).zip(pages.flat_map(Page::rows)).skip_while(move |(number, _)| *number < numbers.start);
        rows.filter(|(number, (partition, _))| self.removed_at.get(partition).is_none_or(|at| number >= at))
            .map(|(_, (_, row))| row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(log: &mut DedupLog, number: u64, wall_ms: u64) {
        let partition = PartitionId((number % 3) as u16);
        let dedup_entry = DedupRecord { session: 7, number, digest: 8, wall_ms, first_counter: 9, count: 1, covered: b"covered" };
        log.push(partition, &dedup_entry);
    }

    /// The request numbers of the retained entries.
    fn numbers(log: &DedupLog) -> Vec<u64> {
        let number = |encoded: &[u8]| match Record::decode(encoded[0], &encoded[1..]) {
            Ok(Record::Entry { retry: Some(dedup_entry), .. }) => dedup_entry.number,
            other => panic!("{other:?}"),
        };
        log.encoded(log.numbers()).map(number).collect()
    }

    #[test]
    fn retains_at_most_one_page_beyond_the_dedup_limit() {
        let mut log = DedupLog::default();
        let all = 2 * DEDUP_ENTRIES_MAX as u64;
        (0..all).for_each(|number| push(&mut log, number, 1));
        let kept = numbers(&log);
        assert!(kept.len() >= DEDUP_ENTRIES_MAX && kept.len() < DEDUP_ENTRIES_MAX + PAGE_BYTES, "{}", kept.len());
        assert_eq!(kept, (all - kept.len() as u64..all).collect::<Vec<_>>());
    }

    #[test]
    fn evicts_expired_entries_and_dropped_partitions() {
        let mut log = DedupLog::default();
        (0..3_000).for_each(|number| push(&mut log, number, 1));
        log.remove_partition(PartitionId(1));
        assert_eq!(numbers(&log), (0..3_000).filter(|number| number % 3 != 1).collect::<Vec<_>>());
        let late = DEDUP_TTL_MS + 2;
        (3_000..6_000).for_each(|number| push(&mut log, number, late));
        let kept = numbers(&log);
        assert!(kept.len() < 5_000 && kept.ends_with(&(3_000..6_000).collect::<Vec<_>>()));
        assert!(log.count >= kept.len());
    }
}
