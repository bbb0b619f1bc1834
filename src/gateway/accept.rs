//! The frontends' accept loop: connection limit, the choice of a thread, and TLS.

use crate::limits::HELLO_DEADLINE_MS;
use crate::server::{Assignment, ConnectionGuard, LocalClient, Worker};
use crate::transport::{self, Socket, linger};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Retry delay after a failed accept, usually caused by running out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Frees the slot of a client that vanished without closing, 90 s after its last packet.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(10)).with_retries(3);

/// A frontend's responses to connections that it does not serve.
#[derive(Clone, Copy)]
pub(super) struct Refusals {
    /// The connection limit is reached.
    pub(super) busy: &'static [u8],
    /// The client does not use TLS, and must.
    pub(super) plaintext: &'static [u8],
}

/// A connection on its way to its thread.
struct Accepted {
    stream: std::net::TcpStream,
    address: SocketAddr,
    /// Completes when the peer drops the connections that it has now.
    disconnected: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Count the connection, for its frontend and for its thread, until they are dropped.
    counts: (ConnectionGuard, Assignment),
}

/// Serves each connection in its own task, on one of the workers' threads, until shutdown begins, and then waits for those tasks.
/// Connections beyond `connections_max` get a best-effort response and are closed.
///
/// `start_thread` runs once on each thread, with the client for it, and returns the function that serves a connection. That must
/// watch [`LocalClient::stopping`] and return after its in-flight request. It is dropped when `LocalClient::disconnected`
/// completes.
pub(super) async fn serve_listener<S, F>(
    listener: TcpListener,
    client: LocalClient,
    connections_max: usize,
    refusals: Refusals,
    start_thread: impl Fn(LocalClient) -> S + Send + Sync + 'static,
) where
    S: Fn(Socket, SocketAddr) -> F + 'static,
    F: Future<Output = ()> + 'static,
{
    let start_thread = Arc::new(start_thread);
    let start = |worker: &Worker| {
        let (sender, accepted) = unbounded_channel();
        let client = client.on(worker);
        let start_thread = start_thread.clone();
        (sender, worker.run(move || serve_connections(accepted, start_thread(client.clone()), client, refusals)))
    };
    let (senders, threads): (Vec<_>, Vec<_>) = client.workers().iter().map(start).unzip();

    let listener = listener.into_std();
    let shared = client.clone();
    let accepting = client.workers()[0].run(move || async move {
        accept_loop(TcpListener::from_std(listener?)?, &shared, &senders, connections_max, refusals).await;
        io::Result::Ok(())
    });

    if let Some(Err(error)) = accepting.await {
        tracing::error!(door = client.name(), %error, "cannot accept connections; restart the peer");
    }
    for thread in threads {
        thread.await;
    }
}

/// `threads` has a channel for each worker.
async fn accept_loop(
    listener: TcpListener,
    client: &LocalClient,
    threads: &[UnboundedSender<Accepted>],
    connections_max: usize,
    refusals: Refusals,
) {
    let stopping = client.stopping();
    tokio::pin!(stopping);

    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted.and_then(|(stream, address)| Ok((stream.into_std()?, address))),
            () = &mut stopping => return,
        };
        match accepted {
            Ok((stream, address)) if client.connections() >= connections_max => {
                tracing::debug!(%address, connections_max, "rejected a connection: connection limit reached");
                let _ = SockRef::from(&stream).send(refusals.busy);
            }
            Ok((stream, address)) => {
                let (index, assignment) = Worker::assign(client.workers());
                let disconnected = Box::pin(client.disconnected());
                // A thread that has stopped closes the connection.
                let _ = threads[index].send(Accepted {
                    stream,
                    address,
                    disconnected,
                    counts: (client.track_connection(), assignment),
                });
            }
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Serves one thread's connections, until the last has ended and no further one can come.
async fn serve_connections<F: Future<Output = ()> + 'static>(
    mut accepted: UnboundedReceiver<Accepted>,
    serve: impl Fn(Socket, SocketAddr) -> F + 'static,
    client: LocalClient,
    refusals: Refusals,
) {
    let mut tasks = JoinSet::new();
    let shared = Rc::new((serve, client));
    loop {
        let Accepted { stream, address, disconnected, counts } = tokio::select! {
            accepted = accepted.recv() => if let Some(accepted) = accepted { accepted } else { break },
            // Reap finished tasks, including those that panicked.
            Some(_) = tasks.join_next() => continue,
        };

        let shared = shared.clone();
        let connection = async move {
            let (serve, client) = &*shared;
            // Boxed, so that the connection does not keep the memory of its handshake.
            if let Some(socket) = Box::pin(establish(stream, address, client, refusals.plaintext)).await {
                serve(socket, address).await;
            }
        };

        tasks.spawn_local(async move {
            let _counts = counts;
            tokio::select! {
                // Requests that are buffered from before a long pause must not be read.
                biased;
                () = disconnected => {}
                () = connection => {}
            }
        });
    }

    while tasks.join_next().await.is_some() {}
}

/// Runs any TLS handshake. `None` if the connection must close.
async fn establish(
    stream: std::net::TcpStream,
    address: SocketAddr,
    client: &LocalClient,
    plaintext_refusal: &[u8],
) -> Option<Socket> {
    // Keepalive is best-effort.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE);
    // Responses are written whole or in large pieces, so Nagle's algorithm would only add latency.
    let _ = stream.set_nodelay(true);
    let stream =
        TcpStream::from_std(stream).inspect_err(|error| tracing::warn!(%error, "a connection could not be accepted")).ok()?;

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
