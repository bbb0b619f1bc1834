//! `/changes`: the next page of the change feed, for which a request may wait.

use super::batch::{EntryResult, Presentation, check_headers};
use super::batch_body::{Entries, bad_body, parse_bytes, parse_key, parse_object};
use super::body::read_body;
use super::connection::client_left;
use super::meter::{note_keys, note_wait};
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::limits::{BATCH_BYTES_MAX, CHANGES_PAGE_KEYS_MAX, CHANGES_WAIT_MS, SMALL_BUFFER_BYTES_MAX};
use crate::message::changes::{ChangesReply, ChangesRequest, Subject};
use crate::message::{Failure, FailureKind, Found};
use crate::server::Class;
use crate::vclock::strip_bom;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// An event: a result of `/batch/get`, and its expiry. It is also a line of `henge watch`.
#[derive(Serialize)]
pub(crate) struct EventJson {
    #[serde(flatten)]
    entry: EntryResult,
    /// When the first part of the value expires (Unix milliseconds).
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_ms: Option<u64>,
}

#[derive(Serialize)]
struct PageJson {
    events: Vec<EventJson>,
    cursor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    as_of: Option<u64>,
    /// Values expire by the peers' clocks, from which the consumer's may differ.
    time_ms: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestJson<'a> {
    prefix: Option<Box<RawValue>>,
    key: Option<Box<RawValue>>,
    cursor: Option<String>,
    /// In seconds.
    wait: Option<u32>,
    limit: Option<u32>,
    #[serde(borrow)]
    refresh: Option<Entries<'a>>,
    from_now: Option<bool>,
}

impl EventJson {
    pub(crate) fn new(key: &[u8], found: Option<&Found>, lww: bool) -> EventJson {
        let presentation = Presentation { last_writer_wins: lww, has_whole_documents: false };
        match found {
            Some(found) => {
                EventJson { entry: EntryResult::found(key, found, presentation), expiry_ms: found.expires_at().unix_ms() }
            }
            None => EventJson { entry: EntryResult::new(key, StatusCode::NOT_FOUND), expiry_ms: None },
        }
    }
}

pub(super) async fn post(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let lww = Query::parse(parts.uri.query(), &["lww"])?.flag("lww")?;
    check_headers(&parts.headers)?;

    // The body and its reservation end with this statement. During a wait they would keep out the bodies of writes.
    let request = parse_request(&read_body(&state, &parts.headers, body, BATCH_BYTES_MAX).await?.bytes, lww)?;
    note_keys([&request.subject.as_bytes()[..]]);
    if request.wait_ms > 0 {
        let _place = state.reserve_wait()?;
        tokio::select! {
            biased;
            response = respond_within_budget(&state, request.clone()) => return response,
            // A client that has closed only its sending side still gets a page.
            () = client_left() => note_wait(),
        }
    }
    respond_within_budget(&state, ChangesRequest { wait_ms: 0, ..request }).await
}

/// A page that finds no memory is requested again with fewer keys. Only one that cannot shrink waits for memory.
async fn respond_within_budget(state: &AppState, mut request: ChangesRequest) -> HandlerResult {
    let mut room = state.room(Class::Changes);
    loop {
        let page = next_page(state, request.clone()).await?;
        // An empty page is large if its cursor announces many keys.
        let keys = if page.events.is_empty() { request.limit as usize } else { page.events.len() };
        let response = json_response(StatusCode::OK, &page);
        drop(page);
        let bytes = match room.admit(response).await {
            Ok(response) => return Ok(response),
            Err(bytes) => bytes,
        };

        // Reserved memory must not be held through another wait for a change.
        request.wait_ms = 0;
        // The cursor does not shrink with the page, and many consumers may share the memory of small responses.
        request.limit = (keys * (SMALL_BUFFER_BYTES_MAX / 8) / bytes).clamp(1, keys) as u32;
        if request.limit as usize == keys {
            room.wait_for(bytes).await?;
        }
    }
}

async fn next_page(state: &AppState, request: ChangesRequest) -> Result<PageJson, Problem> {
    let ChangesRequest { last_writer_wins, wait_ms, .. } = request;
    let reply = state.backend().changes(request).await;
    if wait_ms > 0 {
        note_wait();
    }

    let ChangesReply::Page(page) = reply.map_err(problem)? else {
        return Err(Problem::new(Kind::CursorGone, "the owners no longer know what has changed since this cursor"));
    };
    let events = page.events.iter().map(|(key, found)| EventJson::new(key, found.as_ref(), last_writer_wins)).collect();
    Ok(PageJson { events, cursor: URL_SAFE_NO_PAD.encode(&page.cursor), as_of: page.as_of_ms, time_ms: page.time_ms })
}

/// The peer checks the ranges, as it does for native clients.
fn parse_request(body: &[u8], last_writer_wins: bool) -> Result<ChangesRequest, Problem> {
    let RequestJson { prefix, key, cursor, wait, limit, refresh, from_now } = parse_object(strip_bom(body))?;
    let refresh = refresh.unwrap_or_default();
    let subject = match (prefix, key) {
        (Some(prefix), None) => Subject::Prefix(parse_bytes(&prefix, "prefix")?.into()),
        (None, Some(key)) => Subject::Key(parse_key(&key)?),
        _ => return Err(bad_body("the request must have exactly one of prefix and key")),
    };
    let cursor = URL_SAFE_NO_PAD
        .decode(cursor.unwrap_or_default())
        .map_err(|_| bad_body("the cursor is damaged").next("pass the last page's cursor unchanged"))?;

    Ok(ChangesRequest {
        subject,
        cursor: cursor.into(),
        limit: limit.unwrap_or(CHANGES_PAGE_KEYS_MAX as u32),
        wait_ms: wait.map_or(CHANGES_WAIT_MS, |seconds| seconds.saturating_mul(1_000)),
        refresh: if refresh.is_empty() { Vec::new() } else { refresh.parse(CHANGES_PAGE_KEYS_MAX, parse_key)? },
        last_writer_wins,
        from_now: from_now.unwrap_or_default(),
        takes_partial_resets: false,
        takes_snapshots: false,
        partition_of: None,
    })
}

fn problem(failure: Failure) -> Problem {
    // The usual advice is a smaller quorum, which the feed does not have.
    if failure.kind == FailureKind::Unavailable {
        return Problem::from(failure).next("repeat the request with the same cursor, at any peer");
    }
    failure.into()
}
