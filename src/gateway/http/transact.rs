//! `/transact`: tests and changes the keys of one hash tag atomically.

use super::batch::check_headers;
use super::batch_body::{Entries, ValueFields, bad_body, is_null, parse_expire, parse_key, parse_object, parse_ttl, present};
use super::body::read_body;
use super::conditional::{condition_failed, etag_text};
use super::idempotency::Once;
use super::meter::note_keys;
use super::problem::{Kind, Problem};
use super::query::{CONDITION_USAGE, Query};
use super::read::json_response;
use super::routes::HandlerResult;
use super::state::{AppState, unexpected_reply};
use super::transaction;
use super::update::{Update, UpdateFields};
use crate::auth::Action;
use crate::gateway::json::{FoundJson, KeyJson};
use crate::limits::{BATCH_BYTES_MAX, TRANSACTION_OPERATIONS_MAX};
use crate::message::operation::{self, Amend, Amendment, Edit};
use crate::message::{Body, Condition, ETag, Expiry, KeyResult, KeyStep, StepWrite, TransactionRequest};
use crate::ops::{Backend, Change, Filter, Part};
use crate::vclock::{Path, strip_bom};
use axum::extract::{Extension, Request};
use axum::http::StatusCode;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

const AFTER_UNKNOWN: &str = "GET a key with ?linearizable to check; repeat the request only if it has an Idempotency-Key";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transaction<'a> {
    #[serde(borrow)]
    operations: Entries<'a>,
}

/// Any conditions, at most one change, perhaps a new expiry for the whole key, and perhaps a read.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Operation<'a> {
    key: Box<RawValue>,
    path: Option<String>,
    if_match: Option<String>,
    if_absent: Option<bool>,
    #[serde(rename = "if")]
    field_tests: Option<FieldTests>,
    #[serde(default, deserialize_with = "present")]
    json: Option<Box<RawValue>>,
    text: Option<String>,
    base64: Option<String>,
    content_type: Option<String>,
    #[serde(default, deserialize_with = "present")]
    merge: Option<Box<RawValue>>,
    increment: Option<i64>,
    #[serde(borrow)]
    append: Option<&'a RawValue>,
    #[serde(borrow)]
    add: Option<Entries<'a>>,
    #[serde(borrow)]
    remove: Option<Entries<'a>>,
    delete: Option<bool>,
    ttl: Option<Box<RawValue>>,
    expire: Option<Box<RawValue>>,
    #[serde(rename = "return")]
    returns: Option<bool>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "if takes a condition or an array of conditions, as strings")]
enum FieldTests {
    One(String),
    Several(Vec<String>),
}

/// The change of an operation.
enum Modification {
    Change(Change),
    /// A JSON array of the new elements.
    Append(Bytes),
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
    /// Empty unless the operation returns a value.
    #[serde(flatten)]
    found: FoundJson,
}

pub(super) async fn post(Extension(state): Extension<AppState>, request: Request) -> HandlerResult {
    let (parts, body) = request.into_parts();
    let deadline_ms = Query::parse(parts.uri.query(), &["deadline"])?.deadline_ms()?;
    check_headers(&parts.headers)?;

    let mut once = Once::of(&state, &parts, deadline_ms)?;
    let buffered = read_body(&state, &parts.headers, body, BATCH_BYTES_MAX).await?;
    once.add_body(&buffered.bytes);
    let operations = parse_steps(&buffered.bytes)?;
    note_keys(operations.iter().map(|steps| &steps[0].key[..]));
    // A repetition must not get a response that its token could not cause.
    operations.iter().flatten().filter(|_| once.has_key()).try_for_each(|step| state.authorize(Action::of_step(step)))?;

    let request = TransactionRequest { deadline_ms, ..TransactionRequest::new(operations.iter().flatten().cloned()) };
    if request.is_read_only() {
        return send(&state, request, &operations).await;
    }
    let request = request.once(once.record_in_transaction());
    once.run(&state, send(&state, request, &operations)).await
}

async fn send(state: &AppState, request: TransactionRequest, operations: &[Vec<KeyStep>]) -> HandlerResult {
    let outcome = Backend::transact(state.backend(), request).await;
    let outcome = outcome.map_err(|failure| transaction::problem(failure).next_if_unknown(AFTER_UNKNOWN))?;

    let mut results = Vec::with_capacity(operations.len());
    let mut rest = &outcome.results[..];
    for (index, steps) in operations.iter().enumerate() {
        let own;
        (own, rest) = rest.split_at(rest.len().min(steps.len()));
        if let Some(failed) = outcome.failed_condition.filter(|_| rest.is_empty()) {
            let (step, result) = steps.iter().zip(own).next_back().ok_or_else(unexpected_reply)?;
            return Err(condition_failed(step.conditions.get(failed as usize), result.previous_etag).in_operation(index));
        }
        results.push(OperationResult::of(steps, own));
    }
    Ok(json_response(StatusCode::OK, &Committed { results, fencing_token: Some(outcome.fencing_token).filter(|token| *token > 0) }))
}

impl OperationResult {
    fn of(steps: &[KeyStep], results: &[KeyResult]) -> OperationResult {
        let is_increment = |step: &KeyStep| matches!(step.write, Some(StepWrite::Operation(operation::Operation::AddToJson(..))));
        let found = results.last().and_then(|result| result.previous.as_ref());
        OperationResult {
            key: KeyJson::new(&steps[0].key),
            etag: results.last().and_then(|result| result.etag).map(etag_text),
            sum: steps.iter().zip(results).find(|(step, _)| is_increment(step)).and_then(|(_, result)| result.number),
            found: found.map(FoundJson::new).unwrap_or_default(),
        }
    }
}

/// The steps of each operation.
fn parse_steps(body: &[u8]) -> Result<Vec<Vec<KeyStep>>, Problem> {
    let operations = parse_object::<Transaction<'_>>(strip_bom(body))?.operations;
    operations.parse(TRANSACTION_OPERATIONS_MAX, |json| Operation::parse(json.get().as_bytes())?.into_steps())
}

impl<'a> Operation<'a> {
    /// Decides whether `"json": null` is a value. It is absent beside another change. It is also absent if the client sends null
    /// for other members too, and the operation has a use without a value: it only tests, reads, or sets the key's expiry.
    fn parse(object: &'a [u8]) -> Result<Operation<'a>, Problem> {
        let mut operation: Operation<'a> = parse_object(object)?;
        let has_null_merge = operation.merge.take_if(|patch| is_null(patch)).is_some();
        if !has_null_merge && !operation.json.as_deref().is_some_and(is_null) {
            return Ok(operation);
        }

        let members: BTreeMap<String, &RawValue> = parse_object(object)?;
        let has_other_nulls = members.values().filter(|value| is_null(value)).count() > 1;
        let has_update =
            operation.increment.is_some() || operation.append.is_some() || operation.add.is_some() || operation.remove.is_some();
        let has_other_change = operation.merge.is_some() || has_update || operation.delete == Some(true);
        let has_value = operation.json.is_some() || operation.text.is_some() || operation.base64.is_some();
        if !has_other_nulls && !has_other_change && !has_value {
            return Err(bad_body(r#"merge is null; leave it out, or write the value null with "json": null"#));
        }

        let has_condition =
            operation.if_match.is_some() || operation.if_absent == Some(true) || !operation.field_tests().is_empty();
        let needs_no_value =
            (has_condition || operation.expire.is_some() || operation.returns == Some(true)) && operation.ttl.is_none();
        operation.json.take_if(|json| is_null(json) && (has_other_change || (has_other_nulls && needs_no_value)));
        Ok(operation)
    }

    fn into_steps(mut self) -> Result<Vec<KeyStep>, Problem> {
        let key = parse_key(&self.key)?;
        let path = self.path.take().unwrap_or_default();
        Path::parse(&path).map_err(|error| bad_body(&error.to_string()))?;
        let conditions = self.conditions()?;
        let modification = self.take_modification(&path)?;

        let ttl = parse_ttl(self.ttl.as_deref())?;
        let (expiry, key_expiry) = expiries(modification.as_ref(), ttl, parse_expire(self.expire.as_deref())?)?;
        // Otherwise a late request would bring an ended lease back with only the fields of its patch.
        let creates_key = matches!(modification, Some(Modification::Change(Change::Put(_) | Change::Increment { .. })));
        let must_exist = key_expiry.is_some() && self.if_absent != Some(true) && !creates_key;

        let write = modification.map(|modification| match modification {
            Modification::Append(elements) => {
                let expiry = expiry.filter(|expiry| *expiry != Expiry::Keep);
                operation::Operation::from(Amendment { path: path.clone(), amend: Amend::Append(elements), expiry }).into()
            }
            Modification::Change(Change::Increment { path, amount }) => operation::Operation::AddToJson(path, amount).into(),
            Modification::Change(change) => StepWrite::from(Edit { expiry: expiry.unwrap_or(change.default_expiry()), change }),
        });
        let step = KeyStep::new(key).at(if path.is_empty() { Part::Whole } else { Part::Path(path) });

        let exists = must_exist.then(|| step.clone().at(Part::SUMMARY).when(Condition::Present));
        let expire = key_expiry.map(|expiry| step.clone().then(Edit::expire(expiry)));
        let mut steps = Vec::from_iter(exists.into_iter().chain([KeyStep { conditions, write, ..step.clone() }]).chain(expire));
        match steps.last_mut() {
            _ if self.returns != Some(true) => {}
            // A step returns the value from before its write.
            Some(last) if last.write.is_none() => last.wants_value = true,
            _ => steps.push(step.returning_value()),
        }
        Ok(steps)
    }

    fn conditions(&self) -> Result<Vec<Condition>, Problem> {
        let required = self.if_match.as_ref().map(|tag| match tag.parse::<ETag>() {
            Ok(etag) => Ok(Condition::Matches(vec![etag])),
            Err(_) if tag == "*" => Ok(Condition::Present),
            Err(_) => Err(bad_body("if_match must be an ETag or *")),
        });
        let absent = (self.if_absent == Some(true)).then_some(Condition::Absent);

        let texts = self.field_tests();
        Filter::of(texts.iter().map(String::as_str)).map_err(|reason| bad_body(&reason).next(CONDITION_USAGE))?;
        Ok(required.transpose()?.into_iter().chain(absent).chain(texts.iter().cloned().map(Condition::Meets)).collect())
    }

    fn field_tests(&self) -> &[String] {
        match &self.field_tests {
            None => &[],
            Some(FieldTests::One(text)) => std::slice::from_ref(text),
            Some(FieldTests::Several(texts)) => texts,
        }
    }

    fn take_modification(&mut self, path: &str) -> Result<Option<Modification>, Problem> {
        let value = ValueFields {
            json: self.json.take(),
            text: self.text.take(),
            base64: self.base64.take(),
            content_type: self.content_type.take(),
        };
        let has_value = value.json.is_some() || value.text.is_some() || value.base64.is_some() || value.content_type.is_some();
        let update =
            UpdateFields { increment: self.increment, add: self.add.take(), remove: self.remove.take(), append: self.append };
        let path = path.to_string();

        let change = match (has_value, self.merge.take(), update.parse()?, self.delete.unwrap_or_default()) {
            (false, None, None, false) => return Ok(None),
            (true, None, None, false) => match value.into_body()? {
                body if path.is_empty() => Change::Put(body),
                Body::Json(json) => Change::Set { path, json },
                _ => return Err(bad_body("a path can only be set to json")),
            },
            (false, Some(_), None, false) if !path.is_empty() => {
                return Err(bad_body("merge takes no path: nest the patch instead"));
            }
            (false, Some(patch), None, false) => Change::Merge(patch.get().to_string().into()),
            (false, None, Some(Update::Increment(amount)), false) => Change::Increment { path, amount },
            (false, None, Some(Update::Members { add, remove }), false) => Change::Elements { path, add, remove },
            (false, None, Some(Update::Append(elements)), false) => return Ok(Some(Modification::Append(elements))),
            (false, None, None, true) => Change::Delete { path },
            _ => {
                let changes = "json, text, base64, merge, increment, append, delete, or add and remove";
                return Err(bad_body(&format!("an operation has at most one of {changes}")));
            }
        };
        Ok(Some(Modification::Change(change)))
    }
}

/// The expiry of the written values and that of the whole key, from an operation's `ttl` and `expire`.
fn expiries(
    modification: Option<&Modification>,
    ttl: Option<Expiry>,
    expire: Option<Expiry>,
) -> Result<(Option<Expiry>, Option<Expiry>), Problem> {
    let change = match modification {
        Some(Modification::Change(change)) => Some(change),
        Some(Modification::Append(_)) if ttl.is_none() || expire.is_none() => return Ok((ttl, expire)),
        _ => None,
    };
    match (change, ttl, expire) {
        (_, Some(_), Some(_)) => Err(bad_body("expire and ttl exclude each other")),
        (Some(Change::Delete { path }), _, Some(_)) if path.is_empty() => Err(bad_body("a deleted key cannot get an expiry")),
        (_, None, _) | (Some(Change::Put(_) | Change::Set { .. } | Change::Merge(_) | Change::Elements { .. }), ..) => {
            Ok((ttl, expire))
        }
        (Some(Change::Increment { .. }), Some(Expiry::Keep), _) => Ok((None, None)),
        (Some(Change::Increment { path, .. }), ..) if path.is_empty() => Ok((None, ttl)),
        _ => {
            let detail = "ttl applies only to json, text, base64, merge, append, add, and the increment of a whole key";
            Err(Problem::new(Kind::BadBody, detail).next("to set the expiry of the whole key, use expire"))
        }
    }
}
