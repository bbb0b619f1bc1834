//! `/doc/KEY/PATH`: documents and their paths.

use super::batch_body::{Entries, bad_body, parse_bytes, parse_object};
use super::body::read_body;
use super::key_path::{KeyPath, parse_document_url};
use super::meter::note_keys;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::{ReadTarget, read};
use super::representation::{require_patch_type, require_plain_body, require_type};
use super::routes::HandlerResult;
use super::state::AppState;
use super::write::{WriteRequest, write};
use crate::auth::Action;
use crate::limits::{BATCH_ENTRIES_MAX, DOCUMENT_BYTES_MAX};
use crate::message::Body;
use crate::ops::Change;
use crate::ops::element::is_element;
use crate::ops::patch::{Patch, PatchError};
use crate::vclock::strip_bom;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use serde::Deserialize;

pub(super) async fn get(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let place = parse_document_url(request.uri().path())?;
    note_keys([&place.key[..]]);
    let target = ReadTarget { place, document: true };
    read(&state, target, request.method(), request.uri(), request.headers()).await
}

pub(super) async fn put(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let (target, head) = parse_write(&state, &parts, &["ttl"])?;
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
    let (target, head) = parse_write(&state, &parts, &["ttl", "expire"])?;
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

/// Increments a counter, or changes a set.
pub(super) async fn post(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let (target, head) = parse_write(&state, &parts, &["ttl"])?;
    require_type(&parts.headers, &["application/json"])?;
    require_plain_body(&parts.headers)?;

    let buffered = read_body(&state, &parts.headers, body, DOCUMENT_BYTES_MAX).await?;
    let change = parse_object::<Update<'_>>(strip_bom(&buffered.bytes))?.into_change(target.path.to_text())?;
    let is_increment = matches!(change, Change::Increment { .. });
    write(&state, &target, &head, change, StatusCode::NO_CONTENT).await.map_err(|problem| {
        problem.next_if_unknown(if is_increment {
            "do not repeat the increment, which could count twice"
        } else {
            "repeat the request"
        })
    })
}

pub(super) async fn delete(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (target, head) = parse_write(&state, &request.into_parts().0, &[])?;

    // Libraries and proxies repeat a DELETE whose response was lost, as RFC 9110 allows.
    if !head.names_version() && is_element(state.backend(), &target.key, &target.path, head.options.deadline_ms).await? {
        let detail = "if this delete were repeated, it would remove the next element of the array too; nothing was done";
        return Err(Problem::new(Kind::PreconditionRequired, detail));
    }
    write(&state, &target, &head, Change::Delete { path: target.path.to_text() }, StatusCode::NO_CONTENT).await
}

/// Parses and authorizes the head of a write, which takes these parameters besides the usual ones.
fn parse_write(state: &AppState, parts: &Parts, parameters: &[&str]) -> Result<(KeyPath, WriteRequest), Problem> {
    let target = parse_document_url(parts.uri.path())?;
    note_keys([&target.key[..]]);
    state.authorize(Action::Write(&target.key))?;
    let query = Query::parse(parts.uri.query(), &[&["w"], parameters, &["strict", "receipt", "deadline", "path"]].concat())?;
    Ok((target.with_query(&query)?, WriteRequest::parse(&query, &parts.headers)?))
}

/// The body of a POST.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Update<'a> {
    increment: Option<i64>,
    #[serde(borrow)]
    add: Option<Entries<'a>>,
    #[serde(borrow)]
    remove: Option<Entries<'a>>,
}

impl Update<'_> {
    fn into_change(self, path: String) -> Result<Change, Problem> {
        let members = |list: Option<Entries<'_>>| match list.filter(|list| !list.is_empty()) {
            Some(list) => list.parse(BATCH_ENTRIES_MAX, |member| parse_bytes(member, "member").map(Bytes::from)),
            None => Ok(Vec::new()),
        };

        let has_members = self.add.is_some() || self.remove.is_some();
        match (self.increment, has_members) {
            (Some(amount), false) => Ok(Change::Increment { path, amount }),
            (None, true) => Ok(Change::Elements { path, add: members(self.add)?, remove: members(self.remove)? }),
            _ => Err(bad_body("the body must have either increment, or add and remove")
                .next(r#"send {"increment": 1}, or {"add": ["a"], "remove": ["b"]}"#)),
        }
    }
}
