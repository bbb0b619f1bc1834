//! Writes of strings that are too large for a transaction.
//!
//! A new value is uploaded, and published under the command's conditions. A transaction cannot see an object's data, so comparisons
//! and APPEND read it here, and then write on the condition that its ETag is unchanged.

use super::database::{Applied, Database, Mode};
use crate::limits::{RESP_SWAP_ATTEMPTS_MAX, S3_INLINE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::operation::{Action, Edit, Operation};
use crate::message::{Body, Change, Condition, ETag, Expiry, Failure, Found, KeyStep, Manifest, StepWrite, Value, ValueType};
use crate::object::Publication;
use crate::ops::redis::backend::{RedisBackend, Uploaded};
use crate::ops::redis::error::ErrorCode;
use crate::ops::redis::response::{CommandResult, Response};
use crate::ops::redis::text::{TEXT_BYTES_MAX, Text, outcome_reply, require_string};
use bytes::Bytes;

/// No object is shorter.
const OBJECT_BYTES_MIN: usize = S3_INLINE_BYTES_MAX + 1;

/// True if an operation writes a large value, or may compare one.
#[inline]
pub(crate) fn is_large(operation: &Operation) -> bool {
    match operation {
        Operation::Put(value, _) | Operation::Append(value) => value.len() > VALUE_BYTES_MAX,
        Operation::If(conditional) => {
            matches!(&conditional.action, Action::Put(value, _) if value.len() > VALUE_BYTES_MAX)
                || conditional.conditions.last().is_some_and(may_equal_object)
        }
        _ => false,
    }
}

fn may_equal_object(condition: &Condition) -> bool {
    matches!(condition, Condition::Equals(operand) | Condition::Differs(operand) if operand.len() >= OBJECT_BYTES_MIN)
}

/// Requires: the operation [is large](is_large). A comparison is its last condition, and needs a string.
pub(super) async fn run(db: &Database<impl RedisBackend>, key: &Bytes, operation: Operation) -> CommandResult {
    if let Operation::Append(suffix) = &operation {
        return append(db, key, suffix).await;
    }

    let conditional = operation.to_conditional().expect("any other large operation is on the whole key");
    let mut step = conditional.to_step(key);
    if !conditional.needs_string {
        return Ok(conditional.returns.outcome(write(db, step).await?.is_met).into());
    }

    let comparison = step.conditions.pop_if(|condition| may_equal_object(condition));
    swap(db, key, async |db, is_retry| {
        let read = db.apply(KeyStep { write: None, ..step.clone() }.returning_value()).await?;
        require_string(read.previous.as_ref())?;

        let is_met = read.is_met && compare(db, read.previous.clone(), comparison.as_ref()).await?;
        let mut previous = read.previous;
        if is_met {
            // Unless the value was compared here, any other string will do, so other frontends cause one retry at most. The
            // first attempt is strict, because it then knows the previous value even if the reply to its write is lost.
            let needs_only_type = is_retry && comparison.is_none() && is_string(previous.as_ref());
            let guard = if needs_only_type { Condition::HasType(ValueType::String) } else { unchanged(previous.as_ref()) };
            let wants_value = needs_only_type && operation.returns_previous();

            let written = write(db, KeyStep { wants_value, ..step.clone().when(guard) }).await?;
            if !written.is_met {
                return Ok(None);
            }
            if wants_value {
                previous = Some(written.previous.ok_or_else(|| Failure::reply_lost(true))?);
            }
        }

        db.count_previous(&operation, previous.as_ref());
        outcome_reply(&operation, conditional.returns.outcome(is_met), previous).map(Some)
    })
    .await
}

fn is_string(found: Option<&Found>) -> bool {
    found.and_then(|found| found.value.as_ref()).map(ValueType::of) == Some(ValueType::String)
}

/// Repeats a read and a write until no other write has come between them. The key's lock leaves only those of other frontends.
async fn swap<B: RedisBackend>(
    db: &Database<B>,
    key: &Bytes,
    attempt: impl AsyncFn(&Database<B>, bool) -> Result<Option<Response>, Response>,
) -> CommandResult {
    let locked = db.lock_unless_held(key).await;
    let db = locked.as_deref().unwrap_or(db);
    for failures in 0..RESP_SWAP_ATTEMPTS_MAX {
        if let Some(reply) = attempt(db, failures > 0).await? {
            return Ok(reply);
        }
        db.lock_again().await;
    }

    let message = format!("other clients changed the value {RESP_SWAP_ATTEMPTS_MAX} times meanwhile; nothing was written");
    Err(ErrorCode::Retry.reply(message))
}

/// True if there is no comparison, or if it holds.
async fn compare(db: &Database<impl RedisBackend>, found: Option<Found>, comparison: Option<&Condition>) -> Result<bool, Response> {
    let text = found.map(Text::of).transpose()?.unwrap_or_default();
    Ok(match comparison {
        Some(Condition::Equals(operand)) => equals(db, text, operand).await?,
        Some(Condition::Differs(operand)) => !equals(db, text, operand).await?,
        _ => true,
    })
}

async fn equals(db: &Database<impl RedisBackend>, text: Text, operand: &[u8]) -> Result<bool, Failure> {
    match text {
        Text::Inline(bytes) => Ok(bytes == operand),
        Text::Object(manifest) if manifest.length != operand.len() as u64 => Ok(false),
        Text::Object(manifest) => {
            let mut rest = Some(operand);
            let compare = |piece: &[u8]| {
                rest = rest.and_then(|rest| rest.strip_prefix(piece));
                rest.is_some()
            };
            db.backend.download(*manifest, compare).await?;
            Ok(rest.is_some())
        }
    }
}

/// APPEND by rewriting the whole value, which keeps its content type and expiry.
pub(super) async fn append(db: &Database<impl RedisBackend>, key: &Bytes, suffix: &Bytes) -> CommandResult {
    swap(db, key, async |db, _| {
        let found = db.apply(KeyStep::new(key.clone()).returning_value()).await?.previous;
        require_string(found.as_ref())?;

        let publication = Publication {
            step: KeyStep::new(key.clone()).when(unchanged(found.as_ref())),
            content_type: found.as_ref().and_then(content_type).unwrap_or_default(),
            expiry: Expiry::Keep,
            context: Bytes::new(),
        };

        let prefix = found.map(Text::of).transpose()?.unwrap_or_default();
        let length = prefix.len() + suffix.len() as u64;
        if length > TEXT_BYTES_MAX {
            return Err(Response::error(format!(
                "string exceeds maximum allowed size ({TEXT_BYTES_MAX} bytes); nothing was changed: upload the value over \
                 HTTP or with `henge put -f FILE`"
            )));
        }

        let written = match prefix {
            Text::Inline(bytes) => upload(db, publication, None, [bytes, suffix.clone()].concat().into()).await?,
            Text::Object(manifest) => upload(db, publication, Some(*manifest), suffix.clone()).await?,
        };
        Ok(written.is_met.then_some(Response::Integer(length as i64)))
    })
    .await
}

fn content_type(found: &Found) -> Option<String> {
    let value @ Value::Typed(typed) = found.value.as_ref()? else { return None };
    Some(Manifest::of(value).map_or_else(|| typed.with_bytes(&[]).content_type().to_string(), |manifest| manifest.content_type))
}

/// The condition that a key is still as it was found.
fn unchanged(found: Option<&Found>) -> Condition {
    found.map_or(Condition::Absent, |found| Condition::Matches(vec![ETag::of(&found.dots, true)]))
}

async fn write(db: &Database<impl RedisBackend>, step: KeyStep) -> Result<Applied, Failure> {
    match &step.write {
        Some(StepWrite::Edit(Edit { change: Change::Put(Body::Bytes(value)), expiry })) if value.len() > VALUE_BYTES_MAX => {
            let value = value.clone();
            let expiry = *expiry;
            let publication = Publication { step, content_type: String::new(), expiry, context: Bytes::new() };
            Box::pin(upload(db, publication, None, value)).await
        }
        _ => db.apply(step).await,
    }
}

/// Like [`write`], with the data of the object `prefix`, if there is one, followed by `data`.
async fn upload(
    db: &Database<impl RedisBackend>,
    mut publication: Publication,
    prefix: Option<Manifest>,
    data: Bytes,
) -> Result<Applied, Failure> {
    if let Mode::Staged(staging) = &db.mode {
        return Err(staging.refuse(format!("it writes a value above {VALUE_BYTES_MAX} bytes")));
    }

    let locked = db.lock_unless_held(&publication.step.key).await;
    let db = locked.as_deref().unwrap_or(db);

    publication.step.last_writer_wins = true;
    let Publication { step, content_type, expiry, .. } = publication.clone();
    match db.backend.upload(publication, prefix, data).await? {
        Uploaded::Small(bytes) => {
            let body = Body::verbatim(&content_type, bytes.clone()).unwrap_or(Body::Bytes(bytes));
            db.apply(step.then(Edit::put(body, expiry))).await
        }
        Uploaded::Object(mut outcome) => {
            Ok(Applied { is_met: outcome.succeeded(), previous: outcome.results.pop().and_then(|result| result.previous) })
        }
    }
}
