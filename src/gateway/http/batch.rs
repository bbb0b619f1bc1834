//! `/batch/get` and `/batch/put`: multi-key requests. Batches are not atomic; each entry has its own result.

use super::batch_body::{parse_keys, parse_puts};
use super::body::arrived;
use super::conditional::refuse_conditions;
use super::context::CONTEXT;
use super::problem::{Kind, Problem, Said};
use super::query::Query;
use super::read::json_response;
use super::representation::{require_type, require_whole};
use super::routes::Answer;
use super::state::{Serving, unexpected};
use crate::gateway::json::{ConflictShown, KeyShown, ValueShown};
use crate::limits::{BATCH_ANSWER_BYTES_MAX, BATCH_BYTES_MAX, BATCH_IN_FLIGHT_MAX};
use crate::message::Request as Asked;
use crate::message::{Found, Get, Put, Reply, Value};
use crate::vclock::Sealed;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use serde::Serialize;
use tokio::task::JoinSet;

/// The result of one entry.
#[derive(Serialize)]
struct Outcome {
    key: KeyShown,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ValueShown>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    conflicts: Vec<ConflictShown>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hidden: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Said>,
}

#[derive(Serialize)]
struct Outcomes {
    results: Vec<Outcome>,
}

impl Outcome {
    fn new(key: &[u8], status: StatusCode) -> Outcome {
        Outcome {
            key: KeyShown::new(key),
            status: status.as_u16(),
            kind: None,
            value: None,
            conflicts: Vec::new(),
            hidden: None,
            context: None,
            problem: None,
        }
    }

    fn failed(key: &[u8], problem: &Problem) -> Outcome {
        Outcome { problem: Some(problem.said()), ..Outcome::new(key, problem.status()) }
    }

    fn written(key: &[u8], context: &[u8]) -> Outcome {
        Outcome { context: Some(Sealed::to_text(context)), ..Outcome::new(key, StatusCode::CREATED) }
    }

    fn found(key: &[u8], found: &Found, lww: bool) -> Outcome {
        let status = if found.conflicts.is_empty() { StatusCode::OK } else { StatusCode::MULTIPLE_CHOICES };
        Outcome {
            kind: found.value.as_ref().map(|value| match value {
                Value::Json(_) => "json",
                Value::Bytes(_) | Value::Typed(_) => "bytes",
                Value::Counter(_) => "counter",
                Value::Set(_) => "set",
            }),
            value: found.value.as_ref().map(ValueShown::new),
            conflicts: ConflictShown::all(&found.conflicts),
            hidden: lww.then_some(found.hidden),
            context: Some(Sealed::to_text(&found.context)),
            ..Outcome::new(key, status)
        }
    }
}

pub(super) async fn get(State(serving): State<Serving>, request: Request) -> Answer {
    let (parts, body) = request.into_parts();
    let query = Query::read(parts.uri.query(), &["r", "lww", "deadline"])?;
    let (r, lww, deadline_ms) = (query.quorum("r")?, query.flag("lww")?, query.deadline_ms()?);
    check_headers(&parts.headers)?;
    let arrived = arrived(&serving, &parts.headers, body, BATCH_BYTES_MAX).await?;
    let keys = parse_keys(&arrived.bytes)?;
    let asked = keys.iter().map(|key| {
        let key = key.clone();
        Asked::Get(Get {
            key,
            path: String::new(),
            r,
            session: Bytes::new(),
            last_writer_wins: lww,
            deadline_ms,
            wants_context: true,
        })
    });
    let mut room = BATCH_ANSWER_BYTES_MAX;
    let judge = |at: usize, answered: Result<Reply, Problem>| match answered {
        // The first value always fits, so that any key can be read in a batch of its own.
        Ok(Reply::Found(found)) => match room.checked_sub(weight(&found).min(BATCH_ANSWER_BYTES_MAX)) {
            Some(left) => {
                room = left;
                Outcome::found(&keys[at], &found, lww)
            }
            None => {
                let detail = format!("the other values fill the response size limit of {BATCH_ANSWER_BYTES_MAX} bytes");
                Outcome::failed(&keys[at], &Problem::new(Kind::TooLarge, detail).next("request this key in a separate batch"))
            }
        },
        Ok(Reply::Missing(missing)) => {
            Outcome { context: Some(Sealed::to_text(&missing.context)), ..Outcome::new(&keys[at], StatusCode::NOT_FOUND) }
        }
        Ok(_) => Outcome::failed(&keys[at], &unexpected()),
        Err(problem) => Outcome::failed(&keys[at], &problem),
    };
    Ok(json_response(StatusCode::OK, &Outcomes { results: all_at_once(&serving, asked, judge).await }))
}

pub(super) async fn put(State(serving): State<Serving>, request: Request) -> Answer {
    let (parts, body) = request.into_parts();
    let query = Query::read(parts.uri.query(), &["w", "strict", "deadline"])?;
    let (w, strict, deadline_ms) = (query.quorum("w")?, query.flag("strict")?, query.deadline_ms()?);
    check_headers(&parts.headers)?;
    let arrived = arrived(&serving, &parts.headers, body, BATCH_BYTES_MAX).await?;
    let puts = parse_puts(&arrived.bytes)?;
    let keys: Vec<Bytes> = puts.iter().map(|put| put.key.clone()).collect();
    let judge = |at: usize, answered: Result<Reply, Problem>| match answered {
        Ok(Reply::Written(receipt)) => Outcome::written(&keys[at], &receipt.context),
        Ok(_) => Outcome::failed(&keys[at], &unexpected()),
        Err(problem) => Outcome::failed(&keys[at], &problem),
    };
    let results = all_at_once(&serving, puts.into_iter().map(|put| Asked::Put(Put { w, strict, deadline_ms, ..put })), judge).await;
    Ok(json_response(StatusCode::OK, &Outcomes { results }))
}

/// Runs the requests with bounded concurrency and returns the results in request order. `judge` converts each response as it
/// arrives.
async fn all_at_once(
    serving: &Serving,
    asked: impl Iterator<Item = Asked>,
    mut judge: impl FnMut(usize, Result<Reply, Problem>) -> Outcome,
) -> Vec<Outcome> {
    let mut asked = asked.enumerate();
    let mut under_way = JoinSet::new();
    let mut outcomes: Vec<(usize, Outcome)> = Vec::new();
    loop {
        while under_way.len() < BATCH_IN_FLIGHT_MAX
            && let Some((at, request)) = asked.next()
        {
            let serving = serving.clone();
            under_way.spawn(async move { (at, serving.ask(request).await) });
        }
        match under_way.join_next().await {
            Some(Ok((at, answered))) => outcomes.push((at, judge(at, answered))),
            // A panic is a bug and has already been reported by the panic hook.
            Some(Err(_)) => {}
            None => break,
        }
    }
    outcomes.sort_by_key(|(at, _)| *at);
    outcomes.into_iter().map(|(_, outcome)| outcome).collect()
}

/// The approximate bytes that a result adds to the response.
fn weight(found: &Found) -> usize {
    let of = |value: &Value| match value {
        Value::Json(bytes) | Value::Counter(bytes) => bytes.len(),
        Value::Set(members) => members.iter().map(|member| encoded_bytes(&member)).sum(),
        Value::Bytes(bytes) => encoded_bytes(bytes),
        Value::Typed(typed) => 2 * typed.content_type().len() + encoded_bytes(&typed.bytes()),
    };
    let conflicts: usize = found.conflicts.iter().flat_map(|conflict| &conflict.values).map(of).sum();
    found.value.as_ref().map_or(0, of) + conflicts + 2 * found.context.len()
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

fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    refuse_conditions(headers)?;
    if headers.contains_key(CONTEXT) {
        return Err(Problem::new(Kind::BadContext, "a batch cannot have a shared context").next("give each entry its own context"));
    }
    require_type(headers, &["application/json"])?;
    require_whole(headers)
}
