//! JSON.GET, JSON.SET and JSON.DEL on documents, with the replies of RedisJSON. Each write is one transaction.

use super::command::wrong_arity;
use super::framing::Args;
use super::frontend::Frontend;
use super::json_path::JsonPath;
use super::queue::CommandFuture;
use super::request::{get_path, sample, transact, wrong_type};
use super::response::Response;
use super::session::syntax_error;
use super::strings::response_too_large;
use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::message::{Body, Condition, Expiry, KeyOperation, Mutation, Value};
use crate::vclock::{Path, bytes_text};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::rc::Rc;

fn parse_path(text: &[u8]) -> Result<JsonPath, Response> {
    JsonPath::parse(text).map_err(|error| Response::error(format!("ERR invalid JSON path: {error}")))
}

/// The JSON text of a document, which may lack any but one of its members. `None` if the key is missing.
async fn outline(frontend: &Frontend, key: &Bytes) -> Result<Option<Bytes>, Response> {
    match sample(frontend, key, &[]).await?.map(|found| found.value) {
        None => Ok(None),
        Some(Some(Value::Json(json))) => Ok(Some(json)),
        Some(_) => Err(wrong_type()),
    }
}

/// The JSON text at a path of a document.
async fn read(frontend: &Frontend, key: &Bytes, path: &Path) -> Result<Option<String>, Response> {
    Ok(match get_path(frontend, key, path.to_text()).await?.and_then(|found| found.value) {
        None => None,
        Some(Value::Json(json) | Value::Counter(json)) => Some(String::from_utf8_lossy(&json).into_owned()),
        Some(Value::Set(members)) => {
            Some(members.iter().map(|member| bytes_text(&member)).collect::<serde_json::Value>().to_string())
        }
        Some(Value::Bytes(_) | Value::Typed(_)) => return Err(wrong_type()),
    })
}

/// `JSON.GET key [NOESCAPE] [path …]`. Several paths give an object with a member for each.
pub(super) fn get(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let mut paths = BTreeMap::new();
        for arg in &args[2..] {
            match &arg.to_ascii_uppercase()[..] {
                b"NOESCAPE" => {}
                b"INDENT" | b"NEWLINE" | b"SPACE" | b"FORMAT" => {
                    return Err(Response::error("ERR JSON.GET has no formatting options: format the reply in the client"));
                }
                _ => drop(paths.insert(String::from_utf8_lossy(arg), parse_path(arg)?)),
            }
        }
        if paths.is_empty() {
            paths.insert(".".into(), parse_path(b".")?);
        }
        if outline(&frontend, &args[1]).await?.is_none() {
            return Ok(Response::Null);
        }
        let is_legacy = paths.values().all(|path| path.is_legacy);
        let (mut members, mut bytes) = (Vec::new(), 0);
        for (text, JsonPath { path, .. }) in &paths {
            let json = match read(&frontend, &args[1], path).await? {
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
    })
}

/// `JSON.SET key path json [NX | XX]`. The key keeps its expiry.
pub(super) fn set(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let (key, path, json) = (&args[1], parse_path(&args[2])?.path, args[3].clone());
        let condition = match &args[4..] {
            [] => None,
            [option] if option.eq_ignore_ascii_case(b"NX") => Some(Condition::Absent),
            [option] if option.eq_ignore_ascii_case(b"XX") => Some(Condition::Present),
            _ => return Err(syntax_error()),
        };
        let mutation = match (outline(&frontend, key).await?, path.parent()) {
            (_, None) => Mutation::Put(Body::Json(json), Expiry::Keep),
            (None, _) => return Err(Response::error("ERR new objects must be created at the root")),
            (Some(root), Some(parent)) => {
                let has_place = if parent.is_root() {
                    is_container(&root)
                } else {
                    // The parent may be far larger than the path.
                    read(&frontend, key, &path).await?.is_some()
                        || read(&frontend, key, &parent).await?.is_some_and(|parent| is_container(parent.as_bytes()))
                };
                if !has_place {
                    return Ok(Response::Null);
                }
                Mutation::Set(path.to_text(), json, Expiry::Keep)
            }
        };
        let mut operation = KeyOperation::new(key.clone()).at(path.to_text()).then(mutation);
        operation.conditions.extend(condition);
        Ok(if transact(&frontend, operation).await?.failed.is_none() { Response::OK } else { Response::Null })
    })
}

fn is_container(json: &[u8]) -> bool {
    matches!(json.first(), Some(b'{' | b'['))
}

/// `JSON.DEL key [path]`: returns 1 if there was a value.
pub(super) fn del(frontend: Rc<Frontend>, args: Args) -> CommandFuture {
    Box::pin(async move {
        let path = match &args[2..] {
            [] => String::new(),
            [path] => parse_path(path)?.path.to_text(),
            _ => return Err(wrong_arity("json.del")),
        };
        outline(&frontend, &args[1]).await?;
        let operation = KeyOperation::new(args[1].clone()).at(path.clone()).when(Condition::Present);
        Ok(transact(&frontend, operation.then(Mutation::Delete(path))).await?.flag())
    })
}
