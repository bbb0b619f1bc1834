//! FLUSHDB and FLUSHALL, which reply when done, also with ASYNC.

use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::execution::flush::FlushScope;
use crate::ops::redis::response::{CommandResult, Response, syntax_error};
use bytes::Bytes;

/// `FLUSHDB [ASYNC | SYNC]`. Libraries clear their cache with it, so it spares the keys of S3 buckets.
pub(crate) async fn flushdb(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    check_options(args)?;
    db.flush(FlushScope::OutsideBuckets).await
}

/// `FLUSHALL [ASYNC | SYNC]`.
pub(crate) async fn flushall(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    check_options(args)?;
    db.flush(FlushScope::Everything).await
}

/// Fails unless these are the arguments of a flush.
pub(crate) fn check_options(args: &[Bytes]) -> Result<(), Response> {
    match &args[1..] {
        [] => Ok(()),
        [mode] if mode.eq_ignore_ascii_case(b"ASYNC") || mode.eq_ignore_ascii_case(b"SYNC") => Ok(()),
        _ => Err(syntax_error()),
    }
}
