//! Request accessors for routing, retries and timeouts.

use crate::limits;
use crate::message::{Attempt, Failure, FailureKind, Reply, Request, Retry};
use crate::wire::WireError;
use bytes::BytesMut;
use std::time::Duration;

/// The routing key, if the request has one.
pub(super) fn key(request: &Request) -> Option<&[u8]> {
    match request {
        Request::Why(why) => Some(&why.key),
        other => other.key().map(|key| &key[..]),
    }
}

/// Whether repeating the request could change its effect. `Form` is idempotent, so it does not count.
pub(super) fn is_write(request: &Request) -> bool {
    matches!(request, Request::Write(_))
}

/// The idempotency token field of a write.
pub(super) fn retry_mut(request: &mut Request) -> Option<&mut Option<Retry>> {
    if let Request::Write(write) = request { Some(&mut write.retry) } else { None }
}

/// Marks a write as a retry by recording the first attempt's coordinator.
pub(super) fn set_first_attempt(request: &mut Request, first: Attempt) {
    if let Some(Some(retry)) = retry_mut(request) {
        retry.first.get_or_insert(first);
    }
}

/// Returns the request's timeout. If it is unset, stores `default` in the request so that the peer gives up no later than the
/// client.
pub(super) fn resolve_deadline(request: &mut Request, default: Duration) -> Duration {
    let field = match request {
        Request::Write(write) => &mut write.deadline_ms,
        Request::Read(read) => &mut read.deadline_ms,
        Request::Scan { list, .. } => &mut list.deadline_ms,
        Request::Query(query) => &mut query.deadline_ms,
        Request::Why(why) => &mut why.deadline_ms,
        Request::Ring | Request::Status | Request::Describe | Request::Form(_) => return default,
    };
    resolve_timeout(field, default)
}

/// Like `resolve_deadline`, given the timeout field.
pub(super) fn resolve_timeout(field: &mut u32, default: Duration) -> Duration {
    if *field == 0 {
        *field = default.as_millis().clamp(1, u128::from(limits::REQUEST_DEADLINE_MS_MAX)) as u32;
    }
    Duration::from_millis(u64::from(*field))
}

/// A client-side failure.
pub(super) fn failed(kind: FailureKind, message: String) -> Reply {
    Reply::Failed(failure(kind, message))
}

pub(super) fn failure(kind: FailureKind, message: String) -> Failure {
    Failure::new(kind, message).retry_after(0)
}

/// Appends a frame to a send buffer. Rejects an oversized one, which would make the peer close a connection that other requests
/// share.
#[inline]
pub(super) fn encode_bounded(
    out: &mut BytesMut,
    encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>,
) -> Result<(), WireError> {
    let before = out.len();
    encode(out)?;

    let bytes = out.len() - before;
    if bytes > limits::REQUEST_FRAME_BYTES_MAX {
        out.truncate(before);
        return Err(WireError::FrameTooLarge { bytes: bytes as u64, max: limits::REQUEST_FRAME_BYTES_MAX });
    }
    Ok(())
}
