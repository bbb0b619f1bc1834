//! Writes of strings that are too large for a transaction.
//!
//! A new value is uploaded, and published under the command's conditions. A transaction cannot see an object's data, so comparisons
//! and APPEND read it here, and then write on the condition that its ETag is unchanged.

use super::frontend::Frontend;
use super::request::{Outcome, transact};
use super::response::Response;
use super::session::CommandResult;
use super::text::{TEXT_BYTES_MAX, Text};
use crate::limits::{RESP_SWAP_ATTEMPTS_MAX, VALUE_BYTES_MAX};
use crate::message::{
    Body, Condition, ETag, Expiry, Failure, FailureKind, Found, KeyOperation, KeyResult, Manifest, Mutation, Value,
};
use crate::object::{Publication, Published};
use crate::server::{Source, Stored};
use crate::vclock::CONTENT_TYPE_BYTES_MAX;
use bytes::Bytes;
use std::io;

/// No object is shorter. The content type counts towards the size of an ordinary value.
const OBJECT_BYTES_MIN: usize = VALUE_BYTES_MAX - CONTENT_TYPE_BYTES_MAX;

/// Like [`transact`], for strings of any size. A comparison must be the last condition.
pub(super) async fn execute(frontend: &Frontend, mut operation: KeyOperation) -> Result<Outcome, Response> {
    match operation.conditions.last().cloned() {
        Some(ref comparison @ (Condition::Equals(ref operand) | Condition::Differs(ref operand)))
            if operand.len() >= OBJECT_BYTES_MIN =>
        {
            operation.conditions.pop();
            Box::pin(compare_and_write(frontend, operation, comparison, operand)).await
        }
        _ => Ok(write(frontend, operation).await?),
    }
}

async fn compare_and_write(
    frontend: &Frontend,
    operation: KeyOperation,
    comparison: &Condition,
    operand: &[u8],
) -> Result<Outcome, Response> {
    for _ in 0..RESP_SWAP_ATTEMPTS_MAX {
        let read = transact(frontend, KeyOperation { mutation: None, ..operation.clone() }.returning_value()).await?;
        if read.failed.is_some() {
            return Ok(read);
        }
        let current = read.previous.clone().map(Text::of).transpose()?.unwrap_or_default();
        if equals(frontend, current, operand).await? != matches!(comparison, Condition::Equals(_)) {
            return Ok(Outcome { failed: Some(comparison.clone()), ..read });
        }
        let swap = KeyOperation { wants_value: false, ..operation.clone() }.when(unchanged(read.previous.as_ref()));
        if write(frontend, swap).await?.failed.is_none() {
            return Ok(read);
        }
    }
    Err(contended())
}

async fn equals(frontend: &Frontend, text: Text, mut operand: &[u8]) -> Result<bool, Failure> {
    let length = operand.len() as u64;
    let mut data = match text {
        Text::Inline(bytes) => return Ok(bytes == operand),
        Text::Object(manifest) if manifest.length != length => return Ok(false),
        Text::Object(manifest) => frontend.client.objects().download(*manifest, 0..length),
    };
    while let Some(piece) = data.next().await.transpose()? {
        let Some(rest) = operand.strip_prefix(&piece[..]) else { return Ok(false) };
        operand = rest;
    }
    Ok(true)
}

/// APPEND by rewriting the whole value, which keeps its content type and expiry.
pub(super) async fn append(frontend: &Frontend, key: &Bytes, suffix: &Bytes) -> CommandResult {
    for _ in 0..RESP_SWAP_ATTEMPTS_MAX {
        let found = transact(frontend, KeyOperation::new(key.clone()).returning_value()).await?.previous;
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
            Text::Inline(bytes) => upload(frontend, publication, length, Joined(bytes, suffix.clone())).await?,
            Text::Object(manifest) => {
                upload(frontend, publication, length, Joined(frontend.client.objects().source(*manifest), suffix.clone())).await?
            }
        };
        if outcome.failed.is_none() {
            return Ok(Response::count(length as usize));
        }
    }
    Err(contended())
}

fn content_type(found: &Found) -> Option<String> {
    let value @ Value::Typed(typed) = found.value.as_ref()? else { return None };
    Some(Manifest::of(value).map_or_else(|| typed.with_bytes(&[]).content_type().to_string(), |manifest| manifest.content_type))
}

fn unchanged(found: Option<&Found>) -> Condition {
    found.map_or(Condition::Absent, |found| Condition::Matches(vec![ETag::of(&found.dots, true)]))
}

pub(super) fn contended() -> Response {
    Response::error(format!("RETRY other clients changed the value {RESP_SWAP_ATTEMPTS_MAX} times meanwhile; nothing was written"))
}

async fn write(frontend: &Frontend, operation: KeyOperation) -> Result<Outcome, Failure> {
    match &operation.mutation {
        Some(Mutation::Put(Body::Bytes(value), expiry)) if value.len() > VALUE_BYTES_MAX => {
            let (value, expiry) = (value.clone(), *expiry);
            let publication = Publication { operation, content_type: String::new(), expiry, context: Bytes::new() };
            Box::pin(upload(frontend, publication, value.len() as u64, value)).await
        }
        _ => transact(frontend, operation).await,
    }
}

async fn upload(frontend: &Frontend, mut publication: Publication, length: u64, source: impl Source) -> Result<Outcome, Failure> {
    if let Some(stage) = &frontend.stage {
        return Err(stage.refuse(format!("it writes a value above {VALUE_BYTES_MAX} bytes")));
    }
    publication.operation.last_writer_wins = true;
    let Publication { operation, content_type, expiry, .. } = publication.clone();
    match frontend.client.objects().upload(publication, Some(length), source).await? {
        // Another client has shortened the value since APPEND found it too large.
        Stored::Small(bytes, _reservation) => {
            let body = Body::verbatim(&content_type, bytes.clone()).unwrap_or(Body::Bytes(bytes));
            transact(frontend, operation.then(Mutation::Put(body, expiry))).await
        }
        Stored::Object(Published { outcome, .. }) if operation.wants_value && outcome.results == [KeyResult::default()] => {
            Err(Failure::new(FailureKind::Unknown, "the value was written, but the reply with the previous one was lost"))
        }
        Stored::Object(Published { outcome, .. }) | Stored::ConditionFailed(outcome) => {
            Outcome::of(frontend, &operation.conditions, outcome)
        }
    }
}

/// A source that can be read past its end, followed by data in memory.
struct Joined<S>(S, Bytes);

impl<S: Source> Source for Joined<S> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        match self.0.next().await? {
            None => self.1.next().await,
            piece => Ok(piece),
        }
    }

    fn piece_bytes_max(&self) -> usize {
        self.0.piece_bytes_max()
    }
}
