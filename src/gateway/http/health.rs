//! `/healthz` and `/readyz`: liveness and readiness probes.

use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::message::Quorum;
use crate::server::{Ability, Obstacle};
use axum::extract::{Extension, Request};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

/// Liveness: succeeds whenever the process can respond.
pub(super) async fn alive(request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    Ok(text_response("ok\n"))
}

/// Readiness: succeeds if this peer can serve all its ports or, given a quorum `r` other than the default, its sharded keys.
pub(super) async fn ready(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let ability = match Query::parse(request.uri().query(), &["r"])?.quorum("r")? {
        Quorum::Default => Ability::ServeAll,
        r => Ability::ServeKeys(r),
    };

    state.backend().can(ability).await.map_err(|obstacle| {
        let kind = if obstacle == Obstacle::NoCluster { Kind::NotFormed } else { Kind::NotReady };
        Problem::new(kind, format!("the peer {obstacle}")).retry_after(1)
    })?;
    Ok(text_response("ready\n"))
}

fn text_response(text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (StatusCode::OK, headers, text).into_response()
}
