//! One page of a scan: R owners of every partition list their keys, and a quorum read resolves each key on which they differ.

mod listing;
mod owners;
mod query;
#[cfg(test)]
mod tests;

pub(crate) use owners::Fanout;
pub use owners::{Owners, Standing};
pub(crate) use query::{QueryResult, QueryRound};

use super::Outcome;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{SCAN_PAGE_KEYS_MAX, scan_page_bytes};
use crate::message::folders::{Direction, FolderAsk, ScanRange};
use crate::message::{OperationId, ScanAsk, ScanPage};
use crate::ring::MemberId;
use bytes::Bytes;
use listing::{Candidate, Listing, merge};
use std::collections::BTreeMap;

/// After this many further rounds a page ends short.
const REFILLS_MAX: u8 = 8;

/// An in-flight scan.
#[derive(Debug)]
pub struct Scan {
    range: ScanRange,
    /// The time by which keys count as expired, in Unix milliseconds. It is that of the first response, unless it has been set.
    wall_ms: Option<u64>,
    limit: usize,
    owners: Owners,
    listings: BTreeMap<MemberId, Listing>,
    refills: u8,
    /// The page's keys in order, once the listings are complete.
    candidates: Vec<Candidate>,
    /// Cursor for the next page, if any. Set together with `candidates`.
    resume_after: Option<Bytes>,
}

/// The next step of a scan.
#[derive(Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// The owners disagree on these keys. Read them and pass each result to `on_read`.
    Read(Vec<Bytes>),
    /// The finished page, in the order of the scan.
    Page {
        /// The live keys.
        keys: Vec<Bytes>,
        /// The last key examined, if more may follow.
        resume_after: Option<Bytes>,
    },
}

impl Fanout for Scan {
    fn owners(&mut self) -> &mut Owners {
        &mut self.owners
    }

    fn restart(&mut self) {
        let begin = |(member, partitions): (&MemberId, &Vec<u16>)| {
            (*member, Listing::new(partitions.clone(), &self.range, self.owners.share_of(self.limit, partitions)))
        };
        self.listings = self.owners.chosen().iter().map(begin).collect();
    }

    fn waits_for(&self, member: MemberId) -> bool {
        self.listings.get(&member).is_some_and(|listing| listing.wanted.is_some())
    }

    fn progress(&self) -> (usize, usize) {
        (self.listings.values().filter(|listing| listing.wanted.is_none()).count(), self.listings.len())
    }
}

impl Scan {
    /// Creates a scan of the owners' partitions.
    pub fn new((prefix, after, limit): (Bytes, Bytes, usize), owners: Owners) -> Scan {
        let mut scan = Scan {
            range: ScanRange { prefix, after, direction: Direction::Forward, delimiter: Bytes::new() },
            wall_ms: None,
            limit,
            owners,
            listings: BTreeMap::new(),
            refills: 0,
            candidates: Vec::new(),
            resume_after: None,
        };

        scan.restart();
        scan
    }

    /// Lists only the first live key of each folder. Call this before the first [`Scan::send`].
    pub(crate) fn set_delimiter(&mut self, delimiter: Bytes, wall_ms: u64) {
        self.range.delimiter = delimiter;
        self.wall_ms = Some(wall_ms);
    }

    /// Call this before the first [`Scan::send`].
    pub(crate) fn set_direction(&mut self, direction: Direction) {
        self.range.direction = direction;
    }

    /// The requests that have not been answered.
    pub(crate) fn requests(&self, operation: OperationId) -> impl Iterator<Item = (MemberId, FolderAsk)> {
        self.listings.iter().filter_map(move |(member, listing)| {
            let scan = ScanAsk {
                operation,
                limit: listing.wanted? as u32,
                after: listing.cursor.clone()?,
                partitions: listing.partitions.clone(),
                prefix: self.range.prefix.clone(),
            };
            let ScanRange { delimiter, direction, .. } = self.range.clone();
            Some((*member, FolderAsk { scan, delimiter, wall_ms: self.wall_ms.unwrap_or(0), direction }))
        })
    }

    /// Handles a member's page. Keys expired at `wall_ms` are omitted.
    pub fn on_page(&mut self, from: MemberId, page: ScanPage, wall_ms: u64) -> Outcome<ScanStep> {
        if !self.waits_for(from) {
            return Outcome::Pending;
        }
        if !page.complete {
            if !self.owners.exclude(from, &page.incomplete) {
                return Outcome::Pending;
            }
            self.restart();
            return Outcome::Again;
        }

        let wall_ms = *self.wall_ms.get_or_insert(wall_ms);
        self.listings.get_mut(&from).expect("the member was asked").extend(page, &self.range, wall_ms);
        if self.is_listing() {
            return Outcome::Pending;
        }

        let candidates = merge(self.listings.values(), &self.range, self.owners.needed(), wall_ms);
        let bytes: usize = candidates.iter().map(|candidate| candidate.key.len()).sum();
        if self.refills < REFILLS_MAX && bytes < scan_page_bytes(self.limit) {
            self.refills += 1;
            for listing in self.listings.values_mut() {
                listing.wanted = listing.shortfall(&candidates, self.limit, self.range.direction);
            }
            if self.is_listing() {
                return Outcome::Again;
            }
        }

        self.fill_page(candidates);
        let divergent = self.candidates.iter().filter(|candidate| candidate.is_live.is_none());
        let divergent: Vec<Bytes> = divergent.map(|candidate| candidate.key.clone()).collect();
        if divergent.is_empty() { Outcome::Done(self.page()) } else { Outcome::Done(ScanStep::Read(divergent)) }
    }

    fn is_listing(&self) -> bool {
        self.listings.values().any(|listing| listing.wanted.is_some())
    }

    /// Records the result of reading a key on which the owners disagreed.
    pub fn on_read(&mut self, key: &Bytes, is_live: bool) -> Outcome<ScanStep> {
        if let Ok(at) = self.candidates.binary_search_by(|candidate| self.range.direction.compare(&candidate.key, key)) {
            self.candidates[at].is_live = Some(is_live);
        }
        if self.candidates.iter().any(|candidate| candidate.is_live.is_none()) {
            Outcome::Pending
        } else {
            Outcome::Done(self.page())
        }
    }

    /// The responses required per partition (R).
    pub(crate) fn quorum(&self) -> usize {
        mutant!(ScanReadsMajority, return 1);
        self.owners.needed()
    }

    fn fill_page(&mut self, candidates: Vec<Candidate>) {
        // The listings are comparable only up to the earliest end of a truncated one.
        let direction = self.range.direction;
        let cursors = self.listings.values().filter_map(|listing| listing.cursor.as_ref());
        let cutoff = cursors.min_by(|one, other| direction.compare(one, other));
        let is_covered = |candidate: &Candidate| cutoff.is_none_or(|cutoff| !direction.is_ahead(&candidate.key, cutoff));
        let mut candidates = candidates.into_iter().take_while(is_covered);

        // Expired keys do not count towards the limit.
        let mut visible = 0;
        let mut bytes = 0;
        while visible < self.limit
            && self.candidates.len() < SCAN_PAGE_KEYS_MAX
            && bytes < scan_page_bytes(self.limit)
            && let Some(candidate) = candidates.next()
        {
            visible += usize::from(candidate.is_visible);
            bytes += candidate.key.len();
            self.candidates.push(candidate);
        }

        let more = cutoff.is_some() || candidates.next().is_some();
        self.resume_after = more.then(|| self.candidates.last().map(|last| last.key.clone()).unwrap_or_default());
    }

    fn page(&mut self) -> ScanStep {
        let mut keys = Vec::new();
        for Candidate { key, is_visible, is_live } in &self.candidates {
            let hides_others = unless_mutant!(DeletedKeyHidesFolder, *is_visible && self.range.folder_of(key).is_some(), false);

            if *is_live == Some(true) {
                keys.push(key.clone());
            } else if hides_others {
                // The rest of its folder was skipped, so the next page starts there.
                self.resume_after = Some(key.clone());
                break;
            }
        }

        if keys.len() > self.limit {
            // A key that was listed as expired turned out to be live when it was read.
            keys.truncate(self.limit);
            self.resume_after = keys.last().cloned();
        }
        ScanStep::Page { keys, resume_after: self.resume_after.take() }
    }
}
