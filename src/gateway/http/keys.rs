//! `/keys`: pages of the keys that have a prefix, optionally with their values, and the delete of such a page.

use super::batch::EntryResult;
use super::conditional::reject_preconditions;
use super::context::CONTEXT;
use super::problem::{Kind, Problem};
use super::query::{Query, WHERE};
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::AppState;
use super::transaction;
use crate::auth::Action;
use crate::gateway::json::KeyJson;
use crate::limits::{KEY_BYTES_MAX, SCAN_PAGE_KEYS_MAX, VALUE_BYTES_MAX, scan_page_bytes, scan_working_bytes};
use crate::message::DatabaseId;
use crate::message::folders::Direction;
use crate::ops::{DeletedPage, PrefixDelete, Range, Read, Scan};
use crate::server::Class;
use axum::extract::{Extension, Request};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Serialize;

/// Default page size of a listing, in keys.
const LIMIT_DEFAULT: u64 = 100;
const LIST_PARAMETERS: [&str; 11] =
    ["prefix", "after", "before", "reverse", "limit", "values", WHERE, "r", "strict", "lww", "deadline"];

#[derive(Serialize)]
struct Listed {
    keys: Vec<KeyJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<Vec<EntryResult>>,
    /// The number of values that were read for the page.
    #[serde(skip_serializing_if = "Option::is_none")]
    examined: Option<usize>,
    #[serde(flatten)]
    rest: Rest,
}

#[derive(Serialize)]
struct Deleted {
    deleted: usize,
    skipped: usize,
    #[serde(flatten)]
    rest: Rest,
}

/// The way to the next page.
#[derive(Serialize)]
struct Rest {
    more: bool,
    /// Its URL, if there is one.
    next: Option<String>,
    /// The key in that URL, for a client that builds its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<KeyJson>,
}

impl Rest {
    fn of(scan: Option<Scan>, query: &Query) -> Rest {
        let next = scan.as_ref().map(|Scan { after, direction, page_keys, .. }| {
            let name = if *direction == Direction::Forward { "after" } else { "before" };
            let others = query.encode_without(&[name, "limit"]);
            format!("/keys?{name}={}&limit={page_keys}{others}", percent_encode(after, NON_ALPHANUMERIC))
        });
        Rest { more: next.is_some(), next, cursor: scan.map(|scan| KeyJson::new(&scan.after)) }
    }
}

pub(super) async fn list(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let query = Query::parse(request.uri().query(), &LIST_PARAMETERS)?;
    reject_context(request.headers())?;
    list_page(&state, &query).await
}

async fn list_page(state: &AppState, query: &Query) -> HandlerResult {
    let filter = query.filter()?;
    let wants_values = query.flag("values")?;
    let read = Read { wants_context: wants_values, ..query.read_of(Bytes::new())? };

    let direction = if query.flag("reverse")? { Direction::Reverse } else { Direction::Forward };
    let page_keys = limit(query, LIMIT_DEFAULT)?;
    let scan = Scan { page_keys, r: read.r, deadline_ms: read.deadline_ms, ..Scan::of(key_parameter(query, "prefix")?) };
    let scan = scan.between(key_parameter(query, "after")?, key_parameter(query, "before")?, direction);

    if !wants_values && filter.is_empty() {
        let page = scan.page(state.backend()).await?;
        let keys = page.keys.iter().map(|key| KeyJson::new(key)).collect();
        return Ok(json_response(
            StatusCode::OK,
            &Listed { keys, entries: None, examined: None, rest: Rest::of(page.next, query) },
        ));
    }

    // The last value may take as much as the others together.
    let _memory = state.ledger().take(Class::Pages, scan_page_bytes(page_keys as usize) + 2 * VALUE_BYTES_MAX).await?;
    let range = Range { scan, filter, read, page_bytes: VALUE_BYTES_MAX };
    let page = range.page(state.backend()).await?;
    let entries = page.entries.iter().map(|(key, found)| EntryResult::found(key, found, range.read.last_writer_wins));
    let listed = Listed {
        keys: page.entries.iter().map(|(key, _)| KeyJson::new(key)).collect(),
        entries: wants_values.then(|| entries.collect()),
        examined: Some(page.examined),
        rest: Rest::of(page.next, query),
    };
    Ok(json_response(StatusCode::OK, &listed))
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let query = Query::parse(request.uri().query(), &["prefix", "all", "after", "limit", "deadline"])?;
    reject_context(request.headers())?;
    reject_preconditions(request.headers())?;
    let prefix = key_parameter(&query, "prefix")?;
    if prefix.is_empty() != query.flag("all")? {
        let problem = Problem::new(Kind::BadQuery, "a delete needs exactly one of prefix and all; nothing was done");
        return Err(problem.next("give a prefix that is not empty, or all to delete every key"));
    }
    state.authorize(Action::Write(&prefix))?;

    let mut delete = PrefixDelete::of(DatabaseId::DEFAULT, &prefix)?;
    delete.scan.after = key_parameter(&query, "after")?;
    delete.scan.page_keys = limit(&query, SCAN_PAGE_KEYS_MAX as u64)?;
    delete.scan.deadline_ms = query.deadline_ms()?;

    let _memory = state.ledger().take(Class::Pages, scan_working_bytes(delete.scan.page_keys as usize)).await?;
    let page =
        delete.page(state.backend()).await.map_err(|failure| transaction::problem(failure).next_if_unknown("repeat the request"));
    let DeletedPage { deleted, skipped, next } = page?;
    Ok(json_response(StatusCode::OK, &Deleted { deleted, skipped, rest: Rest::of(next, &query) }))
}

fn reject_context(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.contains_key(CONTEXT) {
        return Err(Problem::new(Kind::BadContext, "key listings do not accept a context").next("omit Henge-Context"));
    }
    Ok(())
}

fn limit(query: &Query, default: u64) -> Result<u32, Problem> {
    Ok(query.number("limit", 1, SCAN_PAGE_KEYS_MAX as u64, "a number of keys")?.unwrap_or(default) as u32)
}

fn key_parameter(query: &Query, name: &str) -> Result<Bytes, Problem> {
    let bytes = query.bytes(name);
    match bytes.len() {
        ..=KEY_BYTES_MAX => Ok(bytes.into()),
        length => {
            Err(Problem::new(Kind::BadQuery, format!("{name} is {length} bytes, over the key size limit of {KEY_BYTES_MAX}"))
                .next(format!("give a shorter {name}")))
        }
    }
}
