//! Reads request bodies with size limits and a timeout.

use super::checksum::{request_checksum, trailer_checksum};
use super::problem::{Kind, Problem};
use super::state::AppState;
use crate::limits::{HTTP_BODY_DEADLINE_MS, REQUEST_COPIES};
use crate::object::Publication;
use crate::server::{Charge, Class, NoRoom};
use axum::body::{Body, HttpBody};
use axum::http::HeaderMap;
use axum::http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use twox_hash::XxHash3_64;

/// A body, or its start, and its memory reservation, which is released on drop.
pub(super) struct BufferedBody {
    pub(super) bytes: Bytes,
    /// The checksum that the client declared. That of a whole body has been verified.
    pub(super) checksum: Option<u64>,
    _charge: Option<Charge>,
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
    let mut checksum = request_checksum(headers)?;

    // A body stays in its socket until all of it has room, so that partial ones cannot fill the buffers and wait for each other.
    let mut room = state.room(Class::Requests);
    let expected_bytes = body.size_hint().lower().min(bytes_max as u64) as usize;
    if !room.try_fit(REQUEST_COPIES * expected_bytes) {
        room.wait_for(REQUEST_COPIES * expected_bytes).await.map_err(no_room)?;
    }

    let began = Instant::now();
    let deadline = began + Duration::from_millis(HTTP_BODY_DEADLINE_MS);
    let limit = loop {
        let next = async {
            match room.charged_class() {
                Some(class) => state.ledger().unless_stalled(class, began, body.frame()).await,
                None => Some(body.frame().await),
            }
        };
        let Ok(Some(frame)) = timeout_at(deadline, next).await else { break Some(too_slow()) };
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
            buffer.reserve(expected_bytes.saturating_sub(buffer.len()));
            buffer.extend_from_slice(&std::mem::take(&mut first));
            buffer.extend_from_slice(&chunk);
        }

        let bytes = first.len() + buffer.len();
        if bytes > bytes_max {
            break Some(too_large("exceeds it", bytes_max));
        }
        if !room.try_fit(REQUEST_COPIES * bytes) {
            break Some(no_room(NoRoom));
        }
    };

    let bytes = if buffer.is_empty() { first } else { buffer.freeze() };
    if limit.is_none() && checksum.is_some() {
        Publication::check_checksum(checksum, XxHash3_64::oneshot(&bytes))?;
    }
    Ok((BufferedBody { bytes, checksum, _charge: room.into_charge() }, limit))
}

fn too_slow() -> Problem {
    let seconds = HTTP_BODY_DEADLINE_MS / 1_000;
    Problem::new(Kind::SlowBody, format!("the body took over {seconds} s, or was slow while others waited for its memory"))
        .closing()
}

fn no_room(error: NoRoom) -> Problem {
    Problem::from(error).closing()
}

fn too_large(detail: &str, bytes_max: usize) -> Problem {
    let problem =
        Problem::new(Kind::TooLarge, format!("the body size limit is {bytes_max} bytes, and this body {detail}; nothing was done"));
    problem.next("send less, or store it as bytes with PUT /kv/KEY, which streams large values").closing()
}
