//! Reads of any size, as a [`ValueReader`].

use super::siblings::{sole, whole_values};
use super::{BoxFuture, CausalContext, Error, GetBuilder, Siblings, ValueReader};
use crate::message::{ETag, Found, Quorum, Value};
use crate::ops::{Lookup, Read};
use bytes::Bytes;
use std::ops::{Bound, Range, RangeBounds};
use std::time::Duration;

/// Options for [`Db::get_stream`](super::Db::get_stream).
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct GetStreamBuilder {
    pub(super) read: GetBuilder<Bytes>,
    pub(super) range: Range<u64>,
}

impl GetStreamBuilder {
    /// Reads only these bytes. The range is cut off at the end of the value, and so may be empty.
    pub fn range(self, range: impl RangeBounds<u64>) -> Self {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Self { range: start..end, ..self }
    }

    /// See [`GetBuilder::quorum`].
    pub fn quorum(self, quorum: Quorum) -> Self {
        Self { read: self.read.quorum(quorum), ..self }
    }

    /// See [`GetBuilder::strict`].
    pub fn strict(self) -> Self {
        Self { read: self.read.strict(), ..self }
    }

    /// See [`GetBuilder::sloppy`].
    pub fn sloppy(self) -> Self {
        Self { read: self.read.sloppy(), ..self }
    }

    /// Overrides the timeout for finding the value, up to 60 s. The transfer may take any time.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { read: self.read.timeout(timeout), ..self }
    }

    /// See [`GetBuilder::session`].
    pub fn session(self, context: &CausalContext) -> Self {
        Self { read: self.read.session(context), ..self }
    }

    /// See [`GetBuilder::last_writer_wins`].
    pub fn last_writer_wins(self) -> Self {
        Self { read: self.read.last_writer_wins(), ..self }
    }

    /// See [`GetBuilder::linearizable`].
    pub fn linearizable(self) -> Self {
        Self { read: self.read.linearizable(), ..self }
    }

    /// Sends the read and returns a reader for each concurrent value, with the context that a write needs to supersede them. A
    /// large object is transferred only if it is read.
    pub async fn siblings(self) -> Result<Siblings<ValueReader>, Error> {
        let (values, context) = match self.send(true).await? {
            Lookup::Found(found) => {
                (whole_values(&found, "")?.iter().map(|value| self.open(&found, value)).collect(), found.context)
            }
            Lookup::Missing(missing) => (Vec::new(), missing.context),
        };
        Ok(Siblings { values, context: CausalContext(context) })
    }

    async fn send(&self, wants_context: bool) -> Result<Lookup, Error> {
        let read = if wants_context { self.read.request.clone() } else { self.read.unmarked() };
        Ok(Read { wants_context, ..read }.send(&self.read.db.client).await?)
    }

    fn open(&self, found: &Found, value: &Value) -> ValueReader {
        let Read { key, last_writer_wins, .. } = &self.read.request;
        ValueReader::new(&self.read.db.client, key, value, ETag::of(&found.dots, *last_writer_wins), self.range.clone())
    }
}

impl IntoFuture for GetStreamBuilder {
    type Output = Result<Option<ValueReader>, Error>;
    type IntoFuture = BoxFuture<'static, Option<ValueReader>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Lookup::Found(found) = self.send(false).await? else { return Ok(None) };
            Ok(Some(self.open(&found, sole(&self.read.request.key, &found)?).start().await?))
        })
    }
}
