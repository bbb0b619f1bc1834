//! Requests to one peer about the membership, the tokens and its serial databases.

use super::dial::{Dialed, dial, is_dismissal, refusal};
use super::{ClientError, Connector, Options};
use crate::auth::{AccessReply, AccessRequest};
use crate::limits;
use crate::membership::{AdminReply, AdminRequest};
use crate::message::browse::{BrowseReply, BrowseRequest};
use crate::message::{Failure, Reply};
use crate::ring::MemberId;
use crate::wire::extension::browse::{decode_browse_reply, encode_browse_request};
use crate::wire::{
    ExtensionError, Frame, decode_access_reply, decode_admin_reply, decode_reply, encode_access_request, encode_admin_request,
    take_frame,
};
use bytes::BytesMut;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;

/// Longer than a peer waits for consensus, so that its own explanation arrives.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);

/// A connection for inspecting and changing the membership and the tokens. The peer need not belong to a cluster.
pub struct Admin {
    address: String,
    connector: Connector,
    member: MemberId,
    protocol: u16,
    /// The peers that get a request if this one has stopped.
    fallbacks: Vec<String>,
    /// `None` after a failed or cancelled request, whose reply could otherwise be taken for the next one's.
    connection: Mutex<Option<Dialed>>,
}

/// An encoded request, and the decoder of its reply.
struct Exchange<'a, R> {
    request: &'a [u8],
    awaits_consensus: bool,
    decode: fn(&Frame) -> Result<R, ExtensionError>,
}

impl Admin {
    /// Connects to `address` (`HOST:PORT`) and performs the handshake.
    ///
    /// # Errors
    /// Fails if the address is unreachable within `options.connect_timeout`, refuses the handshake, or is not a henge peer.
    pub async fn connect(address: &str, options: &Options) -> Result<Admin, ClientError> {
        Admin::connect_with(address, &options.clone().into()).await
    }

    /// Like [`Admin::connect`], with a token or TLS.
    pub async fn connect_with(address: &str, connector: &Connector) -> Result<Admin, ClientError> {
        let dialed = dial(address, connector).await?;
        let member = dialed.attempt.member;
        let protocol = dialed.protocol;
        Ok(Admin {
            address: address.to_string(),
            connector: connector.clone(),
            member,
            protocol,
            fallbacks: Vec::new(),
            connection: Mutex::new(Some(dialed)),
        })
    }

    /// Connects to the first reachable peer, for requests that any member can serve. They move to another if that one stops.
    pub(crate) async fn connect_to_any(peers: &[String], connector: &Connector) -> Result<Admin, ClientError> {
        let mut last_error = ClientError::NoAddress;
        for address in peers {
            match Admin::connect_with(address, connector).await {
                Ok(admin) => return Ok(Admin { fallbacks: peers.to_vec(), ..admin }),
                // A refusal explains more than an unreachable address.
                Err(ClientError::Unreachable { .. }) if matches!(last_error, ClientError::Refused { .. }) => {}
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// The protocol version negotiated by [`Admin::connect`].
    pub fn protocol(&self) -> u16 {
        self.protocol
    }

    /// Sends a request once and waits for its reply: for `Options::deadline`, but at least 15 s unless it only inspects. Requests
    /// run one at a time. The first one after an error reconnects.
    ///
    /// # Errors
    /// `Lost` if the connection breaks or the reply is late; a proposal may then still take effect. `Unreachable` if the peer is
    /// down, or stops gracefully without running the request.
    pub async fn request(&self, request: AdminRequest) -> Result<AdminReply, ClientError> {
        let mut out = BytesMut::new();
        encode_admin_request(0, &request, &mut out).map_err(|error| self.violation(error))?;

        let awaits_consensus = matches!(request, AdminRequest::Propose(_) | AdminRequest::Exchange(_));
        self.run(&Exchange { request: &out, awaits_consensus, decode: decode_admin_reply }).await
    }

    /// Like [`Admin::request`], for tokens and security settings.
    ///
    /// # Errors
    /// After `Lost`, a change may still take effect; it is safe to repeat.
    pub async fn access(&self, request: AccessRequest) -> Result<AccessReply, ClientError> {
        let mut out = BytesMut::new();
        encode_access_request(0, &request, &mut out).map_err(|error| self.violation(error))?;

        let awaits_consensus = !matches!(
            request,
            AccessRequest::Report | AccessRequest::List | AccessRequest::ListWithSecrets | AccessRequest::ListExpiries
        );
        self.run(&Exchange { request: &out, awaits_consensus, decode: decode_access_reply }).await
    }

    /// Like [`Admin::request`], for the serial databases. The inner error is the peer's own.
    pub(crate) async fn browse(&self, request: &BrowseRequest) -> Result<Result<BrowseReply, Failure>, ClientError> {
        let mut out = BytesMut::new();
        encode_browse_request(0, request, &mut out).map_err(|error| self.violation(error))?;

        self.run(&Exchange {
            request: &out,
            awaits_consensus: matches!(request, BrowseRequest::Query(..)),
            decode: |frame| match decode_reply(frame) {
                Ok(Reply::Failed(failure)) => Ok(Err(failure)),
                _ => decode_browse_reply(frame).map(Ok),
            },
        })
        .await
    }

    async fn run<R>(&self, exchange: &Exchange<'_, R>) -> Result<R, ClientError> {
        match self.attempt(exchange).await {
            Err(ClientError::Unreachable { .. }) => {}
            result => return result,
        }

        if self.fallbacks.is_empty() {
            // The connection may have been idle while the peer restarted.
            return self.attempt(exchange).await;
        }
        Admin::connect_to_any(&self.fallbacks, &self.connector).await?.attempt(exchange).await
    }

    async fn attempt<R>(&self, exchange: &Exchange<'_, R>) -> Result<R, ClientError> {
        let Exchange { request, awaits_consensus, decode } = *exchange;
        let mut connection = self.connection.lock().await;
        let mut dialed = match connection.take() {
            Some(dialed) => dialed,
            None => dial(&self.address, &self.connector).await?,
        };

        if dialed.attempt.member != self.member {
            return Err(self.refused(format!("member {} has taken the address of member {}", dialed.attempt.member, self.member)));
        }

        let timeout = self.connector.options.deadline.max(if awaits_consensus { COMMIT_TIMEOUT } else { Duration::ZERO });
        let frame = tokio::time::timeout(timeout, self.call(&mut dialed, request)).await.map_err(|_| self.lost())??;
        if is_dismissal(&frame) {
            return Err(ClientError::Unreachable { tried: format!("{}: the peer is stopping", self.address) });
        }

        let reply = decode(&frame).map_err(|error| match (refusal(&frame), decode_reply(&frame)) {
            (Some(message), _) => self.refused(message),
            (None, Ok(Reply::Failed(failure))) => self.refused(failure.message),
            (None, _) => self.violation(error),
        })?;
        *connection = Some(dialed);
        Ok(reply)
    }

    async fn call(&self, dialed: &mut Dialed, request: &[u8]) -> Result<Frame, ClientError> {
        // If the connection is lost, the read fails too, but only after any dismissal.
        let _ = dialed.socket.writer.write_all(request).await;
        loop {
            let taken = take_frame(&mut dialed.read_buffer, limits::FRAME_BYTES_MAX);
            if let Some(frame) = taken.map_err(|error| self.violation(error))? {
                return Ok(frame);
            }
            if dialed.socket.reader.read_buf(&mut dialed.read_buffer).await.unwrap_or(0) == 0 {
                return Err(self.lost());
            }
        }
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
