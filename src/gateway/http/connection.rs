//! An HTTP/1 connection: sequential requests, size limits, timeouts and graceful shutdown.

use super::meter::{Meter, Metered};
use super::write_timeout::{Timer, WriteTimeout};
use crate::limits::{DRAIN_DEADLINE_MS, HTTP_HEAD_BYTES_MAX, HTTP_HEAD_DEADLINE_MS};
use crate::server::{Class, DOWNLOAD_IDLE_TIMEOUT, DownloadWatch, FRONTEND_BYTES, LocalClient, limit_unsent, linger, on_behalf_of};
use crate::transport::close_probe::CloseProbe;
use crate::transport::{Reader, Socket};
use axum::extract::Request;
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::{HeaderValue, Method, Uri};
use axum::response::Response;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, sleep, timeout};

/// A peer that has stepped back ends its connections at this age, which spares a direct client a handshake for each request.
const SLOW_PEER_CONNECTION_AGE: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CLOSE_PROBE: Arc<CloseProbe>;
}

/// Completes once the client of the running request has closed its sending side. Requires: the request's body has been read.
pub(super) async fn client_left() {
    CLOSE_PROBE.get().closed().await
}

/// Names a request in the slow log.
pub(crate) type CommandName = fn(&Method, &Uri) -> String;

/// Marks a response that streams an object.
#[derive(Clone)]
pub(crate) struct Streamed(pub(crate) DownloadWatch);

/// Connection timeouts.
#[derive(Clone, Copy, Debug)]
struct Timeouts {
    /// Timeout for the next complete request head, including idle time before its first byte.
    head: Duration,
    /// How long a response may go unread before it competes with other clients for its memory and its connection.
    drain: Duration,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts { head: Duration::from_millis(HTTP_HEAD_DEADLINE_MS), drain: Duration::from_millis(DRAIN_DEADLINE_MS) }
    }
}

/// Serves a connection of a listener that allows `connections_max`. The client may pause in a response while nobody else waits.
pub(crate) async fn serve_client<F: Future<Output = Response>>(
    socket: Socket,
    address: SocketAddr,
    client: &LocalClient,
    connections_max: usize,
    command_name: CommandName,
    handler: impl Fn(Request<Incoming>) -> F,
) {
    let timeouts = Timeouts::default();
    let evicted = async |download: Option<DownloadWatch>| {
        // New connections are refused instead of queued, so room must be made before the limit.
        let crowded = async {
            while client.connections() <= connections_max - connections_max / 4 {
                sleep(timeouts.drain).await;
            }
        };
        let wanted = async {
            // A download has its own rule for slow clients. Once it has ended, its last pieces are like any other response.
            let mut last_pieces = client.ledger().charge(Class::Responses, 0);
            if let Some(download) = download {
                download.ended().await;
                last_pieces.set(FRONTEND_BYTES);
            }
            timeout(DOWNLOAD_IDLE_TIMEOUT, client.ledger().shortage()).await
        };
        tokio::select! {
            _ = wanted => {}
            () = crowded => {}
            () = client.stopping() => {}
        }
    };

    let watch = &client.watch_connection(&socket.writer);
    let meter = &Meter::new(client, address.to_string());
    let opened = Instant::now();
    let handler = |request: Request<Incoming>| {
        watch.on_first_request();
        meter.begin_request();
        let method = request.method().clone();
        let uri = request.uri().clone();

        let response = handler(request);
        async move {
            let mut response = response.await;
            watch.on_progress();
            meter.end_request(|| command_name(&method, &uri));

            // A load balancer can move only new connections off a slow peer.
            if client.has_stepped_back() && opened.elapsed() >= SLOW_PEER_CONNECTION_AGE {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            response
        }
    };

    limit_unsent(socket.tcp());
    let probe = Arc::new(socket.writer.close_probe());
    let reader = ShortReads { reader: socket.reader, client };
    let socket = Metered { socket: tokio::io::join(reader, socket.writer), meter: meter.clone() };
    let connection = serve_connection(socket, handler, client.stopping(), evicted, timeouts);
    on_behalf_of(watch.clone(), meter.clone().scope(CLOSE_PROBE.scope(probe, connection))).await;
}

/// Limits the size of each read. hyper's buffer grows with those, and never shrinks while the connection is idle.
struct ShortReads<'a> {
    reader: Reader,
    client: &'a LocalClient,
}

impl AsyncRead for ShortReads<'_> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let bytes_max = self.client.read_bytes_max();
        if buffer.remaining() <= bytes_max {
            return Pin::new(&mut self.reader).poll_read(context, buffer);
        }
        pin!((&mut self.reader).take(bytes_max as u64)).poll_read(context, buffer)
    }
}

/// Serves a connection until it closes, or until `stopping` completes and the in-flight request has finished.
/// `evicted` runs while the client is not reading, and closes the connection if it completes.
async fn serve_connection<S, F>(
    socket: S,
    handler: impl Fn(Request<Incoming>) -> F,
    stopping: impl Future<Output = ()>,
    evicted: impl AsyncFn(Option<DownloadWatch>),
    timeouts: Timeouts,
) where
    S: AsyncRead + AsyncWrite + Unpin,
    F: Future<Output = Response>,
{
    let download_failed = &RefCell::new(None::<Pin<Box<dyn Future<Output = ()>>>>);
    let is_streamed = || download_failed.borrow().is_some();
    let latest_download = &RefCell::new(None);
    let has_written = &Cell::new(false);

    let service = service_fn(|request: Request<Incoming>| {
        drop(download_failed.take());
        has_written.set(false);
        let expects_continue = request.headers().contains_key(EXPECT);
        let response = handler(request);
        Box::pin(async move {
            let mut response = response.await;

            // hyper sends no `100 Continue` for a body that is empty or was not read. If the connection stayed open, botocore would
            // take this response's status for that of the next request too.
            if expects_continue && !has_written.get() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }

            let download = response.extensions_mut().remove().map(|Streamed(download)| download);
            if let Some(download) = download.clone() {
                *download_failed.borrow_mut() = Some(Box::pin(download.failed()));
            }
            latest_download.replace(download);
            Ok::<_, Infallible>(response)
        })
    });

    let write_timeout = || -> Timer<'_> {
        Box::pin(async {
            sleep(timeouts.drain).await;
            let download = latest_download.borrow().clone();
            evicted(download).await;
        })
    };
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(timeouts.head)
        // Cap the read buffer at the maximum size of a request head. hyper also stops polling a body once this much is unsent.
        .max_buf_size(HTTP_HEAD_BYTES_MAX)
        // A client may close its sending side and still wait for the response.
        .half_close(true)
        .serve_connection(TokioIo::new(WriteTimeout::new(socket, &write_timeout, has_written)), service);

    let poll_failed = |context: &mut Context<'_>| {
        download_failed.borrow_mut().as_mut().map_or(Poll::Pending, |failed| failed.as_mut().poll(context))
    };
    let mut stopping = pin!(stopping);
    let mut is_stopping = false;
    let result = loop {
        tokio::select! {
            biased;
            result = poll_fn(|context| connection.poll_without_shutdown(context)) => break result,
            () = poll_fn(poll_failed) => break Ok(()),
            () = &mut stopping, if !is_stopping => is_stopping = true,
        }
        // Shutdown ends downloads, but hyper would not notice while the client is not reading.
        if is_streamed() {
            break Ok(());
        }
        Pin::new(&mut connection).graceful_shutdown();
    };
    if let Err(error) = result {
        tracing::debug!(%error, "HTTP connection closed");
    }

    // Linger, because the body of a rejected request may still be arriving.
    let mut socket = connection.into_parts().io.into_inner();
    if timeout(timeouts.drain, socket.shutdown()).await.is_ok() {
        linger(&mut socket).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use std::future::pending;
    use tokio::io::{DuplexStream, duplex};
    use tokio::sync::Notify;

    const QUICK: Timeouts = Timeouts { head: Duration::from_millis(50), drain: Duration::from_millis(50) };

    /// Serves responses of `response_bytes` over a pipe with capacity `capacity`, until the connection closes.
    async fn exchange(capacity: usize, response_bytes: usize, client: impl AsyncFnOnce(DuplexStream) -> String) -> String {
        let (ours, theirs) = duplex(capacity);
        let handler = async |_: Request<Incoming>| Response::new(Body::from("x".repeat(response_bytes)));
        let (_, received) = tokio::join!(serve_connection(ours, handler, pending(), async |_| {}, QUICK), client(theirs));
        received
    }

    async fn read_all(mut socket: DuplexStream) -> String {
        let mut received = Vec::new();
        socket.read_to_end(&mut received).await.unwrap();
        String::from_utf8(received).unwrap()
    }

    #[tokio::test]
    async fn a_request_is_answered_and_an_idle_connection_then_closed() {
        let received = exchange(1 << 16, 3, async |mut socket: DuplexStream| {
            socket.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
            read_all(socket).await
        });
        let received = received.await;
        assert!(received.starts_with("HTTP/1.1 200 OK\r\n") && received.ends_with("\r\n\r\nxxx"), "{received}");
    }

    #[tokio::test]
    async fn incomplete_request_head_times_out() {
        let received = exchange(1 << 16, 3, async |mut socket: DuplexStream| {
            for line in ["GET / HTTP/1.1\r\n", "Host: x\r\n"] {
                socket.write_all(line.as_bytes()).await.unwrap();
            }
            read_all(socket).await
        });
        assert!(!received.await.contains("200"));
    }

    #[tokio::test]
    async fn client_that_stops_reading_is_disconnected() {
        let received = exchange(1_024, 1 << 20, async |mut socket: DuplexStream| {
            socket.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
            // Let the server time out; only the bytes already buffered can then be read.
            tokio::time::sleep(Duration::from_millis(300)).await;
            read_all(socket).await
        });
        assert!(received.await.len() <= 1_024);
    }

    #[tokio::test]
    async fn a_client_may_pause_until_it_is_evicted() {
        let (ours, mut theirs) = duplex(1_024);
        theirs.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let body = "x".repeat(1 << 16);
        let handler = async |_: Request<Incoming>| Response::new(Body::from(body.clone()));

        let overdue = Notify::new();
        let never_evicted = async |_| {
            overdue.notify_one();
            pending::<()>().await;
        };
        let client = async {
            overdue.notified().await;
            read_all(theirs).await
        };

        let ((), received) = tokio::join!(serve_connection(ours, handler, pending(), never_evicted, QUICK), client);
        assert!(received.ends_with(&body));
    }

    #[tokio::test]
    async fn shutdown_finishes_the_in_flight_request_and_closes() {
        let (ours, mut theirs) = duplex(1 << 16);
        theirs.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let (started, wait) = tokio::sync::oneshot::channel::<()>();
        let started = Cell::new(Some(started));
        let handler = |_: Request<Incoming>| {
            let _ = started.take().expect("one request").send(());
            async {
                tokio::time::sleep(Duration::from_millis(20)).await;
                Response::new(Body::from("done"))
            }
        };
        let stopping = async {
            let _ = wait.await;
        };
        let (_, received) = tokio::join!(serve_connection(ours, handler, stopping, async |_| {}, QUICK), read_all(theirs));
        assert!(received.ends_with("done") && received.contains("connection: close"), "{received}");
    }
}
