//! Splits JSON arrays, and objects that span lines, into records. It only matches quotes and brackets.

use super::position::Position;
use super::text::TextReader;
use super::{InputError, RECORD_BYTES_MAX};
use std::io::BufRead;

pub(super) struct JsonStream<'a> {
    input: TextReader<'a>,
    pub(super) position: Position,
    pub(super) is_in_array: bool,
}

impl<'a> JsonStream<'a> {
    pub(super) fn new(input: TextReader<'a>) -> JsonStream<'a> {
        JsonStream { input, position: Position::line_start(1), is_in_array: false }
    }

    /// Reads a record, keeping at most `RECORD_BYTES_MAX + 1` bytes. Returns its position, or `None` at the end of the input.
    pub(super) fn read(&mut self, record: &mut Vec<u8>) -> Result<Option<Position>, InputError> {
        record.clear();
        if !self.skip_to_record()? {
            return Ok(None);
        }

        let start = self.position;
        let mut nesting = Nesting::default();
        let is_complete = self.consume_while(|byte| {
            let is_part = nesting.accepts(byte);
            if is_part && record.len() <= RECORD_BYTES_MAX {
                record.push(byte);
            }
            is_part
        })?;

        if nesting.quote.is_some() && is_complete {
            let reason = "a string is not closed on its line; add the missing quote, or write a line break as \\n";
            return Err(InputError::at(self.position.line, reason));
        }
        if nesting.depth > 0 || nesting.quote.is_some() {
            let reason = "the record that starts here never ends; the file is truncated, or a closing bracket is missing";
            return Err(InputError::at(start.line, reason));
        }
        Ok(Some(start))
    }

    /// Skips white space, commas, comment lines and the brackets of top-level arrays. False at the end of the input.
    fn skip_to_record(&mut self) -> Result<bool, InputError> {
        loop {
            let mut next = 0;
            let has_next = self.consume_while(|byte| {
                next = byte;
                byte.is_ascii_whitespace() || byte == b','
            })?;

            match (has_next.then_some(next), self.is_in_array) {
                (None, false) => return Ok(false),
                (None, true) => {
                    let reason = "the array has no closing ']'; the file is truncated, or a record has an extra opening bracket";
                    return Err(InputError::at(self.position.lines(), reason));
                }
                (Some(b'#' | b'/'), _) => self.skip_comment()?,
                (Some(b'['), false) | (Some(b']'), true) => {
                    self.is_in_array = !self.is_in_array;
                    self.position.advance(next);
                    self.input.consume(1);
                }
                (Some(b'{'), _) => return Ok(true),
                (Some(_), true) if next != b'}' => return Ok(true),
                (Some(_), _) => return Err(self.stray_text(self.position)),
            }
        }
    }

    fn skip_comment(&mut self) -> Result<(), InputError> {
        let start = self.position;
        let mut prefix = Vec::new();
        self.consume_while(|byte| {
            if prefix.len() < 2 {
                prefix.push(byte);
            }
            !matches!(byte, b'\n' | b'\r')
        })?;
        if matches!(prefix[..], [b'#', ..] | [b'/', b'/']) { Ok(()) } else { Err(self.stray_text(start)) }
    }

    fn stray_text(&self, at: Position) -> InputError {
        let expected = if self.is_in_array { "an object or ']'" } else { "an object or an array" };
        InputError::at(at.line, format!("column {}: expected {expected}; remove the text that is not JSON", at.column))
    }

    /// Consumes bytes up to the first that `accept` refuses. False if the input ends first.
    fn consume_while(&mut self, mut accept: impl FnMut(u8) -> bool) -> Result<bool, InputError> {
        loop {
            let buffer = self.input.fill_buf().map_err(|error| InputError::at(self.position.line, error))?;
            let count = buffer.iter().take_while(|byte| accept(**byte)).count();
            let available = buffer.len();
            self.position = self.position.after(&buffer[..count]);
            self.input.consume(count);
            if count < available || available == 0 {
                return Ok(available > 0);
            }
        }
    }
}

/// The open brackets and quote of one value.
#[derive(Default)]
struct Nesting {
    depth: u64,
    quote: Option<u8>,
    is_escaped: bool,
    is_closed: bool,
}

impl Nesting {
    /// False if the value ends before `byte`. A line break ends it inside a string too, which locates a missing quote.
    fn accepts(&mut self, byte: u8) -> bool {
        match (self.quote, byte) {
            _ if self.is_closed => return false,
            (Some(_), b'\n' | b'\r') => return false,
            (Some(_), _) if self.is_escaped => self.is_escaped = false,
            (Some(_), b'\\') => self.is_escaped = true,
            (Some(quote), _) if byte == quote => self.quote = None,
            (None, b'"' | b'\'') => self.quote = Some(byte),
            (None, b'{' | b'[') => self.depth += 1,
            (None, b',' | b']' | b'}' | b'\n' | b'\r') if self.depth == 0 => return false,
            (None, b'}' | b']') => {
                self.depth -= 1;
                self.is_closed = self.depth == 0;
            }
            _ => {}
        }
        true
    }
}
