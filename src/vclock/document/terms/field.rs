//! The terms of one replica's document at one path.

use super::{Rank, Scalar, is_cut, member_term};
use crate::broken::{mutant, unless_mutant};
use crate::vclock::document::json_text;
use crate::vclock::document::render::candidates::{Candidate, Shape, candidates};
use crate::vclock::document::render::{bytes_text, last_member, sum};
use crate::vclock::{Entry, Kind, Path, Selection};

/// A field with more terms, or a collection with as many members, has [`Rank::Unknown`] instead.
const TERMS_MAX: usize = 1_000;

/// The terms of every sibling, expired or not. A merge invents no version, so each term of a merged document is one that some
/// replica has, unless one has [`Rank::Unknown`].
#[derive(PartialEq, Debug)]
pub(crate) struct FieldTerms {
    /// Sorted and distinct. A missing field has none.
    pub terms: Vec<Vec<u8>>,
    /// True if they decide every condition until a version expires: there are no siblings, and no term is cut.
    pub is_exact: bool,
}

impl FieldTerms {
    /// For a value that has not been read.
    pub fn unknown() -> FieldTerms {
        FieldTerms { terms: vec![vec![Rank::Unknown as u8]], is_exact: false }
    }

    /// Adds the versions that [`FieldTerms::of`] needs.
    pub fn select(selection: &mut Selection, path: &Path) {
        selection.add_subtree(path);
        selection.add_sets_above(path);
        path.ancestors().for_each(|ancestor| selection.add_object(&ancestor));
    }

    pub fn of(entry: &Entry, path: &Path) -> FieldTerms {
        let mut versions = Vec::from_iter(entry.live());
        versions.retain(|version| version.kind != Kind::Term);
        let mut field = FieldTerms { terms: Vec::new(), is_exact: !versions.is_empty() };

        for at in path.ancestors().chain([path.clone()]) {
            // An element belongs to the set above it.
            versions.retain(|version| at.contains(&version.path) && (version.kind != Kind::Element || version.path != at));
            let siblings = candidates(&versions, at.as_bytes().len());
            field.is_exact &= siblings.len() <= 1;

            for sibling in siblings.iter().take(unless_mutant!(OneSiblingIndexed, siblings.len(), 1)) {
                if at == *path { field.add_value(sibling, &at) } else { field.add_ancestor(sibling, &at, path) }
            }
        }

        field.terms.sort_unstable();
        field.terms.dedup();
        field.is_exact &= unless_mutant!(CutTermTrusted, !field.terms.iter().any(|term| is_cut(term)), true);
        if field.terms.len() > TERMS_MAX { FieldTerms::unknown() } else { field }
    }

    fn add_ancestor(&mut self, ancestor: &Candidate<'_>, at: &Path, path: &Path) {
        let first = ancestor.versions[0];
        match (ancestor.shape, first.kind) {
            (Shape::Leaf, Kind::Array) if let Some(element) = first.array_element(path) => self.add_json(&element),
            (Shape::Leaf, Kind::Bytes | Kind::Typed) if at.is_root() => self.add_rank(Rank::Bytes),
            // Inside a document a set is an array, whose positions shift in a merge.
            (Shape::Set, _) if !at.is_root() => {
                mutant!(SetPositionIndexed, return);
                self.add_unknown();
            }
            _ => {}
        }
    }

    fn add_value(&mut self, value: &Candidate<'_>, at: &Path) {
        let first = value.versions[0];
        match (value.shape, first.kind) {
            (Shape::Leaf, Kind::Scalar | Kind::Array) => self.add_json(&first.value),
            (Shape::Leaf, Kind::Bytes | Kind::Typed) if at.is_root() => self.add_rank(Rank::Bytes),
            (Shape::Leaf, _) => self.add_unknown(),
            (Shape::Map, _) => self.add_rank(Rank::Object),
            (Shape::Counter, _) => {
                self.add_json(sum(&value.versions).to_string().as_bytes());
                mutant!(CounterIndexedBySum, return);
                self.add_rank(Rank::Unknown);
            }
            (Shape::Set, _) if value.versions.len() >= TERMS_MAX => self.add_unknown(),
            (Shape::Set, _) => {
                self.add_rank(Rank::Array);
                for member in value.versions.iter().map(|element| last_member(&element.path)) {
                    self.is_exact &= str::from_utf8(&member).is_ok();
                    self.terms.push(member_term(&Scalar::String(bytes_text(&member)).term()));
                }
            }
        }
    }

    fn add_json(&mut self, json: &[u8]) {
        match str::from_utf8(json).ok().and_then(Scalar::of) {
            Some(scalar) => self.terms.push(scalar.term()),
            None if json.starts_with(b"{") => self.add_rank(Rank::Object),
            None if let Some(elements) = json_text::elements(json).filter(|elements| elements.len() < TERMS_MAX) => {
                self.add_rank(Rank::Array);
                self.terms.extend(elements.into_iter().filter_map(Scalar::of).map(|member| member_term(&member.term())));
            }
            None => self.add_unknown(),
        }
    }

    fn add_rank(&mut self, rank: Rank) {
        self.terms.push(vec![rank as u8]);
    }

    fn add_unknown(&mut self) {
        self.add_rank(Rank::Unknown);
        self.is_exact = false;
    }
}
