//! A single TCP connection with no background tasks.

use super::dial::{Dialed, dial, is_dismissal, refusal};
use super::manifests::refuse_objects;
use super::request::encode_bounded;
use super::{ClientError, Connector, Options};
use crate::limits;
use crate::message::{Attempt, Reply, Request};
use crate::transport::{self, Socket, Writer};
use crate::wire::{Frame, WireError, decode_reply, encode_request, take_frame};
use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A pipelined connection to one peer. Requests are sent in batches and responses arrive in any order.
///
/// Intended for load generators and for addressing a specific peer. Most applications should use [`Client`](super::Client).
pub struct Connection {
    attempt: Attempt,
    pub(super) protocol: u16,
    reader: Reader,
    writer: Writer,
    out: BytesMut,
    next_id: u64,
}

/// The read half, which decodes responses from the stream.
pub(super) struct Reader {
    address: String,
    socket: transport::Reader,
    read_buffer: BytesMut,
    /// See [`is_dismissal`].
    pub(super) is_dismissed: bool,
}

/// Buffer space reserved per read: enough for several hundred small responses.
const READ_BYTES: usize = 64 << 10;

impl Connection {
    /// Connects to `address` (`HOST:PORT`) and performs the handshake.
    ///
    /// # Errors
    /// Fails if the address is unreachable within `options.connect_timeout`, refuses the handshake, or is not a henge peer.
    pub async fn open(address: &str, options: &Options) -> Result<Connection, ClientError> {
        Connection::open_with(address, &options.clone().into()).await
    }

    /// Like [`Connection::open`], with a token or TLS.
    pub async fn open_with(address: &str, connector: &Connector) -> Result<Connection, ClientError> {
        let Dialed { socket: Socket { reader: socket, writer }, read_buffer, attempt, protocol, .. } =
            dial(address, connector).await?;
        let reader = Reader { address: address.to_string(), socket, read_buffer, is_dismissed: false };
        Ok(Connection { attempt, protocol, reader, writer, out: BytesMut::new(), next_id: 0 })
    }

    /// The address that was dialled.
    pub fn address(&self) -> &str {
        &self.reader.address
    }

    /// The remote peer and its generation, which a retry must specify.
    pub fn attempt(&self) -> Attempt {
        self.attempt
    }

    /// Queues a request and returns its ID, counting from 0. Nothing is sent until `flush` or `recv`.
    ///
    /// # Errors
    /// Fails if the request exceeds the frame size limit. Nothing is queued and no ID is consumed.
    pub fn send(&mut self, request: &Request) -> Result<u64, WireError> {
        encode_bounded(&mut self.out, |out| encode_request(self.next_id, request, out))?;
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    /// Writes all queued requests, in one system call if possible. Buffers incoming responses while the write is blocked.
    ///
    /// # Errors
    /// Fails if the connection is lost.
    pub async fn flush(&mut self) -> Result<(), ClientError> {
        while !self.out.is_empty() {
            // Unlike `write_all`, `write` plus `advance` is cancel safe.
            tokio::select! {
                biased;
                written = self.writer.write(&self.out) => match written {
                    Ok(written) if written > 0 => self.out.advance(written),
                    _ => return Err(self.reader.lost()),
                },
                // A peer stops reading while its replies are unread, so a long pipeline would deadlock without this.
                read = self.reader.fill() => read?,
            }
        }
        Ok(())
    }

    /// Flushes, then returns the next response to arrive and its request ID. Cancel safe.
    ///
    /// # Errors
    /// Fails if the connection is lost or the peer sends anything but a valid response.
    pub async fn recv(&mut self) -> Result<(u64, Reply), ClientError> {
        // If the connection is lost, the read fails too, but only after the responses that have arrived.
        let _ = self.flush().await;
        let frame = self.reader.receive().await?;
        self.reader.decode(&frame)
    }

    /// Returns an already buffered response, if any, without reading from the socket.
    ///
    /// # Errors
    /// Fails if the buffered data is not a valid response.
    pub fn try_recv(&mut self) -> Result<Option<(u64, Reply)>, ClientError> {
        self.reader.try_receive()?.map(|frame| self.reader.decode(&frame)).transpose()
    }

    /// Sends one request and waits for its response. No other request may be in flight.
    ///
    /// # Errors
    /// Fails if the request exceeds the frame size limit, or as [`Connection::recv`] does.
    pub async fn request(&mut self, request: &Request) -> Result<Reply, ClientError> {
        let sent = self.send(request);
        let id = sent.map_err(|error| ClientError::Protocol { address: self.address().to_string(), reason: error.to_string() })?;
        loop {
            let (response_id, reply) = self.recv().await?;
            if response_id == id {
                return Ok(reply);
            }
        }
    }

    /// After a failure to receive: true if the peer has stopped gracefully, so that the unanswered requests had no effect.
    pub(crate) fn is_dismissed(&self) -> bool {
        self.reader.is_dismissed
    }

    pub(super) fn into_halves(self) -> (Reader, Writer) {
        (self.reader, self.writer)
    }
}

impl Reader {
    pub(super) async fn receive(&mut self) -> Result<Frame, ClientError> {
        loop {
            if let Some(response) = self.try_receive()? {
                return Ok(response);
            }
            self.fill().await?;
        }
    }

    /// Reads from the socket once. Safe to cancel.
    async fn fill(&mut self) -> Result<(), ClientError> {
        self.read_buffer.reserve(READ_BYTES);
        match self.socket.read_buf(&mut self.read_buffer).await {
            Ok(0) | Err(_) => Err(self.lost()),
            Ok(_) => Ok(()),
        }
    }

    /// Returns the next frame if it is fully buffered.
    fn try_receive(&mut self) -> Result<Option<Frame>, ClientError> {
        let frame = take_frame(&mut self.read_buffer, limits::FRAME_BYTES_MAX).map_err(|error| self.violation(error))?;
        if frame.as_ref().is_some_and(is_dismissal) {
            self.is_dismissed = true;
            return Err(self.lost());
        }

        match frame.as_ref().and_then(refusal) {
            Some(message) => Err(ClientError::Refused { address: self.address.clone(), message }),
            None => Ok(frame),
        }
    }

    fn decode(&self, frame: &Frame) -> Result<(u64, Reply), ClientError> {
        Ok((frame.id(), decode_reply(frame).map(refuse_objects).map_err(|error| self.violation(error))?))
    }

    fn violation(&self, reason: impl ToString) -> ClientError {
        ClientError::Protocol { address: self.address.clone(), reason: reason.to_string() }
    }

    fn lost(&self) -> ClientError {
        ClientError::Lost { address: self.address.clone() }
    }
}
