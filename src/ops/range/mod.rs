//! Scans with values: lists keys, reads each with a quorum, and filters the results.
//!
//! The owners cannot filter, because documents merge by field. If one has `x=1` and another `y=2`, only their merge meets both.

mod count;
mod order;

use super::filter::Diagnosis;
use super::{Backend, Consistency, Filter, Projection, Read, Runtime, Scan};
use crate::base::concurrent::for_each_concurrent;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{
    BATCH_IN_FLIGHT_MAX, BATCH_RESPONSE_BYTES_MAX, REQUEST_DEADLINE_MS, SCAN_EXAMINED_BYTES_MAX, SCAN_EXAMINED_KEYS_MAX,
    SCAN_PAGE_KEYS_MAX,
};
use crate::message::{Failure, Found, Quorum};
use bytes::Bytes;
use std::time::Duration;

/// The keys that are read together at first. Later rounds double, as far as the sizes of the values allow.
const FIRST_ROUND_KEYS: usize = 16;

/// The position of a scan with values. It returns every key that matches throughout, and only values that match.
#[derive(Clone, Debug)]
pub struct Range {
    /// Its `page_keys` limits the entries of a page.
    pub scan: Scan,
    /// With an order, the scan's `after` is a cursor of that order.
    pub filter: Filter,
    pub projection: Projection,
    /// The options of each read, apart from the scan's quorum and timeout.
    pub read: Read,
    /// A page ends once its values have this size.
    pub page_bytes: usize,
}

/// A page of a [`Range`]. An empty one need not be the last.
#[derive(Debug, Default)]
pub struct Entries {
    pub matches: Vec<Match>,
    pub(crate) diagnosis: Diagnosis,
    /// The rest of the scan, if any.
    pub next: Option<Scan>,
}

/// A key whose value meets the filter.
#[derive(Debug)]
pub struct Match {
    pub key: Bytes,
    /// The projection of its value.
    pub found: Found,
    /// Matches sort by these bytes. They end with the key.
    position: Bytes,
}

/// The result of reading one key.
struct Examined {
    bytes: usize,
    /// `None` if the key does not match, or has been deleted since it was listed.
    matched: Option<Match>,
}

/// A page that is being filled. Sizes are in bytes.
#[derive(Default)]
struct Progress {
    page: Entries,
    kept_bytes: usize,
    examined_bytes: usize,
    largest_bytes: usize,
    /// When the page must end, on the runtime's monotonic clock.
    due: Duration,
    is_late: bool,
}

impl Match {
    fn bytes(&self) -> usize {
        self.position.len() + self.found.approximate_bytes()
    }
}

impl Progress {
    fn until(due: Duration) -> Progress {
        Progress { due, ..Progress::default() }
    }
}

impl Range {
    /// All values of a scan, in the largest pages.
    pub fn of(scan: Scan) -> Range {
        Range {
            scan,
            filter: Filter::default(),
            projection: Projection::Whole,
            read: Read::default(),
            page_bytes: BATCH_RESPONSE_BYTES_MAX,
        }
    }

    /// Fetches the page at this position. It may be repeated after a failure.
    pub async fn page(&self, backend: &impl Backend) -> Result<Entries, Failure> {
        if self.filter.has_order() {
            return Box::pin(self.ordered_page(backend)).await;
        }

        // A client that timed out would otherwise ask for the same page again and again.
        self.page_by_key(backend, backend.runtime().monotonic() + self.timeout() / 2).await
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(if self.scan.deadline_ms == 0 { REQUEST_DEADLINE_MS } else { self.scan.deadline_ms.into() })
    }

    /// A page in the order of the keys, which ends by this monotonic time.
    async fn page_by_key(&self, backend: &impl Backend, due: Duration) -> Result<Entries, Failure> {
        let mut progress = Progress::until(due);
        let mut position = self.scan.clone();
        loop {
            // An invalid page size is left for the peer to refuse.
            let is_selective = !self.filter.is_empty() && position.page_keys > 0;
            let page_keys = if is_selective { position.page_keys.max(SCAN_PAGE_KEYS_MAX as u32) } else { position.page_keys };
            let listed = Scan { page_keys, ..position.clone() }.page(backend).await?;

            let count = self.examine(backend, &listed.keys, &mut progress).await?;
            position = match listed.next {
                _ if unless_mutant!(RangeSkipsUnreadKeys, count < listed.keys.len(), false) => {
                    Scan { after: listed.keys[count - 1].clone(), ..position }
                }
                Some(next) => Scan { page_keys: position.page_keys, ..next },
                None => return Ok(progress.page),
            };

            // A listing of only expired keys would add nothing to the limits.
            if self.filter.is_empty() || listed.keys.is_empty() || self.is_full(&progress) {
                return Ok(Entries { next: Some(position), ..progress.page });
            }
        }
    }

    fn is_full(&self, progress: &Progress) -> bool {
        progress.is_late
            || progress.page.matches.len() >= self.scan.page_keys as usize
            || progress.kept_bytes >= self.page_bytes.max(1)
            || progress.page.diagnosis.examined >= SCAN_EXAMINED_KEYS_MAX
            || progress.examined_bytes >= SCAN_EXAMINED_BYTES_MAX
    }

    /// Examines the keys in order until the page is full, and returns their number. That is at least one, if there is any.
    async fn examine(&self, backend: &impl Backend, keys: &[Bytes], progress: &mut Progress) -> Result<usize, Failure> {
        let mut count = 0;
        while count < keys.len() && !self.is_full(progress) {
            // Values that arrive after the page has filled are wasted, and take memory meanwhile.
            let room = self.page_bytes.saturating_sub(progress.kept_bytes);
            let examined = progress.page.diagnosis.examined;
            let round_keys = examined.max(FIRST_ROUND_KEYS).min(room / progress.largest_bytes.max(1) + 1);
            let round = &keys[count..keys.len().min(count + round_keys)];

            // Otherwise a slow listing would leave one key for each page.
            let due = if examined == 0 { Duration::MAX } else { progress.due };
            for Examined { bytes, matched } in self.read_all(backend, round, room, due, &mut progress.page.diagnosis).await? {
                if self.is_full(progress) {
                    break;
                }
                progress.kept_bytes += matched.as_ref().map_or(0, Match::bytes);
                progress.page.matches.extend(matched);
                progress.page.diagnosis.examined += 1;
                progress.examined_bytes += bytes;
                progress.largest_bytes = progress.largest_bytes.max(bytes);
                count += 1;
            }
            progress.is_late = backend.runtime().monotonic() >= progress.due;
        }
        Ok(count)
    }

    /// Reads the first key, and those after it that arrive before the matches exceed `room` bytes, and before `due`.
    async fn read_all(
        &self,
        backend: &impl Backend,
        keys: &[Bytes],
        room: usize,
        due: Duration,
        diagnosis: &mut Diagnosis,
    ) -> Result<Vec<Examined>, Failure> {
        let reads = (0..keys.len()).map(|index| self.read_one(backend, keys[index].clone()));
        let mut results = Vec::from_iter(keys.iter().map(|_| None));
        let mut kept_bytes = 0;
        for_each_concurrent(BATCH_IN_FLIGHT_MAX, reads, |index, result| {
            let has_failed = result.is_err();
            if kept_bytes <= room || index == 0 {
                let result = result.map(|found| self.judge(&keys[index], found, diagnosis));
                if let Ok(Examined { matched: Some(matched), .. }) = &result {
                    kept_bytes += matched.bytes();
                }
                results[index] = Some(result);
            }
            results[0].is_none() || (kept_bytes <= room && !has_failed && backend.runtime().monotonic() < due)
        })
        .await;
        results.into_iter().map_while(|result| result).collect()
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

    fn judge(&self, key: &[u8], found: Option<Found>, diagnosis: &mut Diagnosis) -> Examined {
        let Some(found) = found else { return Examined { bytes: key.len(), matched: None } };
        let bytes = key.len() + found.approximate_bytes();
        diagnosis.observe(&self.filter, &found);

        let matched = self.filter.term_if_matching(&found, self.scan.direction).map(|term| {
            // A copy of the key, so that a selective page does not keep all of its listings in memory.
            let position = Bytes::from([&term, key].concat());
            Match { key: position.slice(term.len()..), found: self.projection.apply(found), position }
        });
        Examined { bytes, matched }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{FailureKind, Listed, Reply};
    use crate::ops::testing::{backend, found, listed, run};
    use crate::vclock::Path;

    #[test]
    fn a_page_ends_after_half_of_its_timeout() {
        let keys = Vec::from_iter((10..50).map(|number| Bytes::from(number.to_string())));
        let listed = Reply::Listed(Listed { keys, more: false, resume_after: Bytes::new() });
        let backend = backend([listed].into_iter().chain((10..50).map(|_| Reply::Found(found("1", 0)))), []);
        backend.latency.set(Duration::from_millis(100));

        let page = run(Range::of(Scan { deadline_ms: 1_000, ..Scan::of(Bytes::new()) }).page(&backend)).unwrap();
        assert_eq!((page.matches.len(), page.next.map(|next| next.after)), (FIRST_ROUND_KEYS, Some("25".into())));
    }

    #[test]
    fn a_count_reports_its_position_after_half_of_its_timeout() {
        let backend = backend([listed(&["a", "b"]), listed(&["c"])], []);
        backend.latency.set(Duration::from_millis(300));

        let counted = run(Range::of(Scan { deadline_ms: 1_000, ..Scan::of(Bytes::new()) }).count(&backend)).unwrap();
        assert_eq!((counted.count, counted.next.map(|next| next.after)), (3, Some("c".into())));
    }

    #[test]
    fn an_ordered_page_fails_unless_it_has_read_every_document_in_time() {
        let backend = backend([listed(&["a"]), Reply::Found(found("1", 0))], []);
        backend.latency.set(Duration::from_millis(600));
        let mut range = Range::of(Scan { deadline_ms: 1_000, ..Scan::of(Bytes::new()) });
        range.filter.order_by(Path::ROOT);

        assert_eq!(run(range.page(&backend)).unwrap_err().kind, FailureKind::BadRequest);
    }
}
