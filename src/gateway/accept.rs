//! The frontends' accept loop and connection limit.

use crate::server::Door;
use socket2::{SockRef, TcpKeepalive};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Retry delay after a failed accept, usually caused by running out of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// Frees the slot of a client that vanished without closing, 90 s after its last packet.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10)).with_retries(3);

/// Serves each connection in its own task until shutdown begins, then waits for those tasks. `serve` must also watch
/// [`Door::stopping`] and return after its in-flight request. All connections are dropped when `Door::hung_up` completes.
///
/// Connections beyond `connections_max` get a best-effort `busy` response and are closed.
pub(super) async fn accept_all<F>(
    listener: TcpListener,
    door: Door,
    connections_max: usize,
    busy: &'static [u8],
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + 'static,
{
    let mut served = JoinSet::new();
    let stopping = door.stopping();
    tokio::pin!(stopping);
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, address)) if served.len() >= connections_max => {
                    tracing::debug!(%address, connections_max, "rejected a connection: connection limit reached");
                    let _ = stream.try_write(busy);
                }
                Ok((stream, address)) => {
                    // Keepalive is best-effort.
                    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
                    let (hung_up, seat, serving) = (door.hung_up(), door.sit_down(), serve(stream, address));
                    served.spawn_local(async move {
                        let _seat = seat;
                        tokio::select! {
                            () = serving => {}
                            () = hung_up => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    sleep(PAUSE).await;
                }
            },
            // Reap finished tasks, including those that panicked.
            Some(_) = served.join_next() => {}
            () = &mut stopping => break,
        }
    }
    drop(listener);
    while served.join_next().await.is_some() {}
}
