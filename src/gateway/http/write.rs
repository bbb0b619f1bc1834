//! Write handling shared by `/kv` and `/doc`.

use super::conditional::{condition_failed, etag_header, write_conditions};
use super::context::{request_context, set_context_header};
use super::diagnostics::fetch_ring;
use super::idempotency::Once;
use super::key_path::KeyPath;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::{FALLBACK_COUNT, HIDDEN, json_response};
use super::routes::HandlerResult;
use super::state::AppState;
use super::transaction;
use crate::gateway::json::{Names, ValueJson, receipt_json};
use crate::message::{Condition, Expiry, Failure, Found, Quorum};
use crate::ops::{Change, Guard, RenewalError, Scope, Verdict, Write, WriteOptions, Written};
use axum::http::header::ETAG;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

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
    /// True if it is a transaction, whatever its change.
    is_transacted: bool,
    pub(super) once: Once,
}

impl WriteRequest {
    pub(super) fn parse(state: &AppState, target: &KeyPath, query: &Query, parts: &Parts) -> Result<WriteRequest, Problem> {
        let conditions = write_conditions(&parts.headers)?.into_iter().chain(query.field_tests()?);
        let options = WriteOptions {
            guard: Guard { scope: Scope::Path(target.path.to_text()), ..Guard::of(conditions) },
            context: request_context(&parts.headers)?,
            w: query.quorum("w")?,
            expiry: query.expiry()?,
            strict: query.flag("strict")?,
            deadline_ms: query.deadline_ms()?,
            wants_context: true,
            returned: query.flag("return")?.then(|| target.path.to_text()),
            reply_record: None,
        };

        let wants_receipt = query.flag("receipt")?;
        if wants_receipt && options.returned.is_some() {
            return Err(Problem::new(Kind::BadQuery, "receipt and return exclude each other").next("omit one of them"));
        }

        let once = Once::of(state, parts, options.deadline_ms)?;
        let mut request = WriteRequest { options, key_expiry: query.key_expiry()?, wants_receipt, is_transacted: false, once };
        if request.options.needs_transaction() || request.key_expiry.is_some() {
            request.require_transaction()?;
        }
        Ok(request)
    }

    /// Refuses the options that a transaction cannot honour.
    pub(super) fn require_transaction(&mut self) -> Result<(), Problem> {
        transaction::check_options("w", self.options.w, &self.options.context)?;
        self.is_transacted = true;
        Ok(())
    }

    /// Completes the request. One with an idempotency key becomes a transaction that records its reply, if its options allow that.
    pub(super) fn add_body(&mut self, body: &[u8]) {
        self.once.add_body(body);
        if self.once.has_key() && (self.is_transacted || self.has_no_plain_options()) {
            self.is_transacted = true;
            self.options.reply_record = self.once.record_in_transaction();
        }
    }

    /// Whoever asks for one ack wants the write to succeed without a majority.
    fn has_no_plain_options(&self) -> bool {
        self.options.w == Quorum::Default && self.options.context.is_empty()
    }

    /// True if a repetition cannot change a later version: it has an ETag or a context, or runs only once.
    pub(super) fn is_repeatable(&self) -> bool {
        let has_etag = self.options.guard.conditions.iter().any(|condition| matches!(condition, Condition::Matches(_)));
        has_etag || !self.options.context.is_empty() || self.options.reply_record.is_some()
    }

    fn is_conditional(&self) -> bool {
        !self.options.guard.is_empty()
    }

    pub(super) fn problem(&self, failure: Failure) -> Problem {
        if self.is_transacted { transaction::problem(failure) } else { failure.into() }
    }

    pub(super) fn renewal_problem(&self, error: RenewalError) -> Problem {
        match error {
            RenewalError::Failed(failure) => self.problem(failure),
            RenewalError::Missing => {
                Problem::new(Kind::NotFound, error.to_string()).next("expire never creates a key: PUT the whole value, with ttl")
            }
            RenewalError::NotAnObject => Problem::new(Kind::NotADocument, error.to_string())
                .next("to change only the expiry, PATCH /kv/KEY?expire=SECONDS without a body"),
        }
    }

    /// Responds with `status` and, if requested, the receipt or the new value. A false condition is a 412.
    pub(super) async fn respond(&self, state: &AppState, key: &[u8], verdict: Verdict, status: StatusCode) -> HandlerResult {
        let (receipt, previous_etag, etag, fencing_token, value) = match verdict {
            Verdict::Applied { receipt, previous_etag, etag, fencing_token, value } => {
                (receipt, previous_etag, etag, fencing_token, value)
            }
            Verdict::ConditionFailed { index, current } => {
                return Err(condition_failed(self.options.guard.conditions.get(index), current));
            }
        };

        // A small plain PUT cannot tell whether it created the value (RFC 9110, section 9.3.4), and size must not affect the status.
        let status = if self.is_conditional() && previous_etag.is_some() { StatusCode::NO_CONTENT } else { status };
        let with_body = if status == StatusCode::NO_CONTENT { StatusCode::OK } else { status };
        let mut response = match (&receipt, value) {
            (_, Some(found)) => value_response(with_body, &found),
            (Some(receipt), None) if self.wants_receipt => {
                // Member names are best-effort; fall back to ids.
                let names = fetch_ring(state).await.map(|table| Names::from_ring(&table)).unwrap_or_default();
                json_response(with_body, &receipt_json(key, receipt, &names))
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
    let written = Write { key: target.key.clone(), change, options: request.options.clone() }.send(state.backend()).await;
    let verdict = written.and_then(Written::into_verdict).map_err(|failure| request.problem(failure))?;
    request.respond(state, &target.key, verdict, status).await
}

/// The value that a write returns.
fn value_response(status: StatusCode, found: &Found) -> Response {
    let mut response = json_response(status, &found.value.as_ref().map(ValueJson::new));
    if found.hidden > 0 {
        response.headers_mut().insert(HIDDEN, found.hidden.into());
    }
    response
}
