//! Reads of one key.

use super::siblings::{to_bytes, whole_values};
use super::{BoxFuture, CausalContext, Db, Error, Siblings, timeout_ms};
use crate::client::Read;
use crate::message::{Found, Get, Quorum};
use bytes::Bytes;
use std::time::Duration;

/// Options for [`Db::get`] and [`Db::get_json`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct GetBuilder<T> {
    pub(super) db: Db,
    pub(super) request: Get,
    decode: fn(Bytes) -> Result<T, Error>,
}

impl<T> GetBuilder<T> {
    pub(super) fn new(db: &Db, key: Bytes, decode: fn(Bytes) -> Result<T, Error>) -> Self {
        let (path, session) = (String::new(), Bytes::new());
        let request = Get { key, path, r: Quorum::Default, session, last_writer_wins: false, deadline_ms: 0, wants_context: false };
        GetBuilder { db: db.clone(), request, decode }
    }

    /// Reads only this path of a document: `a.b`, with `\.` for a dot in a name.
    pub fn path(mut self, path: &str) -> Self {
        self.request.path = path.into();
        self
    }

    /// Sets the read quorum, R. The default is a majority.
    pub fn quorum(mut self, quorum: Quorum) -> Self {
        self.request.r = quorum;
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

    /// Sends the read and returns all concurrent values, with the context that a write needs to supersede them.
    pub async fn siblings(self) -> Result<Siblings<T>, Error> {
        let path = self.request.path.clone();
        let (values, context) = match self.db.client.get(Get { wants_context: true, ..self.request }).await? {
            Read::Found(found) => (whole_values(&found, &path)?, found.context),
            Read::Missing(missing) => (Vec::new(), missing.context),
        };
        let values = values.into_iter().map(self.decode).collect::<Result<_, _>>()?;
        Ok(Siblings { values, context: CausalContext(context) })
    }
}

impl<T: 'static> IntoFuture for GetBuilder<T> {
    type Output = Result<Option<T>, Error>;
    type IntoFuture = BoxFuture<'static, Option<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let key = self.request.key.clone();
            match self.db.client.get(self.request).await? {
                Read::Found(Found { value: Some(value), conflicts, .. }) if conflicts.is_empty() => {
                    (self.decode)(to_bytes(&value)).map(Some)
                }
                Read::Found(_) => Err(Error::Conflict { key }),
                Read::Missing(_) => Ok(None),
            }
        })
    }
}
