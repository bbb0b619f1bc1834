//! Scans with values, filters, orders and counts. A page is made of *rounds*, in each of which the owners list some
//! [candidates](crate::message::query). Those that may not match, and those whose values are wanted, are then read with a quorum.

mod count;
mod examine;
mod order;
mod rounds;
#[cfg(test)]
mod tests;

use super::{Backend, Filter, Projection, Read, Runtime, Scan};
use crate::filter::Diagnosis;
use crate::limits::{BATCH_RESPONSE_BYTES_MAX, REQUEST_DEADLINE_MS, SCAN_PAGE_KEYS_MAX};
use crate::message::query::{IndexState, Position};
use crate::message::{Failure, FailureKind, Found};
use bytes::Bytes;
use examine::Progress;
use std::time::Duration;

/// How long an order waits for its index by default.
const PATIENCE: Duration = Duration::from_secs(600);
/// The number of values that are read to explain why an index has no field.
const SAMPLE_KEYS: u32 = 16;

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
    /// True if the caller makes whole documents of siblings, so that a value counts with the size of those.
    pub copies_siblings: bool,
    /// How long an order waits for its index to be built, if that exceeds the timeout.
    pub patience: Duration,
}

/// A page of a [`Range`]. An empty one need not be the last.
#[derive(Debug, Default)]
pub struct Entries {
    pub matches: Vec<Match>,
    pub(crate) effort: Effort,
    /// The rest of the scan, if any.
    pub next: Option<Scan>,
}

/// The work that went into a page or a count.
#[derive(Debug, Default)]
pub(crate) struct Effort {
    pub diagnosis: Diagnosis,
    /// The number of keys that the owners have listed.
    pub listed: u64,
    /// The worst state of an index in any round; `None` if there was none.
    pub index: Option<IndexState>,
}

/// A key whose value meets the filter.
#[derive(Debug)]
pub struct Match {
    pub key: Bytes,
    /// The projection of its value; `None` for [`Projection::Nothing`].
    pub found: Option<Found>,
    /// The term by which it is ordered, if there is an order.
    term: Bytes,
    /// The size of the whole documents that the caller will make of its siblings.
    copied_bytes: usize,
}

impl Match {
    pub(crate) fn bytes(&self) -> usize {
        self.key.len() + self.term.len() + self.copied_bytes + self.found.as_ref().map_or(0, Found::approximate_bytes)
    }

    fn position(&self) -> Position {
        Position { term: self.term.clone(), key: self.key.clone() }
    }
}

impl Effort {
    fn merge(&mut self, later: Effort) {
        self.diagnosis.merge(later.diagnosis);
        self.listed += later.listed;
        self.index = self.index.max(later.index);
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
            copies_siblings: false,
            patience: PATIENCE,
        }
    }

    /// Fetches the page at this position. It may be repeated after a failure.
    pub async fn page(&self, backend: &impl Backend) -> Result<Entries, Failure> {
        if !(1..=SCAN_PAGE_KEYS_MAX).contains(&(self.scan.page_keys as usize)) {
            let message = format!("the page size must be 1 to {SCAN_PAGE_KEYS_MAX} keys, got {}", self.scan.page_keys);
            return Err(Failure::new(FailureKind::BadRequest, message));
        }

        // A client that timed out would otherwise ask for the same page again and again.
        let due = backend.runtime().monotonic() + self.timeout() / 2;
        let mut page = if self.filter.has_order() {
            Box::pin(self.ordered_page(backend, due)).await?
        } else {
            self.page_by_key(backend, due).await?
        };
        if page.matches.is_empty() {
            Box::pin(self.explain_silence(backend, &mut page.effort.diagnosis)).await?;
        }
        Ok(page)
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(if self.scan.deadline_ms == 0 { REQUEST_DEADLINE_MS } else { self.scan.deadline_ms.into() })
    }

    /// A page in the order of the keys, which ends by this monotonic time.
    async fn page_by_key(&self, backend: &impl Backend, due: Duration) -> Result<Entries, Failure> {
        let mut progress = Progress::until(due);
        let mut search = self.search_by_key();
        let has_more = loop {
            let round = self.round(backend, &mut search, &mut progress).await?;
            if !round.has_more || self.is_full(&progress) {
                break round.has_more;
            }
            search.lead = rounds::rarest_condition(&search, &round.statistics).map_or(search.lead, |(lead, _)| lead);
        };
        Ok(Entries { next: has_more.then(|| Scan { after: search.after.key, ..self.scan.clone() }), ..progress.page })
    }

    /// An index shows that no document has a path, but not what they have instead.
    async fn explain_silence(&self, backend: &impl Backend, diagnosis: &mut Diagnosis) -> Result<(), Failure> {
        if diagnosis.needs_sample() {
            let scan = Scan { after: Bytes::new(), end: Bytes::new(), page_keys: SAMPLE_KEYS, ..self.scan.clone() };
            let sample = Range { page_bytes: self.page_bytes, ..Range::of(scan) };
            let sample = sample.page_by_key(backend, backend.runtime().monotonic() + self.timeout() / 2).await?;

            sample.matches.iter().flat_map(|entry| &entry.found).for_each(|found| diagnosis.observe(&self.filter, found));
            diagnosis.examined = sample.matches.len();
        }
        Ok(())
    }
}
