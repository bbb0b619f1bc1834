//! Dialling and accepting, up to the end of the TLS handshake. Callers set the deadline; the input is bounded here.

use super::session::{Session, with_buffer};
use super::{ClientTls, Socket, TlsError, linger, tcp};
use crate::limits::TLS_HANDSHAKE_BYTES_MAX;
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// The first byte of a TLS handshake. No native frame, HTTP request or RESP command starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Connects to `address`. With TLS, the certificate must be valid for `host`.
pub(crate) async fn connect(address: &str, host: &str, tls: Option<&ClientTls>) -> io::Result<Socket> {
    let dial = async || TcpStream::connect(address).await.inspect(tcp::configure);
    if let Some(tls) = tls {
        let name = server_name(tls.expected_host.as_deref().unwrap_or(host))?;
        let client = ClientConnection::new(tls.config(), name).map_err(io::Error::other)?;
        let stream = dial().await?;
        match handshake(&stream, client.into()).await {
            Ok(session) => return Ok(Socket::new(stream, Some(session))),
            Err(error) if tls.allows_plaintext && TlsError::of(&error).is_some_and(|error| error.is_plaintext) => {}
            Err(error) => return Err(error),
        }
    }
    dial().await.map(Socket::plaintext)
}

/// Runs the TLS handshake if the client starts one. If it must but does not, the caller refuses it in its own protocol.
pub(crate) async fn accept(mut stream: TcpStream, tls: Option<Arc<ServerConfig>>) -> io::Result<Socket> {
    let Some(tls) = tls else { return Ok(Socket::plaintext(stream)) };
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first != [HANDSHAKE_RECORD] {
        return Ok(Socket::plaintext(stream));
    }
    let server = ServerConnection::new(tls).map_err(io::Error::other)?;
    match handshake(&stream, server.into()).await {
        Ok(session) => Ok(Socket::new(stream, Some(session))),
        Err(error) => {
            // A TLS 1.3 client has sent its first request by now. Closing with that unread would destroy the alert.
            if stream.shutdown().await.is_ok() {
                linger(&mut stream).await;
            }
            Err(error)
        }
    }
}

/// The host of `HOST:PORT`, without the brackets and interface of an IPv6 address.
pub(crate) fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    host.split_once('%').map_or(host, |(ip, _)| ip)
}

pub(super) fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(host.to_string()).map_err(|_| TlsError::new(format!("{host:?} is neither a DNS name nor an IP address")))
}

async fn handshake(stream: &TcpStream, tls: Connection) -> io::Result<Session> {
    let mut session = Session::new(tls);
    let mut budget = TLS_HANDSHAKE_BYTES_MAX;
    loop {
        let step = match (session.tls.wants_write(), session.tls.is_handshaking()) {
            (true, _) => stream.writable().await.and_then(|()| session.try_flush(stream)),
            (false, true) => stream.readable().await.and_then(|()| receive(stream, &mut session, &mut budget)),
            (false, false) => return Ok(session),
        };
        if let Some(error) = step.err().filter(|error| error.kind() != ErrorKind::WouldBlock) {
            // Sends the alert that gives the reason.
            let _ = session.try_flush(stream);
            return Err(error);
        }
    }
}

fn receive(stream: &TcpStream, session: &mut Session, budget: &mut usize) -> io::Result<()> {
    if *budget == 0 {
        return Err(TlsError::new(format!("TLS failed: the handshake exceeds {TLS_HANDSHAKE_BYTES_MAX} bytes")).into());
    }
    with_buffer(*budget, |buffer| {
        let length = buffer.len().min(*budget);
        let read = stream.try_read(&mut buffer[..length])?;
        *budget -= read;
        session.receive(&buffer[..read])
    })?;
    match session.tls.is_handshaking() && session.is_readable() {
        true => Err(io::Error::new(ErrorKind::UnexpectedEof, "the connection closed during the TLS handshake")),
        false => Ok(()),
    }
}
