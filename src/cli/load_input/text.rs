//! Decodes the input, and keeps its text until a parser has taken it.

use super::{InputError, MANUAL, RECORD_BYTES_MAX};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use std::io::{self, Read};
use std::ops::Range;

/// The least that is read at once. Formats and headers are detected within the first such chunk.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// The byte order mark. Files that were joined or saved twice have it within their text.
pub(super) const MARK: char = '\u{feff}';

/// A window on the decoded input: the piece that was *taken* last, and the *pending* text after it.
pub(super) struct Text<'a> {
    input: Box<dyn Read + 'a>,
    decoder: Decoder,
    buffer: String,
    taken: Range<usize>,
    /// Of the taken piece.
    pub(super) start: Position,
    /// Of the pending text.
    pub(super) position: Position,
    /// Why no text follows the buffer; `None` if some may.
    end: Option<Result<(), InputError>>,
}

/// The one-based place of a character, in text with any line ending.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) line: u64,
    pub(super) column: usize,
    follows_cr: bool,
}

impl<'a> Text<'a> {
    /// Reads the first chunk. A byte order mark takes precedence over the `declared` encoding.
    pub(super) fn open(input: impl Read + 'a, declared: Option<&'static Encoding>) -> Result<Text<'a>, InputError> {
        let start = Position { line: 1, column: 1, follows_cr: false };
        let decoder = declared.unwrap_or(UTF_8).new_decoder();
        let mut text =
            Text { input: Box::new(input), decoder, buffer: String::new(), taken: 0..0, start, position: start, end: None };
        text.read_more()?;
        text.end.clone().transpose()?;

        // Zero bytes are valid UTF-8, but text does not begin with them.
        if declared.is_none() && text.buffer.bytes().take(64).any(|byte| byte == 0) {
            return Err(InputError::at(1, not_text("has zero bytes")));
        }
        text.buffer = text.buffer.trim_start_matches(MARK).into();
        Ok(text)
    }

    /// A copy that ends with the pending text.
    pub(super) fn preview(&self) -> Text<'static> {
        let (input, decoder) = (Box::new(io::empty()), UTF_8.new_decoder());
        Text {
            input,
            decoder,
            buffer: self.pending().into(),
            taken: 0..0,
            start: self.start,
            position: self.position,
            end: Some(Ok(())),
        }
    }

    pub(super) fn taken(&self) -> &str {
        &self.buffer[self.taken.clone()]
    }

    pub(super) fn pending(&self) -> &str {
        &self.buffer[self.taken.end..]
    }

    /// True if the pending text reaches the end of the input.
    pub(super) fn is_complete(&self) -> bool {
        self.end.is_some()
    }

    /// Makes the first `bytes` of the pending text the taken piece.
    pub(super) fn take(&mut self, bytes: usize) {
        self.taken = self.taken.end..self.taken.end + bytes;
        self.start = self.position;
        self.position = self.start.after(self.taken());
    }

    /// Extends the pending text, which is the start of one record, and drops the taken piece. False at the end of the input.
    pub(super) fn read_more(&mut self) -> Result<bool, InputError> {
        self.end.clone().transpose()?;
        let held = self.pending().len();
        if held > RECORD_BYTES_MAX {
            let line = self.position.after(&self.pending()[..held - self.pending().trim_start().len()]).line;
            return Err(InputError::at(line, oversized()));
        }
        if self.is_complete() {
            return Ok(false);
        }

        // Doubling bounds the work of a parser that starts again after each chunk.
        let wanted = held.max(CHUNK_BYTES).min(RECORD_BYTES_MAX + 1 - held);
        let mut bytes = Vec::new();
        let read = self.input.by_ref().take(wanted as u64).read_to_end(&mut bytes);
        let is_last = read.is_ok() && bytes.len() < wanted;

        self.buffer.drain(..std::mem::take(&mut self.taken).end);
        self.buffer.reserve(self.decoder.max_utf8_buffer_length_without_replacement(bytes.len()).expect("a chunk is small"));
        let (decoded, _) = self.decoder.decode_to_string_without_replacement(&bytes, &mut self.buffer, is_last);
        let failure = |reason, is_io| InputError { line: Some(self.position.after(self.pending()).line), reason, is_io };
        self.end = match (decoded, read) {
            (DecoderResult::Malformed(..), _) => {
                Some(Err(failure(not_text(&format!("is not valid {}", self.decoder.encoding().name())), false)))
            }
            (_, Err(error)) => Some(Err(failure(error.to_string(), true))),
            (_, Ok(_)) => is_last.then_some(Ok(())),
        };
        Ok(true)
    }
}

impl Position {
    /// The position after `text`.
    pub(super) fn after(mut self, text: &str) -> Position {
        let mut line_start = 0;
        for at in memchr::memchr2_iter(b'\r', b'\n', text.as_bytes()) {
            let is_cr = text.as_bytes()[at] == b'\r';
            let ends_crlf = !is_cr && self.follows_cr && at == line_start;
            self = Position { line: self.line + u64::from(!ends_crlf), column: 1, follows_cr: is_cr };
            line_start = at + 1;
        }
        self.follows_cr &= line_start == text.len();
        self.column += text[line_start..].chars().count();
        self
    }
}

/// The reason to give for a record above `RECORD_BYTES_MAX`.
pub(super) fn oversized() -> String {
    format!(
        "the record exceeds the limit of {RECORD_BYTES_MAX} bytes; close any open quote, extract any array of records with jq, or \
         store a large value with `henge put -f`"
    )
}

fn not_text(problem: &str) -> String {
    format!(
        "the text {problem}; name its encoding, as in --encoding windows-1252 (Excel on Western Windows) or --encoding utf-16le; \
         for a spreadsheet, a compressed file or a backup, see {MANUAL}"
    )
}

/// Parses `--encoding`.
pub(super) fn parse_encoding(label: &str) -> Result<&'static Encoding, String> {
    let encoding = Encoding::for_label_no_replacement(label.as_bytes());
    encoding.ok_or_else(|| "expected an encoding such as utf-8, utf-16le, windows-1252, iso-8859-2, macintosh or shift_jis".into())
}
