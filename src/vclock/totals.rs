//! Facts about a whole entry that can be kept up to date one path at a time.

use super::inherited::{end_ms, extend};
use super::{Entry, Expiries, Kind, Path, Version, marked_values, without_markers};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX};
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
    pub fn of<'a>(versions: impl IntoIterator<Item = &'a Version>) -> Size {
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
    /// Amounts, counter TTLs and the markers of values.
    counter_versions: usize,
    /// The paths of sets, once per element.
    sets: Multiset<Path>,
    /// The versions' own expiry times, except 0 and inherited ones.
    expiries: Multiset<u64>,
    /// The effective expiry times of all values but those with an inherited one.
    lifetimes: Multiset<u64>,
    /// The inherited expiry times, before extensions.
    inherited: Multiset<u64>,
    /// The start and the expiry of each extension.
    extensions: Multiset<(u64, u64)>,
}

type Multiset<T> = BTreeMap<T, usize>;

impl Totals {
    pub fn of(entry: &Entry) -> Totals {
        let mut totals = Totals::default();
        for versions in entry.versions().chunk_by(|a, b| a.path == b.path) {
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
        let expiries = Expiries::new(versions);
        for (total, size) in [(&mut self.size, Size::of(versions)), (&mut self.data_size, Size::of(without_markers(versions)))] {
            *total = Size { leaves: step(total.leaves, size.leaves), bytes: step(total.bytes, size.bytes) };
        }
        for [value, _] in marked_values(versions) {
            count_in(&mut self.inherited, expiries.of(value), step);
        }

        let values = || versions.iter().filter(|version| version.kind != Kind::Term);
        match values().max_by_key(|version| (version.time, version.dot)).map(|newest| (newest, newest.path.depth())) {
            None | Some((_, 0)) => {}
            Some((newest, 1)) => {
                let is_string = matches!(newest.kind, Kind::Bytes | Kind::Typed)
                    || (newest.kind == Kind::Scalar && newest.value.starts_with(b"\""));
                self.members.flat = step(self.members.flat, 1);
                self.members.strings = step(self.members.strings, usize::from(is_string));
            }
            Some(_) => self.members.nested_versions = step(self.members.nested_versions, values().count()),
        }

        let mut marked = marked_values(versions).flatten().peekable();
        for version in versions {
            self.root_values = step(self.root_values, usize::from(version.path.is_root() && version.kind != Kind::EmptyMap));
            if version.is_extension() {
                count_in(&mut self.extensions, (version.time.wall_ms(), version.expiry_ms), step);
            } else if version.kind.is_counter() {
                self.counter_versions = step(self.counter_versions, 1);
            }

            if version.kind == Kind::Element
                && let Some(set) = version.path.parent()
            {
                count_in(&mut self.sets, set, step);
            }

            // Inherited expiries were counted above.
            if marked.next_if(|marked| marked.dot == version.dot).is_some() {
                continue;
            }
            if version.expiry_ms != 0 {
                count_in(&mut self.expiries, version.expiry_ms, step);
            }
            if version.kind != Kind::Term {
                count_in(&mut self.lifetimes, expiries.of(version), step);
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

    /// The effective expiry times of the values with an inherited one.
    fn extended(&self) -> impl Iterator<Item = u64> {
        self.inherited.keys().map(|expiry_ms| extend(*expiry_ms, self.extensions.keys().copied()))
    }

    /// Effective expiry times of values, among which are the lowest and the highest.
    fn outer_lifetimes(&self) -> impl Iterator<Item = u64> {
        self.lifetimes.keys().take(1).chain(self.lifetimes.keys().next_back()).copied().chain(self.extended())
    }

    pub(super) fn members(&self) -> MemberCounts {
        self.members
    }

    /// The latest of the versions' own expiry times; 0 if none has one.
    pub fn last_expiry_ms(&self) -> u64 {
        self.expiries.keys().next_back().max(self.inherited.keys().next_back()).copied().unwrap_or(0)
    }

    pub fn has_extensions(&self) -> bool {
        !self.extensions.is_empty()
    }

    pub fn has_counters(&self) -> bool {
        self.counter_versions > 0
    }

    /// True if a set at this path has elements.
    pub fn has_set(&self, path: &Path) -> bool {
        self.sets.contains_key(path)
    }

    /// True for one set or one object, all of which expires at once. Any of its members then shows its type and expiry.
    pub fn is_uniform(&self) -> bool {
        let has_one_type = self.sets.get(&Path::ROOT).map_or(self.root_values == 0, |elements| *elements == self.data_size.leaves);
        has_one_type && self.outer_lifetimes().min() == self.outer_lifetimes().max()
    }

    /// When the first version expires, and when the last visible one does (0: never). `None` if none expires.
    pub fn expiry_ms(&self) -> Option<(u64, u64)> {
        if self.data_size.leaves == 0 && !self.extensions.is_empty() {
            return Some((1, 1));
        }

        let first_ms = self.expiries.keys().take(1).copied().chain(self.extended()).filter(|expiry_ms| *expiry_ms != 0).min()?;
        Some((first_ms, self.outer_lifetimes().max_by_key(|expiry_ms| end_ms(*expiry_ms)).unwrap_or(1)))
    }

    /// The number of map entries, for memory accounting.
    pub fn rows(&self) -> usize {
        self.sets.len() + self.expiries.len() + self.lifetimes.len() + self.inherited.len() + self.extensions.len()
    }
}

fn count_in<T: Ord>(multiset: &mut Multiset<T>, item: T, step: fn(usize, usize) -> usize) {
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
