//! Parser for the records of `load`, which are objects or pairs of a key and a value:
//!
//! ```text
//! {"key": "key1", "value": {"name": {"age": 22}, "city": "Rome"}}
//! 'key1' : {'name': {'age': 22}, 'city': 'Rome'}
//! ```
//!
//! Both accept single- or double-quoted strings, `,` or `;` between members (and after the last), whitespace between tokens, and
//! Python's `True`, `False` and `None` as well as the JSON literals. Numbers use JSON syntax and are preserved verbatim.
//! Nesting deeper than `limits::DOCUMENT_DEPTH_MAX` and duplicate member names are errors.

use crate::limits::{DOCUMENT_DEPTH_MAX, KEY_BYTES_MAX};
use serde::de::IgnoredAny;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

/// Byte offset and error message.
pub type Failure = (usize, String);

/// An object in the syntax of a line's value.
pub(super) struct Object<'a> {
    /// The whole object as compact JSON.
    pub(super) json: String,
    pub(super) members: Vec<Member<'a>>,
}

pub(super) struct Member<'a> {
    pub(super) name: Cow<'a, str>,
    /// Byte offset of the name in the input.
    pub(super) at: usize,
    /// The value's place in [`Object::json`].
    pub(super) value: Range<usize>,
}

/// Parses `'key' : value` into the key, and the value as compact JSON.
pub(super) fn parse_pair(text: &str) -> Result<(String, String), Failure> {
    let mut parser = Parser::new(text);
    parser.skip_space();
    let begin = parser.at;
    let key = parser.string("expected a quoted key or {\"key\": …, \"value\": …}; for a table, pass --key COLUMN")?;
    check_key(key.as_bytes(), begin)?;
    parser.expect(':', "expected ':' after the key")?;
    parser.value(0)?;
    parser.end()?;
    Ok((key.into_owned(), parser.json))
}

/// Parses an object whose members are at nesting level `depth` of a document.
pub(super) fn parse_object(text: &str, depth: usize) -> Result<Object<'_>, Failure> {
    let mut parser = Parser::new(text);
    let mut members = Vec::new();
    parser.map(depth, Some(&mut members))?;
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

/// Decodes the escapes of a string that has no quotes around it.
pub(super) fn unescape(text: &str) -> Result<String, Failure> {
    let mut parser = Parser::new(text);
    while let Some(c) = parser.next_char() {
        let c = if c == '\\' { parser.escape(parser.at - 1)? } else { c };
        parser.json.push(c);
    }
    Ok(parser.json)
}

struct Parser<'a> {
    text: &'a str,
    /// Byte offset of the next character.
    at: usize,
    /// JSON output for the value parsed so far.
    json: String,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Parser<'a> {
        Parser { text, at: 0, json: String::with_capacity(text.len()) }
    }

    /// Parses a value at nesting level `depth`. Recursion is bounded by `DOCUMENT_DEPTH_MAX`.
    fn value(&mut self, depth: usize) -> Result<(), Failure> {
        self.skip_space();
        match self.peek() {
            Some('{' | '[') if depth >= DOCUMENT_DEPTH_MAX => {
                Err((self.at, format!("nesting exceeds {DOCUMENT_DEPTH_MAX} levels; flatten the value, or store it as bytes")))
            }
            Some('{') => self.map(depth + 1, None),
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

    /// Parses an object whose members are at level `depth`, and lists them in `members`.
    fn map(&mut self, depth: usize, mut members: Option<&mut Vec<Member<'a>>>) -> Result<(), Failure> {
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
            if let Some(members) = &mut members {
                members.push(Member { name: name.clone(), at: begin, value: start..self.json.len() });
            }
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
        if serde_json::from_str::<IgnoredAny>(text).is_err() {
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
    fn string(&mut self, message: &str) -> Result<Cow<'a, str>, Failure> {
        self.skip_space();
        let begin = self.at;
        let quote = match self.next_char() {
            Some(quote @ ('\'' | '"')) => quote as u8,
            _ => return Err((begin, message.into())),
        };

        let mut text = Cow::Borrowed("");
        loop {
            let rest = &self.text[self.at..];
            let length = memchr::memchr2(quote, b'\\', rest.as_bytes()).ok_or_else(|| (begin, "unterminated string".into()))?;
            text += &rest[..length];
            self.at += length + 1;
            if rest.as_bytes()[length] == quote {
                return Ok(text);
            }
            text.to_mut().push(self.escape(self.at - 1)?);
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

#[cfg(test)]
mod tests;
