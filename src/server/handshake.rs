//! Both sides of the handshake: TLS, hellos, then credentials. No other frame is processed until it completes.
//!
//! Input that precedes the sender's authentication can only fail its own connection. That includes refusals.

use super::access::{Access, Evidence, Principal};
use super::connection::Connection;
use super::driver::SharedDriver;
use super::ledger::{Charge, Class};
use super::reader::FrameReader;
use crate::auth::Action;
use crate::limits;
use crate::peer::{HandshakeVerdict, NodeIdentity};
use crate::transport::{self, ServerTls, Socket, TlsError, host_of, linger, tcp};
use crate::wire::{
    Authentication, Frame, Hello, Hellos, Identity, Kind, PeerTooOld, RefusalCode, Refused, Role, Versions, WireError,
    decode_hello, decode_refused, encode_hello, encode_refused, printable, take_frame,
};
use bytes::BytesMut;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

/// This peer's secrets and certificate.
#[derive(Clone)]
pub(super) struct Credentials {
    access: Arc<Access>,
    /// The seed that the dialled address was resolved from. The certificate must name it instead of that address.
    seed: Option<String>,
}

impl Credentials {
    pub(super) fn new(access: Arc<Access>) -> Credentials {
        Credentials { access, seed: None }
    }

    pub(super) fn for_seed(&self, seed: &str) -> Credentials {
        Credentials { seed: Some(seed.to_string()), ..self.clone() }
    }

    fn has_secret(&self) -> bool {
        !self.access.secrets.is_empty()
    }

    fn authentication<'a>(&'a self, hellos: Hellos<'a>, channel: &'a [u8]) -> Authentication<'a> {
        Authentication { secrets: &self.access.secrets, hellos, channel }
    }
}

/// The sender of a hello.
pub(super) enum Caller {
    Client(Principal),
    Peer(NodeIdentity),
}

/// A connection after its handshake.
pub(super) struct Established {
    pub(super) reader: FrameReader,
    pub(super) connection: Rc<Connection>,
    /// The negotiated protocol version.
    pub(super) protocol: u16,
}

/// Why a dial did not establish a link.
pub(super) enum DialError {
    /// The reason is logged and the dial retried.
    Failed(ConnectError),
    /// Like `Failed`, but one side refused the other. They may disagree about the membership.
    Refused(ConnectError),
    /// The remote peer has only versions that this release no longer supports.
    TooOld,
    /// The remote peer has seen a newer generation of this member, or another process with the same one. This process must stop.
    StaleDataDir(String),
}

/// Why an outgoing connection was not established. The message may quote the remote side, so it is made printable.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("{}", printable(&.0.to_string()))]
    Transport(io::Error),
    #[error("{}", printable(&.0.to_string()))]
    Handshake(HandshakeError),
    #[error("handshake timed out")]
    TimedOut,
}

/// How a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// We refuse the remote side.
    #[error("{}", .0.message)]
    Refuse(Refused),
    /// The remote side refused us.
    #[error("{}", .0.message)]
    Refused(Refused),
    /// The remote side sent a refusal without proving the secret. Only the message is kept, for the log.
    #[error("refused before authentication: {0}")]
    UnprovenRefusal(String),
    /// The remote side refused us, because it has only versions that this release no longer supports.
    #[error("{}", PeerTooOld("it"))]
    TooOld,
    /// The connection closed or the input was malformed.
    #[error("{0}")]
    Broken(String),
}

/// Runs the handshake on an accepted connection; `None` if it fails or times out.
pub(super) async fn accept(
    driver: &SharedDriver,
    stream: TcpStream,
    address: String,
    credentials: &Credentials,
) -> Option<(Caller, Established)> {
    let access = &credentials.access;
    let deadline = Instant::now() + Duration::from_millis(limits::HELLO_DEADLINE_MS);
    tcp::configure(&stream);
    let tls = access.tls.as_ref().map(ServerTls::native_config);
    let socket = timeout_at(deadline, transport::accept(stream, tls)).await.ok()?;
    if let Some(error) = socket.as_ref().err().and_then(TlsError::of) {
        log_refusal(driver, &address, &Refused::tls(error.to_string()));
    }

    let mut handshake = Handshake::new(socket.ok()?, false);
    match timeout_at(deadline, handshake.accept(driver, credentials)).await {
        Ok(Ok(client @ Caller::Client(_))) => {
            let ledger = driver.borrow().ledger.clone();
            let mut established = handshake.finish(address, Some(ledger.charge(Class::Native, 0)));
            established.reader.restrict(limits::REQUEST_FRAME_BYTES_MAX, ledger);
            return Some((client, established));
        }
        Ok(Ok(peer)) => return Some((peer, handshake.into_link(address))),
        Ok(Err(HandshakeError::Refuse(refused))) => {
            log_refusal(driver, &address, &refused);
            handshake.refuse(&refused).await;
        }
        Ok(Err(HandshakeError::Refused(refused))) => {
            tracing::warn!(%address, reason = %refused.message, "the remote side rejected the handshake")
        }
        Ok(Err(HandshakeError::Broken(reason) | HandshakeError::UnprovenRefusal(reason))) => {
            tracing::debug!(%address, reason = %printable(&reason), "a connection closed before the handshake")
        }
        Ok(Err(HandshakeError::TooOld)) => tracing::debug!(%address, "a connection closed before the handshake"),
        Err(_) => tracing::debug!(%address, "closed a connection: handshake timed out"),
    }
    None
}

/// Warns once per cause, because a refused peer retries every second. Port scanners cause no warning.
fn log_refusal(driver: &SharedDriver, address: &str, refused: &Refused) {
    let reason = printable(&refused.message);
    if refused.is_for_credentials() {
        driver.borrow().access.count_failed_authentication();
    }

    let is_new = match refused.code {
        RefusalCode::NoHello => false,
        // The message quotes a name or numbers that an unauthenticated caller can vary at will.
        RefusalCode::Version => driver.borrow_mut().should_log("protocol version"),
        // So may that of a failed TLS handshake.
        RefusalCode::Tls | RefusalCode::Credentials => {
            driver.borrow_mut().should_log(reason.split([':', '(']).take(2).collect::<String>().as_str())
        }
        _ => driver.borrow_mut().should_log(&reason),
    };
    match is_new {
        true => tracing::warn!(%address, %reason, "rejected a connection"),
        false => tracing::debug!(%address, %reason, "rejected a connection"),
    }
}

/// Dials a peer to establish a link.
pub(super) async fn dial(
    driver: &SharedDriver,
    address: &str,
    credentials: &Credentials,
) -> Result<(NodeIdentity, Established), DialError> {
    let (handshake, remote) = connect(address, &hello(driver, credentials), credentials).await.map_err(DialError::Failed)?;
    match remote
        .and_then(|remote| validate_peer(driver, &remote, handshake.protocol).map(|()| remote).map_err(HandshakeError::Refuse))
    {
        Ok(remote) => Ok((remote, handshake.into_link(address.to_string()))),
        Err(HandshakeError::Refused(refused)) if refused.code == RefusalCode::StaleGeneration => {
            Err(DialError::StaleDataDir(describe_refusal(address, &refused)))
        }
        Err(HandshakeError::TooOld) => Err(DialError::TooOld),
        Err(error @ HandshakeError::Broken(_)) => Err(DialError::Failed(handshake.fail(error).await)),
        Err(error) => Err(DialError::Refused(handshake.fail(error).await)),
    }
}

/// Learns which peer listens at `address`, by a client's handshake. Dialling it as a peer would replace an existing link to that
/// member and fail the requests in flight on it.
pub(super) async fn identify(address: &str, credentials: &Credentials) -> Result<NodeIdentity, ConnectError> {
    dial_as_client(address, credentials).await.map(|(remote, _)| remote)
}

/// Opens a client connection, which a peer accepts whatever its membership.
pub(super) async fn dial_as_client(address: &str, credentials: &Credentials) -> Result<(NodeIdentity, Established), ConnectError> {
    let ours = Hello { versions: Versions::OURS, has_secret: credentials.has_secret(), nonce: rand::random(), role: Role::Client };
    match connect(address, &ours, credentials).await? {
        (handshake, Ok(remote)) => Ok((remote, handshake.finish(address.to_string(), None))),
        (handshake, Err(error)) => Err(handshake.fail(error).await),
    }
}

/// Connects and runs the dialler's side of the handshake, within the connect timeout.
async fn connect(
    address: &str,
    ours: &Hello,
    credentials: &Credentials,
) -> Result<(Handshake, Result<NodeIdentity, HandshakeError>), ConnectError> {
    let dialling = async {
        let host = host_of(credentials.seed.as_deref().unwrap_or(address));
        let tls = credentials.access.tls.as_ref();
        let socket = transport::connect(address, host, tls.map(ServerTls::dialler)).await;
        let mut handshake = Handshake::new(socket.map_err(ConnectError::Transport)?, !credentials.has_secret());
        let remote = handshake.dial(ours, credentials).await;
        Ok((handshake, remote))
    };
    timeout(Duration::from_millis(limits::CONNECT_TIMEOUT_MS), dialling).await.map_err(|_| ConnectError::TimedOut)?
}

/// Formats a fatal refusal with its sender's address.
pub(super) fn describe_refusal(address: &str, refused: &Refused) -> String {
    format!("the peer at {address} reports: {}", refused.message)
}

/// A connection whose handshake is in progress.
struct Handshake {
    socket: Socket,
    inbox: BytesMut,
    /// Frames to send in one write with the refusal.
    before_refusal: BytesMut,
    /// The other side is a peer: it has every credential that this one needs. Needing none confines this peer to loopback.
    is_trusted: bool,
    /// The negotiated version, once the other side's hello has arrived.
    protocol: u16,
}

impl Handshake {
    fn new(socket: Socket, is_trusted: bool) -> Handshake {
        Handshake { socket, inbox: BytesMut::new(), before_refusal: BytesMut::new(), is_trusted, protocol: Versions::OURS.min }
    }

    /// The acceptor's side. A caller that announces credentials gets our identity, but must present them before it learns whether it
    /// is admitted.
    async fn accept(&mut self, driver: &SharedDriver, credentials: &Credentials) -> Result<Caller, HandshakeError> {
        let first = self.frame().await?;
        let theirs = decode_hello(&first).map_err(|error| HandshakeError::Refuse(Refused::hello_in(&first, &error)))?;
        self.protocol = theirs.protocol();
        self.check_transport(&credentials.access, &theirs).map_err(HandshakeError::Refuse)?;
        if theirs.role != Role::Client {
            check_secrets(credentials, &theirs)?;
        }

        let ours = hello(driver, credentials);
        let evidence = Evidence { has_certificate: self.socket.is_certified(), ..Evidence::default() };
        if !theirs.has_secret {
            let caller = admit(driver, &theirs, evidence).map_err(HandshakeError::Refuse)?;
            self.send(|out| encode_hello(&ours, out)).await?;
            return Ok(caller);
        }

        self.send(|out| encode_hello(&ours, out)).await?;
        let offer = self.frame().await?;
        let body = ours.body();
        let channel = self.socket.channel_binding();
        let authentication = credentials.authentication(Hellos { dialer: first.body(), acceptor: &body }, &channel);
        let presented = authentication.verify_offer(&offer).map_err(HandshakeError::Refuse)?;

        let evidence = Evidence { has_secret: presented.has_secret, token: presented.token.as_ref(), ..evidence };
        match admit(driver, &theirs, evidence) {
            Ok(caller) => self.write(&presented.response).await.map(|()| caller),
            Err(refused) => {
                if refused.code == RefusalCode::StaleGeneration {
                    // A peer with a stale data directory halts only for a refusal that follows our proof.
                    self.before_refusal = presented.response;
                }
                Err(HandshakeError::Refuse(refused))
            }
        }
    }

    /// Checks the caller's use of TLS. A peer's certificate must name its advertised host, as it would have to if we had dialled.
    fn check_transport(&self, access: &Access, theirs: &Hello) -> Result<(), Refused> {
        match &theirs.role {
            _ if access.requires_tls() && !self.socket.is_tls() => {
                Err(Refused::tls("this peer requires TLS; give a client --tls-ca, and a peer also --tls-cert and --tls-key"))
            }
            Role::Client => Ok(()),
            Role::Peer(_) if self.socket.is_tls() && !self.socket.is_certified() => {
                Err(Refused::tls("a peer must present a certificate; give it --tls-cert and --tls-key"))
            }
            Role::Peer(peer) => self
                .socket
                .verify_name(&peer.address)
                .map_err(|problem| Refused::tls(format!("the dialling peer's certificate {problem}"))),
        }
    }

    /// The dialler's side.
    async fn dial(&mut self, ours: &Hello, credentials: &Credentials) -> Result<NodeIdentity, HandshakeError> {
        self.send(|out| encode_hello(ours, out)).await?;
        let response = self.frame().await?;
        let theirs = decode_hello(&response).map_err(|error| HandshakeError::Refuse(Refused::hello(&error)))?;
        check_secrets(credentials, &theirs)?;
        self.protocol = theirs.protocol();

        if credentials.has_secret() {
            let body = ours.body();
            let channel = self.socket.channel_binding();
            let authentication = credentials.authentication(Hellos { dialer: &body, acceptor: response.body() }, &channel);
            self.send(|out| authentication.offer(None, out)).await?;
            self.is_trusted = authentication.verify_response(&self.frame().await?);
            if !self.is_trusted {
                return Err(HandshakeError::Refuse(Refused::secret_wrong()));
            }
        }

        // A refusal normally arrives together with the proof. If it comes later, the link's reader handles it.
        if let Ok(Some(next)) = take_frame(&mut self.inbox.clone(), limits::FRAME_BYTES_BEFORE_HELLO_MAX)
            && let Some(refused) = refusal(&next)
        {
            return Err(HandshakeError::Refused(refused));
        }
        identity(&theirs).ok_or_else(|| HandshakeError::Broken("it identifies itself as a client".to_string()))
    }

    /// Reads the next frame, turning a refusal into an error.
    async fn frame(&mut self) -> Result<Frame, HandshakeError> {
        loop {
            let parsed = take_frame(&mut self.inbox, limits::FRAME_BYTES_BEFORE_HELLO_MAX);
            if let Some(frame) = parsed.map_err(|error| HandshakeError::Refuse(Refused::hello(&error)))? {
                return match refusal(&frame) {
                    Some(refused) if refused.is_from_too_old_peer() => Err(HandshakeError::TooOld),
                    Some(refused) if self.is_trusted => Err(HandshakeError::Refused(refused)),
                    Some(refused) => Err(HandshakeError::UnprovenRefusal(refused.message)),
                    None => Ok(frame),
                };
            }

            match self.socket.reader.read_buf(&mut self.inbox).await {
                Ok(0) => return Err(HandshakeError::Broken("it closed the connection during the handshake".to_string())),
                Ok(_) => {}
                Err(error) => return Err(HandshakeError::Broken(error.to_string())),
            }
        }
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Result<(), HandshakeError> {
        let mut out = BytesMut::new();
        encode(&mut out).map_err(|error| HandshakeError::Broken(error.to_string()))?;
        self.write(&out).await
    }

    async fn write(&mut self, frames: &[u8]) -> Result<(), HandshakeError> {
        self.socket.writer.write_all(frames).await.map_err(|error| HandshakeError::Broken(error.to_string()))
    }

    /// Sends a refusal without blocking (best effort), then does a lingering close.
    async fn refuse(mut self, refused: &Refused) {
        let mut out = self.before_refusal.split();
        write_refused(refused, &mut out);
        if self.socket.writer.try_write(&out).is_ok() && self.socket.writer.shutdown().await.is_ok() {
            linger(&mut self.socket.reader).await;
        }
    }

    /// Closes a failed dial, and returns the reason for the log.
    async fn fail(self, error: HandshakeError) -> ConnectError {
        if let HandshakeError::Refuse(refused) = &error {
            self.refuse(refused).await;
        }
        ConnectError::Handshake(error)
    }

    fn into_link(self, address: String) -> Established {
        tcp::limit_retransmission(self.socket.tcp());
        tcp::limit_unsent(self.socket.tcp(), limits::FRAGMENT_BYTES);
        self.finish(address, None)
    }

    fn finish(self, address: String, unsent: Option<Charge>) -> Established {
        let Socket { reader, writer } = self.socket;
        Established {
            reader: FrameReader::new(reader, self.inbox),
            connection: Connection::new(address, writer, unsent),
            protocol: self.protocol,
        }
    }
}

/// The refusal in a frame, if it is one.
pub(super) fn refusal(frame: &Frame) -> Option<Refused> {
    if frame.kind() != Kind::Refused as u8 {
        return None;
    }
    let unreadable = |error: WireError| Refused { code: RefusalCode::Other(0), message: error.to_string() };
    Some(decode_refused(frame).unwrap_or_else(unreadable))
}

pub(super) fn write_refused(refused: &Refused, out: &mut BytesMut) {
    if let Err(error) = encode_refused(refused, out) {
        tracing::error!(%error, "a refusal does not fit a frame");
    }
}

/// Builds our hello. The first 8 nonce bytes are drawn at startup and distinguish cloned peers. The last 8 are drawn per hello and
/// prevent replay of proofs.
fn hello(driver: &SharedDriver, credentials: &Credentials) -> Hello {
    let NodeIdentity { member, actor, generation: start, previous, earlier, nonce: start_nonce, cluster, address, name } =
        driver.borrow().peer.identity();
    let mut nonce: [u8; 16] = rand::random();
    nonce[..8].copy_from_slice(&start_nonce.to_be_bytes());
    let role = Role::Peer(Identity { cluster, member, actor, generation: start, previous, earlier, address, name });
    Hello { versions: Versions::OURS, has_secret: credentials.has_secret(), nonce, role }
}

/// The sender of a hello, if it is a peer.
fn identity(hello: &Hello) -> Option<NodeIdentity> {
    let Role::Peer(Identity { cluster, member, actor, generation: start, previous, earlier, address, name }) = hello.role.clone()
    else {
        return None;
    };
    let [start_nonce @ .., _, _, _, _, _, _, _, _] = hello.nonce;
    Some(NodeIdentity {
        member,
        actor,
        generation: start,
        previous,
        earlier,
        nonce: u64::from_be_bytes(start_nonce),
        cluster,
        address,
        name,
    })
}

/// Authenticates a caller, and only then validates the identity that a peer claims.
fn admit(driver: &SharedDriver, theirs: &Hello, evidence: Evidence<'_>) -> Result<Caller, Refused> {
    let principal = driver.borrow().access.admit(evidence)?;
    let Some(remote) = identity(theirs) else { return Ok(Caller::Client(principal)) };
    principal.authorize(Action::Peer).map_err(|failure| Refused::credentials(failure.message))?;

    if let Err(refused) = validate_peer(driver, &remote, theirs.protocol()) {
        let now = driver.borrow().clock.now();
        driver.borrow_mut().peer.on_refused_link(&remote, now);
        return Err(refused);
    }
    Ok(Caller::Peer(remote))
}

fn check_secrets(credentials: &Credentials, theirs: &Hello) -> Result<(), HandshakeError> {
    let ours = credentials.has_secret();
    if theirs.has_secret == ours { Ok(()) } else { Err(HandshakeError::Refuse(Refused::secret_missing(ours))) }
}

/// Validates a remote peer's identity and the negotiated version.
fn validate_peer(driver: &SharedDriver, remote: &NodeIdentity, protocol: u16) -> Result<(), Refused> {
    let driver = driver.borrow();
    let (code, message) = match driver.peer.validate_handshake(remote) {
        HandshakeVerdict::Accepted if protocol < driver.cluster_protocol() => {
            let name = &remote.name;
            let needed = driver.cluster_protocol();
            (RefusalCode::Version, format!("{name} supports protocol {protocol}, but its cluster requires {needed}; upgrade it"))
        }
        HandshakeVerdict::Accepted => return Ok(()),
        HandshakeVerdict::Copy(message) => (RefusalCode::StaleGeneration, message),
        HandshakeVerdict::Refused(message) if driver.peer.identity().cluster != remote.cluster => {
            (RefusalCode::WrongCluster, message)
        }
        HandshakeVerdict::Refused(message) | HandshakeVerdict::Myself(message) => (RefusalCode::WrongMember, message),
    };
    Err(Refused { code, message })
}
