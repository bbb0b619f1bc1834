//! Merges the members' listings, and works out how many keys to request from each.
//!
//! A member is first asked for its share of the page. If the keys are not spread evenly, as with hash tags and folders, it is asked
//! for more in proportion to what it has contributed.

use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::folders::{Direction, ScanRange};
use crate::message::{ScanItem, ScanPage};
use bytes::Bytes;

/// The keys that one member has listed so far.
#[derive(Debug)]
pub(super) struct Listing {
    /// The partitions requested from it, sorted.
    pub partitions: Vec<u16>,
    items: Vec<ScanItem>,
    /// The position up to which the listing is complete; `None` if no more keys follow.
    pub cursor: Option<Bytes>,
    /// The number of keys of the outstanding request.
    pub wanted: Option<usize>,
}

/// A key that is on the page if it is live.
#[derive(Debug)]
pub(super) struct Candidate {
    pub key: Bytes,
    /// True unless it has expired at every owner that has it. It then stands for its folder.
    pub is_visible: bool,
    /// `None` while the owners' disagreement has not been resolved by a read.
    pub is_live: Option<bool>,
}

impl Listing {
    pub fn new(partitions: Vec<u16>, range: &ScanRange, wanted: usize) -> Listing {
        Listing { partitions, items: Vec::new(), cursor: Some(range.after.clone()), wanted: Some(wanted) }
    }

    pub fn extend(&mut self, page: ScanPage, range: &ScanRange, wall_ms: u64) {
        self.wanted = None;
        let Some(mut cursor) = self.cursor.take() else { return };
        let has_more = page.more && !page.items.is_empty();

        for item in page.items {
            if range.direction.is_ahead(&item.key, &cursor) && item.key.starts_with(&range.prefix) {
                cursor = if is_visible(&item, wall_ms) { range.cursor_behind(&item.key) } else { item.key.clone() };
                self.items.push(item);
            }
        }
        self.cursor = has_more.then_some(cursor);
    }

    /// The number of keys that this member probably has between its cursor and the end of a full page, if it may have any.
    pub fn shortfall(&self, candidates: &[Candidate], limit: usize, direction: Direction) -> Option<usize> {
        let cursor = self.cursor.as_ref()?;
        let covered = &candidates[..candidates.partition_point(|candidate| !direction.is_ahead(&candidate.key, cursor))];
        let visible = covered.iter().filter(|candidate| candidate.is_visible).count();

        let is_short = visible < limit && covered.len() < SCAN_PAGE_KEYS_MAX;
        is_short.then(|| share_of(limit - visible, self.items.len(), covered.len()))
    }
}

/// `part / whole` of `keys`, plus three standard deviations, so that even among many members a second request is rare.
pub(super) fn share_of(keys: usize, part: usize, whole: usize) -> usize {
    let expected = (keys * part).div_ceil(whole.max(1));
    (expected + 3 * expected.isqrt() + 2).min(keys)
}

/// The listed keys in order, with each folder ending at its first visible key. Up to that key, no owner has skipped anything.
/// Each partition has been listed by `owners` members.
pub(super) fn merge<'a>(
    listings: impl Iterator<Item = &'a Listing>,
    range: &ScanRange,
    owners: usize,
    wall_ms: u64,
) -> Vec<Candidate> {
    let mut items: Vec<&ScanItem> = listings.flat_map(|listing| &listing.items).collect();
    items.sort_by(|one, other| range.direction.compare(&one.key, &other.key));

    let mut candidates = Vec::new();
    let mut cursor = Bytes::new();
    for copies in items.chunk_by(|a, b| a.key == b.key) {
        let key = &copies[0].key;
        if !range.direction.is_ahead(key, &cursor) {
            continue;
        }

        let is_visible = copies.iter().any(|item| is_visible(item, wall_ms));
        let agree = copies.len() == owners && copies.iter().all(|item| *item == copies[0]);
        candidates.push(Candidate { key: key.clone(), is_visible, is_live: agree.then_some(is_visible) });
        if is_visible {
            cursor = range.cursor_behind(key);
        }
    }
    candidates
}

fn is_visible(item: &ScanItem, wall_ms: u64) -> bool {
    !item.hidden_at().has_passed(wall_ms)
}
