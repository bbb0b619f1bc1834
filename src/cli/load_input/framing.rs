//! Finds where each record of JSON ends.

use super::text::{CHUNK_BYTES, MARK, Text};
use super::{InputError, RECORD_BYTES_MAX};
use serde::de::IgnoredAny;

/// How records are delimited.
#[derive(Clone, Copy)]
pub(super) enum Framing {
    Lines,
    /// Arrays, or objects that span lines.
    Stream {
        is_in_array: bool,
    },
}

impl Framing {
    pub(super) const STREAM: Framing = Framing::Stream { is_in_array: false };

    /// `None` unless JSON starts on one of the first `lines` lines, not counting blank lines and comments.
    pub(super) fn detect(head: &str, lines: usize) -> Option<Framing> {
        content_lines(head).take(lines).find_map(|line| match (line[0], line[1..].trim_ascii_start().first()) {
            (b'[', None | Some(b'{' | b'[' | b']' | b'"')) => Some(Framing::STREAM),
            (b'{', None | Some(b'"' | b'\'' | b'}')) => match line.last() {
                Some(b'{' | b'[' | b',') if line.len() < CHUNK_BYTES / 4 => Some(Framing::STREAM),
                _ => Some(Framing::Lines),
            },
            _ => None,
        })
    }

    /// Envelopes are read line by line, so that a malformed first line is only skipped, unless the evidence is unmistakable.
    pub(super) fn without_key(head: &str) -> Framing {
        match (content_lines(head).next(), Framing::detect(head, 1)) {
            (Some([b'{'] | [b'[', ..]), Some(stream)) => stream,
            _ => Framing::Lines,
        }
    }

    /// Takes the next record, blank line or comment, and returns its length, or 0 at the end of the input. Of an oversized line,
    /// only the end is left in `text`.
    pub(super) fn take(&mut self, text: &mut Text<'_>) -> Result<usize, InputError> {
        match self {
            Framing::Lines => take_line(text),
            Framing::Stream { is_in_array } => take_element(text, is_in_array),
        }
    }
}

pub(super) fn is_blank_or_comment(line: &str) -> bool {
    matches!(line.trim_start().as_bytes(), [] | [b'#', ..] | [b'/', b'/', ..])
}

fn content_lines(head: &str) -> impl Iterator<Item = &[u8]> {
    head.split(['\n', '\r']).filter(|line| !is_blank_or_comment(line)).map(|line| line.trim().as_bytes())
}

/// The LF of a CRLF comes out as a blank line.
fn take_line(text: &mut Text<'_>) -> Result<usize, InputError> {
    let mut skipped = 0;
    let length = loop {
        let held = text.pending().len();
        if let Some(end) = memchr::memchr2(b'\n', b'\r', text.pending().as_bytes()) {
            break end + 1;
        } else if held > RECORD_BYTES_MAX {
            skipped += held;
            text.take(held);
        } else if !text.read_more()? {
            break held;
        }
    };
    text.take(length);
    Ok(skipped + length)
}

/// serde_json pulls only top-level values, so this steps over the brackets and commas of an array.
fn take_element(text: &mut Text<'_>, is_in_array: &mut bool) -> Result<usize, InputError> {
    loop {
        let rest = text.pending().trim_start_matches([' ', '\t', '\n', '\r', ',', MARK]);
        text.take(text.pending().len() - rest.len());

        match (text.pending().as_bytes(), *is_in_array) {
            ([], _) => match (text.read_more()?, *is_in_array) {
                (true, _) => {}
                (false, false) => return Ok(0),
                (false, true) => {
                    return Err(InputError::at(text.position.line, "the array has no closing ']'; the file is truncated"));
                }
            },
            ([b'#' | b'/', ..], _) => return take_line(text),
            ([b'[', ..], false) | ([b']', ..], true) => {
                *is_in_array = !*is_in_array;
                text.take(1);
            }
            _ => return take_value(text),
        }
    }
}

/// A syntax error is fatal, because the end of the record would be a guess.
fn take_value(text: &mut Text<'_>) -> Result<usize, InputError> {
    loop {
        // Unlike `RawValue`, `IgnoredAny` accepts every member name.
        let mut values = serde_json::Deserializer::from_str(text.pending()).into_iter::<IgnoredAny>();
        let Some(Err(error)) = values.next() else {
            text.take(values.byte_offset());
            return Ok(text.taken().len());
        };

        let lines_above = text.pending().split_inclusive('\n').take(error.line() - 1);
        let end = lines_above.map(str::len).sum::<usize>() + error.column();
        if end >= text.pending().len() && text.read_more()? {
            continue;
        }
        if error.is_eof() {
            return Err(InputError::at(text.position.line, "the record never ends; the file is truncated, or lacks a bracket"));
        }

        let at = text.position.after(&text.pending()[..text.pending().floor_char_boundary(end.saturating_sub(1))]);
        let message = error.to_string();
        let cause = message.split(" at line ").next().unwrap_or_default();
        return Err(InputError::at(
            at.line,
            format!("column {}: {cause}; a record that spans lines or is in an array must be standard JSON", at.column),
        ));
    }
}
