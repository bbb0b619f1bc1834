//! Splits text into lines.

use super::RECORD_BYTES_MAX;
use super::text::{Text, TextReader};
use std::io::{self, BufRead};

pub(super) struct Lines<'a> {
    input: TextReader<'a>,
    /// `\r` if it ends a line by itself, and otherwise `\n`.
    terminator: u8,
    follows_cr: bool,
    pub(super) count: u64,
}

impl<'a> Lines<'a> {
    /// With `may_quote_cr`, a string may hold a bare CR, so that CR ends lines only in a file where it is the usual ending.
    pub(super) fn new(text: Text<'a>, may_quote_cr: bool) -> Lines<'a> {
        let count = |byte| memchr::memchr_iter(byte, text.head()).count();
        let terminator = if !may_quote_cr || count(b'\r') > 2 * count(b'\n') { b'\r' } else { b'\n' };
        Lines { input: text.into_reader(), terminator, follows_cr: false, count: 0 }
    }

    /// Reads a line without its terminator, keeping at most `RECORD_BYTES_MAX + 1` bytes. False at the end of the input.
    pub(super) fn read(&mut self, line: &mut Vec<u8>) -> io::Result<bool> {
        line.clear();
        loop {
            let buffer = self.input.fill_buf()?;
            if buffer.is_empty() {
                self.count += u64::from(!line.is_empty());
                return Ok(!line.is_empty());
            }
            if std::mem::take(&mut self.follows_cr) && buffer[0] == b'\n' {
                self.input.consume(1);
                continue;
            }

            let end = memchr::memchr2(b'\n', self.terminator, buffer);
            let length = end.unwrap_or(buffer.len());
            line.extend_from_slice(&buffer[..length.min(RECORD_BYTES_MAX + 1 - line.len())]);
            self.follows_cr = buffer.get(length) == Some(&b'\r');
            self.input.consume(length + usize::from(end.is_some()));
            if end.is_some() {
                self.count += 1;
                return Ok(true);
            }
        }
    }
}
