//! An owner's listing for a query, from its current indexes.

use super::lookup::{Passed, Source};
use super::table::{Current, Row};
use crate::broken::{mutant, unless_mutant};
use crate::message::query::{FieldTest, Lead, OwnerListing, Position, QueryAsk, Sighting, Verdict};
use crate::storage::index::Index;
use crate::vclock::ExpiresAt;
use bytes::BytesMut;

/// Most listings fit one buffer of this size (bytes).
const BUFFER_BYTES: usize = 8 << 10;

pub(in crate::storage) struct Lister<'a> {
    pub index: &'a Index,
    pub ask: &'a QueryAsk,
    /// Each test, with its index if that is current.
    pub tests: Vec<(&'a FieldTest, Option<Current<'a>>)>,
}

/// The verdict on a key, from its rows in all indexes of a search.
struct Judged<'a> {
    /// Any one of them.
    row: Row<'a>,
    verdict: Verdict,
    /// The term of the order, if the verdict is yes.
    term: &'a [u8],
}

impl<'a> Lister<'a> {
    /// True if the order is to lead, but its index cannot place every key.
    pub fn lacks_order(&self) -> bool {
        let can_lead = |current: Current<'_>| unless_mutant!(CountersOrderedBySum, !current.has_unknown(), true);
        self.ask.search.lead == Lead::Order && !self.tests.last().and_then(|(_, current)| *current).is_some_and(can_lead)
    }

    /// Adds the sightings and the end. Returns false if no index is current.
    pub fn list(&self, listing: &mut OwnerListing) -> bool {
        let search = &self.ask.search;
        let Some(source) = self.source() else { return false };
        let mut source = source.peekable();

        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        let mut position_of = |term: &[u8], suffix: &[u8]| {
            [term, &search.prefix, suffix].into_iter().for_each(|part| buffer.extend_from_slice(part));
            Position { term: buffer.split_to(term.len()).freeze(), key: buffer.split().freeze() }
        };

        let mut passed_keys = 0;
        let mut possible_matches = 0;
        let mut bytes = 0;
        while let Some(Passed { term, suffix, is_selected }) = source.next() {
            passed_keys += 1;
            if let Some(judged) = is_selected.then(|| self.judge(suffix)).flatten().filter(|judged| self.is_listed(judged)) {
                let position = position_of(if search.lead == Lead::Order { term } else { judged.term }, suffix);
                let verdict = self.after_expiry(&judged, &position.key);
                possible_matches += u32::from(verdict != Verdict::No);
                bytes += size_of::<Sighting>() + position.term.len() + position.key.len();
                listing.sightings.push(Sighting { position, hash: judged.row.hash, verdict });
            }

            if possible_matches >= search.limit || passed_keys >= search.effort || bytes >= search.listing_bytes_max() {
                listing.end = source.peek().map(|_| position_of(term, suffix));
                break;
            }
        }
        true
    }

    fn source(&self) -> Option<Source<'a>> {
        let search = &self.ask.search;
        Some(match search.lead_index().map(|index| self.tests[index]) {
            Some((test, Some(current))) if search.lead == Lead::Order => current.by_term(&test.ranges[0], search),
            Some((test, Some(current))) if !test.is_negated => current.by_condition(test, search),
            // The delete of a field may be at one owner, and the rest of its document at another. So `missing` selects every key.
            _ => self.tests.iter().find_map(|(_, current)| *current)?.by_key(search, |_| true),
        })
    }

    fn is_listed(&self, judged: &Judged<'_>) -> bool {
        mutant!(
            OwnersTestAllConditions,
            if judged.verdict == Verdict::No {
                return false;
            }
        );
        self.ask.partitions.binary_search(&judged.row.partition.0).is_ok()
    }

    fn judge(&self, suffix: &[u8]) -> Option<Judged<'a>> {
        // The lead comes last, since it rarely fails.
        let lead = self.ask.search.lead_index();
        let indexes = (0..self.tests.len()).filter(|index| Some(*index) != lead).chain(lead);

        let mut last_row = None;
        let mut verdict = Verdict::Yes;
        let mut term: &[u8] = &[];
        for index in indexes {
            let (test, current) = self.tests[index];
            let row = current.and_then(|current| current.table().row(suffix));
            last_row = row.or(last_row);

            match row.filter(|row| row.is_exact) {
                None => verdict = Verdict::Unsure,
                Some(row) if test.has_term_among(row.terms()) == test.is_negated => {
                    return Some(Judged { row, verdict: Verdict::No, term: &[] });
                }
                Some(row) if index == self.ask.search.conditions.len() => term = row.terms().next().unwrap_or_default(),
                Some(_) => {}
            }
        }
        Some(Judged { row: last_row?, verdict, term })
    }

    /// Rows have the terms of expired versions too.
    fn after_expiry(&self, judged: &Judged<'_>, key: &[u8]) -> Verdict {
        let has_passed = |time_ms: u64| ExpiresAt::from_stored(time_ms).has_passed(self.ask.wall_ms);
        let partition = self.index.partition(judged.row.partition);
        match partition
            .earliest_expiry_ms()
            .filter(|time_ms| *time_ms <= self.ask.wall_ms)
            .and_then(|_| partition.trie().expiry(key))
        {
            Some(expiry) if has_passed(expiry.hidden_ms) => Verdict::No,
            Some(expiry) if unless_mutant!(VerdictOutlivesExpiry, has_passed(expiry.first_ms), false) => Verdict::Unsure,
            _ => judged.verdict,
        }
    }
}
