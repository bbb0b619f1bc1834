//! `/kv/KEY`: whole values, of bytes or JSON.

use super::body::read_body;
use super::key_path::{KeyPath, key_after_prefix};
use super::read::{ReadTarget, read};
use super::representation::{require_plain_body, value_from_body};
use super::routes::HandlerResult;
use super::state::AppState;
use super::write::{Change, WriteOptions, write};
use crate::limits::VALUE_BYTES_MAX;
use crate::vclock::Path;
use axum::extract::{Request, State};
use axum::http::StatusCode;

const PREFIX: &str = "/kv/";

pub(super) async fn get(State(state): State<AppState>, request: Request) -> HandlerResult {
    let key = key_after_prefix(PREFIX, request.uri().path())?;
    let target = ReadTarget { key, path: String::new(), document: false };
    read(&state, target, request.method(), request.uri().query(), request.headers()).await
}

pub(super) async fn put(State(state): State<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let key = key_after_prefix(PREFIX, parts.uri.path())?;
    let options = WriteOptions::for_write(parts.uri.query(), &parts.headers)?;
    require_plain_body(&parts.headers)?;
    let buffered = read_body(&state, &parts.headers, body, VALUE_BYTES_MAX).await?;
    let change = Change::Put(value_from_body(&parts.headers, buffered.bytes.clone())?);
    write(&state, &KeyPath { key, path: Path::ROOT }, &options, change, StatusCode::CREATED).await
}

pub(super) async fn delete(State(state): State<AppState>, request: Request) -> HandlerResult {
    let key = key_after_prefix(PREFIX, request.uri().path())?;
    let options = WriteOptions::for_delete(request.uri().query(), request.headers())?;
    write(&state, &KeyPath { key, path: Path::ROOT }, &options, Change::Delete, StatusCode::NO_CONTENT).await
}
