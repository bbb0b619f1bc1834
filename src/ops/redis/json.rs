//! JSON.GET, JSON.SET and JSON.DEL on documents, with the replies of RedisJSON. Each write is one transaction.

use super::backend::RedisBackend;
use super::database::Database;
use super::json_path::JsonPath;
use super::lock::Swaps;
use super::response::{CommandResult, Response, syntax_error, wrong_arity, wrong_type};
use super::shape::{Attempt, Shape};
use super::strings::response_too_large;
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::message::{Body, Condition, ETag, Expiry, KeyOperation, Mutation, Value, ValueType};
use crate::ops::Part;
use crate::vclock::sorted::{escape_scores, unescape_scores};
use crate::vclock::{Path, bytes_text, leaves_from_json};
use bytes::Bytes;
use std::collections::BTreeMap;

fn parse_path(text: &[u8]) -> Result<JsonPath, Response> {
    JsonPath::parse(text).map_err(|error| Response::error(format!("ERR invalid JSON path: {error}")))
}

/// The JSON text at a path of a document.
async fn read(db: &Database<impl RedisBackend>, key: &Bytes, path: &Path) -> Result<Option<String>, Response> {
    Ok(match db.read(key, Part::Path(path.to_text())).await?.and_then(|found| found.value) {
        None => None,
        Some(Value::Json(json) | Value::Counter(json)) => Some(String::from_utf8_lossy(&unescape_scores(json)).into_owned()),
        Some(Value::Set(members)) => {
            Some(members.iter().map(|member| bytes_text(&member)).collect::<serde_json::Value>().to_string())
        }
        Some(Value::Bytes(_) | Value::Typed(_)) => return Err(wrong_type()),
    })
}

/// `JSON.GET key [NOESCAPE] [path …]`. Several paths give an object with a member for each.
pub(super) async fn get(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut paths = BTreeMap::new();
    for arg in &args[2..] {
        match &arg.to_ascii_uppercase()[..] {
            b"NOESCAPE" => {}
            b"INDENT" | b"NEWLINE" | b"SPACE" | b"FORMAT" => {
                return Err(Response::error("ERR JSON.GET has no formatting options: format the reply in the client"));
            }
            _ => {
                paths.insert(String::from_utf8_lossy(arg), parse_path(arg)?);
            }
        }
    }
    if paths.is_empty() {
        paths.insert(".".into(), parse_path(b".")?);
    }

    match db.sample(&args[1], &[]).await?.map(|found| found.value) {
        None => return Ok(Response::Null),
        Some(Some(Value::Json(_))) => {}
        Some(_) => return Err(wrong_type()),
    }

    let is_legacy = paths.values().all(|path| path.is_legacy);
    let mut members = Vec::new();
    let mut bytes = 0;
    for (text, JsonPath { path, .. }) in &paths {
        let json = match read(db, &args[1], path).await? {
            json if !is_legacy => format!("[{}]", json.unwrap_or_default()),
            Some(json) => json,
            None if path.is_root() => return Ok(Response::Null),
            None => return Err(Response::error(format!("ERR Path '{text}' does not exist"))),
        };
        if paths.len() == 1 {
            return Ok(Response::Bulk(json.into()));
        }

        bytes += json.len();
        if bytes > RESP_RESPONSE_BYTES_MAX {
            return Err(response_too_large("ask for fewer paths at a time"));
        }
        members.push(format!("{}:{json}", serde_json::Value::from(&text[..])));
    }

    Ok(Response::Bulk(format!("{{{}}}", members.join(",")).into()))
}

/// `JSON.SET key path json [NX | XX]`. The key keeps its expiry.
pub(super) async fn set(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let key = &args[1];
    let path = parse_path(&args[2])?.path;
    let json = escape_scores(args[3].clone());
    let (may_create, may_replace) = match &args[4..] {
        [] => (true, true),
        [option] if option.eq_ignore_ascii_case(b"NX") => (true, false),
        [option] if option.eq_ignore_ascii_case(b"XX") => (false, true),
        _ => return Err(syntax_error()),
    };

    // Invalid JSON is an error even if nothing would be written.
    leaves_from_json(&json, &path).map_err(|error| Response::error(format!("ERR {error}")))?;

    let is_element = JsonPath::ends_with_index(&args[2]);
    SetCommand { key, path, is_element, json, may_create, may_replace }.run(db).await
}

struct SetCommand<'a> {
    key: &'a Bytes,
    path: Path,
    /// True if the path ends with an array index, which must exist.
    is_element: bool,
    json: Bytes,
    may_create: bool,
    may_replace: bool,
}

impl SetCommand<'_> {
    async fn run(&self, db: &Database<impl RedisBackend>) -> CommandResult {
        let mut shape = Shape::Object;
        let mut swaps = Swaps::optimistic(db, self.key);
        loop {
            let attempt = match (shape, self.path.parent()) {
                (Shape::Missing, _) if !self.may_create => return Ok(Response::Null),
                (Shape::Missing, Some(_)) => return Err(Response::error("ERR new objects must be created at the root")),
                (_, None) => self.set_root(swaps.next().await?, shape).await?,
                (_, Some(parent)) => self.set_below(swaps.next().await?, shape, &parent).await?,
            };
            match attempt {
                Attempt::Applied(_) => return Ok(Response::OK),
                Attempt::Unmet(_) => return Ok(Response::Null),
                Attempt::OtherShape(actual) => shape = actual,
            }
        }
    }

    async fn set_root(&self, db: &Database<impl RedisBackend>, shape: Shape) -> Result<Attempt, Response> {
        let put = self.write(Mutation::Put(Body::Json(self.json.clone()), Expiry::Keep));
        shape.transact(db, self.key, vec![put]).await
    }

    /// Replaces the value at the path, or else adds it to its parent, which must be an object.
    async fn set_below(&self, db: &Database<impl RedisBackend>, shape: Shape, parent: &Path) -> Result<Attempt, Response> {
        let transact = |operations| shape.transact(db, self.key, operations);
        let set = self.write(Mutation::Set(self.path.to_text(), self.json.clone(), Expiry::Keep));
        let has_parent = parent.is_root() && shape == Shape::Object;
        if has_parent && self.may_create && !self.is_element {
            return transact(vec![set]).await;
        }

        // Try to replace an existing value first: testing the parent reads it, and it may be far larger.
        let mut replace = set.clone();
        replace.conditions.insert(0, Condition::Present);
        let attempt = transact(vec![replace]).await?;
        if !self.may_create || !matches!(attempt, Attempt::Unmet(_)) {
            return Ok(attempt);
        }

        if self.is_element {
            let exists = KeyOperation::new(self.key.clone()).at(self.path.to_text()).when(Condition::Present);
            let presence = if self.may_replace { attempt } else { transact(vec![exists]).await? };
            return match presence {
                Attempt::Applied(_) => Ok(Attempt::Unmet(0)),
                Attempt::Unmet(_) => Err(Response::error("ERR array index out of range")),
                other_shape => Ok(other_shape),
            };
        }

        let parent_is_object = KeyOperation::new(self.key.clone()).at(parent.to_text()).when(Condition::HasType(ValueType::Map));
        transact(vec![parent_is_object, set]).await
    }

    fn write(&self, mutation: Mutation) -> KeyOperation {
        let operation = KeyOperation::new(self.key.clone()).at(self.path.to_text()).then(mutation);
        if self.may_replace { operation } else { operation.when(Condition::Absent) }
    }
}

/// `JSON.DEL key [path]`: returns 1 if there was a value. Deleting the last member or element of the root deletes the key.
pub(super) async fn del(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let (key, path) = match &args[1..] {
        [key] => (key, Path::ROOT),
        [key, path] => (key, parse_path(path)?.path),
        _ => return Err(wrong_arity("json.del")),
    };

    let mut shape = Shape::Object;
    let mut rest = Rest::OnlyMembers;
    let mut swaps = Swaps::optimistic(db, key);
    loop {
        match shape.transact(swaps.next().await?, key, deletion(key, &path, shape, rest)).await? {
            Attempt::Applied(_) => return Ok(Response::Integer(1)),
            Attempt::Unmet(0) | Attempt::OtherShape(Shape::Missing) => return Ok(Response::Integer(0)),
            Attempt::Unmet(_) => rest = if rest == Rest::Empty { Rest::NotEmpty } else { Rest::Empty },
            Attempt::OtherShape(actual) => shape = actual,
        }
    }
}

/// The root of a document after one of its members or elements is deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    /// There is no version at the root itself, as an empty object would be. Testing that does not read the whole document.
    OnlyMembers,
    Empty,
    NotEmpty,
}

/// The operations that delete a path. If that may empty the root, a second one checks the assumed `rest`.
fn deletion(key: &Bytes, path: &Path, shape: Shape, rest: Rest) -> Vec<KeyOperation> {
    let root = KeyOperation::new(key.clone());
    let delete = root.clone().at(path.to_text()).when(Condition::Present).then(Mutation::Delete(path.to_text()));
    if path.depth() != 1 {
        return vec![delete];
    }

    let empty = Bytes::from_static(if shape == Shape::Object { b"{}" } else { b"[]" });
    let check = match rest {
        Rest::OnlyMembers if shape == Shape::Object => Part::SUMMARY.of(key).when(Condition::Matches(vec![ETag::of(&[], false)])),
        Rest::Empty => root.when(Condition::Equals(empty)).then(Mutation::Delete(String::new())),
        Rest::OnlyMembers | Rest::NotEmpty => root.when(Condition::Differs(empty)),
    };
    vec![delete, check]
}
