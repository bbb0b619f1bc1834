//! Options and responses shared by all writes.

use super::conditional::reject_preconditions;
use super::context::{request_context, set_context_header};
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::{AppState, unexpected_reply};
use crate::gateway::json::{Names, receipt_json};
use crate::message::Request as PeerRequest;
use crate::message::{Quorum, Reply};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;

/// Write options from the query string and headers.
pub(super) struct WriteOptions {
    pub(super) context: Bytes,
    pub(super) w: Quorum,
    pub(super) ttl_ms: u64,
    pub(super) strict: bool,
    pub(super) deadline_ms: u32,
    /// True if the response should contain the write receipt.
    receipt: bool,
}

impl WriteOptions {
    /// Parses the options of a put or patch, which may have a TTL.
    pub(super) fn for_write(query: Option<&str>, headers: &HeaderMap) -> Result<WriteOptions, super::problem::Problem> {
        WriteOptions::read(Query::parse(query, &["w", "ttl", "strict", "receipt", "deadline"])?, headers)
    }

    /// Parses the options of a delete.
    pub(super) fn for_delete(query: Option<&str>, headers: &HeaderMap) -> Result<WriteOptions, super::problem::Problem> {
        WriteOptions::read(Query::parse(query, &["w", "strict", "receipt", "deadline"])?, headers)
    }

    fn read(query: Query, headers: &HeaderMap) -> Result<WriteOptions, super::problem::Problem> {
        reject_preconditions(headers)?;
        Ok(WriteOptions {
            context: request_context(headers)?,
            w: query.quorum("w")?,
            ttl_ms: query.ttl_ms()?,
            strict: query.flag("strict")?,
            deadline_ms: query.deadline_ms()?,
            receipt: query.flag("receipt")?,
        })
    }
}

/// Performs a write and responds with `status` and, if requested, the receipt.
pub(super) async fn write(
    state: &AppState,
    key: &[u8],
    options: &WriteOptions,
    request: PeerRequest,
    status: StatusCode,
) -> HandlerResult {
    let Reply::Written(receipt) = state.call(request).await? else { return Err(unexpected_reply()) };
    let mut response: Response = if options.receipt {
        // Member names are best-effort; fall back to ids.
        let names = match state.call(PeerRequest::Ring).await {
            Ok(Reply::Ring(table)) => Names::from_ring(&table),
            _ => Names::default(),
        };
        let status = if status == StatusCode::NO_CONTENT { StatusCode::OK } else { status };
        json_response(status, &receipt_json(key, &receipt, &names))
    } else {
        status.into_response()
    };
    set_context_header(response.headers_mut(), &receipt.context);
    Ok(response)
}
