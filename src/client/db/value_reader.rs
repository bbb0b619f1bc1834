//! A value of any size as an [`AsyncRead`].

use super::siblings::to_bytes;
use crate::client::Client;
use crate::client::download::Download;
use crate::message::{ETag, Failure, Manifest, Value};
use bytes::{Buf, Bytes};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::{AsyncBufRead, AsyncRead, ReadBuf};

/// One version of a value, from [`Db::get_stream`](super::Db::get_stream). If its peer fails, it resumes at another.
///
/// End of file means that every requested byte has arrived. Otherwise this and every later read fail with an [`io::Error`] that
/// wraps a [`Failure`]. The checksum of a whole large object is verified before its last bytes are returned.
#[non_exhaustive]
pub struct ValueReader {
    length: u64,
    range: Range<u64>,
    content_type: String,
    etag: ETag,
    /// Received and not yet read.
    piece: Bytes,
    rest: Rest,
}

/// The next piece, and the state after it.
type Step = Pin<Box<dyn Future<Output = (Bytes, Rest)> + Send>>;

enum Rest {
    Pending(Step),
    Complete,
    Failed(Failure),
}

impl Rest {
    fn of(mut download: Download) -> Rest {
        Rest::Pending(Box::pin(async move {
            match download.next().await {
                Ok(Some(piece)) => (piece, Rest::of(download)),
                Ok(None) => (Bytes::new(), Rest::Complete),
                Err(failure) => (Bytes::new(), Rest::Failed(failure)),
            }
        }))
    }
}

impl ValueReader {
    pub(super) fn new(client: &Client, key: &Bytes, value: &Value, etag: ETag, range: Range<u64>) -> ValueReader {
        let cut_at = |length: u64| range.start.min(range.end).min(length)..range.end.min(length);
        if let Some(manifest) = Manifest::of(value) {
            let length = manifest.length;
            let content_type = manifest.content_type.clone();
            let rest = Rest::of(Download::new(client, key.clone(), manifest, cut_at(length)));
            return ValueReader { length, range: cut_at(length), content_type, etag, piece: Bytes::new(), rest };
        }

        let content_type = match value {
            Value::Bytes(_) => "",
            Value::Typed(typed) => typed.content_type(),
            Value::Json(_) | Value::Counter(_) | Value::Set(_) => "application/json",
        };
        let bytes = to_bytes(value);
        let length = bytes.len() as u64;
        let range = cut_at(length);
        let piece = bytes.slice(range.start as usize..range.end as usize);
        ValueReader { length, range, content_type: content_type.into(), etag, piece, rest: Rest::Complete }
    }

    /// Waits for the first piece. From then on the peer keeps this version readable, even if the key is overwritten.
    pub(super) async fn start(mut self) -> Result<ValueReader, Failure> {
        if let Rest::Pending(step) = self.rest {
            (self.piece, self.rest) = step.await;
        }
        if let Rest::Failed(failure) = self.rest { Err(failure) } else { Ok(self) }
    }

    /// The size of the whole value in bytes, whatever the range.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// The requested range, cut off at the end of the value.
    pub fn range(&self) -> Range<u64> {
        self.range.clone()
    }

    /// The stored content type; `application/json` for a document, counter or set.
    pub fn content_type(&self) -> Option<&str> {
        Some(self.content_type.as_str()).filter(|content_type| !content_type.is_empty())
    }

    /// The key's tag, for `if_match`. Siblings share it.
    pub fn etag(&self) -> ETag {
        self.etag
    }
}

impl AsyncBufRead for ValueReader {
    fn poll_fill_buf(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        while this.piece.is_empty() {
            match &mut this.rest {
                Rest::Pending(step) => (this.piece, this.rest) = ready!(step.as_mut().poll(context)),
                Rest::Complete => break,
                Rest::Failed(failure) => return Poll::Ready(Err(io::Error::other(failure.clone()))),
            }
        }
        Poll::Ready(Ok(&this.piece))
    }

    fn consume(mut self: Pin<&mut Self>, count: usize) {
        self.piece.advance(count);
    }
}

impl AsyncRead for ValueReader {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let piece = ready!(self.as_mut().poll_fill_buf(context))?;
        let count = piece.len().min(out.remaining());
        out.put_slice(&piece[..count]);
        self.consume(count);
        Poll::Ready(Ok(()))
    }
}

impl fmt::Debug for ValueReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueReader").field("length", &self.length).field("etag", &self.etag).finish_non_exhaustive()
    }
}
