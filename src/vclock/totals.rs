//! Facts about a whole entry that can be kept up to date one path at a time.

use super::lifetimes::Lifetimes;
use super::packed::Columns;
use super::sorted::Score;
use super::version::Version;
use super::{EXPIRY_PATH, Entry, Kind, Path, Whole, at_path, without_markers};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Add;

/// The size of some versions, as the document limits count it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Size {
    /// The number of versions.
    pub leaves: usize,
    /// The length of their paths and values.
    pub bytes: usize,
}

impl Size {
    /// Measures versions.
    pub(crate) fn measure<'a>(versions: impl IntoIterator<Item = &'a Version>) -> Size {
        versions.into_iter().fold(Size::default(), |size, version| Size {
            leaves: size.leaves + 1,
            bytes: size.bytes + version.path.as_bytes().len() + version.value.len(),
        })
    }

    /// True if it is within the limits of a set or document.
    pub(crate) fn fits_document(self) -> bool {
        self.leaves <= DOCUMENT_LEAVES_MAX && self.bytes <= DOCUMENT_BYTES_MAX
    }
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size { leaves: self.leaves + other.leaves, bytes: self.bytes + other.bytes }
    }
}

/// Counts of the values below the root. Counter TTLs do not count as values.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct MemberCounts {
    /// Children of the root with a value at their own path.
    pub flat: usize,
    /// Flat members whose newest value is a string.
    pub strings: usize,
    /// Flat members whose newest value is a score.
    scores: usize,
    /// Values below the children of the root.
    pub nested_versions: usize,
}

/// Sums over the versions of an entry.
#[derive(Default, Debug)]
pub(crate) struct Totals {
    size: Size,
    /// The size without the markers of inherited expiries.
    data_size: Size,
    members: MemberCounts,
    /// Versions at the root, other than empty objects.
    root_values: usize,
    /// Versions whose life is encoded.
    with_life: usize,
    /// Versions that are part of a whole value.
    in_wholes: usize,
    /// Amounts of counters.
    amounts: usize,
    /// The paths of sets, once per element.
    sets: Multiset<Path>,
    pub lifetimes: Lifetimes,
}

pub(super) type Multiset<T> = BTreeMap<T, usize>;

impl Totals {
    /// Empty totals for an entry that has these versions at [`EXPIRY_PATH`].
    pub fn new(of_key: &[Version]) -> Totals {
        Totals { lifetimes: Lifetimes::new(of_key), ..Totals::default() }
    }

    pub fn of(entry: &Entry) -> Totals {
        let mut totals = Totals::new(at_path(entry.live(), &EXPIRY_PATH));
        for versions in entry.live().chunk_by(|a, b| a.path == b.path) {
            totals.add(versions);
        }
        totals
    }

    /// Counts all versions of one path.
    pub fn add(&mut self, versions: &[Version]) {
        self.count(versions, |total, amount| total + amount);
    }

    /// Undoes [`Totals::add`].
    pub fn subtract(&mut self, versions: &[Version]) {
        self.count(versions, |total, amount| total - amount);
    }

    fn count(&mut self, versions: &[Version], step: fn(usize, usize) -> usize) {
        self.lifetimes.count(versions, step);
        for (total, size) in
            [(&mut self.size, Size::measure(versions)), (&mut self.data_size, Size::measure(without_markers(versions)))]
        {
            *total = Size { leaves: step(total.leaves, size.leaves), bytes: step(total.bytes, size.bytes) };
        }

        let values = || versions.iter().filter(|version| version.kind != Kind::Term);
        match values().max_by_key(|version| (version.time, version.dot)).map(|newest| (newest, newest.path.depth())) {
            None | Some((_, 0)) => {}
            Some((newest, 1)) => {
                let is_string = matches!(newest.kind, Kind::Bytes | Kind::Typed)
                    || (newest.kind == Kind::Scalar && newest.value.starts_with(b"\""));
                self.members.flat = step(self.members.flat, 1);
                self.members.strings = step(self.members.strings, usize::from(is_string));
                self.members.scores = step(self.members.scores, usize::from(Score::from_json(&newest.value).is_some()));
            }
            Some(_) => self.members.nested_versions = step(self.members.nested_versions, values().count()),
        }

        for version in versions {
            self.root_values = step(self.root_values, usize::from(version.path.is_root() && version.kind != Kind::EmptyMap));
            self.with_life = step(self.with_life, usize::from(version.has_life()));
            self.in_wholes = step(self.in_wholes, usize::from(version.whole != Whole::NONE));
            self.amounts = step(self.amounts, usize::from(version.kind == Kind::Amount));

            if version.kind == Kind::Element
                && let Some(set) = version.path.parent()
            {
                // The path may be a slice of a whole entry, which the map would keep alive.
                let set =
                    if self.sets.contains_key(&set) { set } else { Path::from_checked(Bytes::copy_from_slice(set.as_bytes())) };
                count_in(&mut self.sets, set, step);
            }
        }
    }

    pub fn size(&self) -> Size {
        self.size
    }

    /// The size that counts towards the document limits.
    pub fn data_size(&self) -> Size {
        self.data_size
    }

    /// True if all its values are at the root.
    pub fn is_string(&self) -> bool {
        self.root_values == self.data_size.leaves
    }

    pub(super) fn members(&self) -> MemberCounts {
        self.members
    }

    pub fn has_amounts(&self) -> bool {
        self.amounts > 0
    }

    pub(super) fn columns(&self) -> Columns {
        Columns { lives: self.with_life > 0, wholes: self.in_wholes > 0 }
    }

    /// True if a set at this path has elements.
    pub fn has_set(&self, path: &Path) -> bool {
        self.sets.contains_key(path)
    }

    /// True for one set, sorted set or object, all of which expires at once. Any of its members then shows its type and expiry.
    pub fn is_uniform(&self) -> bool {
        let has_one_type = self.sets.get(&Path::ROOT).map_or(self.root_values == 0, |elements| *elements == self.data_size.leaves);
        has_one_type && !self.is_partly_sorted() && self.lifetimes.is_uniform()
    }

    /// True if only some of the members are scores.
    pub fn is_partly_sorted(&self) -> bool {
        let MemberCounts { flat, scores, nested_versions, .. } = self.members;
        scores > 0 && scores < flat + nested_versions
    }

    /// The number of map entries, for memory accounting.
    pub fn rows(&self) -> usize {
        self.sets.len() + self.lifetimes.rows()
    }
}

pub(super) fn count_in<T: Ord>(multiset: &mut Multiset<T>, item: T, step: fn(usize, usize) -> usize) {
    use std::collections::btree_map::Entry::{Occupied, Vacant};
    match multiset.entry(item) {
        Vacant(vacant) => {
            vacant.insert(step(0, 1));
        }
        Occupied(occupied) if step(*occupied.get(), 1) == 0 => {
            occupied.remove();
        }
        Occupied(mut occupied) => {
            occupied.insert(step(*occupied.get(), 1));
        }
    }
}
