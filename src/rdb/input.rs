//! The numbers and strings of a snapshot. No length is trusted: memory grows only with the bytes that arrive, up to a budget.

use super::Error;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use std::io::{self, BufRead, BufReader, Read};

const BUFFER_BYTES: usize = 64 << 10;
/// A server ends a snapshot that it streams with a random mark, which `redis-cli --rdb -` passes on.
const END_MARK_BYTES: u64 = 40;
/// The checksum of a server with `rdbchecksum no`.
const NO_CHECKSUM: u64 = 0;
/// The memory of an element besides its data, in a vector with spare capacity.
pub(super) const ELEMENT_BYTES: u64 = 2 * size_of::<Bytes>() as u64;

pub(super) struct Input<'a> {
    source: BufReader<Box<dyn Read + Send + 'a>>,
    offset: u64,
    checksum: Digest,
    value_bytes_max: u64,
    /// The memory of the current value, had it all been kept.
    value_bytes: u64,
}

/// The start of a number or a string.
enum Prefix {
    Number(u64),
    /// A string with this special encoding.
    Encoded(u8),
}

impl<'a> Input<'a> {
    pub fn new(source: impl Read + Send + 'a, value_bytes_max: u64) -> Input<'a> {
        let source: Box<dyn Read + Send + 'a> = Box::new(source);
        let source = BufReader::with_capacity(BUFFER_BYTES, source);
        Input { source, offset: 0, checksum: Digest::new(CrcAlgorithm::Crc64Redis), value_bytes_max, value_bytes: 0 }
    }

    pub fn damaged(&self, reason: &'static str) -> Error {
        Error::Damaged { offset: self.offset, reason }
    }

    /// Begins another value.
    pub fn renew_budget(&mut self) {
        self.value_bytes = 0;
    }

    pub fn charge(&mut self, bytes: u64) {
        self.value_bytes = self.value_bytes.saturating_add(bytes);
    }

    /// From then on, strings and sequences are read as empty.
    pub fn is_over_budget(&self) -> bool {
        self.value_bytes > self.value_bytes_max
    }

    /// The bytes that can be read without waiting. Empty only at the end.
    pub fn available(&mut self) -> Result<usize, Error> {
        loop {
            match self.source.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result.map(<[u8]>::len).map_err(Error::Io),
            }
        }
    }

    /// Passes the next `count` bytes to `visit`, in pieces.
    fn consume(&mut self, mut count: u64, mut visit: impl FnMut(&[u8])) -> Result<(), Error> {
        while count > 0 {
            let length = count.min(self.available()? as u64);
            if length == 0 {
                return Err(Error::Truncated(self.offset));
            }

            let piece = &self.source.buffer()[..length as usize];
            self.checksum.update(piece);
            visit(piece);

            self.source.consume(length as usize);
            self.offset += length;
            count -= length;
        }
        Ok(())
    }

    pub fn skip(&mut self, count: u64) -> Result<(), Error> {
        self.consume(count, |_| {})
    }

    /// Skips the next byte if it is this one, and returns whether it was.
    pub fn skip_if(&mut self, byte: u8) -> Result<bool, Error> {
        let is_next = self.available()? > 0 && self.source.buffer()[0] == byte;
        if is_next {
            self.skip(1)?;
        }
        Ok(is_next)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        let mut filled = 0;
        self.consume(N as u64, |piece| {
            array[filled..filled + piece.len()].copy_from_slice(piece);
            filled += piece.len();
        })?;
        Ok(array)
    }

    pub fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    /// Unix milliseconds. A time before 1970 is read as 0.
    pub fn time_ms(&mut self) -> Result<u64, Error> {
        Ok(i64::from_le_bytes(self.array()?).try_into().unwrap_or(0))
    }

    fn prefix(&mut self) -> Result<Prefix, Error> {
        Ok(match self.byte()? {
            first @ 0x00..0x40 => Prefix::Number(first.into()),
            first @ 0x40..0x80 => Prefix::Number(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Prefix::Number(u32::from_be_bytes(self.array()?).into()),
            0x81 => Prefix::Number(u64::from_be_bytes(self.array()?)),
            first @ 0xc0.. => Prefix::Encoded(first & 0x3f),
            _ => return Err(self.damaged("a length has an unknown encoding")),
        })
    }

    pub fn number(&mut self) -> Result<u64, Error> {
        match self.prefix()? {
            Prefix::Number(number) => Ok(number),
            Prefix::Encoded(_) => Err(self.damaged("a string is in the place of a number")),
        }
    }

    pub fn skip_numbers(&mut self, count: usize) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    pub fn string(&mut self) -> Result<Bytes, Error> {
        self.charge(ELEMENT_BYTES);
        let integer = match self.prefix()? {
            Prefix::Number(length) => return self.bytes(length).map(Bytes::from),
            Prefix::Encoded(0) => i8::from_le_bytes(self.array()?).into(),
            Prefix::Encoded(1) => i16::from_le_bytes(self.array()?).into(),
            Prefix::Encoded(2) => i32::from_le_bytes(self.array()?),
            Prefix::Encoded(3) => return self.compressed_string(),
            Prefix::Encoded(_) => return Err(self.damaged("a string has an unknown encoding")),
        };
        Ok(integer.to_string().into())
    }

    fn bytes(&mut self, length: u64) -> Result<Vec<u8>, Error> {
        self.charge(length);
        if self.is_over_budget() {
            return self.skip(length).map(|()| Vec::new());
        }

        let mut bytes = Vec::with_capacity(length.min(BUFFER_BYTES as u64) as usize);
        self.consume(length, |piece| bytes.extend_from_slice(piece))?;
        bytes.shrink_to_fit();
        Ok(bytes)
    }

    fn compressed_string(&mut self) -> Result<Bytes, Error> {
        let compressed_length = self.number()?;
        let length = self.number()?;
        self.charge(length);

        let compressed = self.bytes(compressed_length)?;
        if self.is_over_budget() {
            return Ok(Bytes::new());
        }
        decompress(&compressed, length as usize).map(Bytes::from).ok_or_else(|| self.damaged("a compressed string is invalid"))
    }

    /// Reads a count, and that many items. Requires: each item takes some input.
    pub fn sequence<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = Vec::new();
        for _ in 0..self.number()? {
            let next = item(self)?;
            self.charge(size_of::<T>() as u64);
            if self.is_over_budget() {
                items = Vec::new();
            } else {
                items.push(next);
            }
        }
        Ok(items)
    }

    /// Reads the checksum of all earlier bytes. Returns false if the server has not computed one.
    pub fn verify_checksum(&mut self) -> Result<bool, Error> {
        let computed = self.checksum.finalize();
        let stated = u64::from_le_bytes(self.array()?);
        if ![computed, NO_CHECKSUM].contains(&stated) {
            return Err(Error::Checksum);
        }
        Ok(stated == computed)
    }

    /// Fails if anything but an end mark follows.
    pub fn require_end(&mut self) -> Result<(), Error> {
        let mut rest = Vec::new();
        self.source.by_ref().take(END_MARK_BYTES + 1).read_to_end(&mut rest).map_err(Error::Io)?;
        let is_end_mark = rest.len() as u64 == END_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if rest.is_empty() || is_end_mark { Ok(()) } else { Err(Error::TrailingData) }
    }
}

/// Decodes LZF, which is a series of literal runs and of references to earlier output. `None` unless the result has this length.
fn decompress(mut compressed: &[u8], length: usize) -> Option<Vec<u8>> {
    const LONG_MATCH: usize = 7;
    let mut output = Vec::new();

    while let Some(&control) = compressed.split_off_first() {
        let low_bits = usize::from(control & 0x1f);
        match usize::from(control >> 5) {
            0 => output.extend_from_slice(compressed.split_off(..low_bits + 1)?),
            mut extra => {
                if extra == LONG_MATCH {
                    extra += usize::from(*compressed.split_off_first()?);
                }
                let distance = (low_bits << 8 | usize::from(*compressed.split_off_first()?)) + 1;

                // The match may overlap the bytes that it produces.
                let start = output.len().checked_sub(distance)?;
                for index in start..start + extra + 2 {
                    output.push(output[index]);
                }
            }
        }

        if output.len() > length {
            return None;
        }
    }

    output.shrink_to_fit();
    (output.len() == length).then_some(output)
}
