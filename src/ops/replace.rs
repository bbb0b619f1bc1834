//! Replaces a key by a value that takes several writes. Counters and sets can only be added to, so the key is deleted first. A
//! replacement is not atomic, but may be repeated after any failure. One that exceeds the limits fails before its first write.

mod pieces;

pub(crate) use pieces::leaves_of_long_text;

use super::{Backend, Change, Write, WriteOptions};
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_LEAVES_MAX, PATH_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{Expiry, Failure, FailureKind};
use crate::vclock::{Path, Size, element_text};
use bytes::Bytes;

/// Members of a set per request, so that the longest ones fit.
const MEMBERS_PER_REQUEST: usize = VALUE_BYTES_MAX / PATH_BYTES_MAX / 2;
const DELETE: (Change, Option<Expiry>) = (Change::DELETE_KEY, None);

pub(crate) async fn with_counter(backend: &impl Backend, key: &Bytes, amount: i64, options: &WriteOptions) -> Result<(), Failure> {
    // An increment cannot carry an absolute time.
    let increment = (Change::Increment { path: String::new(), amount }, None);
    let expire = options.expiry.map(|expiry| (Change::Expire, Some(expiry)));
    write_all(backend, key, [DELETE, increment].into_iter().chain(expire).collect(), options).await
}

pub(crate) async fn with_set(
    backend: &impl Backend,
    key: &Bytes,
    members: &[Bytes],
    options: &WriteOptions,
) -> Result<(), Failure> {
    check_set(members)?;
    let add =
        |members: &[Bytes]| (Change::Elements { path: String::new(), add: members.to_vec(), remove: Vec::new() }, options.expiry);
    write_all(backend, key, [DELETE].into_iter().chain(members.chunks(MEMBERS_PER_REQUEST).map(add)).collect(), options).await
}

/// For an object whose text is too long for a put.
pub(crate) async fn with_long_document(
    backend: &impl Backend,
    key: &Bytes,
    json: &[u8],
    options: &WriteOptions,
) -> Result<(), Failure> {
    let leaves = leaves_of_long_text(json, &Path::ROOT).map_err(|error| Failure::new(FailureKind::TooLarge, error.to_string()))?;
    let changes = pieces::changes(leaves).into_iter().map(|change| (change, options.expiry));
    write_all(backend, key, changes.collect(), options).await
}

/// Fails unless one key can hold these members.
pub(crate) fn check_set(members: &[Bytes]) -> Result<(), Failure> {
    let mut size = Size { leaves: members.len(), bytes: 0 };
    for member in members {
        let too_long = |error| Failure::new(FailureKind::TooLarge, format!("a member of the set is too long: {error}"));
        size.bytes += Path::ROOT.push(&element_text(member)).map_err(too_long)?.as_bytes().len();
    }
    if size.fits_document() {
        return Ok(());
    }

    let Size { leaves, bytes } = size;
    let limits = format!("the limits are {DOCUMENT_LEAVES_MAX} and {DOCUMENT_BYTES_MAX}: split it across several keys");
    Err(Failure::new(FailureKind::TooLarge, format!("the set has {leaves} members and {bytes} bytes; {limits}")))
}

async fn write_all(
    backend: &impl Backend,
    key: &Bytes,
    changes: Vec<(Change, Option<Expiry>)>,
    options: &WriteOptions,
) -> Result<(), Failure> {
    for (change, expiry) in changes {
        Write { key: key.clone(), change, options: WriteOptions { expiry, ..options.clone() } }.send(backend).await?;
    }
    Ok(())
}
