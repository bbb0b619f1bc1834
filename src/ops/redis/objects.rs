//! Writes of strings that are too large for a transaction.
//!
//! A new value is uploaded, and published under the command's conditions. A transaction cannot see an object's data, so comparisons
//! and APPEND read it here, and then write on the condition that its ETag is unchanged.

use super::backend::{RedisBackend, Uploaded};
use super::database::{Database, Mode, Outcome};
use super::lock::Swaps;
use super::response::Response;
use super::string_guard::require_string;
use super::text::{TEXT_BYTES_MAX, Text};
use crate::limits::{S3_INLINE_BYTES_MAX, VALUE_BYTES_MAX};
use crate::message::{
    Body, Condition, ETag, Expiry, Failure, FailureKind, Found, KeyOperation, KeyResult, Manifest, Mutation, Value,
};
use crate::object::Publication;
use bytes::Bytes;

/// No object is shorter.
const OBJECT_BYTES_MIN: usize = S3_INLINE_BYTES_MAX + 1;

/// Like [`Database::apply`], for strings of any size. A comparison must be the last condition.
pub(super) async fn execute(db: &Database<impl RedisBackend>, mut operation: KeyOperation) -> Result<Outcome, Response> {
    match operation.conditions.last().cloned() {
        Some(ref comparison @ (Condition::Equals(ref operand) | Condition::Differs(ref operand)))
            if operand.len() >= OBJECT_BYTES_MIN =>
        {
            operation.conditions.pop();
            Box::pin(compare_and_write(db, operation, comparison, operand)).await
        }
        _ if let Some(Mutation::Append(suffix)) = &operation.mutation => match db.apply(operation.clone()).await {
            Err(failure) if failure.kind == FailureKind::TooLarge => Box::pin(append(db, &operation.key, suffix)).await,
            outcome => Ok(outcome?),
        },
        _ => Ok(write(db, operation).await?),
    }
}

async fn compare_and_write(
    db: &Database<impl RedisBackend>,
    operation: KeyOperation,
    comparison: &Condition,
    operand: &[u8],
) -> Result<Outcome, Response> {
    let mut swaps = Swaps::exclusive(db, &operation.key);
    loop {
        let db = swaps.next().await?;
        let read = db.apply(KeyOperation { mutation: None, ..operation.clone() }.returning_value()).await?;
        if read.failed.is_some() {
            return Ok(read);
        }

        let current = read.previous.clone().map(Text::of).transpose()?.unwrap_or_default();
        if equals(db, current, operand).await? != matches!(comparison, Condition::Equals(_)) {
            return Ok(Outcome { failed: Some(comparison.clone()), ..read });
        }

        let swap = KeyOperation { wants_value: false, ..operation.clone() }.when(unchanged(read.previous.as_ref()));
        if write(db, swap).await?.failed.is_none() {
            return Ok(read);
        }
        db.lock_again().await;
    }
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
async fn append(db: &Database<impl RedisBackend>, key: &Bytes, suffix: &Bytes) -> Result<Outcome, Response> {
    let mut swaps = Swaps::exclusive(db, key);
    loop {
        let db = swaps.next().await?;
        let found = db.apply(KeyOperation::new(key.clone()).returning_value()).await?.previous;
        require_string(found.as_ref())?;

        let publication = Publication {
            operation: KeyOperation::new(key.clone()).when(unchanged(found.as_ref())),
            content_type: found.as_ref().and_then(content_type).unwrap_or_default(),
            expiry: Expiry::Keep,
            context: Bytes::new(),
        };

        let prefix = found.map(Text::of).transpose()?.unwrap_or_default();
        let length = prefix.len() + suffix.len() as u64;
        if length > TEXT_BYTES_MAX {
            return Err(Response::error(format!(
                "ERR string exceeds maximum allowed size ({TEXT_BYTES_MAX} bytes); nothing was changed: upload the value over \
                 HTTP or with `henge put -f FILE`"
            )));
        }

        let outcome = match prefix {
            Text::Inline(bytes) => upload(db, publication, None, [bytes, suffix.clone()].concat().into()).await?,
            Text::Object(manifest) => upload(db, publication, Some(*manifest), suffix.clone()).await?,
        };
        if outcome.failed.is_none() {
            return Ok(Outcome { number: Some(length as i64), ..outcome });
        }
        db.lock_again().await;
    }
}

fn content_type(found: &Found) -> Option<String> {
    let value @ Value::Typed(typed) = found.value.as_ref()? else { return None };
    Some(Manifest::of(value).map_or_else(|| typed.with_bytes(&[]).content_type().to_string(), |manifest| manifest.content_type))
}

/// The condition that a key is still as it was found.
pub(super) fn unchanged(found: Option<&Found>) -> Condition {
    found.map_or(Condition::Absent, |found| Condition::Matches(vec![ETag::of(&found.dots, true)]))
}

async fn write(db: &Database<impl RedisBackend>, operation: KeyOperation) -> Result<Outcome, Failure> {
    match &operation.mutation {
        Some(Mutation::Put(Body::Bytes(value), expiry)) if value.len() > VALUE_BYTES_MAX => {
            let value = value.clone();
            let expiry = *expiry;
            let publication = Publication { operation, content_type: String::new(), expiry, context: Bytes::new() };
            Box::pin(upload(db, publication, None, value)).await
        }
        _ => db.apply(operation).await,
    }
}

/// Writes the data of the object `prefix`, if there is one, followed by `data`.
async fn upload(
    db: &Database<impl RedisBackend>,
    mut publication: Publication,
    prefix: Option<Manifest>,
    data: Bytes,
) -> Result<Outcome, Failure> {
    if let Mode::Staged(stage) = &db.mode {
        return Err(stage.refuse(format!("it writes a value above {VALUE_BYTES_MAX} bytes")));
    }

    let locked = db.lock_unless_held(&publication.operation.key).await;
    let db = locked.as_deref().unwrap_or(db);

    publication.operation.last_writer_wins = true;
    let Publication { operation, content_type, expiry, .. } = publication.clone();
    match db.backend.upload(publication, prefix, data).await? {
        // Another client has shortened the value since APPEND found it too large.
        Uploaded::Small(bytes) => {
            let body = Body::verbatim(&content_type, bytes.clone()).unwrap_or(Body::Bytes(bytes));
            db.apply(operation.then(Mutation::Put(body, expiry))).await
        }
        Uploaded::Object(outcome) if operation.wants_value && outcome.succeeded() && outcome.results == [KeyResult::default()] => {
            Err(Failure::new(FailureKind::Unknown, "the value was written, but the reply with the previous one was lost"))
        }
        Uploaded::Object(outcome) => db.interpret(&operation.conditions, outcome),
    }
}
