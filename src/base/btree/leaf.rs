//! Consecutive records in one buffer. A search scans it for a [`Boundary`], at which a change needs no second scan.

use super::buffer;
use super::memory::{Size, allocation_bytes, buffer_bytes};
use super::record::{External, Packed, Reader, Records, Writer, skip_record};
use bytes::Bytes;
use std::cmp::Ordering;
use std::ops::Range;

/// A heavier leaf is split. A larger limit would save little memory, and make each change copy more.
pub(super) const WEIGHT_MAX: usize = 2 << 10;
/// Bounds the scan of a leaf with short records.
const RECORDS_MAX: usize = 64;

#[derive(Clone, Default)]
pub(super) struct Leaf {
    /// The records, and then padding.
    buffer: Bytes,
    pub externals: Box<[External]>,
    totals: Totals,
}

/// The sums over some records. A change adjusts those of its leaf, without another scan.
#[derive(Clone, Copy)]
struct Totals {
    records: u16,
    bytes: u16,
    data_bytes: u16,
    /// `u64::MAX` if no record expires.
    earliest_expiry_ms: u64,
}

/// A place between two records, given by all that precedes it.
#[derive(Clone, Copy, Default)]
pub(super) struct Boundary {
    bytes: usize,
    externals: usize,
    pub records: usize,
}

/// How much of a leaf some records fill, in bytes.
pub(super) fn weight(bytes: usize, externals: usize, records: usize) -> usize {
    (bytes + externals * size_of::<External>()).max(records * (WEIGHT_MAX / RECORDS_MAX))
}

impl Default for Totals {
    fn default() -> Totals {
        Totals { records: 0, bytes: 0, data_bytes: 0, earliest_expiry_ms: u64::MAX }
    }
}

impl Totals {
    #[inline(always)]
    fn of(records: Records<'_>) -> Totals {
        let bytes = records.bytes.len().try_into().expect("long fields are external");
        let mut totals = Totals { bytes, ..Totals::default() };
        for record in records {
            totals.records += 1;
            totals.data_bytes += 1 + record.field_bytes() as u16;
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

    /// The encoded records.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[..self.totals.bytes.into()]
    }

    pub fn weight(&self) -> usize {
        weight(self.totals.bytes.into(), self.externals.len(), self.len())
    }

    /// The size of the leaf, and the earliest expiry of its records or `u64::MAX`.
    pub fn summarize(&self) -> (Size, u64) {
        let memory_bytes = buffer_bytes(self.totals.bytes.into()) + allocation_bytes(size_of_val(&*self.externals));
        let own = Size { memory_bytes, data_bytes: self.totals.data_bytes as usize };
        (own + self.externals.iter().map(External::size).sum(), self.totals.earliest_expiry_ms)
    }

    #[inline]
    pub fn records(&self) -> Records<'_> {
        self.records_from(Boundary::default())
    }

    /// The records from this index on.
    pub fn records_at(&self, index: usize) -> Records<'_> {
        self.records_from(self.boundary(index))
    }

    /// The start of the record with this index, or the end of the leaf.
    pub fn boundary(&self, index: usize) -> Boundary {
        self.advance(Boundary::default(), index)
    }

    #[inline(always)]
    pub fn record(&self, start: Boundary) -> Reader<'_> {
        self.records_from(start).next().expect("the index is within the sequence")
    }

    /// The first wanted record, and its start.
    #[inline]
    pub fn find(&self, is_wanted: impl Fn(Reader<'_>) -> bool) -> Option<(Boundary, Reader<'_>)> {
        buffer::prefetch(self.bytes());
        let mut rest = self.records();
        for records in 0..self.len() {
            let Records { bytes, externals, .. } = rest;
            if is_wanted(rest.next()?) {
                let end = self.end();
                let start = Boundary { bytes: end.bytes - bytes.len(), externals: end.externals - externals.len(), records };
                return Some((start, self.record(start)));
            }
        }
        None
    }

    /// The place of a record in a sorted leaf, and the record if it exists.
    pub fn search(&self, compare: impl Fn(Reader<'_>) -> Ordering) -> (Boundary, Option<Reader<'_>>) {
        buffer::prefetch(self.bytes());

        // Each step skips half of the remaining records, so together they scan the buffer at most once.
        let mut low = Boundary::default();
        let mut high = self.len();
        while low.records < high {
            let middle = self.advance(low, (high - low.records) / 2);
            match compare(self.record(middle)) {
                Ordering::Less => low = self.after(middle),
                Ordering::Equal => return (middle, Some(self.record(middle))),
                Ordering::Greater => high = middle.records,
            }
        }
        (low, None)
    }

    pub fn insert(&mut self, at: Boundary, new: &mut Writer) {
        self.replace(at..at, new);
    }

    pub fn remove(&mut self, start: Boundary, count: usize) {
        self.replace(start..self.advance(start, count), &mut Writer::default());
    }

    pub fn overwrite(&mut self, start: Boundary, new: &mut Writer) {
        self.replace(start..self.after(start), new);
    }

    pub fn update<T: Packed>(&mut self, start: Boundary, change: impl FnOnce(&mut T)) {
        let mut item: T = self.record(start).read();
        let end = self.after(start);

        // The item must have the only references to its externals, or the change would copy them.
        self.externals[start.externals..end.externals].fill(External::Alias(Bytes::new()));
        change(&mut item);

        // Likewise, the item's slices of the buffer would force a copy of that.
        let mut new = Writer::of(&item);
        drop(item);
        self.replace(start..end, &mut new);
    }

    pub fn append(&mut self, next: Leaf) {
        let mut new = Writer { len: next.len(), bytes: next.bytes().into(), externals: next.externals.into() };
        self.insert(self.end(), &mut new);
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
        let at = self.boundary(index);
        let moved = self.records_from(at);
        let upper = Leaf { buffer: buffer::concat(&[moved.bytes]), externals: moved.externals.into(), totals: Totals::of(moved) };
        self.replace(at..self.end(), &mut Writer::default());
        upper
    }

    /// The same leaf in new allocations. Its externals stay where they are, and so does a buffer that is shared.
    pub fn into_moved(self) -> Leaf {
        let buffer = if self.buffer.is_unique() { buffer::concat(&[self.bytes()]) } else { self.buffer };
        let externals = buffer::moved(&mut self.externals.into_vec()).into();
        Leaf { buffer, externals, totals: self.totals }
    }

    fn replace(&mut self, Range { start, end }: Range<Boundary>, new: &mut Writer) {
        let removed = Totals::of(Records { bytes: &self.buffer[start.bytes..end.bytes], ..self.records_from(start) });
        let added = Totals::of(Records { bytes: &new.bytes, externals: &new.externals, ..self.records() });

        // A change inside an external leaves its record as it is.
        if self.buffer[start.bytes..end.bytes] != new.bytes {
            buffer::splice(&mut self.buffer, self.totals.bytes.into(), start.bytes..end.bytes, &new.bytes);
        }
        self.replace_externals(start..end, new);

        self.totals.records = self.totals.records - removed.records + added.records;
        self.totals.bytes = self.totals.bytes - removed.bytes + added.bytes;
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
        Records { buffer: &self.buffer, bytes: &self.bytes()[start.bytes..], externals: &self.externals[start.externals..] }
    }

    fn end(&self) -> Boundary {
        Boundary { bytes: self.totals.bytes.into(), externals: self.externals.len(), records: self.len() }
    }

    fn boundaries(&self) -> impl Iterator<Item = Boundary> {
        std::iter::successors(Some(Boundary::default()), |last| (last.records < self.len()).then(|| self.after(*last)))
    }

    #[inline(always)]
    fn advance(&self, start: Boundary, count: usize) -> Boundary {
        let records = start.records + count;
        assert!(records <= self.len(), "the index is within the sequence");
        if records == self.len() {
            return self.end();
        }

        let mut rest = &self.buffer[start.bytes..];
        let externals: usize = (0..count).map(|_| skip_record(&mut rest)).sum();
        Boundary { bytes: self.buffer.len() - rest.len(), externals: start.externals + externals, records }
    }

    /// The end of the record that starts here.
    #[inline(always)]
    fn after(&self, start: Boundary) -> Boundary {
        self.advance(start, 1)
    }
}
