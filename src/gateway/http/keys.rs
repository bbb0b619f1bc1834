//! `/keys`: paginated key listing.

use super::context::CONTEXT;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::AppState;
use crate::gateway::json::KeyJson;
use crate::limits::{KEY_BYTES_MAX, SCAN_PAGE_KEYS_MAX};
use crate::message::RequestError;
use crate::ops::Scan;
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Serialize;

/// Default page size, in keys.
const LIMIT_DEFAULT: u64 = 100;

#[derive(Serialize)]
struct Page {
    keys: Vec<KeyJson>,
    more: bool,
    /// URL of the next page, if any.
    next: Option<String>,
}

pub(super) async fn keys(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let query = Query::parse(request.uri().query(), &["prefix", "after", "limit", "r", "deadline"])?;
    if request.headers().contains_key(CONTEXT) {
        return Err(Problem::new(Kind::BadContext, "key listings do not accept a context").next("omit Henge-Context"));
    }

    let [prefix, after] = ["prefix", "after"].map(|name| key_parameter(&query, name));
    let limit = query.number("limit", 1, SCAN_PAGE_KEYS_MAX as u64, "a number of keys")?.unwrap_or(LIMIT_DEFAULT);
    let scan =
        Scan { prefix: prefix?, after: after?, page_keys: limit as u32, r: query.quorum("r")?, deadline_ms: query.deadline_ms()? };
    let page = scan.page(state.backend()).await.map_err(RequestError::from)?;

    let next = page.next.map(|Scan { prefix, after, .. }| {
        let mut next = format!("/keys?after={}&limit={limit}", percent_encode(&after, NON_ALPHANUMERIC));
        for (name, value) in [("prefix", prefix.to_vec()), ("r", query.bytes("r")), ("deadline", query.bytes("deadline"))] {
            if !value.is_empty() {
                next.push_str(&format!("&{name}={}", percent_encode(&value, NON_ALPHANUMERIC)));
            }
        }
        next
    });

    let keys = page.keys.iter().map(|key| KeyJson::new(key)).collect();
    Ok(json_response(StatusCode::OK, &Page { keys, more: next.is_some(), next }))
}

fn key_parameter(query: &Query, name: &str) -> Result<Bytes, Problem> {
    let bytes = query.bytes(name);
    match bytes.len() {
        ..=KEY_BYTES_MAX => Ok(bytes.into()),
        length => {
            Err(Problem::new(Kind::BadQuery, format!("{name} is {length} bytes, over the key size limit of {KEY_BYTES_MAX}"))
                .next(format!("give a shorter {name}")))
        }
    }
}
