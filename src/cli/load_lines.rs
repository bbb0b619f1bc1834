//! Parser for the input of `load`: one key and value per line.
//!
//! The first character selects one of two formats:
//!
//! ```text
//! 'key1' : {'name': {'age': 22}, 'city': 'Rome'}
//! {"key": "key1", "value": {"name": {"age": 22}, "city": "Rome"}}
//! ```
//!
//! Both accept single- or double-quoted strings, `,` or `;` between members (and after the last), whitespace between tokens, and
//! Python's `True`, `False` and `None` as well as the JSON literals. Numbers use JSON syntax and are preserved verbatim. Blank
//! lines and lines starting with `#` are ignored.

use crate::limits::{DOCUMENT_DEPTH_MAX, KEY_BYTES_MAX};
use std::collections::BTreeSet;
use std::ops::Range;

/// A parsed line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Line {
    /// The key: 1 to `limits::KEY_BYTES_MAX` bytes of UTF-8.
    pub key: String,
    /// The value as compact JSON, with member order and number formatting preserved.
    pub json: String,
}

/// A parse error.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("column {column}: {reason}")]
pub struct LineError {
    /// One-based position in characters.
    pub column: usize,
    /// Human-readable description.
    pub reason: String,
}

/// Parses one line, ignoring a byte order mark and line terminator. Returns `None` for a blank line or comment.
///
/// Fails on invalid UTF-8 or syntax, an empty or oversized key, nesting deeper than `limits::DOCUMENT_DEPTH_MAX`, or a duplicate
/// member name.
pub fn parse_line(line: &[u8]) -> Result<Option<Line>, LineError> {
    let text = match std::str::from_utf8(line) {
        Ok(text) => text,
        Err(error) => {
            let valid = String::from_utf8_lossy(&line[..error.valid_up_to()]);
            let column = valid.trim_start_matches('\u{feff}').chars().count() + 1;
            return Err(LineError { column, reason: "invalid UTF-8".into() });
        }
    };

    let text = text.strip_prefix('\u{feff}').unwrap_or(text).trim_end();
    let mut parser = Parser::new(text);
    parser.skip_space();
    let line = match parser.peek() {
        None | Some('#') => return Ok(None),
        Some('{') => parser.json_line(),
        Some(_) => parser.key_and_value(),
    };
    let line = line.map_err(|(at, reason)| LineError { column: text[..at].chars().count() + 1, reason })?;
    Ok(Some(line))
}

/// Byte offset and error message.
pub(super) type Failure = (usize, String);

/// An object in the syntax of a line's value.
pub(super) struct Object {
    /// The whole object as compact JSON.
    pub(super) json: String,
    pub(super) members: Vec<Member>,
}

pub(super) struct Member {
    pub(super) name: String,
    /// Byte offset of the name in the input.
    pub(super) at: usize,
    /// The value's place in [`Object::json`].
    pub(super) value: Range<usize>,
}

/// Parses an object whose members are at nesting level `depth` of a document.
pub(super) fn parse_object(text: &str, depth: usize) -> Result<Object, Failure> {
    let mut parser = Parser::new(text);
    let mut members = Vec::new();
    parser.map(depth, |name, at, value| members.push(Member { name: name.into(), at, value }))?;
    parser.end()?;
    Ok(Object { json: parser.json, members })
}

/// Converts the value of a top-level member to compact JSON.
pub(super) fn parse_member_value(text: &str) -> Result<String, Failure> {
    let mut parser = Parser::new(text);
    parser.value(1)?;
    parser.end()?;
    Ok(parser.json)
}

struct Parser<'a> {
    text: &'a str,
    /// Byte offset of the next character.
    at: usize,
    /// JSON output for the value parsed so far.
    json: String,
}

impl Parser<'_> {
    fn new(text: &str) -> Parser<'_> {
        Parser { text, at: 0, json: String::with_capacity(text.len()) }
    }

    /// `'key' : value`
    fn key_and_value(mut self) -> Result<Line, Failure> {
        let begin = self.at;
        let key = self.string("expected a quoted key or {\"key\": …, \"value\": …}")?;
        check_key(key.as_bytes(), begin)?;
        self.expect(':', "expected ':' after the key")?;
        self.value(0)?;
        self.end()?;
        Ok(Line { key, json: self.json })
    }

    /// `{"key": …, "value": …}`, in either order.
    fn json_line(mut self) -> Result<Line, Failure> {
        let begin = self.at;
        let mut key = None;
        let mut has_value = false;

        self.expect('{', "expected '{'")?;
        while !self.consume_close('}') {
            let at = self.at;
            let name = self.string("expected \"key\" or \"value\" in quotes")?;
            self.expect(':', &format!("expected ':' after {name:?}"))?;

            match name.as_str() {
                "key" if key.is_none() => {
                    self.skip_space();
                    let begin = self.at;
                    let text = self.string("the key must be a string in quotes")?;
                    check_key(text.as_bytes(), begin)?;
                    key = Some(text);
                }
                "value" if !has_value => {
                    self.value(0)?;
                    has_value = true;
                }
                "key" | "value" => return Err((at, format!("\"{name}\" appears twice"))),
                _ => return Err((at, "unknown member; expected \"key\" or \"value\"".into())),
            }
            self.separator('}')?;
        }

        self.end()?;
        match (key, has_value) {
            (Some(key), true) => Ok(Line { key, json: self.json }),
            (None, _) => Err((begin, "missing \"key\"".into())),
            (_, false) => Err((begin, "missing \"value\"".into())),
        }
    }

    /// Parses a value at nesting level `depth`. Recursion is bounded by `DOCUMENT_DEPTH_MAX`.
    fn value(&mut self, depth: usize) -> Result<(), Failure> {
        self.skip_space();
        match self.peek() {
            Some('{' | '[') if depth >= DOCUMENT_DEPTH_MAX => {
                Err((self.at, format!("nesting exceeds {DOCUMENT_DEPTH_MAX} levels; flatten the value, or store it as bytes")))
            }
            Some('{') => self.map(depth + 1, |_, _, _| {}),
            Some('[') => self.array(depth),
            Some('\'' | '"') => {
                let text = self.string("expected a string")?;
                push_string(&mut self.json, &text);
                Ok(())
            }
            Some('-' | '+' | '.' | '0'..='9') => self.number(),
            Some(c) if c.is_alphabetic() => self.word(),
            Some(c) => Err((self.at, format!("expected a value, found {c:?}"))),
            None => Err((self.at, "expected a value, found end of line".into())),
        }
    }

    /// Parses an object whose members are at level `depth`, and passes the fields of each [`Member`] to `visit`.
    fn map(&mut self, depth: usize, mut visit: impl FnMut(&str, usize, Range<usize>)) -> Result<(), Failure> {
        self.expect('{', "expected '{'")?;
        self.json.push('{');

        let mut names = BTreeSet::new();
        while !self.consume_close('}') {
            let begin = self.at;
            let name = self.string("expected the next name in quotes, or '}'")?;
            if !names.is_empty() {
                self.json.push(',');
            }
            push_string(&mut self.json, &name);

            self.expect(':', "expected ':' after the name")?;
            self.json.push(':');
            if names.contains(&name) {
                return Err((begin, "duplicate member name".into()));
            }

            let start = self.json.len();
            self.value(depth)?;
            visit(&name, begin, start..self.json.len());
            names.insert(name);
            self.separator('}')?;
        }

        self.json.push('}');
        Ok(())
    }

    fn array(&mut self, depth: usize) -> Result<(), Failure> {
        self.expect('[', "expected '['")?;
        self.json.push('[');
        let mut first = true;
        while !self.consume_close(']') {
            if !first {
                self.json.push(',');
            }
            first = false;
            self.value(depth + 1)?;
            self.separator(']')?;
        }
        self.json.push(']');
        Ok(())
    }

    /// Copies a JSON number verbatim.
    fn number(&mut self) -> Result<(), Failure> {
        let is_part = |c: char| c.is_alphanumeric() || matches!(c, '+' | '-' | '.' | '_');
        let rest = &self.text[self.at..];
        let text = &rest[..rest.find(|c| !is_part(c)).unwrap_or(rest.len())];
        if !is_json_number(text) {
            return Err((self.at, format!("{} is not a valid JSON number; quote it if it is a string", abbreviate(text))));
        }
        self.json.push_str(text);
        self.at += text.len();
        Ok(())
    }

    fn word(&mut self) -> Result<(), Failure> {
        let rest = &self.text[self.at..];
        let word = &rest[..rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len())];
        self.json.push_str(match word {
            "true" | "True" => "true",
            "false" | "False" => "false",
            "null" | "None" => "null",
            _ => return Err((self.at, format!("{} is not a valid value; quote it if it is a string", abbreviate(word)))),
        });
        self.at += word.len();
        Ok(())
    }

    /// Parses a single- or double-quoted string.
    fn string(&mut self, message: &str) -> Result<String, Failure> {
        self.skip_space();
        let begin = self.at;
        let quote = match self.next_char() {
            Some(quote @ ('\'' | '"')) => quote,
            _ => return Err((begin, message.into())),
        };

        let mut text = String::new();
        loop {
            let at = self.at;
            match self.next_char() {
                None => return Err((begin, "unterminated string".into())),
                Some(c) if c == quote => return Ok(text),
                Some('\\') => text.push(self.escape(at)?),
                Some(c) => text.push(c),
            }
        }
    }

    /// Parses the escape whose backslash is at `begin`: JSON's escapes, `\'`, and Python's `\x` and `\U`.
    fn escape(&mut self, begin: usize) -> Result<char, Failure> {
        let bad = |reason: &str| (begin, reason.to_string());
        let code = match self.next_char() {
            Some(c @ ('\'' | '"' | '\\' | '/')) => return Ok(c),
            Some('n') => return Ok('\n'),
            Some('t') => return Ok('\t'),
            Some('r') => return Ok('\r'),
            Some('b') => return Ok('\u{8}'),
            Some('f') => return Ok('\u{c}'),
            Some('x') => self.hex(2).ok_or_else(|| bad("\\x needs two hexadecimal digits"))?,
            Some('U') => self.hex(8).ok_or_else(|| bad("\\U needs eight hexadecimal digits"))?,
            Some('u') => {
                let code = self.hex(4).ok_or_else(|| bad("\\u needs four hexadecimal digits"))?;
                if !(0xd800..0xdc00).contains(&code) {
                    code
                } else {
                    let pair = if self.next_char() == Some('\\') && self.next_char() == Some('u') { self.hex(4) } else { None };
                    let low = pair.filter(|low| (0xdc00..0xe000).contains(low));
                    let low = low.ok_or_else(|| bad("unpaired surrogate; expected a following \\uDC00 to \\uDFFF"))?;
                    0x1_0000 + ((code - 0xd800) << 10) + (low - 0xdc00)
                }
            }
            _ => return Err(bad("unknown escape; use \\\\ for a backslash")),
        };
        char::from_u32(code).ok_or_else(|| bad("invalid Unicode code point"))
    }

    fn hex(&mut self, digits: usize) -> Option<u32> {
        (0..digits).try_fold(0, |code: u32, _| Some(code.checked_mul(16)? + self.next_char()?.to_digit(16)?))
    }

    /// Consumes the separator after a member. A closing bracket is accepted but not consumed.
    fn separator(&mut self, close: char) -> Result<(), Failure> {
        self.skip_space();
        match self.peek() {
            Some(',' | ';') => self.at += 1,
            Some(c) if c == close => {}
            Some(c) => return Err((self.at, format!("expected ',' or '{close}', found {c:?}"))),
            None => return Err((self.at, format!("expected ',' or '{close}', found end of line"))),
        }
        Ok(())
    }

    /// Consumes the closing bracket if it is next.
    fn consume_close(&mut self, close: char) -> bool {
        self.skip_space();
        let is_close = self.peek() == Some(close);
        self.at += usize::from(is_close);
        is_close
    }

    fn expect(&mut self, expected: char, message: &str) -> Result<(), Failure> {
        self.skip_space();
        match self.peek() {
            Some(c) if c == expected => self.at += c.len_utf8(),
            _ => return Err((self.at, message.into())),
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), Failure> {
        self.skip_space();
        match self.peek() {
            None => Ok(()),
            Some(c) => Err((self.at, format!("unexpected {c:?} after the value; use one line per record"))),
        }
    }

    fn peek(&self) -> Option<char> {
        self.text[self.at..].chars().next()
    }

    fn next_char(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.at += next.len_utf8();
        Some(next)
    }

    fn skip_space(&mut self) {
        let rest = &self.text[self.at..];
        self.at += rest.len() - rest.trim_start().len();
    }
}

/// Appends a JSON string literal.
pub(super) fn push_string(json: &mut String, text: &str) {
    if text.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
        json.push_str(&serde_json::Value::from(text).to_string());
    } else {
        json.extend(["\"", text, "\""]);
    }
}

pub(super) fn check_key(key: &[u8], begin: usize) -> Result<(), Failure> {
    match key.len() {
        0 => Err((begin, "a key must not be empty".into())),
        1..=KEY_BYTES_MAX => Ok(()),
        bytes => Err((begin, format!("the key has {bytes} bytes; at most {KEY_BYTES_MAX} are allowed"))),
    }
}

/// Truncates a token for an error message.
fn abbreviate(word: &str) -> String {
    let begin: String = word.chars().take(24).collect();
    if begin.len() < word.len() { format!("{begin}…") } else { begin }
}

/// The number grammar of RFC 8259: `-? (0 | 1-9 digits) (. digits)? (e ±? digits)?`.
fn is_json_number(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent.strip_prefix(['+', '-']).unwrap_or(exponent))),
        None => (unsigned, None),
    };
    let (integer, fraction) = match mantissa.split_once('.') {
        Some((integer, fraction)) => (integer, Some(fraction)),
        None => (mantissa, None),
    };

    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    digits(integer) && (integer == "0" || !integer.starts_with('0')) && fraction.is_none_or(digits) && exponent.is_none_or(digits)
}

#[cfg(test)]
mod tests;
