//! A blocking TLS client for all protocols. It uses rustls directly, and so can present what henge's own client would not.

use super::Site;
use crate::harness::http::{Request, Response};
use crate::harness::s3::Credentials;
use crate::harness::{Frontend, TIMEOUT};
use crate::resp_client::encoded;
use bytes::BytesMut;
use henge::client::Token;
use henge::unstable::auth::AccessReply;
use henge::unstable::changes::decode_changes_reply;
use henge::unstable::membership::AdminReply;
use henge::unstable::message::Reply;
use henge::unstable::wire;
use henge::unstable::wire::{Authenticate, Frame, Hello, Role, StreamReply, Versions, WireError};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// A request to any frontend.
pub enum Message {
    /// Sent unchanged, such as a native frame or a Redis command.
    Encoded(Vec<u8>),
    /// For HTTP or S3. The connection adds its credentials.
    Http(Request),
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Encoded(bytes) => bytes.escape_ascii().fmt(f),
            Message::Http(request) => request.encode().escape_ascii().fmt(f),
        }
    }
}

/// How a request was refused, with the explanation.
#[derive(PartialEq, Debug)]
pub enum Refusal {
    Tls(String),
    Unauthenticated(String),
    Denied(String),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Refusal {
        Refusal::Tls(error.to_string())
    }
}

/// A client's view and credentials. The paths are relative to the site.
#[derive(Clone, Debug)]
pub struct Identity {
    pub token: Option<String>,
    pub s3: Option<Credentials>,
    /// Without `.pem` or `.key`.
    pub certificate: Option<&'static str>,
    pub ca: &'static str,
    pub host: &'static str,
    pub clock_ahead: Duration,
    pub role: Role,
}

impl Default for Identity {
    fn default() -> Identity {
        Identity {
            token: None,
            s3: None,
            certificate: None,
            ca: "tls/ca.pem",
            host: "localhost",
            clock_ahead: Duration::ZERO,
            role: Role::Client,
        }
    }
}

impl Identity {
    pub fn of(token: &str) -> Identity {
        Identity { token: Some(token.into()), ..Identity::default() }
    }
}

impl TimeProvider for Identity {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs()) + self.clock_ahead))
    }
}

pub struct Connection {
    pub stream: BufReader<StreamOwned<ClientConnection, TcpStream>>,
    frontend: Frontend,
    identity: Identity,
}

pub fn frame(encode: impl FnOnce(&mut BytesMut) -> Result<(), WireError>) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode(&mut out).unwrap();
    out.to_vec()
}

impl Connection {
    /// Connects to a peer and authenticates.
    pub fn open(site: &Site, index: usize, frontend: Frontend, identity: &Identity) -> Result<Connection, Refusal> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(site.path(identity.ca)).unwrap()).unwrap();
        let config =
            ClientConfig::builder_with_provider(Arc::new(default_provider())).with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots);
        let mut config = match identity.certificate.map(|name| site.path(name)) {
            None => config.with_no_client_auth(),
            Some(name) => {
                let chain = vec![CertificateDer::from_pem_file(format!("{name}.pem")).unwrap()];
                config.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(format!("{name}.key")).unwrap()).unwrap()
            }
        };
        config.time_provider = Arc::new(identity.clone());
        let socket = TcpStream::connect(site.peers[index].address_of(frontend)).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).and(socket.set_nodelay(true)).unwrap();
        let tls = ClientConnection::new(Arc::new(config), ServerName::try_from(identity.host).unwrap()).unwrap();
        let mut connection =
            Connection { stream: BufReader::new(StreamOwned::new(tls, socket)), frontend, identity: identity.clone() };
        match (frontend, &identity.token) {
            (Frontend::Native, token) => {
                let hello =
                    Hello { versions: Versions::OURS, has_secret: token.is_some(), nonce: [7; 16], role: identity.role.clone() };
                connection.call(&frame(|out| wire::encode_hello(&hello, out)))?;
                if let Some(token) = token {
                    let offer = Authenticate { proofs: Vec::new(), token: Some(Token::new(token.as_bytes()).unwrap()) };
                    connection.call(&frame(|out| wire::encode_authenticate(&offer, out)))?;
                }
            }
            (Frontend::Resp, Some(token)) => drop(connection.call(&encoded(&["AUTH", token]))?),
            _ => {}
        }
        Ok(connection)
    }

    /// Like `exchange`, for a native frame or a Redis command.
    pub fn call(&mut self, request: &[u8]) -> Result<Vec<u8>, Refusal> {
        self.exchange(&Message::Encoded(request.to_vec()))
    }

    /// The body of an HTTP resource. Panics on a refusal.
    pub fn get(&mut self, path: &str) -> String {
        let request = Message::Http(Request::for_path("GET", path));
        String::from_utf8(self.exchange(&request).unwrap()).unwrap()
    }

    /// Sends a request and returns the response: a whole frame, an HTTP body, or a RESP reply.
    pub fn exchange(&mut self, request: &Message) -> Result<Vec<u8>, Refusal> {
        self.send(request)?;
        self.receive(request)
    }

    pub fn receive(&mut self, request: &Message) -> Result<Vec<u8>, Refusal> {
        match self.frontend {
            Frontend::Native => self.native_response(),
            Frontend::Http | Frontend::S3 => self.http_response(matches!(request, Message::Http(request) if request.is_head())),
            Frontend::Resp | Frontend::Serial => self.resp_response(),
        }
    }

    pub fn send(&mut self, request: &Message) -> io::Result<()> {
        let bytes = match request {
            Message::Encoded(bytes) => bytes,
            Message::Http(request) => &self.with_credentials(request.clone()).encode(),
        };
        self.stream.get_mut().write_all(bytes)
    }

    fn with_credentials(&self, request: Request) -> Request {
        match (self.frontend, &self.identity.token, &self.identity.s3) {
            (Frontend::Http, Some(token), _) => request.header("Authorization", format!("Bearer {token}")),
            // Requests are built at the start of a long test, and signatures expire.
            (Frontend::S3, _, Some(credentials)) => Request { time: SystemTime::now(), ..request }.signed(credentials),
            _ => request,
        }
    }

    fn native_response(&mut self) -> Result<Vec<u8>, Refusal> {
        let mut bytes = self.read_exactly(4)?;
        bytes.extend(self.read_exactly(u32::from_be_bytes(bytes[..].try_into().unwrap()) as usize)?);
        let frame = parse(&bytes);
        if let Ok(refused) = wire::decode_refused(&frame) {
            return Err(Refusal::Unauthenticated(refused.message));
        }
        match failure_message(&frame).filter(|message| message.starts_with("permission denied: ")) {
            Some(message) => Err(Refusal::Denied(message)),
            None => Ok(bytes),
        }
    }

    fn http_response(&mut self, is_head: bool) -> Result<Vec<u8>, Refusal> {
        let response = if is_head { Response::read_head(&mut self.stream)? } else { Response::read(&mut self.stream)? };
        let explanation = if is_head { "token (HEAD has no body)".into() } else { response.lossy_text().into_owned() };
        match response.status {
            401 => Err(Refusal::Unauthenticated(explanation)),
            403 if self.frontend == Frontend::S3 && !explanation.contains("may not") => Err(Refusal::Unauthenticated(explanation)),
            403 => Err(Refusal::Denied(explanation)),
            _ => Ok(response.body),
        }
    }

    fn resp_response(&mut self) -> Result<Vec<u8>, Refusal> {
        let mut reply = Vec::new();
        while redis_protocol::resp2::decode::decode(&reply).unwrap().is_none() {
            let read = self.stream.fill_buf()?.len().max(1);
            reply.extend(self.read_exactly(read)?);
        }
        let text = String::from_utf8_lossy(&reply).into_owned();
        match text.split(' ').next().unwrap() {
            "-NOAUTH" | "-WRONGPASS" => Err(Refusal::Unauthenticated(text)),
            "-NOPERM" => Err(Refusal::Denied(text)),
            _ => Ok(reply),
        }
    }

    fn read_exactly(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes).map(|()| bytes)
    }

    /// Reads until the peer closes the connection, and returns the number of bytes.
    pub fn drain(&mut self) -> usize {
        let mut rest = Vec::new();
        let ended = self.stream.read_to_end(&mut rest);
        assert!(!ended.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock), "the connection stays open");
        rest.len()
    }
}

pub fn parse(bytes: &[u8]) -> Frame {
    wire::take_frame(&mut BytesMut::from(bytes), usize::MAX).unwrap().unwrap()
}

fn failure_message(frame: &Frame) -> Option<String> {
    if let Ok(Err(failure)) = decode_changes_reply(frame) {
        return Some(failure.message);
    }
    let replies = (
        wire::decode_reply(frame),
        wire::decode_transaction_reply(frame),
        wire::decode_stream_reply(frame),
        wire::decode_admin_reply(frame),
        wire::decode_access_reply(frame),
    );
    match replies {
        (Ok(Reply::Failed(failure)), ..) | (_, Ok(Err(failure)), ..) | (_, _, Ok(StreamReply::Failed(failure)), ..) => {
            Some(failure.message)
        }
        (.., Ok(AdminReply::Refused(reason)), _) | (.., Ok(AccessReply::Refused(reason))) => Some(reason),
        _ => None,
    }
}
