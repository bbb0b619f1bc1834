//! Read handling shared by `/kv` and `/doc`.

use super::conditional::{
    Precondition, RangeSelection, etag_header, evaluate_preconditions, precondition_failed, range_not_satisfiable, select_range,
};
use super::context::{request_context, set_context_header};
use super::problem::{Kind, Problem};
use super::query::Query;
use super::representation::represent;
use super::routes::HandlerResult;
use super::state::{AppState, unexpected_reply};
use super::transaction;
use crate::gateway::json::{ConflictJson, ValueJson};
use crate::message::Request as PeerRequest;
use crate::message::{ETag, Found, Get, KeyOperation, Reply, Value};
use axum::body::Body;
use axum::http::header::{ACCEPT_RANGES, CACHE_CONTROL, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use serde::Serialize;

/// Number of siblings hidden by last-writer-wins.
const HIDDEN: HeaderName = HeaderName::from_static("henge-hidden");
/// Number of fallback nodes among the responders. If present, newer versions may exist.
const FALLBACK_COUNT: HeaderName = HeaderName::from_static("henge-stood-in");

/// The target of a read.
pub(super) struct ReadTarget {
    pub(super) key: Bytes,
    /// The path in the client's syntax; empty for the whole key.
    pub(super) path: String,
    /// True if raw byte values must be rejected.
    pub(super) document: bool,
}

/// Performs a read and builds the response.
pub(super) async fn read(
    state: &AppState,
    target: ReadTarget,
    method: &Method,
    query: Option<&str>,
    headers: &HeaderMap,
) -> HandlerResult {
    let query = Query::parse(query, &["r", "lww", "linearizable", "deadline"])?;
    let lww = query.flag("lww")?;
    let get = Get {
        key: target.key,
        path: target.path,
        r: query.quorum("r")?,
        session: request_context(headers)?,
        last_writer_wins: lww,
        deadline_ms: query.deadline_ms()?,
        wants_context: true,
    };
    let detail = if get.path.is_empty() { "the key does not exist" } else { "the key has nothing at this path" };
    let reply = if query.flag("linearizable")? {
        Reply::Found(read_linearizable(state, get).await?.ok_or_else(|| Problem::new(Kind::NotFound, detail))?)
    } else {
        state.call(PeerRequest::Get(get)).await?
    };
    match reply {
        Reply::Found(found) if target.document && is_bytes(&found) => {
            Err(Problem::new(Kind::NotADocument, "the value was stored as bytes, without Content-Type: application/json"))
        }
        Reply::Found(found) => found_response(found, lww, method, headers),
        Reply::Missing(missing) => {
            let mut response = axum::response::IntoResponse::into_response(Problem::new(Kind::NotFound, detail));
            set_context_header(response.headers_mut(), &missing.context);
            Ok(response)
        }
        _ => Err(unexpected_reply()),
    }
}

async fn read_linearizable(state: &AppState, get: Get) -> Result<Option<Found>, Problem> {
    transaction::check_options("r", get.r, &get.session)?;
    let operation = KeyOperation { last_writer_wins: get.last_writer_wins, ..KeyOperation::new(get.key) };
    let (result, _) = transaction::run(state, operation.at(get.path).returning_value(), None, get.deadline_ms).await?;
    Ok(result.previous)
}

fn is_bytes(found: &Found) -> bool {
    matches!(found.value, Some(Value::Bytes(_) | Value::Typed(_)))
}

fn found_response(found: Found, lww: bool, method: &Method, headers: &HeaderMap) -> HandlerResult {
    let etag = ETag::of(&found.dots, lww);
    let mut response = match (found.value, found.conflicts.as_slice()) {
        (Some(value), []) => value_response(value, etag, method, headers)?,
        (value, conflicts) => siblings_response(value.as_ref(), ConflictJson::all(conflicts)),
    };
    let out = response.headers_mut();
    out.insert(ETAG, etag_header(etag));
    set_context_header(out, &found.context);
    out.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if lww {
        out.insert(HIDDEN, found.hidden.into());
    }
    if found.stood_in > 0 {
        out.insert(FALLBACK_COUNT, u16::from(found.stood_in).into());
    }
    Ok(response)
}

fn value_response(value: Value, etag: ETag, method: &Method, headers: &HeaderMap) -> HandlerResult {
    let (content_type, bytes) = represent(value);
    let length = bytes.len();
    let precondition = evaluate_preconditions(headers, Some(etag));
    // `Range` applies only to GET; HEAD describes the whole value.
    let range = if *method == Method::GET { select_range(headers, etag, length) } else { RangeSelection::Whole };
    let (status, body) = match (precondition, &range) {
        (Precondition::Failed, _) => return Err(precondition_failed(Some(etag))),
        (Precondition::NotModified, _) => (StatusCode::NOT_MODIFIED, Body::empty()),
        (Precondition::Passed, RangeSelection::Whole) => (StatusCode::OK, bytes.into()),
        (Precondition::Passed, RangeSelection::Part(part)) => (StatusCode::PARTIAL_CONTENT, bytes.slice(part.clone()).into()),
        (Precondition::Passed, RangeSelection::Unsatisfiable) => return Err(range_not_satisfiable(length)),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let out = response.headers_mut();
    if status != StatusCode::NOT_MODIFIED {
        out.insert(CONTENT_TYPE, content_type);
        out.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        // Stored content is untrusted: browsers must not execute it in this peer's origin.
        out.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; sandbox"));
    }
    if let (Precondition::Passed, RangeSelection::Part(part)) = (precondition, range) {
        out.insert(CONTENT_RANGE, header_value(&format!("bytes {}-{}/{length}", part.start, part.end - 1)));
    }
    Ok(response)
}

/// The response body for unresolved siblings.
#[derive(Serialize)]
struct Siblings {
    value: Option<ValueJson>,
    conflicts: Vec<ConflictJson>,
    next: &'static str,
}

fn siblings_response(value: Option<&Value>, conflicts: Vec<ConflictJson>) -> Response {
    const NEXT: &str = "to resolve, PUT one value with the Henge-Context of this response (below a path of a document: PATCH or \
         DELETE, too); to read the newest only, add ?lww";
    let siblings = Siblings { value: value.map(ValueJson::new), conflicts, next: NEXT };
    json_response(StatusCode::MULTIPLE_CHOICES, &siblings)
}

/// Converts server-generated text, which has no line breaks, to a header value.
pub(super) fn header_value(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static("?"))
}

/// A JSON response with a trailing newline for terminal output.
pub(super) fn json_response(status: StatusCode, body: &impl Serialize) -> Response {
    // Cannot fail: the body holds only string-keyed maps, numbers and strings.
    let mut text = serde_json::to_vec(body).expect("responses serialize to JSON");
    text.push(b'\n');
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
