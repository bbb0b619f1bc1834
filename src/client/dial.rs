//! The client's handshake: hellos, then mutual authentication if there is a shared secret.

use super::{ClientError, Options};
use crate::limits;
use crate::message::Attempt;
use crate::wire::{
    Frame, Hello, Hellos, Kind, Role, Secret, Side, Versions, check, decode_hello, decode_proof, decode_refused, encode_hello,
    encode_proof, printable, prove, take_frame,
};
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// A connection that has completed its handshake.
pub(super) struct Dialed {
    pub(super) stream: TcpStream,
    /// Bytes received after the handshake.
    pub(super) read_buffer: BytesMut,
    /// The remote peer and its generation.
    pub(super) attempt: Attempt,
    /// The negotiated protocol version.
    pub(super) protocol: u16,
}

/// Connects and performs the handshake within `options.connect_timeout`.
pub(super) async fn dial(address: &str, options: &Options) -> Result<Dialed, ClientError> {
    let unreachable = |reason: String| ClientError::Unreachable { tried: format!("{address}: {reason}") };
    let opened = tokio::time::timeout(options.connect_timeout, async {
        let stream = TcpStream::connect(address).await.map_err(|error| unreachable(error.to_string()))?;
        crate::tcp::configure(&stream);
        let mut handshake = Handshake { address, stream, read_buffer: BytesMut::new() };
        let (attempt, protocol) = handshake.run(options.secret.as_ref()).await?;
        Ok(Dialed { stream: handshake.stream, read_buffer: handshake.read_buffer, attempt, protocol })
    });
    opened.await.unwrap_or_else(|_| Err(unreachable(format!("no response within {} ms", options.connect_timeout.as_millis()))))
}

struct Handshake<'a> {
    address: &'a str,
    stream: TcpStream,
    read_buffer: BytesMut,
}

impl Handshake<'_> {
    async fn run(&mut self, secret: Option<&Secret>) -> Result<(Attempt, u16), ClientError> {
        let ours = Hello { versions: Versions::OURS, has_secret: secret.is_some(), nonce: rand::random(), role: Role::Client };
        let mut out = BytesMut::new();
        encode_hello(&ours, &mut out).map_err(|error| self.protocol(error))?;
        self.write(&out).await?;
        let response = self.read_frame().await?;
        let theirs = decode_hello(&response).map_err(|error| self.protocol(error))?;
        let Role::Peer(identity) = &theirs.role else { return Err(self.protocol("the remote side is a client, not a peer")) };
        match secret {
            None if theirs.has_secret => return Err(self.refused("the peer requires the cluster's secret; use --secret-file")),
            Some(_) if !theirs.has_secret => {
                return Err(self.refused("the peer has no secret; omit --secret-file, or check the address"));
            }
            None => {}
            Some(secret) => self.prove(secret, Hellos { dialer: &ours.body(), acceptor: response.body() }).await?,
        }
        Ok((Attempt { member: identity.member, start: identity.start }, theirs.protocol()))
    }

    async fn prove(&mut self, secret: &Secret, hellos: Hellos<'_>) -> Result<(), ClientError> {
        let mut out = BytesMut::new();
        encode_proof(&prove(secret, Side::Dialer, hellos), &mut out).map_err(|error| self.protocol(error))?;
        self.write(&out).await?;
        let proof = decode_proof(&self.read_frame().await?).map_err(|error| self.protocol(error))?;
        match check(secret, Side::Acceptor, hellos, &proof) {
            true => Ok(()),
            false => Err(self.refused("the peer failed authentication; check the address and --secret-file")),
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), ClientError> {
        // If the peer refused us and closed, the write fails but the refusal may still be readable.
        let _ = self.stream.write_all(bytes).await;
        Ok(())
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
            let lost = |reason: String| ClientError::Unreachable { tried: format!("{}: {reason}", self.address) };
            match self.stream.read_buf(&mut self.read_buffer).await {
                Ok(0) => return Err(lost("connection closed during the handshake".to_string())),
                Ok(_) => {}
                Err(error) => return Err(lost(error.to_string())),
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
    Some(decode_refused(frame).map_or_else(|error| error.to_string(), |refused| refused.message))
}
