//! A persistent sequence: a B-tree whose nodes count their items, and are copied on write.
//!
//! A clone takes constant time, and an access by index logarithmic time. Kept sorted, it is an order-statistic tree.
//!
//! Items are not stored as Rust values. Each is encoded as a `record`, and a `leaf` keeps its records in one buffer. A read decodes
//! the item, whose short strings are then slices of that buffer. The `tree` knows no item types, and so is compiled only once.

mod buffer;
mod defragment;
mod iter;
mod leaf;
mod memory;
pub(crate) mod reclaim;
mod record;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use defragment::Pass;
pub(crate) use iter::Iter;
pub(crate) use memory::Size;
pub(crate) use record::{INLINE_NAME_BYTES_MAX, Packed, Reader, Writer, detached, detached_from_leaf};
pub(crate) use tree::Place;

use iter::Cursor;
use leaf::Leaf;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;
use tree::{Growth, Tree};

/// A run of items takes no further one after this much memory.
const RUN_BYTES: usize = 64 << 10;

/// Every method that takes an index panics if it is out of bounds.
pub(crate) struct Sequence<T> {
    tree: Tree,
    items: PhantomData<fn() -> T>,
}

impl<T> Sequence<T> {
    fn of(tree: Tree) -> Sequence<T> {
        Sequence { tree, items: PhantomData }
    }

    pub fn len(&self) -> usize {
        self.tree.summary().len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn is_one_leaf(&self) -> bool {
        self.tree.as_leaf().is_some()
    }

    pub fn size(&self) -> Size {
        if self.is_empty() { Size::default() } else { self.tree.summary().size }
    }

    /// Estimates the memory that no clone shares, and that dropping the sequence would free.
    pub fn unshared_bytes(&self) -> usize {
        self.tree.unshared_bytes()
    }

    /// True if an item has an expiry up to this time.
    pub fn has_expired(&self, time_ms: u64) -> bool {
        self.tree.summary().earliest_expiry_ms <= time_ms
    }

    pub fn earliest_expiry_ms(&self) -> Option<u64> {
        Some(self.tree.summary().earliest_expiry_ms).filter(|expiry_ms| *expiry_ms < u64::MAX)
    }

    /// The records of the first items that have an expiry up to this time.
    pub fn expired(&self, time_ms: u64, count_max: usize) -> Vec<Reader<'_>> {
        self.tree.expired(time_ms, count_max)
    }

    /// A clone with another type of items. Requires: each record of a `T` begins with the encoding of a `U`.
    pub fn view_as<U>(&self) -> Sequence<U> {
        Sequence::of(self.tree.clone())
    }

    /// Decodes only the leading fields of some items. Requires: each record of a `T` begins with the encoding of a `U`.
    pub fn range_as<U: Packed>(&self, indexes: Range<usize>) -> Iter<'_, U> {
        Iter::new(&self.tree, indexes)
    }

    /// The records of some items, for a scan that decodes none of them.
    pub fn records(&self, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = Reader<'_>> {
        Cursor::new(&self.tree, indexes)
    }

    /// The number of leading items for which `is_before` holds.
    ///
    /// A `prefix` shortens the search. `is_before` must then hold for all items with a lower sort prefix, and for none with a higher.
    pub fn rank(&self, prefix: Option<u64>, is_before: &dyn Fn(Reader<'_>) -> bool) -> usize {
        let (place, _) = self.search(prefix, |record| if is_before(record) { Ordering::Less } else { Ordering::Greater });
        place.index()
    }

    /// The place of an item in a sorted sequence, and its record if it exists.
    ///
    /// `compare` orders a record relative to that item. A `prefix` shortens the search, and must be the item's sort prefix.
    pub fn search(&self, prefix: Option<u64>, compare: impl Fn(Reader<'_>) -> Ordering) -> (Place, Option<Reader<'_>>) {
        let (leaf_start, leaf) = self.tree.search(prefix, &|record| compare(record).is_le());
        let (boundary, record) = leaf.search(compare);
        (Place { leaf_start, boundary }, record)
    }

    /// Finds an item and its place. `is_at_or_before` leads to its leaf, as in [`Self::rank`]. That leaf need not be sorted.
    pub fn find(
        &self,
        prefix: Option<u64>,
        is_at_or_before: &dyn Fn(Reader<'_>) -> bool,
        is_wanted: impl Fn(Reader<'_>) -> bool,
    ) -> Option<(Place, Reader<'_>)> {
        let (leaf_start, leaf) = self.tree.search(prefix, is_at_or_before);
        let (boundary, record) = leaf.find(is_wanted)?;
        Some((Place { leaf_start, boundary }, record))
    }

    /// Moves about `bytes_max` of this sequence and of those inside it to new allocations. Returns true once the pass has ended.
    ///
    /// `prefix_of_name` gives the sort prefix under which an index has the alias of a name.
    pub fn defragment(&mut self, pass: &mut Pass, bytes_max: usize, prefix_of_name: fn(&[u8]) -> u64) -> bool {
        pass.advance(&mut self.tree, bytes_max, prefix_of_name)
    }

    /// The place of an index, which may be the length.
    pub fn place_of(&self, index: usize) -> Place {
        self.tree.place_of(index)
    }
}

impl<T: Packed> Sequence<T> {
    /// The memory that an item would take in a long sequence.
    pub fn memory_bytes_of(item: &T) -> usize {
        Writer::of(item).amortized_bytes()
    }

    pub fn at(&self, index: usize) -> T {
        let (leaf, offset) = self.tree.leaf_at(index);
        leaf.record(leaf.boundary(offset)).read()
    }

    pub fn last(&self) -> Option<T> {
        Some(self.at(self.len().checked_sub(1)?))
    }

    pub fn range(&self, indexes: Range<usize>) -> Iter<'_, T> {
        self.range_as(indexes)
    }

    pub fn iter(&self) -> Iter<'_, T> {
        self.range(0..self.len())
    }

    pub fn insert(&mut self, place: Place, item: &T) {
        self.tree.insert(place, Writer::of(item), T::sort_prefix);
    }

    pub fn insert_all(&mut self, mut index: usize, items: impl IntoIterator<Item = T>) {
        let mut items = items.into_iter().peekable();
        while items.peek().is_some() {
            let mut writer = Writer::new();
            while !writer.fills_leaf()
                && let Some(item) = items.next()
            {
                writer.push(&item);
            }

            let count = writer.len;
            self.tree.insert(self.place_of(index), writer, T::sort_prefix);
            index += count;
        }
    }

    pub fn remove(&mut self, indexes: Range<usize>) {
        assert!(indexes.end <= self.len(), "the range is within the sequence");
        let mut remaining = indexes.len();
        while remaining > 0 {
            remaining -= self.tree.remove(self.place_of(indexes.start), remaining, T::sort_prefix);
        }
    }

    pub fn remove_at(&mut self, place: Place) {
        self.tree.remove(place, 1, T::sort_prefix);
    }

    /// Requires: the new item has the old one's place in the order, if there is one.
    pub fn overwrite(&mut self, place: Place, item: &T) {
        self.overwrite_packed(place, Writer::of(item));
    }

    /// Like [`Sequence::overwrite`]. Requires: the writer has one record, which can be read as a `T`.
    pub fn overwrite_packed(&mut self, place: Place, mut writer: Writer) {
        self.tree.edit(place.leaf_start, Growth::Inside, T::sort_prefix, &mut |leaf| leaf.overwrite(place.boundary, &mut writer));
    }

    /// Requires: the change keeps the item's place in the order, if there is one.
    pub fn update<R>(&mut self, place: Place, change: impl FnOnce(&mut T) -> R) -> R {
        let mut change = Some(change);
        let mut result = None;
        self.tree.edit(place.leaf_start, Growth::Inside, T::sort_prefix, &mut |leaf| {
            leaf.update(place.boundary, |item| result = change.take().map(|change| change(item)));
        });
        result.expect("an edit visits one leaf")
    }

    /// Removes and returns the first few items, which frees their memory. `None` if there are none.
    pub fn take_run(&mut self) -> Option<Vec<T>> {
        let (leaf, _) = self.tree.leaf_at(0);
        let mut items = Vec::with_capacity(leaf.len());
        let mut bytes = 0;
        for mut record in leaf.records() {
            bytes += record.external_size().memory_bytes;
            items.push(record.read());
            if bytes >= RUN_BYTES {
                break;
            }
        }

        self.remove(0..items.len());
        (!items.is_empty()).then_some(items)
    }

    pub fn into_items(mut self) -> impl Iterator<Item = T> {
        std::iter::from_fn(move || self.take_run()).flatten()
    }
}

/// A small sequence is stored inside the record of its owner.
impl<T: Packed> Packed for Sequence<T> {
    fn pack(&self, writer: &mut Writer) {
        writer.tree(&self.tree);
    }

    fn unpack(reader: &mut Reader<'_>) -> Sequence<T> {
        Sequence::of(reader.tree())
    }
}

impl<T: Packed> FromIterator<T> for Sequence<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Sequence<T> {
        let mut sequence = Sequence::default();
        sequence.insert_all(0, items);
        sequence
    }
}

impl<T> Clone for Sequence<T> {
    fn clone(&self) -> Sequence<T> {
        Sequence::of(self.tree.clone())
    }
}

impl<T> Default for Sequence<T> {
    fn default() -> Sequence<T> {
        Sequence::of(Tree::of(Leaf::default()))
    }
}

impl<T: Packed + PartialEq> PartialEq for Sequence<T> {
    fn eq(&self, other: &Sequence<T>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Packed + fmt::Debug> fmt::Debug for Sequence<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// A vector of more items is stored as a sequence, which bounds the length of a record.
const VECTOR_ITEMS_MAX: usize = 8;

impl Reader<'_> {
    /// Reads a `Vec<Bytes>`, and returns only its number of strings and their total length.
    pub fn measure_strings(&mut self) -> (usize, usize) {
        let len = self.number() as usize;
        if len > VECTOR_ITEMS_MAX {
            return (len, self.read::<Sequence<()>>().records(0..len).map(|mut record| record.slice().len()).sum());
        }
        (len, (0..len).map(|_| self.slice().len()).sum())
    }
}

impl<T: Packed + Clone> Packed for Vec<T> {
    fn pack(&self, writer: &mut Writer) {
        writer.number(self.len() as u64);
        if self.len() > VECTOR_ITEMS_MAX {
            Sequence::from_iter(self.iter().cloned()).pack(writer);
        } else {
            self.iter().for_each(|item| item.pack(writer));
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> Vec<T> {
        let len = reader.number() as usize;
        if len > VECTOR_ITEMS_MAX {
            reader.read::<Sequence<T>>().iter().collect()
        } else {
            (0..len).map(|_| reader.read()).collect()
        }
    }
}
