//! `/openapi.json`: the OpenAPI description.

use super::query::Query;
use super::routes::HandlerResult;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::IntoResponse;

const DOCUMENT: &str = include_str!("openapi.json");

pub(super) async fn document(request: Request) -> HandlerResult {
    Query::parse(request.uri().query(), &[])?;
    let headers =
        [(CONTENT_TYPE, HeaderValue::from_static("application/json")), (CACHE_CONTROL, HeaderValue::from_static("no-cache"))];
    Ok((headers, DOCUMENT).into_response())
}
