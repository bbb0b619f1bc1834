//! Finds the keys that a test selects in a current index.

use super::table::{Current, Posting, Row, sort_prefix};
use crate::base::btree::{Reader, Sequence};
use crate::limits::QUERY_KEYS_MAX;
use crate::message::folders::Direction;
use crate::message::query::{FieldTest, IndexReport, IndexState, Search};
use crate::vclock::terms::{Rank, Ranks, TermRange};
use std::cmp::Ordering;
use std::ops::Range;

/// A key that a listing passes.
pub(super) struct Passed<'a> {
    /// Empty unless the order leads.
    pub term: &'a [u8],
    pub suffix: &'a [u8],
    /// False if it only counts as effort.
    pub is_selected: bool,
}

pub(super) type Source<'a> = Box<dyn Iterator<Item = Passed<'a>> + 'a>;

const UNKNOWN: &[u8] = &[Rank::Unknown as u8];

impl<'a> Current<'a> {
    pub fn report(self, test: &FieldTest) -> IndexReport {
        let postings: usize = test.ranges.iter().map(|range| self.window(range).len()).sum();
        let size = if test.is_negated { self.table().keys() } else { postings + self.unknown().len() };
        IndexReport { state: IndexState::Ready, size: size as u64, ranks: (postings == 0 || test.is_negated).then(|| self.ranks()) }
    }

    fn ranks(self) -> Ranks {
        let postings = &self.table().postings;
        let mut ranks = Ranks::default();
        let mut next = 0;
        while let Some(posting) = postings.records(next..postings.len()).next() {
            next = self.rank(&ranks.insert(Posting::read(posting).0));
        }
        ranks
    }

    /// True if some key has no place in the order of the terms.
    pub(super) fn has_unknown(self) -> bool {
        !self.unknown().is_empty()
    }

    fn unknown(self) -> Range<usize> {
        self.rank(UNKNOWN)..self.rank(&[Rank::Member as u8])
    }

    /// The indexes of the postings with these terms.
    fn window(self, range: &TermRange) -> Range<usize> {
        let start = self.rank(&range.low);
        start..self.rank(&range.high).max(start)
    }

    /// The number of postings with a lower term.
    fn rank(self, term: &[u8]) -> usize {
        self.table().postings.rank(Some(sort_prefix(term)), &|mut posting| posting.slice() < term)
    }

    /// The postings in a range, behind the cursor.
    pub(super) fn by_term(self, range: &TermRange, search: &Search) -> Source<'a> {
        let postings = self.postings_behind(self.window(range), &search.after.term, search);
        Box::new(postings.map(|(term, suffix)| Passed { term, suffix, is_selected: true }))
    }

    /// All keys behind the cursor.
    pub(super) fn by_key(self, search: &Search, is_selected: impl Fn(Row<'a>) -> bool + 'a) -> Source<'a> {
        let rows = &self.table().rows;
        let rows = behind(rows, 0..rows.len(), search, |mut row| compare_key(row.slice(), search)).map(Row::read);
        Box::new(rows.map(move |row| Passed { term: &[], suffix: row.suffix, is_selected: is_selected(row) }))
    }

    /// The keys behind the cursor that have a term of a condition, or one that is unknown.
    pub(super) fn by_condition(self, test: &'a FieldTest, search: &Search) -> Source<'a> {
        let (terms, spans): (Vec<_>, Vec<_>) = test.ranges.iter().partition(|range| range.is_one_term());
        let spans = Vec::from_iter(spans.into_iter().map(|range| self.window(range)));
        if spans.iter().map(Range::len).sum::<usize>() > QUERY_KEYS_MAX {
            return self.by_key(search, |row| test.has_term_among(row.terms()) || row.terms().any(|term| term == UNKNOWN));
        }

        // The postings of one term are in the order of their keys. The others have to be sorted.
        let direction = search.direction;
        let ahead = if direction == Direction::Forward { Ordering::Greater } else { Ordering::Less };
        let postings = spans.into_iter().flat_map(|span| self.table().postings.records(span).map(Posting::read));
        let mut sorted =
            Vec::from_iter(postings.filter(|(_, suffix)| search.after.key.is_empty() || compare_key(suffix, search) == ahead));
        sorted
            .sort_unstable_by(|(_, one), (_, other)| if direction == Direction::Forward { one.cmp(other) } else { other.cmp(one) });

        let windows = terms.into_iter().map(|range| (self.window(range), &range.low[..])).chain([(self.unknown(), UNKNOWN)]);
        let runs =
            windows.filter(|(window, _)| !window.is_empty()).map(|(window, term)| self.postings_behind(window, term, search));
        let runs = runs.chain([Box::new(sorted.into_iter()) as Postings<'a>]);
        merge(runs, direction)
    }

    /// The postings of a window that follow the cursor's key at this term.
    fn postings_behind(self, window: Range<usize>, term: &[u8], search: &Search) -> Postings<'a> {
        let compare = |posting: Reader<'_>| {
            let (own, suffix) = Posting::read(posting);
            own.cmp(term).then_with(|| compare_key(suffix, search))
        };
        Box::new(behind(&self.table().postings, window, search, compare).map(Posting::read))
    }
}

type Postings<'a> = Box<dyn Iterator<Item = (&'a [u8], &'a [u8])> + 'a>;

/// Compares a key with that of the cursor, which need not have the prefix.
fn compare_key(suffix: &[u8], search: &Search) -> Ordering {
    match search.after.key.strip_prefix(&search.prefix[..]) {
        Some(after) => suffix.cmp(after),
        None => search.prefix.cmp(&search.after.key),
    }
}

/// The records of a window that follow the cursor, in the direction of the search. `compare` orders a record relative to the cursor.
fn behind<'a, T>(
    sequence: &'a Sequence<T>,
    Range { start, end }: Range<usize>,
    search: &Search,
    compare: impl Fn(Reader<'_>) -> Ordering,
) -> Box<dyn Iterator<Item = Reader<'a>> + 'a> {
    let cut = |is_before: fn(Ordering) -> bool| {
        (!search.after.key.is_empty()).then(|| sequence.rank(None, &|record| is_before(compare(record))).clamp(start, end))
    };
    match search.direction {
        Direction::Forward => Box::new(sequence.records(cut(Ordering::is_le).unwrap_or(start)..end)),
        Direction::Reverse => Box::new(sequence.records(start..cut(Ordering::is_lt).unwrap_or(end)).rev()),
    }
}

/// The distinct keys of runs that are sorted by key.
fn merge<'a>(runs: impl Iterator<Item = Postings<'a>>, direction: Direction) -> Source<'a> {
    let mut runs = Vec::from_iter(runs.map(Iterator::peekable));
    Box::new(std::iter::from_fn(move || {
        let heads = runs.iter_mut().filter_map(|run| run.peek().map(|(_, suffix)| *suffix));
        let suffix = if direction == Direction::Forward { heads.min() } else { heads.max() }?;
        for run in &mut runs {
            while run.next_if(|(_, head)| *head == suffix).is_some() {}
        }
        Some(Passed { term: &[], suffix, is_selected: true })
    }))
}
