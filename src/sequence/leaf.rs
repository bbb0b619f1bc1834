//! Consecutive records in one buffer. A search scans the buffer, and a change builds a new one of the exact size.

use super::memory::{Size, allocation_bytes, buffer_bytes};
use super::record::{External, Packed, Reader, Records, Writer, extent};
use bytes::Bytes;
use std::ops::Range;

/// A heavier leaf is split. A larger limit would save little memory, and make each change copy more.
pub(super) const WEIGHT_MAX: usize = 2 << 10;
/// Bounds the scan of a leaf with short records.
const RECORDS_MAX: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Leaf {
    pub buffer: Bytes,
    pub externals: Box<[External]>,
    totals: Totals,
}

/// The sums over some records. A change adjusts those of its leaf, without another scan.
#[derive(Clone, Copy)]
struct Totals {
    records: u32,
    data_bytes: u32,
    /// `u64::MAX` if no record expires.
    earliest_expiry_ms: u64,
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

impl Default for Totals {
    fn default() -> Totals {
        Totals { records: 0, data_bytes: 0, earliest_expiry_ms: u64::MAX }
    }
}

impl Totals {
    fn of(records: Records<'_>) -> Totals {
        let mut totals = Totals::default();
        for record in records {
            totals.records += 1;
            totals.data_bytes += 1 + record.field_bytes() as u32;
            totals.earliest_expiry_ms = totals.earliest_expiry_ms.min(record.expiry_ms().unwrap_or(u64::MAX));
        }
        totals
    }
}

impl Boundary {
    fn weight_since(self, start: Boundary) -> usize {
        weight(self.bytes - start.bytes, self.externals - start.externals, self.records - start.records)
    }
}

impl Leaf {
    pub fn new(buffer: Bytes, externals: Box<[External]>) -> Leaf {
        let totals = Totals::of(Records { buffer: &buffer, bytes: &buffer, externals: &externals });
        Leaf { buffer, externals, totals }
    }

    pub fn len(&self) -> usize {
        self.totals.records as usize
    }

    pub fn weight(&self) -> usize {
        weight(self.buffer.len(), self.externals.len(), self.len())
    }

    /// The size of the leaf, and the earliest expiry of its records or `u64::MAX`.
    pub fn summarize(&self) -> (Size, u64) {
        let memory_bytes = buffer_bytes(self.buffer.len()) + allocation_bytes(size_of_val(&*self.externals));
        let own = Size { memory_bytes, data_bytes: self.totals.data_bytes as usize };
        (own + self.externals.iter().map(External::size).sum(), self.totals.earliest_expiry_ms)
    }

    #[inline]
    pub fn records(&self) -> Records<'_> {
        self.records_from(Boundary::default())
    }

    /// The records from this index on.
    pub fn records_at(&self, index: usize) -> Records<'_> {
        self.records_from(self.advance(Boundary::default(), index))
    }

    pub fn record(&self, index: usize) -> Reader<'_> {
        self.records_at(index).next().expect("the index is within the sequence")
    }

    pub fn partition_point(&self, is_before: &dyn Fn(Reader<'_>) -> bool) -> usize {
        // Each step skips half of the remaining records, so together they scan the buffer once.
        let mut low = Boundary::default();
        let mut high = self.len();
        while low.records < high {
            let middle = self.advance(low, (high - low.records) / 2);
            if self.records_from(middle).next().is_some_and(is_before) {
                low = self.after(middle);
            } else {
                high = middle.records;
            }
        }
        high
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
        let mut new = Writer { len: next.len(), bytes: next.buffer.into(), externals: next.externals.into() };
        self.insert(self.len(), &mut new);
    }

    /// The number of leading records that have at most this weight together.
    pub fn count_leading(&self, weight_max: usize) -> usize {
        self.boundaries().skip(1).take_while(|end| end.weight_since(Boundary::default()) <= weight_max).count()
    }

    /// The number of trailing records that have at most this weight together.
    pub fn count_trailing(&self, weight_max: usize) -> usize {
        self.len() - self.boundaries().take_while(|start| self.end().weight_since(*start) > weight_max).count()
    }

    /// Removes and returns the records from this index on.
    pub fn split_off(&mut self, index: usize) -> Leaf {
        let at = self.advance(Boundary::default(), index);
        let upper = Leaf::new(Bytes::copy_from_slice(&self.buffer[at.bytes..]), self.externals[at.externals..].into());
        self.replace(at..self.end(), &mut Writer::default());
        upper
    }

    fn replace(&mut self, Range { start, end }: Range<Boundary>, new: &mut Writer) {
        let removed = Totals::of(Records { bytes: &self.buffer[start.bytes..end.bytes], ..self.records_from(start) });
        let added = Totals::of(Records { bytes: &new.bytes, externals: &new.externals, ..self.records() });

        // A change inside an external leaves its record as it is.
        if self.buffer[start.bytes..end.bytes] != new.bytes {
            self.buffer = [&self.buffer[..start.bytes], &new.bytes, &self.buffer[end.bytes..]].concat().into();
        }
        self.replace_externals(start..end, new);

        self.totals.records = self.totals.records - removed.records + added.records;
        self.totals.data_bytes = self.totals.data_bytes - removed.data_bytes + added.data_bytes;
        if added.earliest_expiry_ms <= self.totals.earliest_expiry_ms {
            self.totals.earliest_expiry_ms = added.earliest_expiry_ms;
        } else if removed.earliest_expiry_ms == self.totals.earliest_expiry_ms {
            self.totals = Totals::of(self.records());
        }
    }

    fn replace_externals(&mut self, Range { start, end }: Range<Boundary>, new: &mut Writer) {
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
        Boundary { bytes: self.buffer.len(), externals: self.externals.len(), records: self.len() }
    }

    fn boundaries(&self) -> impl Iterator<Item = Boundary> {
        std::iter::successors(Some(Boundary::default()), |last| (last.records < self.len()).then(|| self.after(*last)))
    }

    fn advance(&self, start: Boundary, count: usize) -> Boundary {
        let records = start.records + count;
        assert!(records <= self.len(), "the index is within the sequence");
        if records == self.len() {
            return self.end();
        }

        (0..count).fold(start, |boundary, _| self.after(boundary))
    }

    /// The end of the record that starts here.
    #[inline(always)]
    fn after(&self, start: Boundary) -> Boundary {
        let (bytes, externals) = extent(&self.buffer[start.bytes..]);
        Boundary { bytes: start.bytes + bytes, externals: start.externals + externals, records: start.records + 1 }
    }
}
