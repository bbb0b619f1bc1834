//! Splits a table into rows of cells.
//!
//! The `csv` crate accepts any input: after a stray quote it joins the following rows into one cell, however long. So the source
//! text of each row is kept, to bound its size, check its quotes and count its lines.

use super::header::csv_builder;
use super::position::Position;
use super::text::{INVALID_TEXT, TextReader};
use super::{InputError, Malformed, Options, RECORD_BYTES_MAX};
use csv::ByteRecord;
use std::io::{self, Read};

const QUOTING_ADVICE: &str = "write a quote inside quotes as \"\", or pass --no-quoting if quotes are ordinary text";

pub(super) struct Rows<'a> {
    reader: csv::Reader<Recorder<'a>>,
    is_quoting: bool,
    /// The position after the current row.
    pub(super) position: Position,
    /// The line on which the current row starts.
    pub(super) line: u64,
    record: ByteRecord,
    /// The source text of the current row, without line terminators around it.
    source: Vec<u8>,
}

pub(super) struct Cell<'a> {
    pub(super) text: &'a str,
    pub(super) is_quoted: bool,
}

impl<'a> Rows<'a> {
    pub(super) fn new(input: TextReader<'a>, delimiter: u8, options: &Options) -> Rows<'a> {
        let reader = csv_builder(delimiter, options).from_reader(Recorder { input, text: Vec::new(), start: 0 });
        let position = Position::line_start(1);
        let record = ByteRecord::new();
        Rows { reader, is_quoting: !options.no_quoting, position, line: 1, record, source: Vec::new() }
    }

    /// Moves to the next row. False at the end of the input.
    pub(super) fn advance(&mut self) -> Result<bool, InputError> {
        let offset = self.reader.position().byte();
        let result = self.reader.read_byte_record(&mut self.record);
        let length = (self.reader.position().byte() - offset) as usize;
        let text = self.reader.get_mut().take_text(length);

        // The parser skips a byte order mark at the start, where there can be a second one.
        let text = if offset == 0 { crate::vclock::strip_bom(text) } else { text };
        let (empty_lines, row) = text.split_at(text.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count());
        let start = self.position.after(empty_lines);
        self.line = start.line;
        self.position = start.after(row);

        self.source.clear();
        self.source.extend(row.strip_suffix(b"\n").or(row.strip_suffix(b"\r")).unwrap_or(row));
        result.map_err(|error| InputError::at(self.line, error))
    }

    /// True if the current row has only white space and delimiters.
    pub(super) fn is_blank(&self) -> bool {
        self.record.as_slice().trim_ascii().is_empty()
    }

    /// The cells of the current row. A quoting error is fatal if it leaves in doubt where the next row starts.
    pub(super) fn cells(&self) -> Result<Result<Vec<Cell<'_>>, Malformed>, InputError> {
        let mut cells = Vec::with_capacity(self.record.len());
        let mut source = &self.source[..];
        if let Err(error) = std::str::from_utf8(source) {
            return Err(InputError::at(Position::line_start(self.line).after(&source[..error.valid_up_to()]).line, INVALID_TEXT));
        }

        for (field, column) in self.record.iter().zip(1..) {
            let mut text = std::str::from_utf8(field).map_err(|_| InputError::at(self.line, INVALID_TEXT))?;
            let is_quoted = self.is_quoting && source.starts_with(b"\"");
            let mut length = field.len();
            if is_quoted {
                let Some((quoted_bytes, text_bytes)) = quoted_length(source) else {
                    return Err(InputError::at(
                        self.line,
                        format!("the quote that opens column {column} is never closed; {QUOTING_ADVICE}"),
                    ));
                };

                // The parser appends anything that follows the closing quote.
                let Some((inside, spaces)) = text.split_at_checked(text_bytes).filter(|(_, after)| after.trim().is_empty()) else {
                    let reason = format!("text follows the closing quote; {QUOTING_ADVICE}");
                    return match memchr::memchr2(b'\n', b'\r', &self.source) {
                        Some(_) => Err(InputError::at(self.line, format!("column {column}: a quote is not closed, or {reason}"))),
                        None => Ok(Err(Malformed { line: self.line, column, reason })),
                    };
                };
                text = inside;
                length = quoted_bytes + spaces.len();
            }

            source = source.get(length + 1..).unwrap_or_default();
            cells.push(Cell { text, is_quoted });
        }
        Ok(Ok(cells))
    }
}

/// The length of the quoted text at the start of `source`, with and without its quotes and escapes. `None` if it is not closed.
fn quoted_length(source: &[u8]) -> Option<(usize, usize)> {
    let mut at = 1;
    let mut escapes = 0;
    loop {
        at += memchr::memchr(b'"', &source[at..])? + 1;
        if source.get(at) != Some(&b'"') {
            return Some((at, at - escapes - 2));
        }
        at += 1;
        escapes += 1;
    }
}

/// Keeps the bytes that the parser has read until they are taken.
struct Recorder<'a> {
    input: TextReader<'a>,
    text: Vec<u8>,
    /// The offset in `text` of the first byte that has not been taken.
    start: usize,
}

impl Recorder<'_> {
    fn take_text(&mut self, length: usize) -> &[u8] {
        self.start += length;
        &self.text[self.start - length..self.start]
    }
}

impl Read for Recorder<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.text.drain(..std::mem::take(&mut self.start));
        if self.text.len() > RECORD_BYTES_MAX {
            let advice = "close any open quote, or remove the row and store its value with `henge put -f`";
            return Err(io::Error::other(format!("the row exceeds the limit of {RECORD_BYTES_MAX} bytes; {advice}")));
        }

        let count = self.input.read(out)?;
        self.text.extend(&out[..count]);
        Ok(count)
    }
}
