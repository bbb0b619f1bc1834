//! Conditional writes and transactions.

use super::{BoxFuture, Db, DeleteBuilder, Error, WriteBuilder, timeout_ms};
use crate::message::{Condition, ETag, Transaction, TransactionOutcome};
use crate::ops::Verdict;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// A conditional write that took effect. After a delete the key may be gone, so `Tag` is `Option<ETag>`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Committed<Tag = ETag> {
    /// The key's new tag.
    pub etag: Tag,
    /// Higher than the tokens of all earlier conditional writes to the key; 0 if there was nothing to delete.
    pub fencing_token: u64,
}

impl Committed<Option<ETag>> {
    pub(super) fn from_verdict(key: Bytes, verdict: Verdict) -> Result<Self, Error> {
        match verdict {
            Verdict::Applied { etag, fencing_token, .. } => Ok(Committed { etag, fencing_token }),
            Verdict::ConditionFailed { current, .. } => Err(Error::ConditionFailed { key, current }),
        }
    }

    pub(super) fn require_etag(self) -> Result<Committed, Error> {
        let etag = self.etag.ok_or_else(|| Error::Protocol("a written value has no ETag".into()))?;
        Ok(Committed { etag, fencing_token: self.fencing_token })
    }
}

/// A write or delete with conditions. It fails with [`Error::ConditionFailed`] if one is false.
///
/// It needs a majority of the key's owners and supersedes all siblings, so it cannot have a `quorum` or a `context`.
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct ConditionalBuilder<B> {
    pub(super) write: B,
    pub(super) conditions: Vec<Condition>,
}

impl<B> ConditionalBuilder<B> {
    /// Adds a condition on a field; see [`WriteBuilder::when`].
    pub fn when(mut self, condition: &str) -> Self {
        self.conditions.push(Condition::Meets(condition.into()));
        self
    }
}

impl ConditionalBuilder<WriteBuilder> {
    /// See [`WriteBuilder::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { write: self.write.ttl(ttl), ..self }
    }

    /// See [`WriteBuilder::returning`].
    pub async fn returning<T: DeserializeOwned>(self) -> Result<T, Error> {
        self.write.returning_if(self.conditions).await
    }

    /// Overrides the request timeout, up to 60 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { write: self.write.timeout(timeout), ..self }
    }
}

impl IntoFuture for ConditionalBuilder<WriteBuilder> {
    type Output = Result<Committed, Error>;
    type IntoFuture = BoxFuture<'static, Committed>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.write.send_if(self.conditions).await?.require_etag() })
    }
}

impl ConditionalBuilder<DeleteBuilder> {
    /// See [`DeleteBuilder::path`].
    pub fn path(self, path: &str) -> Self {
        Self { write: self.write.path(path), ..self }
    }

    /// Overrides the request timeout, up to 60 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { write: self.write.timeout(timeout), ..self }
    }
}

impl IntoFuture for ConditionalBuilder<DeleteBuilder> {
    type Output = Result<Committed<Option<ETag>>, Error>;
    type IntoFuture = BoxFuture<'static, Committed<Option<ETag>>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.write.into_write().send_if(self.conditions))
    }
}

/// Options for [`Db::transact`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct TransactionBuilder {
    pub(super) db: Db,
    pub(super) transaction: Transaction,
}

impl TransactionBuilder {
    /// Overrides the request timeout, up to 60 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.transaction.deadline_ms = timeout_ms(timeout);
        self
    }
}

impl IntoFuture for TransactionBuilder {
    type Output = Result<TransactionOutcome, Error>;
    type IntoFuture = BoxFuture<'static, TransactionOutcome>;

    fn into_future(self) -> Self::IntoFuture {
        let keys: Vec<Bytes> = self.transaction.operations.iter().map(|operation| operation.key.clone()).collect();
        Box::pin(async move {
            let outcome = self.db.client.transact(self.transaction).await?;
            if outcome.succeeded() {
                return Ok(outcome);
            }

            let last = outcome.results.len() - 1;
            Err(Error::ConditionFailed { key: keys[last].clone(), current: outcome.results[last].previous_etag })
        })
    }
}
