//! `/kv/KEY`: whole values, of bytes or JSON.

use super::body::read_start;
use super::key_path::{KeyPath, key_after_prefix};
use super::meter::note_keys;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::{ReadTarget, read};
use super::representation::require_plain_body;
use super::routes::HandlerResult;
use super::state::AppState;
use super::upload::store;
use super::write::{WriteRequest, write};
use crate::auth::Action;
use crate::ops::{Change, Renewal};
use crate::vclock::Path;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;

const PREFIX: &str = "/kv/";

pub(super) async fn get(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let key = key_after_prefix(PREFIX, request.uri().path())?;
    note_keys([&key[..]]);
    // A redirect reads nothing, so this is its only check.
    state.authorize(Action::Read(&key))?;
    let target = ReadTarget { place: KeyPath { key, path: Path::ROOT }, document: false };
    read(&state, target, request.method(), request.uri(), request.headers()).await
}

pub(super) async fn put(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let (target, head) = parse_write(&state, &parts, &["w", "ttl", "strict", "receipt", "deadline"])?;
    require_plain_body(&parts.headers)?;
    store(&state, &target, head, &parts.headers, body).await
}

/// Changes only the key's expiry.
pub(super) async fn patch(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    const USAGE: &str = "PATCH /kv/KEY?expire=SECONDS without a body, or PATCH /doc/KEY to change a document";

    let (parts, mut body) = request.into_parts();
    let (KeyPath { key, .. }, mut head) = parse_write(&state, &parts, &["w", "expire", "strict", "receipt", "deadline"])?;
    let expiry = head.key_expiry.ok_or_else(|| Problem::new(Kind::BadQuery, "the parameter expire is missing").next(USAGE))?;

    match read_start(&state, &parts.headers, &mut body, 0).await? {
        (start, _) if !start.bytes.is_empty() => return Err(Problem::new(Kind::BadBody, "the request has a body").next(USAGE)),
        (_, Some(limit)) => return Err(limit),
        (_, None) => head.add_body(b""),
    }

    let renewal = Renewal { key: key.clone(), expiry, change: None, options: head.options.clone() };
    let write = async {
        let verdict = renewal.send(state.backend()).await.map_err(|error| head.renewal_problem(error))?;
        head.respond(&state, &key, verdict, StatusCode::NO_CONTENT).await
    };
    head.once.run(&state, write).await
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (target, mut head) = parse_write(&state, &request.into_parts().0, &["w", "strict", "receipt", "deadline"])?;
    head.add_body(b"");
    head.once.run(&state, write(&state, &target, &head, Change::DELETE_KEY, StatusCode::NO_CONTENT)).await
}

/// Parses and authorizes the head of a write that takes these parameters.
fn parse_write(state: &AppState, parts: &Parts, parameters: &[&str]) -> Result<(KeyPath, WriteRequest), Problem> {
    let target = KeyPath { key: key_after_prefix(PREFIX, parts.uri.path())?, path: Path::ROOT };
    note_keys([&target.key[..]]);
    state.authorize(Action::Write(&target.key))?;
    let head = WriteRequest::parse(state, &target, &Query::parse(parts.uri.query(), parameters)?, parts)?;
    Ok((target, head))
}
