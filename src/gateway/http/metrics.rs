//! `/metrics`: this peer's metrics in OpenMetrics text format, documented in docs/reference/metrics.md.

use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::HandlerResult;
use super::state::AppState;
use axum::extract::{Extension, Request};
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;

pub(super) async fn metrics(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    let metrics = state.metrics().await;
    let metrics = metrics.ok_or_else(|| Problem::new(Kind::NotReady, "the peer is stopping").retry_after(1))?;
    let content_type = HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
    Ok(([(CONTENT_TYPE, content_type)], metrics).into_response())
}
