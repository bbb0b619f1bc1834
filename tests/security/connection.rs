//! A blocking TLS client for all protocols. It uses rustls directly, and so can present what henge's own client would not.

use super::Site;
use crate::harness::TIMEOUT;
use crate::harness::s3::{Credentials, Request};
use crate::resp_client::encoded;
use bytes::BytesMut;
use henge::auth::{AccessReply, Token};
use henge::membership::AdminReply;
use henge::message::Reply;
use henge::wire::{self, Authenticate, Frame, Hello, Role, StreamReply, Versions, WireError};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Frontend {
    Native,
    Http,
    Resp,
    S3,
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
        let socket = TcpStream::connect(match frontend {
            Frontend::Native => site.peers[index].address.clone(),
            Frontend::Http => site.frontend(index, "--http"),
            Frontend::Resp => site.frontend(index, "--resp"),
            Frontend::S3 => site.frontend(index, "--s3"),
        });
        let socket = socket.unwrap();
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

    /// Sends a request and returns the response: a whole frame, an HTTP body, or a RESP reply. HTTP requests get the token, and
    /// S3 requests, which are written as `METHOD TARGET[ HEADER:VALUE]` and a body on the next line, get a signature.
    pub fn call(&mut self, request: &[u8]) -> Result<Vec<u8>, Refusal> {
        self.send(request)?;
        self.receive(request)
    }

    pub fn receive(&mut self, request: &[u8]) -> Result<Vec<u8>, Refusal> {
        match self.frontend {
            Frontend::Native => self.native_response(),
            Frontend::Http | Frontend::S3 => self.http_response(request.starts_with(b"HEAD")),
            Frontend::Resp => self.resp_response(),
        }
    }

    pub fn send(&mut self, request: &[u8]) -> io::Result<()> {
        let mut request = request.to_vec();
        if let (Frontend::Http, Some(token)) = (self.frontend, &self.identity.token) {
            let line_end = request.iter().position(|byte| *byte == b'\n').unwrap() + 1;
            request.splice(line_end..line_end, format!("Authorization: Bearer {token}\r\n").bytes());
        }
        if self.frontend == Frontend::S3 {
            let (head, body) = str::from_utf8(&request).unwrap().split_once('\n').unwrap();
            let words: Vec<&str> = head.split(' ').collect();
            let headers = words[2..].iter().map(|header| header.split_once(':').unwrap());
            let unsigned =
                headers.fold(Request::new(&words[..2].join(" ")).body(body), |request, (name, value)| request.header(name, value));
            request = self.identity.s3.iter().fold(unsigned, Request::signed).encode();
        }
        self.stream.get_mut().write_all(&request)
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
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &self.line()?;
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).filter(|_| !is_head);
        let body = self.read_exactly(length.map_or(0, |length| length.parse().unwrap()))?;
        let explanation = if is_head { "token (HEAD has no body)".into() } else { String::from_utf8_lossy(&body).into_owned() };
        match &head[9..12] {
            "401" => Err(Refusal::Unauthenticated(explanation)),
            "403" if self.frontend == Frontend::S3 && !explanation.contains("may not") => {
                Err(Refusal::Unauthenticated(explanation))
            }
            "403" => Err(Refusal::Denied(explanation)),
            _ => Ok(body),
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

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line)? == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(line) }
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
