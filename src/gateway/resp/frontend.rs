//! A command's access to the peer, and the state that all RESP connections share.

use super::cursors::Cursors;
use super::feature::Feature;
use super::multi::{Stage, Watches};
use super::session::ClientInfo;
use crate::gateway::authenticator::Authenticator;
use crate::limits;
use crate::message::{Request, Transaction, TransactionReply};
use crate::server::{LocalClient, PendingReply};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

/// The frontend as one authenticated connection sees it. A command keeps the rights that it started with across a later `AUTH`.
#[derive(Clone)]
pub(super) struct Frontend {
    /// Has the rights of the connection's token.
    pub(super) client: LocalClient,
    pub(super) shared: Rc<Shared>,
    /// Takes the requests on keys in place of the peer, while EXEC prepares its write.
    pub(super) stage: Option<Rc<Stage>>,
    /// The connection's watches when the command arrived, if there were any.
    pub(super) watches: Option<Rc<Watches>>,
}

/// The frontend's shared state, owned by one thread.
pub(super) struct Shared {
    pub(super) authenticator: Authenticator,
    pub(super) cursors: RefCell<Cursors>,
    /// Connected clients by id.
    pub(super) clients: RefCell<BTreeMap<i64, Rc<ClientInfo>>>,
    pub(super) stats: Stats,
    pub(super) connections_max: usize,
    pub(super) allowed: Vec<Feature>,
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
    /// Reads resolved by last-writer-wins.
    pub(super) resolved: Cell<u64>,
    /// Siblings hidden by those reads.
    pub(super) hidden: Cell<u64>,
}

pub(super) fn add(count: &Cell<u64>, amount: u64) {
    count.set(count.get().saturating_add(amount));
}

impl Frontend {
    pub(super) fn new(client: LocalClient, shared: Rc<Shared>) -> Rc<Frontend> {
        Rc::new(Frontend { client, shared, stage: None, watches: None })
    }

    /// The watches, if the EXEC that they guard could write this key.
    #[inline]
    pub(super) fn watches_on(&self, key: &[u8]) -> Option<&Watches> {
        self.watches.as_deref().filter(|watches| watches.shares_tag_with(key))
    }

    /// Submits a request to the coordinator at once.
    #[inline]
    pub(super) fn call(&self, request: Request) -> PendingReply<'_> {
        match self.stage.as_ref().and_then(|stage| stage.call(&request)) {
            Some(reply) => reply.into(),
            None => self.client.submit(request),
        }
    }

    pub(super) async fn transact(&self, transaction: Transaction) -> TransactionReply {
        match &self.stage {
            Some(stage) => stage.transact(transaction),
            None => self.client.transact(transaction).await,
        }
    }

    /// Records the siblings hidden by one read.
    pub(super) fn record_hidden(&self, hidden: u32) {
        if hidden > 0 {
            add(&self.shared.stats.resolved, 1);
            add(&self.shared.stats.hidden, hidden.into());
        }
    }
}

impl Shared {
    pub(super) fn new(authenticator: Authenticator, address: String, connections_max: usize, allowed: Vec<Feature>) -> Rc<Shared> {
        Rc::new(Shared {
            authenticator,
            cursors: RefCell::new(Cursors::new(rand::random())),
            clients: RefCell::default(),
            stats: Stats::default(),
            connections_max,
            allowed,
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

/// The local Unix time in milliseconds.
pub(super) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
