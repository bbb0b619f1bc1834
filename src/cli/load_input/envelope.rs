//! The objects that `export` writes: a key, one value, and optionally a database, a type, a content type and an expiry.

use super::super::load_lines::{Failure, Object, check_key, parse_object, parse_pair, push_string};
use super::{Content, MANUAL, Record, quote};
use crate::message::{Body, DatabaseId, Typed};
use crate::vclock::json_text;
use crate::vclock::sorted::Score;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;

const BINARY: &str = "a string, or {\"base64\": …}";
const OTHER_OBJECTS: &str = "to store whole objects, pass --key FIELD; for the dump of another store, see";

/// Parses such an object, or a pair such as `'key' : {'city': 'Rome'}`, that starts on this line.
pub fn parse_record(text: &str, line: u64) -> Result<Record, Failure> {
    if text.trim_start().starts_with('{') {
        return record(&parse_object(text, 0)?, line);
    }
    let (key, json) = parse_pair(text)?;
    Ok(Record::document(line, key.into(), json))
}

fn record(object: &Object<'_>, line: u64) -> Result<Record, Failure> {
    let mut key = None;
    let mut content = None;
    let mut content_type = None;
    let mut expiry_ms = 0;
    let mut database = DatabaseId::DEFAULT;
    let mut sorted_set_at = None;

    for member in &object.members {
        let json = &object.json[member.value.clone()];
        let expected =
            |what: &str| (member.at, format!("{:?} must be {what}, found {}", member.name, quote(json.trim_matches('"'))));
        let mut set_content = |value: Option<Content>, what| match content.replace(value.ok_or_else(|| expected(what))?) {
            Some(_) => Err((member.at, format!("{:?} is a second value; keep only one", member.name))),
            None => Ok(()),
        };
        let bytes = |bytes| Content::Body(Body::Bytes(bytes));
        match &*member.name {
            "key" => {
                let bytes = binary(json).ok_or_else(|| expected(BINARY))?;
                check_key(&bytes, member.at)?;
                key = Some(bytes);
            }
            "db" => database = json.parse().map_err(|_| expected("a number from 0 to 15"))?,
            "value" => set_content(Some(Content::Body(Body::Json(json.to_owned().into()))), "JSON")?,
            "text" => set_content(parse::<String>(json).map(Bytes::from).map(bytes), "a string")?,
            "base64" => set_content(parse::<String>(json).and_then(decode).map(bytes), "a string in padded base64")?,
            "counter" => set_content(json.parse().ok().map(Content::Counter), "a 64-bit integer")?,
            "set" => set_content(members(json).map(Content::Set), &format!("a non-empty array; each member is {BINARY}"))?,
            "type" if json == "\"zset\"" => sorted_set_at = Some(member.at),
            "type" => return Err((member.at, format!("\"type\" must be \"zset\"; {OTHER_OBJECTS} {MANUAL}"))),
            "content_type" => content_type = Some((member.at, parse::<String>(json).ok_or_else(|| expected("a string"))?)),
            "expiry_ms" => {
                let time = json.parse().ok().filter(|time| (1..=i64::MAX as u64).contains(time));
                expiry_ms = time.ok_or_else(|| expected("a positive Unix time in milliseconds"))?;
            }
            name => return Err((member.at, format!("unknown member {}; {OTHER_OBJECTS} {MANUAL}", quote(name)))),
        }
    }

    let key = database.key(&key.ok_or((0, "missing \"key\"".into()))?);
    check_key(&key, 0)?;

    let content = match (content.ok_or((0, "missing \"value\"".into()))?, sorted_set_at) {
        (content, None) => content,
        (Content::Body(Body::Json(json)), Some(at)) => Content::Body(Body::Json(sorted_set(&json).map_err(|reason| (at, reason))?)),
        (_, Some(at)) => return Err((at, "\"type\" applies only to \"value\"".into())),
    };
    let content = match (content, content_type) {
        (content, None) => content,
        (Content::Body(Body::Bytes(bytes)), Some((at, name))) => {
            let typed = Typed::new(&name, &bytes).map_err(|_| (at, format!("{} is not a valid content type", quote(&name))))?;
            Content::Body(Body::Typed(typed))
        }
        (_, Some((at, _))) => return Err((at, "\"content_type\" applies only to \"text\" and \"base64\"".into())),
    };
    Ok(Record { line, key, content, expiry_ms })
}

/// Spells the numbers of an object as scores.
fn sorted_set(json: &[u8]) -> Result<Bytes, String> {
    let members = json_text::members(json).filter(|members| !members.is_empty());
    let members = members.ok_or("the \"value\" of a sorted set must be an object with at least one member")?;

    let mut object = String::with_capacity(json.len());
    for (name, value) in members {
        let number = match value {
            "\"inf\"" | "\"+inf\"" => Some(f64::INFINITY),
            "\"-inf\"" => Some(f64::NEG_INFINITY),
            text => text.parse().ok(),
        };
        let Some(score) = number.and_then(Score::new) else {
            return Err(format!("the score of {} must be a number, \"inf\" or \"-inf\"", quote(&name)));
        };

        object.push(if object.is_empty() { '{' } else { ',' });
        push_string(&mut object, &name);
        object.extend([":", &score.to_json()]);
    }
    object.push('}');
    Ok(object.into())
}

/// A key or a member of a set.
fn binary(json: &str) -> Option<Bytes> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Encoded {
        base64: String,
    }
    match json.starts_with('{') {
        true => decode(parse::<Encoded>(json)?.base64),
        false => parse::<String>(json).map(Bytes::from),
    }
}

fn members(json: &str) -> Option<Vec<Bytes>> {
    let mut members: Vec<Bytes> = json_text::elements(json.as_bytes())?.into_iter().map(binary).collect::<Option<_>>()?;
    members.sort();
    members.dedup();
    (!members.is_empty()).then_some(members)
}

fn parse<T: DeserializeOwned>(json: &str) -> Option<T> {
    serde_json::from_str(json).ok()
}

fn decode(base64: String) -> Option<Bytes> {
    STANDARD.decode(base64).ok().map(Bytes::from)
}
