//! Counts and pages of a collection's members, which are the children of its root.
//!
//! Pages follow the order of the members' hashes. A position in that order needs no state, means the same on every peer, and stays
//! valid while members are added and removed.

use super::{IndexedEntry, VALID};
use crate::vclock::packed::VersionRef;
use crate::vclock::path::segment_name;
use crate::vclock::sorted::{RankQuery, Ranked};
use crate::vclock::version::Version;
use crate::vclock::{Dot, DotSet, Kind, Path, Selection, element_member};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use twox_hash::XxHash3_64;

/// A page of members.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    /// The lowest position.
    pub from: u64,
    /// The number of members wanted; 0 for none.
    pub members: u32,
}

/// Facts about all members of a collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Cardinality {
    pub members: u32,
    /// True for an object whose members are all strings.
    pub has_only_strings: bool,
    /// The last position of the requested page; `u64::MAX` if no member follows.
    pub page_end: u64,
}

/// A read that depends on all members of a collection, but returns few.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MemberQuery {
    Page(PageRequest),
    Ranks(Box<RankQuery>),
}

/// The result of the [`MemberQuery`] of the same name.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum MemberReport {
    Page(Cardinality),
    Ranks(Ranked),
}

/// The versions below the root, by the position of their member.
#[derive(Debug)]
pub(super) struct Positions {
    /// The leaves of the base, live or not. Sorted.
    base: Vec<(u64, u32)>,
    added: BTreeSet<(u64, Dot)>,
}

/// Languages without integers keep a number of this width exact.
pub(crate) const POSITION_BITS: u32 = 52;

pub(crate) fn member_position(member: &[u8]) -> u64 {
    XxHash3_64::oneshot(member) >> (u64::BITS - POSITION_BITS)
}

/// The position of the member that an encoded path leads into; `None` for the root.
fn position_of(path: &[u8]) -> Option<u64> {
    let name = &path[..memchr::memchr(0, path)?];
    let is_verbatim = name.iter().all(|byte| (2..0xf4).contains(byte));
    Some(if is_verbatim { member_position(name) } else { member_position(&element_member(&segment_name(name))) })
}

impl Positions {
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.base[..]) + 2 * self.added.len() * size_of::<(u64, Dot)>()
    }

    pub fn change(&mut self, removed: &[Version], added: &[Version]) {
        let row = |version: &Version| Some((position_of(version.path.as_bytes())?, version.dot));
        for row in removed.iter().filter_map(row) {
            self.added.remove(&row);
        }
        self.added.extend(added.iter().filter_map(row));
    }
}

impl IndexedEntry {
    /// The result, and a sample of the value. `None` if finding it needs the whole entry.
    pub fn query_members(&mut self, query: &MemberQuery) -> Option<(MemberReport, Vec<Version>)> {
        match query {
            MemberQuery::Page(page) => {
                self.cardinality(*page).map(|(cardinality, sample)| (MemberReport::Page(cardinality), sample))
            }
            MemberQuery::Ranks(query) => self.ranks(query).map(|(ranked, sample)| (MemberReport::Ranks(ranked), sample)),
        }
    }

    /// The cardinality, and a sample that has the members of the page. `None` if finding them needs the whole entry.
    pub fn cardinality(&mut self, page: PageRequest) -> Option<(Cardinality, Vec<Version>)> {
        let (mut versions, _) = self.select(&Selection::summary())?;
        let counts = self.totals.members();
        let members = counts.flat + self.nested_members;
        // If a member is both a string and an object, its newest version decides.
        if counts.strings == members && counts.nested_versions > 0 {
            return None;
        }

        let page_end = if page.members == 0 { u64::MAX } else { self.add_page(page, &mut versions) };
        Some((Cardinality { members: members as u32, has_only_strings: counts.strings == members, page_end }, versions))
    }

    /// Returns the last position of the page.
    fn add_page(&mut self, page: PageRequest, versions: &mut Vec<Version>) -> u64 {
        let positions = self.positions.take().unwrap_or_else(|| self.index_positions());
        let base = positions.base[positions.base.partition_point(|(position, _)| *position < page.from)..].iter();
        let base = base.filter(|(_, leaf)| self.is_live(*leaf as usize));
        let added = positions.added.range((page.from, Dot::LOWEST)..);

        // One extra member shows whether this page is the last.
        let wanted = page.members as usize + 1;
        let mut ahead: BTreeSet<u64> = distinct(base.clone().map(|row| row.0)).take(wanted).collect();
        ahead.extend(distinct(added.clone().map(|row| row.0)).take(wanted));
        let end = ahead.iter().nth(wanted - 1).map_or(u64::MAX, |next| next - 1);

        let dots: DotSet = added.take_while(|row| row.0 <= end).map(|row| row.1).collect();
        versions.extend(self.with_dots(&dots));
        versions.extend(self.decode_leaves(base.take_while(|row| row.0 <= end).map(|row| row.1 as usize).collect()));

        self.positions = Some(positions);
        end
    }

    fn index_positions(&self) -> Positions {
        let mut base = Vec::with_capacity(self.base_dots.len());
        let mut leaf = 0;
        let visit = |version: VersionRef<'_>| {
            if let Some(position) = position_of(version.path) {
                base.push((position, leaf));
            }
            leaf += 1;
        };
        self.blocks().for_each_leaf(visit).expect(VALID);
        base.sort_unstable_by_key(|(position, _)| *position);

        let added = self.added.keys().filter_map(|(path, dot)| Some((position_of(path.as_bytes())?, *dot)));
        Positions { base, added: added.collect() }
    }

    /// How many of the members at these paths have values only below their own path.
    pub(super) fn count_nested(&self, paths: &BTreeSet<&Path>) -> usize {
        if self.totals.members().nested_versions == 0 {
            return 0;
        }

        let members: BTreeSet<Path> = paths.iter().filter_map(|path| path.first_segment()).collect();
        let first_value = |member: &Path| self.below(member).find(|version| version.kind != Kind::Term);
        members.iter().filter(|member| first_value(member).is_some_and(|version| version.path != **member)).count()
    }
}

fn distinct(sorted: impl Iterator<Item = u64>) -> impl Iterator<Item = u64> {
    let mut previous = None;
    sorted.filter(move |position| previous.replace(*position) != Some(*position))
}
