//! `/doc/KEY/PATH`: documents and their paths.

use super::batch_body::parse_object;
use super::body::{BufferedBody, read_body};
use super::key_path::{KeyPath, parse_document_url};
use super::meter::note_keys;
use super::problem::{Kind, Problem};
use super::query::{IF, Query};
use super::read::{ReadTarget, read};
use super::representation::{require_patch_type, require_plain_body, require_type};
use super::routes::HandlerResult;
use super::state::AppState;
use super::transaction;
use super::update::{Update, UpdateFields, not_one_update};
use super::write::{WriteRequest, write};
use crate::auth::Action;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::Body;
use crate::ops::element::is_element;
use crate::ops::patch::{Patch, PatchError};
use crate::ops::{Append, Change, Written};
use crate::vclock::strip_bom;
use axum::body::Body as HttpBody;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;

pub(super) async fn get(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let place = parse_document_url(request.uri().path())?;
    note_keys([&place.key[..]]);
    let target = ReadTarget { place, document: true };
    read(&state, target, request.method(), request.uri(), request.headers()).await
}

pub(super) async fn put(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let (target, mut head) = parse_write(&state, &parts, &["ttl", "return"])?;
    require_type(&parts.headers, &["application/json"])?;
    let buffered = read_json(&state, &parts, body, &mut head).await?;

    let json = buffered.bytes.clone();
    let change =
        if target.path.is_root() { Change::Put(Body::Json(json)) } else { Change::Set { path: target.path.to_text(), json } };
    head.once.run(&state, write(&state, &target, &head, change, StatusCode::CREATED)).await
}

pub(super) async fn patch(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let (target, mut head) = parse_write(&state, &parts, &["ttl", "expire", "return"])?;
    require_patch_type(&parts.headers)?;
    let buffered = read_json(&state, &parts, body, &mut head).await?;

    let json = buffered.bytes.clone();
    let patch =
        Patch { key: target.key.clone(), path: target.path, json, options: head.options.clone(), key_expiry: head.key_expiry };
    let write = async {
        let verdict = patch.send(state.backend()).await.map_err(|error| patch_problem(&head, error))?;
        head.respond(&state, &target.key, verdict, StatusCode::NO_CONTENT).await
    };
    head.once.run(&state, write).await
}

fn patch_problem(head: &WriteRequest, error: PatchError) -> Problem {
    match error {
        PatchError::Failed(failure) => head.problem(failure),
        PatchError::Invalid(_) => Problem::new(Kind::BadBody, error.to_string()),
        PatchError::ArrayHasSiblings(_) => Problem::new(Kind::TooManySiblings, error.to_string())
            .next("GET the array, and PUT it whole with the Henge-Context of that response"),
        PatchError::Contended => {
            Problem::new(Kind::TooManySiblings, error.to_string()).next("send the request again, with a new Idempotency-Key if any")
        }
        PatchError::NotRenewed(error) => head.renewal_problem(error),
    }
}

/// Increments a counter, changes a set, or appends to an array.
pub(super) async fn post(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let (target, mut head) = parse_write(&state, &parts, &["ttl", "return"])?;
    require_type(&parts.headers, &["application/json"])?;
    require_plain_body(&parts.headers)?;
    let buffered = read_body(&state, &parts.headers, body, DOCUMENT_BYTES_MAX).await?;

    let update = parse_object::<UpdateFields<'_>>(strip_bom(&buffered.bytes))?.parse()?.ok_or_else(not_one_update)?;
    let is_cumulative = !matches!(update, Update::Members { .. });
    if matches!(update, Update::Append(_)) || (is_cumulative && head.once.has_key()) {
        head.require_transaction()?;
    }
    head.add_body(&buffered.bytes);

    let advice = match (head.once.has_key(), is_cumulative) {
        (true, _) => transaction::REPEAT,
        (false, true) => "do not repeat the request, which could count twice; with an Idempotency-Key, you could",
        (false, false) => "repeat the request",
    };
    head.once.run(&state, send_update(&state, &target, &head, update)).await.map_err(|problem| problem.next_if_unknown(advice))
}

async fn send_update(state: &AppState, target: &KeyPath, head: &WriteRequest, update: Update) -> HandlerResult {
    let path = target.path.to_text();
    let change = match update {
        Update::Increment(amount) => Change::Increment { path, amount },
        Update::Members { add, remove } => Change::Elements { path, add, remove },
        Update::Append(elements) => {
            let append = Append { key: target.key.clone(), path, elements, options: head.options.clone() };
            let verdict = Box::pin(append.send(state.backend())).await.and_then(Written::into_verdict);
            let verdict = verdict.map_err(|failure| head.problem(failure))?;
            return head.respond(state, &target.key, verdict, StatusCode::NO_CONTENT).await;
        }
    };
    write(state, target, head, change, StatusCode::NO_CONTENT).await
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (target, mut head) = parse_write(&state, &request.into_parts().0, &[])?;
    head.add_body(b"");

    // Libraries and proxies repeat a DELETE whose response was lost, as RFC 9110 allows.
    if !head.is_repeatable() && is_element(state.backend(), &target.key, &target.path, head.options.deadline_ms).await? {
        let detail = "if this delete were repeated, it would remove the next element of the array too; nothing was done";
        return Err(Problem::new(Kind::PreconditionRequired, detail));
    }
    let change = Change::Delete { path: target.path.to_text() };
    head.once.run(&state, write(&state, &target, &head, change, StatusCode::NO_CONTENT)).await
}

/// Parses and authorizes the head of a write, which takes these parameters besides the usual ones.
fn parse_write(state: &AppState, parts: &Parts, parameters: &[&str]) -> Result<(KeyPath, WriteRequest), Problem> {
    let target = parse_document_url(parts.uri.path())?;
    note_keys([&target.key[..]]);
    state.authorize(Action::Write(&target.key))?;

    let known = [&["w", IF], parameters, &["strict", "receipt", "deadline", "path"]].concat();
    let query = Query::parse(parts.uri.query(), &known)?;
    let target = target.with_query(&query)?;
    let head = WriteRequest::parse(state, &target, &query, parts)?;
    Ok((target, head))
}

async fn read_json(state: &AppState, parts: &Parts, body: HttpBody, head: &mut WriteRequest) -> Result<BufferedBody, Problem> {
    require_plain_body(&parts.headers)?;
    let buffered = read_body(state, &parts.headers, body, DOCUMENT_BYTES_MAX).await?;
    head.add_body(&buffered.bytes);
    Ok(buffered)
}
