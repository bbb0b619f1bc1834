//! Paging over keys and their values.

use super::siblings::{to_bytes, whole_values};
use super::{CausalContext, Db, Error, copy, timeout_ms};
use crate::message::folders::Direction;
use crate::message::{ETag, Found, Quorum};
use crate::ops::{self, Comparison, Range, Walk, check_no_object, invalid};
use crate::vclock::Path;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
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
    range: Range,
    /// Why an option is invalid.
    refusal: Option<String>,
    /// A key has its value only if the filter or the caller needs that.
    page: VecDeque<(Bytes, Option<Found>)>,
    /// `None` until the first page is fetched, so that the options can still change.
    walk: Option<Walk>,
}

/// A cursor over keys and their values, from [`Scan::values`] or [`Scan::entries`].
#[derive(Debug)]
#[must_use = "nothing is sent until `next` is awaited"]
#[non_exhaustive]
pub struct ScanEntries<T> {
    scan: Scan,
    decode: fn(Bytes) -> Result<T, Error>,
}

/// A key with its value, as a quorum read found it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ScanEntry<T> {
    /// The key.
    pub key: Bytes,
    /// One value normally, and [several](crate::Siblings::values) after conflicting writes.
    pub values: Vec<T>,
    /// Pass this to `if_match` to write only if the key is unchanged.
    pub etag: ETag,
    /// Pass this to a write to supersede exactly these values.
    pub context: CausalContext,
}

impl Scan {
    pub(super) fn new(db: &Db, prefix: Bytes) -> Self {
        Scan { db: db.clone(), range: Range::of(ops::Scan::of(prefix)), refusal: None, page: VecDeque::new(), walk: None }
    }

    /// Lists only the keys that sort after this one. That resumes an earlier scan.
    pub fn after(mut self, key: impl AsRef<[u8]>) -> Self {
        let scan = &mut self.range.scan;
        *if scan.direction == Direction::Forward { &mut scan.after } else { &mut scan.end } = copy(key);
        self
    }

    /// Lists only the keys that sort before this one. That resumes an earlier scan in [`reverse`](Scan::reverse).
    pub fn before(mut self, key: impl AsRef<[u8]>) -> Self {
        let scan = &mut self.range.scan;
        *if scan.direction == Direction::Forward { &mut scan.end } else { &mut scan.after } = copy(key);
        self
    }

    /// Lists the same keys in descending order.
    pub fn reverse(mut self) -> Self {
        let scan = &mut self.range.scan;
        if std::mem::replace(&mut scan.direction, Direction::Reverse) == Direction::Forward {
            std::mem::swap(&mut scan.after, &mut scan.end);
        }
        self
    }

    /// Lists only the documents whose field at a dotted path compares like this with a number, a string, a boolean or null. Up to
    /// eight conditions must all hold, each for any sibling. The client reads every value under the prefix in order to test it.
    pub fn filter(mut self, path: &str, comparison: Comparison, value: impl Serialize) -> Self {
        let mut add = || -> Result<(), Box<dyn std::error::Error>> {
            Ok(self.range.filter.add(Path::parse(path)?, comparison, &serde_json::to_string(&value)?)?)
        };
        if let Err(error) = add() {
            self.refusal = Some(format!("invalid filter on {path:?}: {error}"));
        }
        self
    }

    /// Sets the number of keys per request, from 1 to the default of 1,000. Peers reject other sizes.
    pub fn page_size(mut self, keys: u32) -> Self {
        self.range.scan.page_keys = keys;
        self
    }

    /// Sets the read quorum, R. The default is a majority.
    pub fn quorum(mut self, quorum: Quorum) -> Self {
        self.range.scan.r = quorum;
        self
    }

    /// Overrides the timeout for each request, up to 60 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.range.scan.deadline_ms = timeout_ms(timeout);
        self
    }

    /// Also reads each value, like [`Db::get`].
    pub fn values(self) -> ScanEntries<Bytes> {
        ScanEntries::new(self, Ok)
    }

    /// Also reads and deserializes each value, like [`Db::get_json`].
    pub fn entries<T: DeserializeOwned>(self) -> ScanEntries<T> {
        ScanEntries::new(self, |json| Ok(serde_json::from_slice(&json)?))
    }

    /// Returns the next key, or `None` at the end. After an error or cancellation, another call resumes at the same position.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        self.fill_page(!self.range.filter.is_empty()).await?;
        Ok(self.page.pop_front().map(|(key, _)| key))
    }

    async fn fill_page(&mut self, needs_values: bool) -> Result<(), Error> {
        if let Some(reason) = &self.refusal {
            return Err(invalid(reason).into());
        }

        let walk = self.walk.get_or_insert_with(|| Walk::of(self.range.scan.clone()));
        while self.page.is_empty() && walk.rest.is_some() {
            if needs_values {
                let entries = walk.entries(&self.db.client, &self.range).await?;
                self.page.extend(entries.into_iter().flatten().map(|(key, found)| (key, Some(found))));
            } else {
                self.page.extend(walk.keys(&self.db.client).await?.into_iter().flatten().map(|key| (key, None)));
            }
        }
        Ok(())
    }
}

impl<T> ScanEntries<T> {
    fn new(mut scan: Scan, decode: fn(Bytes) -> Result<T, Error>) -> Self {
        if !scan.page.is_empty() {
            scan.refusal = Some("ask a scan for values before its first key".to_string());
        }
        scan.range.read.wants_context = true;
        ScanEntries { scan, decode }
    }

    /// Returns the next entry, or `None` at the end. After a failed request or cancellation, another call resumes at the same
    /// position. A value that is not a `T`, or is above 1 MiB, fails only its own call.
    pub async fn next(&mut self) -> Result<Option<ScanEntry<T>>, Error> {
        self.scan.fill_page(true).await?;
        let Some((key, Some(found))) = self.scan.page.pop_front() else { return Ok(None) };

        check_no_object(&found)?;
        let values = whole_values(&found, "")?.iter().map(to_bytes).map(self.decode).collect::<Result<_, _>>()?;
        Ok(Some(ScanEntry { key, values, etag: ETag::of(&found.dots, false), context: CausalContext(found.context) }))
    }
}
