//! Following the changes of a key or a prefix.

use super::siblings::{to_bytes, whole_values};
use super::{CausalContext, Db, Error, copy};
use crate::limits::CHANGES_WAIT_MS_MAX;
use crate::message::changes::{ChangesReply, PartialReset, Subject};
use crate::message::{ETag, Failure, Found, Manifest};
use crate::ops::{FollowedPage, Follower, invalid};
use bytes::Bytes;
use std::time::Duration;

/// A feed that keeps a copy of some keys equal to the store, from [`Db::changes`] or [`Db::key_changes`].
///
/// Apply each page to the copy, and then save its cursor, even if the page is empty. That loop may crash anywhere. The feed reports
/// the latest state of each changed key: it may skip intermediate values and repeat events, and has no order across keys.
#[derive(Debug)]
#[must_use = "nothing is sent until `next` is awaited"]
#[non_exhaustive]
pub struct Changes {
    db: Db,
    follower: Follower,
    /// Why an option is invalid.
    refusal: Option<Failure>,
}

/// The result of [`Changes::next`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ChangePage {
    /// If true, empty the copy before applying the events. A listing of all keys begins with this page, unless the feed is
    /// [`Changes::starting_now`].
    pub is_reset: bool,
    /// If present, remove the keys that it covers from the copy. Only a feed with [`Changes::partial_resets`] has these.
    pub partial_reset: Option<PartialReset>,
    /// The keys to replace or remove in the copy.
    pub events: Vec<ChangeEvent>,
    /// Save this for [`Changes::resume`] after applying the page. It is empty if the next page is a reset.
    pub cursor: Bytes,
    /// If present, the copy now has every write that a majority of owners acknowledged before this time (Unix milliseconds),
    /// and no value that had expired by then.
    pub as_of_ms: Option<u64>,
}

/// The current state of a key that may have changed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ChangeEvent {
    /// The key.
    pub key: Bytes,
    /// True if the key has been deleted, or has expired. The copy need not have had it.
    pub is_deleted: bool,
    /// One value normally, and [several](crate::Siblings::values) after conflicting writes. Large objects are left out.
    pub values: Vec<Bytes>,
    /// True if the value or a sibling is above 1 MiB. Read it with [`Db::get_stream`].
    pub has_large_object: bool,
    /// Pass this to `if_match` to write only if the key is unchanged. A deleted key has none.
    pub etag: Option<ETag>,
    /// Pass this to a write to supersede exactly these values. That of a deleted key is empty.
    pub context: CausalContext,
    /// When the first part of the value expires, which may be a hidden one (Unix milliseconds). The feed then reports the key again.
    pub expiry_ms: Option<u64>,
}

impl Db {
    /// Lists the keys that start with `prefix`, and then follows their changes.
    ///
    /// ```no_run
    /// # async fn example(db: henge::Db) -> Result<(), henge::Error> {
    /// let mut copy = std::collections::BTreeMap::new();
    /// let mut changes = db.changes("user:");
    /// loop {
    ///     let page = changes.next().await?;
    ///     if page.is_reset {
    ///         copy.clear();
    ///     }
    ///     for event in page.events {
    ///         if event.is_deleted { copy.remove(&event.key) } else { copy.insert(event.key, event.values) };
    ///     }
    /// }
    /// # }
    /// ```
    pub fn changes(&self, prefix: impl AsRef<[u8]>) -> Changes {
        Changes::new(self, Subject::Prefix(copy(prefix)))
    }

    /// Like [`changes`](Db::changes), for one key. This costs much less, since only that key's owners take part.
    pub fn key_changes(&self, key: impl AsRef<[u8]>) -> Changes {
        Changes::new(self, Subject::Key(copy(key)))
    }
}

impl Changes {
    fn new(db: &Db, subject: Subject) -> Changes {
        Changes { db: db.clone(), follower: Follower::new(subject), refusal: None }
    }

    /// Continues from the last saved [`cursor`](ChangePage::cursor); an empty one starts with a reset.
    ///
    /// `expiries` has each key of the copy that has an [`expiry_ms`](ChangeEvent::expiry_ms), with that time. Without them, the
    /// copy would keep expired values for longer, and some for ever.
    pub fn resume(mut self, cursor: impl AsRef<[u8]>, expiries: impl IntoIterator<Item = (Bytes, u64)>) -> Self {
        self.follower.request.cursor = copy(cursor);
        self.refusal = expiries.into_iter().try_for_each(|(key, expiry_ms)| self.refresh_at(&key, expiry_ms)).err();
        self
    }

    /// Sets the most events in a page, from 1 to the default of 1,000. Peers reject other sizes.
    pub fn page_size(mut self, events: u32) -> Self {
        self.follower.request.limit = events;
        self
    }

    /// Sets how long [`next`](Changes::next) waits for a change before it returns an empty page: 30 s by default, and up to 60 s.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.follower.request.wait_ms = wait.as_millis().min(CHANGES_WAIT_MS_MAX.into()) as u32;
        self
    }

    /// Reports only the newest of conflicting values. The others are kept in the store.
    pub fn last_writer_wins(mut self) -> Self {
        self.follower.request.last_writer_wins = true;
        self
    }

    /// Skips the listing, also after a reset. The feed reports every write that begins after the first page with
    /// [`as_of_ms`](ChangePage::as_of_ms).
    pub fn starting_now(mut self) -> Self {
        self.follower.request.from_now = true;
        self
    }

    /// Lists only the affected partitions again if the owners have lost changes. The loop must then handle
    /// [`partial_reset`](ChangePage::partial_reset).
    pub fn partial_resets(mut self) -> Self {
        self.follower.request.takes_partial_resets = true;
        self
    }

    /// Has a later page report a key, whether or not it changes. Call this before you put a value from another source into the copy.
    ///
    /// # Errors
    /// If the feed does not follow that key.
    pub fn refresh(&mut self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        Ok(self.refresh_at(key.as_ref(), 0)?)
    }

    /// Returns the next page, from any peer. Once the copy has caught up, it waits for a change.
    ///
    /// After an error or cancellation, another call resumes at the same position.
    pub async fn next(&mut self) -> Result<ChangePage, Error> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone().into());
        }
        let (reply, received_ms) = self.db.client.next_changes(&self.follower).await?;

        // Whatever can fail comes before the follower moves on, so that no page is skipped.
        let lww = self.follower.request.last_writer_wins;
        let events = match &reply {
            ChangesReply::Page(page) => page.events.iter().map(|(key, found)| event_of(key, found.as_ref(), lww)).collect(),
            ChangesReply::Gone | ChangesReply::PartialReset { .. } => Ok(Vec::new()),
        }?;

        let FollowedPage { is_reset, partial_reset, cursor, as_of_ms, .. } = self.follower.on_reply(reply, received_ms);
        Ok(ChangePage { is_reset, partial_reset, events, cursor, as_of_ms })
    }

    fn refresh_at(&mut self, key: &[u8], due_ms: u64) -> Result<(), Failure> {
        // Peers would refuse every request from the time at which it is due.
        if key.is_empty() || !self.follower.request.subject.covers(key) {
            return Err(invalid(&format!("key \"{}\" is not one of those that this feed follows", key.escape_ascii())));
        }
        self.follower.refresh_at(key, Some(due_ms));
        Ok(())
    }
}

fn event_of(key: &Bytes, found: Option<&Found>, last_writer_wins: bool) -> Result<ChangeEvent, Error> {
    let values = found.map(|found| whole_values(found, "")).transpose()?.unwrap_or_default();
    let (large, small): (Vec<_>, Vec<_>) = values.iter().partition(|value| Manifest::of(value).is_some());
    Ok(ChangeEvent {
        key: key.clone(),
        is_deleted: found.is_none(),
        values: small.into_iter().map(to_bytes).collect(),
        has_large_object: !large.is_empty(),
        etag: found.map(|found| ETag::of(&found.dots, last_writer_wins)),
        context: CausalContext(found.map(|found| found.context.clone()).unwrap_or_default()),
        expiry_ms: found.and_then(|found| found.expires_at().unix_ms()),
    })
}
