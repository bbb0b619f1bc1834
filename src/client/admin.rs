//! Membership requests to one peer.

use super::dial::{Dialed, dial, refusal};
use super::{ClientError, Options};
use crate::limits;
use crate::membership::{AdminReply, AdminRequest};
use crate::message::Reply;
use crate::ring::MemberId;
use crate::wire::{ExtensionKind, Frame, decode_admin_reply, decode_reply, encode_admin_request, take_frame};
use bytes::BytesMut;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;

/// Longer than a peer waits for consensus, so that its own explanation arrives.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// A connection for inspecting and changing the membership. The peer need not belong to a cluster.
pub struct Admin {
    address: String,
    options: Options,
    member: MemberId,
    protocol: u16,
    /// `None` after a failed or cancelled request, whose reply could otherwise be taken for the next one's.
    connection: Mutex<Option<Dialed>>,
}

impl Admin {
    /// Connects to `address` (`HOST:PORT`) and performs the handshake.
    ///
    /// # Errors
    /// Fails if the address is unreachable within `options.connect_timeout`, refuses the handshake, or is not a henge peer.
    pub async fn connect(address: &str, options: &Options) -> Result<Admin, ClientError> {
        let dialed = dial(address, options).await?;
        let (member, protocol) = (dialed.attempt.member, dialed.protocol);
        Ok(Admin { address: address.to_string(), options: options.clone(), member, protocol, connection: Mutex::new(Some(dialed)) })
    }

    /// The protocol version negotiated by [`Admin::connect`].
    pub fn protocol(&self) -> u16 {
        self.protocol
    }

    /// Sends a request once and waits for its reply: for `Options::deadline`, but at least 15 s unless it only inspects. Requests
    /// run one at a time. The first one after an error reconnects.
    ///
    /// # Errors
    /// `Protocol` if the peer supports only protocol version 1. `Lost` if the connection breaks or the reply is late; a proposal
    /// may then still take effect.
    pub async fn request(&self, request: AdminRequest) -> Result<AdminReply, ClientError> {
        let mut connection = self.connection.lock().await;
        let mut dialed = match connection.take() {
            Some(dialed) => dialed,
            None => dial(&self.address, &self.options).await?,
        };
        if dialed.attempt.member != self.member {
            return Err(self.refused(format!("member {} has taken the address of member {}", dialed.attempt.member, self.member)));
        }
        if !ExtensionKind::AdminRequest.is_in(dialed.protocol) {
            return Err(self.violation("the peer supports only protocol 1, which has no ring changes: upgrade it"));
        }
        let timeout = self.options.deadline.max(if request == AdminRequest::Inspect { Duration::ZERO } else { COMMIT_TIMEOUT });
        let frame = tokio::time::timeout(timeout, self.call(&mut dialed, &request)).await.map_err(|_| self.lost())??;
        let reply = self.decode(&frame)?;
        *connection = Some(dialed);
        Ok(reply)
    }

    async fn call(&self, dialed: &mut Dialed, request: &AdminRequest) -> Result<Frame, ClientError> {
        let mut out = BytesMut::new();
        encode_admin_request(0, request, &mut out).map_err(|error| self.violation(error))?;
        dialed.stream.write_all(&out).await.map_err(|_| self.lost())?;
        loop {
            let taken = take_frame(&mut dialed.read_buffer, limits::FRAME_BYTES_MAX);
            if let Some(frame) = taken.map_err(|error| self.violation(error))? {
                return Ok(frame);
            }
            if dialed.stream.read_buf(&mut dialed.read_buffer).await.unwrap_or(0) == 0 {
                return Err(self.lost());
            }
        }
    }

    fn decode(&self, frame: &Frame) -> Result<AdminReply, ClientError> {
        decode_admin_reply(frame).map_err(|error| match (refusal(frame), decode_reply(frame)) {
            (Some(message), _) => self.refused(message),
            (None, Ok(Reply::Failed(failure))) => self.refused(failure.message),
            (None, _) => self.violation(error),
        })
    }

    fn violation(&self, reason: impl ToString) -> ClientError {
        ClientError::Protocol { address: self.address.clone(), reason: reason.to_string() }
    }

    fn refused(&self, message: String) -> ClientError {
        ClientError::Refused { address: self.address.clone(), message }
    }

    fn lost(&self) -> ClientError {
        ClientError::Lost { address: self.address.clone() }
    }
}
