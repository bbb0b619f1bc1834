//! The parts of `cjson` that handle text: decoding, and quoting of strings.

use super::Abort;
use super::values::Converter;
use crate::limits::{RESP_SCRIPT_DEPTH_MAX, VALUE_BYTES_MAX};
use mlua::{Error, Result, Value};
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

/// The value that `cjson.decode` returns.
pub(super) fn decode(converter: &mut Converter, text: &[u8]) -> Result<Value> {
    check_length(text)?;
    // The elements of an array are listed before they are converted, which takes up to this much.
    converter.check_room(text.len() * size_of::<&RawValue>() / 2)?;
    convert(converter, serde_json::from_slice(text).map_err(invalid)?, 0)
}

/// A JSON string as cjson writes it: slashes are escaped, and bytes that are not UTF-8 are kept.
pub(super) fn quote(text: &[u8]) -> Result<Vec<u8>> {
    check_length(text)?;

    let mut out = vec![b'"'];
    for &byte in text {
        match b"\"\\/\x08\x0c\n\r\t".iter().position(|escaped| *escaped == byte) {
            Some(index) => out.extend([b'\\', b"\"\\/bfnrt"[index]]),
            None if byte.is_ascii_control() => out.extend(format!("\\u{byte:04x}").bytes()),
            None => out.push(byte),
        }
    }
    out.push(b'"');
    Ok(out)
}

fn check_length(text: &[u8]) -> Result<()> {
    if text.len() > VALUE_BYTES_MAX {
        return Err(Error::runtime(format!("cjson takes strings of at most {VALUE_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn invalid(error: serde_json::Error) -> Error {
    Error::runtime(format!("Expected valid JSON: {error}"))
}

/// Converts JSON that is nested `depth` deep. It parses numbers itself, since serde_json would round them wrongly.
fn convert(converter: &mut Converter, json: &RawValue, depth: usize) -> Result<Value> {
    let text = json.get();
    converter.charge(text.len())?;

    match text.as_bytes().first() {
        Some(b'[' | b'{') if depth == RESP_SCRIPT_DEPTH_MAX => Err(Abort::DeepValue.into()),
        Some(b'[') => {
            let list = converter.lua.create_table()?;
            for item in serde_json::from_str::<Vec<&RawValue>>(text).map_err(invalid)? {
                list.raw_push(convert(converter, item, depth + 1)?)?;
            }
            Ok(Value::Table(list))
        }
        Some(b'{') => {
            let table = converter.lua.create_table()?;
            for (name, member) in serde_json::Deserializer::from_str(text).deserialize_map(Members).map_err(invalid)? {
                table.raw_set(converter.string(name.as_bytes())?, convert(converter, member, depth + 1)?)?;
            }
            Ok(Value::Table(table))
        }
        Some(b'"') => Ok(converter.string(serde_json::from_str::<String>(text).map_err(invalid)?.as_bytes())?),
        Some(b't' | b'f') => Ok(Value::Boolean(text == "true")),
        _ => Ok(text.parse().map_or(Value::NULL, Value::Number)),
    }
}

/// Lists an object's members in the order of the text, on which the order of `pairs` depends.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = map.next_entry()? {
            members.push(member);
        }
        Ok(members)
    }
}
