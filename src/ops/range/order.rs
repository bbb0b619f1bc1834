//! A page in the order of a field.
//!
//! It begins with the order as its lead. Once that has listed as many keys as the rarest condition has, the page *gathers* instead: it
//! lists that condition to its end, and keeps the first matches behind the cursor. That takes at most about twice as long as the
//! better of the two. A cursor is a position and its checksum, in base64.

use super::examine::Progress;
use super::rounds::rarest_condition;
use super::{Entries, Match, Range};
use crate::broken::mutant;
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::query::{Candidate, IndexState, Lead, Position, Search, Statistics};
use crate::message::{Failure, FailureKind};
use crate::ops::{Backend, Projection, Runtime, Scan, invalid};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::time::Duration;

/// While an index is being built, a page gathers up to this many keys. With more, it waits.
const UNINDEXED_KEYS_MAX: u64 = 10_000;
/// The interval at which it looks again.
const BUILD_POLL: Duration = Duration::from_millis(100);

impl Range {
    /// The cursor that resumes the scan after a match. It goes into [`Scan::after`].
    pub(crate) fn cursor_at(&self, found: &Match) -> Bytes {
        if self.filter.has_order() { cursor_of(&found.position()) } else { found.key.clone() }
    }

    /// A page that the order leads ends by this monotonic time.
    pub(super) async fn ordered_page(&self, backend: &impl Backend, due: Duration) -> Result<Entries, Failure> {
        let Some(after) = position_of(&self.scan.after).filter(|_| self.scan.end.is_empty()) else {
            return Err(invalid("an ordered scan takes no keys as its bounds, but only the cursor of its last page"));
        };
        let start = Search { lead: Lead::Order, after, ..self.search_by_key() };
        let runtime = backend.runtime();
        let waits_until = runtime.monotonic() + self.timeout().max(self.patience);

        let mut search = start.clone();
        let mut progress = Progress::until(due);
        loop {
            let round = self.round(backend, &mut search, &mut progress).await?;
            let rarest = rarest_condition(&search, &round.statistics).map(|(_, size)| size);
            if round.statistics.lacks_order {
                let Some(failure) = awaited_build(&round.statistics, rarest) else { break };
                if runtime.monotonic() + BUILD_POLL >= waits_until {
                    return Err(failure);
                }
                runtime.sleep(BUILD_POLL).await;
                (search, progress) = (start.clone(), Progress::until(runtime.monotonic() + self.timeout() / 2));
            } else if !round.has_more || self.is_full(&progress) {
                let mut page = progress.page;
                // A key that moves during the page may have been met twice.
                let mut keys = BTreeSet::new();
                page.matches.retain(|found| keys.insert(found.key.clone()));
                return Ok(Entries { next: round.has_more.then(|| self.scan_after(&search.after)), ..page });
            } else if rarest.is_some_and(|size| progress.page.effort.listed >= size) {
                break;
            }
        }

        let listed = progress.page.effort.listed;
        drop(progress);
        let mut page = self.gathered_page(backend, &start).await?;
        page.effort.listed += listed;
        Ok(page)
    }

    fn scan_after(&self, position: &Position) -> Scan {
        Scan { after: cursor_of(position), ..self.scan.clone() }
    }

    /// `start` has the cursor, and the order of the matches.
    async fn gathered_page(&self, backend: &impl Backend, start: &Search) -> Result<Entries, Failure> {
        let limit = self.scan.page_keys as usize;
        let mut page = self.gather(backend, start, limit + 1).await?;
        let mut has_more = page.matches.len() > limit;
        page.matches.truncate(limit);

        let mut values = None;
        if self.projection != Projection::Nothing {
            let candidate = |gathered: &Match| Candidate { position: gathered.position(), is_match: false, found: None };
            let mut candidates = Vec::from_iter(page.matches.iter().map(candidate));
            let mut progress = Progress::until(Duration::MAX);
            let count = self.examine(backend, &mut candidates, false, &mut progress).await?;
            has_more |= count < candidates.len();
            page.matches.truncate(count);
            page.effort.diagnosis.merge(progress.page.effort.diagnosis);
            values = Some(progress.page.matches);
        }

        let end = page.matches.last().filter(|_| has_more).map(Match::position);
        page.next = end.as_ref().map(|end| self.scan_after(end));
        if let Some(mut values) = values {
            // A document that has changed since may belong on another page.
            values
                .retain(|read| is_behind(start, read, &start.after) && end.as_ref().is_none_or(|end| !is_behind(start, read, end)));
            values.sort_unstable_by(|one, other| start.compare(&one.position(), &other.position()));
            page.matches = values;
        }
        Ok(page)
    }

    /// The first matches behind the cursor, without their values.
    async fn gather(&self, backend: &impl Backend, start: &Search, limit: usize) -> Result<Entries, Failure> {
        let due = backend.runtime().monotonic() + self.timeout();
        let mut range = Range { projection: Projection::Nothing, ..self.clone() };
        range.scan = Scan { after: Bytes::new(), page_keys: SCAN_PAGE_KEYS_MAX as u32, ..range.scan };

        let mut best = Entries::default();
        loop {
            let Entries { matches, effort, next } = range.page_by_key(backend, due).await?;
            best.effort.merge(effort);
            best.matches.extend(matches.into_iter().filter(|found| is_behind(start, found, &start.after)));
            mutant!(OrderKeepsFirstKeys, best.matches.truncate(limit));
            best.matches.sort_unstable_by(|one, other| start.compare(&one.position(), &other.position()));
            best.matches.truncate(limit);

            if next.is_some() && backend.runtime().monotonic() >= due {
                return Err(too_many(best.effort.listed, best.effort.index));
            }
            let Some(scan) = next else { return Ok(best) };
            range.scan = scan;
        }
    }
}

fn is_behind(search: &Search, found: &Match, position: &Position) -> bool {
    search.compare(&found.position(), position).is_gt()
}

/// The failure of a page that should wait for the order's index, if that takes too long. `rarest` is the size of its best condition.
fn awaited_build(statistics: &Statistics, rarest: Option<u64>) -> Option<Failure> {
    let IndexState::Building { percent_left } = statistics.indexes.last()?.state else { return None };
    let message =
        format!("the index for this order is being built, and has read {}% of the keys: try again", 100 - percent_left.min(100));
    (rarest.unwrap_or(statistics.keys) > UNINDEXED_KEYS_MAX)
        .then(|| Failure::new(FailureKind::Unavailable, message).retry_after(1_000))
}

/// It is not transient, since a retry would list as much again.
fn too_many(listed: u64, index: Option<IndexState>) -> Failure {
    let (cause, remedy) = match index {
        Some(IndexState::Refused) => ("its index does not fit the peers' memory", "start them with a larger --memory"),
        Some(IndexState::Building { .. }) => ("its index is being built", "try again"),
        Some(IndexState::Ready) => ("no index can lead it, as for counters", "add a condition that fewer documents meet"),
        None => ("the cluster has no indexes before protocol 10", "run `henge cluster upgrade`"),
    };
    invalid(&format!(
        "this order has to compare all matches, because {cause}, and has run out of time after {listed} keys; {remedy}, or use a \
         longer prefix, timeout or deadline"
    ))
}

fn cursor_of(Position { term, key }: &Position) -> Bytes {
    let position = [&[term.len() as u8], &term[..], key].concat();
    URL_SAFE_NO_PAD.encode([&position[..], &checksum(&position)].concat()).into()
}

/// The position in a cursor, or the start without one. `None` for other text, such as a key.
fn position_of(cursor: &[u8]) -> Option<Position> {
    if cursor.is_empty() {
        return Some(Position::default());
    }
    let bytes = Bytes::from(URL_SAFE_NO_PAD.decode(cursor).ok()?);
    let (position, _) = bytes.split_last_chunk().filter(|(position, sum)| **sum == checksum(position))?;
    let (length, rest) = position.split_first()?;
    let (term, key) = rest.split_at_checked(usize::from(*length)).filter(|(term, key)| !term.is_empty() && !key.is_empty())?;
    Some(Position { term: bytes.slice_ref(term), key: bytes.slice_ref(key) })
}

fn checksum(position: &[u8]) -> [u8; 4] {
    (twox_hash::XxHash3_64::oneshot(position) as u32).to_le_bytes()
}
