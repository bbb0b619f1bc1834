//! JSON.GET, JSON.SET and JSON.DEL on documents, with the replies of RedisJSON. Each write is one transaction.

use crate::limits::RESP_RESPONSE_BYTES_MAX;
use crate::message::operation::{JsonWrite, Operation};
use crate::ops::Part;
use crate::ops::redis::backend::RedisBackend;
use crate::ops::redis::execution::database::Database;
use crate::ops::redis::json_path::JsonPath;
use crate::ops::redis::response::{CommandResult, Response, response_too_large, syntax_error, wrong_arity};
use crate::vclock::sorted::{escape_scores, unescape_scores};
use crate::vclock::{Path, array, leaves_from_json};
use bytes::Bytes;
use std::collections::BTreeMap;

fn parse_path(text: &[u8]) -> Result<JsonPath, Response> {
    JsonPath::parse(text).map_err(|error| Response::error(format!("invalid JSON path: {error}")))
}

/// `JSON.GET key [NOESCAPE] [path …]`. Several paths give an object with a member for each.
pub(crate) async fn get(db: &Database<impl RedisBackend>, args: &[Bytes]) -> CommandResult {
    let mut paths = BTreeMap::new();
    for arg in &args[2..] {
        match &arg.to_ascii_uppercase()[..] {
            b"NOESCAPE" => {}
            b"INDENT" | b"NEWLINE" | b"SPACE" | b"FORMAT" => {
                return Err(Response::error("JSON.GET has no formatting options: format the reply in the client"));
            }
            _ => {
                paths.insert(String::from_utf8_lossy(arg), parse_path(arg)?);
            }
        }
    }
    if paths.is_empty() {
        paths.insert(".".into(), parse_path(b".")?);
    }

    // A read of a path alone would also find it in a sibling that GET hides.
    let subtrees = Vec::from_iter(paths.values().map(|parsed| parsed.path.clone()));
    let Some(document) = db.read_document(&args[1], Part::sample_at(subtrees.clone())).await? else { return Ok(Response::Null) };
    let to_text = |json: &[u8]| String::from_utf8_lossy(&unescape_scores(document.slice_ref(json))).into_owned();

    let is_legacy = paths.values().all(|path| path.is_legacy);
    let mut members = Vec::new();
    let mut bytes = 0;
    for (text, json) in paths.keys().zip(array::select_all(&document, &subtrees)) {
        let json = match json.map(to_text) {
            json if !is_legacy => format!("[{}]", json.unwrap_or_default()),
            Some(json) => json,
            None => return Err(Response::invalid(format!("Path '{text}' does not exist"))),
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
pub(crate) fn set(args: &[Bytes]) -> Result<Operation, Response> {
    let path = parse_path(&args[2])?.path;
    let json = escape_scores(args[3].clone());
    let (may_create, may_replace) = match &args[4..] {
        [] => (true, true),
        [option] if option.eq_ignore_ascii_case(b"NX") => (true, false),
        [option] if option.eq_ignore_ascii_case(b"XX") => (false, true),
        _ => return Err(syntax_error()),
    };

    // Invalid JSON is an error even if nothing would be written.
    leaves_from_json(&json, &path).map_err(|error| Response::error(format!("{error}")))?;

    let is_element = JsonPath::ends_with_index(&args[2]);
    Ok(Operation::SetJson(Box::new(JsonWrite { path, is_element, json, may_create, may_replace })))
}

/// `JSON.DEL key [path]`: returns 1 if there was a value.
pub(crate) fn del(args: &[Bytes]) -> Result<Operation, Response> {
    match &args[2..] {
        [] => Ok(Operation::DeleteJson(Path::ROOT)),
        [path] => Ok(Operation::DeleteJson(parse_path(path)?.path)),
        _ => Err(wrong_arity("json.del")),
    }
}
