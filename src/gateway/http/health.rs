//! `/healthz` and `/readyz`: liveness and readiness probes.

use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::gateway::readiness::{NotReady, Reach};
use crate::message::Quorum;
use axum::extract::{Extension, Request};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

/// Liveness: succeeds whenever the process can respond.
pub(super) async fn alive(request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    Ok(text_response("ok\n"))
}

/// Readiness: succeeds if this peer can reach `r` owners of every partition, by default a majority, and its clock is right.
pub(super) async fn ready(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let r = Query::parse(request.uri().query(), &["r"])?.quorum("r")?;
    let reach = Reach::check(state.backend()).await.map_err(|reason| match reason {
        NotReady::Failed(failure) => Problem::from(failure),
        NotReady::NotFormed => Problem::new(Kind::NotFormed, reason.to_string()).retry_after(1),
        _ => Problem::new(Kind::NotReady, reason.to_string()).retry_after(1),
    })?;

    match reach.partitions_without(r) {
        0 => Ok(text_response("ready\n")),
        unavailable => {
            let lack = if r == Quorum::Default { "no majority of" } else { "too few" };
            let detail = format!("{unavailable} partitions have {lack} owners that this peer can reach");
            Err(Problem::new(Kind::NotReady, detail).retry_after(1))
        }
    }
}

fn text_response(text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (StatusCode::OK, headers, text).into_response()
}
