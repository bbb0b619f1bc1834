//! `/metrics`: this peer's metrics in OpenMetrics text format, documented in docs/operations.md.

use super::problem::{Kind, Problem};
use super::query::Query;
use super::routes::Answer;
use super::state::Serving;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;

pub(super) async fn metrics(State(serving): State<Serving>, request: Request) -> Answer {
    Query::read(request.uri().query(), &[])?;
    let figures = serving.figures().await;
    let figures = figures.ok_or_else(|| Problem::new(Kind::NotReady, "the peer is stopping").retry_after(1))?;
    let content_type = HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
    Ok(([(CONTENT_TYPE, content_type)], figures).into_response())
}
