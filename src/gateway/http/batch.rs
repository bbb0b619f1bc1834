//! `/batch/get`, `/batch/put` and `/batch/delete`: multi-key requests. Batches are not atomic; each entry has its own result.

use super::batch_body::{parse_deletes, parse_keys, parse_puts};
use super::body::{BufferedBody, read_body};
use super::conditional::{etag_text, reject_preconditions};
use super::context::CONTEXT;
use super::meter::note_keys;
use super::problem::{Kind, Problem, ProblemBody};
use super::query::Query;
use super::read::{json_response, ttl_seconds};
use super::representation::{require_plain_body, require_type};
use super::routes::HandlerResult;
use super::state::{AppState, hold, wait_for_room};
use super::transaction;
use crate::auth::Action;
use crate::base::concurrent::for_each_concurrent;
use crate::gateway::json::{ConflictJson, KeyJson, ValueJson};
use crate::limits::{BATCH_BYTES_MAX, BATCH_IN_FLIGHT_MAX, BATCH_RESPONSE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::bucket_key::BucketKey;
use crate::message::{ETag, Failure, Found, Manifest, Value};
use crate::ops::buckets::ExistingBuckets;
use crate::ops::{Lookup, Read, Write, WriteOptions, Written};
use crate::vclock::SignedContext;
use axum::extract::{Extension, Request};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

/// The result of one entry.
#[derive(Serialize)]
pub(super) struct EntryResult {
    key: KeyJson,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ValueJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conflicts: Vec<ConflictJson>,
    /// The kind of each value in `conflicts`, whose JSON alone does not tell bytes from a document of the same shape.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conflict_kinds: Vec<Vec<&'static str>>,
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

#[derive(Serialize)]
struct Outcomes {
    results: Vec<EntryResult>,
}

impl EntryResult {
    pub(super) fn new(key: &[u8], status: StatusCode) -> EntryResult {
        EntryResult {
            key: KeyJson::new(key),
            status: status.as_u16(),
            kind: None,
            value: None,
            conflicts: Vec::new(),
            conflict_kinds: Vec::new(),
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

    pub(super) fn found(key: &[u8], found: &Found, lww: bool) -> EntryResult {
        let status = if found.conflicts.is_empty() { StatusCode::OK } else { StatusCode::MULTIPLE_CHOICES };
        EntryResult {
            kind: found.value.as_ref().map(kind_of),
            value: found.value.as_ref().map(ValueJson::new),
            conflicts: ConflictJson::all(&found.conflicts),
            conflict_kinds: found.conflicts.iter().map(|conflict| conflict.values.iter().map(kind_of).collect()).collect(),
            ttl: ttl_seconds(found),
            hidden: lww.then_some(found.hidden),
            stood_in: Some(found.stood_in).filter(|count| *count > 0),
            context: Some(SignedContext::to_text(&found.context)),
            etag: Some(etag_text(ETag::of(&found.dots, lww))),
            ..EntryResult::new(key, status)
        }
    }
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Json(_) => "json",
        Value::Typed(_) if Manifest::of(value).is_some() => "object",
        Value::Bytes(_) | Value::Typed(_) => "bytes",
        Value::Counter(_) => "counter",
        Value::Set(_) => "set",
    }
}

pub(super) async fn get(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query(), &["r", "strict", "lww", "deadline"])?;
    let read = query.read_of(Bytes::new())?;
    check_headers(&parts.headers)?;

    let buffered = read_body(&state, &parts.headers, body, BATCH_BYTES_MAX).await?;
    let keys = parse_keys(&buffered.bytes)?;
    note_keys(keys.iter().map(|key| &key[..]));
    authorize_all(&state, keys.iter().map(|key| Action::Read(key)))?;

    state.read_within_budget(|| read_all(&state, &keys, &read)).await
}

/// A response that is larger than one value reserves its memory while it grows.
async fn read_all(state: &AppState, keys: &[Bytes], read: &Read) -> HandlerResult {
    let mut reading = Reading::new(keys, read);
    while !reading.read_rest(state).await {
        reading.permit = Some(wait_for_room(&state.batches, BATCH_RESPONSE_BYTES_MAX).await?);
    }

    let Reading { outcomes, permit, .. } = reading;
    let response = json_response(StatusCode::OK, &Outcomes { results: outcomes.into_iter().flatten().collect() });
    let Some(permit) = permit else { return Ok(response) };
    hold(&state.batches, response, permit).await
}

/// The results of a `/batch/get` so far.
struct Reading<'a> {
    keys: &'a [Bytes],
    /// The options of each read.
    read: &'a Read,
    outcomes: Vec<Option<EntryResult>>,
    /// The approximate size of the values in `outcomes`.
    bytes: usize,
    /// Room for the largest response.
    permit: Option<OwnedSemaphorePermit>,
}

impl<'a> Reading<'a> {
    fn new(keys: &'a [Bytes], read: &'a Read) -> Reading<'a> {
        Reading { keys, read, outcomes: keys.iter().map(|_| None).collect(), bytes: 0, permit: None }
    }

    /// Reads the keys that have no outcome. False if the response has become large, and there is no room for it. The reads in
    /// flight are then dropped, because any number of requests may wait.
    async fn read_rest(&mut self, state: &AppState) -> bool {
        let rest = Vec::from_iter((0..self.keys.len()).filter(|index| self.outcomes[*index].is_none()));
        let Reading { keys, read, .. } = *self;
        let reads = (0..rest.len()).map(|nth| {
            let read = Read { key: keys[rest[nth]].clone(), ..read.clone() };
            async move { read.send(state.backend()).await }
        });

        for_each_concurrent(BATCH_IN_FLIGHT_MAX, reads, |nth, result| {
            let index = rest[nth];
            self.outcomes[index] = self.outcome_of(state, &keys[index], result);
            self.outcomes[index].is_some()
        })
        .await;
        self.outcomes.iter().all(Option::is_some)
    }

    /// `None` if there is no room for the value.
    fn outcome_of(&mut self, state: &AppState, key: &[u8], result: Result<Lookup, Failure>) -> Option<EntryResult> {
        let found = match result {
            Ok(Lookup::Found(found)) => found,
            Ok(Lookup::Missing(missing)) => {
                let context = Some(SignedContext::to_text(&missing.context));
                return Some(EntryResult { context, ..EntryResult::new(key, StatusCode::NOT_FOUND) });
            }
            Err(failure) => return Some(EntryResult::failed(key, &failure.into())),
        };

        // The first value always fits, so that any key can be read in a batch of its own.
        let bytes = self.bytes + response_bytes(&found).min(BATCH_RESPONSE_BYTES_MAX);
        if bytes > BATCH_RESPONSE_BYTES_MAX {
            let detail = format!("the other values fill the response size limit of {BATCH_RESPONSE_BYTES_MAX} bytes");
            return Some(EntryResult::failed(
                key,
                &Problem::new(Kind::TooLarge, detail).next("request this key in a separate batch"),
            ));
        }
        if bytes > VALUE_BYTES_MAX && self.permit.is_none() {
            self.permit = Some(state.batches.reserve(BATCH_RESPONSE_BYTES_MAX)?);
        }

        self.bytes = bytes;
        Some(EntryResult::found(key, &found, self.read.last_writer_wins))
    }
}

pub(super) async fn put(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (puts, _body) = parse_writes(&state, request, parse_puts).await?;
    let backend = state.backend();
    let results = puts.into_iter().map(|put| async move {
        let key = put.key.clone();
        EntryResult::written(&key, StatusCode::CREATED, put.send(backend).await)
    });
    Ok(json_response(StatusCode::OK, &Outcomes { results: run_concurrently(results).await }))
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (deletes, _body) = parse_writes(&state, request, parse_deletes).await?;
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

/// Returns the authorized writes of a request with the options of its query, and the body, whose reservation covers them.
async fn parse_writes(
    state: &AppState,
    request: Request,
    parse: fn(&[u8]) -> Result<Vec<Write>, Problem>,
) -> Result<(Vec<Write>, BufferedBody), Problem> {
    let (parts, body) = request.into_parts();
    let query = Query::parse(parts.uri.query(), &["w", "strict", "deadline"])?;
    let w = query.quorum("w")?;
    let strict = query.flag("strict")?;
    let deadline_ms = query.deadline_ms()?;
    check_headers(&parts.headers)?;

    let buffered = read_body(state, &parts.headers, body, BATCH_BYTES_MAX).await?;
    let writes = parse(&buffered.bytes)?;
    note_keys(writes.iter().map(|write| &write.key[..]));
    authorize_all(state, writes.iter().map(|write| Action::Write(&write.key)))?;

    let with_options =
        |write: Write| Write { options: WriteOptions { w, strict, deadline_ms, wants_context: true, ..write.options }, ..write };
    Ok((writes.into_iter().map(with_options).collect(), buffered))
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

/// The approximate bytes that a result adds to the response.
fn response_bytes(found: &Found) -> usize {
    let value_bytes = |value: &Value| match value {
        Value::Json(bytes) | Value::Counter(bytes) => bytes.len(),
        Value::Set(members) => members.iter().map(|member| encoded_bytes(&member)).sum(),
        Value::Bytes(bytes) => encoded_bytes(bytes),
        Value::Typed(typed) => 2 * typed.content_type().len() + encoded_bytes(&typed.bytes()),
    };
    let conflicts: usize = found.conflicts.iter().flat_map(|conflict| &conflict.values).map(value_bytes).sum();
    found.value.as_ref().map_or(0, value_bytes) + conflicts + 2 * found.context.len()
}

/// The approximate size of bytes in JSON: as an escaped string if they are UTF-8, otherwise as base64.
fn encoded_bytes(bytes: &[u8]) -> usize {
    let escaped = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        ..0x20 => 6,
        _ => 1,
    };
    match std::str::from_utf8(bytes) {
        Ok(_) => r#""","#.len() + bytes.iter().map(escaped).sum::<usize>(),
        Err(_) => r#"{"base64":""},"#.len() + bytes.len().div_ceil(3) * 4,
    }
}

pub(super) fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    reject_preconditions(headers)?;
    if headers.contains_key(CONTEXT) {
        return Err(Problem::new(Kind::BadContext, "a batch cannot have a shared context").next("give each entry its own context"));
    }
    require_type(headers, &["application/json"])?;
    require_plain_body(headers)
}
