//! `/transact`: tests and changes the keys of one hash tag atomically.

use super::batch::check_headers;
use super::batch_body::{Entries, ValueFields, bad_body, is_null, parse_expire, parse_key, parse_object, parse_ttl, present};
use super::body::read_body;
use super::conditional::{etag_text, precondition_failed};
use super::meter::note_keys;
use super::problem::{Kind, Problem};
use super::query::Query;
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::AppState;
use super::transaction;
use crate::gateway::json::KeyJson;
use crate::limits::{BATCH_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::operation::{self, Edit};
use crate::message::{Body, Condition, ETag, Expiry, KeyStep, StepWrite, TransactionRequest};
use crate::ops::{Backend, Change, Part};
use crate::vclock::{Path, strip_bom};
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

const AFTER_UNKNOWN: &str =
    "GET a key with ?linearizable to check; repeat the request only if one of its conditions fails once it has taken effect";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transaction<'a> {
    #[serde(borrow)]
    operations: Entries<'a>,
}

/// Any conditions, at most one change, and perhaps a new expiry for the whole key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Operation {
    key: Box<RawValue>,
    path: Option<String>,
    if_match: Option<String>,
    if_absent: Option<bool>,
    #[serde(default, deserialize_with = "present")]
    json: Option<Box<RawValue>>,
    text: Option<String>,
    base64: Option<String>,
    content_type: Option<String>,
    #[serde(default, deserialize_with = "present")]
    merge: Option<Box<RawValue>>,
    increment: Option<i64>,
    delete: Option<bool>,
    ttl: Option<Box<RawValue>>,
    expire: Option<Box<RawValue>>,
}

#[derive(Serialize)]
struct Committed {
    results: Vec<OperationResult>,
    /// Absent if nothing was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    fencing_token: Option<u64>,
}

#[derive(Serialize)]
struct OperationResult {
    key: KeyJson,
    /// The tag at the operation's path afterwards, if there is a value.
    #[serde(skip_serializing_if = "Option::is_none")]
    etag: Option<String>,
    /// The result of an increment.
    #[serde(skip_serializing_if = "Option::is_none")]
    sum: Option<i64>,
}

pub(super) async fn post(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let deadline_ms = Query::parse(parts.uri.query(), &["deadline"])?.deadline_ms()?;
    check_headers(&parts.headers)?;

    let buffered = read_body(&state, &parts.headers, body, BATCH_BYTES_MAX).await?;
    let operations = parse_steps(&buffered.bytes)?;
    note_keys(operations.iter().map(|steps| &steps[0].key[..]));
    let shapes = Vec::from_iter(operations.iter().map(|steps| (steps[0].key.clone(), steps.len())));

    let request = TransactionRequest { deadline_ms, ..TransactionRequest::new(operations.into_iter().flatten()) };
    let outcome = Backend::transact(state.backend(), request).await;
    let outcome = outcome.map_err(|failure| transaction::problem(failure).next_if_unknown(AFTER_UNKNOWN))?;

    let mut results = Vec::with_capacity(shapes.len());
    let mut rest = &outcome.results[..];
    for (index, (key, steps)) in shapes.iter().enumerate() {
        let own;
        (own, rest) = rest.split_at(rest.len().min(*steps));
        if outcome.failed_condition.is_some() && rest.is_empty() {
            return Err(precondition_failed(own.last().and_then(|result| result.previous_etag)).in_operation(index));
        }

        let etag = own.last().and_then(|result| result.etag).map(etag_text);
        results.push(OperationResult { key: KeyJson::new(key), etag, sum: own.iter().find_map(|result| result.number) });
    }
    Ok(json_response(StatusCode::OK, &Committed { results, fencing_token: Some(outcome.fencing_token).filter(|token| *token > 0) }))
}

/// The steps of each operation.
fn parse_steps(body: &[u8]) -> Result<Vec<Vec<KeyStep>>, Problem> {
    let operations = parse_object::<Transaction<'_>>(strip_bom(body))?.operations;
    operations.parse(TRANSACTION_OPERATIONS_MAX, |json| Operation::parse(json.get().as_bytes())?.into_steps())
}

impl Operation {
    /// Decides whether `"json": null` is a value. It is absent beside another change. It is also absent if the client sends null
    /// for other members too, and the operation has a use without a value: it only tests, or sets the key's expiry.
    fn parse(object: &[u8]) -> Result<Operation, Problem> {
        let mut operation: Operation = parse_object(object)?;
        let has_null_merge = operation.merge.take_if(|patch| is_null(patch)).is_some();
        if !has_null_merge && !operation.json.as_deref().is_some_and(is_null) {
            return Ok(operation);
        }

        let members: BTreeMap<String, &RawValue> = parse_object(object)?;
        let has_other_nulls = members.values().filter(|value| is_null(value)).count() > 1;
        let has_other_change = operation.merge.is_some() || operation.increment.is_some() || operation.delete == Some(true);
        let has_value = operation.json.is_some() || operation.text.is_some() || operation.base64.is_some();
        if !has_other_nulls && !has_other_change && !has_value {
            return Err(bad_body(r#"merge is null; leave it out, or write the value null with "json": null"#));
        }

        let has_condition = operation.if_match.is_some() || operation.if_absent == Some(true);
        let needs_no_value = (has_condition || operation.expire.is_some()) && operation.ttl.is_none();
        operation.json.take_if(|json| is_null(json) && (has_other_change || (has_other_nulls && needs_no_value)));
        Ok(operation)
    }

    fn into_steps(self) -> Result<Vec<KeyStep>, Problem> {
        let Operation { key, path, if_match, if_absent, json, text, base64, content_type, merge, increment, delete, ttl, expire } =
            self;
        let key = parse_key(&key)?;
        let path = path.unwrap_or_default();
        let if_absent = if_absent.unwrap_or_default();
        Path::parse(&path).map_err(|error| bad_body(&error.to_string()))?;

        let required = if_match.map(|tag| match tag.parse::<ETag>() {
            Ok(etag) => Ok(Condition::Matches(vec![etag])),
            Err(_) if tag == "*" => Ok(Condition::Present),
            Err(_) => Err(bad_body("if_match must be an ETag or *")),
        });
        let conditions = required.transpose()?.into_iter().chain(if_absent.then_some(Condition::Absent)).collect();

        let has_value = json.is_some() || text.is_some() || base64.is_some() || content_type.is_some();
        let change = match (has_value, merge, increment, delete.unwrap_or_default()) {
            (false, None, None, false) => None,
            (true, None, None, false) => match (ValueFields { json, text, base64, content_type }).into_body()? {
                body if path.is_empty() => Some(Change::Put(body)),
                Body::Json(json) => Some(Change::Set { path: path.clone(), json }),
                _ => return Err(bad_body("a path can only be set to json")),
            },
            (false, Some(_), None, false) if !path.is_empty() => {
                return Err(bad_body("merge takes no path: nest the patch instead"));
            }
            (false, Some(patch), None, false) => Some(Change::Merge(patch.get().to_string().into())),
            (false, None, Some(amount), false) => Some(Change::Increment { path: path.clone(), amount }),
            (false, None, None, true) => Some(Change::Delete { path: path.clone() }),
            _ => return Err(bad_body("an operation has at most one of json, text, base64, merge, increment and delete")),
        };

        let (expiry, key_expiry) = expiries(change.as_ref(), parse_ttl(ttl.as_deref())?, parse_expire(expire.as_deref())?)?;
        // Otherwise a late request would bring an ended lease back with only the fields of its patch.
        let must_exist = key_expiry.is_some() && !if_absent && !matches!(change, Some(Change::Put(_) | Change::Increment { .. }));

        let write = change.map(|change| match change {
            Change::Increment { path, amount } => StepWrite::from(operation::Operation::AddToJson(path, amount)),
            change => Edit { expiry: expiry.unwrap_or(change.default_expiry()), change }.into(),
        });
        let step = KeyStep::new(key).at(if path.is_empty() { Part::Whole } else { Part::Path(path) });

        let own = KeyStep { conditions, write, ..step.clone() };
        let exists = must_exist.then(|| step.clone().at(Part::SUMMARY).when(Condition::Present));
        let expire = key_expiry.map(|expiry| step.then(Edit::expire(expiry)));
        Ok(exists.into_iter().chain([own]).chain(expire).collect())
    }
}

/// The expiry of the written values and that of the whole key, from an operation's `ttl` and `expire`.
fn expiries(
    change: Option<&Change>,
    ttl: Option<Expiry>,
    expire: Option<Expiry>,
) -> Result<(Option<Expiry>, Option<Expiry>), Problem> {
    match (change, ttl, expire) {
        (_, Some(_), Some(_)) => Err(bad_body("expire and ttl exclude each other")),
        (Some(Change::Delete { path }), _, Some(_)) if path.is_empty() => Err(bad_body("a deleted key cannot get an expiry")),
        (_, None, _) | (Some(Change::Put(_) | Change::Set { .. } | Change::Merge(_)), ..) => Ok((ttl, expire)),
        (Some(Change::Increment { .. }), Some(Expiry::Keep), _) => Ok((None, None)),
        (Some(Change::Increment { path, .. }), ..) if path.is_empty() => Ok((None, ttl)),
        _ => {
            let detail = "ttl applies only to json, text, base64, merge, and the increment of a whole key";
            Err(Problem::new(Kind::BadBody, detail).next("to set the expiry of the whole key, use expire"))
        }
    }
}
