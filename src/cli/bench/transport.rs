//! Benchmark connections over the native protocol or RESP.

use super::command::push_command;
use crate::cli::output;
use crate::cli::redis_reply::{Header, skim};
use crate::client::{Client, ClientError, Connection, Connector};
use crate::message::{Body, FailureKind, Quorum, Reply, Request};
use crate::ops::{Change, Read, Write, WriteOptions};
use bytes::{Buf, Bytes, BytesMut};
use std::collections::VecDeque;
use std::sync::Once;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// The result of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// Success.
    Done,
    /// A read found nothing.
    Missing,
    /// An error. Only the native protocol reports its kind.
    Failed(Option<FailureKind>),
    /// The peer is restarting and did nothing, so the operation must be sent again.
    NotRun,
}

/// One connection. Operations are numbered 0, 1, 2, … as they are queued.
// There is one value per connection, so variant size does not matter.
#[allow(clippy::large_enum_variant)]
pub(super) enum Transport {
    /// A direct connection to one peer.
    Henge(NativeTransport),
    /// A cluster client, as an application would use.
    Client(ClientTransport),
    /// A connection to a Redis server.
    Redis(RedisTransport),
}

pub(super) struct NativeTransport {
    connection: Connection,
    /// Takes over if the peer stops.
    fallback: Client,
    /// Reused with a new key each time, to avoid allocating a request.
    put: Request,
    get: Request,
}

/// Sends every operation through one `Client`, which chooses the peer.
pub(super) struct ClientTransport {
    client: Client,
    put: Request,
    get: Request,
    next: u64,
    sender: mpsc::UnboundedSender<(u64, Outcome)>,
    completed: mpsc::UnboundedReceiver<(u64, Outcome)>,
}

pub(super) struct RedisTransport {
    socket: TcpStream,
    read_buffer: BytesMut,
    out: BytesMut,
    wait: Option<Wait>,
    /// Outstanding commands, in send order.
    expected: VecDeque<Expected>,
    next: u64,
    /// SETs whose WAIT is still outstanding.
    unconfirmed: Vec<(u64, Outcome)>,
    /// True if SETs have been queued since the last WAIT.
    needs_wait: bool,
}

/// Sends `WAIT replicas 0` after each batch of SETs.
#[derive(Clone, Copy, Debug)]
struct Wait {
    replicas: i64,
}

enum Expected {
    Set(u64),
    Get(u64),
    Wait,
}

/// Parameters shared by all requests of a run.
#[derive(Clone, Debug)]
pub(super) struct RequestTemplate {
    pub(super) value: Bytes,
    pub(super) r: Quorum,
    pub(super) w: Quorum,
    /// Replicas to wait for, if every batch of SETs is followed by a WAIT.
    pub(super) wait: Option<u8>,
}

impl RequestTemplate {
    /// Put and get templates with empty keys.
    fn requests(&self) -> (Request, Request) {
        let change = Change::Put(Body::Bytes(self.value.clone()));
        let options = WriteOptions { w: self.w, ..WriteOptions::default() };
        (Write { key: Bytes::new(), change, options }.into_request(), Read { r: self.r, ..Read::default() }.into_request())
    }
}

impl Transport {
    /// Connects to a peer. `fallback` gets the operations once that peer has stopped.
    pub(super) async fn henge(address: &str, fallback: Client, template: &RequestTemplate) -> Result<Transport, String> {
        let (put, get) = template.requests();
        match Connection::open_with(address, fallback.connector()).await {
            Ok(connection) => Ok(Transport::Henge(NativeTransport { connection, fallback, put, get })),
            Err(ClientError::Unreachable { .. }) => Ok(Transport::fall_back(fallback, put, get)),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Connects to a cluster with a dedicated `Client`.
    pub(super) async fn client(
        addresses: &[String],
        connector: &Connector,
        template: &RequestTemplate,
    ) -> Result<Transport, String> {
        let client = Client::connect_with(addresses, connector.clone()).await.map_err(|error| error.to_string())?;
        let (put, get) = template.requests();
        Ok(Transport::through(client, put, get))
    }

    fn through(client: Client, put: Request, get: Request) -> Transport {
        let (sender, completed) = mpsc::unbounded_channel();
        Transport::Client(ClientTransport { client, put, get, next: 0, sender, completed })
    }

    /// Warns, because the results are no longer those of the chosen route.
    fn fall_back(client: Client, put: Request, get: Request) -> Transport {
        static WARNING: Once = Once::new();
        WARNING.call_once(|| output::eprint_line("warning: a peer has stopped; its connections now share one routing client"));
        Transport::through(client, put, get)
    }

    /// Recovers from an error of `receive` if the peer has stopped gracefully. The unanswered operations must then be sent again,
    /// and their numbers start over.
    pub(super) fn fail_over(&mut self, error: String) -> Result<(), String> {
        match self {
            Transport::Henge(NativeTransport { connection, fallback, put, get }) if connection.is_dismissed() => {
                *self = Transport::fall_back(fallback.clone(), put.clone(), get.clone());
                Ok(())
            }
            _ => Err(error),
        }
    }

    /// Connects to a Redis server.
    pub(super) async fn redis(address: &str, template: &RequestTemplate) -> Result<Transport, String> {
        let socket = TcpStream::connect(address).await.map_err(|error| format!("{address}: {error}"))?;
        socket.set_nodelay(true).map_err(|error| format!("{address}: {error}"))?;
        Ok(Transport::Redis(RedisTransport {
            socket,
            read_buffer: BytesMut::new(),
            out: BytesMut::new(),
            wait: template.wait.map(|replicas| Wait { replicas: i64::from(replicas) }),
            expected: VecDeque::new(),
            next: 0,
            unconfirmed: Vec::new(),
            needs_wait: false,
        }))
    }

    /// Queues a write.
    pub(super) fn put(&mut self, key: Bytes, value: &[u8]) -> Result<u64, String> {
        match self {
            Transport::Henge(transport) => {
                if let Request::Write(put) = &mut transport.put {
                    put.key = key;
                }
                transport.connection.send(&transport.put).map_err(|error| error.to_string())
            }
            Transport::Client(transport) => Ok(transport.put(key)),
            Transport::Redis(transport) => {
                push_command(&mut transport.out, &[b"SET", &key, value]);
                transport.needs_wait = true;
                Ok(transport.expect(Expected::Set))
            }
        }
    }

    /// Queues a read.
    pub(super) fn get(&mut self, key: Bytes) -> Result<u64, String> {
        match self {
            Transport::Henge(transport) => {
                if let Request::Read(get) = &mut transport.get {
                    get.key = key;
                }
                transport.connection.send(&transport.get).map_err(|error| error.to_string())
            }
            Transport::Client(transport) => Ok(transport.get(key)),
            Transport::Redis(transport) => {
                push_command(&mut transport.out, &[b"GET", &key]);
                Ok(transport.expect(Expected::Get))
            }
        }
    }

    /// Sends the queued requests.
    pub(super) async fn flush(&mut self) -> Result<(), String> {
        match self {
            // `receive` reports a lost connection, after the responses that have arrived.
            Transport::Henge(transport) => transport.connection.flush().await.or(Ok(())),
            // `Client` requests are sent without a flush.
            Transport::Client(_) => Ok(()),
            Transport::Redis(transport) => transport.flush().await,
        }
    }

    /// Waits for response data and collects all complete responses. Cancel-safe after `flush`.
    pub(super) async fn receive(&mut self, done: &mut Vec<(u64, Outcome)>) -> Result<(), String> {
        match self {
            Transport::Henge(transport) => {
                let mut next = Some(transport.connection.recv().await.map_err(|error| error.to_string())?);
                while let Some((id, reply)) = next {
                    done.push((id, outcome(&reply)));
                    next = transport.connection.try_recv().map_err(|error| error.to_string())?;
                }
                Ok(())
            }
            Transport::Client(transport) => {
                // `transport` holds a sender, so the channel never closes.
                done.extend(transport.completed.recv().await);
                while let Ok(completed) = transport.completed.try_recv() {
                    done.push(completed);
                }
                Ok(())
            }
            Transport::Redis(transport) => transport.receive(done).await,
        }
    }
}

impl ClientTransport {
    fn put(&mut self, key: Bytes) -> u64 {
        let mut request = self.put.clone();
        if let Request::Write(put) = &mut request {
            put.key = key;
        }
        self.start(request)
    }

    fn get(&mut self, key: Bytes) -> u64 {
        let mut request = self.get.clone();
        if let Request::Read(get) = &mut request {
            get.key = key;
        }
        self.start(request)
    }

    fn start(&mut self, request: Request) -> u64 {
        let id = self.next;
        self.next += 1;

        let client = self.client.clone();
        let sender = self.sender.clone();
        tokio::spawn(async move {
            let reply = client.request(request).await;
            // The receiver is gone if the connection ended early.
            let _ = sender.send((id, outcome(&reply)));
        });
        id
    }
}

impl RedisTransport {
    fn expect(&mut self, expected: impl Fn(u64) -> Expected) -> u64 {
        let id = self.next;
        self.next += 1;
        self.expected.push_back(expected(id));
        id
    }

    async fn flush(&mut self) -> Result<(), String> {
        if let Some(wait) = self.wait
            && self.needs_wait
        {
            push_command(&mut self.out, &[b"WAIT", wait.replicas.to_string().as_bytes(), b"0"]);
            self.expected.push_back(Expected::Wait);
        }
        self.needs_wait = false;

        while !self.out.is_empty() {
            match self.socket.write(&self.out).await {
                Ok(written) if written > 0 => self.out.advance(written),
                _ => return Err("the connection to the Redis server was lost".into()),
            }
        }
        Ok(())
    }

    async fn receive(&mut self, done: &mut Vec<(u64, Outcome)>) -> Result<(), String> {
        self.read_buffer.reserve(64 << 10);
        match self.socket.read_buf(&mut self.read_buffer).await {
            Ok(0) | Err(_) => return Err("the connection to the Redis server was lost".into()),
            Ok(_) => {}
        }

        let unreadable = |error| format!("cannot read from the Redis server: {error}");
        while let Some((header, length)) = skim(&self.read_buffer).map_err(unreadable)? {
            let outcome = match header {
                Header::Error(_) => Outcome::Failed(None),
                Header::Null => Outcome::Missing,
                _ => Outcome::Done,
            };

            match self.expected.pop_front().ok_or("unsolicited response from the Redis server")? {
                Expected::Get(id) => done.push((id, outcome)),
                Expected::Set(id) if self.wait.is_some() => self.unconfirmed.push((id, outcome)),
                Expected::Set(id) => done.push((id, outcome)),
                Expected::Wait => {
                    let enough = matches!((header, self.wait), (Header::Integer(n), Some(wait)) if n >= wait.replicas);
                    let confirmed = |outcome| if enough { outcome } else { Outcome::Failed(None) };
                    done.extend(self.unconfirmed.drain(..).map(|(id, outcome)| (id, confirmed(outcome))));
                }
            }
            self.read_buffer.advance(length);
        }
        Ok(())
    }
}

fn outcome(reply: &Reply) -> Outcome {
    match reply {
        Reply::Missing(_) => Outcome::Missing,
        Reply::Failed(failure) if failure.is_from_restarting_peer() => Outcome::NotRun,
        Reply::Failed(failure) => Outcome::Failed(Some(failure.kind)),
        _ => Outcome::Done,
    }
}
