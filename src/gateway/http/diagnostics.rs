//! Diagnostic endpoints: `/status`, `/cluster`, `/ring`, `/activity` and `/why/KEY`.

use super::key_path::key_after_prefix;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::{AppState, unexpected_reply};
use crate::auth::Action;
use crate::gateway::json::{
    RingChange, activity_json, activity_summary, membership_json, ring_json, security_json, status_json, why_json,
};
use crate::message::Request as PeerRequest;
use crate::message::{Reply, RingTable, Status};
use crate::ops::explain;
use crate::vclock::Path;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;

/// Default `deadline` of `/why` in milliseconds. It is short because the request waits for all peers, and one may be down.
const WHY_DEADLINE_MS: u32 = 2_000;
/// The length of the rankings of `/activity`.
const ACTIVITY_ROWS: usize = 10;

pub(super) async fn status(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    let status = fetch_status(&state).await?;
    let mut body = status_json(&status.member.name, &status.member.address, &status);
    body["ring_change"] = serde_json::json!(RingChange::of(&state.ring_report().await?));
    body["security"] = security_json(&state.security_report());
    body["objects"] = serde_json::json!(state.objects().usage().await);
    Ok(json_response(StatusCode::OK, &body))
}

pub(super) async fn cluster(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    Ok(json_response(StatusCode::OK, &membership_json(&state.ring_report().await?)))
}

pub(super) async fn ring(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    Ok(json_response(StatusCode::OK, &ring_json(&fetch_ring(&state).await?)))
}

pub(super) async fn activity(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    state.authorize(Action::Supervise)?;
    Query::parse(request.uri().query(), &[])?;
    let survey = state.survey_with_activity().await?;
    Ok(json_response(StatusCode::OK, &activity_json(&activity_summary(&survey, ACTIVITY_ROWS))))
}

pub(super) async fn why(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let key = key_after_prefix("/why/", request.uri().path())?;
    let query = Query::parse(request.uri().query(), &["path", "deadline"])?;
    let path = String::from_utf8(query.bytes("path")).map_err(|_| Problem::new(Kind::BadQuery, "path is not UTF-8"))?;
    if let Err(error) = Path::parse(&path) {
        return Err(Problem::new(Kind::BadQuery, error.to_string()).next("separate path segments with dots: address.city"));
    }

    let deadline_ms = match query.deadline_ms()? {
        0 => WHY_DEADLINE_MS,
        given => given,
    };
    let explained = explain(state.backend(), key, path, deadline_ms).await?;
    Ok(json_response(StatusCode::OK, &why_json(&explained)))
}

async fn fetch_status(state: &AppState) -> Result<Box<Status>, Problem> {
    match state.call(PeerRequest::Status).await? {
        Reply::Status(status) => Ok(status),
        _ => Err(unexpected_reply()),
    }
}

pub(super) async fn fetch_ring(state: &AppState) -> Result<RingTable, Problem> {
    match state.call(PeerRequest::Ring).await? {
        Reply::Ring(table) => Ok(table),
        _ => Err(unexpected_reply()),
    }
}
