//! A persistent map in the order of the hashes of its names, so that a hash can serve as the cursor of a scan.

use crate::base::btree::{INLINE_NAME_BYTES_MAX, Iter, Packed, Place, Reader, Sequence, Writer};
use crate::vclock::sorted::{Ranking, Score};
use crate::vclock::{PageRequest, member_position};
use bytes::Bytes;
use std::cmp::Ordering;
use std::ops::Range;

/// The keys of a database, or the members of a hash, set or sorted set.
///
/// No read depends on the order within a single leaf, so the ranking of a small sorted set can stand in for its members.
#[derive(Clone, Debug)]
pub(crate) struct Members<V: MemberValue>(pub(super) Sequence<Member<V>>);

#[derive(PartialEq, Debug)]
pub(super) struct Member<V> {
    pub name: Bytes,
    pub value: V,
}

pub(crate) trait MemberValue: Packed + Clone {
    /// True if the members are an index of another sequence, which counts the memory of their long names.
    const SHARES_NAME: bool = false;
}

impl MemberValue for () {}

impl MemberValue for Bytes {}

impl MemberValue for Score {
    const SHARES_NAME: bool = true;
}

impl<V: MemberValue> Members<V> {
    pub(super) fn of(mut members: Iter<'_, (Bytes, V)>) -> Members<V> {
        let mut all = Members::default();
        all.insert_all(&mut members);
        all
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<(Place, Reader<'_>)> {
        let position = member_position(name);
        self.0.find(Some(position), &|record| compare(record, position, name).is_le(), |mut record| {
            // Names tend to differ at their ends.
            let other = record.slice();
            other.last() == name.last() && other == name
        })
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.find(name).is_some()
    }

    pub fn get(&self, name: &[u8]) -> Option<V> {
        self.find(name).map(|(_, record)| value_of(record))
    }

    pub fn range(&self, indexes: Range<usize>) -> Iter<'_, (Bytes, V)> {
        self.0.range_as(indexes)
    }

    pub fn iter(&self) -> Iter<'_, (Bytes, V)> {
        self.range(0..self.len())
    }

    /// The expiry of each member's record.
    pub(super) fn expiries(&self) -> impl Iterator<Item = Option<u64>> {
        self.0.records(0..self.len()).map(|record| record.expiry_ms())
    }

    /// The members of a page, and its last position. Members with the same position share a page.
    pub fn page(&self, page: PageRequest) -> (Vec<(Bytes, V)>, u64) {
        let sorted = if self.0.is_one_leaf() { &Members::of(self.iter()) } else { self };
        let (indexes, last) = sorted.indexes_of(page);
        (sorted.range(indexes).collect(), last)
    }

    /// The indexes of a page's members, and its last position. Requires: this is not the view of a ranking.
    pub(super) fn indexes_of(&self, page: PageRequest) -> (Range<usize>, u64) {
        let count_below = |position| self.0.rank(Some(position), &|record| position_of(record) < position);
        let start = count_below(page.from);
        let end = start + page.members.max(1) as usize;
        if end >= self.len() {
            return (start..self.len(), u64::MAX);
        }

        let last = member_position(&self.0.at(end - 1).name);
        (start..count_below(last + 1), last)
    }

    /// The place of a name, and its record if it exists. Requires: this is not the view of a ranking.
    pub(super) fn search(&self, name: &[u8]) -> (Place, Option<Reader<'_>>) {
        let position = member_position(name);
        self.0.search(Some(position), |record| compare(record, position, name))
    }

    pub(super) fn insert(&mut self, name: Bytes, value: V) {
        match self.search(&name) {
            (place, Some(_)) => self.0.overwrite(place, &Member { name, value }),
            (place, None) => self.0.insert(place, &Member { name, value }),
        }
    }

    /// The last value of each name is kept.
    pub(super) fn insert_all(&mut self, members: &mut dyn ExactSizeIterator<Item = (Bytes, V)>) {
        if members.len() == 1 {
            return members.for_each(|(name, value)| self.insert(name, value));
        }

        // The members of a snapshot follow all others, and fill whole leaves.
        let mut sorted = Vec::from_iter(members.map(|(name, value)| (order_of(name), value)));
        sorted.sort_by(|(a, _), (b, _)| a.cmp(b));
        let last = self.last_name().map(order_of);
        let is_appended = last.iter().chain(sorted.iter().map(|(order, _)| order)).is_sorted_by(|a, b| a < b);

        let members = sorted.into_iter().map(|((_, name), value)| Member { name, value });
        if is_appended {
            self.0.insert_all(self.len(), members);
        } else {
            members.for_each(|Member { name, value }| self.insert(name, value));
        }
    }

    pub(super) fn last_name(&self) -> Option<Bytes> {
        self.0.range_as(self.len().checked_sub(1)?..self.len()).next()
    }

    /// `None` if the name is missing.
    pub(super) fn update<R>(&mut self, name: &[u8], change: impl FnOnce(&mut V) -> R) -> Option<R> {
        let (place, _) = self.find(name)?;
        Some(self.0.update(place, |member| change(&mut member.value)))
    }

    pub(super) fn remove(&mut self, name: &[u8]) -> Option<V> {
        let (place, record) = self.find(name)?;
        let value = value_of(record);
        self.0.remove_at(place);
        Some(value)
    }
}

impl Members<Score> {
    /// A view that must not be changed. Requires: the ranking is one leaf.
    pub(super) fn view_of(ranking: &Ranking) -> Members<Score> {
        Members(ranking.view_as())
    }

    /// Like [`Members::insert`], and returns the previous score.
    pub(super) fn replace(&mut self, name: Bytes, score: Score) -> Option<Score> {
        let (place, record) = self.search(&name);
        let previous = record.map(value_of);
        let member = Member { name, value: score };
        match previous {
            Some(_) => self.0.overwrite(place, &member),
            None => self.0.insert(place, &member),
        }
        previous
    }
}

/// The key by which members are sorted.
pub(super) fn order_of(name: Bytes) -> (u64, Bytes) {
    (member_position(&name), name)
}

#[inline]
fn position_of(mut record: Reader<'_>) -> u64 {
    let name = record.slice();
    if name.len() > INLINE_NAME_BYTES_MAX { record.last_fixed() } else { member_position(name) }
}

#[inline]
fn compare(mut record: Reader<'_>, position: u64, name: &[u8]) -> Ordering {
    position_of(record).cmp(&position).then_with(|| record.slice().cmp(name))
}

fn value_of<V: Packed>(mut record: Reader<'_>) -> V {
    record.slice();
    record.read()
}

/// The record of a long name ends with its position, so that a search need not hash it.
impl<V: MemberValue> Packed for Member<V> {
    fn pack(&self, writer: &mut Writer) {
        if V::SHARES_NAME {
            writer.alias(&self.name);
        } else {
            writer.name(&self.name);
        }

        self.value.pack(writer);
        if self.name.len() > INLINE_NAME_BYTES_MAX {
            writer.fixed(member_position(&self.name));
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> Member<V> {
        Member { name: reader.read(), value: reader.read() }
    }

    fn expiry_ms(&self) -> Option<u64> {
        self.value.expiry_ms()
    }

    fn sort_prefix(record: Reader<'_>) -> u64 {
        position_of(record)
    }
}

impl<V: MemberValue> Packed for Members<V> {
    fn pack(&self, writer: &mut Writer) {
        self.0.pack(writer);
    }

    fn unpack(reader: &mut Reader<'_>) -> Members<V> {
        Members(reader.read())
    }
}

/// The expiry of a hash's field is not part of its value, and so is compared separately.
impl<V: MemberValue + PartialEq> PartialEq for Members<V> {
    fn eq(&self, other: &Members<V>) -> bool {
        self.0 == other.0 && self.expiries().eq(other.expiries())
    }
}

impl<V: MemberValue> Default for Members<V> {
    fn default() -> Members<V> {
        Members(Sequence::default())
    }
}
