//! The frontends' accept loop: connection limit and TLS.

use crate::limits::HELLO_DEADLINE_MS;
use crate::server::LocalClient;
use crate::transport::{self, Socket, linger};
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Retry delay after a failed accept, usually caused by running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Frees the slot of a client that vanished without closing, 90 s after its last packet.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10)).with_retries(3);

/// A frontend's responses to connections that it does not serve.
pub(super) struct Refusals {
    /// The connection limit is reached.
    pub(super) busy: &'static [u8],
    /// The client does not use TLS, and must.
    pub(super) plaintext: &'static [u8],
}

/// Serves each connection in its own task until shutdown begins, then waits for those tasks. `serve` must also watch
/// [`LocalClient::stopping`] and return after its in-flight request. All connections are dropped when `LocalClient::disconnected`
/// completes.
///
/// Connections beyond `connections_max` get a best-effort response and are closed.
pub(super) async fn accept_loop<F>(
    listener: TcpListener,
    client: LocalClient,
    connections_max: usize,
    refusals: Refusals,
    serve: impl Fn(Socket, SocketAddr) -> F + 'static,
) where
    F: Future<Output = ()> + 'static,
{
    let (mut tasks, serve) = (JoinSet::new(), Rc::new(serve));
    let stopping = client.stopping();
    tokio::pin!(stopping);
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) if tasks.len() >= connections_max => {
                    tracing::debug!(%address, connections_max, "rejected a connection: connection limit reached");
                    let _ = stream.try_write(refusals.busy);
                }
                Ok((stream, address)) => {
                    // Keepalive is best-effort.
                    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
                    // Responses are written whole or in large pieces, so Nagle's algorithm would only add latency.
                    let _ = stream.set_nodelay(true);
                    let (disconnected, guard) = (client.disconnected(), client.track_connection());
                    let (client, serve) = (client.clone(), serve.clone());
                    let connection = async move {
                        // Boxed, so that the connection does not keep the memory of its handshake.
                        if let Some(socket) = Box::pin(establish(stream, address, &client, refusals.plaintext)).await {
                            serve(socket, address).await;
                        }
                    };
                    tasks.spawn_local(async move {
                        let _guard = guard;
                        tokio::select! {
                            () = connection => {}
                            () = disconnected => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            // Reap finished tasks, including those that panicked.
            Some(_) = tasks.join_next() => {}
            () = &mut stopping => break,
        }
    }
    drop(listener);
    while tasks.join_next().await.is_some() {}
}

/// Runs any TLS handshake. `None` if the connection must close.
async fn establish(stream: TcpStream, address: SocketAddr, client: &LocalClient, plaintext_refusal: &[u8]) -> Option<Socket> {
    let access = client.access();
    let tls = access.frontend_certificate().map(|certificate| certificate.config);
    let handshake = timeout(Duration::from_millis(HELLO_DEADLINE_MS), transport::accept(stream, tls));
    let accepted = tokio::select! {
        biased;
        accepted = handshake => accepted.ok()?,
        () = client.stopping() => return None,
    };
    let mut socket = accepted.inspect_err(|error| tracing::debug!(%address, %error, "a TLS handshake failed")).ok()?;
    if socket.is_tls() || !access.frontends_require_tls {
        return Some(socket);
    }
    if socket.writer.write_all(plaintext_refusal).await.is_ok() && socket.writer.shutdown().await.is_ok() {
        linger(&mut socket.reader).await;
    }
    None
}
