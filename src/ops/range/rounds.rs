//! Asks for the candidates of one round, and chooses the lead of the next.

use super::Range;
use super::examine::Progress;
use crate::broken::unless_mutant;
use crate::limits::{QUERY_KEYS_MAX, QUERY_VALUES_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::query::{Candidate, IndexState, Lead, Position, Queried, Query, Search, Statistics};
use crate::message::{Failure, FailureKind, Reply, Request};
use crate::ops::{Backend, Projection, Runtime, Scan, unexpected};

/// In its first round an owner passes this many keys for each that is wanted. A poor lead then wastes little.
const EFFORT_PER_KEY: usize = 16;
const EFFORT_MIN: usize = 256;
/// Each further round passes this many times as many.
const EFFORT_GROWTH: usize = 4;

/// The result of a round, apart from its matches.
pub(super) struct Round {
    /// True if keys may follow the search's new position.
    pub has_more: bool,
    pub statistics: Statistics,
}

impl Range {
    /// The search from the scan's position. It begins with the first condition that names its values.
    pub(super) fn search_by_key(&self) -> Search {
        let (conditions, order) = self.filter.to_tests();
        let is_equality = |index: &usize| conditions[*index].ranges.iter().all(|range| range.is_one_term());
        let leads = || (0..conditions.len()).filter(|index| !conditions[*index].is_negated);
        let lead = leads().find(is_equality).or(leads().next()).map_or(Lead::Keys, |index| Lead::Condition(index as u8));

        let Scan { prefix, after, direction, .. } = self.scan.clone();
        Search { prefix, conditions, order, lead, after: Position::of_key(after), direction, limit: 0, effort: 0, token: 0 }
    }

    /// Adds the matches of a round to a page, and moves the search behind the last key that has been dealt with.
    pub(super) async fn round(
        &self,
        backend: &impl Backend,
        search: &mut Search,
        progress: &mut Progress,
    ) -> Result<Round, Failure> {
        self.size_round(search, progress);
        let Queried { mut candidates, mut end, listed, statistics } = self.ask(backend, search).await?;
        if end.as_ref().is_some_and(|end| search.compare(end, &search.after).is_le()) {
            return Err(Scan::stuck_cursor());
        }
        candidates.truncate(candidates.partition_point(|candidate| self.scan.is_before_end(&candidate.position.key)));
        end.take_if(|end| !self.scan.is_before_end(&end.key));
        if !self.read.session.is_empty() {
            // Only a read can wait for the versions of a session.
            for candidate in &mut candidates {
                (candidate.found, candidate.is_match) = (None, self.filter.is_empty());
            }
        }

        let effort = &mut progress.page.effort;
        effort.listed += u64::from(listed);
        effort.index = effort.index.max(statistics.state());
        effort.diagnosis.observe_indexes(&self.filter, &statistics);

        let count = self.examine(backend, &mut candidates, search.lead == Lead::Order, progress).await?;
        if unless_mutant!(RangeSkipsUnreadKeys, count < candidates.len(), false) {
            end = Some(candidates.swap_remove(count - 1).position);
        }
        progress.is_late = backend.runtime().monotonic() >= progress.due;

        let has_more = end.is_some();
        search.after = end.unwrap_or_default();
        Ok(Round { has_more, statistics })
    }

    fn size_round(&self, search: &mut Search, progress: &Progress) {
        let effort = &progress.page.effort;
        let matches = progress.page.matches.len();
        // The more values have failed, the more candidates it takes to fill the page.
        let wanted = (self.scan.page_keys as usize - matches).max(effort.diagnosis.examined.saturating_sub(matches));

        let needs_values = self.projection != Projection::Nothing || effort.index.is_some_and(|state| state != IndexState::Ready);
        let limit = wanted.min(if needs_values { QUERY_VALUES_MAX } else { QUERY_KEYS_MAX });
        search.limit = limit as u32;
        search.effort =
            (EFFORT_GROWTH * search.effort as usize).max(EFFORT_PER_KEY * limit).clamp(EFFORT_MIN, QUERY_KEYS_MAX) as u32;
    }

    async fn ask(&self, backend: &impl Backend, search: &Search) -> Result<Queried, Failure> {
        let query = Query {
            search: search.clone(),
            r: self.scan.r,
            deadline_ms: self.scan.deadline_ms,
            wants_values: self.projection != Projection::Nothing,
            wants_context: self.read.wants_context,
            last_writer_wins: self.read.last_writer_wins,
        };
        match backend.call(Request::Query(Box::new(query))).await {
            Reply::Queried(queried) => Ok(*queried),
            // A cluster that has yet to be upgraded knows no queries. It refuses a plain listing for any other such reason.
            Reply::Failed(failure) if failure.kind == FailureKind::BadRequest => Box::pin(self.list_plainly(backend, search)).await,
            other => Err(unexpected(other)),
        }
    }

    async fn list_plainly(&self, backend: &impl Backend, search: &Search) -> Result<Queried, Failure> {
        if search.lead == Lead::Order {
            return Ok(Queried { statistics: Statistics { lacks_order: true, ..Statistics::default() }, ..Queried::default() });
        }

        let page_keys = search.limit.min(SCAN_PAGE_KEYS_MAX as u32);
        let page = Scan { after: search.after.key.clone(), page_keys, ..self.scan.clone() }.page(backend).await?;
        let candidate = |key| Candidate { position: Position::of_key(key), is_match: self.filter.is_empty(), found: None };
        Ok(Queried {
            listed: page.keys.len() as u32,
            candidates: page.keys.into_iter().map(candidate).collect(),
            end: page.next.map(|next| Position::of_key(next.after)),
            statistics: Statistics::default(),
        })
    }
}

/// The condition that lists the fewest keys, and their number. `None` unless one has an index to list by.
pub(super) fn rarest_condition(search: &Search, statistics: &Statistics) -> Option<(Lead, u64)> {
    let conditions = search.conditions.iter().zip(&statistics.indexes).zip(0..);
    let leads = conditions.filter(|((test, index), _)| !test.is_negated && index.state == IndexState::Ready);
    leads.map(|((_, index), number)| (Lead::Condition(number), index.size)).min_by_key(|(_, size)| *size)
}
