//! Reads request bodies with size limits and a timeout.

use super::checksum::{request_checksum, trailer_checksum};
use super::problem::{Kind, Problem};
use super::state::AppState;
use crate::limits::{HTTP_BODY_BYTES_STEP, HTTP_BODY_DEADLINE_MS};
use crate::object::Publication;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use twox_hash::XxHash3_64;

/// A body, or its start, and its memory reservation, which is released on drop.
pub(super) struct BufferedBody {
    pub(super) bytes: Bytes,
    /// The checksum that the client declared. That of a whole body has been verified.
    pub(super) checksum: Option<u64>,
    _permits: Vec<OwnedSemaphorePermit>,
}

/// The length of the body; `None` if it is chunked.
pub(super) fn declared_length(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    match headers.get(CONTENT_LENGTH) {
        _ if headers.contains_key(TRANSFER_ENCODING) => Ok(None),
        // hyper has already checked that the header is numeric.
        Some(length) => Ok(Some(length.to_str().ok().and_then(|length| length.parse().ok()).unwrap_or(u64::MAX))),
        None => Err(Problem::new(Kind::LengthRequired, "the request has neither Content-Length nor Transfer-Encoding")),
    }
}

/// Reads a body of at most `bytes_max` bytes.
pub(super) async fn read_body(
    state: &AppState,
    headers: &HeaderMap,
    mut body: Body,
    bytes_max: usize,
) -> Result<BufferedBody, Problem> {
    if let Some(length) = declared_length(headers)?.filter(|length| *length > bytes_max as u64) {
        return Err(too_large(&format!("has {length} bytes"), bytes_max));
    }
    match read_start(state, headers, &mut body, bytes_max).await? {
        (buffered, None) => Ok(buffered),
        (_, Some(limit)) => Err(limit),
    }
}

/// Reads a body to its end, or until it exceeds a limit on size, time or memory, which is then returned too.
pub(super) async fn read_start(
    state: &AppState,
    headers: &HeaderMap,
    body: &mut Body,
    bytes_max: usize,
) -> Result<(BufferedBody, Option<Problem>), Problem> {
    let mut first = Bytes::new();
    let mut buffer = BytesMut::new();
    let mut permits = Vec::new();
    let mut checksum = request_checksum(headers)?;
    let deadline = Instant::now() + Duration::from_millis(HTTP_BODY_DEADLINE_MS);

    let limit = 'read: loop {
        let Ok(frame) = timeout_at(deadline, body.frame()).await else { break Some(too_slow()) };
        let Some(frame) = frame else { break None };
        let frame = frame.map_err(|error| Problem::new(Kind::BadBody, format!("the body is truncated: {error}")).closing())?;
        if let Some(trailers) = frame.trailers_ref() {
            checksum = trailer_checksum(checksum, trailers)?;
        }
        let Ok(chunk) = frame.into_data() else { continue };

        // Most bodies arrive in one chunk and need no copy.
        if first.is_empty() && buffer.is_empty() {
            first = chunk;
        } else {
            buffer.extend_from_slice(&std::mem::take(&mut first));
            buffer.extend_from_slice(&chunk);
        }

        let bytes = first.len() + buffer.len();
        if bytes > bytes_max {
            break Some(too_large("exceeds it", bytes_max));
        }
        while bytes > (permits.len() + 1) * HTTP_BODY_BYTES_STEP {
            match state.reserve_body_chunk() {
                Ok(permit) => permits.push(permit),
                Err(problem) => break 'read Some(problem.closing()),
            }
        }
    };

    let bytes = if buffer.is_empty() { first } else { buffer.freeze() };
    if limit.is_none() && checksum.is_some() {
        Publication::check_checksum(checksum, XxHash3_64::oneshot(&bytes))?;
    }
    Ok((BufferedBody { bytes, checksum, _permits: permits }, limit))
}

fn too_slow() -> Problem {
    Problem::new(Kind::SlowBody, format!("the body was not complete after {} s", HTTP_BODY_DEADLINE_MS / 1_000)).closing()
}

fn too_large(detail: &str, bytes_max: usize) -> Problem {
    let problem =
        Problem::new(Kind::TooLarge, format!("the body size limit is {bytes_max} bytes, and this body {detail}; nothing was done"));
    problem.next("send less, or store it as bytes with PUT /kv/KEY, which streams large values").closing()
}
