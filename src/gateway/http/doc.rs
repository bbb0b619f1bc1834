//! `/doc/KEY/PATH`: documents and their paths.

use super::body::read_body;
use super::key_path::{KeyPath, parse_document_url};
use super::meter::note_keys;
use super::problem::{Kind, Problem};
use super::read::{ReadTarget, read};
use super::representation::{require_patch_type, require_plain_body, require_type};
use super::routes::HandlerResult;
use super::state::AppState;
use super::write::{WriteRequest, write};
use crate::auth::Action;
use crate::limits::DOCUMENT_BYTES_MAX;
use crate::message::Body;
use crate::ops::Change;
use crate::ops::patch::{Patch, PatchError};
use axum::extract::{Extension, Request};
use axum::http::StatusCode;

pub(super) async fn get(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let KeyPath { key, path } = parse_document_url(request.uri().path())?;
    note_keys([&key[..]]);
    let target = ReadTarget { key, path: path.to_text(), document: true };
    read(&state, target, request.method(), request.uri(), request.headers()).await
}

pub(super) async fn put(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let target = parse_document_url(parts.uri.path())?;
    note_keys([&target.key[..]]);
    state.authorize(Action::Write(&target.key))?;
    let head = WriteRequest::for_write(parts.uri.query(), &parts.headers)?;
    require_type(&parts.headers, &["application/json"])?;
    require_plain_body(&parts.headers)?;

    let buffered = read_body(&state, &parts.headers, body, DOCUMENT_BYTES_MAX).await?;
    let json = buffered.bytes.clone();
    let change =
        if target.path.is_root() { Change::Put(Body::Json(json)) } else { Change::Set { path: target.path.to_text(), json } };
    write(&state, &target, &head, change, StatusCode::CREATED).await
}

pub(super) async fn patch(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let target = parse_document_url(parts.uri.path())?;
    note_keys([&target.key[..]]);
    state.authorize(Action::Write(&target.key))?;
    let head = WriteRequest::for_patch(parts.uri.query(), &parts.headers)?;
    require_patch_type(&parts.headers)?;
    require_plain_body(&parts.headers)?;

    let buffered = read_body(&state, &parts.headers, body, DOCUMENT_BYTES_MAX).await?;
    let json = buffered.bytes.clone();
    let patch =
        Patch { key: target.key.clone(), path: target.path, json, options: head.options.clone(), key_expiry: head.key_expiry };
    let verdict = patch.send(state.backend()).await.map_err(|error| match error {
        PatchError::Failed(failure) => head.problem(failure),
        PatchError::Invalid(_) => Problem::new(Kind::BadBody, error.to_string()),
        PatchError::ArrayHasSiblings(_) => Problem::new(Kind::TooManySiblings, error.to_string())
            .next("GET the array, and PUT it whole with the Henge-Context of that response"),
        PatchError::Contended => Problem::new(Kind::TooManySiblings, error.to_string()).next("send the request again"),
        PatchError::NotRenewed(error) => head.renewal_problem(error),
    })?;
    head.respond(&state, &target.key, verdict, StatusCode::NO_CONTENT).await
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let target = parse_document_url(request.uri().path())?;
    note_keys([&target.key[..]]);
    let head = WriteRequest::for_delete(request.uri().query(), request.headers())?;
    write(&state, &target, &head, Change::Delete { path: target.path.to_text() }, StatusCode::NO_CONTENT).await
}
