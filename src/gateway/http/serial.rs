//! `/serial/keys`, `/serial/queues` and `/serial/value`: pages of the serial databases.

use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::{AppState, unexpected_reply};
use crate::gateway::json::{serial_key_json, serial_value_json};
use crate::limits::SCAN_PAGE_KEYS_MAX;
use crate::message::DatabaseId;
use crate::message::browse::{BrowseQuery, BrowseReply, BrowseRequest, KeySearch, KeySummary, ValuePart, join_pieces};
use crate::server::Browser;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use serde_json::{Value, json};

/// Default page size, in keys or elements.
const LIMIT_DEFAULT: u64 = 100;

pub(super) async fn keys(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    search(&state, request, BrowseQuery::Keys).await
}

pub(super) async fn queues(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    search(&state, request, BrowseQuery::Queues).await
}

pub(super) async fn value(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let query = Query::parse(request.uri().query(), &["db", "key", "cursor", "limit"])?;
    let from = cursor(&query)?;
    let read = BrowseQuery::Value { name: query.required_bytes("key")?.into(), from, limit: limit(&query)? };

    match browse(&state, &query, read).await? {
        BrowseReply::Value(key, part) => Ok(json_response(StatusCode::OK, &value_page(&key, from, &part))),
        BrowseReply::Missing => Err(Problem::new(Kind::NotFound, "the serial database has no such key").next("check db and key")),
        _ => Err(unexpected_reply()),
    }
}

async fn search(state: &AppState, request: Request, read_of: fn(KeySearch) -> BrowseQuery) -> HandlerResult {
    let query = Query::parse(request.uri().query(), &["db", "prefix", "cursor", "limit"])?;
    let read = read_of(KeySearch { prefix: query.bytes("prefix").into(), cursor: cursor(&query)?, limit: limit(&query)? });

    let BrowseReply::Keys(keys, cursor) = browse(state, &query, read).await? else { return Err(unexpected_reply()) };
    Ok(json_response(StatusCode::OK, &json!({ "keys": Vec::from_iter(keys.iter().map(serial_key_json)), "cursor": cursor })))
}

async fn browse(state: &AppState, query: &Query, read: BrowseQuery) -> Result<BrowseReply, Problem> {
    let database = query.number("db", 0, DatabaseId::COUNT as u64 - 1, "the number of a database")?.unwrap_or(0);
    Ok(Browser::default().answer(state.backend(), BrowseRequest::Query(database as u8, read)).await?)
}

fn cursor(query: &Query) -> Result<u64, Problem> {
    Ok(query.number("cursor", 0, u64::MAX, "the cursor of the previous page, a number")?.unwrap_or(0))
}

fn limit(query: &Query) -> Result<u64, Problem> {
    Ok(query.number("limit", 1, SCAN_PAGE_KEYS_MAX as u64, "a number")?.unwrap_or(LIMIT_DEFAULT))
}

/// An element that does not fit begins the next page. It is truncated only if it fills a page alone.
fn value_page(key: &KeySummary, from: u64, part: &ValuePart) -> Value {
    let mut elements = join_pieces(&part.pieces);
    let is_incomplete = !key.is_string() && part.pieces.last().is_some_and(|piece| !piece.ends_element);
    let is_truncated = is_incomplete && elements.len() == 1;
    if is_incomplete && !is_truncated {
        elements.pop();
    }

    let count: usize = if key.is_string() { part.pieces.iter().map(|piece| piece.bytes.len()).sum() } else { elements.len() };
    let end = from.saturating_add(count as u64);

    let mut page = serial_key_json(key);
    page["value"] = serial_value_json(key, &elements);
    page["truncated"] = json!(is_truncated);
    page["cursor"] = json!((end < key.length).then_some(end));
    page
}
