//! Consecutive records in one buffer. A search scans the buffer, and a change builds a new one of the exact size.

use super::memory::{Size, allocation_bytes, buffer_bytes};
use super::record::{External, Packed, Reader, Records, Writer};
use bytes::Bytes;
use smallvec::SmallVec;
use std::ops::Range;

/// A heavier leaf is split. A larger limit would save little memory, and make each change copy more.
pub(super) const WEIGHT_MAX: usize = 2 << 10;
/// Bounds the scan of a leaf with short records.
const RECORDS_MAX: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Leaf {
    pub buffer: Bytes,
    pub externals: Box<[External]>,
    len: usize,
}

/// A place between two records, given by all that precedes it.
#[derive(Clone, Copy, Default)]
struct Boundary {
    bytes: usize,
    externals: usize,
    records: usize,
}

/// How much of a leaf some records fill, in bytes.
pub(super) fn weight(bytes: usize, externals: usize, records: usize) -> usize {
    (bytes + externals * size_of::<External>()).max(records * (WEIGHT_MAX / RECORDS_MAX))
}

impl Boundary {
    fn weight_since(self, start: Boundary) -> usize {
        weight(self.bytes - start.bytes, self.externals - start.externals, self.records - start.records)
    }
}

impl Leaf {
    pub fn new(buffer: Bytes, externals: Box<[External]>, len: usize) -> Leaf {
        Leaf { buffer, externals, len }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn weight(&self) -> usize {
        weight(self.buffer.len(), self.externals.len(), self.len)
    }

    /// The size of the leaf, and the earliest expiry of its records or `u64::MAX`.
    pub fn summarize(&self) -> (Size, u64) {
        let mut own = Size::overhead(buffer_bytes(self.buffer.len()) + allocation_bytes(size_of_val(&*self.externals)));
        let mut earliest_expiry_ms = u64::MAX;
        for record in self.records() {
            own.data_bytes += 1 + record.field_bytes();
            earliest_expiry_ms = earliest_expiry_ms.min(record.expiry_ms().unwrap_or(u64::MAX));
        }
        (own + self.externals.iter().map(External::size).sum(), earliest_expiry_ms)
    }

    #[inline]
    pub fn records(&self) -> Records<'_> {
        self.records_from(Boundary::default())
    }

    pub fn record(&self, index: usize) -> Reader<'_> {
        self.records().nth(index).expect("the index is within the sequence")
    }

    pub fn partition_point(&self, is_before: &dyn Fn(Reader<'_>) -> bool) -> usize {
        let mut records = SmallVec::<[Reader<'_>; RECORDS_MAX]>::new();
        records.extend(self.records());
        records.partition_point(|record| is_before(*record))
    }

    pub fn insert(&mut self, index: usize, new: &mut Writer) {
        let at = self.advance(Boundary::default(), index);
        self.replace(at..at, new);
    }

    pub fn remove(&mut self, indexes: Range<usize>) {
        let start = self.advance(Boundary::default(), indexes.start);
        self.replace(start..self.advance(start, indexes.len()), &mut Writer::default());
    }

    pub fn update<T: Packed>(&mut self, index: usize, change: impl FnOnce(&mut T)) {
        let start = self.advance(Boundary::default(), index);
        let end = self.advance(start, 1);
        let mut item: T = self.records_from(start).next().expect("the index is within the sequence").read();

        // The item must have the only references to its externals, or the change would copy them.
        self.externals[start.externals..end.externals].fill(External::Alias(Bytes::new()));
        change(&mut item);

        let mut new = Writer::new();
        new.push(&item);
        self.replace(start..end, &mut new);
    }

    pub fn append(&mut self, next: Leaf) {
        let mut new = Writer { bytes: next.buffer.into(), externals: next.externals.into(), len: next.len };
        self.insert(self.len, &mut new);
    }

    /// The number of leading records that have at most this weight together.
    pub fn count_leading(&self, weight_max: usize) -> usize {
        self.boundaries().skip(1).take_while(|end| end.weight_since(Boundary::default()) <= weight_max).count()
    }

    /// The number of trailing records that have at most this weight together.
    pub fn count_trailing(&self, weight_max: usize) -> usize {
        self.len - self.boundaries().take_while(|start| self.end().weight_since(*start) > weight_max).count()
    }

    /// Removes and returns the records from this index on.
    pub fn split_off(&mut self, index: usize) -> Leaf {
        let at = self.advance(Boundary::default(), index);
        let upper =
            Leaf::new(Bytes::copy_from_slice(&self.buffer[at.bytes..]), self.externals[at.externals..].into(), self.len - index);
        self.replace(at..self.end(), &mut Writer::default());
        upper
    }

    fn replace(&mut self, Range { start, end }: Range<Boundary>, new: &mut Writer) {
        // A change inside an external leaves its record as it is.
        if self.buffer[start.bytes..end.bytes] != new.bytes {
            self.buffer = [&self.buffer[..start.bytes], &new.bytes, &self.buffer[end.bytes..]].concat().into();
        }
        self.len = self.len - (end.records - start.records) + new.len;

        let replaced = end.externals - start.externals;
        if replaced == new.externals.len() {
            return self.externals[start.externals..end.externals].swap_with_slice(&mut new.externals);
        }

        let mut externals = Vec::with_capacity(self.externals.len() - replaced + new.externals.len());
        let mut old = std::mem::take(&mut self.externals).into_iter();
        externals.extend(old.by_ref().take(start.externals));
        externals.append(&mut new.externals);
        externals.extend(old.skip(replaced));
        self.externals = externals.into();
    }

    #[inline]
    fn records_from(&self, start: Boundary) -> Records<'_> {
        Records { buffer: &self.buffer, bytes: &self.buffer[start.bytes..], externals: &self.externals[start.externals..] }
    }

    fn end(&self) -> Boundary {
        Boundary { bytes: self.buffer.len(), externals: self.externals.len(), records: self.len }
    }

    fn boundaries(&self) -> impl Iterator<Item = Boundary> {
        std::iter::successors(Some(Boundary::default()), |last| (last.records < self.len).then(|| self.advance(*last, 1)))
    }

    fn advance(&self, start: Boundary, count: usize) -> Boundary {
        let records = start.records + count;
        assert!(records <= self.len, "the index is within the sequence");
        if records == self.len {
            return self.end();
        }

        let mut rest = self.records_from(start);
        rest.by_ref().take(count).for_each(drop);
        Boundary { bytes: self.buffer.len() - rest.bytes.len(), externals: self.externals.len() - rest.externals.len(), records }
    }
}
