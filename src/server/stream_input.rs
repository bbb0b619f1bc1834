//! The read half of a native upload. It passes data on as it arrives, so its memory does not depend on the client's frame size.

use crate::limits::STREAM_PIECE_BYTES;
use crate::transport::Reader;
use crate::wire::{Frame, HEADER_BYTES, take_frame, take_stream_data_header};
use bytes::{BufMut, Bytes, BytesMut};
use std::io::{self, ErrorKind};
use tokio::io::AsyncReadExt;

/// Size limit of the frame that ends the data.
const END_FRAME_BYTES_MAX: usize = 1 << 10;

pub(super) struct StreamInput {
    pub(super) socket: Reader,
    inbox: BytesMut,
    /// The bytes of the current data frame that have not been returned.
    remaining: usize,
}

impl StreamInput {
    /// `inbox` holds the bytes received after the request.
    pub(super) fn new(socket: Reader, inbox: BytesMut) -> StreamInput {
        StreamInput { socket, inbox, remaining: 0 }
    }

    /// The next piece of data, or `None` if another kind of frame is next. Only an empty frame gives an empty piece.
    pub(super) async fn data(&mut self) -> io::Result<Option<Bytes>> {
        if self.remaining == 0 {
            self.fill(HEADER_BYTES).await?;
            let Some(length) = take_stream_data_header(&mut self.inbox) else { return Ok(None) };
            self.remaining = length;
        }
        self.fill(self.remaining.min(1)).await?;
        let piece = self.inbox.split_to(self.remaining.min(self.inbox.len()));
        self.remaining -= piece.len();
        Ok(Some(piece.freeze()))
    }

    /// The frame after the data.
    pub(super) async fn frame(&mut self) -> io::Result<Frame> {
        loop {
            match take_frame(&mut self.inbox, END_FRAME_BYTES_MAX).map_err(io::Error::other)? {
                Some(frame) => return Ok(frame),
                None => self.fill(self.inbox.len() + 1).await?,
            }
        }
    }

    async fn fill(&mut self, bytes: usize) -> io::Result<()> {
        while self.inbox.len() < bytes {
            let room = STREAM_PIECE_BYTES - self.inbox.len();
            self.inbox.reserve(room);
            if self.socket.read_buf(&mut (&mut self.inbox).limit(room)).await? == 0 {
                return Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection closed before the end of the upload"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::Socket;
    use tokio::net::TcpStream;

    #[tokio::test]
    async fn a_keep_alive_is_passed_on_without_waiting_for_data() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (socket, mut inbox) = (TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), BytesMut::new());
        drop(listener);
        crate::wire::encode_stream_data(1, &[], &mut inbox).unwrap();
        assert_eq!(StreamInput::new(Socket::plaintext(socket).reader, inbox).data().await.unwrap(), Some(Bytes::new()));
    }
}
