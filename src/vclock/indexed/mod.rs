//! The versions of a large entry, indexed by path and by dot, so that one can be found or changed without decoding the others.
//!
//! The *base* stays packed, since a decoded version takes ten times the memory. Changes are kept beside it.

mod cardinality;
mod indexer;
mod ranks;
mod rebase;
#[cfg(test)]
mod tests;

pub use cardinality::PageRequest;
pub(crate) use cardinality::{Cardinality, MemberQuery, MemberReport, POSITION_BITS, member_position};
pub(crate) use indexer::Indexer;

use super::packed::{BLOCK_LEAVES, Blocks, Run};
use super::sorted::Ranking;
use super::version::Version;
use super::{
    Dot, DotSet, EXPIRY_PATH, Entry, Kind, LiveDots, Path, Selection, Size, Totals, Whole, at_path, has_rivals_anywhere,
    without_markers,
};
use crate::broken::mutant;
use bytes::Bytes;
use cardinality::Positions;
use ranks::scored_members;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};

/// Memory of an added version or a row of the totals, apart from its path and value.
const NODE_BYTES: usize = 384;
/// Each path of a selection decodes a block. This many versions may be decoded however small the entry is.
const DECODED_SLACK: u64 = 1_024 * BLOCK_LEAVES as u64;

#[derive(Debug)]
pub(crate) struct IndexedEntry {
    /// A valid entry in the general form.
    base: Bytes,
    /// The dots of the base, sorted, each with the number of its leaf.
    base_dots: Vec<(Dot, u32)>,
    /// For each block of the base, one bit per leaf that is still live.
    live: Vec<u16>,
    added: BTreeMap<(Path, Dot), Version>,
    added_paths: BTreeMap<Dot, Path>,
    /// The paths of the base, if the totals keep them alive.
    path_bytes: usize,
    largest_leaf: usize,
    totals: Totals,
    /// Members with values only below their own path.
    nested_members: usize,
    /// True if whole values are siblings at some path.
    has_rivals: bool,
    /// Built for the first page of members.
    positions: Option<Positions>,
    /// Built for the first query of a sorted set.
    ranking: Option<Ranking>,
    decoded: AtomicU64,
}

const _: () = assert!(BLOCK_LEAVES == u16::BITS as usize);

impl IndexedEntry {
    /// Indexes `entry`, whose encoding is `packed`. `None` if that is not in the general form.
    pub fn new(packed: Bytes, entry: &Entry) -> Option<IndexedEntry> {
        let mut indexer = Indexer::new(&packed);
        indexer.add(entry.live());
        indexer.finish(packed)
    }

    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// An upper bound on the bytes of one leaf's path and value.
    pub fn largest_leaf(&self) -> usize {
        self.largest_leaf
    }

    /// The encoded size of the base.
    pub fn base_bytes(&self) -> usize {
        self.base.len()
    }

    /// Approximate memory, without the paths and values of added versions.
    pub fn memory_bytes(&self) -> usize {
        let index = size_of_val(&self.base_dots[..]) + size_of_val(&self.live[..]);
        let index = index + self.positions.as_ref().map_or(0, Positions::memory_bytes);
        let index = index + self.ranking.as_ref().map_or(0, Ranking::memory_bytes);
        self.base.len() + index + self.path_bytes + (self.added.len() + self.totals.rows()) * NODE_BYTES
    }

    /// The number of versions decoded since the last call.
    pub fn take_decoded(&self) -> u64 {
        self.decoded.swap(0, Ordering::Relaxed)
    }

    /// All versions, with this explicit context.
    pub fn to_entry(&self, context: DotSet) -> Entry {
        let mut versions = Vec::with_capacity(self.totals.size().leaves);
        versions.extend(self.below(&Path::ROOT));
        Entry::from_sorted(versions, context)
    }

    /// The dots of the live versions, found without decoding any.
    pub fn live_dots(&self) -> LiveDots {
        let in_base = self.base_dots.iter().filter(|(_, leaf)| self.is_live(*leaf as usize)).map(|(dot, _)| dot);
        LiveDots {
            dots: in_base.chain(self.added_paths.keys()).copied().collect(),
            is_regular: self.totals.lifetimes.is_regular(),
            has_amounts: self.totals.has_amounts(),
        }
    }

    /// The selected versions, sorted, and the size of the others. `None` if the selection needs the whole entry, or costs more
    /// than decoding it.
    pub fn select(&self, selection: &Selection) -> Option<(Vec<Version>, Size)> {
        if (selection.is_sample && !self.totals.is_uniform()) || selection.sets.iter().any(|path| self.totals.has_set(path)) {
            return None;
        }
        if self.has_rivals {
            // Any path may be in conflict with its absence from a sibling.
            return None;
        }
        if selection.objects.contains(&Path::ROOT) && self.totals.is_partly_sorted() {
            // The witness could make the key look like a sorted set.
            return None;
        }

        let decoded_max = self.decoded.load(Ordering::Relaxed) + 2 * self.totals.size().leaves as u64 + DECODED_SLACK;
        let check_cost = || (self.decoded.load(Ordering::Relaxed) <= decoded_max).then_some(());

        let parents: BTreeSet<Path> = selection.subtrees.iter().chain(&selection.objects).filter_map(Path::parent).collect();
        let above = parents.iter().flat_map(Path::ancestors).chain(parents.iter().cloned());
        let mut versions = self.key_expiries();
        mutant!(PartLacksExtension, versions.clear());
        for path in above.chain(selection.objects.iter().cloned()).collect::<BTreeSet<Path>>() {
            check_cost()?;
            // A nested set has no version at its own path, yet competes with an object there.
            if selection.is_sample && !path.is_root() && self.totals.has_set(&path) {
                return None;
            }
            versions.extend(self.at(&path));
        }

        // An edit inside an array depends on every version that conflicts with the array. So does the choice between an
        // object and a value at its path.
        let competes = |version: &Version| {
            !matches!(version.kind, Kind::Term | Kind::EmptyMap)
                && !version.path.is_root()
                && (selection.is_sample || selection.objects.contains(&version.path))
        };
        let mut selection = selection.clone();
        for value in versions.iter().filter(|version| version.kind == Kind::Array || competes(version)) {
            selection.add_subtree(&value.path);
        }
        if selection.is_whole() {
            return None;
        }

        let mut previous: Option<&Path> = None;
        for path in &selection.subtrees {
            // The paths are sorted, so a nested subtree follows the one that already includes it.
            if previous.is_none_or(|previous| !previous.contains(path)) {
                check_cost()?;
                versions.extend(self.below(path));
                previous = Some(path);
            }
        }

        for path in &selection.objects {
            check_cost()?;
            let witness = self.below(path).find(|version| version.kind != Kind::Term && !selection.covers(&version.path));
            let witness = witness.or_else(|| self.below(path).find(|version| !selection.covers(&version.path)));
            versions.extend(witness.iter().flat_map(|witness| self.at(&witness.path)));
        }

        versions.sort_by(|a, b| (&a.path, a.dot).cmp(&(&b.path, b.dot)));
        versions.dedup_by_key(|version| version.dot);

        let all = self.totals.data_size();
        let selected = Size::measure(without_markers(&versions));
        Some((versions, Size { leaves: all.leaves - selected.leaves, bytes: all.bytes - selected.bytes }))
    }

    /// The versions with these dots, in any order.
    pub fn with_dots(&self, dots: &DotSet) -> Vec<Version> {
        let mut versions = Vec::from_iter(self.added_with_dots(dots).map(|(dot, path)| self.added[&(path.clone(), *dot)].clone()));
        versions.extend(self.decode_leaves(self.leaves_with_dots(dots).collect()));
        versions
    }

    /// The versions of these leaves of the base. Decodes each block once.
    fn decode_leaves(&self, mut leaves: Vec<usize>) -> Vec<Version> {
        let mut versions = Vec::with_capacity(leaves.len());
        leaves.sort_unstable();
        for in_block in leaves.chunk_by(|a, b| a / BLOCK_LEAVES == b / BLOCK_LEAVES) {
            let block = self.decode(&self.blocks(), in_block[0] / BLOCK_LEAVES, &[], |_| true).versions;
            versions.extend(in_block.iter().map(|leaf| block[leaf % BLOCK_LEAVES].clone()));
        }
        versions
    }

    /// The number of versions with these dots. Decodes none.
    pub(crate) fn count_dots(&self, dots: &DotSet) -> usize {
        self.added_with_dots(dots).count() + self.leaves_with_dots(dots).count()
    }

    fn added_with_dots<'a>(&'a self, dots: &'a DotSet) -> impl Iterator<Item = (&'a Dot, &'a Path)> {
        ranges(dots).flat_map(|range| self.added_paths.range(range))
    }

    /// The live leaves of the base with these dots.
    fn leaves_with_dots<'a>(&'a self, dots: &'a DotSet) -> impl Iterator<Item = usize> {
        let in_base = ranges(dots).flat_map(|range| {
            let from = self.base_dots.partition_point(|(dot, _)| dot < range.start());
            self.base_dots[from..].iter().take_while(move |(dot, _)| range.contains(dot))
        });
        in_base.map(|(_, leaf)| *leaf as usize).filter(|leaf| self.is_live(*leaf))
    }

    /// Removes live versions, then adds some whose dots are not live.
    pub fn change(&mut self, removed: &[Version], added: &[Version]) {
        let paths: BTreeSet<&Path> = removed.iter().chain(added).map(|version| &version.path).collect();
        self.nested_members -= self.count_nested(&paths);
        if let Some(positions) = &mut self.positions {
            positions.change(removed, added);
        }

        // The totals count whole paths, so each affected path is subtracted here and added again after the change.
        let mut at_paths: Vec<Version> = paths.iter().flat_map(|path| self.at(path)).collect();
        for versions in at_paths.chunk_by(|a, b| a.path == b.path) {
            self.totals.subtract(versions);
        }
        if let Some(ranking) = &mut self.ranking {
            for member in scored_members(&at_paths) {
                ranking.remove(&member);
            }
        }

        for Version { dot, .. } in removed {
            if let Some(path) = self.added_paths.remove(dot) {
                self.added.remove(&(path, *dot));
            } else if let Ok(at) = self.base_dots.binary_search_by_key(dot, |(dot, _)| *dot) {
                let leaf = self.base_dots[at].1 as usize;
                self.live[leaf / BLOCK_LEAVES] &= !(1 << (leaf % BLOCK_LEAVES));
            }
        }
        for version in added {
            self.largest_leaf = self.largest_leaf.max(version.path.as_bytes().len() + version.value.len());
            self.added_paths.insert(version.dot, version.path.clone());
            self.added.insert((version.path.clone(), version.dot), version.clone());
        }

        let removed: BTreeSet<Dot> = removed.iter().map(|version| version.dot).collect();
        at_paths.retain(|version| !removed.contains(&version.dot));
        at_paths.extend_from_slice(added);
        at_paths.sort_by(|a, b| (&a.path, a.dot).cmp(&(&b.path, b.dot)));
        for versions in at_paths.chunk_by(|a, b| a.path == b.path) {
            self.totals.add(versions);
        }
        if let Some(ranking) = &mut self.ranking {
            for member in scored_members(&at_paths) {
                ranking.insert(member);
            }
        }
        self.nested_members += self.count_nested(&paths);
        self.has_rivals = self.find_rivals(added);

        if paths.contains(&EXPIRY_PATH) && !self.totals.lifetimes.try_change(at_path(&at_paths, &EXPIRY_PATH)) {
            self.totals.lifetimes = Totals::of(&self.to_entry(DotSet::new())).lifetimes;
        }
    }

    /// Looks for rivals after a change. A new rivalry lies within a whole value that was added.
    fn find_rivals(&self, added: &[Version]) -> bool {
        if self.has_rivals {
            return has_rivals_anywhere(self.below(&Path::ROOT));
        }

        let mut wholes = BTreeSet::new();
        let firsts = added.iter().filter(|version| version.whole != Whole::NONE && wholes.insert(version.whole));
        firsts.filter_map(|first| first.whole.path_above(&first.path)).any(|path| has_rivals_anywhere(self.below(&path)))
    }

    /// The versions that every part of the entry needs to compute its expiries.
    pub fn key_expiries(&self) -> Vec<Version> {
        self.totals.lifetimes.of_key().to_vec()
    }

    fn at(&self, path: &Path) -> Vec<Version> {
        self.starting_at(path, |other| other == path.as_bytes()).collect()
    }

    fn below<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = Version> {
        self.starting_at(path, |other| other.starts_with(path.as_bytes()))
    }

    /// About `count` versions from this path on, with all of each path, and the next path if there is one.
    pub fn slice(&self, from: &Path, count: usize) -> (Vec<Version>, Option<Path>) {
        let mut versions: Vec<Version> = Vec::with_capacity(count.min(self.totals.size().leaves));
        for version in self.starting_at(from, |_| true) {
            if versions.len() >= count && versions.last().is_some_and(|last| last.path != version.path) {
                return (versions, Some(version.path));
            }
            versions.push(version);
        }
        (versions, None)
    }

    /// The versions that sort at or after `path`, in (path, dot) order. The wanted paths must be consecutive from there.
    fn starting_at<'a>(&'a self, path: &'a Path, is_wanted: impl Fn(&[u8]) -> bool + Copy) -> impl Iterator<Item = Version> {
        let blocks = self.blocks();
        let mut has_ended = false;
        let first = blocks.find(path).expect(VALID);
        let live_versions = move |block: usize| {
            if has_ended {
                return None;
            }

            let run = self.decode(&blocks, block, path.as_bytes(), is_wanted);
            has_ended = run.is_last;
            let numbered = (block * BLOCK_LEAVES + run.skipped..).zip(run.versions);
            Some(numbered.filter_map(|(leaf, version)| self.is_live(leaf).then_some(version)))
        };
        let mut base =
            (first..self.live.len()).filter(|block| self.live[*block] != 0).map_while(live_versions).flatten().peekable();

        let added = self.added.range((path.clone(), Dot::LOWEST)..).map(|(_, version)| version);
        let mut added = added.take_while(move |version| is_wanted(version.path.as_bytes())).peekable();

        std::iter::from_fn(move || {
            let is_first = |new: &&Version| base.peek().is_none_or(|old| (&new.path, new.dot) < (&old.path, old.dot));
            added.next_if(is_first).cloned().or_else(|| base.next())
        })
    }

    fn is_live(&self, leaf: usize) -> bool {
        self.live[leaf / BLOCK_LEAVES] >> (leaf % BLOCK_LEAVES) & 1 == 1
    }

    fn blocks(&self) -> Blocks<'_> {
        Blocks::new(&self.base).expect(VALID)
    }

    fn decode(&self, blocks: &Blocks<'_>, block: usize, from: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Run {
        self.decoded.fetch_add(BLOCK_LEAVES.min(self.base_dots.len() - block * BLOCK_LEAVES) as u64, Ordering::Relaxed);
        blocks.decode_run(block, from, is_wanted).expect(VALID)
    }
}

const VALID: &str = "the base was decoded in full when it was indexed";

fn ranges(dots: &DotSet) -> impl Iterator<Item = RangeInclusive<Dot>> {
    let intervals = dots.runs().flat_map(|(actor, run)| run.iter().map(move |interval| (actor, interval)));
    intervals.map(|(actor, interval)| Dot { actor, counter: interval.first }..=Dot { actor, counter: interval.last })
}
