//! The state that all RESP connections share.

use super::session::ClientInfo;
use crate::gateway::authenticator::Authenticator;
use crate::limits;
use crate::ops::redis::{self, Policy};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The frontend's shared state, owned by one thread.
pub(super) struct Shared {
    pub(super) authenticator: Authenticator,
    pub(super) commands: Rc<redis::Shared>,
    /// Connected clients by id.
    pub(super) clients: RefCell<BTreeMap<i64, Rc<ClientInfo>>>,
    pub(super) stats: Stats,
    pub(super) connections_max: usize,
    /// The listener's `HOST:PORT`.
    pub(super) address: String,
    /// Bytes buffered by all connections: partial and in-flight commands, and unsent responses.
    buffered_bytes: Cell<usize>,
    /// The one connection that may exceed the buffer budget to complete its current command.
    overdraft: Cell<Option<i64>>,
    last_http_warning: Cell<Option<Instant>>,
    last_client_id: Cell<i64>,
}

/// Counters since the frontend started.
#[derive(Default)]
pub(super) struct Stats {
    pub(super) connections: Cell<u64>,
    pub(super) commands: Cell<u64>,
    pub(super) errors: Cell<u64>,
}

pub(super) fn add(count: &Cell<u64>, amount: u64) {
    count.set(count.get().saturating_add(amount));
}

impl Shared {
    pub(super) fn new(authenticator: Authenticator, address: String, connections_max: usize, policy: Policy) -> Rc<Shared> {
        Rc::new(Shared {
            authenticator,
            commands: Rc::new(redis::Shared::new(policy, rand::random())),
            clients: RefCell::default(),
            stats: Stats::default(),
            connections_max,
            address,
            buffered_bytes: Cell::new(0),
            overdraft: Cell::new(None),
            last_http_warning: Cell::new(None),
            last_client_id: Cell::new(0),
        })
    }

    /// Allocates a client id.
    pub(super) fn next_client_id(&self) -> i64 {
        self.last_client_id.set(self.last_client_id.get() + 1);
        self.last_client_id.get()
    }

    /// Bytes buffered by all connections.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.buffered_bytes.get()
    }

    /// Records that a connection's buffers changed from `before` to `now` bytes.
    pub(super) fn update_buffered(&self, before: usize, now: usize) {
        self.buffered_bytes.set(self.buffered_bytes.get() - before + now);
    }

    /// The buffer budget of all connections together (bytes).
    pub(super) fn budget(&self) -> usize {
        limits::UNSENT_BYTES_MAX.min(self.authenticator.unrestricted().bytes_max())
    }

    /// True if a connection may buffer input that cannot run yet. An eighth stays free for clients that read their replies.
    pub(super) fn has_spare_budget(&self) -> bool {
        self.buffered_bytes() < self.budget() / 8 * 7
    }

    /// Lets this connection exceed the budget unless another does. Otherwise partial commands could fill the budget and wait for
    /// each other.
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
}
