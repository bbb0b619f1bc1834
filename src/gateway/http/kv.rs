//! `/kv/KEY`: whole values, of bytes or JSON.

use super::body::read_body;
use super::key_path::key_after_prefix;
use super::read::{ReadTarget, read};
use super::representation::{require_plain_body, value_from_body};
use super::routes::HandlerResult;
use super::state::AppState;
use super::write::{WriteOptions, write};
use crate::limits::VALUE_BYTES_MAX;
use crate::message::Request as PeerRequest;
use crate::message::{Put, Remove};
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
    let put = Put {
        key: key.clone(),
        body: value_from_body(&parts.headers, buffered.bytes.clone())?,
        context: options.context.clone(),
        w: options.w,
        deadline_ms: options.deadline_ms,
        retry: None,
        strict: options.strict,
        ttl_ms: options.ttl_ms,
        wants_context: true,
    };
    write(&state, &key, &options, PeerRequest::Put(put), StatusCode::CREATED).await
}

pub(super) async fn delete(State(state): State<AppState>, request: Request) -> HandlerResult {
    let key = key_after_prefix(PREFIX, request.uri().path())?;
    let options = WriteOptions::for_delete(request.uri().query(), request.headers())?;
    let remove = Remove {
        key: key.clone(),
        path: String::new(),
        context: options.context.clone(),
        w: options.w,
        deadline_ms: options.deadline_ms,
        retry: None,
        strict: options.strict,
    };
    write(&state, &key, &options, PeerRequest::Remove(remove), StatusCode::NO_CONTENT).await
}
