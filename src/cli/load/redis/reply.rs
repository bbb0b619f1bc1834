//! Reads the replies of a Redis server, in RESP 2. No length is trusted: memory grows only with the bytes that arrive.

use bytes::Bytes;
use futures_util::FutureExt;
use std::io;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

const LINE_BYTES_MAX: u64 = 64 << 10;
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

    /// The type and the rest of the next line. A server that prepares a snapshot sends empty ones.
    async fn line(&mut self) -> io::Result<(u8, &[u8])> {
        loop {
            self.line.clear();
            self.offset += (&mut self.source).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line).await? as u64;
            if self.line != b"\n" {
                break;
            }
        }

        match &self.line[..] {
            [kind, rest @ .., b'\r', b'\n'] => Ok((*kind, rest)),
            line if line.ends_with(b"\n") || line.len() as u64 == LINE_BYTES_MAX => Err(invalid()),
            _ => Err(closed()),
        }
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
            let mut reply = match self.line().await? {
                (b'+', text) => Reply::Bytes(Bytes::copy_from_slice(text)),
                (b'-', text) => Reply::Error(String::from_utf8_lossy(text).into_owned()),
                (b':', digits) => Reply::Integer(parse_integer(digits)?),
                (kind @ (b'$' | b'*'), digits) => match (kind, u64::try_from(parse_integer(digits)?)) {
                    (_, Err(_)) => Reply::Null,
                    (b'$', Ok(length)) => Reply::Bytes(self.string(length).await?),
                    (_, Ok(0)) => Reply::Array(Vec::new()),
                    _ if open.len() == DEPTH_MAX => return Err(invalid()),
                    (_, Ok(length)) => {
                        open.push((Vec::new(), length));
                        continue;
                    }
                },
                _ => return Err(invalid()),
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
        let (b'$', header) = self.line().await? else { return Err(invalid()) };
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
