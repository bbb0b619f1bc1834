//! Reads of one key.

use super::siblings::{sole_value, to_bytes, whole_values};
use super::{BoxFuture, CausalContext, Db, Error, Siblings, timeout_ms};
use crate::client::Read;
use crate::client::conditional::invalid;
use crate::message::{ETag, Failure, Get, Quorum};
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

async fn send(db: &Db, request: Get, mode: ReadMode) -> Result<Read, Failure> {
    mode.look_up(db, request).await?.without_objects()
}

/// The guarantees of a read beyond its quorum.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct ReadMode {
    is_strict: bool,
    is_linearizable: bool,
}

impl ReadMode {
    /// Returns large objects as their manifests.
    pub(super) async fn look_up(self, db: &Db, request: Get) -> Result<Read, Failure> {
        db.client.look_up(request, self.is_linearizable).await?.require_owners_if(self.is_strict)
    }
}

/// Options for [`Db::get`] and [`Db::get_json`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct GetBuilder<T> {
    pub(super) db: Db,
    pub(super) request: Get,
    pub(super) decode: fn(Bytes) -> Result<T, Error>,
    pub(super) mode: ReadMode,
}

impl<T> GetBuilder<T> {
    pub(super) fn new(db: &Db, key: Bytes, decode: fn(Bytes) -> Result<T, Error>) -> Self {
        let (path, session) = (String::new(), Bytes::new());
        let request = Get { key, path, r: Quorum::Default, session, last_writer_wins: false, deadline_ms: 0, wants_context: false };
        GetBuilder { db: db.clone(), request, decode, mode: ReadMode::default() }
    }

    /// Reads only this path of a document: `a.b`, with `\.` for a dot in a name.
    pub fn path(mut self, path: &str) -> Self {
        self.request.path = path.into();
        self
    }

    /// Sets the read quorum, R. The default is a majority. [`Quorum::All`] implies [`strict`](Self::strict).
    pub fn quorum(mut self, quorum: Quorum) -> Self {
        self.request.r = quorum;
        self.mode.is_strict |= quorum == Quorum::All;
        self
    }

    /// Fails as unavailable unless R owners of the key respond. Otherwise fallback nodes may complete the quorum, and the value may
    /// then be stale.
    pub fn strict(mut self) -> Self {
        self.mode.is_strict = true;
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
        self.mode.is_linearizable = true;
        self
    }

    /// Sends the read and returns the value with its tag. `if_match` tests the whole key, so the read cannot have a `path`.
    pub async fn with_etag(self) -> Result<Option<Versioned<T>>, Error> {
        if !self.request.path.is_empty() {
            return Err(invalid("`with_etag` reads a whole key and takes no path").into());
        }
        let (key, last_writer_wins) = (self.request.key.clone(), self.request.last_writer_wins);
        let Read::Found(found) = send(&self.db, self.request, self.mode).await? else { return Ok(None) };
        Ok(Some(Versioned { value: (self.decode)(sole_value(&key, &found)?)?, etag: ETag::of(&found.dots, last_writer_wins) }))
    }

    /// Sends the read and returns all concurrent values, with the context that a write needs to supersede them.
    pub async fn siblings(self) -> Result<Siblings<T>, Error> {
        let path = self.request.path.clone();
        let (values, context) = match send(&self.db, Get { wants_context: true, ..self.request }, self.mode).await? {
            Read::Found(found) => (whole_values(&found, &path)?, found.context),
            Read::Missing(missing) => (Vec::new(), missing.context),
        };
        let values = values.iter().map(to_bytes).map(self.decode).collect::<Result<_, _>>()?;
        Ok(Siblings { values, context: CausalContext(context) })
    }
}

impl<T: 'static> IntoFuture for GetBuilder<T> {
    type Output = Result<Option<T>, Error>;
    type IntoFuture = BoxFuture<'static, Option<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let key = self.request.key.clone();
            match send(&self.db, self.request, self.mode).await? {
                Read::Found(found) => (self.decode)(sole_value(&key, &found)?).map(Some),
                Read::Missing(_) => Ok(None),
            }
        })
    }
}
