//! Write handling shared by `/kv` and `/doc`.

use super::conditional::{etag_header, precondition_failed, write_conditions};
use super::context::{request_context, set_context_header};
use super::diagnostics::fetch_ring;
use super::key_path::KeyPath;
use super::problem::Problem;
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::AppState;
use super::transaction;
use crate::gateway::json::{Names, receipt_json};
use crate::message::RequestError;
use crate::ops::{Change, Guard, Scope, Verdict, Write, WriteOptions, Written};
use axum::http::header::ETAG;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::IntoResponse;

/// A number that increases with each conditional write to a key.
const FENCING_TOKEN: HeaderName = HeaderName::from_static("henge-fencing-token");

/// The query string and headers of a write.
pub(super) struct WriteRequest {
    pub(super) options: WriteOptions,
    /// True if the response should contain the write receipt.
    wants_receipt: bool,
}

impl WriteRequest {
    /// Parses the options of a put or patch, which may have a TTL.
    pub(super) fn for_write(query: Option<&str>, headers: &HeaderMap) -> Result<WriteRequest, Problem> {
        WriteRequest::parse(Query::parse(query, &["w", "ttl", "strict", "receipt", "deadline"])?, headers)
    }

    /// Parses the options of a delete.
    pub(super) fn for_delete(query: Option<&str>, headers: &HeaderMap) -> Result<WriteRequest, Problem> {
        WriteRequest::parse(Query::parse(query, &["w", "strict", "receipt", "deadline"])?, headers)
    }

    fn parse(query: Query, headers: &HeaderMap) -> Result<WriteRequest, Problem> {
        let options = WriteOptions {
            guard: Guard::of(write_conditions(headers)?),
            context: request_context(headers)?,
            w: query.quorum("w")?,
            expiry: query.expiry()?,
            strict: query.flag("strict")?,
            deadline_ms: query.deadline_ms()?,
            wants_context: true,
        };
        let request = WriteRequest { options, wants_receipt: query.flag("receipt")? };

        if request.is_conditional() {
            transaction::check_options("w", request.options.w, &request.options.context)?;
        }
        Ok(request)
    }

    fn is_conditional(&self) -> bool {
        !self.options.guard.is_empty()
    }

    pub(super) fn problem(&self, failure: RequestError) -> Problem {
        if self.is_conditional() { transaction::problem(failure) } else { failure.into() }
    }

    /// Responds with `status` and, if requested, the receipt. A false condition is a 412.
    pub(super) async fn respond(&self, state: &AppState, key: &[u8], verdict: Verdict, status: StatusCode) -> HandlerResult {
        let (receipt, previous_etag, etag, fencing_token) = match verdict {
            Verdict::Applied { receipt, previous_etag, etag, fencing_token } => (receipt, previous_etag, etag, fencing_token),
            Verdict::ConditionFailed { current, .. } => return Err(precondition_failed(current)),
        };

        // A small plain PUT cannot tell whether it created the value (RFC 9110, section 9.3.4), and size must not affect the status.
        let status = if self.is_conditional() && previous_etag.is_some() { StatusCode::NO_CONTENT } else { status };
        let mut response = match &receipt {
            Some(receipt) if self.wants_receipt => {
                // Member names are best-effort; fall back to ids.
                let names = fetch_ring(state).await.map(|table| Names::from_ring(&table)).unwrap_or_default();
                let status = if status == StatusCode::NO_CONTENT { StatusCode::OK } else { status };
                json_response(status, &receipt_json(key, receipt, &names))
            }
            _ => status.into_response(),
        };

        if let Some(receipt) = receipt {
            set_context_header(response.headers_mut(), &receipt.context);
        }
        if let Some(etag) = etag {
            response.headers_mut().insert(ETAG, etag_header(etag));
        }
        if self.is_conditional() && fencing_token != 0 {
            response.headers_mut().insert(FENCING_TOKEN, fencing_token.into());
        }
        Ok(response)
    }
}

/// Performs a write, whose preconditions apply to its target.
pub(super) async fn write(
    state: &AppState,
    target: &KeyPath,
    request: &WriteRequest,
    change: Change,
    status: StatusCode,
) -> HandlerResult {
    let mut options = request.options.clone();
    options.guard.scope = Scope::Path(target.path.to_text());
    let written = Write { key: target.key.clone(), change, options }.send(state.backend()).await;
    let verdict = written.and_then(Written::into_verdict).map_err(|failure| request.problem(failure))?;
    request.respond(state, &target.key, verdict, status).await
}
