//! The parts of `cjson` that handle text: decoding, and quoting of strings.

use super::json_tokens::{Token, take_token};
use super::raised::invalid;
use super::{Abort, Meter};
use mlua::{Error, Lua, Result, Table, Value};

/// As in Redis.
const DEPTH_MAX: usize = 1_000;

/// The value that `cjson.decode` returns. The interpreter's own limit bounds its memory.
pub(super) fn decode(lua: &Lua, meter: &Meter, text: &[u8]) -> Result<Value> {
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(invalid("JSON must not be in UTF-16 or UTF-32"));
    }

    let mut decoder = Decoder { lua, meter, rest: text, length: text.len() };
    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    if decoder.token()? == Token::End { Ok(value) } else { Err(decoder.expected("the end")) }
}

/// A JSON string as cjson writes it: slashes are escaped, and bytes that are not UTF-8 are kept.
pub(super) fn quote(meter: &Meter, text: &[u8]) -> Result<Vec<u8>> {
    const DIGITS: &[u8] = b"0123456789abcdef";

    let mut out = Vec::with_capacity(text.len() + 2);
    out.push(b'"');
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', byte]),
            0x08 => out.extend(b"\\b"),
            0x0c => out.extend(b"\\f"),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            b'\t' => out.extend(b"\\t"),
            ..0x20 | 0x7f => out.extend([b'\\', b'u', b'0', b'0', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]),
            _ => out.push(byte),
        }
        if out.len() > meter.value_bytes_max {
            return Err(Abort::LargeValue.into());
        }
    }
    out.push(b'"');
    Ok(out)
}

struct Decoder<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    rest: &'a [u8],
    /// The length of the whole text.
    length: usize,
}

impl<'a> Decoder<'a> {
    fn token(&mut self) -> Result<Token<'a>> {
        take_token(&mut self.rest).ok_or_else(|| self.expected("valid JSON"))
    }

    fn expected(&self, what: &str) -> Error {
        invalid(format!("Expected {what} near character {}", self.length - self.rest.len()))
    }

    /// Decodes the value that begins with this token, inside `depth` tables.
    fn value(&mut self, first: Token<'_>, depth: usize) -> Result<Value> {
        self.meter.check()?;
        match first {
            Token::Punctuation(b'[' | b'{') if depth == DEPTH_MAX => Err(self.expected("fewer nested data structures")),
            Token::Punctuation(b'[') => self.table(b']', |decoder, list, first| list.raw_push(decoder.value(first, depth + 1)?)),
            Token::Punctuation(b'{') => self.table(b'}', |decoder, object, name| decoder.member(object, name, depth + 1)),
            Token::Text(text) => self.lua.create_string(text).map(Value::String),
            Token::Number(number) => Ok(Value::Number(number)),
            Token::Boolean(flag) => Ok(Value::Boolean(flag)),
            Token::Null => Ok(Value::NULL),
            Token::Punctuation(_) | Token::End => Err(self.expected("a value")),
        }
    }

    /// Decodes the rest of an array or object. `add` gets the first token of each element or member.
    fn table(&mut self, closing: u8, add: impl Fn(&mut Self, &Table, Token<'a>) -> Result<()>) -> Result<Value> {
        let table = self.lua.create_table()?;
        let mut first = self.token()?;
        if first == Token::Punctuation(closing) {
            return Ok(Value::Table(table));
        }

        loop {
            add(self, &table, first)?;
            match self.token()? {
                Token::Punctuation(b',') => first = self.token()?,
                Token::Punctuation(mark) if mark == closing => return Ok(Value::Table(table)),
                _ => return Err(self.expected("a comma or a closing bracket")),
            }
        }
    }

    fn member(&mut self, object: &Table, name: Token<'_>, depth: usize) -> Result<()> {
        let Token::Text(name) = name else { return Err(self.expected("the name of a member")) };
        if self.token()? != Token::Punctuation(b':') {
            return Err(self.expected("a colon"));
        }

        let first = self.token()?;
        let value = self.value(first, depth)?;
        object.raw_set(self.lua.create_string(name)?, value)
    }
}
