//! Paging over keys.

use super::{Db, Error, copy, timeout_ms};
use crate::message::Quorum;
use crate::ops::{self, ScanError};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;

/// A cursor over keys, from [`Db::scan`]. Set any options before the first call to [`next`](Scan::next).
///
/// A scan is not a snapshot: keys written or deleted meanwhile may or may not appear.
#[derive(Debug)]
#[must_use = "nothing is sent until `next` is awaited"]
#[non_exhaustive]
pub struct Scan {
    db: Db,
    position: ops::Scan,
    page: VecDeque<Bytes>,
    more: bool,
}

impl Scan {
    pub(super) fn new(db: &Db, prefix: Bytes) -> Self {
        Scan { db: db.clone(), position: ops::Scan::of(prefix), page: VecDeque::new(), more: true }
    }

    /// Starts after this key, to resume an earlier scan.
    pub fn after(mut self, key: impl AsRef<[u8]>) -> Self {
        self.position.after = copy(key);
        self
    }

    /// Sets the number of keys per request, from 1 to the default of 1,000. Peers reject other sizes.
    pub fn page_size(mut self, keys: u32) -> Self {
        self.position.page_keys = keys;
        self
    }

    /// Sets the read quorum, R. The default is a majority.
    pub fn quorum(mut self, quorum: Quorum) -> Self {
        self.position.r = quorum;
        self
    }

    /// Overrides the timeout for each page, up to 60 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.position.deadline_ms = timeout_ms(timeout);
        self
    }

    /// Returns the next key, or `None` at the end. After an error or cancellation, another call resumes at the same position.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        // An empty page need not be the last one.
        while self.page.is_empty() && self.more {
            let page = self.position.page(&self.db.client).await.map_err(|error| match error {
                ScanError::Failed(failure) => failure.into(),
                ScanError::Stalled => Error::Protocol(error.to_string()),
            })?;
            self.page = page.keys.into();
            self.more = page.next.is_some();
            self.position = page.next.unwrap_or_else(|| self.position.clone());
        }
        Ok(self.page.pop_front())
    }
}
