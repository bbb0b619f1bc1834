//! `PUT /kv/KEY`: buffers a small value, and streams a larger one into an object.

use super::body::{BufferedBody, declared_length, read_body, read_start};
use super::checksum::{request_checksum, set_checksum_header, trailer_checksum};
use super::key_path::KeyPath;
use super::problem::{Kind, Problem};
use super::representation::{content_type, value_from_body};
use super::routes::HandlerResult;
use super::state::AppState;
use super::write::{WriteRequest, write};
use crate::message::FailureKind;
use crate::object::Published;
use crate::ops::{Change, Upload, Verdict, object_meets_quorum};
use crate::server::{Source, Stored, UploadError};
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use http_body_util::BodyExt;
use std::io;

/// Stores a request body. hyper sends `100 Continue` only when the body is first read, so a refusal before that saves the transfer.
pub(super) async fn store(
    state: &AppState,
    target: &KeyPath,
    mut request: WriteRequest,
    headers: &HeaderMap,
    mut body: Body,
) -> HandlerResult {
    let length = declared_length(headers)?;
    let checksum = request_checksum(headers)?;

    let small_bytes_max = value_from_body(headers, Bytes::new())?.data_bytes_max();
    let may_be_large = length.is_none_or(|length| length > small_bytes_max as u64);
    let may_stream = may_be_large && object_meets_quorum(state.backend(), request.options.w).await?;

    let received = match length {
        _ if !may_stream => Received::Whole(read_small(state, headers, std::mem::take(&mut body), small_bytes_max).await?),
        Some(_) => Received::Start(None),
        // A chunked body is an ordinary request while it stays within the limits of one.
        None => match read_start(state, headers, &mut body, small_bytes_max).await? {
            (whole, None) => Received::Whole(whole),
            (start, Some(_)) => Received::Start(Some(start)),
        },
    };
    if let Received::Whole(whole) = &received {
        request.add_body(&whole.bytes);
    }

    let put = PutRequest { state, target, request: &request, headers, length, checksum };
    match received {
        Received::Whole(whole) => request.once.run(state, put.write_small(whole.bytes.clone(), whole.checksum)).await,
        // Boxed, so that the future of a small write stays small.
        Received::Start(start) => {
            Box::pin(request.once.run_upload(state, start, body, |start, body| put.stream(start, body))).await
        }
    }
}

async fn read_small(state: &AppState, headers: &HeaderMap, body: Body, bytes_max: usize) -> Result<BufferedBody, Problem> {
    read_body(state, headers, body, bytes_max).await.map_err(|problem| match problem.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            let detail = format!("a value above {bytes_max} bytes waits only for a majority of its owners; nothing was written");
            Problem::new(Kind::BadQuery, detail).next("omit w").closing()
        }
        _ => problem,
    })
}

/// The part of a body that has been read before the write begins.
enum Received {
    Whole(BufferedBody),
    Start(Option<BufferedBody>),
}

/// A validated request head.
struct PutRequest<'a> {
    state: &'a AppState,
    target: &'a KeyPath,
    request: &'a WriteRequest,
    headers: &'a HeaderMap,
    length: Option<u64>,
    checksum: Option<u64>,
}

impl PutRequest<'_> {
    /// Requires: `checksum` has been verified.
    async fn write_small(&self, bytes: Bytes, checksum: Option<u64>) -> HandlerResult {
        let change = Change::Put(value_from_body(self.headers, bytes)?);
        let mut response = write(self.state, self.target, self.request, change, StatusCode::CREATED).await?;
        if let Some(checksum) = checksum {
            set_checksum_header(response.headers_mut(), checksum);
        }
        Ok(response)
    }

    async fn stream(&self, start: Option<BufferedBody>, body: Body) -> HandlerResult {
        let PutRequest { state, target, request, headers, length, checksum } = *self;

        let key = target.key.clone();
        let content_type = content_type(headers)?.to_string();
        let publication = Upload { key, content_type, length, options: request.options.clone() }.publication();
        match state.objects().upload(publication, length, BodySource { start, body, checksum }).await.map_err(upload_problem)? {
            Stored::Small(bytes, _reservation) => self.write_small(bytes, checksum).await,
            Stored::ConditionFailed(outcome) => {
                request.respond(state, &target.key, Verdict::of(outcome)?, StatusCode::CREATED).await.map_err(Problem::closing)
            }
            Stored::Object(Published { manifest, outcome }) => {
                let mut response = request.respond(state, &target.key, Verdict::of(outcome)?, StatusCode::CREATED).await?;
                set_checksum_header(response.headers_mut(), manifest.checksum);
                Ok(response)
            }
        }
    }
}

fn upload_problem(error: UploadError) -> Problem {
    let problem = match error {
        UploadError::Source(_) => Problem::new(Kind::BadBody, error.to_string()),
        UploadError::Stalled => Problem::new(Kind::SlowBody, error.to_string()),
        UploadError::Failed(failure) if failure.kind == FailureKind::Unavailable => {
            Problem::from(failure).next("try again: a large value needs a majority of the owners of each of its parts")
        }
        UploadError::Failed(failure) => Problem::from(failure),
    };
    problem.closing()
}

struct BodySource {
    /// Data that has been read from `body` already.
    start: Option<BufferedBody>,
    body: Body,
    checksum: Option<u64>,
}

impl Source for BodySource {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if let Some(start) = &mut self.start
            && let Some(piece) = start.bytes.next().await?
        {
            return Ok(Some(piece));
        }
        self.start = None;

        let frame = self.body.frame().await.transpose().map_err(io::Error::other)?;
        // The only other kind of frame holds trailers, which end the body.
        if let Some(trailers) = frame.as_ref().and_then(|frame| frame.trailers_ref()) {
            let malformed = |_| io::Error::other("its Henge-Checksum trailer is malformed, or differs from the header");
            self.checksum = trailer_checksum(self.checksum, trailers).map_err(malformed)?;
        }
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }

    fn checksum(&self) -> Option<u64> {
        self.checksum
    }
}
