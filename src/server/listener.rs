//! Listening sockets and the accept loop.

use super::clients::serve_client;
use super::config::{Config, ServeError};
use super::driver::SharedDriver;
use super::handshake::{self, Caller, Credentials};
use super::links::serve_link;
use super::local_client::Gateway;
use crate::wire::{Refused, encode_refused};
use bytes::BytesMut;
use socket2::SockRef;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use tokio::task::JoinHandle;

/// A port that is bound but not yet listening, so that connections during startup are refused rather than left waiting.
pub(super) struct ReservedPort {
    socket: TcpSocket,
    pub(super) local_addr: SocketAddr,
    /// The advertised address.
    pub(super) address: String,
}

impl ReservedPort {
    pub(super) fn listen(self) -> Result<TcpListener, ServeError> {
        let local_addr = self.local_addr;
        self.socket.listen(BACKLOG).map_err(|error| listen_error(local_addr, &error))
    }
}

const BACKLOG: u32 = 1_024;

/// Binds the native port. The data directory is not modified until this succeeds.
pub(super) async fn reserve(config: &Config) -> Result<ReservedPort, ServeError> {
    let (socket, local_addr) = bind(native_address(config).await?)?;
    let address = config.advertise.clone().unwrap_or_else(|| super::address::advertised(&config.listen, local_addr));
    Ok(ReservedPort { socket, local_addr, address })
}

/// Resolves and validates the native listen address.
pub(super) async fn native_address(config: &Config) -> Result<SocketAddr, ServeError> {
    let listen = resolve(&config.listen).await?;
    if !listen.ip().is_loopback() && config.is_native_port_open() {
        return Err(ServeError::NoSecret { listen });
    }
    if config.advertise.is_none() && listen.ip().is_unspecified() {
        return Err(ServeError::NoAdvertise { listen });
    }
    Ok(listen)
}

/// Binds a frontend's port.
pub(super) async fn reserve_frontend(gateway: &Gateway, config: &Config) -> Result<ReservedPort, ServeError> {
    let (socket, local_addr) = bind(frontend_address(gateway, config).await?)?;
    Ok(ReservedPort { socket, local_addr, address: local_addr.to_string() })
}

/// Resolves a frontend's listen address. Unless it is `insecure`, a non-loopback one requires TLS and tokens, and tokens require a
/// protected native port.
pub(super) async fn frontend_address(gateway: &Gateway, config: &Config) -> Result<SocketAddr, ServeError> {
    let listen = resolve(&gateway.listen).await?;
    let is_protected = config.frontends_require_tls() && config.requires_token();
    if !listen.ip().is_loopback() && !is_protected && !gateway.insecure {
        return Err(ServeError::PlaintextListener { frontend: gateway.name, listen });
    }
    if config.requires_token() && config.is_native_port_open() && !gateway.insecure {
        return Err(ServeError::OpenNativePort);
    }
    Ok(listen)
}

fn bind(listen: SocketAddr) -> Result<(TcpSocket, SocketAddr), ServeError> {
    let bound = (|| {
        let socket = if listen.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // Allows binding while a previous process's connections are in `TIME_WAIT`, but not while another socket is listening.
        socket.set_reuseaddr(true)?;
        socket.bind(listen)?;
        let local_addr = socket.local_addr()?;
        Ok((socket, local_addr))
    })();
    bound.map_err(|error| listen_error(listen, &error))
}

fn listen_error(listen: SocketAddr, error: &std::io::Error) -> ServeError {
    match error.kind() {
        ErrorKind::AddrInUse => ServeError::PortInUse { listen },
        _ => ServeError::Listen { listen, reason: error.to_string() },
    }
}

async fn resolve(listen: &str) -> Result<SocketAddr, ServeError> {
    let invalid = |reason: String| ServeError::Address { listen: listen.to_string(), reason };
    let mut addresses = lookup_host(listen).await.map_err(|error| invalid(error.to_string()))?;
    addresses.next().ok_or_else(|| invalid("the host name does not resolve".to_string()))
}

/// Delay after a failed accept, usually caused by running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The tasks of connections that are still in their handshake, in order of arrival.
type Handshakes = Rc<RefCell<BTreeMap<u64, JoinHandle<()>>>>;

/// The accept loop. Runs until aborted.
pub(super) async fn accept_loop(driver: SharedDriver, listener: TcpListener, credentials: Credentials, connections_max: usize) {
    let open = Rc::new(Cell::new(0_usize));
    let handshakes = Handshakes::default();
    for id in 0..=u64::MAX {
        match listener.accept().await {
            Ok((stream, address)) => {
                if open.get() >= connections_max && !evict_oldest(&handshakes).await {
                    reject(&stream, connections_max);
                    continue;
                }

                let driver = driver.clone();
                let credentials = credentials.clone();
                let pending = handshakes.clone();
                let guard = OpenGuard::new(&open);
                let task = tokio::task::spawn_local(async move {
                    let accepted = handshake::accept(&driver, stream, address.to_string(), &credentials).await;
                    pending.borrow_mut().remove(&id);
                    match accepted {
                        Some((Caller::Client(principal), established)) => serve_client(driver, established, principal).await,
                        Some((Caller::Peer(other), established)) => serve_link(driver, other, established).await,
                        None => {}
                    }
                    drop(guard);
                });
                handshakes.borrow_mut().insert(id, task);
            }
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Closes the oldest unauthenticated connection, so that idle ones cannot lock out peers and clients. False if there is none.
async fn evict_oldest(handshakes: &Handshakes) -> bool {
    let Some((_, task)) = handshakes.borrow_mut().pop_first() else { return false };
    task.abort();
    // The file descriptor is free only when the task has ended.
    let _ = task.await;
    true
}

fn reject(stream: &TcpStream, connections_max: usize) {
    let mut out = BytesMut::new();
    if encode_refused(&Refused::too_many_connections(connections_max), &mut out).is_ok() {
        // `try_write` would send nothing: tokio has not yet seen this socket become writable.
        let _ = SockRef::from(stream).send(&out);
    }
}

/// Guard that counts one open connection until dropped.
struct OpenGuard(Rc<Cell<usize>>);

impl OpenGuard {
    fn new(open: &Rc<Cell<usize>>) -> OpenGuard {
        open.set(open.get() + 1);
        OpenGuard(open.clone())
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}
