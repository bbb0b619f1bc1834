//! The sans-I/O core of a peer: `step(now, input, outbox)`.
//!
//! A peer handles one input at a time (a message, a client request, a finished disk job, a timer) and returns its outputs as data.
//! It never sleeps, spawns, locks, reads a clock, uses unseeded randomness or touches a socket. Two drivers run it: tokio in
//! `server/` and the simulator in `sim/`.
//!
//! Acks and read responses carry an LSN (`Position`), and the driver holds them until the write-ahead log (WAL) is durable up to
//! it. Replication and read requests are sent immediately.
//!
//! Each folder owns the state of one subsystem and imports only folders earlier in this list: `cluster`, `outgoing`, `replica`,
//! `repair`, `request`. `dispatch` and `members` pass tasks and events between them.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod cluster;
mod dispatch;
mod drain;
mod interface;
mod loading;
mod members;
mod outgoing;
mod pause;
mod prefetch;
mod repair;
mod replica;
mod request;
mod sequence;
mod stats;
mod status;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use cluster::handshake::Verdict;
pub use cluster::membership::Introduction;
pub use interface::{Input, Now, Origin, Output};
pub use prefetch::Found;
pub use status::Load;

use crate::gossip::View;
use crate::message::{MemberRecord, Message, Position, SyncMode};
use crate::ring::MemberId;
use crate::storage::{DiskDone, DiskEvent, DiskJob, Store, Whereabouts};
use crate::vclock::{HybridClock, Start};
use cluster::latency::LatencyTracker;
use cluster::{Cluster, Link};
use drain::Drain;
use loading::DeferredMessages;
use outgoing::Outgoing;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use repair::Repair;
use replica::Replica;
use replica::expiry::ExpirySweep;
use request::Requests;
use request::operation::ReplyTo;
use sequence::Sequences;
use stats::Stats;

/// The configuration of a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerConfig {
    /// Human-readable name.
    pub name: String,
    /// Advertised address, as `host:port`.
    pub address: String,
    /// Failure zone.
    pub zone: String,
    /// Share of the data, relative to the other members.
    pub weight: u16,
    /// Enables hedged reads: a read that takes longer than usual queries one more replica, and slow replicas are queried last.
    pub hedges: bool,
}

/// A peer: the protocol state machines composed over one store.
#[derive(Debug)]
pub struct Peer {
    cluster: Cluster,
    outgoing: Outgoing,
    stats: Stats,
    requests: Requests,
    repair: Repair,
    replica: Replica,
    clock: HybridClock,
    sequences: Sequences,
    latency: LatencyTracker,
    /// The time of the current step.
    now: Now,
    stripped_ms: u64,
    expiry: ExpirySweep,
    drain: Drain,
    stopping: bool,
    /// The current batch arrived during a very long process pause, so its messages and requests are discarded.
    discards_batch: bool,
    deferred: DeferredMessages,
    /// Process memory used outside this peer (bytes), as reported by the driver.
    overhead: usize,
    /// The value of `overhead` at the last memory accounting.
    overhead_accounted: usize,
    rng: ChaCha8Rng,
}

/// Interval between checks of an operation: the granularity of deadlines, and the retransmission timeout.
const CHECK_MS: u64 = 250;

/// Minimum interval between passes that shrink explicit contexts by removing dots the partition clock now contains.
const STRIP_MS: u64 = 1_000;

/// Memory is recounted immediately when the driver's overhead changes by more than `1 / OVERHEAD_SHARE` of the memory limit.
const OVERHEAD_SHARE: usize = 64;

impl Peer {
    /// Creates a peer over an open store. All of its randomness derives from `seed`.
    pub fn new(mut store: Store, config: PeerConfig, seed: u64, now: Now) -> Peer {
        let mut peer = Peer {
            sequences: Sequences::new(store.start(), seed),
            latency: LatencyTracker::new(config.hedges),
            cluster: Cluster::new(&store, config, seed),
            outgoing: Outgoing::default(),
            stats: Stats::new(now),
            requests: Requests::new(store.take_retries(), now),
            repair: Repair::new(now),
            replica: Replica::new(store),
            clock: HybridClock::default(),
            now,
            stripped_ms: now.monotonic_ms,
            expiry: ExpirySweep::new(now),
            drain: Drain::default(),
            stopping: false,
            discards_batch: false,
            deferred: DeferredMessages::default(),
            overhead: 0,
            overhead_accounted: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
        };
        peer.set_pairs(now.monotonic_ms);
        peer.cluster.init_gossip(now, peer.replica.store());
        peer.resolve_unshared_partitions(now);
        peer
    }

    /// Handles one input and appends the resulting outputs to `outbox`.
    pub fn step(&mut self, now: Now, mut input: Input, outbox: &mut Vec<Output>) {
        self.take(now, &mut input, &[], outbox);
        self.settle(now, outbox);
    }

    /// The first half of a step: handles one input, whose contents may be moved out and must not be reused.
    ///
    /// A driver may pass a batch of inputs with the same `now` and then call [`Peer::settle`] once. This amortizes shared work and
    /// runs the rest stage by stage: the L1 instruction cache fits one stage, but not a whole step. `found` holds the input's index
    /// lookups from [`Peer::look_ahead`], and may be empty.
    pub fn take(&mut self, now: Now, input: &mut Input, found: &[Whereabouts], outbox: &mut Vec<Output>) {
        if self.stopping {
            return self.step_stopping(now, std::mem::replace(input, Input::Wake), outbox);
        }
        self.discards_batch |= self.detect_pause(now, outbox);
        // Requests and replicated writes are large and frequent, so they are borrowed instead of moved.
        match input {
            // Discard what was queued during a very long process pause.
            Input::Message { .. } | Input::Request { .. } if self.discards_batch => {}
            Input::Request { from, request } => {
                self.on_request(now, ReplyTo::Client(*from), request, found.first().copied().unwrap_or_default(), outbox);
            }
            Input::Message { from, start, message: message @ (Message::Apply(_) | Message::ApplyAll(_)) } => {
                if self.accepts_from(*from, *start) {
                    self.apply_all(now, *from, (message.applies(), found), outbox);
                }
            }
            _ => self.handle_input(now, std::mem::replace(input, Input::Wake), outbox),
        }
    }

    fn handle_input(&mut self, now: Now, input: Input, outbox: &mut Vec<Output>) {
        match input {
            Input::LinkUp { member, actor, start } => self.on_link_up(now, member, Link { actor, start }, outbox),
            Input::LinkDown { member } => self.on_link_down(now, member, outbox),
            Input::Message { from, start, message } => self.handle_message(now, from, start, message, outbox),
            Input::Request { .. } => unreachable!("requests are handled in place"),
            Input::Disk(done) => self.on_disk(now, done, outbox),
            Input::Wake => self.on_wake(now, outbox),
        }
    }

    /// Handles a message unless the sender's generation is outdated or fenced.
    fn handle_message(&mut self, now: Now, from: MemberId, start: Start, message: Message, outbox: &mut Vec<Output>) {
        if self.accepts_from(from, start) {
            match message {
                Message::Comparing(comparing) => self.on_exchange(now, from, start, *comparing, outbox),
                message => self.on_message(now, from, message, outbox),
            }
        }
    }

    /// The second half of a step: runs the work that the batch deferred. After a batch of [`Peer::take`] calls, this must be called
    /// before any other method.
    pub fn settle(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.discards_batch = false;
        self.requests.set_batch_salt(self.rng.random());
        if self.stopping {
            return;
        }
        self.send_digest_requests(now);
        self.flush_messages(now, outbox);
        self.reclaim_expired(now, outbox);
        if self.replica.store().is_to_be_weighed() {
            self.account_memory();
        }
        self.deliver_hints(now, outbox);
        self.settle_pulls(now);
        self.drive_pulls(now, outbox);
        while let Some(job) = self.replica.store_mut().take_background_job(now.monotonic_ms, now.wall_ms) {
            outbox.push(Output::Disk(job));
        }
        self.drop_idle_hedges();
        self.outgoing.flush_acks(outbox);
        self.drive_drain(outbox);
    }

    /// The next WAL batch, if there is data to write and no batch is in flight. The driver runs WAL writes in order and reports
    /// completion with [`Input::Disk`].
    pub fn take_log_write(&mut self, now: Now) -> Option<DiskJob> {
        self.replica.store_mut().take_log_write(now.monotonic_ms)
    }

    /// The durable LSN. Outputs whose `after` is at or below it may be sent.
    pub fn released(&self) -> Position {
        self.replica.store().durable()
    }

    /// When the next [`Input::Wake`] is due (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        let store = self.replica.store();
        if self.stopping {
            return store.next_wake();
        }
        let timers = [
            self.requests.next_wake(),
            self.latency.next_wake(),
            store.next_wake(),
            store.next_unload(),
            self.next_reclaim(),
            self.cluster.gossip().next_wake(),
            self.repair.next_wake(&self.cluster, store),
        ];
        timers.into_iter().flatten().min()
    }

    /// True while requests are rejected with `Overloaded`. The driver can leave them unread in their sockets instead.
    pub fn is_overloaded(&self) -> bool {
        self.requests.in_flight() >= crate::limits::REQUESTS_IN_FLIGHT_MAX || self.replica.store().has_much_to_write()
    }

    /// Reports the process memory used outside this peer (bytes), for code and connection buffers. The cache shrinks to make room.
    pub fn takes_beside(&mut self, bytes: usize) {
        self.overhead = bytes;
        if bytes.abs_diff(self.overhead_accounted) > self.replica.store().memory().bytes_max / OVERHEAD_SHARE {
            self.account_memory();
        }
    }

    /// Reports the resident set size of the process (bytes). The cache shrinks if it is too large.
    pub fn takes_in_all(&mut self, resident: usize) {
        self.replica.store_mut().fit_cache(resident);
    }

    /// Recounts memory use and assigns the rest of the budget to the cache.
    fn account_memory(&mut self) {
        self.overhead_accounted = self.overhead;
        let overhead = self.overhead + self.requests.dedup_table().bytes();
        self.replica.store_mut().weigh(overhead);
    }

    /// Begins a clean shutdown, which ends the WAL with a marker for this generation. Only disk completions are handled from now
    /// on.
    pub fn stop(&mut self) {
        self.stopping = true;
        self.replica.store_mut().stop();
    }

    /// True if nothing is left to write.
    pub fn is_drained(&self) -> bool {
        self.replica.store().is_stopped()
    }

    /// This peer's gossip record, for the simulator's checkers.
    pub fn own_record(&self) -> &MemberRecord {
        self.cluster.gossip().own_record()
    }

    /// This peer's gossip view of the other members, for the simulator's checkers.
    pub fn view(&self) -> &View {
        self.cluster.gossip().view()
    }

    /// The underlying store, for the simulator's checkers.
    pub fn store(&self) -> &Store {
        self.replica.store()
    }

    /// After `stop` the WAL accepts no records, so nothing new can be acknowledged. Only pending disk work is completed.
    fn step_stopping(&mut self, now: Now, input: Input, outbox: &mut Vec<Output>) {
        if let Input::Disk(done) = input
            && let DiskEvent::Failed { reason } = self.replica.store_mut().on_disk(done)
        {
            outbox.push(Output::Halt { reason });
        }
        // The tail of the WAL may still need a new segment.
        while let Some(job) = self.replica.store_mut().take_background_job(now.monotonic_ms, now.wall_ms) {
            outbox.push(Output::Disk(job));
        }
    }

    fn on_wake(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.repair.wake_handoff(now);
        self.replica.store_mut().on_wake();
        if now.monotonic_ms >= self.stripped_ms + STRIP_MS {
            self.stripped_ms = now.monotonic_ms;
            self.replica.store_mut().strip_contexts();
            // A hint in a corrupt range may have been delivered in the meantime.
            self.replica.store_mut().close_gaps();
            self.account_memory();
        }
        let is_calm = !self.replica.has_waiting() && self.repair.record_repairs().is_empty();
        self.replica.store_mut().unload_unused(now.monotonic_ms, is_calm);
        self.expiry.on_wake(now);
        self.wake_gossip(now, outbox);
        self.check_operations(now, outbox);
        self.wake_pulls(now, outbox);
        self.hedge(now);
        self.wake_digest_reads(now, outbox);
        self.wake_gap_sealing(now, outbox);
        self.wake_record_repairs(now, outbox);
        self.restart_if_low_on_dots(outbox);
    }

    fn on_disk(&mut self, now: Now, done: DiskDone, outbox: &mut Vec<Output>) {
        match self.replica.store_mut().on_disk(done) {
            DiskEvent::Progress => {}
            DiskEvent::Record { ticket, result } => self.on_record(now, ticket, result, outbox),
            DiskEvent::Loaded { partition } => self.on_loaded(now, partition, outbox),
            DiskEvent::Damage { keys } => self.on_corruption(now, keys, outbox),
            DiskEvent::Lost { reason } => outbox.push(Output::StartAnew { reason }),
            DiskEvent::Failed { reason } => outbox.push(Output::Halt { reason }),
        }
    }

    fn on_message(&mut self, now: Now, from: MemberId, message: Message, outbox: &mut Vec<Output>) {
        match message {
            Message::Apply(_) | Message::ApplyAll(_) => self.apply_all(now, from, (message.applies(), &[]), outbox),
            Message::Fetch(fetch) => self.on_fetch(now, from, fetch, outbox),
            Message::ScanAsk(ask) => self.on_scan_ask(from, &ask, outbox),
            Message::Forward(forward) => self.on_forward(now, from, *forward, outbox),
            Message::Applied(applied) => {
                self.latency.on_applied(from);
                self.on_applied(now, from, &applied, outbox);
            }
            Message::Fetched(fetched) => self.on_fetched(now, from, &fetched, outbox),
            Message::Agreed(agreed) => self.on_agreed(now, from, agreed, outbox),
            Message::Confirm(confirm) => self.on_digest_request(from, &confirm, outbox),
            Message::Confirmed(confirmed) => self.on_digest_response(now, from, &confirmed, outbox),
            Message::ScanPage(page) => self.on_scan_page(now, from, page, outbox),
            Message::Forwarded(forwarded) => self.on_forwarded(now, from, *forwarded, outbox),
            Message::FenceAsk(ask) => self.on_fence_ask(from, &ask, outbox),
            Message::FencePromise(promise) => self.on_fence_promise(now, from, &promise),
            Message::ActorAsk(ask) => self.on_actor_ask(from, ask, outbox),
            Message::ActorDenial(denial) => self.on_actor_denial(now, from, denial),
            // Only loopback messages could get here, and a peer never pulls from itself.
            Message::Comparing(_) => {}
            Message::Gossip(said) => self.on_gossip(now, from, *said, outbox),
        }
    }

    fn sync_mode(&self) -> SyncMode {
        self.replica.store().sync_mode()
    }
}
