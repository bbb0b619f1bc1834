//! The operations that other frontends offer, with their results in the terms of the Redis oracle.

use super::Frontend;
use crate::oracle::redis::Outcome;
use crate::oracle::redis::sessions::Ending;
use crate::request::NativeRequest;
use bytes::Bytes;
use henge::message::{Body, Condition, Expiry, Failure, FailureKind, Found, Get, Quorum, Value};
use henge::unstable::message::Reply;
use henge::unstable::ops::{
    Change, Guard, Lookup, Patch, PatchError, Read, RenewalError, Scan, Swap, Verdict, Walk, Write, WriteOptions,
};
use henge::unstable::redis::Response;
use henge::unstable::vclock::Path;
use std::collections::BTreeMap;
use std::future::ready;

/// The document whose element is patched.
const DOCUMENT: &str = r#"{"list":[{}]}"#;
/// A TTL that outlasts every run.
pub(super) const LONG_TTL_MS: u64 = 90_000_000;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn outcome(result: Result<Verdict, Failure>) -> Outcome {
    match result {
        Ok(Verdict::Applied { .. }) => Outcome::Replied(Response::Integer(1)),
        Ok(Verdict::ConditionFailed { .. }) | Err(Failure { kind: FailureKind::TooManySiblings, .. }) => Outcome::Refused,
        Err(failure) => Response::from(failure).into(),
    }
}

/// Adds to a number that is stored as digits.
pub(super) async fn add_by_swap(frontend: &Frontend, key: &str, amount: u64) -> Outcome {
    let add = |found: Option<Found>| {
        let before = found.map_or(Some(0), |found| match found.value? {
            Value::Bytes(digits) => str::from_utf8(&digits).ok()?.parse::<u64>().ok(),
            _ => None,
        });
        ready(Ok::<_, Failure>(before.map(|before| ((), Body::Bytes((before + amount).to_string().into())))))
    };
    match Swap::of(bytes(key)).run(frontend, add).await.transpose() {
        Some(result) => outcome(result.map(|((), verdict)| verdict)),
        None => Outcome::Replied(Response::verbatim_error("the value is not a number")),
    }
}

/// Creates the document unless it exists, and adds a member with this name and value to its array element.
pub(super) async fn patch_element(frontend: &Frontend, key: &str, number: usize, is_conditional: bool) -> Outcome {
    let when = |condition: Option<Condition>| WriteOptions { guard: Guard::of(condition), ..WriteOptions::default() };
    let create =
        Write { key: bytes(key), change: Change::Put(Body::Json(DOCUMENT.into())), options: when(Some(Condition::Absent)) };
    if create.send(frontend).await.is_err() {
        return Outcome::Refused;
    }
    let (path, json) = (Path::parse("list.0").expect("a path"), format!(r#"{{"{number}":"{number}"}}"#).into());
    let options = when(is_conditional.then_some(Condition::Present));
    match (Patch { key: bytes(key), path, json, options, key_expiry: None }).send(frontend).await {
        Ok(verdict) => outcome(Ok(verdict)),
        Err(PatchError::Failed(failure)) => outcome(Err(failure)),
        Err(PatchError::ArrayHasSiblings(_) | PatchError::Contended) => Outcome::Refused,
        Err(error) => Outcome::Replied(Response::verbatim_error(error.to_string())),
    }
}

/// The members of the patched element in all siblings of its array, as HGETALL would show them. An error if there is anything else.
pub(super) async fn read_element(frontend: &Frontend, key: &str) -> Result<Response, Failure> {
    type Array = [BTreeMap<String, String>; 1];
    let Lookup::Found(found) = Read::of(bytes(key)).send(frontend).await? else { return Ok(Response::Null) };
    let json = |value: &Value| if let Value::Json(json) = value { json.clone() } else { Bytes::new() };
    let documents = found.value.iter().map(|value| serde_json::from_slice::<BTreeMap<String, Array>>(&json(value)));
    let siblings =
        found.conflicts.iter().flat_map(|conflict| &conflict.values).map(|value| serde_json::from_slice::<Array>(&json(value)));
    let arrays =
        documents.map(|document| Ok(Vec::from_iter(document?.into_values()))).chain(siblings.map(|array| Ok(vec![array?])));
    let Ok(arrays) = arrays.collect::<serde_json::Result<Vec<_>>>() else {
        return Ok(Response::verbatim_error(format!("{found:?}")));
    };
    let members = arrays.into_iter().flatten().flat_map(|[element]| element);
    Ok(Response::Map(members.map(|(name, value)| (Response::Bulk(name.into()), Response::Bulk(value.into()))).collect()))
}

/// Lists the keys with a prefix, in pages of this size.
pub(super) async fn scan(frontend: &Frontend, prefix: &str, page_keys: u32) -> Result<Vec<String>, Failure> {
    let mut walk = Walk::of(Scan { page_keys, ..Scan::of(bytes(prefix)) });
    let mut keys = Vec::new();
    while let Some(page) = walk.keys(frontend).await? {
        keys.extend(page.iter().map(|key| String::from_utf8_lossy(key).into_owned()));
    }
    Ok(keys)
}

/// Replaces the value of a key with a plain write.
pub(super) async fn put(frontend: &Frontend, key: &str, value: Body, expiry: Expiry) -> Result<(), Failure> {
    let options = WriteOptions { expiry: Some(expiry), ..WriteOptions::default() };
    Write { key: bytes(key), change: Change::Put(value), options }.send(frontend).await.map(drop)
}

/// Increments a counter or a plain integer.
pub(crate) async fn increment(frontend: &Frontend, key: &str, path: &str, amount: i64, expiry: Option<Expiry>) -> Outcome {
    let change = Change::Increment { path: path.to_string(), amount };
    match (Write { key: bytes(key), change, options: WriteOptions { expiry, ..WriteOptions::default() } }).send(frontend).await {
        Ok(_) => Outcome::Replied(Response::Integer(1)),
        Err(failure) => outcome(Err(failure)),
    }
}

/// Patches a document and sets the expiry of its key. The error describes a reply that nothing explains.
pub(crate) async fn renew(frontend: &Frontend, key: &str, patch: String, expiry: Expiry) -> Result<Ending, String> {
    let options = WriteOptions::default();
    match (Patch { key: bytes(key), path: Path::ROOT, json: patch.into(), options, key_expiry: Some(expiry) }).send(frontend).await
    {
        Ok(Verdict::Applied { .. }) => Ok(Ending::Applied),
        Err(PatchError::NotRenewed(RenewalError::Missing)) => Ok(Ending::Missing),
        Err(PatchError::NotRenewed(RenewalError::Failed(failure))) => match outcome(Err(failure)) {
            Outcome::Refused => Ok(Ending::Refused),
            Outcome::Unknown => Ok(Ending::Unknown),
            Outcome::Replied(response) => Err(format!("a renewal got {response:?}")),
        },
        other => Err(format!("a renewal got {other:?}")),
    }
}

/// Applies a plain write with an absolute expiry.
pub(super) async fn write_until(frontend: &Frontend, key: &str, change: Change, expiry_ms: u64) -> Result<(), Failure> {
    let options = WriteOptions { expiry: Some(Expiry::At(expiry_ms)), ..WriteOptions::default() };
    Write { key: bytes(key), change, options }.send(frontend).await.map(drop)
}

/// Reads a whole key, with siblings resolved as for Redis commands.
pub(super) async fn read_latest(frontend: &Frontend, key: Bytes) -> Reply {
    let get = Get {
        key,
        path: String::new(),
        r: Quorum::All,
        session: Bytes::new(),
        last_writer_wins: true,
        deadline_ms: 0,
        wants_context: false,
    };
    frontend.request(NativeRequest::Get(get)).await
}

/// Reads a path with all its siblings, and with a context.
pub(crate) async fn read_siblings(frontend: &Frontend, key: &str, path: &str, r: Quorum) -> Reply {
    let get = Get {
        key: bytes(key),
        path: path.to_string(),
        r,
        session: Bytes::new(),
        last_writer_wins: false,
        deadline_ms: 0,
        wants_context: true,
    };
    frontend.request(NativeRequest::Get(get)).await
}
