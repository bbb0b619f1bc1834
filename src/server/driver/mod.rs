//! The driver's state: the peer and the destinations of its effects. One thread owns it, and the socket tasks borrow it.

mod access;
mod addresses;
mod batch;
mod calls;
mod effects;
mod forwarded_reads;
mod memory;
mod monitoring;
mod objects;
mod ranks;
mod readiness;
mod reservations;
mod ring;
mod send_queues;
mod signals;
mod step_back;

pub(super) use signals::Signals;

pub(crate) use addresses::ClientRouting;

use super::access::{Access, Principal, TokenReplica};
use super::clock::Clock;
use super::connection::Connection;
use super::disk::DiskThreads;
use super::file_disk::free_bytes;
use super::followers::Followers;
use super::frontends::Frontends;
use super::last_backup::LastBackup;
use super::ledger::{Charge, Class, Ledger};
use super::link_input::LinkInput;
use super::local_client::Usage;
use super::memory_guard::MemoryGuard;
use super::metrics::{self, Queues, RequestMetrics, StepMetrics, slot_key};
use super::resident::{ResidentGauge, resident_bytes};
use super::survey::SurveyRequests;
use crate::limits;
use crate::membership::SharedOptions;
use crate::message::Recipients;
use crate::object::ObjectUsage;
use crate::peer::{DurabilityQueue, Effect, Event, HandshakeVerdict, NodeIdentity, Origin, Peer, PeerMessage, Response};
use crate::ring::MemberId;
use crate::vclock::Generation;
use crate::wire::BatchRecord;
use addresses::RedisDirectory;
use forwarded_reads::ForwardedReads;
pub(super) use reservations::wait_for_reply;
use reservations::{Orphans, Reservations};
use send_queues::Pace;
use slotmap::{DefaultKey, Key, SlotMap};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The driver, shared by the tasks of one thread. Never borrow it across an await.
pub(super) type SharedDriver = Rc<RefCell<Driver>>;

/// Batches events for the peer and executes its effects.
pub(super) struct Driver {
    pub(super) peer: Peer,
    me: MemberId,
    pub(super) clock: Clock,
    pub(super) signals: Rc<Signals>,
    /// Events for the next batch, in arrival order, each with the name of its frontend.
    inbox: Vec<(Event, &'static str)>,
    /// Size of the pending batch, in requests and messages.
    batch_size: usize,
    /// An estimate of the operations that its messages end.
    batch_responses: usize,
    /// The full batches since the last [`Driver::start_writes`].
    full_batches: usize,
    outbox: Vec<Effect>,
    clients: SlotMap<DefaultKey, ClientState>,
    pub(super) frontends: Frontends,
    pub(super) access: Arc<Access>,
    pub(super) tokens: TokenReplica,
    pub(super) request_metrics: RequestMetrics,
    step_metrics: StepMetrics,
    pub(super) surveys: Rc<SurveyRequests>,
    /// The garbage collector's last report.
    pub(super) object_usage: ObjectUsage,
    /// The address to which other peers redirect HTTP clients.
    pub(super) http_address: Option<String>,
    redis: RedisDirectory,
    ranks: ranks::Ranks,
    /// The artificial delay of frames from other zones.
    pub(super) zone_delay: Option<Duration>,
    pub(super) shared_options: SharedOptions,
    pub(super) last_backup: LastBackup,
    pub(super) followers: Followers,
    pub(super) data_dir: PathBuf,
    links: BTreeMap<MemberId, LinkState>,
    next_link: u64,
    /// False if no link has a large read.
    has_forwarded_reads: bool,
    orphans: Orphans,
    held_replies: DurabilityQueue<(Origin, Response)>,
    held_messages: DurabilityQueue<(Recipients, PeerMessage)>,
    /// Connections with queued data for the flusher.
    unflushed: Vec<Rc<Connection>>,
    /// The last message that was sent in a batch frame.
    record: BatchRecord,
    phase: Phase,
    /// True if clients have last been told that this peer has stepped back.
    has_stepped_back: bool,
    /// None once the server has stopped.
    disk: Option<DiskThreads>,
    /// Hashes of the refusal reasons already logged.
    logged_refusals: BTreeSet<u64>,
    /// A link with more unsent bytes is closed, unless its member keeps up or its frames are very large.
    link_queue_bytes_max: usize,
    /// True while clients' writes wait for a link.
    pub(super) has_congested_link: bool,
    /// `None` if the resident size includes an application, in which case the guard gets no samples.
    resident: Option<Arc<ResidentGauge>>,
    memory_guard: MemoryGuard,
    /// When the resident size was last measured, in monotonic milliseconds.
    sampled_ms: u64,
    /// When the allocator was last asked for its free pages, in monotonic milliseconds.
    collected_ms: u64,
    /// When the record cache is next fitted to the resident size, in monotonic milliseconds.
    cache_fit_due_ms: u64,
    /// When the frontends' alarms and windows were last brought up to date, in monotonic milliseconds.
    reviewed_ms: u64,
    /// When the calls that have partly ended were last reported, in monotonic milliseconds.
    reported_ms: u64,
    pub(super) ledger: Arc<Ledger>,
    /// The memory of links, scripts and the change feed.
    internal: Charge,
}

/// The server's shutdown phase.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Serving,
    /// Draining in-flight requests and rejecting new ones.
    Draining,
    /// Flushing the WAL. No other event reaches the peer.
    Stopping,
}

struct ClientState {
    connection: Rc<Connection>,
    in_flight: usize,
    reservations: Reservations,
    principal: Principal,
    wants_step_back_notices: bool,
    /// Makes the connection's task dismiss the client. `None` once used.
    dismiss: Option<oneshot::Sender<()>>,
}

impl ClientState {
    /// The client resends whatever is unanswered at its dismissal, so none of its requests may be running.
    fn dismiss_if_drained(&mut self, phase: Phase) {
        if phase != Phase::Serving
            && self.in_flight == 0
            && let Some(dismiss) = self.dismiss.take()
        {
            // The connection may have become a stream, or have ended.
            let _ = dismiss.send(());
        }
    }
}

struct LinkState {
    connection: Rc<Connection>,
    link_id: u64,
    generation: Generation,
    /// The negotiated protocol version.
    protocol: u16,
    http_address: Option<String>,
    /// The digest of the token table that the member last reported as stored; 0 until then.
    stored_tokens: u64,
    reads: ForwardedReads,
    pace: Pace,
}

impl Driver {
    pub(super) fn new(
        peer: Peer,
        clock: Clock,
        disk: DiskThreads,
        signals: Rc<Signals>,
        frontends: Frontends,
        request_metrics: RequestMetrics,
        tokens: TokenReplica,
    ) -> Driver {
        let access = frontends.access().clone();
        if peer.topology().is_some() {
            access.dismiss_guests();
        }

        let memory_bytes = peer.store().memory().bytes_max;
        let ledger = frontends.objects().ledger().clone();
        Driver {
            me: peer.identity().member,
            peer,
            clock,
            signals,
            inbox: Vec::new(),
            batch_size: 0,
            batch_responses: 0,
            full_batches: 0,
            outbox: Vec::new(),
            clients: SlotMap::new(),
            frontends,
            access,
            tokens,
            request_metrics,
            step_metrics: StepMetrics::default(),
            surveys: Rc::default(),
            object_usage: ObjectUsage::default(),
            http_address: None,
            redis: RedisDirectory::default(),
            ranks: ranks::Ranks::default(),
            zone_delay: None,
            shared_options: SharedOptions::new(),
            last_backup: LastBackup::default(),
            followers: Followers::default(),
            data_dir: PathBuf::new(),
            links: BTreeMap::new(),
            next_link: 0,
            has_forwarded_reads: false,
            orphans: Orphans::default(),
            held_replies: DurabilityQueue::default(),
            held_messages: DurabilityQueue::default(),
            unflushed: Vec::new(),
            record: BatchRecord::default(),
            phase: Phase::Serving,
            has_stepped_back: false,
            disk: Some(disk),
            logged_refusals: BTreeSet::new(),
            link_queue_bytes_max: limits::LINK_QUEUE_BYTES_MAX.min(memory_bytes / 8),
            has_congested_link: false,
            resident: None,
            memory_guard: MemoryGuard::new(memory_bytes),
            sampled_ms: 0,
            collected_ms: 0,
            cache_fit_due_ms: 0,
            reviewed_ms: 0,
            reported_ms: 0,
            internal: ledger.charge(Class::Internal, 0),
            ledger,
        }
    }

    /// Runs the pending batch, submits the next WAL write and flushes the sockets. The flusher calls this after all runnable
    /// readers. Returns the peer's next wake-up time, in monotonic milliseconds.
    pub(super) fn flush(&mut self) -> Option<u64> {
        self.run_batch();
        self.signals.flush_due.set(false);
        self.announce_step_back();
        self.start_writes();

        let now = self.clock.now();
        let now_ms = now.monotonic_ms;
        self.review_links(now_ms);
        self.start_forwarded_reads(now_ms);
        if now_ms >= self.reported_ms + PARTIAL_REPORT_INTERVAL_MS {
            self.reported_ms = now_ms;
            self.report_partial_calls();
        }

        // The instant is rounded up, so that a time derived from it is never ahead of the wall clock.
        let checked_clock = self.peer.checked_clock(now).map(|reading| (reading, self.clock.instant(now_ms + 1)));

        // Before the completions, so that the next holder of a lock sees the time that came with its grant.
        for port in self.frontends.completions.ports() {
            port.set_hybrid_ms(self.peer.hybrid_ms());
            port.set_checked_clock(checked_clock);
            port.set_has_cluster(self.peer.topology().is_some());
            port.set_forwards_reads(self.peer.forwards_reads());
            port.set_holds_writes(self.has_congested_link);
        }
        self.frontends.completions.flush();

        self.review_memory(now_ms);

        if now_ms >= self.reviewed_ms + REVIEW_INTERVAL_MS {
            self.reviewed_ms = now_ms;
            self.frontends.monitor().scripts.review(now_ms);
            let window_factor = self.peer.window_factor();
            for port in self.frontends.completions.ports() {
                port.set_window_factor(window_factor);
            }
            self.peer.set_frontend_alarm(self.frontends.serial_usage().and_then(|usage| usage.condition.alarm().or(usage.alarm())));
            self.report_serial_losses();
            self.peer.set_refusing_streams(self.frontends.objects().is_refusing());
        }

        // A link that has stopped causes no flush by itself.
        let link_review_ms = self.has_congested_link.then_some(now_ms + LINK_REVIEW_INTERVAL_MS);
        self.peer.next_wake().into_iter().chain(link_review_ms).min()
    }

    /// Submits the next WAL write, and writes to the sockets that have queued frames.
    fn start_writes(&mut self) {
        self.full_batches = 0;
        if self.signals.halted.borrow().is_none() {
            let now = self.clock.now();
            if let Some(job) = self.peer.take_log_write(now)
                && !self.disk.as_ref().is_some_and(|disk| disk.write_log(job))
            {
                self.signals.halt("the WAL thread exited; restart the peer".to_string());
            }
        }
        for connection in self.unflushed.drain(..) {
            connection.flush();
        }
    }

    /// Registers a client connection; `None` at the connection limit.
    pub(super) fn add_client(
        &mut self,
        connection: Rc<Connection>,
        principal: Principal,
        dismiss: oneshot::Sender<()>,
    ) -> Option<u64> {
        if self.clients.len() >= limits::CLIENT_CONNECTIONS_MAX {
            return None;
        }

        let reservations = Reservations::default();
        let mut state = ClientState {
            connection,
            in_flight: 0,
            reservations,
            principal,
            wants_step_back_notices: false,
            dismiss: Some(dismiss),
        };
        state.dismiss_if_drained(self.phase);
        Some(self.clients.insert(state).data().as_ffi())
    }

    /// Deregisters a client connection. Later responses to it are dropped.
    pub(super) fn remove_client(&mut self, client: u64) {
        if let Some(state) = self.clients.remove(slot_key(client)).filter(|state| state.in_flight > 0) {
            let calls = self.request_metrics.calls_of(client);
            self.abandon_requests(client, &state);
            self.orphans.adopt(state.reservations, &calls, self.clock.now().monotonic_ms);
        }
    }

    pub(super) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    /// True just after startup, while members that are probably up have yet to link.
    pub(super) fn is_starting(&self) -> bool {
        let others = self.peer.members().len().saturating_sub(1) as u64;
        self.next_link < others && self.clock.now().monotonic_ms < limits::STARTUP_LINKS_MS
    }

    /// True while it [is starting](Self::is_starting), and would refuse requests for lack of those links.
    pub(super) fn awaits_majorities(&self) -> bool {
        self.is_starting() && self.peer.partitions_without_majority().is_some_and(|count| count > 0)
    }

    /// This peer's metrics, as OpenMetrics text.
    pub(super) fn metrics(&mut self) -> String {
        let now = self.clock.now();
        let (streams, stream_bytes) = self.frontends.objects().load();
        let queues = Queues {
            streams,
            stream_bytes,
            connections: std::iter::once((NATIVE, self.clients.len())).chain(self.frontends.connections()).collect(),
            held_replies: self.held_replies.len(),
            held_messages: self.held_messages.len(),
            unsent_bytes: self.clients.values().map(|state| state.connection.queued_bytes()).sum(),
            ledger: &self.ledger,
            measured_memory_bytes: self.memory_guard.measured_bytes(),
            steps: &self.step_metrics,
            // The store measures it only as it writes, and so would miss the files of other programs.
            disk_free_bytes: free_bytes(&self.data_dir),
            followers: &self.followers,
            last_backup_seconds: self.last_backup.unix_seconds,
            serial: self.frontends.serial_usage().map(AsRef::as_ref),
            is_serial_memory_shared: self.frontends.is_serial_memory_shared(),
            links: self.links.iter().map(|(member, link)| (*member, link.connection.queued_bytes())).collect(),
        };

        metrics::render(
            &self.peer,
            now,
            &self.request_metrics,
            &queues,
            self.object_usage,
            &self.access,
            self.disk.as_ref().map(DiskThreads::metrics),
        )
    }

    pub(super) fn usage(&self) -> Usage {
        let store = self.peer.store();
        let accounted_bytes = self.peer.held_memory_in_use() + store.memory().cached;
        let resident_bytes = resident_bytes().unwrap_or(accounted_bytes) as u64;
        Usage {
            resident_bytes,
            keys: store.keys(),
            expiring_keys: store.expiring_keys(),
            syncs_writes: store.sync_mode() == crate::message::SyncMode::Always,
            expired_keys: self.peer.expired_keys(),
            evicted_keys: self.peer.evicted_keys(),
            databases: store.database_sizes(),
        }
    }

    /// Registers a link, replacing any existing one to that member, and returns its number for `remove_link`. Returns `None` if
    /// another generation of the member has connected, or the configuration has ruled the link out, since the handshake.
    pub(super) fn add_link(&mut self, remote: &NodeIdentity, protocol: u16, connection: Rc<Connection>) -> Option<u64> {
        let is_allowed = self.is_running() && !self.peer.is_removed() && protocol >= self.cluster_protocol();
        if !is_allowed || self.peer.validate_handshake(remote) != HandshakeVerdict::Accepted {
            return None;
        }

        if let Some(old) = self.links.remove(&remote.member) {
            old.connection.close();
            self.step(Event::LinkDown { member: remote.member });
        }

        self.peer.accept_handshake(remote);
        self.next_link += 1;
        self.links.insert(
            remote.member,
            LinkState {
                connection,
                link_id: self.next_link,
                generation: remote.generation,
                protocol,
                http_address: None,
                stored_tokens: 0,
                reads: ForwardedReads::default(),
                pace: Pace::default(),
            },
        );
        tracing::info!(member = %remote.member, name = %remote.name, protocol, "link up");

        self.announce_addresses(remote.member);
        self.offer_tokens(remote.member);
        self.step(Event::LinkUp { member: remote.member, actor: remote.actor, generation: remote.generation, protocol });
        Some(self.next_link)
    }

    /// Deregisters a closed link, unless it has already been replaced.
    pub(super) fn remove_link(&mut self, member: MemberId, link_id: u64) {
        if self.links.get(&member).is_some_and(|link| link.link_id == link_id) {
            self.links.remove(&member);
            tracing::info!(%member, "link down");
            self.step(Event::LinkDown { member });
            self.signals.link_down.notify_waiters();
        }
    }

    /// Closes and deregisters all links and clients, so that their buffered input is never processed.
    fn disconnect_all(&mut self) {
        self.frontends.disconnect_all();
        for (_, state) in self.clients.drain() {
            state.connection.close();
        }

        self.request_metrics.remove_all_clients();
        while let Some((member, link)) = self.links.pop_first() {
            link.connection.close();
            self.step(Event::LinkDown { member });
        }
        self.signals.link_down.notify_waiters();
    }

    /// Delays a link's input while its member is in another zone. Zones can change while the link is up.
    #[inline]
    pub(super) fn apply_zone_delay(&self, member: MemberId, input: &mut LinkInput) {
        let Some(delay) = self.zone_delay else { return };
        let zone_of = |member| self.peer.members().iter().find(|known| known.member == member).map(|known| &known.zone);
        let is_distant = zone_of(self.me) != zone_of(member);
        input
            .set_delay(if is_distant { delay } else { Duration::ZERO }, self.link_queue_bytes_max.max(2 * limits::FRAME_BYTES_MAX));
    }

    /// True while this link has not been replaced.
    pub(super) fn is_current_link(&self, member: MemberId, link_id: u64) -> bool {
        self.links.get(&member).is_some_and(|link| link.link_id == link_id)
    }

    /// Whether `text` has not been logged recently. Records it as logged.
    pub(super) fn should_log(&mut self, text: &str) -> bool {
        if self.logged_refusals.len() >= LOGGED_REFUSALS_MAX {
            self.logged_refusals.clear();
        }
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        self.logged_refusals.insert(hasher.finish())
    }

    pub(super) fn has_link(&self, member: MemberId) -> bool {
        self.links.contains_key(&member)
    }

    /// The generation of a linked member.
    pub(super) fn link_generation(&self, member: MemberId) -> Option<Generation> {
        self.links.get(&member).map(|link| link.generation)
    }

    /// Lets the frontends drain, and ends the waits for changes, which would keep their connections open.
    pub(super) fn drain_frontends(&mut self) {
        self.frontends.begin_drain();
        self.peer.end_feeds();
        self.step(Event::Wake);
    }

    /// Refuses new client requests and asks the other members to stop forwarding requests here.
    pub(super) fn begin_drain(&mut self) {
        self.phase = Phase::Draining;
        for state in self.clients.values_mut() {
            state.dismiss_if_drained(self.phase);
        }

        self.peer.begin_drain();
        self.step(Event::Wake);
    }

    /// True if neither a client nor another peer is waiting for a reply.
    pub(super) fn is_idle(&self) -> bool {
        self.clients.values().all(|state| state.in_flight == 0) && self.frontends.is_idle() && self.peer.is_ready_to_stop()
    }

    /// Closes the WAL, after which only its final writes run. Also closes the links, so that other peers stop relying on this one.
    pub(super) fn stop(&mut self) {
        self.run_batch();
        for link in self.links.values() {
            link.connection.close();
        }
        self.phase = Phase::Stopping;
        self.peer.stop();
        self.signals.request_flush();
    }

    /// Closes all connections and stops the disk threads, which releases the data directory lock. The peer handles no further
    /// input.
    pub(super) fn release(&mut self) {
        self.signals.halt("the server has stopped".to_string());
        self.disk = None;
        for (_, state) in self.clients.drain() {
            state.connection.close();
        }
        while let Some((_, link)) = self.links.pop_first() {
            link.connection.close();
        }
        self.unflushed.clear();
    }
}

/// Interval at which the frontends' alarms and windows are brought up to date.
const REVIEW_INTERVAL_MS: u64 = 1_000;
/// How often a congested link is reviewed (milliseconds).
const LINK_REVIEW_INTERVAL_MS: u64 = 10;

/// Interval between reports of calls that have partly ended. Heartbeats cause a flush at least this often.
const PARTIAL_REPORT_INTERVAL_MS: u64 = 100;

/// Metrics label of the native protocol frontend.
pub(super) const NATIVE: &str = "native";

/// Number of refusal reasons remembered, so that repeats are not logged every second.
const LOGGED_REFUSALS_MAX: usize = 256;
