//! `GET /doc/KEY?siblings`: the concurrent values as whole documents, for an application that merges them.

use super::conditional::etag_text;
use super::context::set_context_header;
use super::problem::{Kind, Problem};
use super::read::{json_response, not_a_document};
use super::routes::HandlerResult;
use crate::gateway::json::ValueJson;
use crate::limits::KEY_STATE_BYTES_MAX;
use crate::message::{ETag, Found, Value};
use crate::ops::siblings::{whole_values, whole_values_bytes};
use crate::ops::{Lookup, Part, Read};
use crate::vclock::SignedContext;
use axum::http::StatusCode;
use serde::Serialize;

#[derive(Serialize)]
struct WholeValues {
    /// Empty if nothing is there.
    values: Vec<ValueJson>,
    /// Unlike the header, it may have any length. A linearizable read of nothing has none.
    #[serde(skip_serializing_if = "String::is_empty")]
    context: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    /// Fallback nodes among the responders. If there were any, the values may be stale.
    #[serde(skip_serializing_if = "Option::is_none")]
    stood_in: Option<u8>,
}

pub(super) fn respond(read: &Read, lookup: &Lookup) -> HandlerResult {
    let context = SignedContext::to_text(lookup.context());
    let body = match lookup {
        Lookup::Missing(_) => WholeValues { values: Vec::new(), context, etag: None, stood_in: None },
        Lookup::Found(found) => WholeValues {
            values: documents(found, if let Part::Path(path) = &read.part { path } else { "" })?,
            context,
            etag: Some(etag_text(ETag::of(&found.dots, read.last_writer_wins))),
            stood_in: Some(found.stood_in).filter(|count| *count > 0),
        },
    };

    let mut response = json_response(StatusCode::OK, &body);
    set_context_header(response.headers_mut(), lookup.context());
    Ok(response)
}

pub(super) fn documents(found: &Found, path: &str) -> Result<Vec<ValueJson>, Problem> {
    let parts = || found.value.iter().chain(found.conflicts.iter().flat_map(|conflict| &conflict.values));
    if let Some(bytes) = parts().find(|value| matches!(value, Value::Bytes(_) | Value::Typed(_))) {
        return Err(not_a_document(bytes));
    }

    if whole_values_bytes(found) > KEY_STATE_BYTES_MAX {
        let detail = format!("the whole documents would exceed {KEY_STATE_BYTES_MAX} bytes");
        return Err(Problem::new(Kind::TooLarge, detail).next("omit siblings to get only the paths that are in conflict"));
    }

    let values = whole_values(found, path).map_err(|error| Problem::new(Kind::Internal, error.to_string()))?;
    Ok(values.iter().map(ValueJson::new).collect())
}
