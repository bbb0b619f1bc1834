//! `Idempotency-Key`: a write that is repeated gets its first response, at any peer.
//!
//! The request first *claims* its key, which fails if another request has it. A write that is one transaction then has its reply
//! recorded in the same round. Any other write does no harm if it runs twice, and its response is added to the claim afterwards.

use super::body::BufferedBody;
use super::problem::{Kind, Problem};
use super::routes::HandlerResult;
use super::state::AppState;
use crate::base::{msgpack, query_string};
use crate::limits::{HTTP_BODY_DEADLINE_MS, IDEMPOTENCY_KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::idempotency::RecordId;
use crate::message::{Failure, FailureKind};
use crate::ops::claim::Claim;
use aws_lc_rs::digest::{Context, SHA256};
use axum::body::{Body, to_bytes};
use axum::http::header::{CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::timeout;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// The headers that make a request another one.
const DISTINCTIVE_HEADERS: [HeaderName; 4] = [CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH, super::context::CONTEXT];
const NEEDS_ROOM: &str = "an Idempotency-Key is stored as a new key; remove keys by requests without one, or raise --memory";
/// Leaves room in the claim for the response's head.
const STORED_BODY_BYTES_MAX: usize = VALUE_BYTES_MAX - (64 << 10);

/// The idempotency key of a request, if it has one.
#[derive(Default)]
pub(super) struct Once(Option<Box<Keyed>>);

struct Keyed {
    /// The digest of the key and of the token's name, so that no client can get the responses of another.
    key: RecordId,
    /// The digest of that and the request.
    request: RecordId,
    deadline_ms: u32,
    /// True if a transaction records the reply.
    is_transacted: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredResponse {
    status: u16,
    headers: Vec<(String, Bytes)>,
    body: Bytes,
    /// The digest of a streamed request body, which had not arrived at the time of the claim.
    upload: Option<Bytes>,
}

/// The digest of the part of a body that has been read.
#[derive(Clone)]
struct BodyDigest(Arc<Mutex<Context>>);

impl Once {
    /// `deadline_ms` applies to each request for the claim.
    pub(super) fn of(state: &AppState, parts: &Parts, deadline_ms: u32) -> Result<Once, Problem> {
        let mut values = parts.headers.get_all(IDEMPOTENCY_KEY).iter();
        let Some(value) = values.next() else { return Ok(Once(None)) };

        // The IETF's draft has the key in quotes, but most clients send none.
        let key = value.as_bytes().strip_circumfix(b"\"", b"\"").unwrap_or(value.as_bytes());
        if values.next().is_some() || !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
            let detail =
                format!("Idempotency-Key must be given once, with 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes; nothing was done");
            return Err(Problem::new(Kind::BadHeader, detail).next("send a new random UUID with each write"));
        }
        let key = digest([state.principal().name().as_bytes(), key]);

        // A client may well allow more time when it tries again.
        let parameters = query_string::pairs(parts.uri.query().unwrap_or_default()).filter(|(name, _)| *name != "deadline");
        let parameters = parameters.map(|(name, value)| [name.as_bytes(), value.unwrap_or_default().as_bytes()]);
        let headers = parts.headers.iter().filter(|(name, _)| DISTINCTIVE_HEADERS.contains(name));
        let mut pairs = Vec::from_iter(headers.map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()]).chain(parameters));
        pairs.sort_unstable();

        let target = [parts.method.as_str().as_bytes(), parts.uri.path().as_bytes()];
        let head = digest(target.into_iter().chain(pairs.into_iter().flatten()));
        let request = digest([&key.0.to_be_bytes()[..], &head.0.to_be_bytes()]);
        Ok(Once(Some(Box::new(Keyed { key, request, deadline_ms, is_transacted: false }))))
    }

    pub(super) fn has_key(&self) -> bool {
        self.0.is_some()
    }

    /// Makes the body a part of the request.
    pub(super) fn add_body(&mut self, body: &[u8]) {
        if let Some(keyed) = &mut self.0 {
            keyed.request = digest([&keyed.request.0.to_be_bytes(), body]);
        }
    }

    /// The id under which the request's one transaction must record its reply. Call this after [`Once::add_body`].
    pub(super) fn record_in_transaction(&mut self) -> Option<RecordId> {
        let keyed = self.0.as_mut()?;
        keyed.is_transacted = true;
        Some(keyed.request)
    }

    /// Runs an authorized write, unless its response is known.
    pub(super) async fn run(&self, state: &AppState, write: impl Future<Output = HandlerResult>) -> HandlerResult {
        let Some(keyed) = &self.0 else { return write.await };
        if let Some(stored) = Box::pin(keyed.claim(state)).await? {
            return stored.into_response();
        }

        let result = write.await;
        if keyed.is_transacted { result } else { Box::pin(keyed.store(state, result, None)).await }
    }

    /// Like [`Once::run`], for a write that streams the rest of its body after `start`. A repetition is read to its end, and
    /// must be the same.
    pub(super) async fn run_upload<F: Future<Output = HandlerResult>>(
        &self,
        state: &AppState,
        start: Option<BufferedBody>,
        body: Body,
        write: impl FnOnce(Option<BufferedBody>, Body) -> F,
    ) -> HandlerResult {
        let Some(keyed) = &self.0 else { return write(start, body).await };
        let upload = BodyDigest(Arc::new(Mutex::new(Context::new(&SHA256))));
        upload.context().update(start.as_ref().map_or(&[], |start| &start.bytes));
        let body = upload.watch(body);

        let Some(stored) = keyed.claim(state).await.map_err(Problem::closing)? else {
            let result = write(start, body).await;
            return keyed.store(state, result, Some(upload.finish())).await;
        };

        drop(start);
        if let Some(first) = &stored.upload {
            drain(body).await?;
            if *first != upload.finish() {
                return Err(key_reused());
            }
        }
        stored.into_response()
    }
}

impl Keyed {
    fn to_claim(&self) -> Claim {
        Claim { key: self.key, request: self.request, deadline_ms: self.deadline_ms }
    }

    /// Returns the first response, if that has been stored.
    async fn claim(&self, state: &AppState) -> Result<Option<StoredResponse>, Problem> {
        let problem = |failure: Failure| match failure.kind {
            FailureKind::OutOfMemory => Problem::from(failure).next(NEEDS_ROOM),
            _ => super::transaction::problem(failure).next_if_unknown(super::transaction::REPEAT),
        };
        let stored = self.to_claim().take(state.backend()).await.map_err(problem)?.ok_or_else(key_reused)?;
        if stored.is_empty() { Ok(None) } else { msgpack::decode(&stored).map(Some).map_err(|_| malformed()) }
    }

    /// A failure is not stored. It may be that of one attempt, such as an upload that was cut off, or lost to another attempt.
    async fn store(&self, state: &AppState, result: HandlerResult, upload: Option<Bytes>) -> HandlerResult {
        let first = StoredResponse::of(result?, upload).await?;
        let encoded = if first.body.len() <= STORED_BODY_BYTES_MAX {
            msgpack::encode(&first)
        } else {
            let lost = Problem::from(Failure::reply_lost(true)).next("read the keys to check");
            msgpack::encode(&StoredResponse::of(lost.into_response(), None).await?)
        };

        // The write is done even if this fails, and a repetition then runs it again.
        _ = self.to_claim().complete(state.backend(), &encoded).await;
        first.into_response()
    }
}

impl StoredResponse {
    async fn of(response: Response, upload: Option<Bytes>) -> Result<StoredResponse, Problem> {
        let (head, body) = response.into_parts();
        let headers = head.headers.iter().map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())));
        let body = to_bytes(body, usize::MAX).await.map_err(|_| malformed())?;
        Ok(StoredResponse { status: head.status.as_u16(), headers: headers.collect(), body, upload })
    }

    fn into_response(self) -> HandlerResult {
        let mut response = Response::builder().status(self.status);
        for (name, value) in self.headers {
            response = response.header(name, HeaderValue::from_maybe_shared(value).map_err(|_| malformed())?);
        }
        response.body(self.body.into()).map_err(|_| malformed())
    }
}

impl BodyDigest {
    fn watch(&self, body: Body) -> Body {
        let digest = self.clone();
        Body::new(body.map_frame(move |frame| {
            if let Some(data) = frame.data_ref() {
                digest.context().update(data);
            }
            frame
        }))
    }

    fn finish(&self) -> Bytes {
        Bytes::copy_from_slice(self.context().clone().finish().as_ref())
    }

    fn context(&self) -> std::sync::MutexGuard<'_, Context> {
        self.0.lock().expect("no holder panics")
    }
}

async fn drain(mut body: Body) -> Result<(), Problem> {
    loop {
        match timeout(Duration::from_millis(HTTP_BODY_DEADLINE_MS), body.frame()).await {
            Ok(None) => return Ok(()),
            Ok(Some(Ok(_))) => {}
            Ok(Some(Err(error))) => return Err(Problem::new(Kind::BadBody, format!("the body is truncated: {error}")).closing()),
            Err(_) => return Err(Problem::new(Kind::SlowBody, "the body has stalled").closing()),
        }
    }
}

/// Each part is preceded by its length, so that no two lists have the same input.
fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> RecordId {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    RecordId(u128::from_be_bytes(*context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes")))
}

fn key_reused() -> Problem {
    Problem::new(Kind::IdempotencyKeyReused, "this Idempotency-Key was sent with another request; nothing was done")
}

fn malformed() -> Problem {
    Problem::new(Kind::Internal, "the response that is stored for this Idempotency-Key is malformed")
}
