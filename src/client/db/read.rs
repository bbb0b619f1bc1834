//! Reads of one key.

use super::siblings::{sole_value, to_bytes, whole_values};
use super::{BoxFuture, CausalContext, Db, Error, Siblings, timeout_ms};
use crate::message::{ETag, Found, Quorum};
use crate::ops::{Consistency, Lookup, Part, Read, invalid};
use bytes::Bytes;
use std::time::Duration;

/// A value and its tag, from [`GetBuilder::with_etag`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Versioned<T> {
    /// The value.
    pub value: T,
    /// Pass this to `if_match` to write only if the value is unchanged.
    pub etag: ETag,
}

/// Options for [`Db::get`] and [`Db::get_json`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct GetBuilder<T> {
    pub(super) db: Db,
    pub(super) request: Read,
    pub(super) decode: fn(Bytes) -> Result<T, Error>,
    is_sloppy: bool,
}

impl<T> GetBuilder<T> {
    pub(super) fn new(db: &Db, key: Bytes, decode: fn(Bytes) -> Result<T, Error>) -> Self {
        GetBuilder { db: db.clone(), request: Read::of(key), decode, is_sloppy: false }
    }

    /// The request for a value without its context. Its caller could not tell that it is stale, so a majority is one of owners.
    pub(super) fn unmarked(&self) -> Read {
        let mut read = self.request.clone();
        if read.r == Quorum::Default && !self.is_sloppy {
            read.require(Consistency::Strict);
        }
        read
    }

    /// Reads only this path of a document: `a.b`, with `\.` for a dot in a name.
    pub fn path(mut self, path: &str) -> Self {
        self.request.part = if path.is_empty() { Part::Whole } else { Part::Path(path.into()) };
        self
    }

    /// Sets the read quorum, R. The default is a majority. [`Quorum::All`] implies [`strict`](Self::strict).
    pub fn quorum(mut self, quorum: Quorum) -> Self {
        self.request.set_quorum(quorum);
        self
    }

    /// Lets fallback nodes complete the quorum if too few owners of the key respond. The value may then be stale.
    pub fn sloppy(mut self) -> Self {
        self.is_sloppy = true;
        self
    }

    /// Fails as unavailable unless R owners of the key respond. That is the default, except for [`siblings`](Self::siblings) and
    /// with a number as the [`quorum`](Self::quorum).
    pub fn strict(mut self) -> Self {
        self.request.require(Consistency::Strict);
        self
    }

    /// Overrides the request timeout, up to 60 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.request.deadline_ms = timeout_ms(timeout);
        self
    }

    /// Requires a result that reflects the versions in `context`, for read-your-writes and monotonic reads at any quorum.
    pub fn session(mut self, context: &CausalContext) -> Self {
        self.request.session = context.0.clone();
        self
    }

    /// Picks the sibling with the latest timestamp instead of reporting a conflict. The others stay stored.
    pub fn last_writer_wins(mut self) -> Self {
        self.request.last_writer_wins = true;
        self
    }

    /// Orders the read with the key's conditional writes. It needs a majority of the owners and cannot have a `quorum` or a
    /// `session`. For a missing key, [`siblings`](Self::siblings) then returns an empty context.
    pub fn linearizable(mut self) -> Self {
        self.request.require(Consistency::Linearizable);
        self
    }

    /// Sends the read and returns the value with its tag. `if_match` tests the whole key, so the read cannot have a `path`.
    pub async fn with_etag(self) -> Result<Option<Versioned<T>>, Error> {
        if self.request.part != Part::Whole {
            return Err(invalid("`with_etag` reads a whole key and takes no path").into());
        }

        let Read { key, last_writer_wins, .. } = &self.request;
        let Lookup::Found(found) = self.unmarked().send(&self.db.client).await?.without_objects()? else { return Ok(None) };
        Ok(Some(Versioned { value: (self.decode)(sole_value(key, &found)?)?, etag: ETag::of(&found.dots, *last_writer_wins) }))
    }

    /// Sends the read and returns all concurrent values, with the context that a write needs to supersede them.
    pub async fn siblings(self) -> Result<Siblings<T>, Error> {
        Ok(self.siblings_and_result().await?.0)
    }

    pub(super) async fn siblings_and_result(mut self) -> Result<(Siblings<T>, Option<Found>), Error> {
        self.request.wants_context = true;
        let path = if let Part::Path(path) = &self.request.part { path.as_str() } else { "" };
        let lookup = self.request.send(&self.db.client).await?.without_objects()?;
        let context = CausalContext(lookup.context().clone());
        let found = lookup.into_found();

        let values = found.as_ref().map(|found| whole_values(found, path)).transpose()?.unwrap_or_default();
        let values = values.iter().map(to_bytes).map(self.decode).collect::<Result<_, _>>()?;
        Ok((Siblings { values, context }, found))
    }
}

impl<T: 'static> IntoFuture for GetBuilder<T> {
    type Output = Result<Option<T>, Error>;
    type IntoFuture = BoxFuture<'static, Option<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            match self.unmarked().send(&self.db.client).await?.without_objects()? {
                Lookup::Found(found) => (self.decode)(sole_value(&self.request.key, &found)?).map(Some),
                Lookup::Missing(_) => Ok(None),
            }
        })
    }
}
