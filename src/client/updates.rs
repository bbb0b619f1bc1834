//! Convenience methods for counters, sets and expiry.

use super::Client;
use crate::message::{Expire, Failure, Receipt, Reply, Update};
use crate::ops::unexpected;
use bytes::Bytes;

impl Client {
    /// Adds `amount` to the counter at `path`; an empty path means the whole key. To read the new total, pass the receipt's context
    /// as the `session` of a get. Fails as described for [`Client`].
    pub async fn increment(&self, key: Bytes, path: &str, amount: i64) -> Result<Receipt, Failure> {
        self.update(Update::increment(key, path, amount)).await
    }

    /// Adds and removes elements of the set at `path`. Fails as described for [`Client`].
    pub async fn elements(&self, key: Bytes, path: &str, add: Vec<Bytes>, remove: Vec<Bytes>) -> Result<Receipt, Failure> {
        self.update(Update::elements(key, path, add, remove)).await
    }

    /// Sets or clears a key's expiry. Returns `None` if the key does not exist. Fails as described for [`Client`].
    pub async fn expire(&self, expire: Expire) -> Result<Option<Receipt>, Failure> {
        match self.request(expire.into()).await {
            Reply::Missing(_) => Ok(None),
            Reply::Written(receipt) => Ok(Some(receipt)),
            other => Err(unexpected(other)),
        }
    }
}
