//! `/healthz`, `/readyz` and `/readyz/PORT`: liveness and readiness probes.

use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::membership::Slowness;
use crate::message::Quorum;
use crate::server::{Ability, Obstacle, SERIAL_FRONTEND};
use axum::extract::{Extension, Request};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

/// The start of the path of each port's probe.
pub(super) const PORT_PREFIX: &str = "/readyz/";
/// Says that a ready peer has stepped back, and why, so that a load balancer can prefer the others.
const SLOW: &str = "henge-slow";
/// Marks the check of a load balancer that sends new connections elsewhere while this peer lags. It is a header, since the
/// previous release refuses an unknown query parameter, and a balancer checks both releases during an upgrade.
const BALANCER: &str = "henge-balancer";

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

    state.backend().can(ability).await.map_err(not_ready)?;
    Ok(text_response("ready\n"))
}

/// Readiness of one port: succeeds if a load balancer should send that port's clients to this peer.
pub(super) async fn port_ready(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    let frontend = match request.uri().path().strip_prefix(PORT_PREFIX) {
        Some("serial") => SERIAL_FRONTEND,
        Some("sharded") => "resp",
        Some("s3") => "s3",
        Some("http") => "http",
        _ => return Err(Problem::new(Kind::UnknownRoute, "the port must be serial, sharded, s3 or http")),
    };
    let Some(ability) = state.backend().ability_needed_by(frontend) else {
        return Err(Problem::new(Kind::NotReady, format!("the peer was started without --{frontend}")).retry_after(1));
    };

    let readiness = state.backend().readiness().await.map_err(not_ready)?.without_faltering();
    readiness.can(ability).map_err(not_ready)?;

    let mut response = text_response("ready\n");
    let Err(Obstacle::Slow(cause)) = readiness.can(Ability::KeepPace) else { return Ok(response) };
    if !matches!(frontend, "s3" | "http") {
        // Redis clients gather at one peer, so they must have another to go to.
        if !state.backend().has_substitute(frontend).await {
            return Ok(response);
        }
        // A slow disk hardly delays them once the peer has stepped back. Without a balancer, they would only come back.
        if cause == Slowness::Lag && request.headers().contains_key(BALANCER) {
            state.backend().report_diversion(frontend).await;
        }
    }
    response.headers_mut().insert(SLOW, HeaderValue::from_static(cause.name()));
    Ok(response)
}

fn not_ready(obstacle: Obstacle) -> Problem {
    let kind = if obstacle == Obstacle::NoCluster { Kind::NotFormed } else { Kind::NotReady };
    Problem::new(kind, format!("the peer {obstacle}")).retry_after(1)
}

fn text_response(text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    (StatusCode::OK, headers, text).into_response()
}
