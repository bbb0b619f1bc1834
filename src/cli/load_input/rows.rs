//! Splits a table into rows of cells.
//!
//! The `csv` crate does not fit. It knows escapes only inside quotes, and it accepts any input: after a stray quote it joins the
//! following rows into one cell, however long.

use super::position::Position;
use super::text::INVALID_TEXT;
use super::{InputError, Malformed, RECORD_BYTES_MAX};
use std::io::BufRead;

/// The reason to give for [`Cell::has_misplaced_quote`].
pub(super) const MISPLACED_QUOTE: &str = "a space precedes the opening quote; remove the spaces after the delimiters";

/// The characters that structure a table. All are ASCII.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) is_quoting: bool,
    /// Makes a quote, a delimiter, a line break or itself ordinary text. Before any other character, it is text too.
    pub(super) escape: Option<u8>,
}

pub(super) struct Rows<'a> {
    input: Box<dyn BufRead + 'a>,
    /// The position after the current row.
    pub(super) position: Position,
    /// The line on which the current row starts.
    pub(super) line: u64,
    row: Row,
}

pub(super) struct Cell<'a> {
    pub(super) text: &'a str,
    pub(super) is_quoted: bool,
    /// True if it would be quoted without the spaces at its start.
    pub(super) has_misplaced_quote: bool,
}

/// The row that is being read.
struct Row {
    dialect: Dialect,
    /// As in the input, without line breaks around it.
    source: Vec<u8>,
    /// The text of all cells, without quotes and escapes.
    text: Vec<u8>,
    /// The finished cells.
    ends: Vec<CellEnd>,
    state: State,
    /// True if the latest byte was an escape, whose meaning depends on the next.
    follows_escape: bool,
    /// True after an escaped CR. The escape also covers an LF that follows it.
    follows_escaped_return: bool,
}

struct CellEnd {
    /// The offset in `Row::source` of the delimiter after the cell.
    source: usize,
    /// The offset in `Row::text` after the cell.
    text: usize,
    state: State,
}

/// The place within a cell.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Unquoted,
    Quoted,
    /// After the quote that closed the cell at this offset in `Row::text`.
    Closed(usize),
}

impl<'a> Rows<'a> {
    pub(super) fn new(input: impl BufRead + 'a, dialect: Dialect) -> Rows<'a> {
        let row = Row {
            dialect,
            source: Vec::new(),
            text: Vec::new(),
            ends: Vec::new(),
            state: State::Start,
            follows_escape: false,
            follows_escaped_return: false,
        };
        Rows { input: Box::new(input), position: Position::line_start(1), line: 1, row }
    }

    /// Moves to the next row, past any empty lines. False at the end of the input.
    pub(super) fn advance(&mut self) -> Result<bool, InputError> {
        self.row.clear();
        loop {
            let buffer = self.input.fill_buf().map_err(|error| InputError::at(self.position.line, error))?;
            let is_last = buffer.is_empty();

            let mut start = 0;
            if self.row.source.is_empty() {
                start = buffer.iter().take_while(|byte| is_line_break(**byte)).count();
                self.line = self.position.after(&buffer[..start]).line;
            }
            let end = buffer[start..].iter().position(|byte| !self.row.push(*byte));

            let length = end.map_or(buffer.len(), |end| start + end + 1);
            self.position = self.position.after(&buffer[..length]);
            self.input.consume(length);

            if self.row.source.len() > RECORD_BYTES_MAX {
                let advice = "close any open quote, or remove the row and store its value with `henge put -f`";
                return Err(InputError::at(self.line, format!("the row exceeds the limit of {RECORD_BYTES_MAX} bytes; {advice}")));
            }
            if end.is_some() || is_last {
                self.row.end_cell();
                return Ok(!self.row.source.is_empty());
            }
        }
    }

    /// True if the current row has only white space and delimiters.
    pub(super) fn is_blank(&self) -> bool {
        self.row.text.trim_ascii().is_empty()
    }

    /// The current row as it is in the input.
    pub(super) fn source(&self) -> &[u8] {
        &self.row.source
    }

    /// The text of each cell of the current row, whatever is wrong with it.
    pub(super) fn unchecked_cells(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.row.ends.iter().map(move |end| &self.row.text[std::mem::replace(&mut start, end.text)..end.text])
    }

    /// The cells of the current row. A quoting error is fatal if it leaves in doubt where the next row starts.
    pub(super) fn cells(&self) -> Result<Result<Vec<Cell<'_>>, Malformed>, InputError> {
        let Row { dialect, source, text, ends, .. } = &self.row;
        let source = str::from_utf8(source).map_err(|error| {
            InputError::at(Position::line_start(self.line).after(&source[..error.valid_up_to()]).line, INVALID_TEXT)
        })?;
        let text = str::from_utf8(text).expect("it is the source without some ASCII characters");

        let mut cells = Vec::with_capacity(ends.len());
        let mut source_start = 0;
        let mut text_start = 0;
        for (end, column) in ends.iter().zip(1..) {
            cells.push(match end.state {
                State::Start | State::Unquoted => {
                    let has_misplaced_quote = dialect.is_quoting && source[source_start..end.source].trim_start().starts_with('"');
                    Cell { text: &text[text_start..end.text], is_quoted: false, has_misplaced_quote }
                }
                State::Closed(at) if text[at..end.text].trim().is_empty() => {
                    Cell { text: &text[text_start..at], is_quoted: true, has_misplaced_quote: false }
                }
                State::Closed(_) => {
                    let reason = format!("text follows the closing quote; {}", self.quoting_advice());
                    if source.bytes().any(is_line_break) {
                        return Err(InputError::at(self.line, format!("column {column}: a quote is not closed, or {reason}")));
                    }
                    return Ok(Err(Malformed { line: self.line, column, reason }));
                }
                State::Quoted => {
                    let reason = format!("the quote that opens column {column} is never closed; {}", self.quoting_advice());
                    return Err(InputError::at(self.line, reason));
                }
            });
            (source_start, text_start) = (end.source + 1, end.text);
        }
        Ok(Ok(cells))
    }

    fn quoting_advice(&self) -> &'static str {
        if self.row.dialect.escape.is_none() && memchr::memmem::find(self.source(), br#"\""#).is_some() {
            r"if a backslash escapes quotes in this file, pass --escape '\'"
        } else {
            "write a quote inside quotes as \"\", or pass --no-quoting if quotes are ordinary text"
        }
    }
}

impl Row {
    fn clear(&mut self) {
        self.source.clear();
        self.text.clear();
        self.ends.clear();
    }

    /// Adds the next byte of the input. Returns false instead if that is the line break at the end of the row.
    fn push(&mut self, byte: u8) -> bool {
        let Dialect { delimiter, is_quoting, escape } = self.dialect;
        let is_quote = is_quoting && byte == b'"';
        let is_escape = escape == Some(byte);
        let is_special = byte == b'"' || byte == delimiter || is_line_break(byte) || is_escape;
        let is_escaped = std::mem::replace(&mut self.follows_escape, false) && is_special;
        let follows_escaped_return = std::mem::replace(&mut self.follows_escaped_return, false);

        match self.state {
            // The byte takes the place of its escape.
            _ if is_escaped => {
                self.text.pop();
                self.text.push(byte);
                self.follows_escaped_return = byte == b'\r';
            }
            _ if follows_escaped_return && byte == b'\n' => self.text.push(byte),
            State::Start if is_quote => self.state = State::Quoted,
            State::Quoted if is_quote => self.state = State::Closed(self.text.len()),
            // Two quotes in a row stand for one.
            State::Closed(at) if is_quote && at == self.text.len() => {
                self.state = State::Quoted;
                self.text.push(byte);
            }
            state if state != State::Quoted && is_line_break(byte) => return false,
            state if state != State::Quoted && byte == delimiter => self.end_cell(),
            state => {
                if state == State::Start {
                    self.state = State::Unquoted;
                }
                self.follows_escape = is_escape;
                self.text.push(byte);
            }
        }
        self.source.push(byte);
        true
    }

    fn end_cell(&mut self) {
        self.ends.push(CellEnd { source: self.source.len(), text: self.text.len(), state: self.state });
        self.state = State::Start;
    }
}

fn is_line_break(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}
