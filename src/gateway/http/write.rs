//! Write handling shared by `/kv` and `/doc`. A write with preconditions runs as a transaction.

use super::conditional::{etag_header, write_conditions};
use super::context::{request_context, set_context_header};
use super::key_path::KeyPath;
use super::problem::Problem;
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::{AppState, unexpected_reply};
use super::transaction;
use crate::gateway::json::{Names, receipt_json};
use crate::message::Request as PeerRequest;
use crate::message::{
    Body, Condition, Expiry, KeyOperation, KeyResult, Mutation, PatchBody, Put, Quorum, Receipt, Remove, Reply, Update,
};
use axum::http::header::ETAG;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;

/// A number that increases with each conditional write to a key.
const FENCING_TOKEN: HeaderName = HeaderName::from_static("henge-fencing-token");

/// The effect of a write on its target.
pub(super) enum Change {
    /// Replaces the whole value.
    Put(Body),
    /// Sets the target's path to a JSON text.
    Set(Bytes),
    /// Applies a merge patch to the whole document.
    Merge(Bytes),
    /// Deletes the target.
    Delete,
}

/// Write options from the query string and headers.
pub(super) struct WriteOptions {
    pub(super) context: Bytes,
    /// The client's preconditions; empty for a plain write.
    pub(super) conditions: Vec<Condition>,
    /// For a conditional write that was computed from a read: the condition that the value is unchanged.
    pub(super) guard: Option<Condition>,
    pub(super) w: Quorum,
    pub(super) ttl_ms: u64,
    pub(super) strict: bool,
    pub(super) deadline_ms: u32,
    /// True if the response should contain the write receipt.
    receipt: bool,
}

impl WriteOptions {
    /// Parses the options of a put or patch, which may have a TTL.
    pub(super) fn for_write(query: Option<&str>, headers: &HeaderMap) -> Result<WriteOptions, Problem> {
        WriteOptions::read(Query::parse(query, &["w", "ttl", "strict", "receipt", "deadline"])?, headers)
    }

    /// Parses the options of a delete.
    pub(super) fn for_delete(query: Option<&str>, headers: &HeaderMap) -> Result<WriteOptions, Problem> {
        WriteOptions::read(Query::parse(query, &["w", "strict", "receipt", "deadline"])?, headers)
    }

    fn read(query: Query, headers: &HeaderMap) -> Result<WriteOptions, Problem> {
        let options = WriteOptions {
            conditions: write_conditions(headers)?,
            guard: None,
            context: request_context(headers)?,
            w: query.quorum("w")?,
            ttl_ms: query.ttl_ms()?,
            strict: query.flag("strict")?,
            deadline_ms: query.deadline_ms()?,
            receipt: query.flag("receipt")?,
        };
        if options.is_conditional() {
            transaction::check_options("w", options.w, &options.context)?;
        }
        Ok(options)
    }

    pub(super) fn is_conditional(&self) -> bool {
        !self.conditions.is_empty()
    }
}

/// Performs a write and responds with `status` and, if requested, the receipt.
pub(super) async fn write(
    state: &AppState,
    target: &KeyPath,
    options: &WriteOptions,
    change: Change,
    status: StatusCode,
) -> HandlerResult {
    if !options.is_conditional() {
        let Reply::Written(receipt) = state.call(plain_request(target, options, change)).await? else {
            return Err(unexpected_reply());
        };
        return Ok(respond(state, &target.key, options, &receipt, status).await);
    }
    let operation = conditional_operation(target, options, change);
    let (result, fencing_token) = transaction::run(state, operation, options.guard.clone(), options.deadline_ms).await?;
    Ok(respond_to_transaction(state, &target.key, options, &result, fencing_token, status).await)
}

/// The response to a conditional write, or to the publication of an object.
pub(super) async fn respond_to_transaction(
    state: &AppState,
    key: &[u8],
    options: &WriteOptions,
    result: &KeyResult,
    fencing_token: u64,
    status: StatusCode,
) -> Response {
    // A small plain PUT cannot tell whether it created the value (RFC 9110, section 9.3.4), and size must not affect the status.
    let status = if options.is_conditional() && result.previous_etag.is_some() { StatusCode::NO_CONTENT } else { status };
    let mut response = match &result.receipt {
        Some(receipt) => respond(state, key, options, receipt, status).await,
        None => status.into_response(),
    };
    if let Some(etag) = result.etag {
        response.headers_mut().insert(ETAG, etag_header(etag));
    }
    if options.is_conditional() && fencing_token != 0 {
        response.headers_mut().insert(FENCING_TOKEN, fencing_token.into());
    }
    response
}

fn plain_request(target: &KeyPath, options: &WriteOptions, change: Change) -> PeerRequest {
    let WriteOptions { w, ttl_ms, strict, deadline_ms, .. } = *options;
    let (key, context, retry) = (target.key.clone(), options.context.clone(), None);
    let patch = match change {
        Change::Put(body) => {
            return PeerRequest::Put(Put { key, body, context, w, deadline_ms, retry, strict, ttl_ms, wants_context: true });
        }
        Change::Delete => {
            return PeerRequest::Remove(Remove { key, path: target.path.to_text(), context, w, deadline_ms, retry, strict });
        }
        Change::Set(json) => PatchBody::Set { path: target.path.to_text(), json },
        Change::Merge(json) => PatchBody::Merge { json },
    };
    PeerRequest::Update(Update { key, patch, context, w, deadline_ms, retry, strict, ttl_ms })
}

fn conditional_operation(target: &KeyPath, options: &WriteOptions, change: Change) -> KeyOperation {
    let (path, expiry) = (target.path.to_text(), Expiry::from_ttl(options.ttl_ms));
    let mutation = match change {
        Change::Put(body) => Mutation::Put(body, expiry),
        Change::Set(json) => Mutation::Set(path.clone(), json, expiry),
        Change::Merge(json) => Mutation::Merge(json, expiry),
        Change::Delete => Mutation::Delete(path.clone()),
    };
    KeyOperation { conditions: options.conditions.clone(), ..KeyOperation::new(target.key.clone()).at(path).then(mutation) }
}

async fn respond(state: &AppState, key: &[u8], options: &WriteOptions, receipt: &Receipt, status: StatusCode) -> Response {
    let mut response = if options.receipt {
        // Member names are best-effort; fall back to ids.
        let names = match state.call(PeerRequest::Ring).await {
            Ok(Reply::Ring(table)) => Names::from_ring(&table),
            _ => Names::default(),
        };
        let status = if status == StatusCode::NO_CONTENT { StatusCode::OK } else { status };
        json_response(status, &receipt_json(key, receipt, &names))
    } else {
        status.into_response()
    };
    set_context_header(response.headers_mut(), &receipt.context);
    response
}
