//! Read handling shared by `/kv` and `/doc`.

use super::conditional::{Verdict, Wanted, etag, judge, unsatisfied, wanted_part};
use super::context::{context_in, put_context};
use super::problem::{Kind, Problem};
use super::query::Query;
use super::representation::represent;
use super::routes::Answer;
use super::state::{Serving, unexpected};
use crate::gateway::json::{ConflictShown, ValueShown};
use crate::message::Request as Asked;
use crate::message::{Found, Get, Reply, Value};
use axum::body::Body;
use axum::http::header::{ACCEPT_RANGES, CACHE_CONTROL, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use serde::Serialize;

/// Number of siblings hidden by last-writer-wins.
const HIDDEN: HeaderName = HeaderName::from_static("henge-hidden");
/// Number of fallback nodes among the responders. If present, newer versions may exist.
const STOOD_IN: HeaderName = HeaderName::from_static("henge-stood-in");

/// The target of a read.
pub(super) struct Wants {
    pub(super) key: Bytes,
    /// The path in the client's syntax; empty for the whole key.
    pub(super) path: String,
    /// True if raw byte values must be rejected.
    pub(super) document: bool,
}

/// Performs a read and builds the response.
pub(super) async fn read(serving: &Serving, wants: Wants, method: &Method, query: Option<&str>, headers: &HeaderMap) -> Answer {
    let query = Query::read(query, &["r", "lww", "deadline"])?;
    let lww = query.flag("lww")?;
    let get = Get {
        key: wants.key,
        path: wants.path,
        r: query.quorum("r")?,
        session: context_in(headers)?,
        last_writer_wins: lww,
        deadline_ms: query.deadline_ms()?,
        wants_context: true,
    };
    let what = if get.path.is_empty() { "the key does not exist" } else { "the key has nothing at this path" };
    match serving.ask(Asked::Get(get)).await? {
        Reply::Found(found) if wants.document && is_bytes(&found) => {
            Err(Problem::new(Kind::NotADocument, "the value was stored as bytes, without Content-Type: application/json"))
        }
        Reply::Found(found) => answer_found(found, lww, method, headers),
        Reply::Missing(missing) => {
            let mut response = axum::response::IntoResponse::into_response(Problem::new(Kind::NotFound, what));
            put_context(response.headers_mut(), &missing.context);
            Ok(response)
        }
        _ => Err(unexpected()),
    }
}

fn is_bytes(found: &Found) -> bool {
    matches!(found.value, Some(Value::Bytes(_) | Value::Typed(_)))
}

fn answer_found(found: Found, lww: bool, method: &Method, headers: &HeaderMap) -> Answer {
    let mut response = match (found.value, found.conflicts.as_slice()) {
        (Some(value), []) => answer_value(value, &etag(&found.dots, lww), method, headers)?,
        (value, conflicts) => answer_siblings(value.as_ref(), ConflictShown::all(conflicts)),
    };
    let out = response.headers_mut();
    put_context(out, &found.context);
    out.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if lww {
        out.insert(HIDDEN, found.hidden.into());
    }
    if found.stood_in > 0 {
        out.insert(STOOD_IN, u16::from(found.stood_in).into());
    }
    Ok(response)
}

fn answer_value(value: Value, etag: &str, method: &Method, headers: &HeaderMap) -> Answer {
    let (content_type, bytes) = represent(value);
    let length = bytes.len();
    let verdict = judge(headers, Some(etag));
    // `Range` applies only to GET; HEAD describes the whole value.
    let wanted = if *method == Method::GET { wanted_part(headers, etag, length) } else { Wanted::Whole };
    let (status, body) = match (verdict, &wanted) {
        (Verdict::Failed, _) => {
            return Err(Problem::new(Kind::PreconditionFailed, format!("the current ETag is {etag}")));
        }
        (Verdict::NotModified, _) => (StatusCode::NOT_MODIFIED, Body::empty()),
        (Verdict::Whole, Wanted::Whole) => (StatusCode::OK, bytes.into()),
        (Verdict::Whole, Wanted::Part(part)) => (StatusCode::PARTIAL_CONTENT, bytes.slice(part.clone()).into()),
        (Verdict::Whole, Wanted::Nothing) => return Err(unsatisfied(length)),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let out = response.headers_mut();
    out.insert(ETAG, text_value(etag));
    if status != StatusCode::NOT_MODIFIED {
        out.insert(CONTENT_TYPE, content_type);
        out.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        // Stored content is untrusted: browsers must not execute it in this peer's origin.
        out.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; sandbox"));
    }
    if let (Verdict::Whole, Wanted::Part(part)) = (verdict, wanted) {
        out.insert(CONTENT_RANGE, text_value(&format!("bytes {}-{}/{length}", part.start, part.end - 1)));
    }
    Ok(response)
}

/// The response body for unresolved siblings.
#[derive(Serialize)]
struct Siblings {
    value: Option<ValueShown>,
    conflicts: Vec<ConflictShown>,
    next: &'static str,
}

fn answer_siblings(value: Option<&Value>, conflicts: Vec<ConflictShown>) -> Response {
    const NEXT: &str = "to resolve, PUT one value with the Henge-Context of this response (below a path of a document: PATCH or \
         DELETE, too); to read the newest only, add ?lww";
    let siblings = Siblings { value: value.map(ValueShown::new), conflicts, next: NEXT };
    json_response(StatusCode::MULTIPLE_CHOICES, &siblings)
}

/// Converts server-generated text, which has no line breaks, to a header value.
pub(super) fn text_value(text: &str) -> HeaderValue {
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
