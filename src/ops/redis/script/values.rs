//! Conversions between Lua values and responses, as in Redis with RESP 2, and between Lua values and JSON.

use super::Abort;
use super::vm::{LONG_STRING_BYTES, SlowInstructions};
use crate::limits::{RESP_SCRIPT_DEPTH_MAX, RESP_SCRIPT_LINE_BYTES_MAX, RESP_SCRIPT_MEMORY_MAX};
use crate::ops::redis::response::Response;
use bytes::Bytes;
use mlua::{Lua, Table, Value};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

/// Approximate memory of one element, besides its data.
const ELEMENT_BYTES: usize = 96;

/// Limits a conversion, which the interpreter's own limits do not cover. A table may contain itself, or another many times.
pub(super) struct Converter<'a> {
    lua: &'a Lua,
    bytes_left: usize,
    /// The addresses of the tables whose keys have been listed.
    traversed: BTreeSet<usize>,
}

impl<'a> Converter<'a> {
    pub fn new(lua: &'a Lua) -> Converter<'a> {
        Converter { lua, bytes_left: RESP_SCRIPT_MEMORY_MAX, traversed: BTreeSet::new() }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), Abort> {
        self.bytes_left = self.bytes_left.checked_sub(ELEMENT_BYTES + bytes).ok_or(Abort::OutOfMemory)?;
        Ok(())
    }

    pub fn string(&mut self, bytes: &[u8]) -> Result<Value, Abort> {
        self.charge(bytes.len())?;
        if bytes.len() > LONG_STRING_BYTES {
            self.lua.set_app_data(SlowInstructions);
        }
        Ok(Value::String(self.lua.create_string(bytes)?))
    }

    /// Holds one element at a time, since the references of the host to Lua values are limited.
    pub fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        convert: impl Fn(&mut Self, T) -> Result<Value, Abort>,
    ) -> Result<Value, Abort> {
        let list = self.lua.create_table()?;
        for item in items {
            self.charge(0)?;
            list.raw_push(convert(self, item)?)?;
        }
        Ok(Value::Table(list))
    }

    /// The value that `redis.call` returns.
    pub fn response_to_lua(&mut self, response: &Response) -> Result<Value, Abort> {
        let lua = self.lua;
        let tagged = |tag: &str, text: &str| Ok(Value::Table(lua.create_table_from([(tag, text)])?));
        match response {
            Response::Simple(text) => tagged("ok", text),
            Response::Status(text) => tagged("ok", text),
            Response::Error(text) => tagged("err", text),
            Response::Integer(number) => Ok(Value::Number(*number as f64)),
            Response::Bulk(bytes) => self.string(bytes),
            Response::Text(text) => self.string(text.as_bytes()),
            Response::Object(..) => Err(Abort::LargeObject),
            Response::Null | Response::NullArray => Ok(Value::Boolean(false)),
            Response::Array(items) | Response::Set(items) => self.list(items, Self::response_to_lua),
            Response::Map(pairs) => self.list(pairs.iter().flat_map(|(name, value)| [name, value]), Self::response_to_lua),
        }
    }

    /// The arguments of `redis.call`. `None` unless all are strings.
    pub fn arguments(&mut self, packed: &Table) -> Result<Option<Vec<Bytes>>, Abort> {
        let mut args = Vec::new();
        for index in 1..=packed.raw_get::<usize>("n")? {
            let Value::String(arg) = packed.raw_get(index)? else { return Ok(None) };
            args.push(self.bytes(&arg.as_bytes())?);
        }
        Ok(Some(args))
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result<Bytes, Abort> {
        self.charge(bytes.len())?;
        Ok(Bytes::copy_from_slice(bytes))
    }

    /// The reply for a script's result, which is inside `depth` tables.
    pub fn lua_to_response(&mut self, value: Value, depth: usize) -> Result<Response, Abort> {
        self.charge(0)?;
        Ok(match value {
            Value::Boolean(true) => Response::Integer(1),
            Value::Integer(number) => Response::Integer(number),
            // Redis leaves the others to the processor, and x86 gives this.
            Value::Number(number) if number.is_nan() || number.abs() >= i64::MAX as f64 => Response::Integer(i64::MIN),
            Value::Number(number) => Response::Integer(number as i64),
            Value::String(text) => Response::Bulk(self.bytes(&text.as_bytes())?),
            Value::Table(_) if depth == RESP_SCRIPT_DEPTH_MAX => return Err(Abort::DeepValue),
            Value::Table(table) => self.table_to_response(&table, depth + 1)?,
            _ => Response::Null,
        })
    }

    fn table_to_response(&mut self, table: &Table, depth: usize) -> Result<Response, Abort> {
        let mut line = |tag: &str| -> Result<Option<String>, Abort> {
            let Value::String(text) = table.raw_get(tag)? else { return Ok(None) };
            let line = line_of(&text.as_bytes());
            self.charge(line.len()).map(|()| Some(line))
        };
        if let Some(error) = line("err")? {
            return Ok(Response::error(error));
        }
        if let Some(status) = line("ok")? {
            return Ok(Response::Status(status));
        }
        if let Value::Number(number) = table.raw_get("double")? {
            return Ok(Response::Bulk(number.to_string().into()));
        }
        if let Value::Table(map) = table.raw_get("map")? {
            self.charge_traversal(&map)?;
            let pairs = map.pairs().map(|pair| {
                let (name, value) = pair?;
                Ok((self.lua_to_response(name, depth)?, self.lua_to_response(value, depth)?))
            });
            return pairs.collect::<Result<_, _>>().map(Response::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            self.charge_traversal(&set)?;
            let members = set.pairs::<Value, Value>().map(|pair| self.lua_to_response(pair?.0, depth));
            return members.collect::<Result<_, _>>().map(Response::Set);
        }
        table.sequence_values().map(|item| self.lua_to_response(item?, depth)).collect::<Result<_, _>>().map(Response::Array)
    }

    /// Listing a table's keys also visits its free slots, which could be all of the memory.
    fn charge_traversal(&mut self, table: &Table) -> Result<(), Abort> {
        let is_first = self.traversed.insert(table.to_pointer().addr());
        self.charge(if is_first { 0 } else { self.lua.used_memory() / 8 })
    }

    /// The value that `cjson.decode` returns.
    pub fn decode_json(&mut self, text: &[u8]) -> Result<Value, Abort> {
        self.json_to_lua(serde_json::from_slice(text)?, 0)
    }

    /// Converts JSON that is nested `depth` deep. It parses numbers itself, since serde_json would round them wrongly.
    fn json_to_lua(&mut self, json: &RawValue, depth: usize) -> Result<Value, Abort> {
        let text = json.get();
        self.charge(text.len())?;
        match text.as_bytes().first() {
            Some(b'[' | b'{') if depth == RESP_SCRIPT_DEPTH_MAX => Err(Abort::DeepValue),
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                self.list(items, |converter, item| converter.json_to_lua(item, depth + 1))
            }
            Some(b'{') => {
                let table = self.lua.create_table()?;
                for (name, member) in serde_json::from_str::<BTreeMap<String, &RawValue>>(text)? {
                    table.raw_set(self.string(name.as_bytes())?, self.json_to_lua(member, depth + 1)?)?;
                }
                Ok(Value::Table(table))
            }
            Some(b'"') => self.string(serde_json::from_str::<String>(text)?.as_bytes()),
            Some(b't' | b'f') => Ok(Value::Boolean(text == "true")),
            _ => Ok(text.parse().map_or(Value::NULL, Value::Number)),
        }
    }
}

/// The text of an error or a status.
pub(super) fn line_of(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(RESP_SCRIPT_LINE_BYTES_MAX)]).into_owned()
}

/// A JSON string as cjson writes it: slashes are escaped, and bytes that are not UTF-8 are kept.
pub(super) fn quote_json(text: &[u8]) -> Vec<u8> {
    let mut out = vec![b'"'];
    for &byte in text {
        match b"\"\\/\x08\x0c\n\r\t".iter().position(|escaped| *escaped == byte) {
            Some(index) => out.extend([b'\\', b"\"\\/bfnrt"[index]]),
            None if byte.is_ascii_control() => out.extend(format!("\\u{byte:04x}").bytes()),
            None => out.push(byte),
        }
    }
    out.push(b'"');
    out
}
