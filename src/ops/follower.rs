//! A consumer of the change feed: its cursor, and the times at which the values of its copy expire.

use super::Backend;
use crate::broken::{mutant, unless_mutant};
use crate::limits::{CHANGES_KEY_BYTES_MAX, CHANGES_PAGE_KEYS_MAX, CHANGES_WAIT_MS};
use crate::message::Found;
use crate::message::changes::{ChangesPage, ChangesReply, ChangesRequest, ChangesResult, PartialReset, Subject};
use crate::vclock::ExpiresAt;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A backend that serves the change feed.
pub trait FeedBackend: Backend {
    /// Requests a page. That has no effect, and so may be repeated.
    fn changes(&self, request: ChangesRequest) -> impl Future<Output = ChangesResult>;
}

/// Builds requests, and turns their replies into pages for which one loop is right: apply the page, and then save its cursor.
#[derive(Clone, Debug)]
pub struct Follower {
    /// The next request, apart from the keys to refresh.
    pub request: ChangesRequest,
    /// When each key is to be refreshed (Unix milliseconds). Expiry changes no hash, so the feed would not report it in time.
    due_ms: BTreeMap<Bytes, u64>,
    by_time: BTreeSet<(u64, Bytes)>,
    /// The last coordinator's clock minus this process's.
    offset_ms: i64,
}

#[derive(Debug, Default)]
pub struct FollowedPage {
    /// True if the consumer must first empty its copy.
    pub is_reset: bool,
    /// The keys that it must first remove, if its request takes partial resets.
    pub partial_reset: Option<PartialReset>,
    pub events: Vec<(Bytes, Option<Found>)>,
    /// Empty if the next page is a reset.
    pub cursor: Bytes,
    /// Unlike the peer's, this also covers expiry: no key is left to be refreshed up to this time.
    pub as_of_ms: Option<u64>,
}

impl Follower {
    /// A follower that starts with an empty copy.
    pub fn new(subject: Subject) -> Follower {
        let request = ChangesRequest {
            subject,
            cursor: Bytes::new(),
            limit: CHANGES_PAGE_KEYS_MAX as u32,
            wait_ms: CHANGES_WAIT_MS,
            refresh: Vec::new(),
            last_writer_wins: false,
            from_now: false,
            takes_partial_resets: false,
            takes_snapshots: false,
            partition_of: None,
        };
        Follower { request, due_ms: BTreeMap::new(), by_time: BTreeSet::new(), offset_ms: 0 }
    }

    /// Has a key delivered again once a time has passed, unless that happens earlier. `None` cancels this.
    pub fn refresh_at(&mut self, key: &[u8], due_ms: Option<u64>) {
        if let Some((key, earlier_ms)) = self.due_ms.remove_entry(key) {
            self.by_time.remove(&(earlier_ms, key));
        }
        if let Some(due_ms) = due_ms {
            // The caller's key may be a slice of a whole page.
            let key = Bytes::copy_from_slice(key);
            self.due_ms.insert(key.clone(), due_ms);
            self.by_time.insert((due_ms, key));
        }
    }

    /// The keys that are to be refreshed, with their times.
    pub fn refreshes(&self) -> impl ExactSizeIterator<Item = (&Bytes, u64)> {
        self.due_ms.iter().map(|(key, due_ms)| (key, *due_ms))
    }

    /// The request for the next page. It may be repeated after a failure.
    pub fn next_request(&self, wall_ms: u64) -> ChangesRequest {
        let now_ms = wall_ms.saturating_add_signed(self.offset_ms);
        let mut request = self.request.clone();
        mutant!(ExpiryUnrefreshed, return request);

        let mut bytes = 0;
        for (due_ms, key) in self.by_time.iter().take(CHANGES_PAGE_KEYS_MAX) {
            bytes += key.len();
            if *due_ms > now_ms || bytes > CHANGES_KEY_BYTES_MAX {
                break;
            }
            request.refresh.push(key.clone());
        }
        if let Some((due_ms, _)) = self.by_time.first() {
            request.wait_ms = due_ms.saturating_sub(now_ms).min(request.wait_ms.into()) as u32;
        }
        request
    }

    /// Handles the reply to [`Follower::next_request`].
    pub fn on_reply(&mut self, reply: ChangesReply, wall_ms: u64) -> FollowedPage {
        let is_reset = self.request.cursor.is_empty();
        let ChangesPage { events, cursor, as_of_ms, time_ms } = match reply {
            ChangesReply::Page(page) => page,
            ChangesReply::PartialReset { reset, cursor } => {
                self.request.cursor = cursor.clone();
                return FollowedPage { partial_reset: Some(reset), cursor, ..FollowedPage::default() };
            }
            ChangesReply::Gone => {
                self.request.cursor = Bytes::new();
                self.due_ms.clear();
                self.by_time.clear();
                // The copy stays until the consumer has dropped its cursor. After a crash, that might otherwise be accepted again.
                return FollowedPage { is_reset: unless_mutant!(ResetUnannounced, false, true), ..FollowedPage::default() };
            }
        };

        for (key, found) in &events {
            self.refresh_at(key, found.as_ref().and_then(|found| ExpiresAt::from_stored(found.expiry_ms).unix_ms()));
        }
        self.offset_ms = time_ms.wrapping_sub(wall_ms).cast_signed();
        self.request.cursor = cursor.clone();

        let as_of_ms = match unless_mutant!(AsOfIgnoresExpiry, self.by_time.first(), None) {
            Some((due_ms, _)) => as_of_ms.and_then(|as_of_ms| Some(as_of_ms.min(due_ms.checked_sub(1)?))),
            None => as_of_ms,
        };
        FollowedPage { is_reset, partial_reset: None, events, cursor, as_of_ms }
    }
}
