//! Compare-and-swap with retries.

use super::siblings::sole_value;
use super::write::ttl_ms;
use super::{BoxFuture, Committed, Error, GetBuilder, timeout_ms};
use crate::client::conditional::Swap;
use crate::message::{Body, ETag, Expiry};
use bytes::Bytes;
use std::time::Duration;

/// A compare-and-swap that took effect.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Swapped<T> {
    /// The value written.
    pub value: T,
    /// Its tag.
    pub etag: ETag,
    /// Higher than the tokens of all earlier conditional writes to the key.
    pub fencing_token: u64,
}

/// Options for [`Db::compare_and_swap`](super::Db::compare_and_swap) and its JSON variant.
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct SwapBuilder<'a, T> {
    swap: Swap,
    decode: fn(Bytes) -> Result<T, Error>,
    change: Box<dyn FnMut(Option<T>) -> Option<T> + Send + 'a>,
    encode: fn(&T) -> Result<Body, Error>,
}

impl<'a, T> SwapBuilder<'a, T> {
    pub(super) fn new(
        read: GetBuilder<T>,
        change: impl FnMut(Option<T>) -> Option<T> + Send + 'a,
        encode: fn(&T) -> Result<Body, Error>,
    ) -> Self {
        SwapBuilder { swap: Swap::new(&read.db.client, read.request.key), decode: read.decode, change: Box::new(change), encode }
    }

    /// Expires the new value after `ttl`, instead of when the old one would have expired.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.swap.expiry = Expiry::After(ttl_ms(ttl));
        self
    }

    /// Makes the new value permanent.
    pub fn persist(mut self) -> Self {
        self.swap.expiry = Expiry::Never;
        self
    }

    /// Starts from the latest sibling instead of failing with [`Error::Conflict`]. The write discards the others.
    pub fn last_writer_wins(mut self) -> Self {
        self.swap.last_writer_wins = true;
        self
    }

    /// Fails with [`Error::ConditionFailed`] after this many attempts: at least 1, and 100 by default.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.swap.attempts_max = attempts;
        self
    }

    /// Overrides the timeout of each request, up to 60 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.swap.deadline_ms = timeout_ms(timeout);
        self
    }
}

impl<'a, T: Send + 'a> IntoFuture for SwapBuilder<'a, T> {
    type Output = Result<Option<Swapped<T>>, Error>;
    type IntoFuture = BoxFuture<'a, Option<Swapped<T>>>;

    fn into_future(self) -> Self::IntoFuture {
        let SwapBuilder { mut swap, decode, mut change, encode } = self;
        Box::pin(async move {
            loop {
                let observed = swap.read().await?;
                let current = observed.found.as_ref().map(|found| decode(sole_value(&swap.key, found)?)).transpose()?;
                let Some(value) = change(current) else { return Ok(None) };
                let body = encode(&value)?;
                if let Some(verdict) = swap.write(observed, body).await? {
                    let Committed { etag, fencing_token } = Committed::from_verdict(swap.key, verdict)?.require_etag()?;
                    return Ok(Some(Swapped { value, etag, fencing_token }));
                }
            }
        })
    }
}
