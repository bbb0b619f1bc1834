//! Writes, deletes and read-resolve-write updates.

use super::builder::ConditionalBuilder;
use super::{BoxFuture, CausalContext, Committed, Db, Error, GetBuilder, Siblings, timeout_ms};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::{Body, Condition, ETag, Expiry, Failure, FailureKind, Quorum};
use crate::ops::siblings::to_bytes;
use crate::ops::{Append, Change, Guard, Scope, Verdict, Write, WriteOptions, Written, invalid};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::time::Duration;

#[derive(Debug)]
enum Payload {
    Change(Change),
    /// A dotted path, and a JSON array of the elements to append there.
    Append(String, Bytes),
}

/// Refuses options that would be ignored, and a value that needs a stream.
fn check(payload: &Payload, options: &WriteOptions) -> Result<(), Failure> {
    let is_transaction = options.needs_transaction() || matches!(payload, Payload::Append(..));
    match payload {
        _ if is_transaction && (options.w != Quorum::Default || !options.context.is_empty()) => {
            Err(invalid("a conditional write, an append or a write that returns its value takes no quorum or context"))
        }
        Payload::Change(Change::Put(Body::Bytes(value))) if value.len() > VALUE_BYTES_MAX => {
            let message = format!("`put` takes at most {VALUE_BYTES_MAX} bytes, got {}; use `Db::put_stream`", value.len());
            Err(Failure::new(FailureKind::TooLarge, message))
        }
        _ => Ok(()),
    }
}

/// At least 1 ms, and within the range of the protocol.
pub(super) fn expiry_after(ttl: Duration) -> Expiry {
    Expiry::After(ttl.as_millis().clamp(1, i64::MAX as u128) as u64)
}

/// The options that every kind of write has.
macro_rules! common_options {
    () => {
        /// Sets how many replicas must respond. The default is a majority.
        pub fn quorum(mut self, quorum: Quorum) -> Self {
            self.options.w = quorum;
            self
        }

        /// Counts only the key's owners towards the write quorum, never fallback nodes.
        pub fn strict(mut self) -> Self {
            self.options.strict = true;
            self
        }

        /// Overrides the request timeout, up to 60 s.
        pub fn timeout(mut self, timeout: Duration) -> Self {
            self.options.deadline_ms = timeout_ms(timeout);
            self
        }
    };
}

/// Options for [`Db::put`], [`Db::put_json`], [`Db::patch`], [`Db::append`] and [`Db::increment`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct WriteBuilder {
    db: Db,
    key: Bytes,
    /// A serialization error is deferred to `.await`, so that a call needs only one `?`.
    payload: Result<Payload, Error>,
    options: WriteOptions,
}

impl WriteBuilder {
    pub(super) fn new(db: &Db, key: Bytes, change: Result<Change, Error>) -> Self {
        WriteBuilder { db: db.clone(), key, payload: change.map(Payload::Change), options: WriteOptions::default() }
    }

    pub(super) fn appending(db: &Db, key: Bytes, path: &str, elements: Result<Bytes, Error>) -> Self {
        let payload = elements.map(|elements| Payload::Append(path.into(), elements));
        WriteBuilder { db: db.clone(), key, payload, options: WriteOptions::default() }
    }

    common_options!();

    /// Expires the value after `ttl`, which is raised to at least 1 ms. Peers reject more than 8,000 years.
    ///
    /// Without this, the value of a put never expires. That of a patch or an increment keeps its expiry, or gets the key's.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.expiry = Some(expiry_after(ttl));
        self
    }

    /// Makes the value permanent, even if the rest of its key expires.
    pub fn persist(mut self) -> Self {
        self.options.expiry = Some(Expiry::Never);
        self
    }

    /// Supersedes only the versions in `context`; any others remain as siblings. An increment supersedes nothing.
    pub fn context(mut self, context: &CausalContext) -> Self {
        self.options.context = context.0.clone();
        self
    }

    /// Writes only if the key or, for a patch, its path does not exist.
    pub fn if_absent(self) -> ConditionalBuilder<Self> {
        ConditionalBuilder { write: self, conditions: vec![Condition::Absent] }
    }

    /// Writes only if the whole key still has this tag, from [`GetBuilder::with_etag`] or a conditional write.
    pub fn if_match(self, etag: ETag) -> ConditionalBuilder<Self> {
        ConditionalBuilder { write: self, conditions: vec![Condition::Matches(vec![etag])] }
    }

    /// Writes only if the document meets this condition of a query, such as `status="open"`. If the field has siblings, each must.
    pub fn when(self, condition: &str) -> ConditionalBuilder<Self> {
        ConditionalBuilder { write: self, conditions: Vec::new() }.when(condition)
    }

    /// Sends the write as a transaction, and returns the whole value right after it. Of any siblings, that has the newest.
    ///
    /// [`Error::Json`] may mean that the write has taken effect, but the value is not a `T`.
    pub async fn returning<T: DeserializeOwned>(self) -> Result<T, Error> {
        self.returning_if(Vec::new()).await
    }

    pub(super) async fn returning_if<T: DeserializeOwned>(mut self, conditions: Vec<Condition>) -> Result<T, Error> {
        self.options.returned = Some(String::new());
        let key = self.key.clone();
        match self.guarded(conditions).send().await?.into_verdict()? {
            Verdict::ConditionFailed { current, .. } => Err(Error::ConditionFailed { key, current }),
            Verdict::Applied { value, .. } => {
                let json = value.and_then(|found| found.value).map_or(Bytes::from_static(b"null"), |value| to_bytes(&value));
                Ok(serde_json::from_slice(&json)?)
            }
        }
    }

    pub(super) async fn send_if(self, conditions: Vec<Condition>) -> Result<Committed<Option<ETag>>, Error> {
        Committed::from_verdict(self.key.clone(), self.guarded(conditions).send().await?.into_verdict()?)
    }

    fn guarded(mut self, conditions: Vec<Condition>) -> Self {
        self.options.guard = Guard::of(conditions);
        self
    }

    async fn send(self) -> Result<Written, Error> {
        let WriteBuilder { db, key, payload, mut options } = self;
        let payload = payload?;
        check(&payload, &options)?;
        if let Payload::Append(path, _) = &payload
            && options.guard.is_empty()
        {
            // Nobody asks for the tag of the whole key, which would take a read of all its fields.
            options.guard.scope = Scope::Path(path.clone());
        }
        Ok(match payload {
            Payload::Change(change) => Write { key, change, options }.send(&db.client).await?,
            Payload::Append(path, elements) => Box::pin(Append { key, path, elements, options }.send(&db.client)).await?,
        })
    }

    /// Sends the write and returns its context, for a later write or a [`session`](GetBuilder::session) read.
    pub async fn returning_context(mut self) -> Result<CausalContext, Error> {
        self.options.wants_context = true;
        Ok(CausalContext(self.send().await?.into_receipt()?.context))
    }
}

impl IntoFuture for WriteBuilder {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, ()>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.send().await.map(drop) })
    }
}

/// Options for [`Db::delete`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct DeleteBuilder {
    db: Db,
    key: Bytes,
    path: String,
    options: WriteOptions,
}

impl DeleteBuilder {
    pub(super) fn new(db: &Db, key: Bytes) -> Self {
        DeleteBuilder { db: db.clone(), key, path: String::new(), options: WriteOptions::default() }
    }

    common_options!();

    /// Deletes only this dotted path of a document. An empty path means the whole key.
    pub fn path(mut self, path: &str) -> Self {
        self.path = path.into();
        self
    }

    /// Deletes only the versions in `context`, so that later writes survive.
    pub fn context(mut self, context: &CausalContext) -> Self {
        self.options.context = context.0.clone();
        self
    }

    /// Deletes nothing, and fails if the key or path exists.
    pub fn if_absent(self) -> ConditionalBuilder<Self> {
        ConditionalBuilder { write: self, conditions: vec![Condition::Absent] }
    }

    /// Deletes only if the whole key still has this tag, from [`GetBuilder::with_etag`] or a conditional write.
    pub fn if_match(self, etag: ETag) -> ConditionalBuilder<Self> {
        ConditionalBuilder { write: self, conditions: vec![Condition::Matches(vec![etag])] }
    }

    /// Deletes only if the document meets this condition; see [`WriteBuilder::when`].
    pub fn when(self, condition: &str) -> ConditionalBuilder<Self> {
        ConditionalBuilder { write: self, conditions: Vec::new() }.when(condition)
    }

    pub(super) fn into_write(self) -> WriteBuilder {
        let DeleteBuilder { db, key, path, options } = self;
        WriteBuilder { db, key, payload: Ok(Payload::Change(Change::Delete { path })), options }
    }
}

impl IntoFuture for DeleteBuilder {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, ()>;

    fn into_future(self) -> Self::IntoFuture {
        self.into_write().into_future()
    }
}

/// Options for [`Db::update`] and [`Db::update_json`]. The quorum and timeout apply to the read and again to the write.
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct UpdateBuilder<'a, T> {
    read: GetBuilder<T>,
    resolve: Box<dyn FnOnce(Vec<T>) -> T + Send + 'a>,
    encode: fn(&T) -> Result<Body, Error>,
    options: WriteOptions,
}

impl<'a, T> UpdateBuilder<'a, T> {
    pub(super) fn new(
        read: GetBuilder<T>,
        resolve: impl FnOnce(Vec<T>) -> T + Send + 'a,
        encode: fn(&T) -> Result<Body, Error>,
    ) -> Self {
        UpdateBuilder { read, resolve: Box::new(resolve), encode, options: WriteOptions::default() }
    }

    common_options!();

    /// Expires the new value, as in [`WriteBuilder::ttl`]. Without this it keeps the expiry of the old one.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.expiry = Some(expiry_after(ttl));
        self
    }

    /// Makes the new value permanent.
    pub fn persist(mut self) -> Self {
        self.options.expiry = Some(Expiry::Never);
        self
    }
}

impl<'a, T: Send + 'a> IntoFuture for UpdateBuilder<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'a, T>;

    fn into_future(self) -> Self::IntoFuture {
        let UpdateBuilder { mut read, resolve, encode, options } = self;
        read.request.r = options.w;
        read.request.deadline_ms = options.deadline_ms;
        let db = read.db.clone();
        let key = read.request.key.clone();

        Box::pin(async move {
            let (Siblings { values, context }, found) = read.siblings_and_result().await?;
            let value = resolve(values);
            let body = encode(&value)?.with_content_type_of(found.as_ref().and_then(|found| found.value.as_ref()));

            let write = Write { key, change: Change::Put(body), options: WriteOptions { context: context.0, ..options } };
            match found.filter(|_| write.options.expiry.is_none()) {
                Some(found) => write.revise(&found, &db.client).await?.into_receipt()?,
                None => write.send(&db.client).await?.into_receipt()?,
            };
            Ok(value)
        })
    }
}
