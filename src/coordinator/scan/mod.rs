//! One page of a scan: R owners of every partition list their keys, and a quorum read resolves each key on which they differ.

mod listing;
#[cfg(test)]
mod tests;

use super::Outcome;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{SCAN_PAGE_KEYS_MAX, scan_page_bytes};
use crate::message::folders::{Direction, FolderAsk, ScanRange};
use crate::message::{OperationId, ScanAsk, ScanPage};
use crate::ring::MemberId;
use bytes::Bytes;
use listing::{Candidate, Listing, merge, share_of};
use std::collections::{BTreeMap, BTreeSet};

/// After this many further rounds a page ends short.
const REFILLS_MAX: u8 = 8;

/// An in-flight scan.
#[derive(Debug)]
pub struct Scan {
    range: ScanRange,
    /// The time by which keys count as expired, in Unix milliseconds. It is that of the first response, unless it has been set.
    wall_ms: Option<u64>,
    limit: usize,
    /// The partitions, each with its owners that were live at the beginning.
    partitions: Vec<(u16, Vec<MemberId>)>,
    /// Responses required per partition (R).
    needed: usize,
    me: MemberId,
    /// Incomplete replicas. A key missing from their listing may still exist.
    excluded: BTreeSet<(MemberId, u16)>,
    /// Members that are queried only if a partition has too few others.
    avoided: BTreeSet<MemberId>,
    /// Members that are farther away than this peer, each with a rank that is higher for a farther one.
    distances: BTreeMap<MemberId, u16>,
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

/// The order in which a partition's owners are chosen: lowest first, comparing the fields in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OwnerRank {
    is_avoided: bool,
    is_remote: bool,
    distance: Option<u16>,
    /// Among equally near members, those that are already being queried come first, to save messages.
    is_unassigned: bool,
}

impl Scan {
    /// Creates a scan of these partitions, each with its live owners in preference order. If one has fewer than `needed` owners,
    /// the error is that partition and its owner count.
    pub fn new(
        (prefix, after, limit): (Bytes, Bytes, usize),
        partitions: impl IntoIterator<Item = (u16, Vec<MemberId>)>,
        needed: usize,
        me: MemberId,
    ) -> Result<Scan, (u16, usize)> {
        let mut scan = Scan {
            range: ScanRange { prefix, after, direction: Direction::Forward, delimiter: Bytes::new() },
            wall_ms: None,
            limit,
            partitions: partitions.into_iter().collect(),
            needed,
            me,
            excluded: BTreeSet::new(),
            avoided: BTreeSet::new(),
            distances: BTreeMap::new(),
            listings: BTreeMap::new(),
            refills: 0,
            candidates: Vec::new(),
            resume_after: None,
        };

        scan.assign()?;
        Ok(scan)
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

    /// Starts over with the best owners.
    fn assign(&mut self) -> Result<(), (u16, usize)> {
        let begin = |(member, partitions): (MemberId, Vec<u16>)| {
            let wanted = share_of(self.limit, partitions.len(), self.partitions.len());
            (member, Listing::new(partitions, &self.range, wanted))
        };
        self.listings = self.choose_owners()?.into_iter().map(begin).collect();
        Ok(())
    }

    /// The partitions to request from each member.
    fn choose_owners(&self) -> Result<BTreeMap<MemberId, Vec<u16>>, (u16, usize)> {
        let mut assignments: BTreeMap<MemberId, Vec<u16>> = BTreeMap::new();
        for (partition, owners) in &self.partitions {
            let mut owners: Vec<MemberId> =
                owners.iter().copied().filter(|owner| !self.excluded.contains(&(*owner, *partition))).collect();
            if owners.len() < self.needed {
                return Err((*partition, owners.len()));
            }

            owners.sort_by_key(|owner| OwnerRank {
                is_avoided: self.avoided.contains(owner),
                is_remote: *owner != self.me,
                distance: self.distances.get(owner).copied(),
                is_unassigned: !assignments.contains_key(owner),
            });
            for owner in owners.into_iter().take(self.needed) {
                assignments.entry(owner).or_default().push(*partition);
            }
        }

        Ok(assignments)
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

    /// True if this member's page is outstanding.
    pub fn waits_for(&self, member: MemberId) -> bool {
        self.listings.get(&member).is_some_and(|listing| listing.wanted.is_some())
    }

    /// Handles a member's page. Keys expired at `wall_ms` are omitted.
    pub fn on_page(
        &mut self,
        from: MemberId,
        page: ScanPage,
        _partition_of: &dyn Fn(&[u8]) -> u16,
        wall_ms: u64,
    ) -> Outcome<ScanStep> {
        if !self.waits_for(from) {
            return Outcome::Pending;
        }
        if !page.complete {
            return self.exclude(from, &page.incomplete);
        }

        let wall_ms = *self.wall_ms.get_or_insert(wall_ms);
        self.listings.get_mut(&from).expect("the member was asked").extend(page, &self.range, wall_ms);
        if self.is_listing() {
            return Outcome::Pending;
        }

        let candidates = merge(self.listings.values(), &self.range, self.needed, wall_ms);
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

    /// Reassigns the partitions in which a member has lost data. All members are queried again under a new id, because a page has a
    /// single end position for all of its partitions.
    fn exclude(&mut self, member: MemberId, incomplete: &[u16]) -> Outcome<ScanStep> {
        let before = self.excluded.len();
        let assignments = self.listings.get(&member).map_or(&[][..], |listing| &listing.partitions);
        let lost = incomplete.iter().filter(|partition| assignments.binary_search(partition).is_ok());
        self.excluded.extend(lost.map(|partition| (member, *partition)));

        // With no replacement available, wait: the member may be complete by the next resend.
        if self.excluded.len() == before || self.assign().is_err() {
            self.excluded.retain(|(excluded, _)| *excluded != member);
            return Outcome::Pending;
        }

        Outcome::Again
    }

    /// Reassigns the partitions of a member that went down. The caller then sends the scan again under a new id. Returns false if
    /// too few owners are left.
    pub(crate) fn fail_over(&mut self, is_live: impl Fn(MemberId) -> bool) -> bool {
        for (_, owners) in &mut self.partitions {
            owners.retain(|owner| is_live(*owner));
        }

        self.assign().is_ok()
    }

    /// Prefers nearer members. Call this before the first [`Scan::send`].
    pub(crate) fn set_distances(&mut self, distances: BTreeMap<MemberId, u16>) {
        if !distances.is_empty() {
            self.distances = distances;
            self.assign().expect("the partitions have the same owners as before");
        }
    }

    /// Prefers other members to these. Returns true if it no longer waits for one of them. The caller then sends the scan again
    /// under a new id.
    pub(crate) fn avoid(&mut self, members: BTreeSet<MemberId>) -> bool {
        self.avoided = members;
        if !self.avoided.iter().any(|member| self.waits_for(*member)) {
            return false;
        }

        let Ok(chosen) = self.choose_owners() else { return false };
        let current = self.listings.iter().map(|(member, listing)| (member, &listing.partitions));
        chosen.iter().ne(current) && self.assign().is_ok()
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
        self.needed
    }

    /// Returns (members that responded, members queried).
    pub fn progress(&self) -> (usize, usize) {
        (self.listings.values().filter(|listing| listing.wanted.is_none()).count(), self.listings.len())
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
