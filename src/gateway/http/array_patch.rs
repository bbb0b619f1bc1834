//! PATCH at a path that leads into an array.
//!
//! A merge patch of the whole document cannot address an element: by RFC 7396 it would replace the array. So the element is read,
//! merged here, and written back with the context of that read, which fails with 409 if the array has changed in between.

use super::problem::{Kind, Problem};
use super::state::AppState;
use crate::message::{Found, Get, PatchBody, Quorum, Remove, Reply, Request, Update, Value};
use crate::vclock::{Path, array};

/// The request that applies `patch`, a valid document, at `path`. That is `update`, the equivalent merge patch of the whole
/// document, unless the path leads into an array.
pub(super) async fn resolve(state: &AppState, path: &Path, patch: &[u8], update: Request) -> Result<Request, Problem> {
    let update = match update {
        Request::Update(update) if !path.is_root() => update,
        other => return Ok(other),
    };
    let Some(found) = read_document(state, &update).await? else { return Ok(Request::Update(update)) };
    let enters_array = |at: &Path, value: &Value| match value {
        Value::Json(json) => at.contains(path) && array::enters_array(json, &path.segments_below(at)),
        _ => false,
    };
    for conflict in &found.conflicts {
        if Path::parse(&conflict.path).is_ok_and(|at| conflict.values.iter().any(|value| enters_array(&at, value))) {
            return Err(Problem::new(Kind::TooManySiblings, format!("`{path}` is inside an array that has siblings"))
                .next("GET the array, and PUT it whole with the Henge-Context of that response"));
        }
    }
    let Some(Value::Json(document)) = found.value.filter(|value| enters_array(&Path::ROOT, value)) else {
        return Ok(Request::Update(update));
    };
    let element = array::select(&document, &path.segments_below(&Path::ROOT)).unwrap_or_default();
    let context = if update.context.is_empty() { found.context } else { update.context };
    let path = path.to_text();
    Ok(match array::merge(element, patch) {
        Some(json) => Request::Update(Update { patch: PatchBody::Set { path, json: json.into() }, context, ..update }),
        None => {
            let Update { key, w, deadline_ms, retry, strict, .. } = update;
            Request::Remove(Remove { key, path, context, w, deadline_ms, retry, strict })
        }
    })
}

/// Reads from a majority, or else from one owner: the write may well succeed without a majority of owners.
async fn read_document(state: &AppState, update: &Update) -> Result<Option<Found>, Problem> {
    let get = |r| {
        Request::Get(Get {
            key: update.key.clone(),
            path: String::new(),
            r,
            session: update.context.clone(),
            last_writer_wins: false,
            deadline_ms: update.deadline_ms,
            wants_context: update.context.is_empty(),
        })
    };
    let reply = match state.call(get(Quorum::Default)).await {
        Ok(reply) => reply,
        Err(_) => state.call(get(Quorum::Exactly(1))).await?,
    };
    Ok(if let Reply::Found(found) = reply { Some(found) } else { None })
}
