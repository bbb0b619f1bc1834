//! Reads the rows of a table with the `csv` crate.
//!
//! That crate accepts any input: after a stray quote it joins the following rows into one cell, however long. So a row's length is
//! bounded here, and its quoted cells are compared with its source.

use super::InputError;
use super::escapes::{Mask, unescape};
use super::text::Text;
use csv::StringRecord;
use std::borrow::Cow;
use std::io::{self, Read};

const LINE_BREAKS: [char; 2] = ['\r', '\n'];

/// The characters that structure a table. All are ASCII.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) is_quoting: bool,
    pub(super) escape: Option<u8>,
}

pub(super) struct Rows<'a> {
    reader: csv::Reader<Feed<'a>>,
    pub(super) dialect: Dialect,
    /// The cells of the current row, whatever is wrong with them. Escapes are still masked.
    pub(super) unchecked: StringRecord,
    /// The line on which it starts.
    pub(super) line: u64,
}

pub(super) struct Cell<'a> {
    pub(super) text: Cow<'a, str>,
    pub(super) is_quoted: bool,
}

/// Copies the pending text to the `csv` crate.
struct Feed<'a> {
    text: Text<'a>,
    copied: usize,
    mask: Mask,
}

impl<'a> Rows<'a> {
    pub(super) fn new(text: Text<'a>, dialect: Dialect) -> Rows<'a> {
        let mut builder = csv::ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(dialect.delimiter).quoting(dialect.is_quoting);
        let reader = builder.from_reader(Feed { text, copied: 0, mask: Mask::new(dialect) });
        Rows { reader, dialect, unchecked: StringRecord::new(), line: 1 }
    }

    /// Moves to the next row that has more than white space and delimiters. False at the end of the input.
    pub(super) fn advance(&mut self) -> Result<bool, InputError> {
        loop {
            let before = self.reader.position().byte();
            let has_row = self.reader.read_record(&mut self.unchecked).map_err(|error| match error.into_kind() {
                csv::ErrorKind::Io(error) => error.downcast().expect("the feed has no other errors"),
                other => unreachable!("the feed is UTF-8, and rows may differ in length: {other:?}"),
            })?;

            let length = (self.reader.position().byte() - before) as usize;
            let feed = self.reader.get_mut();
            let empty_lines = length - feed.text.pending()[..length].trim_start_matches(LINE_BREAKS).len();
            feed.text.take(empty_lines);
            feed.text.take(length - empty_lines);
            feed.copied -= length;
            self.line = feed.text.start.line;

            if !has_row || !self.unchecked.as_slice().trim_start().is_empty() {
                return Ok(has_row);
            }
        }
    }

    /// Its taken piece is the source of the current row.
    pub(super) fn text(&self) -> &Text<'a> {
        &self.reader.get_ref().text
    }

    /// The cells of the current row, or the index of one whose quotes do not match.
    pub(super) fn cells(&self) -> Result<Vec<Cell<'_>>, usize> {
        let mut source = self.text().taken();
        let mut cells = Vec::with_capacity(self.unchecked.len());
        for (index, parsed) in self.unchecked.iter().enumerate() {
            let is_quoted = self.dialect.is_quoting && source.starts_with('"');
            let quotes = if is_quoted { 2 + parsed.matches('"').count() } else { 0 };
            let (written, rest) = source.split_at_checked(parsed.len() + quotes).ok_or(index)?;
            source = rest.get(1..).unwrap_or_default();

            let text = match self.dialect.escape {
                Some(escape) if written.as_bytes().contains(&escape) => unescape(written, is_quoted, self.dialect).map(Cow::from),
                _ if is_quoted => quoted_text(written, parsed).map(Cow::from),
                _ => Some(parsed.into()),
            };
            cells.push(Cell { text: text.ok_or(index)?, is_quoted });
        }
        Ok(cells)
    }

    /// The first and the last line of the current row, if it has several.
    pub(super) fn outer_lines(&self) -> Option<[&str; 2]> {
        let source = self.text().taken().trim_end_matches(LINE_BREAKS);
        let first_end = memchr::memchr2(b'\r', b'\n', source.as_bytes())?;
        Some([&source[..first_end], source.rsplit(LINE_BREAKS).next()?])
    }

    /// The reason to give if [`Rows::cells`] fails.
    pub(super) fn quoting_error(&self) -> String {
        let advice = if self.dialect.escape.is_none() && self.text().taken().contains(r#"\""#) {
            r"if a backslash escapes quotes in this file, pass --escape '\'"
        } else {
            "write a quote inside quotes as \"\", or pass --no-quoting if quotes are ordinary text"
        };
        format!("a quote is not closed, or text follows the closing quote; {advice}")
    }
}

/// `parsed` without any white space after the closing quote. `None` unless `written` is that text in quotes.
fn quoted_text<'a>(written: &str, parsed: &'a str) -> Option<&'a str> {
    let padding = written.len() - written.trim_end().len();
    let text = parsed.get(..parsed.len().checked_sub(padding)?)?;
    let rest =
        text.split('"').try_fold(written.trim_end(), |rest, part| rest.strip_prefix('"')?.strip_prefix(part)?.strip_prefix('"'))?;
    rest.is_empty().then_some(text)
}

impl Read for Feed<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.copied == self.text.pending().len() && self.text.read_more().map_err(io::Error::other)? {}
        let count = (&self.text.pending().as_bytes()[self.copied..]).read(out)?;
        self.copied += count;
        self.mask.apply(&mut out[..count]);
        Ok(count)
    }
}
