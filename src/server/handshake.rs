//! Both sides of the handshake: hellos, then proofs. No other frame is processed until it completes.
//!
//! With a secret, input that precedes the sender's proof can only fail its own connection. That includes refusals.

use super::connection::{Connection, Total};
use super::driver::SharedCore;
use super::linger::linger;
use super::reader::FrameReader;
use crate::limits;
use crate::peer::{Introduction, Verdict};
use crate::tcp;
use crate::wire::{
    Frame, Hello, Hellos, Identity, Kind, RefusalCode, Refused, Role, Secret, Side, Versions, WireError, check, decode_hello,
    decode_proof, decode_refused, encode_hello, encode_proof, encode_refused, printable, prove, take_frame,
};
use bytes::BytesMut;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[derive(Clone)]
pub(super) struct Credentials {
    /// The shared secret that both sides must prove, if any.
    pub(super) secret: Option<Secret>,
}

/// The sender of a hello.
pub(super) enum Caller {
    Client,
    Peer(Introduction),
}

/// A connection after its handshake.
pub(super) struct Greeted {
    pub(super) reader: FrameReader,
    pub(super) connection: Rc<Connection>,
}

/// Why a dial did not establish a link.
pub(super) enum DialError {
    /// The reason is logged and the dial retried.
    Failed(String),
    /// The remote peer has seen a newer generation of this member, or another process with the same one. This process must stop.
    WeAreACopy(String),
}

/// How a handshake failed.
enum End {
    /// We refuse the remote side.
    Refuse(Refused),
    /// The remote side refused us.
    Refused(Refused),
    /// It sent a refusal without proving the secret. Only the message is kept, for the log.
    UnprovenRefusal(String),
    /// The connection closed or the input was malformed.
    Broken(String),
}

/// Runs the handshake on an accepted connection; `None` if it fails or times out.
pub(super) async fn accept(core: &SharedCore, stream: TcpStream, address: String, own: &Credentials) -> Option<(Caller, Greeted)> {
    let mut greeting = Greeting::new(stream, own);
    let deadline = Duration::from_millis(limits::HELLO_DEADLINE_MS);
    match tokio::time::timeout(deadline, greeting.accept(core, own)).await {
        Ok(Ok(Caller::Client)) => {
            let (unsent, unfinished) = (core.borrow().unsent.clone(), core.borrow().unfinished.clone());
            let mut greeted = greeting.done(address, unsent);
            greeted.reader.restrict(limits::REQUEST_FRAME_BYTES_MAX, unfinished);
            return Some((Caller::Client, greeted));
        }
        Ok(Ok(peer)) => return Some((peer, greeting.into_link(address))),
        Ok(Err(End::Refuse(refused))) => {
            log_refusal(core, &address, &refused);
            greeting.refuse(&refused).await;
        }
        Ok(Err(End::Refused(refused))) => {
            tracing::warn!(%address, reason = %refused.message, "the remote side rejected the handshake")
        }
        Ok(Err(End::Broken(reason) | End::UnprovenRefusal(reason))) => {
            tracing::debug!(%address, reason = %printable(&reason), "a connection closed before the handshake")
        }
        Err(_) => tracing::debug!(%address, "closed a connection: handshake timed out"),
    }
    None
}

/// Warns once per cause, because a refused peer retries every second. Port scanners cause no warning.
fn log_refusal(core: &SharedCore, address: &str, refused: &Refused) {
    let reason = printable(&refused.message);
    let is_new = match refused.code {
        RefusalCode::NoHello => false,
        // The message quotes numbers that an unauthenticated caller can vary at will.
        RefusalCode::Version => core.borrow_mut().is_news("protocol version"),
        _ => core.borrow_mut().is_news(&reason),
    };
    match is_new {
        true => tracing::warn!(%address, %reason, "rejected a connection"),
        false => tracing::debug!(%address, %reason, "rejected a connection"),
    }
}

/// Dials a peer to establish a link.
pub(super) async fn dial(core: &SharedCore, address: &str, own: &Credentials) -> Result<(Introduction, Greeted), DialError> {
    let (greeting, other) = connect(address, &hello(core, own), own).await.map_err(DialError::Failed)?;
    match other.and_then(|other| judge(core, &other).map(|()| other).map_err(End::Refuse)) {
        Ok(other) => Ok((other, greeting.into_link(address.to_string()))),
        Err(End::Refused(refused)) if refused.code == RefusalCode::OldStart => {
            Err(DialError::WeAreACopy(said_by(address, &refused)))
        }
        Err(end) => Err(DialError::Failed(greeting.fail(end).await)),
    }
}

/// Learns which peer listens at `address`, by a client's handshake. Dialling it as a peer would replace an existing link to that
/// member and fail the requests in flight on it.
pub(super) async fn identify(address: &str, own: &Credentials) -> Result<Introduction, String> {
    let ours = Hello { versions: Versions::OURS, has_secret: own.secret.is_some(), nonce: rand::random(), role: Role::Client };
    match connect(address, &ours, own).await? {
        (_, Ok(other)) => Ok(other),
        (greeting, Err(end)) => Err(greeting.fail(end).await),
    }
}

/// Connects and runs the dialler's side of the handshake, within the connect timeout.
async fn connect(address: &str, ours: &Hello, own: &Credentials) -> Result<(Greeting, Result<Introduction, End>), String> {
    let dialling = async {
        let mut greeting = Greeting::new(TcpStream::connect(address).await.map_err(|error| error.to_string())?, own);
        let other = greeting.dial(ours, own).await;
        Ok((greeting, other))
    };
    tokio::time::timeout(Duration::from_millis(limits::CONNECT_TIMEOUT_MS), dialling).await.map_err(|_| "handshake timed out")?
}

/// Formats a fatal refusal with its sender's address.
pub(super) fn said_by(address: &str, refused: &Refused) -> String {
    format!("the peer at {address} reports: {}", refused.message)
}

/// Sends a refusal without blocking (best effort) and closes the connection.
pub(super) fn turn_away(connection: &Rc<Connection>, refused: &Refused) {
    connection.queue(|out| write_refused(refused, out));
    connection.flush();
    connection.close();
}

/// A connection whose handshake is in progress.
struct Greeting {
    stream: TcpStream,
    inbox: BytesMut,
    /// Frames to send in one write with the refusal.
    before_refusal: BytesMut,
    /// The other side has proved the secret, or there is none (which confines this peer to loopback).
    is_trusted: bool,
}

impl Greeting {
    fn new(stream: TcpStream, own: &Credentials) -> Greeting {
        tcp::configure(&stream);
        Greeting { stream, inbox: BytesMut::new(), before_refusal: BytesMut::new(), is_trusted: own.secret.is_none() }
    }

    /// The acceptor's side. An unauthenticated caller gets our identity, but must prove the secret before it learns whether it is
    /// admitted.
    async fn accept(&mut self, core: &SharedCore, own: &Credentials) -> Result<Caller, End> {
        let first = self.frame().await?;
        let theirs = decode_hello(&first).map_err(|error| End::Refuse(Refused::hello(&error)))?;
        check_secrets(own, &theirs)?;
        let caller = caller(&theirs);
        let admit = || match &caller {
            Caller::Client => Ok(()),
            Caller::Peer(other) => judge(core, other),
        };
        if own.secret.is_none() {
            admit().map_err(End::Refuse)?;
        }
        let ours = hello(core, own);
        self.send(|out| encode_hello(&ours, out)).await?;
        if let Some(secret) = &own.secret {
            let body = ours.body();
            let hellos = Hellos { dialer: first.body(), acceptor: &body };
            self.check_proof(secret, Side::Dialer, hellos).await?;
            let proof = prove(secret, Side::Acceptor, hellos);
            if let Err(refused) = admit() {
                if refused.code == RefusalCode::OldStart {
                    // A peer with a stale data directory halts only for a refusal that follows our proof.
                    encode_proof(&proof, &mut self.before_refusal).map_err(|error| End::Broken(error.to_string()))?;
                }
                return Err(End::Refuse(refused));
            }
            self.send(|out| encode_proof(&proof, out)).await?;
        }
        Ok(caller)
    }

    /// The dialler's side.
    async fn dial(&mut self, ours: &Hello, own: &Credentials) -> Result<Introduction, End> {
        self.send(|out| encode_hello(ours, out)).await?;
        let answer = self.frame().await?;
        let theirs = decode_hello(&answer).map_err(|error| End::Refuse(Refused::hello(&error)))?;
        check_secrets(own, &theirs)?;
        if let Some(secret) = &own.secret {
            let body = ours.body();
            let hellos = Hellos { dialer: &body, acceptor: answer.body() };
            self.send(|out| encode_proof(&prove(secret, Side::Dialer, hellos), out)).await?;
            self.check_proof(secret, Side::Acceptor, hellos).await?;
        }
        // A refusal normally arrives together with the proof. If it comes later, the link's reader handles it.
        if let Ok(Some(next)) = take_frame(&mut self.inbox.clone(), limits::FRAME_BYTES_BEFORE_HELLO_MAX)
            && let Some(refused) = refusal(&next)
        {
            return Err(End::Refused(refused));
        }
        match caller(&theirs) {
            Caller::Peer(other) => Ok(other),
            Caller::Client => Err(End::Broken("it identifies itself as a client".to_string())),
        }
    }

    async fn check_proof(&mut self, secret: &Secret, side: Side, hellos: Hellos<'_>) -> Result<(), End> {
        let proof = decode_proof(&self.frame().await?).map_err(|error| End::Broken(error.to_string()))?;
        self.is_trusted = check(secret, side, hellos, &proof);
        if self.is_trusted { Ok(()) } else { Err(End::Refuse(Refused::secret_wrong())) }
    }

    /// Reads the next frame, turning a refusal into an error.
    async fn frame(&mut self) -> Result<Frame, End> {
        loop {
            let taken = take_frame(&mut self.inbox, limits::FRAME_BYTES_BEFORE_HELLO_MAX);
            if let Some(frame) = taken.map_err(|error| End::Refuse(Refused::hello(&error)))? {
                return match refusal(&frame) {
                    Some(refused) if self.is_trusted => Err(End::Refused(refused)),
                    Some(refused) => Err(End::UnprovenRefusal(refused.message)),
                    None => Ok(frame),
                };
            }
            match self.stream.read_buf(&mut self.inbox).await {
                Ok(0) => return Err(End::Broken("it closed the connection during the handshake".to_string())),
                Ok(_) => {}
                Err(error) => return Err(End::Broken(error.to_string())),
            }
        }
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Result<(), End> {
        let mut out = BytesMut::new();
        encode(&mut out).map_err(|error| End::Broken(error.to_string()))?;
        self.stream.write_all(&out).await.map_err(|error| End::Broken(error.to_string()))
    }

    /// Sends a refusal without blocking (best effort), then does a lingering close.
    async fn refuse(mut self, refused: &Refused) {
        let mut out = self.before_refusal.split();
        write_refused(refused, &mut out);
        if self.stream.try_write(&out).is_ok() && self.stream.shutdown().await.is_ok() {
            linger(&mut self.stream).await;
        }
    }

    /// Closes a failed dial, and returns the reason for the log.
    async fn fail(self, end: End) -> String {
        printable(&match end {
            End::Refuse(refused) => {
                self.refuse(&refused).await;
                refused.message
            }
            End::Refused(refused) => refused.message,
            End::UnprovenRefusal(message) => format!("refused before authentication: {message}"),
            End::Broken(reason) => reason,
        })
    }

    fn into_link(self, address: String) -> Greeted {
        tcp::limit_retransmission(&self.stream);
        self.done(address, Total::default())
    }

    fn done(self, address: String, total: Total) -> Greeted {
        let (socket, writer) = self.stream.into_split();
        Greeted { reader: FrameReader::new(socket, self.inbox), connection: Connection::new(address, writer, total) }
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

fn write_refused(refused: &Refused, out: &mut BytesMut) {
    if let Err(error) = encode_refused(refused, out) {
        tracing::error!(%error, "a refusal does not fit a frame");
    }
}

/// Builds our hello. The first 8 nonce bytes are drawn at startup and distinguish cloned peers. The last 8 are drawn per hello and
/// prevent replay of proofs.
fn hello(core: &SharedCore, own: &Credentials) -> Hello {
    let Introduction { member, actor, start, previous, earlier, nonce: start_nonce, cluster, address, name } =
        core.borrow().peer.introduction();
    let mut nonce: [u8; 16] = rand::random();
    nonce[..8].copy_from_slice(&start_nonce.to_be_bytes());
    let role = Role::Peer(Identity { cluster, member, actor, start, previous, earlier, address, name });
    Hello { versions: Versions::OURS, has_secret: own.secret.is_some(), nonce, role }
}

fn caller(hello: &Hello) -> Caller {
    match &hello.role {
        Role::Client => Caller::Client,
        Role::Peer(identity) => {
            let Identity { cluster, member, actor, start, previous, earlier, address, name } = identity.clone();
            let [start_nonce @ .., _, _, _, _, _, _, _, _] = hello.nonce;
            let nonce = u64::from_be_bytes(start_nonce);
            Caller::Peer(Introduction { member, actor, start, previous, earlier, nonce, cluster, address, name })
        }
    }
}

fn check_secrets(own: &Credentials, theirs: &Hello) -> Result<(), End> {
    let ours = own.secret.is_some();
    if theirs.has_secret == ours { Ok(()) } else { Err(End::Refuse(Refused::secret_missing(ours))) }
}

/// Validates a remote peer's identity.
fn judge(core: &SharedCore, other: &Introduction) -> Result<(), Refused> {
    let core = core.borrow();
    let (code, message) = match core.peer.judge(other) {
        Verdict::Welcome => return Ok(()),
        Verdict::Copy(message) => (RefusalCode::OldStart, message),
        Verdict::Refused(message) if core.peer.introduction().cluster != other.cluster => (RefusalCode::WrongCluster, message),
        Verdict::Refused(message) | Verdict::Myself(message) => (RefusalCode::WrongMember, message),
    };
    Err(Refused { code, message })
}
