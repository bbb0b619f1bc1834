//! Reads the replies of a Redis server, in RESP 2. No length is trusted: memory grows only with the bytes that arrive.

use bytes::Bytes;
use futures_util::FutureExt;
use std::io;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

const LINE_BYTES_MAX: u64 = 64 << 10;
/// The largest string that Redis stores. [`skim`] needs a bound, since its caller buffers a whole reply.
const SKIMMED_BYTES_MAX: u64 = 512 << 20;
/// The reply of COMMAND is the deepest.
const DEPTH_MAX: usize = 16;
/// A string up to this size gets its memory at once.
const RESERVED_BYTES_MAX: u64 = 64 << 10;
/// The random mark that ends a snapshot of unknown length.
const END_MARK_BYTES: usize = 40;

#[derive(PartialEq, Debug)]
pub(super) enum Reply {
    /// A simple or a bulk string.
    Bytes(Bytes),
    Error(String),
    Integer(i64),
    Null,
    Array(Vec<Reply>),
}

/// The first line of a reply.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Header<'a> {
    Simple(&'a [u8]),
    Error(&'a [u8]),
    Integer(i64),
    Null,
    /// This many bytes and a line break follow.
    Bulk(u64),
    /// This many replies follow.
    Array(u64),
}

pub(super) struct ReplyReader<R> {
    source: R,
    line: Vec<u8>,
    /// The bytes that it has read.
    pub offset: u64,
}

impl Reply {
    pub fn bytes(&self) -> Option<&Bytes> {
        if let Reply::Bytes(bytes) = self { Some(bytes) } else { None }
    }

    pub fn text(&self) -> Option<&str> {
        str::from_utf8(self.bytes()?).ok()
    }

    pub fn integer(&self) -> Option<i64> {
        if let Reply::Integer(integer) = self { Some(*integer) } else { None }
    }

    /// Empty unless it is an array.
    pub fn elements(&self) -> &[Reply] {
        if let Reply::Array(elements) = self { elements } else { &[] }
    }
}

impl Header<'_> {
    fn parse(line: &[u8]) -> io::Result<Header<'_>> {
        match split_line(line)? {
            (b'+', text) => Ok(Header::Simple(text)),
            (b'-', text) => Ok(Header::Error(text)),
            (b':', digits) => Ok(Header::Integer(parse_integer(digits)?)),
            (b'$', digits) => Ok(u64::try_from(parse_integer(digits)?).map_or(Header::Null, Header::Bulk)),
            (b'*', digits) => Ok(u64::try_from(parse_integer(digits)?).map_or(Header::Null, Header::Array)),
            _ => Err(invalid()),
        }
    }
}

/// The header and the whole length of the first reply in a buffer, or `None` while it is incomplete. It must not be an array.
///
/// Nothing is copied or allocated, since a slow load generator would understate the server's speed.
pub(super) fn skim(buffer: &[u8]) -> io::Result<Option<(Header<'_>, usize)>> {
    let Some(end) = buffer.iter().position(|byte| *byte == b'\n') else {
        return if buffer.len() as u64 > LINE_BYTES_MAX { Err(invalid()) } else { Ok(None) };
    };

    let line = &buffer[..=end];
    let header = Header::parse(line)?;
    let length = match header {
        Header::Bulk(bytes) if bytes <= SKIMMED_BYTES_MAX => line.len() + bytes as usize + 2,
        Header::Bulk(_) | Header::Array(_) => return Err(invalid()),
        _ => line.len(),
    };
    Ok((length <= buffer.len()).then_some((header, length)))
}

/// The type of a line, and the rest without the line break.
fn split_line(line: &[u8]) -> io::Result<(u8, &[u8])> {
    if let [kind, rest @ .., b'\r', b'\n'] = line { Ok((*kind, rest)) } else { Err(invalid()) }
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its reply is not in the protocol of Redis")
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "it has closed the connection")
}

fn parse_integer(digits: &[u8]) -> io::Result<i64> {
    str::from_utf8(digits).ok().and_then(|text| text.parse().ok()).ok_or_else(invalid)
}

impl<R: AsyncBufRead + Unpin> ReplyReader<R> {
    pub fn new(source: R) -> ReplyReader<R> {
        ReplyReader { source, line: Vec::new(), offset: 0 }
    }

    /// The next line, with its line break. A server that prepares a snapshot sends empty ones.
    async fn line(&mut self) -> io::Result<&[u8]> {
        loop {
            self.line.clear();
            self.offset += (&mut self.source).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line).await? as u64;
            if self.line != b"\n" {
                break;
            }
        }

        if self.line.ends_with(b"\n") {
            return Ok(&self.line);
        }
        Err(if self.line.len() as u64 == LINE_BYTES_MAX { invalid() } else { closed() })
    }

    async fn string(&mut self, length: u64) -> io::Result<Bytes> {
        let mut bytes = Vec::with_capacity(length.min(RESERVED_BYTES_MAX) as usize + 2);
        let read = (&mut self.source).take(length + 2).read_to_end(&mut bytes).await? as u64;
        self.offset += read;

        if read < length + 2 {
            return Err(closed());
        }
        if !bytes.ends_with(b"\r\n") {
            return Err(invalid());
        }
        bytes.truncate(length as usize);
        Ok(bytes.into_boxed_slice().into())
    }

    pub async fn read(&mut self) -> io::Result<Reply> {
        // The unfinished arrays, each with its length.
        let mut open: Vec<(Vec<Reply>, u64)> = Vec::new();
        loop {
            let mut reply = match Header::parse(self.line().await?)? {
                Header::Simple(text) => Reply::Bytes(Bytes::copy_from_slice(text)),
                Header::Error(text) => Reply::Error(String::from_utf8_lossy(text).into_owned()),
                Header::Integer(integer) => Reply::Integer(integer),
                Header::Null => Reply::Null,
                Header::Bulk(length) => Reply::Bytes(self.string(length).await?),
                Header::Array(0) => Reply::Array(Vec::new()),
                Header::Array(_) if open.len() == DEPTH_MAX => return Err(invalid()),
                Header::Array(length) => {
                    open.push((Vec::new(), length));
                    continue;
                }
            };

            loop {
                let Some((mut elements, length)) = open.pop() else { return Ok(reply) };
                elements.push(reply);
                if (elements.len() as u64) < length {
                    open.push((elements, length));
                    break;
                }
                reply = Reply::Array(elements);
            }
        }
    }

    /// Discards the snapshot that follows the reply of PSYNC.
    pub async fn skip_snapshot(&mut self) -> io::Result<()> {
        let (b'$', header) = split_line(self.line().await?)? else { return Err(invalid()) };
        let Some(mark) = header.strip_prefix(b"EOF:").filter(|mark| mark.len() == END_MARK_BYTES).map(<[u8]>::to_vec) else {
            let length = parse_integer(header)?.try_into().map_err(|_| invalid())?;
            let skipped = tokio::io::copy_buf(&mut (&mut self.source).take(length), &mut tokio::io::sink()).await?;
            return if skipped == length { Ok(()) } else { Err(closed()) };
        };

        // The server sends nothing after the mark until it has been acknowledged.
        let mut tail = Vec::new();
        while tail != mark {
            let piece = self.source.fill_buf().await?;
            if piece.is_empty() {
                return Err(closed());
            }

            tail.extend_from_slice(&piece[piece.len().saturating_sub(END_MARK_BYTES)..]);
            tail.drain(..tail.len().saturating_sub(END_MARK_BYTES));
            let length = piece.len();
            self.source.consume(length);
        }
        Ok(())
    }
}

/// For the fuzzer: the number of replies before the first error, and whether the input is instead a snapshot for a replica.
pub fn count_replies(input: &[u8]) -> (usize, bool) {
    let mut reader = ReplyReader::new(input);
    let replies = std::iter::from_fn(|| reader.read().now_or_never()?.ok()).count();
    (replies, matches!(ReplyReader::new(input).skip_snapshot().now_or_never(), Some(Ok(()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skimming_measures_exactly_one_complete_reply() {
        for (bytes, header) in [
            (&b"+OK\r\n"[..], Header::Simple(b"OK")),
            (b"$5\r\nhe\r\no\r\n", Header::Bulk(5)),
            (b"$-1\r\n", Header::Null),
            (b":2\r\n", Header::Integer(2)),
            (b"-ERR no\r\n", Header::Error(b"ERR no")),
        ] {
            let followed = [bytes, b"+x"].concat();
            assert_eq!(skim(&followed).unwrap(), Some((header, bytes.len())));
            for end in 0..bytes.len() {
                assert_eq!(skim(&bytes[..end]).unwrap(), None, "{:?}", String::from_utf8_lossy(&bytes[..end]));
            }
        }
    }

    #[test]
    fn skimming_rejects_malformed_replies_and_arrays() {
        for bytes in [&b"hello\r\n"[..], b"\r\n", b":x\r\n", b"$99999999999\r\n", b"+OK\n", b"*1\r\n"] {
            assert!(skim(bytes).is_err(), "{:?}", String::from_utf8_lossy(bytes));
        }
    }
}
