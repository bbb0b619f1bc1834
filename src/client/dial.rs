//! The client's handshake: TLS, hellos, then any credentials.

use super::{ClientError, Connector};
use crate::limits;
use crate::message::Attempt;
use crate::transport::{self, Socket, TlsError, host_of};
use crate::wire::{
    Authentication, Frame, Hello, Hellos, Kind, PeerTooOld, RefusalCode, Role, Secret, Versions, decode_hello, decode_refused,
    encode_hello, printable, take_frame,
};
use bytes::BytesMut;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A connection that has completed its handshake.
pub(super) struct Dialed {
    pub(super) socket: Socket,
    /// Bytes received after the handshake.
    pub(super) read_buffer: BytesMut,
    /// The remote peer and its generation.
    pub(super) attempt: Attempt,
    /// The negotiated protocol version.
    pub(super) protocol: u16,
}

/// Connects and performs the handshake within the connect timeout.
pub(super) async fn dial(address: &str, connector: &Connector) -> Result<Dialed, ClientError> {
    let timeout = connector.options.connect_timeout;
    let opened = tokio::time::timeout(timeout, async {
        let socket = transport::connect(address, host_of(address), connector.tls.as_ref()).await;
        let handshake =
            Handshake { address, socket: socket.map_err(|error| failed(address, &error))?, read_buffer: BytesMut::new() };
        handshake.run(connector).await
    });

    let timed_out = || ClientError::Unreachable { tried: format!("{address}: no response within {} ms", timeout.as_millis()) };
    opened.await.unwrap_or_else(|_| Err(timed_out()))
}

fn failed(address: &str, error: &io::Error) -> ClientError {
    match TlsError::of(error) {
        Some(error) => ClientError::Refused { address: address.to_string(), message: printable(&error.to_string()) },
        None => ClientError::Unreachable { tried: format!("{address}: {error}") },
    }
}

struct Handshake<'a> {
    address: &'a str,
    socket: Socket,
    read_buffer: BytesMut,
}

impl Handshake<'_> {
    async fn run(mut self, connector: &Connector) -> Result<Dialed, ClientError> {
        let secrets: Vec<Secret> = connector.options.secret.iter().chain(&connector.old_secret).cloned().collect();
        let token = connector.token.as_ref();
        let has_credentials = token.is_some() || !secrets.is_empty();

        let ours = Hello { versions: Versions::OURS, has_secret: has_credentials, nonce: rand::random(), role: Role::Client };
        let mut out = BytesMut::new();
        encode_hello(&ours, &mut out).map_err(|error| self.protocol(error))?;
        self.write(&out.split()).await;

        let response = self.read_frame().await?;
        let theirs = decode_hello(&response).map_err(|error| self.protocol(error))?;
        let Role::Peer(identity) = &theirs.role else { return Err(self.protocol("the remote side is a client, not a peer")) };

        if theirs.has_secret && !has_credentials {
            return Err(self.refused("the peer requires a token or the cluster's secret; use --token-file or --secret-file"));
        }
        if !theirs.has_secret && !secrets.is_empty() {
            return Err(self.refused("the peer has no secret; omit --secret-file, or check the address"));
        }

        if has_credentials {
            let body = ours.body();
            let channel = self.socket.channel_binding();
            let hellos = Hellos { dialer: &body, acceptor: response.body() };
            let authentication = Authentication { secrets: &secrets, hellos, channel: &channel };
            authentication.offer(token, &mut out).map_err(|error| self.protocol(error))?;
            self.write(&out).await;

            if !authentication.verify_response(&self.read_frame().await?) {
                return Err(self.refused("the peer failed authentication; check the address and --secret-file"));
            }
        }

        Ok(Dialed {
            socket: self.socket,
            read_buffer: self.read_buffer,
            attempt: Attempt { member: identity.member, generation: identity.generation },
            protocol: theirs.protocol(),
        })
    }

    async fn write(&mut self, bytes: &[u8]) {
        // If the peer refused us and closed, the write fails but the refusal may still be readable.
        let _ = self.socket.writer.write_all(bytes).await;
    }

    /// Reads the next frame, turning a refusal into an error.
    async fn read_frame(&mut self) -> Result<Frame, ClientError> {
        loop {
            let decoded =
                take_frame(&mut self.read_buffer, limits::FRAME_BYTES_BEFORE_HELLO_MAX).map_err(|error| self.protocol(error))?;
            if let Some(frame) = decoded {
                return match refusal(&frame) {
                    Some(message) => Err(self.refused(&message)),
                    None => Ok(frame),
                };
            }

            if self.socket.reader.read_buf(&mut self.read_buffer).await.map_err(|error| failed(self.address, &error))? == 0 {
                return Err(failed(self.address, &io::Error::other("connection closed during the handshake")));
            }
        }
    }

    fn protocol(&self, reason: impl ToString) -> ClientError {
        ClientError::Protocol { address: self.address.to_string(), reason: printable(&reason.to_string()) }
    }

    fn refused(&self, message: &str) -> ClientError {
        ClientError::Refused { address: self.address.to_string(), message: printable(message) }
    }
}

/// The message of a refusal, if the frame is one.
pub(super) fn refusal(frame: &Frame) -> Option<String> {
    if frame.kind() != Kind::Refused as u8 {
        return None;
    }
    Some(match decode_refused(frame) {
        Ok(refused) if refused.is_from_too_old_peer() => PeerTooOld("it").to_string(),
        Ok(refused) => refused.message,
        Err(error) => error.to_string(),
    })
}

/// True for the last frame of a stopping peer. The requests that it has not answered by then had no effect.
pub(super) fn is_dismissal(frame: &Frame) -> bool {
    frame.kind() == Kind::Refused as u8 && decode_refused(frame).is_ok_and(|refused| refused.code == RefusalCode::Stopping)
}
