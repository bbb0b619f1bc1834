//! Paging over keys and their values.

use super::siblings::{to_bytes, whole_values};
use super::{CausalContext, Db, Error, copy, timeout_ms};
use crate::message::folders::Direction;
use crate::message::{ETag, Found, Quorum};
use crate::ops::{self, Comparison, Filter, FilterError, Projection, Range, Walk, check_no_object, invalid};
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
    page: VecDeque<Row>,
    /// The cursor of the last key that was returned.
    cursor: Bytes,
    /// `None` until the first page is fetched, so that the options can still change.
    walk: Option<Walk>,
}

#[derive(Debug)]
struct Row {
    key: Bytes,
    cursor: Bytes,
    /// `None` unless the filter or the caller has needed the value.
    found: Option<Found>,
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
        Scan {
            db: db.clone(),
            range: Range::of(ops::Scan::of(prefix)),
            refusal: None,
            page: VecDeque::new(),
            cursor: Bytes::new(),
            walk: None,
        }
    }

    /// Lists only the keys that sort after this one. With a [`cursor`](Scan::cursor), that resumes an earlier scan.
    pub fn after(mut self, key: impl AsRef<[u8]>) -> Self {
        let scan = &mut self.range.scan;
        *if scan.direction == Direction::Forward { &mut scan.after } else { &mut scan.end } = copy(key);
        self
    }

    /// Lists only the keys that sort before this one. With a cursor, that resumes an earlier scan in [`reverse`](Scan::reverse).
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
    /// eight conditions must all hold. The first query on a prefix and path builds an index.
    pub fn filter(self, path: &str, comparison: Comparison, value: impl Serialize) -> Self {
        let json = serde_json::to_string(&value).map_err(|_| FilterError::NotAScalar);
        self.with_path(path, |filter, path| filter.add(path, comparison, &json?))
    }

    /// Lists only the documents that have a field at this path, which may be null.
    pub fn exists(self, path: &str) -> Self {
        self.with_path(path, |filter, path| filter.add_presence(path, true))
    }

    /// Lists only the documents that have no field at this path.
    pub fn missing(self, path: &str) -> Self {
        self.with_path(path, |filter, path| filter.add_presence(path, false))
    }

    /// Orders the documents by the scalar at this path, and then by key. Those without one are left out. A page waits for up to ten
    /// minutes while the index of a large prefix is being built. `after` and `before` then take only a cursor.
    pub fn order_by(self, path: &str) -> Self {
        self.with_path(path, |filter, path| {
            filter.order_by(path);
            Ok(())
        })
    }

    fn with_path(mut self, path: &str, add: impl FnOnce(&mut Filter, Path) -> Result<(), FilterError>) -> Self {
        let parsed = Path::parse(path).map_err(|error| error.to_string());
        if let Err(reason) = parsed.and_then(|path| add(&mut self.range.filter, path).map_err(|error| error.to_string())) {
            self.refusal = Some(format!("invalid filter on {path:?}: {reason}"));
        }
        self
    }

    /// Makes [`values`](Scan::values) and [`entries`](Scan::entries) return only these dotted paths of each document.
    pub fn fields(mut self, paths: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        match Projection::of(paths) {
            Ok(projection) => self.range.projection = projection,
            Err(reason) => self.refusal = Some(format!("invalid fields: {reason}")),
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
        Ok(self.next_row(false).await?.map(|row| row.key))
    }

    /// Counts the keys that the scan would still list.
    pub async fn count(&mut self) -> Result<u64, Error> {
        self.check_options()?;
        // A count that fails or is cancelled must leave the position as it was.
        let mut walk = self.walk.clone().unwrap_or_else(|| Walk::of(self.range.scan.clone()));
        let count = walk.count(&self.db.client, &self.range).await?;
        self.walk = Some(walk);
        Ok(count + std::mem::take(&mut self.page).len() as u64)
    }

    /// The position of the last key that was returned. Pass it to `after`, or to `before` in reverse, of a scan with the same order.
    pub fn cursor(&self) -> &[u8] {
        &self.cursor
    }

    /// Says why nothing has matched, if no value so far has had a field of the type that a condition tests.
    pub fn note(&self) -> Option<String> {
        self.walk.as_ref()?.note(&self.range)
    }

    fn check_options(&self) -> Result<(), Error> {
        self.refusal.as_ref().map_or(Ok(()), |reason| Err(invalid(reason).into()))
    }

    async fn next_row(&mut self, wants_value: bool) -> Result<Option<Row>, Error> {
        self.check_options()?;
        let walk = self.walk.get_or_insert_with(|| Walk::of(self.range.scan.clone()));
        while self.page.is_empty() && walk.rest.is_some() {
            if wants_value || !self.range.filter.is_empty() {
                let projection = if wants_value { self.range.projection.clone() } else { Projection::Nothing };
                let range = Range { projection, ..self.range.clone() };
                for entry in walk.entries(&self.db.client, &range).await?.into_iter().flatten() {
                    self.page.push_back(Row { cursor: range.cursor_at(&entry), key: entry.key, found: entry.found });
                }
            } else {
                let keys = walk.keys(&self.db.client).await?.into_iter().flatten();
                self.page.extend(keys.map(|key| Row { cursor: key.clone(), key, found: None }));
            }
        }
        Ok(self.page.pop_front().inspect(|row| self.cursor = row.cursor.clone()))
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
        let Some(Row { key, found: Some(found), .. }) = self.scan.next_row(true).await? else { return Ok(None) };

        check_no_object(&found)?;
        let values = whole_values(&found, "")?.iter().map(to_bytes).map(self.decode).collect::<Result<_, _>>()?;
        Ok(Some(ScanEntry { key, values, etag: ETag::of(&found.dots, false), context: CausalContext(found.context) }))
    }

    /// See [`Scan::cursor`].
    pub fn cursor(&self) -> &[u8] {
        self.scan.cursor()
    }

    /// See [`Scan::note`].
    pub fn note(&self) -> Option<String> {
        self.scan.note()
    }
}
