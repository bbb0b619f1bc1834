//! `/keys`: pages of the keys that have a prefix, optionally with their values, their count, and the delete of a page.

use super::batch::{EntryResult, Presentation};
use super::conditional::reject_preconditions;
use super::context::CONTEXT;
use super::idempotency::Once;
use super::problem::{Kind, Problem};
use super::query::{Query, WHERE};
use super::read::{json_response, json_text_response};
use super::routes::HandlerResult;
use super::state::AppState;
use super::transaction;
use crate::auth::Action;
use crate::gateway::json::{KeyJson, to_long_json};
use crate::limits::{KEY_BYTES_MAX, KEY_STATE_BYTES_MAX, SCAN_PAGE_KEYS_MAX, VALUE_BYTES_MAX, scan_page_bytes, scan_working_bytes};
use crate::message::DatabaseId;
use crate::message::folders::Direction;
use crate::message::query::IndexState;
use crate::ops::{DeletedPage, Effort, PrefixDelete, Projection, Range, Read, Scan};
use crate::server::Class;
use axum::extract::{Extension, Request};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Serialize;
use std::time::Duration;

/// Default page size of a listing, in keys.
const LIMIT_DEFAULT: u64 = 100;
const LIST_PARAMETERS: [&str; 16] = [
    "prefix", "after", "before", "reverse", "limit", "values", "fields", WHERE, "order", "count", "counted", "r", "strict", "lww",
    "siblings", "deadline",
];
/// The usual size of an entry in a page, apart from its key and value (bytes).
const ENTRY_BYTES: usize = 256;
/// The greatest count that every reader of JSON keeps exact.
const COUNTED_MAX: u64 = 1 << 53;

#[derive(Serialize)]
struct Listed {
    keys: Vec<KeyJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<Vec<EntryResult>>,
    /// The number of values that were read for the page.
    #[serde(skip_serializing_if = "Option::is_none")]
    examined: Option<usize>,
    /// The number of keys that the owners listed for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    listed: Option<u64>,
    #[serde(flatten)]
    remarks: Remarks,
    #[serde(flatten)]
    rest: Rest,
}

/// The state of a filter's indexes, and the note on why it cannot match.
#[derive(Serialize, Default)]
struct Remarks {
    /// The worst state of its indexes.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<&'static str>,
    /// Why no value could meet it.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

/// It has either the count, or a part of it and the URL that goes on.
#[derive(Serialize, Default)]
struct Count {
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at_least: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(flatten)]
    remarks: Remarks,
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

impl Remarks {
    fn of(effort: &Effort, range: &Range, has_more: bool) -> Remarks {
        let name = |state| match state {
            IndexState::Ready => "ready",
            IndexState::Building { .. } => "building",
            IndexState::Refused => "refused",
        };
        Remarks { index: effort.index.map(name), note: effort.diagnosis.note(&range.filter, has_more) }
    }
}

impl Rest {
    fn of(scan: Option<Scan>, query: &Query) -> Rest {
        let next = scan.as_ref().map(|scan| url_at(scan, query, "limit", scan.page_keys.into()));
        Rest { more: next.is_some(), next, cursor: scan.map(|scan| KeyJson::new(&scan.after)) }
    }
}

/// The URL of the query at another position, and with this value of one parameter.
fn url_at(Scan { after, direction, .. }: &Scan, query: &Query, parameter: &str, value: u64) -> String {
    let name = if *direction == Direction::Forward { "after" } else { "before" };
    let others = query.encode_without(&[name, parameter]);
    format!("/keys?{name}={}&{parameter}={value}{others}", percent_encode(after, NON_ALPHANUMERIC))
}

pub(super) async fn list(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let query = Query::parse(request.uri().query(), &LIST_PARAMETERS)?;
    reject_context(request.headers())?;
    let range = range_of(&query)?;
    if query.flag("count")? { count(&state, &query, range).await } else { list_page(&state, &query, range).await }
}

fn range_of(query: &Query) -> Result<Range, Problem> {
    let filter = query.filter()?;
    let projection = query.projection()?;
    let read = Read { wants_context: projection != Projection::Nothing, ..query.read_of(Bytes::new())? };

    let direction = if query.flag("reverse")? { Direction::Reverse } else { Direction::Forward };
    let page_keys = limit(query, LIMIT_DEFAULT)?;
    let scan = Scan { page_keys, r: read.r, deadline_ms: read.deadline_ms, ..Scan::of(key_parameter(query, "prefix")?) };
    // The cursor of an order is longer than its key.
    let bound = |name| if filter.has_order() { Ok(query.bytes(name).into()) } else { key_parameter(query, name) };
    let scan = scan.between(bound("after")?, bound("before")?, direction);
    let copies_siblings = query.flag("siblings")?;
    Ok(Range { scan, filter, projection, read, page_bytes: VALUE_BYTES_MAX, copies_siblings, patience: Duration::ZERO })
}

/// The memory that reading a range takes, in bytes. The last value of a page may take as much as the others together.
fn working_bytes(range: &Range) -> usize {
    let page_keys = range.scan.page_keys as usize;
    let gathered = if range.filter.has_order() { page_keys * KEY_BYTES_MAX } else { 0 };
    scan_page_bytes(page_keys) + 2 * VALUE_BYTES_MAX + gathered
}

async fn list_page(state: &AppState, query: &Query, range: Range) -> HandlerResult {
    reject_parameters(query, &["counted"], "only a count takes")?;
    let presentation = Presentation::of(query)?;
    let wants_values = range.projection != Projection::Nothing;
    if !wants_values && range.filter.is_empty() {
        let page = range.scan.page(state.backend()).await?;
        let keys = page.keys.iter().map(|key| KeyJson::new(key)).collect();
        let listed = Listed {
            keys,
            entries: None,
            examined: None,
            listed: None,
            remarks: Remarks::default(),
            rest: Rest::of(page.next, query),
        };
        return Ok(json_response(StatusCode::OK, &listed));
    }

    let _memory = state.ledger().take(Class::Pages, working_bytes(&range)).await?;
    let page = range.page(state.backend()).await?;
    let entries = page.matches.iter().filter_map(|entry| Some(EntryResult::found(&entry.key, entry.found.as_ref()?, presentation)));
    let listed = Listed {
        keys: page.matches.iter().map(|entry| KeyJson::new(&entry.key)).collect(),
        entries: wants_values.then(|| entries.collect()),
        examined: Some(page.effort.diagnosis.examined),
        listed: (!range.filter.is_empty()).then_some(page.effort.listed),
        remarks: Remarks::of(&page.effort, &range, page.next.is_some()),
        rest: Rest::of(page.next, query),
    };
    let bytes: usize =
        page.matches.iter().map(|entry| ENTRY_BYTES + entry.key.len() + entry.bytes().min(KEY_STATE_BYTES_MAX)).sum();
    Ok(json_text_response(StatusCode::OK, to_long_json(&listed, ENTRY_BYTES + bytes)))
}

async fn count(state: &AppState, query: &Query, range: Range) -> HandlerResult {
    reject_parameters(query, &["limit", "values", "fields", "siblings", "order"], "a count takes no")?;
    let earlier = query.number("counted", 0, COUNTED_MAX, "a number of keys")?.unwrap_or(0);

    let _memory = state.ledger().take(Class::Pages, working_bytes(&range)).await?;
    let counted = range.count(state.backend()).await?;
    let sum = earlier + counted.count;
    let mut remarks = Remarks::of(&counted.effort, &range, counted.next.is_some());
    remarks.note.take_if(|_| sum > 0);
    let count = match counted.next {
        None => Count { count: Some(sum), remarks, ..Count::default() },
        Some(scan) => Count { at_least: Some(sum), next: Some(url_at(&scan, query, "counted", sum)), remarks, ..Count::default() },
    };
    Ok(json_response(StatusCode::OK, &count))
}

fn reject_parameters(query: &Query, names: &[&str], reason: &str) -> Result<(), Problem> {
    match names.iter().find(|name| query.text(name).is_some()) {
        Some(name) => Err(Problem::new(Kind::BadQuery, format!("{reason} {name}")).next(format!("omit {name}"))),
        None => Ok(()),
    }
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, _) = request.into_parts();
    let query = Query::parse(parts.uri.query(), &["prefix", "all", "after", "limit", "deadline"])?;
    reject_context(&parts.headers)?;
    reject_preconditions(&parts.headers)?;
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
    Once::of(&state, &parts, delete.scan.deadline_ms)?.run(&state, delete_page(&state, &query, delete)).await
}

async fn delete_page(state: &AppState, query: &Query, delete: PrefixDelete) -> HandlerResult {
    let _memory = state.ledger().take(Class::Pages, scan_working_bytes(delete.scan.page_keys as usize)).await?;
    let page =
        delete.page(state.backend()).await.map_err(|failure| transaction::problem(failure).next_if_unknown("repeat the request"));
    let DeletedPage { deleted, skipped, next } = page?;
    Ok(json_response(StatusCode::OK, &Deleted { deleted, skipped, rest: Rest::of(next, query) }))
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
