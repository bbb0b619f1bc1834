//! The frontends' accept loop and connection limit.

use crate::server::LocalClient;
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Retry delay after a failed accept, usually caused by running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Frees the slot of a client that vanished without closing, 90 s after its last packet.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10)).with_retries(3);

/// Serves each connection in its own task until shutdown begins, then waits for those tasks. `serve` must also watch
/// [`LocalClient::stopping`] and return after its in-flight request. All connections are dropped when `LocalClient::disconnected`
/// completes.
///
/// Connections beyond `connections_max` get a best-effort `busy` response and are closed.
pub(super) async fn accept_loop<F>(
    listener: TcpListener,
    client: LocalClient,
    connections_max: usize,
    busy: &'static [u8],
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + 'static,
{
    let mut tasks = JoinSet::new();
    let stopping = client.stopping();
    tokio::pin!(stopping);
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) if tasks.len() >= connections_max => {
                    tracing::debug!(%address, connections_max, "rejected a connection: connection limit reached");
                    let _ = stream.try_write(busy);
                }
                Ok((stream, address)) => {
                    // Keepalive is best-effort.
                    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
                    let (disconnected, guard, connection) =
                        (client.disconnected(), client.track_connection(), serve(stream, address));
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
