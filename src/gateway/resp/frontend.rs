//! State shared by all RESP connections.

use super::Options;
use super::cursors::Cursors;
use super::session::Visitor;
use crate::limits;
use crate::message::{Reply, Request};
use crate::server::Door;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Semaphore;

/// The frontend's shared state, owned by one thread.
pub(super) struct Gate {
    pub(super) door: Door,
    pub(super) options: Options,
    pub(super) cursors: RefCell<Cursors>,
    /// Connected clients by id.
    pub(super) visitors: RefCell<BTreeMap<i64, Rc<Visitor>>>,
    pub(super) counts: Counts,
    pub(super) connections_max: usize,
    /// The listener's `HOST:PORT`.
    pub(super) address: String,
    /// Randomly seeded, so that clients cannot construct colliding keys.
    pub(super) hasher: RandomState,
    /// Bytes buffered by all connections: partial and in-flight commands, and unsent responses.
    held: Cell<usize>,
    /// The one connection that may exceed the buffer budget to complete its current command.
    overdraft: Cell<Option<i64>>,
    last_http_warning: Cell<Option<Instant>>,
    last_visitor: Cell<i64>,
    room: Semaphore,
}

/// Counters since the frontend started.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) connections: Cell<u64>,
    pub(super) commands: Cell<u64>,
    pub(super) errors: Cell<u64>,
    /// Reads resolved by last-writer-wins.
    pub(super) resolved: Cell<u64>,
    /// Siblings hidden by those reads.
    pub(super) hidden: Cell<u64>,
}

pub(super) fn add(count: &Cell<u64>, more: u64) {
    count.set(count.get().saturating_add(more));
}

impl Gate {
    pub(super) fn new(door: Door, options: Options, address: String, connections_max: usize) -> Rc<Gate> {
        Rc::new(Gate {
            door,
            options,
            cursors: RefCell::new(Cursors::new(rand::random())),
            visitors: RefCell::default(),
            counts: Counts::default(),
            connections_max,
            address,
            hasher: RandomState::new(),
            held: Cell::new(0),
            overdraft: Cell::new(None),
            last_http_warning: Cell::new(None),
            last_visitor: Cell::new(0),
            room: Semaphore::new(limits::RESP_REQUESTS_MAX),
        })
    }

    /// Sends a request to the coordinator, waiting while `RESP_REQUESTS_MAX` are in flight.
    pub(super) async fn ask(&self, request: Request) -> Reply {
        // The semaphore is never closed, and proceeding without a permit would be harmless.
        let _place = self.room.acquire().await;
        self.door.ask(request).await
    }

    /// Allocates a client id.
    pub(super) fn next_visitor(&self) -> i64 {
        self.last_visitor.set(self.last_visitor.get() + 1);
        self.last_visitor.get()
    }

    /// Bytes buffered by all connections.
    pub(super) fn held(&self) -> usize {
        self.held.get()
    }

    /// Records that a connection's buffers changed from `before` to `now` bytes.
    pub(super) fn hold(&self, before: usize, now: usize) {
        self.held.set(self.held.get() - before + now);
    }

    /// The buffer budget of all connections together (bytes).
    pub(super) fn budget(&self) -> usize {
        limits::UNSENT_BYTES_MAX.min(self.door.bytes_max())
    }

    /// Lets this connection exceed the budget unless another does. Otherwise partial commands could fill the budget and wait for each other.
    pub(super) fn claim_overdraft(&self, connection: i64) -> bool {
        self.overdraft.set(self.overdraft.get().or(Some(connection)));
        self.overdraft.get() == Some(connection)
    }

    /// Ends this connection's overdraft, if it has one.
    pub(super) fn release_overdraft(&self, connection: i64) {
        self.overdraft.set(self.overdraft.get().filter(|holder| *holder != connection));
    }

    /// Logs an HTTP request on this port, at most once a minute.
    pub(super) fn warn_of_http(&self, address: &str) {
        if self.last_http_warning.get().is_none_or(|last| last.elapsed() >= Duration::from_secs(60)) {
            self.last_http_warning.set(Some(Instant::now()));
            tracing::warn!(%address, "closed a connection that sent HTTP to the RESP port: a wrong port or a cross-protocol attack");
        }
    }

    /// Records the siblings hidden by one read.
    pub(super) fn hide(&self, hidden: u32) {
        if hidden > 0 {
            add(&self.counts.resolved, 1);
            add(&self.counts.hidden, hidden.into());
        }
    }
}

/// The local Unix time in milliseconds.
pub(super) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
