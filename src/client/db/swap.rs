//! Compare-and-swap with retries.

use super::siblings::sole_value;
use super::write::expiry_after;
use super::{BoxFuture, Committed, Db, Error, GetBuilder, timeout_ms};
use crate::message::{Body, ETag, Expiry, Found};
use crate::ops::Swap;
use bytes::Bytes;
use std::time::Duration;

/// A compare-and-swap that took effect.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Swapped<T> {
    /// The value written.
    pub value: T,
    /// The key's new tag.
    pub etag: ETag,
    /// Higher than the tokens of all earlier conditional writes to the key.
    pub fencing_token: u64,
}

/// Options for [`Db::compare_and_swap`](super::Db::compare_and_swap) and its JSON variant.
#[must_use = "nothing is sent until this is awaited"]
#[non_exhaustive]
pub struct SwapBuilder<'a, T> {
    db: Db,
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
        SwapBuilder { db: read.db, swap: Swap::of(read.request.key), decode: read.decode, change: Box::new(change), encode }
    }

    /// Expires the new value after `ttl`, instead of when the old one would have expired.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.swap.expiry = expiry_after(ttl);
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
        let SwapBuilder { db, swap, decode, mut change, encode } = self;
        Box::pin(async move {
            let mut attempt = |found: Option<Found>| {
                let current = found.map(|found| decode(sole_value(&swap.key, &found)?)).transpose()?;
                change(current).map(|value| encode(&value).map(|body| (value, body))).transpose()
            };

            let Some((value, verdict)) = swap.run(&db.client, |found| std::future::ready(attempt(found))).await? else {
                return Ok(None);
            };

            let Committed { etag, fencing_token } = Committed::from_verdict(swap.key, verdict)?.require_etag()?;
            Ok(Some(Swapped { value, etag, fencing_token }))
        })
    }
}
