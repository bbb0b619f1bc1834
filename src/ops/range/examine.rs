//! Decides the candidates of a round until the page is full, and reads the values that this takes.

use super::{Entries, Match, Range};
use crate::base::concurrent::for_each_concurrent;
use crate::broken::{mutant, unless_mutant};
use crate::filter::Diagnosis;
use crate::limits::{BATCH_IN_FLIGHT_MAX, SCAN_EXAMINED_BYTES_MAX, SCAN_EXAMINED_KEYS_MAX};
use crate::message::query::{Candidate, Position};
use crate::message::{Failure, Found, Quorum};
use crate::ops::siblings::whole_values_bytes;
use crate::ops::{Backend, Consistency, Projection, Read, Runtime};
use bytes::Bytes;
use std::time::Duration;

/// The keys that are read together at first. Later reads double that, as far as the sizes of the values allow.
const FIRST_READ_KEYS: usize = 16;

/// A page that is being filled. Sizes are in bytes.
#[derive(Default)]
pub(super) struct Progress {
    pub page: Entries,
    kept_bytes: usize,
    examined_bytes: usize,
    largest_bytes: usize,
    /// When the page must end, on the runtime's monotonic clock.
    pub due: Duration,
    pub is_late: bool,
}

/// A candidate that has been decided.
struct Decided {
    /// The size of its value, if that was examined.
    bytes: Option<usize>,
    /// `None` if the key does not match, or has been deleted since it was listed.
    matched: Option<Match>,
}

/// The candidates of a round, each with its result once that is known.
struct Examination<'a> {
    range: &'a Range,
    candidates: &'a [Candidate],
    results: Vec<Option<Result<Decided, Failure>>>,
    /// True if the order has led, so that a key belongs on the page only at the term by which it was listed.
    keeps_terms: bool,
}

impl Progress {
    pub fn until(due: Duration) -> Progress {
        Progress { due, ..Progress::default() }
    }

    fn add(&mut self, Decided { bytes, matched }: Decided) {
        self.kept_bytes += matched.as_ref().map_or(0, Match::bytes);
        self.page.effort.diagnosis.has_match |= matched.is_some();
        self.page.matches.extend(matched);
        if let Some(bytes) = bytes {
            self.page.effort.diagnosis.examined += 1;
            self.examined_bytes += bytes;
            self.largest_bytes = self.largest_bytes.max(bytes);
        }
    }
}

impl Range {
    pub(super) fn is_full(&self, progress: &Progress) -> bool {
        progress.is_late
            || progress.page.matches.len() >= self.scan.page_keys as usize
            || progress.kept_bytes >= self.page_bytes.max(1)
            || progress.page.effort.diagnosis.examined >= SCAN_EXAMINED_KEYS_MAX
            || progress.examined_bytes >= SCAN_EXAMINED_BYTES_MAX
    }

    /// Decides the candidates in order until the page is full, and returns their number. Requires: it is not full yet.
    pub(super) async fn examine(
        &self,
        backend: &impl Backend,
        candidates: &mut [Candidate],
        keeps_terms: bool,
        progress: &mut Progress,
    ) -> Result<usize, Failure> {
        let mut values = Vec::from_iter(candidates.iter_mut().map(|candidate| candidate.found.take()));
        let results = candidates.iter().map(|_| None).collect();
        let mut examination = Examination { range: self, candidates, results, keeps_terms };

        let mut count = 0;
        while count < values.len() && !self.is_full(progress) {
            let candidate = &examination.candidates[count];
            let decided = match (examination.results[count].take(), values[count].take()) {
                (Some(result), _) => result?,
                (None, None) if self.needs_value(candidate) => {
                    let unread = (count..values.len()).filter(|index| values[*index].is_none());
                    Box::pin(examination.read_ahead(backend, unread.collect(), progress)).await;
                    continue;
                }
                (None, None) => Decided { bytes: None, matched: Some(self.to_match(&candidate.position, None)) },
                (None, Some(found)) if candidate.is_match => {
                    let bytes = Some(found.approximate_bytes());
                    Decided { bytes, matched: Some(self.to_match(&candidate.position, Some(*found))) }
                }
                (None, Some(found)) => examination.judge(count, Some(*found), &mut progress.page.effort.diagnosis),
            };

            progress.add(decided);
            count += 1;
            progress.is_late = examination.results.get(count).is_some_and(Option::is_none)
                && values[count].is_none()
                && self.needs_value(&examination.candidates[count])
                && backend.runtime().monotonic() >= progress.due;
        }
        Ok(count)
    }

    fn needs_value(&self, candidate: &Candidate) -> bool {
        !candidate.is_match || self.projection != Projection::Nothing
    }

    /// It copies the position, so that a selective page does not keep all of its listings in memory.
    fn to_match(&self, Position { term, key }: &Position, found: Option<Found>) -> Match {
        let mut key = Bytes::from([&term[..], key].concat());
        let found = found.and_then(|found| self.projection.apply(found));
        let copied = found.as_ref().filter(|found| self.copies_siblings && !found.conflicts.is_empty());
        Match { term: key.split_to(term.len()), key, copied_bytes: copied.map_or(0, whole_values_bytes), found }
    }

    async fn read_one(&self, backend: &impl Backend, key: Bytes) -> Result<Option<Found>, Failure> {
        let mut read = Read { key, deadline_ms: self.scan.deadline_ms, ..self.read.clone() };
        read.set_quorum(self.scan.r);
        if !self.filter.is_empty() {
            // A fallback node's stale value could hide a key that matches, and nothing would tell the caller.
            read.require(Consistency::Strict);
            mutant!(FilterAtOneReplica, read.r = Quorum::Exactly(1));
        }

        Ok(read.send(backend).await?.into_found())
    }
}

impl Examination<'_> {
    /// Reads the first of these candidates, and those after it that arrive before the page would be full or late.
    async fn read_ahead(&mut self, backend: &impl Backend, mut indexes: Vec<usize>, progress: &mut Progress) {
        let (range, candidates) = (self.range, self.candidates);
        let diagnosis = &mut progress.page.effort.diagnosis;
        // Values that arrive after the page has filled are wasted, and take memory meanwhile.
        let room = range.page_bytes.saturating_sub(progress.kept_bytes);
        indexes.retain(|index| self.results[*index].is_none() && range.needs_value(&candidates[*index]));
        indexes.truncate(diagnosis.examined.max(FIRST_READ_KEYS).min(room / progress.largest_bytes.max(1) + 1));
        // Otherwise a slow listing would leave one key for each page.
        let due = if diagnosis.examined == 0 { Duration::MAX } else { progress.due };

        let reads = (0..indexes.len()).map(|nth| range.read_one(backend, candidates[indexes[nth]].position.key.clone()));
        let mut kept_bytes = 0;
        for_each_concurrent(BATCH_IN_FLIGHT_MAX, reads, |nth, result| {
            let has_failed = result.is_err();
            if kept_bytes <= room || nth == 0 {
                let result = result.map(|found| self.judge(indexes[nth], found, diagnosis));
                if let Ok(Decided { matched: Some(matched), .. }) = &result {
                    kept_bytes += matched.bytes();
                }
                self.results[indexes[nth]] = Some(result);
            }
            self.results[indexes[0]].is_none() || (kept_bytes <= room && !has_failed && backend.runtime().monotonic() < due)
        })
        .await;
    }

    fn judge(&self, index: usize, found: Option<Found>, diagnosis: &mut Diagnosis) -> Decided {
        let Range { filter, scan, .. } = self.range;
        let listed = &self.candidates[index].position;
        let Some(found) = found else { return Decided { bytes: Some(listed.key.len()), matched: None } };
        let bytes = Some(listed.key.len() + found.approximate_bytes());
        diagnosis.observe(filter, &found);

        // A key that has moved is listed at its new term too.
        let is_in_place = |term: &Vec<u8>| unless_mutant!(MovedKeyKeepsPlace, !self.keeps_terms || *term == listed.term, true);
        let term = filter.term_if_matching(&found, scan.direction).filter(is_in_place);
        let position = term.map(|term| Position { term: term.into(), key: listed.key.clone() });
        Decided { bytes, matched: position.map(|position| self.range.to_match(&position, Some(found))) }
    }
}
