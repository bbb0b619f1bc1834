//! Replaces a key by a counter or a set. Both types can only be added to, so the key is deleted first. The replacement is not
//! atomic, but may be repeated after any failure.

use super::{Backend, Change, Write, WriteOptions};
use crate::limits::{PATH_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{Expiry, Failure};
use bytes::Bytes;

/// Members of a set per request, so that the longest ones fit.
const MEMBERS_PER_REQUEST: usize = VALUE_BYTES_MAX / PATH_BYTES_MAX / 2;

pub(crate) async fn with_counter(backend: &impl Backend, key: &Bytes, amount: i64, options: &WriteOptions) -> Result<(), Failure> {
    // An increment cannot carry an absolute time.
    let increment = (Change::Increment { path: String::new(), amount }, Expiry::Never);
    let expire = (options.expiry != Expiry::Never).then_some((Change::Expire, options.expiry));
    replace(backend, key, [increment].into_iter().chain(expire).collect(), options).await
}

pub(crate) async fn with_set(
    backend: &impl Backend,
    key: &Bytes,
    members: &[Bytes],
    options: &WriteOptions,
) -> Result<(), Failure> {
    let add =
        |members: &[Bytes]| (Change::Elements { path: String::new(), add: members.to_vec(), remove: Vec::new() }, options.expiry);
    replace(backend, key, members.chunks(MEMBERS_PER_REQUEST).map(add).collect(), options).await
}

async fn replace(
    backend: &impl Backend,
    key: &Bytes,
    changes: Vec<(Change, Expiry)>,
    options: &WriteOptions,
) -> Result<(), Failure> {
    for (change, expiry) in [(Change::DELETE_KEY, Expiry::Never)].into_iter().chain(changes) {
        Write { key: key.clone(), change, options: WriteOptions { expiry, ..options.clone() } }.send(backend).await?;
    }
    Ok(())
}
