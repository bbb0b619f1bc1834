//! Write handling shared by `/kv` and `/doc`.

use super::conditional::{etag_header, precondition_failed, write_conditions};
use super::context::{request_context, set_context_header};
use super::diagnostics::fetch_ring;
use super::key_path::KeyPath;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::{FALLBACK_COUNT, json_response};
use super::routes::HandlerResult;
use super::state::AppState;
use super::transaction;
use crate::gateway::json::{Names, receipt_json};
use crate::message::{Condition, Expiry, Failure, FailureKind};
use crate::ops::{Change, Guard, RenewalError, Scope, Verdict, Write, WriteOptions, Written};
use axum::http::header::ETAG;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::IntoResponse;

/// A number that increases with each conditional write to a key.
const FENCING_TOKEN: HeaderName = HeaderName::from_static("henge-fencing-token");
/// Advice for people about a request that has succeeded.
const NOTE: HeaderName = HeaderName::from_static("henge-note");
const UNUSED_TTL: &str =
    "ttl applies only to the values that a patch writes, and this one wrote none; expire=SECONDS sets the expiry of the whole key";

/// The query string and headers of a write.
pub(super) struct WriteRequest {
    pub(super) options: WriteOptions,
    /// The new expiry of the whole key.
    pub(super) key_expiry: Option<Expiry>,
    /// True if the response should contain the write receipt.
    wants_receipt: bool,
}

impl WriteRequest {
    pub(super) fn parse(query: &Query, headers: &HeaderMap) -> Result<WriteRequest, Problem> {
        let options = WriteOptions {
            guard: Guard::of(write_conditions(headers)?),
            context: request_context(headers)?,
            w: query.quorum("w")?,
            expiry: query.expiry()?,
            strict: query.flag("strict")?,
            deadline_ms: query.deadline_ms()?,
            wants_context: true,
        };
        let request = WriteRequest { options, key_expiry: query.key_expiry()?, wants_receipt: query.flag("receipt")? };

        if request.is_conditional() || request.key_expiry.is_some() {
            transaction::check_options("w", request.options.w, &request.options.context)?;
        }
        Ok(request)
    }

    /// True if it has an ETag or a context, so that a repetition cannot change a later version.
    pub(super) fn names_version(&self) -> bool {
        let has_etag = self.options.guard.conditions.iter().any(|condition| matches!(condition, Condition::Matches(_)));
        has_etag || !self.options.context.is_empty()
    }

    fn is_conditional(&self) -> bool {
        !self.options.guard.is_empty()
    }

    pub(super) fn problem(&self, failure: Failure) -> Problem {
        if self.is_conditional() { transaction::problem(failure) } else { failure.into() }
    }

    pub(super) fn renewal_problem(&self, error: RenewalError) -> Problem {
        match error {
            RenewalError::Failed(failure) if failure.kind == FailureKind::Unavailable => transaction::problem(failure),
            RenewalError::Failed(failure) => self.problem(failure),
            RenewalError::Missing => {
                Problem::new(Kind::NotFound, error.to_string()).next("expire never creates a key: PUT the whole value, with ttl")
            }
            RenewalError::NotAnObject => Problem::new(Kind::NotADocument, error.to_string())
                .next("to change only the expiry, PATCH /kv/KEY?expire=SECONDS without a body"),
        }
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
            if !receipt.stood_in.is_empty() {
                response.headers_mut().insert(FALLBACK_COUNT, receipt.stood_in.len().into());
            }
            if matches!(self.options.expiry, Some(Expiry::After(_))) && receipt.dots.is_empty() {
                response.headers_mut().insert(NOTE, HeaderValue::from_static(UNUSED_TTL));
            }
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
