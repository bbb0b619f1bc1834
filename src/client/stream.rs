//! The dedicated connection of an upload or download.

use super::dial::{Dialed, dial, refusal};
use super::{Client, ClientError};
use crate::limits::{FRAME_BYTES_MAX, OBJECT_RETRY_MS, STREAM_IDLE_MS, STREAM_PIECE_BYTES};
use crate::message::{Failure, FailureKind, Reply};
use crate::object::ObjectUsage;
use crate::transport::{Reader, Socket, Writer};
use crate::wire::{
    ExtensionError, StreamReply, StreamRequest, WireError, decode_reply, decode_stream_data, decode_stream_reply,
    encode_stream_data, encode_stream_request, take_frame,
};
use bytes::{Bytes, BytesMut};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// Longer than a peer waits for memory and retries a step, so that its own explanation arrives.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_millis(STREAM_IDLE_MS + 2 * OBJECT_RETRY_MS);
/// How long to look for a peer that accepts a stream.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_millis(OBJECT_RETRY_MS);
/// The connection carries only one request.
const REQUEST_ID: u64 = 1;

/// The halves are separate so that a failure can be received while a send is blocked.
pub(super) struct Stream {
    pub(super) sender: Sender,
    pub(super) receiver: Receiver,
}

pub(super) struct Sender {
    socket: Writer,
    buffer: BytesMut,
}

pub(super) struct Receiver {
    socket: Reader,
    buffer: BytesMut,
}

pub(super) enum Received {
    Data(Bytes),
    Reply(Box<StreamReply>),
}

/// Why a stream's connection is unusable.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error(transparent)]
    Dial(#[from] ClientError),
    /// The peer sent a refusal with this message.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Framing(#[from] WireError),
    #[error(transparent)]
    Malformed(ExtensionError),
    #[error("the peer sent an unexpected frame")]
    UnexpectedFrame,
    #[error("the peer did not respond in time")]
    TimedOut,
    #[error("the connection was lost")]
    Lost,
}

impl Client {
    /// The large objects that the peer at `address` collects. The sum over all peers counts each once.
    ///
    /// # Errors
    /// `Unavailable` if the peer does not respond.
    pub(crate) async fn object_usage_at(&self, address: &str) -> Result<ObjectUsage, Failure> {
        let reason = match self.open_stream(address, &StreamRequest::Usage, self.options().deadline).await {
            Ok((_, StreamReply::Usage(usage))) => return Ok(usage),
            Ok((_, StreamReply::Failed(failure))) => return Err(failure),
            Ok(_) => StreamError::UnexpectedFrame,
            Err(reason) => reason,
        };
        Err(Failure::new(FailureKind::Unavailable, format!("{address}: {reason}")))
    }

    /// Connects, sends the request and waits for its first reply.
    pub(super) async fn open_stream(
        &self,
        address: &str,
        request: &StreamRequest,
        wait: Duration,
    ) -> Result<(Stream, StreamReply), StreamError> {
        let Dialed { socket: Socket { reader, writer }, read_buffer, .. } = dial(address, self.connector()).await?;

        let mut sender = Sender { socket: writer, buffer: BytesMut::new() };
        let mut receiver = Receiver { socket: reader, buffer: read_buffer };
        sender.request(request).await?;
        let reply = within(wait, receiver.reply()).await?;
        Ok((Stream { sender, receiver }, reply))
    }
}

impl Sender {
    pub(super) async fn request(&mut self, request: &StreamRequest) -> Result<(), StreamError> {
        encode_stream_request(REQUEST_ID, request, &mut self.buffer)?;
        within(STEP_TIMEOUT, self.flush()).await
    }

    pub(super) async fn data(&mut self, data: &[u8]) -> Result<(), StreamError> {
        encode_stream_data(REQUEST_ID, data, &mut self.buffer)?;
        within(STEP_TIMEOUT, self.flush()).await
    }

    async fn flush(&mut self) -> Result<(), StreamError> {
        self.socket.write_all_buf(&mut self.buffer).await.map_err(|_| StreamError::Lost)
    }
}

impl Receiver {
    /// Receives the next frame. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Received, StreamError> {
        let frame = loop {
            if let Some(frame) = take_frame(&mut self.buffer, FRAME_BYTES_MAX)? {
                break frame;
            }
            self.buffer.reserve(STREAM_PIECE_BYTES);
            if self.socket.read_buf(&mut self.buffer).await.unwrap_or(0) == 0 {
                return Err(StreamError::Lost);
            }
        };

        if let Some(data) = decode_stream_data(&frame) {
            return Ok(Received::Data(data));
        }
        let reply = decode_stream_reply(&frame).or_else(|error| match decode_reply(&frame) {
            Ok(Reply::Failed(failure)) => Ok(StreamReply::Failed(failure)),
            _ => Err(refusal(&frame).map_or(StreamError::Malformed(error), StreamError::Refused)),
        });
        Ok(Received::Reply(Box::new(reply?)))
    }

    pub(super) async fn reply(&mut self) -> Result<StreamReply, StreamError> {
        match self.next().await? {
            Received::Reply(reply) => Ok(*reply),
            Received::Data(_) => Err(StreamError::UnexpectedFrame),
        }
    }
}

pub(super) async fn within<T>(wait: Duration, step: impl Future<Output = Result<T, StreamError>>) -> Result<T, StreamError> {
    timeout(wait, step).await.map_err(|_| StreamError::TimedOut)?
}
