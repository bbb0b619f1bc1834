//! Builds the index of an entry, all at once or a few paths at a time.

use super::IndexedEntry;
use crate::vclock::packed::{BLOCK_LEAVES, Blocks};
use crate::vclock::version::Version;
use crate::vclock::whole::RivalSearch;
use crate::vclock::{Dot, EXPIRY_PATH, Kind, Path, Totals, select};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

#[derive(Default, Debug)]
pub(crate) struct Indexer {
    dots: Vec<(Dot, u32)>,
    totals: Totals,
    path_bytes: usize,
    largest_leaf: usize,
    has_nested_set: bool,
    nested_members: usize,
    rivals: RivalSearch,
    has_rivals: bool,
    /// The member of the last value.
    member: Path,
}

impl Indexer {
    /// `packed` is the encoding of the versions that will be added. If it is invalid, decoding them fails later.
    pub fn new(packed: &Bytes) -> Indexer {
        let of_key = select(packed, &EXPIRY_PATH).unwrap_or_default();
        Indexer { totals: Totals::new(of_key.live()), ..Indexer::default() }
    }

    /// Adds all versions of the next paths.
    pub fn add(&mut self, versions: &[Version]) {
        let first_leaf = self.dots.len() as u32;
        self.dots.extend(versions.iter().map(|version| version.dot).zip(first_leaf..));
        for versions in versions.chunk_by(|a, b| a.path == b.path) {
            self.totals.add(versions);
        }

        self.has_rivals = self.has_rivals || versions.iter().any(|version| self.rivals.add(version));

        for Version { path, kind, value, .. } in versions {
            self.largest_leaf = self.largest_leaf.max(path.as_bytes().len() + value.len());
            self.path_bytes += path.as_bytes().len();
            self.has_nested_set |= *kind == Kind::Element && path.depth() > 1;
            if *kind != Kind::Term && (self.member.is_root() || !self.member.contains(path)) {
                self.member = path.first_segment().unwrap_or_default();
                self.nested_members += usize::from(self.member != *path);
            }
        }
    }

    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// `packed` is the encoding of the added versions. `None` if that is not in the general form.
    pub fn finish(mut self, packed: Bytes) -> Option<IndexedEntry> {
        Blocks::new(&packed).ok()?;

        self.dots.sort_unstable();
        self.dots.shrink_to_fit();
        Some(IndexedEntry {
            base: packed,
            live: vec![u16::MAX; self.dots.len().div_ceil(BLOCK_LEAVES)],
            base_dots: self.dots,
            added: BTreeMap::new(),
            added_paths: BTreeMap::new(),
            path_bytes: if self.has_nested_set { self.path_bytes } else { 0 },
            nested_members: self.nested_members,
            has_rivals: self.has_rivals,
            largest_leaf: self.largest_leaf,
            totals: self.totals,
            positions: None,
            ranking: None,
            decoded: AtomicU64::new(0),
        })
    }
}
