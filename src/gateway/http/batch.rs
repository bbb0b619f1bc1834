//! `/batch/get`, `/batch/put` and `/batch/delete`: multi-key requests. Batches are not atomic; each entry has its own result.

use super::batch_body::{parse_deletes, parse_keys, parse_puts};
use super::body::{BufferedBody, read_body};
use super::conditional::{etag_text, reject_preconditions};
use super::context::CONTEXT;
use super::idempotency::Once;
use super::meter::note_keys;
use super::problem::{Kind, Problem, ProblemBody};
use super::query::Query;
use super::read::{json_response, json_text_response, ttl_seconds};
use super::representation::{require_plain_body, require_type};
use super::room::Room;
use super::routes::HandlerResult;
use super::siblings::documents;
use super::state::AppState;
use super::transaction;
use crate::auth::Action;
use crate::base::concurrent::for_each_concurrent;
use crate::gateway::json::{FoundJson, KeyJson, ValueJson, to_json};
use crate::limits::{BATCH_BYTES_MAX, BATCH_IN_FLIGHT_MAX, BATCH_RESPONSE_BYTES_MAX};
use crate::message::bucket_key::BucketKey;
use crate::message::{ETag, Failure, Found, Missing};
use crate::ops::buckets::ExistingBuckets;
use crate::ops::{Lookup, Read, Write, WriteOptions, Written};
use crate::server::Class;
use crate::vclock::SignedContext;
use axum::extract::{Extension, Request};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::Semaphore;

/// The running puts of a batch have at most 1/n of `--memory`. Each is copied to the log and to several links, without a charge.
const WINDOW_SHARE: usize = 64;

/// The result of one entry.
#[derive(Serialize)]
pub(super) struct EntryResult {
    key: KeyJson,
    status: u16,
    #[serde(flatten)]
    found: FoundJson,
    /// With `siblings`, whole documents take the place of `found`.
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Vec<ValueJson>>,
    /// Seconds until the first part of the value expires, rounded up.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hidden: Option<u32>,
    /// Fallback nodes among the responders. If there were any, the value may be stale, or a read may miss the write.
    #[serde(skip_serializing_if = "Option::is_none")]
    stood_in: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<ProblemBody>,
}

/// How results show the siblings of a value.
#[derive(Clone, Copy)]
pub(super) struct Presentation {
    pub last_writer_wins: bool,
    pub has_whole_documents: bool,
}

#[derive(Serialize)]
struct Outcomes {
    results: Vec<EntryResult>,
}

impl Presentation {
    pub(super) fn of(query: &Query) -> Result<Presentation, Problem> {
        Ok(Presentation { last_writer_wins: query.flag("lww")?, has_whole_documents: query.flag("siblings")? })
    }
}

impl EntryResult {
    pub(super) fn new(key: &[u8], status: StatusCode) -> EntryResult {
        EntryResult {
            key: KeyJson::new(key),
            status: status.as_u16(),
            found: FoundJson::default(),
            values: None,
            ttl: None,
            hidden: None,
            stood_in: None,
            context: None,
            etag: None,
            problem: None,
        }
    }

    fn failed(key: &[u8], problem: &Problem) -> EntryResult {
        EntryResult { problem: Some(problem.body()), ..EntryResult::new(key, problem.status()) }
    }

    fn written(key: &[u8], status: StatusCode, result: Result<Written, Failure>) -> EntryResult {
        match result.and_then(Written::into_receipt) {
            Ok(receipt) => EntryResult {
                stood_in: Some(receipt.stood_in.len() as u8).filter(|count| *count > 0),
                context: Some(SignedContext::to_text(&receipt.context)),
                ..EntryResult::new(key, status)
            },
            Err(failure) => EntryResult::failed(key, &failure.into()),
        }
    }

    pub(super) fn found(key: &[u8], found: &Found, presentation: Presentation) -> EntryResult {
        let lww = presentation.last_writer_wins;
        let contents = match presentation.has_whole_documents.then(|| documents(found, "")) {
            None => EntryResult::with_conflicts(key, found),
            Some(Ok(values)) => EntryResult { values: Some(values), ..EntryResult::new(key, StatusCode::OK) },
            Some(Err(problem)) => return EntryResult::failed(key, &problem),
        };
        EntryResult {
            ttl: ttl_seconds(found),
            hidden: lww.then_some(found.hidden),
            stood_in: Some(found.stood_in).filter(|count| *count > 0),
            context: Some(SignedContext::to_text(&found.context)),
            etag: Some(etag_text(ETag::of(&found.dots, lww))),
            ..contents
        }
    }

    fn with_conflicts(key: &[u8], found: &Found) -> EntryResult {
        let status = if found.conflicts.is_empty() { StatusCode::OK } else { StatusCode::MULTIPLE_CHOICES };
        EntryResult { found: FoundJson::new(found), ..EntryResult::new(key, status) }
    }

    fn missing(key: &[u8], missing: &Missing, presentation: Presentation) -> EntryResult {
        let values = presentation.has_whole_documents.then(Vec::new);
        let status = if values.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
        EntryResult { values, context: Some(SignedContext::to_text(&missing.context)), ..EntryResult::new(key, status) }
    }
}

pub(super) async fn get(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query(), &["r", "strict", "lww", "siblings", "deadline"])?;
    let read = query.read_of(Bytes::new())?;
    let presentation = Presentation::of(&query)?;
    check_headers(&parts.headers)?;

    let buffered = read_body(&state, &parts.headers, body, BATCH_BYTES_MAX).await?;
    let keys = parse_keys(&buffered.bytes)?;
    note_keys(keys.iter().map(|key| &key[..]));
    authorize_all(&state, keys.iter().map(|key| Action::Read(key)))?;

    let mut room = state.room(Class::Batches);
    loop {
        match read_all(&state, &keys, &read, presentation, &mut room).await {
            Ok(text) => return Ok(room.attach(json_text_response(StatusCode::OK, text)).await),
            Err(bytes) => room.wait_for(bytes).await?,
        }
    }
}

/// Returns the body of the response, for which the room grows. If it cannot, all results are dropped, and the error is the room
/// that the response is likely to need.
async fn read_all(
    state: &AppState,
    keys: &[Bytes],
    read: &Read,
    presentation: Presentation,
    room: &mut Room<'_>,
) -> Result<Vec<u8>, usize> {
    /// The pages of a result stay resident for a while after it has been copied into the body.
    const RESULT_COPIES: usize = 2;

    let reads = (0..keys.len()).map(|index| {
        let read = Read { key: keys[index].clone(), ..read.clone() };
        async move { read.send(state.backend()).await }
    });

    let bytes_max = BATCH_RESPONSE_BYTES_MAX.min(state.ledger().response_bytes_max());
    let mut results = vec![Vec::new(); keys.len()];
    let mut count = 0;
    let mut bytes = 0;
    let mut has_room = true;
    for_each_concurrent(BATCH_IN_FLIGHT_MAX, reads, |index, result| {
        results[index] = result_text(&keys[index], result, presentation, bytes, bytes_max);
        count += 1;
        bytes += results[index].len();
        has_room = room.try_fit(RESULT_COPIES * bytes);
        has_room
    })
    .await;
    if !has_room {
        let expected = (bytes / count * keys.len()).min(bytes_max).max(bytes);
        return Err(RESULT_COPIES * (expected + expected / 8));
    }

    let mut text = Vec::with_capacity(bytes + keys.len() + 16);
    text.extend(br#"{"results":["#);
    for result in results {
        text.extend(result);
        text.push(b',');
    }
    text.pop_if(|last| *last == b',');
    text.extend(b"]}");
    Ok(text)
}

/// One result as JSON, in a response that has `earlier_bytes` so far.
fn result_text(
    key: &[u8],
    result: Result<Lookup, Failure>,
    presentation: Presentation,
    earlier_bytes: usize,
    bytes_max: usize,
) -> Vec<u8> {
    // The first value always fits, so that any key can be read in a batch of its own.
    let fits = |bytes: usize| earlier_bytes == 0 || earlier_bytes + bytes <= bytes_max;
    to_json(&match result {
        Ok(Lookup::Found(found)) => {
            let text = fits(found.approximate_bytes()).then(|| to_json(&EntryResult::found(key, &found, presentation)));
            if let Some(text) = text.filter(|text| fits(text.len())) {
                return text;
            }
            let detail = format!("the other values fill the response size limit of {bytes_max} bytes");
            EntryResult::failed(key, &Problem::new(Kind::TooLarge, detail).next("request this key in a separate batch"))
        }
        Ok(Lookup::Missing(missing)) => EntryResult::missing(key, &missing, presentation),
        Err(failure) => EntryResult::failed(key, &failure.into()),
    })
}

pub(super) async fn put(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let Writes { writes, once, _body } = parse_writes(&state, request, parse_puts).await?;
    once.run(&state, put_all(&state, writes)).await
}

async fn put_all(state: &AppState, puts: Vec<Write>) -> HandlerResult {
    let backend = state.backend();
    let window_bytes = (state.ledger().memory_bytes() / WINDOW_SHARE).min(BATCH_BYTES_MAX);
    let window = &Semaphore::new(window_bytes);
    let results = puts.into_iter().map(|put| async move {
        let _share = window.acquire_many(put.change.bytes().min(window_bytes) as u32).await;
        let key = put.key.clone();
        EntryResult::written(&key, StatusCode::CREATED, put.send(backend).await)
    });
    Ok(json_response(StatusCode::OK, &Outcomes { results: run_concurrently(results).await }))
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let Writes { writes, once, _body } = parse_writes(&state, request, parse_deletes).await?;
    once.run(&state, delete_all(&state, writes)).await
}

async fn delete_all(state: &AppState, deletes: Vec<Write>) -> HandlerResult {
    let backend = state.backend();
    let keys = Vec::from_iter(deletes.iter().map(|delete| delete.key.clone()));
    let deadline_ms = deletes.first().map_or(0, |delete| delete.options.deadline_ms);
    let buckets = &ExistingBuckets::of(backend, &keys, deadline_ms).await.map_err(transaction::problem);

    let results = deletes.into_iter().map(|delete| async move {
        let key = delete.key.clone();
        match buckets {
            Ok(buckets) if buckets.own(&key) => {
                EntryResult::failed(&key, &Problem::new(Kind::BelongsToS3, "the key was not deleted"))
            }
            Err(problem) if BucketKey::of(&key).is_some() => EntryResult::failed(&key, problem),
            _ => EntryResult::written(&key, StatusCode::NO_CONTENT, delete.send(backend).await),
        }
    });
    Ok(json_response(StatusCode::OK, &Outcomes { results: run_concurrently(results).await }))
}

/// The authorized writes of a request, with the options of its query.
struct Writes {
    writes: Vec<Write>,
    once: Once,
    /// It has been emptied, and its reservation covers the writes.
    _body: BufferedBody,
}

async fn parse_writes(
    state: &AppState,
    request: Request,
    parse: fn(&[u8]) -> Result<Vec<Write>, Problem>,
) -> Result<Writes, Problem> {
    let (parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query(), &["w", "strict", "deadline"])?;
    let w = query.quorum("w")?;
    let strict = query.flag("strict")?;
    let deadline_ms = query.deadline_ms()?;
    check_headers(&parts.headers)?;

    let mut once = Once::of(state, &parts, deadline_ms)?;
    let mut buffered = read_body(state, &parts.headers, body, BATCH_BYTES_MAX).await?;
    once.add_body(&buffered.bytes);
    let writes = parse(&std::mem::take(&mut buffered.bytes))?;
    note_keys(writes.iter().map(|write| &write.key[..]));
    authorize_all(state, writes.iter().map(|write| Action::Write(&write.key)))?;

    let with_options =
        |write: Write| Write { options: WriteOptions { w, strict, deadline_ms, wants_context: true, ..write.options }, ..write };
    Ok(Writes { writes: writes.into_iter().map(with_options).collect(), once, _body: buffered })
}

/// Refuses the whole batch if the token does not allow one of its entries.
fn authorize_all<'a>(state: &AppState, actions: impl Iterator<Item = Action<'a>>) -> Result<(), Problem> {
    for (action, number) in actions.zip(1..) {
        state.authorize(action).map_err(|problem| problem.in_entry(number))?;
    }
    Ok(())
}

/// Runs the requests with bounded concurrency and returns the results in request order.
async fn run_concurrently(requests: impl Iterator<Item = impl Future<Output = EntryResult>>) -> Vec<EntryResult> {
    let mut outcomes = Vec::new();
    for_each_concurrent(BATCH_IN_FLIGHT_MAX, requests, |index, result| {
        outcomes.push((index, result));
        true
    })
    .await;

    outcomes.sort_by_key(|(index, _)| *index);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

pub(super) fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    reject_preconditions(headers)?;
    if headers.contains_key(CONTEXT) {
        return Err(Problem::new(Kind::BadContext, "a batch cannot have a shared context").next("give each entry its own context"));
    }
    require_type(headers, &["application/json"])?;
    require_plain_body(headers)
}
