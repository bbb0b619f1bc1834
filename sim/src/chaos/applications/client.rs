//! A client of one application: its connections to a peer, and the count of its requests. It never resends a request.

use super::Shared;
use super::outcome::{Call, Failure, Outcome};
use crate::chaos::WAIT_TIMEOUT;
use crate::chaos::cluster::{Frontends, name};
use crate::rng::SimRng;
use bytes::{Buf, BytesMut};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

const REQUEST_BYTES_SHOWN: usize = 120;

/// State shared by all clients of a round.
pub(super) struct Environment {
    /// By peer.
    pub frontends: Vec<watch::Receiver<Frontends>>,
    /// As of the latest time without a fault.
    pub members: Shared<Vec<usize>>,
    started_at: Instant,
    /// Rises when a fault begins and when the cluster has recovered from it. Even while no fault is in effect.
    period: AtomicU64,
    ids: AtomicU64,
}

impl Environment {
    /// Starts as during a fault.
    pub fn new(frontends: Vec<watch::Receiver<Frontends>>) -> Environment {
        Environment {
            frontends,
            members: Shared::default(),
            started_at: Instant::now(),
            period: AtomicU64::new(1),
            ids: AtomicU64::new(1),
        }
    }

    pub fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub fn set_calm(&self, is_calm: bool) {
        if self.period().is_multiple_of(2) != is_calm {
            self.period.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn period(&self) -> u64 {
        self.period.load(Ordering::Relaxed)
    }
}

/// The requests of one application.
#[derive(Default)]
pub(super) struct Tally {
    pub writes: u64,
    pub acknowledged: u64,
    pub acknowledged_during_faults: u64,
    pub unknown: u64,
    pub reads: u64,
    pub reads_answered: u64,
    pub last_failure: Option<Failure>,
    pub unexpected: Vec<String>,
}

/// The moment before a request is sent.
#[derive(Clone, Copy)]
pub(super) struct Start {
    pub time: Duration,
    period: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Protocol {
    Resp,
    Http,
    S3,
    Serial,
}

pub(super) struct Client {
    /// The client's position among the application's clients.
    pub index: usize,
    pub peer: usize,
    pub rng: SimRng,
    environment: Arc<Environment>,
    tally: Arc<Shared<Tally>>,
    /// The start of the latest request, for error messages.
    last_request: String,
    /// By protocol.
    connections: [Option<Connection>; 4],
}

struct Connection {
    stream: TcpStream,
    input: BytesMut,
}

/// A complete reply and its length, or `None` if more input is needed.
pub(super) type Parsed<T> = Result<Option<(T, usize)>, Failure>;

impl Client {
    pub fn new(index: usize, peer: usize, rng: SimRng, environment: Arc<Environment>, tally: Arc<Shared<Tally>>) -> Client {
        Client { index, peer, rng, environment, tally, last_request: String::new(), connections: Default::default() }
    }

    /// Another client of the same application, at a random member.
    pub fn rival(&mut self) -> Client {
        let peer = *self.rng.pick(&self.environment.members.lock());
        Client::new(self.index, peer, SimRng::new(self.rng.next_u64(), 0), self.environment.clone(), self.tally.clone())
    }

    /// True if its peer was a member at the latest time without a fault.
    pub fn is_at_member(&self) -> bool {
        self.environment.members.lock().contains(&self.peer)
    }

    pub fn now(&self) -> Duration {
        self.environment.now()
    }

    /// A positive number that is unique in the round, and above all earlier ones.
    pub fn unique(&self) -> u64 {
        self.environment.ids.fetch_add(1, Ordering::Relaxed)
    }

    pub fn start(&self) -> Start {
        Start { time: self.environment.now(), period: self.environment.period() }
    }

    /// True if no fault has been in effect since `start`.
    pub fn is_calm_since(&self, start: Start) -> bool {
        start.period.is_multiple_of(2) && start.period == self.environment.period()
    }

    /// Counts a write that has just ended. `result` holds false if its condition was false.
    pub fn end_write(&self, start: Start, result: &Result<bool, Failure>) -> Call {
        let (outcome, is_calm) = (Outcome::of(result), self.is_calm_since(start));
        let call = Call { peer: self.peer, sent: start.time, ended: self.environment.now(), outcome, is_calm };
        let mut tally = self.tally.lock();
        tally.writes += 1;
        tally.acknowledged += u64::from(call.is_acknowledged());
        tally.acknowledged_during_faults += u64::from(call.is_acknowledged() && !is_calm);
        tally.unknown += u64::from(outcome == Outcome::Unknown);
        call
    }

    /// Counts a read that has just ended.
    pub fn end_read<T>(&self, result: Result<T, Failure>) -> Result<T, Failure> {
        let mut tally = self.tally.lock();
        tally.reads += 1;
        tally.reads_answered += u64::from(result.is_ok());
        result
    }

    /// Records why a step failed. Reconnecting discards the watches that it left.
    pub fn recover(&mut self, failure: Failure) {
        self.disconnect();
        let mut tally = self.tally.lock();
        if let Failure::Unexpected(reply) = &failure {
            let (peer, seconds) = (name(self.peer), self.environment.now().as_secs_f64());
            tally.unexpected.push(format!("unexpected reply from {peer} at {seconds:.3} s to {:?}: {reply}", self.last_request));
        }
        tally.last_failure = Some(failure);
    }

    pub fn disconnect(&mut self) {
        self.connections = Default::default();
    }

    /// Moves to a random peer, which may be down or not a member.
    pub fn roam(&mut self) {
        self.disconnect();
        self.peer = self.rng.below(self.environment.frontends.len() as u64) as usize;
    }

    /// Sends `request` and returns the next `count` replies.
    pub async fn exchange<T>(
        &mut self,
        protocol: Protocol,
        request: &[u8],
        count: usize,
        parse: fn(&[u8]) -> Parsed<T>,
    ) -> Result<Vec<T>, Failure> {
        self.last_request = String::from_utf8_lossy(&request[..request.len().min(REQUEST_BYTES_SHOWN)]).into_owned();
        let mut connection = match self.connections[protocol as usize].take() {
            Some(connection) => connection,
            None => self.connect(protocol).await.map_err(|error| Failure::NotDone(format!("cannot connect: {error}")))?,
        };
        let replies = timeout(WAIT_TIMEOUT, connection.exchange(request, count, parse)).await;
        let replies = replies.map_err(|_| Failure::Unexpected(format!("none within {} s", WAIT_TIMEOUT.as_secs())))??;
        self.connections[protocol as usize] = Some(connection);
        Ok(replies)
    }

    async fn connect(&self, protocol: Protocol) -> io::Result<Connection> {
        let frontends = *self.environment.frontends[self.peer].borrow();
        let port = match protocol {
            Protocol::Resp => frontends.resp,
            Protocol::Http => frontends.http,
            Protocol::S3 => frontends.s3,
            Protocol::Serial => frontends.serial,
        };
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream, input: BytesMut::new() })
    }
}

impl Connection {
    async fn exchange<T>(&mut self, request: &[u8], count: usize, parse: fn(&[u8]) -> Parsed<T>) -> Result<Vec<T>, Failure> {
        let broken = |error: io::Error| Failure::Unknown(format!("the connection broke: {error}"));
        self.stream.write_all(request).await.map_err(broken)?;
        let mut replies = Vec::new();
        while replies.len() < count {
            if let Some((reply, length)) = parse(&self.input)? {
                self.input.advance(length);
                replies.push(reply);
            } else if self.stream.read_buf(&mut self.input).await.map_err(broken)? == 0 {
                return Err(broken(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(replies)
    }
}
