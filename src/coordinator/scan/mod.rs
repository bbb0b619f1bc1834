//! One page of a scan: R owners of every partition list their keys, and a quorum read resolves each key on which they differ.

use super::{Effects, Outcome};
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::{Message, OperationId, ScanAsk, ScanItem, ScanPage};
use crate::ring::MemberId;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// An in-flight scan.
#[derive(Debug)]
pub struct Scan {
    prefix: Bytes,
    after: Bytes,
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
    /// The partitions requested from each member, sorted.
    assignments: BTreeMap<MemberId, Vec<u16>>,
    pages: BTreeMap<MemberId, ScanPage>,
    /// The page's keys once all members have responded: whether each is live, or `None` while it is being read.
    visibility: BTreeMap<Bytes, Option<bool>>,
    /// Cursor for the next page, if any. Set together with `visibility`.
    resume_after: Option<Bytes>,
}

/// The next step of a scan.
#[derive(Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// The owners disagree on these keys. Read them and pass each result to `on_read`.
    Read(Vec<Bytes>),
    /// The finished page, in key order.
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
            prefix,
            after,
            limit,
            partitions: partitions.into_iter().collect(),
            needed,
            me,
            excluded: BTreeSet::new(),
            avoided: BTreeSet::new(),
            distances: BTreeMap::new(),
            assignments: BTreeMap::new(),
            pages: BTreeMap::new(),
            visibility: BTreeMap::new(),
            resume_after: None,
        };

        scan.assign()?;
        Ok(scan)
    }

    /// Chooses the owners to query for each partition.
    fn assign(&mut self) -> Result<(), (u16, usize)> {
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

        self.assignments = assignments;
        Ok(())
    }

    /// Sends the request to all members that have not responded.
    pub fn send(&self, id: OperationId, effects: &mut Effects) {
        for (member, partitions) in self.assignments.iter().filter(|(member, _)| !self.pages.contains_key(*member)) {
            let request = ScanAsk {
                operation: id,
                partitions: partitions.clone(),
                prefix: self.prefix.clone(),
                after: self.after.clone(),
                limit: self.limit as u32,
            };
            effects.send(*member, Message::ScanAsk(request));
        }
    }

    /// True if this member's page is outstanding.
    pub fn waits_for(&self, member: MemberId) -> bool {
        self.assignments.contains_key(&member) && !self.pages.contains_key(&member)
    }

    /// Handles a member's page. `partition_of` maps a key to its partition. Keys expired at `wall_ms` are omitted.
    pub fn on_page(
        &mut self,
        from: MemberId,
        page: ScanPage,
        partition_of: &dyn Fn(&[u8]) -> u16,
        wall_ms: u64,
    ) -> Outcome<ScanStep> {
        if !self.waits_for(from) {
            return Outcome::Pending;
        }
        if !page.complete {
            return self.exclude(from, &page.incomplete);
        }

        self.pages.insert(from, page);
        if self.pages.len() < self.assignments.len() {
            return Outcome::Pending;
        }

        self.compare(partition_of, wall_ms);
        let divergent: Vec<Bytes> = self.visibility.iter().filter(|(_, live)| live.is_none()).map(|(key, _)| key.clone()).collect();
        if divergent.is_empty() { Outcome::Done(self.page()) } else { Outcome::Done(ScanStep::Read(divergent)) }
    }

    /// Reassigns the partitions in which a member has lost data. All members are queried again under a new id, because a page has a
    /// single end position for all of its partitions.
    fn exclude(&mut self, member: MemberId, incomplete: &[u16]) -> Outcome<ScanStep> {
        let before = self.excluded.len();
        let assignments = self.assignments.get(&member).map_or(&[][..], Vec::as_slice);
        let lost = incomplete.iter().filter(|partition| assignments.binary_search(partition).is_ok());
        self.excluded.extend(lost.map(|partition| (member, *partition)));

        // With no replacement available, wait: the member may be complete by the next resend.
        if self.excluded.len() == before || self.assign().is_err() {
            self.excluded.retain(|(excluded, _)| *excluded != member);
            return Outcome::Pending;
        }

        self.pages.clear();
        Outcome::Again
    }

    /// Reassigns the partitions of a member that went down. The caller then sends the scan again under a new id. Returns false if
    /// too few owners are left.
    pub(crate) fn fail_over(&mut self, is_live: impl Fn(MemberId) -> bool) -> bool {
        for (_, owners) in &mut self.partitions {
            owners.retain(|owner| is_live(*owner));
        }

        let is_assigned = self.assign().is_ok();
        if is_assigned {
            self.pages.clear();
        }
        is_assigned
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

        let before = self.assignments.clone();
        let has_changed = self.assign().is_ok() && self.assignments != before;
        if has_changed {
            self.pages.clear();
        }
        has_changed
    }

    /// Records the result of reading a key on which the owners disagreed.
    pub fn on_read(&mut self, key: &Bytes, is_live: bool) -> Outcome<ScanStep> {
        if let Some(verdict) = self.visibility.get_mut(key) {
            *verdict = Some(is_live);
        }
        if self.visibility.values().any(Option::is_none) { Outcome::Pending } else { Outcome::Done(self.page()) }
    }

    /// Returns (members that responded, members queried).
    pub fn progress(&self) -> (usize, usize) {
        (self.pages.len(), self.assignments.len())
    }

    fn compare(&mut self, partition_of: &dyn Fn(&[u8]) -> u16, wall_ms: u64) {
        // The listings are comparable only up to the earliest end of a truncated page.
        let cutoff = self.pages.values().filter(|page| page.more).filter_map(|page| page.items.last()).map(|item| &item.key).min();
        let within = |key: &Bytes| cutoff.is_none_or(|cutoff| key <= cutoff);

        let mut listed: BTreeMap<&Bytes, Vec<(u64, u64)>> = BTreeMap::new();
        let in_range = |item: &&ScanItem| within(&item.key) && item.key > self.after && item.key.starts_with(&self.prefix);
        for item in self.pages.values().flat_map(|page| &page.items).filter(in_range) {
            listed.entry(&item.key).or_default().push((item.hash, item.hidden_ms));
        }

        let mut listed = listed.into_iter();
        let mut visibility = BTreeMap::new();
        let mut visible = 0;
        // Expired keys do not count towards the limit.
        while visible < self.limit
            && visibility.len() < SCAN_PAGE_KEYS_MAX
            && let Some((key, states)) = listed.next()
        {
            let partition = partition_of(key);
            let owners = self.assignments.values().filter(|partitions| partitions.binary_search(&partition).is_ok()).count();
            let agree = states.len() == owners && states.iter().all(|state| *state == states[0]);
            let is_visible = states.iter().any(|(_, hidden_ms)| *hidden_ms == 0 || *hidden_ms > wall_ms);

            visible += usize::from(is_visible);
            visibility.insert(key.clone(), agree.then_some(is_visible));
        }

        let more = cutoff.is_some() || listed.next().is_some();
        self.resume_after = more.then(|| visibility.keys().next_back().cloned().unwrap_or_default());
        self.visibility = visibility;
    }

    fn page(&mut self) -> ScanStep {
        let mut keys: Vec<Bytes> =
            self.visibility.iter().filter(|(_, live)| **live == Some(true)).map(|(key, _)| key.clone()).collect();
        if keys.len() > self.limit {
            // A key that was listed as expired turned out to be live when it was read.
            keys.truncate(self.limit);
            self.resume_after = keys.last().cloned();
        }

        ScanStep::Page { keys, resume_after: self.resume_after.take() }
    }
}
