//! PATCH at a path that leads into an array.
//!
//! A merge patch of the whole document cannot address an element: by RFC 7396 it would replace the array. So the element is read,
//! merged here, and written back, which fails with 409 if the array has changed in between.

use super::key_path::KeyPath;
use super::problem::{Kind, Problem};
use super::state::{AppState, unexpected_reply};
use super::write::{Change, WriteOptions};
use crate::message::{Condition, Found, Get, KeyOperation, Quorum, Reply, Transaction, Value};
use crate::vclock::{Path, Selection, array};
use axum::http::StatusCode;

/// The change that applies `patch`, a valid document, at the target; `None` if a merge patch of the whole document does. A change
/// that depends on a read is tied to it by a context or guard in `options`.
pub(super) async fn resolve(
    state: &AppState,
    target: &KeyPath,
    patch: &[u8],
    options: &mut WriteOptions,
) -> Result<Option<Change>, Problem> {
    if target.path.is_root() {
        return Ok(None);
    }
    if options.is_conditional() {
        return resolve_conditional(state, target, patch, options).await;
    }
    // A sample shows every array on the way to the target, at the cost of the target alone.
    let is_strict = options.strict || may_index(&target.path);
    let whole = match state.read(get(target, Selection::sample_path([&target.path]), options), true).await {
        Ok(Reply::Found(sample)) if !matches!(patch_element(&sample, &target.path, patch), Ok(None)) => Quorum::Default,
        Ok(_) => return Ok(None),
        // The coordinator predates samples.
        Err(problem) if problem.status() == StatusCode::BAD_REQUEST => Quorum::Default,
        // The write may succeed without a majority of owners.
        Err(problem) if problem.status() == StatusCode::SERVICE_UNAVAILABLE && !is_strict => Quorum::Exactly(1),
        Err(problem) => return Err(problem),
    };
    let (change, context) = match state.read(Get { r: whole, ..get(target, String::new(), options) }, is_strict).await? {
        Reply::Found(found) => (patch_element(&found, &target.path, patch)?, found.context),
        Reply::Missing(missing) => (None, missing.context),
        _ => return Err(unexpected_reply()),
    };
    // With this context, an array that a stale owner did not show survives the merge patch as a sibling.
    if options.context.is_empty() && (change.is_some() || whole != Quorum::Default) {
        options.context = context;
    }
    Ok(change)
}

/// True if a segment may be an array index. Only a current value tells whether it is.
fn may_index(path: &Path) -> bool {
    path.segments().any(|segment| segment.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Reads only if the preconditions leave the change open. A missing target is set by its path, which never replaces an array.
async fn resolve_conditional(
    state: &AppState,
    target: &KeyPath,
    patch: &[u8],
    options: &mut WriteOptions,
) -> Result<Option<Change>, Problem> {
    if options.conditions.contains(&Condition::Absent) {
        return Ok(Some(merge(b"", patch)));
    }
    let must_exist = options.conditions.iter().any(|condition| matches!(condition, Condition::Present | Condition::Matches(_)));
    if must_exist && !may_index(&target.path) {
        return Ok(None);
    }
    let read = KeyOperation::new(target.key.clone());
    let operations = vec![read.clone().returning_value(), read.at(target.path.to_text())];
    let outcome = state.transact(Transaction { operations, deadline_ms: options.deadline_ms }).await?;
    let [document, element] = &outcome.results[..] else { return Err(unexpected_reply()) };
    options.guard = Some(element.previous_etag.map_or(Condition::Absent, |etag| Condition::Matches(vec![etag])));
    match (&document.previous, element.previous_etag) {
        (Some(found), Some(_)) => patch_element(found, &target.path, patch),
        _ => Ok(Some(merge(b"", patch))),
    }
}

/// The change that patches `path` in a document; `None` unless the path leads into an array.
fn patch_element(found: &Found, path: &Path, patch: &[u8]) -> Result<Option<Change>, Problem> {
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
    let Some(Value::Json(document)) = found.value.as_ref().filter(|value| enters_array(&Path::ROOT, value)) else {
        return Ok(None);
    };
    Ok(Some(merge(array::select(document, &path.segments_below(&Path::ROOT)).unwrap_or_default(), patch)))
}

/// The change that replaces `current`, which is empty if missing, by its patched value.
fn merge(current: &[u8], patch: &[u8]) -> Change {
    array::merge(current, patch).map_or(Change::Delete, |json| Change::Set(json.into()))
}

fn get(target: &KeyPath, path: String, options: &WriteOptions) -> Get {
    Get {
        key: target.key.clone(),
        path,
        r: Quorum::Default,
        session: options.context.clone(),
        last_writer_wins: false,
        deadline_ms: options.deadline_ms,
        wants_context: options.context.is_empty(),
    }
}
