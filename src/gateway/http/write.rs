//! Options and responses shared by all writes.

use super::conditional::refuse_conditions;
use super::context::{context_in, put_context};
use super::query::Query;
use super::read::json_response;
use super::routes::Answer;
use super::state::{Serving, unexpected};
use crate::gateway::json::{Names, receipt_json};
use crate::message::Request as Asked;
use crate::message::{Quorum, Reply};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;

/// Write options from the query string and headers.
pub(super) struct Terms {
    pub(super) context: Bytes,
    pub(super) w: Quorum,
    pub(super) ttl_ms: u64,
    pub(super) strict: bool,
    pub(super) deadline_ms: u32,
    /// True if the response should contain the write receipt.
    receipt: bool,
}

impl Terms {
    /// Parses the options of a put or patch, which may have a TTL.
    pub(super) fn of_value(query: Option<&str>, headers: &HeaderMap) -> Result<Terms, super::problem::Problem> {
        Terms::read(Query::read(query, &["w", "ttl", "strict", "receipt", "deadline"])?, headers)
    }

    /// Parses the options of a delete.
    pub(super) fn of_removal(query: Option<&str>, headers: &HeaderMap) -> Result<Terms, super::problem::Problem> {
        Terms::read(Query::read(query, &["w", "strict", "receipt", "deadline"])?, headers)
    }

    fn read(query: Query, headers: &HeaderMap) -> Result<Terms, super::problem::Problem> {
        refuse_conditions(headers)?;
        Ok(Terms {
            context: context_in(headers)?,
            w: query.quorum("w")?,
            ttl_ms: query.ttl_ms()?,
            strict: query.flag("strict")?,
            deadline_ms: query.deadline_ms()?,
            receipt: query.flag("receipt")?,
        })
    }
}

/// Performs a write and responds with `status` and, if requested, the receipt.
pub(super) async fn write(serving: &Serving, key: &[u8], wants_receipt: &Terms, write: Asked, status: StatusCode) -> Answer {
    let Reply::Written(receipt) = serving.ask(write).await? else { return Err(unexpected()) };
    let mut response: Response = if wants_receipt.receipt {
        // Member names are best-effort; fall back to ids.
        let names = match serving.ask(Asked::Ring).await {
            Ok(Reply::Ring(table)) => Names::of(&table),
            _ => Names::default(),
        };
        let status = if status == StatusCode::NO_CONTENT { StatusCode::OK } else { status };
        json_response(status, &receipt_json(key, &receipt, &names))
    } else {
        status.into_response()
    };
    put_context(response.headers_mut(), &receipt.context);
    Ok(response)
}
