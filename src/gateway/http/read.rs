//! Read handling shared by `/kv` and `/doc`.

use super::checksum::set_checksum_header;
use super::conditional::{
    Precondition, RangeSelection, etag_header, evaluate_preconditions, precondition_failed, range_not_satisfiable, select_range,
};
use super::connection::Streamed;
use super::context::{request_context, set_context_header};
use super::download::start_body;
use super::key_path::KeyPath;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::redirect::redirect;
use super::representation::{Content, Representation};
use super::routes::HandlerResult;
use super::state::AppState;
use super::{siblings, transaction};
use crate::gateway::json::{ConflictJson, ValueJson, to_json};
use crate::message::{Conflict, ETag, Found, Manifest, Quorum, Value};
use crate::ops::{Consistency, Lookup, Part, Read};
use crate::system::wall_ms;
use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use std::ops::Range;

/// Number of siblings hidden by last-writer-wins.
pub(super) const HIDDEN: HeaderName = HeaderName::from_static("henge-hidden");
/// Number of fallback nodes among the responders. If present, newer versions may exist.
pub(super) const FALLBACK_COUNT: HeaderName = HeaderName::from_static("henge-stood-in");
/// Seconds until the first part of the value expires.
const TTL: HeaderName = HeaderName::from_static("henge-ttl");

/// The target of a read.
pub(super) struct ReadTarget {
    pub(super) place: KeyPath,
    /// True if raw byte values must be rejected.
    pub(super) document: bool,
}

/// Performs a read and builds the response.
pub(super) async fn read(state: &AppState, target: ReadTarget, method: &Method, uri: &Uri, headers: &HeaderMap) -> HandlerResult {
    let known: &[&str] = match target.document {
        true => &["r", "strict", "lww", "linearizable", "deadline", "path", "siblings"],
        false => &["r", "strict", "lww", "linearizable", "deadline", "object", "redirect"],
    };
    let query = Query::parse(uri.query(), known)?;
    let KeyPath { key, path } = target.place.with_query(&query)?;
    let is_whole = path.is_root();
    let mut read = Read { part: Part::Path(path.to_text()), ..query.read_of(key)? };
    read.session = request_context(headers)?;

    if query.flag("redirect")? {
        return Ok(redirect(state, &read.key, uri, &query).await);
    }
    if read.consistency == Consistency::Linearizable {
        // A majority meets `r=one`.
        transaction::check_options("r", std::mem::take(&mut read.r), &read.session)?;
    }

    if query.flag("siblings")? {
        return siblings::respond(&read, &send(state, &read).await?);
    }

    let document = target.document;
    let object = query.text("object");
    let mut request = ReadRequest { state, method, headers, read, is_whole, document, object, download_failed: false };
    let result = request.attempt().await;
    if !request.download_failed {
        return result;
    }

    // A stale replica may have returned an object that has since been replaced and collected.
    if request.read.r == Quorum::Exactly(1) {
        request.read.r = Quorum::Default;
    }
    request.attempt().await
}

async fn send(state: &AppState, read: &Read) -> Result<Lookup, Problem> {
    let problem = if read.consistency == Consistency::Linearizable { transaction::problem } else { Problem::from };
    read.send(state.backend()).await.map_err(problem)
}

/// A validated GET or HEAD.
struct ReadRequest<'a> {
    state: &'a AppState,
    method: &'a Method,
    headers: &'a HeaderMap,
    read: Read,
    is_whole: bool,
    document: bool,
    /// The id of the large object to select among the siblings.
    object: Option<String>,
    /// True if an attempt found an object but could not read its first piece.
    download_failed: bool,
}

impl ReadRequest<'_> {
    async fn attempt(&mut self) -> HandlerResult {
        match send(self.state, &self.read).await? {
            Lookup::Found(Found { value: Some(value @ (Value::Bytes(_) | Value::Typed(_))), .. }) if self.document => {
                Err(not_a_document(&value))
            }
            Lookup::Found(found) => self.found_response(found).await,
            Lookup::Missing(missing) => {
                let detail = if self.is_whole { "the key does not exist" } else { "the key has nothing at this path" };
                let mut response = Problem::new(Kind::NotFound, detail).into_response();
                set_context_header(response.headers_mut(), &missing.context);
                Ok(response)
            }
        }
    }

    async fn found_response(&mut self, found: Found) -> HandlerResult {
        let etag = ETag::of(&found.dots, self.read.last_writer_wins);
        let ttl = ttl_seconds(&found);
        let selected = self.object.as_deref().map(|id| select_object(&found, id)).transpose()?;
        let mut response = match (selected, found.value, found.conflicts.as_slice()) {
            (Some(value), ..) | (None, Some(value), []) => self.value_response(value, etag).await?,
            (None, value, conflicts) => siblings_response(value.as_ref(), conflicts),
        };

        let out = response.headers_mut();
        out.insert(ETAG, etag_header(etag));
        set_context_header(out, &found.context);
        out.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if self.read.last_writer_wins {
            out.insert(HIDDEN, found.hidden.into());
        }
        if let Some(seconds) = ttl {
            out.insert(TTL, seconds.into());
        }
        if found.stood_in > 0 {
            out.insert(FALLBACK_COUNT, u16::from(found.stood_in).into());
        }
        Ok(response)
    }

    async fn value_response(&mut self, value: Value, etag: ETag) -> HandlerResult {
        match evaluate_preconditions(self.headers, Some(etag)) {
            Precondition::Failed => return Err(precondition_failed(Some(etag))),
            Precondition::NotModified => return Ok(StatusCode::NOT_MODIFIED.into_response()),
            Precondition::Passed => {}
        }

        let Representation { content_type, security_policy, length, content } = Representation::of(&self.read.key, value);
        // `Range` applies only to GET; HEAD describes the whole value.
        let selection = if *self.method == Method::GET { select_range(self.headers, etag, length) } else { RangeSelection::Whole };
        let (status, range) = match selection {
            RangeSelection::Whole => (StatusCode::OK, 0..length),
            RangeSelection::Part(part) => (StatusCode::PARTIAL_CONTENT, part),
            RangeSelection::Unsatisfiable => return Err(range_not_satisfiable(length)),
        };

        let mut response = match content {
            Content::Inline(bytes) if status == StatusCode::OK => Response::new(bytes.into()),
            // A slice would hold the whole value, but be charged only for its own length.
            Content::Inline(bytes) => Response::new(bytes[range.start as usize..range.end as usize].to_vec().into()),
            Content::Object(manifest) => self.object_response(manifest, range.clone()).await?,
        };
        *response.status_mut() = status;

        let out = response.headers_mut();
        out.insert(CONTENT_TYPE, content_type);
        out.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        out.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(security_policy));
        if status == StatusCode::PARTIAL_CONTENT {
            out.insert(CONTENT_RANGE, header_value(&format!("bytes {}-{}/{length}", range.start, range.end - 1)));
        }
        Ok(response)
    }

    async fn object_response(&mut self, manifest: Manifest, range: Range<u64>) -> HandlerResult {
        let mut response = Response::new(Body::empty());
        response.headers_mut().insert(CONTENT_LENGTH, (range.end - range.start).into());
        if let Some(checksum) = manifest.data_checksum() {
            set_checksum_header(response.headers_mut(), checksum);
        }

        if *self.method == Method::GET {
            let download = self.state.objects().download(manifest, range);
            response.extensions_mut().insert(Streamed(download.watch()));
            let body = start_body(download).await;
            self.download_failed = body.is_err();
            *response.body_mut() = body.map_err(|failure| Problem::from(failure).next("try again, or try another peer"))?;
        }
        Ok(response)
    }
}

/// The seconds until the first part of a value expires, rounded up; `None` if no part does.
pub(super) fn ttl_seconds(found: &Found) -> Option<u64> {
    found.expires_at().unix_ms().map(|at_ms| at_ms.saturating_sub(wall_ms()).div_ceil(1_000).max(1))
}

pub(super) fn not_a_document(value: &Value) -> Problem {
    let detail = match Manifest::of(value) {
        Some(manifest) => format!("the value is a large object of {} bytes, stored unparsed even if it is JSON", manifest.length),
        None => "the value was stored as bytes, without Content-Type: application/json".to_string(),
    };
    Problem::new(Kind::NotADocument, detail)
}

fn select_object(found: &Found, id: &str) -> Result<Value, Problem> {
    match found.manifests().find(|manifest| manifest.id.to_string() == id) {
        Some(manifest) => Ok(Value::Typed(manifest.to_typed())),
        None => {
            Err(Problem::new(Kind::NotFound, "the key holds no object with this id").next("GET the key for its current versions"))
        }
    }
}

/// The response body for unresolved siblings.
#[derive(Serialize)]
struct Siblings {
    value: Option<ValueJson>,
    conflicts: Vec<ConflictJson>,
    next: String,
}

fn siblings_response(value: Option<&Value>, conflicts: &[Conflict]) -> Response {
    const NEXT: &str = "to resolve, PUT one value with the Henge-Context of this response (below a path of a document: PATCH or \
         DELETE, too); to read the newest only, add ?lww";

    let has_object = conflicts.iter().flat_map(|conflict| &conflict.values).any(|value| Manifest::of(value).is_some());
    let next = [NEXT, if has_object { "; to download an object, GET /kv/KEY?object=ID" } else { "" }].concat();
    let siblings = Siblings { value: value.map(ValueJson::new), conflicts: ConflictJson::all(conflicts), next };
    json_response(StatusCode::MULTIPLE_CHOICES, &siblings)
}

/// Converts server-generated text, which has no line breaks, to a header value.
pub(super) fn header_value(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).unwrap_or(HeaderValue::from_static("?"))
}

pub(super) fn json_response(status: StatusCode, body: &impl Serialize) -> Response {
    json_text_response(status, to_json(body))
}

/// Adds a trailing newline for terminal output.
pub(super) fn json_text_response(status: StatusCode, mut text: Vec<u8>) -> Response {
    text.push(b'\n');
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
