//! A JSON parser that splits objects into members and keeps all other values as text.
//!
//! `serde_json::Value` is unsuitable: it rounds numbers, and misreads objects that have one of its private member names. String
//! escapes are still handled by serde_json.

use super::DocumentError;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX};
use bytes::Bytes;
use std::borrow::Cow;
use std::ops::Range;

/// A JSON value. Ranges index into `Parsed::texts`.
#[derive(Debug)]
pub(super) enum Json<'a> {
    /// A string, number, `true`, `false` or `null`.
    Scalar(Range<usize>),
    /// An entire array.
    Array(Range<usize>),
    /// Members sorted by name, without duplicates.
    Object(Vec<(Cow<'a, str>, Json<'a>)>),
}

/// A parsed JSON text.
#[derive(Debug)]
pub(super) struct Parsed<'a> {
    pub(super) root: Json<'a>,
    /// The text of all scalars and arrays, without whitespace.
    pub(super) texts: Bytes,
}

/// The text without a leading UTF-8 byte order mark, which a JSON parser may ignore (RFC 8259, section 8.1).
pub fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

/// Parses a JSON text to be stored at a path of the given depth.
pub(super) fn parse(text: &[u8], depth: usize) -> Result<Parsed<'_>, DocumentError> {
    parse_with(text, depth, |parser| parser.value()).map(|(root, texts)| Parsed { root, texts })
}

/// A JSON text in the form that a read returns it, so that equal documents have equal bytes.
pub(crate) fn normalize(text: &[u8]) -> Result<Bytes, DocumentError> {
    parse_with(text, 0, |parser| parser.text()).map(|((), texts)| texts)
}

/// Parses a whole text with `root`. Returns its result and the parser's output buffer.
fn parse_with<'a, T>(
    text: &'a [u8],
    depth: usize,
    root: impl FnOnce(&mut Parser<'a>) -> Result<T, DocumentError>,
) -> Result<(T, Bytes), DocumentError> {
    let text = strip_bom(text);
    if text.len() > DOCUMENT_BYTES_MAX {
        return Err(DocumentError::TooLarge { bytes: text.len() });
    }

    let mut parser = Parser { text, offset: 0, texts: Vec::with_capacity(text.len()), depth };
    if let Err(error) = std::str::from_utf8(text) {
        parser.offset = error.valid_up_to();
        return Err(parser.syntax_error("bytes that are not UTF-8"));
    }

    let root = root(&mut parser)?;
    match parser.peek() {
        None => Ok((root, parser.texts.into())),
        Some(_) => Err(parser.syntax_error("trailing characters after the value")),
    }
}

struct Parser<'a> {
    text: &'a [u8],
    offset: usize,
    /// Output buffer for the text of scalars and arrays.
    texts: Vec<u8>,
    /// Current nesting depth.
    depth: usize,
}

impl<'a> Parser<'a> {
    /// Parses the next value. The document depth limit bounds the recursion.
    fn value(&mut self) -> Result<Json<'a>, DocumentError> {
        let start = self.texts.len();
        match self.peek() {
            Some(b'{') => {
                let mut members = Vec::new();
                self.members(|parser, name| {
                    members.push((name, parser.value()?));
                    Ok(())
                })?;
                Ok(Json::Object(sort_and_dedup(members)))
            }
            Some(b'[') => {
                self.array_text()?;
                Ok(Json::Array(start..self.texts.len()))
            }
            _ => {
                self.scalar_text()?;
                Ok(Json::Scalar(start..self.texts.len()))
            }
        }
    }

    /// Appends the next value's normalized text to `texts`.
    fn text(&mut self) -> Result<(), DocumentError> {
        match self.peek() {
            Some(b'{') => self.object_text(),
            Some(b'[') => self.array_text(),
            _ => self.scalar_text(),
        }
    }

    fn object_text(&mut self) -> Result<(), DocumentError> {
        let start = self.texts.len();
        let mut members = Vec::new();
        self.members(|parser, name| {
            let value = parser.texts.len() - start;
            parser.text()?;
            members.push((name, value..parser.texts.len() - start));
            Ok(())
        })?;

        let values = self.texts.split_off(start);
        self.texts.push(b'{');
        for (index, (name, value)) in sort_and_dedup(members).into_iter().enumerate() {
            if index > 0 {
                self.texts.push(b',');
            }
            write_string(&name, &mut self.texts);
            self.texts.push(b':');
            self.texts.extend(&values[value]);
        }
        self.texts.push(b'}');
        Ok(())
    }

    fn array_text(&mut self) -> Result<(), DocumentError> {
        self.open()?;
        self.texts.push(b'[');

        if self.peek() != Some(b']') {
            loop {
                self.text()?;
                match self.peek() {
                    Some(b',') => self.texts.push(b','),
                    Some(b']') => break,
                    _ => return Err(self.syntax_error("expected `,` or `]` after an array element")),
                }
                self.offset += 1;
            }
        }

        self.texts.push(b']');
        self.close();
        Ok(())
    }

    /// Parses an object. `member` is called with each name and must consume the value.
    fn members(
        &mut self,
        mut member: impl FnMut(&mut Self, Cow<'a, str>) -> Result<(), DocumentError>,
    ) -> Result<(), DocumentError> {
        self.open()?;

        if self.peek() != Some(b'}') {
            loop {
                if self.peek() != Some(b'"') {
                    return Err(self.syntax_error("expected a quoted member name"));
                }
                let token = self.string_token()?;
                let name = self.decode_string(token)?;
                if self.peek() != Some(b':') {
                    return Err(self.syntax_error("expected `:` after a member name"));
                }
                self.offset += 1;

                member(self, name)?;
                match self.peek() {
                    Some(b',') => self.offset += 1,
                    Some(b'}') => break,
                    _ => return Err(self.syntax_error("expected `,` or `}` after an object member")),
                }
            }
        }

        self.close();
        Ok(())
    }

    fn open(&mut self) -> Result<(), DocumentError> {
        if self.depth == DOCUMENT_DEPTH_MAX {
            let (line, column) = self.line_and_column();
            return Err(DocumentError::TooDeep { line, column });
        }

        self.depth += 1;
        self.offset += 1;
        Ok(())
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.offset += 1;
    }

    fn scalar_text(&mut self) -> Result<(), DocumentError> {
        match self.peek() {
            None => Err(self.syntax_error("unexpected end of input")),
            Some(b'"') => {
                let token = self.string_token()?;
                if memchr::memchr(b'\\', &self.text[token.clone()]).is_some() {
                    let string = self.decode_string(token)?;
                    write_string(&string, &mut self.texts);
                } else {
                    self.texts.extend(&self.text[token]);
                }
                Ok(())
            }
            Some(b'-' | b'0'..=b'9') => self.number_text(),
            Some(_) => {
                let rest = &self.text[self.offset..];
                let literal = [&b"true"[..], b"false", b"null"].into_iter().find(|literal| rest.starts_with(literal));
                let literal = literal.ok_or_else(|| self.syntax_error("expected a value"))?;
                self.offset += literal.len();
                self.texts.extend(literal);
                Ok(())
            }
        }
    }

    /// Parses an optional `-`, an integer without leading zeros, and an optional fraction and exponent.
    fn number_text(&mut self) -> Result<(), DocumentError> {
        let start = self.offset;
        self.skip(|byte| byte == b'-', 1);
        match self.byte() {
            Some(b'0') => self.offset += 1,
            _ => self.digits()?,
        }

        if self.skip(|byte| byte == b'.', 1) == 1 {
            self.digits()?;
        }
        if self.skip(|byte| matches!(byte, b'e' | b'E'), 1) == 1 {
            self.skip(|byte| matches!(byte, b'+' | b'-'), 1);
            self.digits()?;
        }

        if self.byte().is_some_and(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'+' | b'-' | b'_')) {
            return Err(self.syntax_error("invalid number"));
        }

        self.texts.extend(&self.text[start..self.offset]);
        Ok(())
    }

    fn digits(&mut self) -> Result<(), DocumentError> {
        match self.skip(|byte| byte.is_ascii_digit(), usize::MAX) {
            0 => Err(self.syntax_error("expected a digit")),
            _ => Ok(()),
        }
    }

    /// Consumes a string and returns its range, including the quotes.
    fn string_token(&mut self) -> Result<Range<usize>, DocumentError> {
        let start = self.offset;
        self.offset += 1;

        loop {
            self.offset += literal_bytes(&self.text[self.offset..]);
            match self.byte() {
                Some(b'"') => break,
                Some(b'\\') => self.offset = (self.offset + 2).min(self.text.len()),
                Some(_) => return Err(self.syntax_error("unescaped control character in a string")),
                None => {
                    self.offset = start;
                    return Err(self.syntax_error("unterminated string"));
                }
            }
        }

        self.offset += 1;
        Ok(start..self.offset)
    }

    fn decode_string(&mut self, token: Range<usize>) -> Result<Cow<'a, str>, DocumentError> {
        let inner = &self.text[token.start + 1..token.end - 1];
        if !inner.contains(&b'\\') {
            return Ok(String::from_utf8_lossy(inner));
        }

        serde_json::from_slice(&self.text[token.clone()]).map(Cow::Owned).map_err(|error| {
            // A string has no line breaks, so serde_json's column is a byte offset into it.
            self.offset = (token.start + error.column()).saturating_sub(1).clamp(token.start, token.end);
            self.syntax_error("invalid escape in a string")
        })
    }

    /// Consumes up to `limit` matching bytes and returns their count.
    fn skip(&mut self, predicate: impl Fn(u8) -> bool, limit: usize) -> usize {
        let count = self.text[self.offset..].iter().take(limit).take_while(|byte| predicate(**byte)).count();
        self.offset += count;
        count
    }

    fn byte(&self) -> Option<u8> {
        self.text.get(self.offset).copied()
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn peek(&mut self) -> Option<u8> {
        self.skip(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'), usize::MAX);
        self.byte()
    }

    fn syntax_error(&self, what: &'static str) -> DocumentError {
        let (line, column) = self.line_and_column();
        DocumentError::Syntax { what, line, column }
    }

    /// The current line and column (in characters), both 1-based.
    fn line_and_column(&self) -> (usize, usize) {
        let before = &self.text[..self.offset];
        let line = before.iter().rposition(|byte| *byte == b'\n').map_or(0, |offset| offset + 1);
        let characters = before[line..].iter().filter(|byte| **byte & 0xc0 != 0x80).count();
        (before.iter().filter(|byte| **byte == b'\n').count() + 1, characters + 1)
    }
}

/// Sorts members by name; the last duplicate wins.
fn sort_and_dedup<T>(mut members: Vec<(Cow<'_, str>, T)>) -> Vec<(Cow<'_, str>, T)> {
    members.sort_by(|a, b| a.0.cmp(&b.0));
    // The sort is stable and `dedup_by` keeps the first of each run, so reverse around it.
    members.reverse();
    members.dedup_by(|a, b| a.0 == b.0);
    members.reverse();
    members
}

/// Appends a string as JSON text.
pub(crate) fn write_string(string: &str, out: &mut Vec<u8>) {
    if !write_literal(string.as_bytes(), out) {
        serde_json::to_writer(out, string).expect("writing to a Vec cannot fail");
    }
}

/// Appends UTF-8 text in quotes, and returns true, unless it needs an escape.
#[inline]
pub(super) fn write_literal(text: &[u8], out: &mut Vec<u8>) -> bool {
    if literal_bytes(text) < text.len() {
        return false;
    }

    out.push(b'"');
    out.extend_from_slice(text);
    out.push(b'"');
    true
}

/// The length of the longest prefix that needs no escape in a JSON string.
fn literal_bytes(text: &[u8]) -> usize {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let is_literal = |byte: &u8| *byte >= 0x20 && *byte != b'"' && *byte != b'\\';

    // Tests eight bytes at once. A subtraction sets the top bit of an ASCII byte only if some byte is below the subtrahend.
    let is_literal_word = |word: u64| {
        let equals = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
        (word.wrapping_sub(ONES * 0x20) | equals(b'"') | equals(b'\\')) & !word & (ONES * 0x80) == 0
    };

    let (words, _) = text.as_chunks();
    let tested = size_of::<u64>() * words.iter().take_while(|word| is_literal_word(u64::from_ne_bytes(**word))).count();
    tested + text[tested..].iter().take_while(|byte| is_literal(byte)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_character_at_any_position_is_written_and_parsed_as_serde_json_does() {
        for character in ('\0'..='\u{100}').chain(['\u{10FFFF}']) {
            for position in 0..=34 {
                let string = format!("{}{character}{}", "a".repeat(position), "b".repeat(34 - position));
                let mut written = Vec::new();
                write_string(&string, &mut written);

                assert_eq!(written, serde_json::to_vec(&string).unwrap());
                assert_eq!(normalize(&written).unwrap(), written);
            }
        }
    }
}
