//! The state that all RESP connections share.

use super::client_info::ClientInfo;
use super::command_stats::CommandStats;
use super::error_stats::ErrorStats;
use super::monitor::Monitors;
use super::script_host::ScriptLanes;
use super::sentinel::Sentinel;
use crate::gateway::authenticator::Authenticator;
use crate::limits;
use crate::ops::redis::{self, Policy};
use crate::server::{Charge, Class, Ledger, LocalClient, Monitor};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// A port counts its client ids from a random start, so they almost surely differ from those of other peers and earlier runs. They
/// stay below 2^53, so that languages without integers keep them exact.
const FIRST_CLIENT_IDS: Range<i64> = 1..(1 << 52);

/// The buffer budget is at most 1/n of `--memory`.
const BUDGET_SHARE: usize = 16;

/// The state of all threads.
pub(super) struct Shared {
    pub(super) commands: Arc<redis::Global>,
    pub(super) scripts: ScriptLanes,
    pub(super) sentinel: Sentinel,
    /// Present on the serial port.
    pub(super) serial: Option<Arc<redis::SerialDatabases>>,
    clients: Mutex<BTreeMap<i64, Arc<ClientInfo>>>,
    /// The connections that have sent MONITOR.
    pub(super) monitors: Monitors,
    pub(super) stats: Stats,
    pub(super) command_stats: CommandStats,
    pub(super) monitor: Arc<Monitor>,
    pub(super) connections_max: usize,
    /// The listener's `HOST:PORT`.
    pub(super) address: String,
    pub(super) ledger: Arc<Ledger>,
    /// The class of all that the connections buffer: partial and in-flight commands, and unsent responses.
    class: Class,
    /// The buffer budget while the ledger has room for it (bytes).
    pub(super) budget_max: usize,
    /// The memory of all subscriptions. They last long, so they do not count towards the buffer budget.
    pub(super) subscription_bytes: AtomicUsize,
    /// The one connection that may exceed the buffer budget to complete its current command, or 0.
    overdraft: AtomicI64,
    /// Has one permit, for the connection that may complete a reply of several large values although the buffers are full.
    pub(super) reply_overdraft: Arc<Semaphore>,
    /// Has a permit for each byte of a further budget, for the replies of blocks. Their size is known in advance.
    pub(super) block_overdraft: Arc<Semaphore>,
    /// Like `block_overdraft`, for replies of one ordinary value, which must not wait behind much larger ones.
    pub(super) value_overdraft: Arc<Semaphore>,
    /// Notified repeatedly while a reply waits for any of those.
    pub(super) overdraft_wanted: Notify,
    last_http_warning: Mutex<Option<Instant>>,
    pub(super) first_client_id: i64,
    issued_client_ids: AtomicI64,
}

/// The state of one thread's connections.
pub(super) struct PerThread {
    pub(super) shared: Arc<Shared>,
    pub(super) authenticator: Authenticator,
    pub(super) commands: Rc<redis::Shared>,
}

/// Counters since the frontend started.
#[derive(Default)]
pub(super) struct Stats {
    pub(super) connections: AtomicU64,
    pub(super) commands: AtomicU64,
    pub(super) errors: ErrorStats,
    /// Subscribers that were disconnected for falling behind.
    pub(super) slow_subscribers: AtomicU64,
}

pub(super) fn add(count: &AtomicU64, amount: u64) {
    count.fetch_add(amount, Relaxed);
}

impl PerThread {
    pub(super) fn new(shared: &Arc<Shared>, authenticator: Authenticator, policy: Policy) -> PerThread {
        let commands = Rc::new(redis::Shared::with_engine(redis::Engine::for_thread(policy, shared.commands.clone())));
        PerThread { shared: shared.clone(), authenticator, commands }
    }
}

impl Shared {
    pub(super) fn new(
        address: String,
        connections_max: usize,
        client: &LocalClient,
        policy: &Policy,
        sentinel: Sentinel,
        serial: Option<Arc<redis::SerialDatabases>>,
    ) -> Arc<Shared> {
        let commands = Arc::new(redis::Global::new(policy, rand::random(), client.monitor().scripts.clone()));
        let bytes_max = client.ledger().memory_bytes() / BUDGET_SHARE;
        let budget_max = limits::RESP_BUDGET_BYTES_MAX.min(bytes_max);
        let class = if serial.is_some() { Class::Serial } else { Class::Redis };
        Arc::new(Shared {
            scripts: ScriptLanes::start(policy, &commands, bytes_max),
            commands,
            sentinel,
            serial,
            clients: Mutex::default(),
            monitors: Monitors::default(),
            stats: Stats::default(),
            command_stats: CommandStats::new(),
            monitor: client.monitor().clone(),
            connections_max,
            address,
            ledger: client.ledger().clone(),
            class,
            budget_max,
            subscription_bytes: AtomicUsize::new(0),
            overdraft: AtomicI64::new(0),
            reply_overdraft: Arc::new(Semaphore::new(1)),
            block_overdraft: Arc::new(Semaphore::new(budget_max)),
            value_overdraft: Arc::new(Semaphore::new(budget_max)),
            overdraft_wanted: Notify::new(),
            last_http_warning: Mutex::new(None),
            first_client_id: rand::random_range(FIRST_CLIENT_IDS),
            issued_client_ids: AtomicI64::new(0),
        })
    }

    /// Connected clients by id.
    pub(super) fn clients(&self) -> MutexGuard<'_, BTreeMap<i64, Arc<ClientInfo>>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The advertised Redis version, from which clients tell the features. Their caches need 7.4, and only the serial port has those.
    pub(super) fn redis_version(&self) -> &'static str {
        if self.serial.is_some() { "7.4.0" } else { "7.0.0" }
    }

    /// Allocates a client id.
    pub(super) fn next_client_id(&self) -> i64 {
        self.first_client_id + self.issued_client_ids.fetch_add(1, Relaxed)
    }

    /// Bytes buffered by all connections.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.ledger.held(self.class)
    }

    /// The buffer budget of all connections together (bytes). Each thread may exceed it by one read of a socket.
    pub(super) fn budget(&self) -> usize {
        self.budget_max.min(self.ledger.limit(self.class))
    }

    #[inline]
    pub(super) fn is_within_budget(&self) -> bool {
        self.buffered_bytes() <= self.budget_max && self.ledger.has_room(self.class, 0)
    }

    /// True if a reply of this size needs no overdraft. Replies may take twice the budget: at the budget itself, one client that is
    /// slow to take one reply would delay the others.
    pub(super) fn fits_reply(&self, bytes: usize) -> bool {
        self.buffered_bytes() + bytes <= 2 * self.budget_max && self.ledger.has_room(self.class, bytes)
    }

    /// Takes bytes of the overdraft for values or for blocks. While the ledger has no room, each lends a quarter, or to one reply.
    pub(super) fn overdraw(&self, overdraft: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let lent = self.budget_max - overdraft.available_permits();
        let is_allowed = lent == 0 || lent + bytes <= self.budget_max / 4 || self.ledger.has_room(self.class, bytes);
        overdraft.clone().try_acquire_many_owned(u32::try_from(bytes).ok().filter(|_| is_allowed)?).ok()
    }

    /// True if a connection may buffer input that cannot run yet. An eighth stays free for clients that read their replies.
    pub(super) fn has_spare_budget(&self) -> bool {
        self.spare_bytes() > 0
    }

    /// How much more may be buffered until [`Shared::has_spare_budget`] is false.
    pub(super) fn spare_bytes(&self) -> usize {
        (self.budget() / 8 * 7).saturating_sub(self.buffered_bytes())
    }

    /// Counts bytes towards the buffer budget.
    pub(super) fn charge(&self, bytes: usize) -> Charge {
        self.ledger.charge(self.class, bytes)
    }

    /// Lets this connection exceed the budget unless another does. Otherwise partial commands could fill the budget and wait for
    /// each other.
    pub(super) fn claim_overdraft(&self, connection: i64) -> bool {
        self.overdraft.compare_exchange(0, connection, Relaxed, Relaxed).err().is_none_or(|holder| holder == connection)
    }

    pub(super) fn has_overdraft(&self, connection: i64) -> bool {
        self.overdraft.load(Relaxed) == connection
    }

    /// Ends this connection's overdraft, if it has one.
    pub(super) fn release_overdraft(&self, connection: i64) {
        // Only the holder changes a value other than 0.
        if self.has_overdraft(connection) {
            self.overdraft.store(0, Relaxed);
        }
    }

    /// Logs an HTTP request on this port, at most once a minute.
    pub(super) fn warn_of_http(&self, address: &str) {
        let mut last = self.last_http_warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_none_or(|last| last.elapsed() >= Duration::from_secs(60)) {
            *last = Some(Instant::now());
            tracing::warn!(%address, "closed a connection that sent HTTP to the RESP port: a wrong port or a cross-protocol attack");
        }
    }
}
