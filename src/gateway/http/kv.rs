//! `/kv/KEY`: whole values, of bytes or JSON.

use super::key_path::{KeyPath, key_after_prefix};
use super::meter::note_keys;
use super::read::{ReadTarget, read};
use super::representation::require_plain_body;
use super::routes::HandlerResult;
use super::state::AppState;
use super::upload::store;
use super::write::{WriteRequest, write};
use crate::auth::Action;
use crate::ops::Change;
use crate::vclock::Path;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;

const PREFIX: &str = "/kv/";

pub(super) async fn get(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let key = key_after_prefix(PREFIX, request.uri().path())?;
    note_keys([&key[..]]);
    // A redirect reads nothing, so this is its only check.
    state.authorize(Action::Read(&key))?;
    let target = ReadTarget { key, path: String::new(), document: false };
    read(&state, target, request.method(), request.uri(), request.headers()).await
}

pub(super) async fn put(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let key = key_after_prefix(PREFIX, parts.uri.path())?;
    note_keys([&key[..]]);
    state.authorize(Action::Write(&key))?;
    let head = WriteRequest::for_write(parts.uri.query(), &parts.headers)?;
    require_plain_body(&parts.headers)?;
    store(&state, &KeyPath { key, path: Path::ROOT }, &head, &parts.headers, body).await
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let key = key_after_prefix(PREFIX, request.uri().path())?;
    note_keys([&key[..]]);
    let head = WriteRequest::for_delete(request.uri().query(), request.headers())?;
    write(&state, &KeyPath { key, path: Path::ROOT }, &head, Change::DELETE_KEY, StatusCode::NO_CONTENT).await
}
