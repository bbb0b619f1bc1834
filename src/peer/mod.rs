//! The sans-I/O core of a peer: events in, effects out.
//!
//! A peer handles one event at a time (a message, a client's call, a finished disk job, a timer) and appends its effects to a list.
//! It never sleeps, spawns, locks, reads a clock, uses unseeded randomness or touches a socket. Two drivers run it: tokio in
//! `server/` and the simulator in `sim/`.
//!
//! Acks and read responses carry an LSN, and the driver holds them until the write-ahead log (WAL) is durable up to
//! it. Replication and read requests are sent immediately.
//!
//! Each folder owns the state of one subsystem and imports only folders earlier in this list: `cluster`, `outgoing`, `replica`,
//! `repair`, `eviction`, `request`, `lock`, `transaction`, `update`, `ring`, `channels`, `feed`. Their handlers borrow the shared
//! services through a `Cx` (see `env`). `Peer` only routes: `dispatch` routes calls, messages and resumed tasks, `members` link and
//! gossip events, and `reconfigure` ring changes.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod admin;
mod bulk;
mod channels;
mod cluster;
mod dispatch;
mod env;
mod evict;
pub(crate) mod eviction;
mod feed;
mod forwarding;
pub(crate) mod interface;
mod legacy;
mod lock;
mod members;
mod objects;
mod outgoing;
mod pause;
mod prefetch;
mod reconfigure;
mod repair;
mod replica;
mod request;
mod ring;
mod sequence;
mod stats;
mod status;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod transaction;
mod update;

pub(crate) use crate::peer_message::PeerMessage;
pub use cluster::handshake::HandshakeVerdict;
pub use cluster::membership::NodeIdentity;
pub(crate) use eviction::EvictionPolicy;
pub(crate) use interface::{Call, Effect, Event, Response};
pub use interface::{Now, Origin};
pub(crate) use outgoing::DurabilityQueue;
pub use prefetch::LookupHints;
pub use status::Load;
pub use transaction::TransactionStats;

use crate::consensus::ConsensusMessage;
use crate::gossip::View;
use crate::limits::CLOCK_AHEAD_MS_MAX;
use crate::message::heartbeat::Stage;
use crate::message::{Lsn, MemberRecord, ObjectId, OperationId};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{DiskDone, DiskEvent, DiskJob, Store};
use bulk::ChunkReads;
use bytes::Bytes;
use channels::{ChannelStats, Channels};
use cluster::Link;
use env::Env;
use eviction::Eviction;
use feed::Feeds;
use lock::Locks;
use repair::Repair;
use replica::Replica;
use request::Requests;
use ring::RingControl;
use std::num::NonZeroU64;
use transaction::Transactions;
use update::Updates;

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
    env: Env,
    replica: Replica,
    repair: Repair,
    requests: Requests,
    locks: Locks,
    transactions: Transactions,
    updates: Updates,
    eviction: Eviction,
    ring: RingControl,
    channels: Channels,
    feeds: Feeds,
    chunk_reads: ChunkReads,
    /// The retired objects that have yet to be announced.
    retired_objects: Vec<ObjectId>,
    state: State,
}

/// Determines which events a peer handles.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Running,
    /// The current batch arrived during a very long process pause, so its messages and requests are discarded.
    DiscardingBatch,
    /// Only disk completions are handled.
    Stopping,
}

/// Interval between checks of an operation: the granularity of deadlines, and the retransmission timeout.
const CHECK_MS: u64 = 250;

impl Peer {
    /// Creates a peer over an open store. All of its randomness derives from `seed`.
    pub fn new(mut store: Store, config: PeerConfig, seed: u64, now: Now) -> Peer {
        legacy::mark_format(&mut store);

        let env = Env::new(&store, config, seed, now);
        let channels = Channels::new(now, &env.cluster, store.generation());
        let requests = Requests::new(store.take_dedup_entries(), seed, now);
        let mut peer = Peer {
            env,
            replica: Replica::new(store, now),
            repair: Repair::new(now),
            requests,
            locks: Locks::new(),
            updates: Updates::default(),
            transactions: Transactions::default(),
            eviction: Eviction::default(),
            ring: RingControl::new(seed),
            channels,
            feeds: Feeds::default(),
            chunk_reads: ChunkReads::default(),
            retired_objects: Vec::new(),
            state: State::Running,
        };

        // Without links and requests, this has no effects.
        peer.start_ring(now, Lsn(0), &mut Vec::new());
        peer
    }

    /// Handles one event of a batch, and appends its effects to `outbox`. The event may be moved out and must not be reused.
    ///
    /// All events of a batch have the same `now`, and [`Peer::finish_batch`] follows the last. This amortizes shared work and runs
    /// the rest stage by stage: the L1 instruction cache fits one stage, but not a whole step. `hints` come from
    /// [`Peer::prefetch_batch`], or are the default.
    pub fn handle_event(&mut self, now: Now, event: &mut Event, hints: &mut LookupHints, outbox: &mut Vec<Effect>) {
        // Take the event's hints even if it is discarded, so that later events get their own.
        let lookup = hints.take(event.parts());
        // After a jump of the clock, the reads up to the next timer would miss live keys.
        if now.wall_ms.abs_diff(self.env.now.wall_ms) > CLOCK_AHEAD_MS_MAX {
            self.check_clock(now);
        }
        if self.state != State::Stopping && self.detect_pause(now, outbox) {
            self.state = State::DiscardingBatch;
        }
        if let Event::Message { from, message, .. } = event {
            self.env.cluster.heartbeats.on_message(*from, message, now.monotonic_ms);
        }

        let is_running = self.state == State::Running;
        // Calls and replicated writes are large and frequent, so they are borrowed instead of moved.
        match event {
            Event::Call { from, call } => self.on_call(now, *from, call, lookup.first().copied().unwrap_or_default(), outbox),
            Event::Message { from, generation, message: PeerMessage::Apply(apply) } if is_running => {
                if self.accepts_from(*from, *generation) {
                    self.replica.on_write(
                        &mut self.env.cx(now, outbox),
                        *from,
                        apply,
                        None,
                        lookup.first().copied().unwrap_or_default(),
                    );
                }
            }
            Event::Message { from, generation, message: PeerMessage::Writes(writes) } if is_running => {
                if self.accepts_from(*from, *generation) {
                    self.replica.on_writes(&mut self.env.cx(now, outbox), *from, writes, lookup);
                }
            }
            Event::Message { from, generation, message: PeerMessage::Forwarding(message) } if is_running => {
                if self.accepts_from(*from, *generation) {
                    self.on_forwarding(now, *from, message, lookup.first().copied().unwrap_or_default(), outbox);
                }
            }
            _ => self.handle_owned(now, std::mem::replace(event, Event::Wake), outbox),
        }
    }

    fn handle_owned(&mut self, now: Now, event: Event, outbox: &mut Vec<Effect>) {
        match event {
            _ if self.state == State::Stopping => self.step_stopping(now, event, outbox),
            Event::Message { .. } if self.state == State::DiscardingBatch => {}
            Event::Message { from, generation, message } => self.handle_message(now, from, generation, message, outbox),
            Event::LinkUp { member, actor, generation, protocol } => {
                self.env.cluster.set_protocol(member, protocol);
                self.on_link_up(now, member, Link { actor, generation }, outbox);
            }
            Event::LinkDown { member } => self.on_link_down(now, member, outbox),
            Event::Disk(done) => self.on_disk(now, done, outbox),
            Event::Wake => self.on_wake(now, outbox),
            Event::Unlock(locks) => {
                let cx = &mut self.env.cx(now, outbox);
                for (id, commands) in locks {
                    self.locks.unlock(cx, id, commands);
                }
            }
            Event::SubscriberGone(subscriber) => self.channels.on_subscriber_gone(now, subscriber),
            Event::Call { .. } => unreachable!("calls are handled in place"),
        }
    }

    /// Runs the work that a batch has deferred. After [`Peer::handle_event`], no other method may be called before this one.
    pub fn finish_batch(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        if self.state != State::Stopping {
            self.run_deferred(now, outbox);
            self.env.cluster.wake_idle_links(now.monotonic_ms, outbox);
        }
        self.take_eviction_responses(outbox);
        self.ring.release(self.durable_lsn(), outbox);
        self.env.outgoing.requesters.remove_answered(outbox);
    }

    fn run_deferred(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        self.state = State::Running;
        if self.ring.next_wake().is_some_and(|due_ms| due_ms <= now.monotonic_ms) {
            self.poll_ring(now, outbox);
        }
        if self.ring.take_durable_config(self.replica.store().durable()) {
            self.release_joint_writes(now, outbox);
        }

        if self.channels.next_wake().is_some() {
            self.channels.finish_batch(&mut self.env.cx(now, outbox));
        }

        self.advance_eviction(now, outbox);
        self.advance_requests(now, outbox);
        // A write that has just ended may have had a lock for which another waits.
        while self.has_update_answers()
            || self.env.outgoing.ended_locks.has_durable(self.durable_lsn())
            || self.transactions.wants_locks()
        {
            self.advance_requests(now, outbox);
        }
        if !self.env.cluster.stages.is_steady() || self.env.cluster.pace.slowness().is_some() {
            self.advance_stages(now);
        }

        let cx = &mut self.env.cx(now, outbox);
        let anti_entropy = &mut self.repair.anti_entropy;
        self.replica.reclaim_expired(cx, |cluster, store, partition| anti_entropy.caught_up_ms(now, cluster, store, partition));
        anti_entropy.catch_up(cx, &mut self.replica);
        while let Some((partition, coordinator)) = self.replica.declined.pop() {
            anti_entropy.pull_declined(cx, partition, coordinator);
        }
        if self.replica.store().is_memory_accounting_due() {
            self.replica.account_memory(self.requests.dedup_table().bytes());
        }

        self.repair.hints.deliver_hints(cx, &mut self.replica);
        self.repair.anti_entropy.settle_pulls(cx, &mut self.replica);
        self.repair.anti_entropy.drive_pulls(cx, &mut self.replica, self.requests.in_flight() + self.transactions.in_flight());
        if self.has_feed_results() || self.feeds.is_due(now) {
            self.with_feeds(now, outbox, Feeds::finish_batch);
            // No timer would send the reads that the feeds have just begun.
            self.requests.send_read_round(&mut self.env.cx(now, outbox), &mut self.replica);
            self.flush_messages(now, outbox);
        }

        let cx = &mut self.env.cx(now, outbox);
        while let Some(job) = self.replica.store_mut().take_background_job(now.monotonic_ms, now.wall_ms) {
            cx.outbox.push(Effect::Disk(job));
        }

        self.requests.drop_idle_hedges(cx);
        cx.outgoing.flush_consensus(cx.outbox);
        cx.outgoing.acks.flush(cx.outbox);
        self.requests.drive_drain(cx, self.transactions.in_flight() + self.locks.claims());
    }

    /// Continues the calls that have their locks, and sends what requests and transactions have queued.
    fn advance_requests(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        if self.has_update_answers() {
            // The read repairs go first, so that each write is prepared against what its update has read.
            self.flush_messages(now, outbox);
            self.with_updates(now, outbox, Updates::resume);
        }

        if self.transactions.wants_locks() {
            self.transactions.request_locks(&self.env.cx(now, outbox), &mut self.locks);
        }
        self.locks.finish_batch(&mut self.env.cx(now, outbox), &mut self.replica, &mut self.requests);
        if !self.locks.update_grants.is_empty() {
            self.with_updates(now, outbox, Updates::start_granted);
        }
        for id in self.locks.transaction_grants.drain(..) {
            self.transactions.on_granted(&mut self.env.cx(now, outbox), &self.replica, &mut self.requests, id);
        }

        self.requests.draw_batch_salt();
        self.requests.finish_synced_reads(&mut self.env.cx(now, outbox), &mut self.replica);
        self.requests.send_read_round(&mut self.env.cx(now, outbox), &mut self.replica);
        self.flush_messages(now, outbox);

        while self.transactions.is_due(now, self.durable_lsn()) || self.requests.has_diverted() {
            self.transactions.reroute(&mut self.env.cx(now, outbox), &mut self.replica, &mut self.requests);
            self.transactions.poll(&mut self.env.cx(now, outbox), &mut self.replica, &mut self.repair.anti_entropy);
            self.flush_messages(now, outbox);
        }
    }

    /// True if reads of the change feed have ended, or keys have changed that a consumer waits for.
    #[inline]
    fn has_feed_results(&self) -> bool {
        !self.env.outgoing.feed_reads.is_empty() || self.replica.store().change_logs().has_notices()
    }

    fn has_update_answers(&self) -> bool {
        self.env.outgoing.answers.has_durable(self.durable_lsn())
    }

    /// The next WAL batch, if there is data to write and no batch is in flight. The driver runs WAL writes in order and reports
    /// completion with [`Event::Disk`].
    pub fn take_log_write(&mut self, now: Now) -> Option<DiskJob> {
        let job = self.replica.store_mut().take_log_write(now.monotonic_ms);
        if job.is_some() || self.replica.store().waits_for_segment() {
            self.env.cluster.heartbeats.on_log_wait(now.monotonic_ms);
        }
        job
    }

    /// The durable LSN. Effects whose `after` is at or below it may be sent.
    pub fn durable_lsn(&self) -> Lsn {
        self.replica.store().durable()
    }

    /// When the next [`Event::Wake`] is due (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        let store = self.replica.store();
        if self.state == State::Stopping {
            return store.next_wake();
        }

        let timers = [
            self.requests.next_wake(),
            self.locks.next_wake(),
            self.updates.next_wake(),
            self.transactions.next_wake(),
            self.eviction.next_wake(),
            self.ring.next_wake(),
            self.channels.next_wake(),
            if self.has_feed_results() { Some(self.env.now.monotonic_ms) } else { self.feeds.next_wake(self.env.now) },
            self.env.latency.next_wake(),
            store.next_wake(),
            store.next_unload(),
            store.next_rehash(),
            self.replica.next_step(),
            self.replica.next_index_step(self.env.now),
            self.replica.next_reclaim(self.env.now),
            self.env.cluster.gossip().next_wake(),
            self.env.cluster.heartbeats.next_wake(),
            self.repair.next_wake(&self.env.cluster, store),
        ];
        timers.into_iter().flatten().min()
    }

    /// True while requests are rejected with `Overloaded`. The driver can leave them unread in their sockets instead.
    pub fn is_overloaded(&self) -> bool {
        self.requests.is_overloaded(&self.replica)
    }

    /// The [cost](request::large_read) of what a call reads; `None` if that is too little to reserve. This may leave a WAL write to take.
    #[inline]
    pub(crate) fn read_cost(&mut self, call: &Call) -> Option<usize> {
        if let Call::Channels(call) = call {
            return request::large_read::cost_of_channel_call(call, self.channels.stats().memory_bytes);
        }
        request::large_read::read_cost(&self.env.cluster, &mut self.replica, call)
    }

    /// The id, the cost and the deadline (monotonic milliseconds) of a large read that another peer forwards in this message.
    #[inline]
    pub(crate) fn forwarded_large_read(
        &mut self,
        message: &PeerMessage,
        now: impl Fn() -> Now,
    ) -> Option<(OperationId, usize, u64)> {
        let (id, cost, timeout_ms) = request::large_read::forwarded_large_read(&self.env.cluster, &mut self.replica, message)?;
        Some((id, cost, request::admit::deadline(now(), timeout_ms)))
    }

    /// True if a consensus message forwards a large read.
    #[inline]
    pub(crate) fn proposes_large_read(&mut self, message: &ConsensusMessage) -> bool {
        request::large_read::proposed_large_read(&self.env.cluster, &mut self.replica, message).is_some()
    }

    /// True if the cluster has more members than replicas, so that some reads go to other peers.
    pub(crate) fn forwards_reads(&self) -> bool {
        self.env.cluster.placement().is_some_and(|placement| placement.members().len() > usize::from(placement.replicas()))
    }

    /// Reports the process memory used outside this peer (bytes), for code and connection buffers. The cache shrinks to make room.
    pub fn set_memory_overhead(&mut self, bytes: usize) {
        self.set_memory_overhead_with_buffers(bytes, 0, 0);
    }

    /// `buffer_bytes` is further memory, for data in transit. `unused_bytes` is the part of `bytes` that is only set aside.
    pub(crate) fn set_memory_overhead_with_buffers(&mut self, bytes: usize, buffer_bytes: usize, unused_bytes: usize) {
        self.replica.set_overhead(bytes, buffer_bytes, unused_bytes, self.requests.dedup_table().bytes());
    }

    /// The overhead at which this peer would refuse new keys (bytes).
    pub(crate) fn memory_overhead_max(&self) -> usize {
        self.replica.overhead_max()
    }

    /// Reports the resident set size of the process (bytes). The cache shrinks if it is too large.
    pub fn set_resident_memory(&mut self, resident: usize) {
        self.replica.store_mut().fit_cache(resident);
    }

    /// Reports the resident size without cached records and bursts (bytes). New keys are refused while it is near the limit.
    pub(crate) fn set_measured_memory(&mut self, bytes: usize) {
        self.replica.store_mut().set_measured_memory(bytes);
    }

    /// While true, a call for several values leaves out all but the small ones, since its client may have no room for them.
    pub(crate) fn set_crowded_replies(&mut self, is_crowded: bool) {
        self.env.outgoing.groups.is_crowded = is_crowded;
    }

    /// While true, this peer coordinates no writes, since the queue of a link is full.
    pub(crate) fn set_full_link(&mut self, has_full_link: bool) {
        self.env.cluster.has_full_link = has_full_link;
    }

    /// Begins a clean shutdown, which ends the WAL with a marker for this generation. Only disk completions are handled from now
    /// on.
    pub fn stop(&mut self) {
        self.state = State::Stopping;
        self.replica.store_mut().stop();
    }

    /// True if nothing is left to write.
    pub fn is_drained(&self) -> bool {
        self.replica.store().is_stopped()
    }

    /// This peer's gossip record, for the simulator's checkers.
    pub fn own_record(&self) -> &MemberRecord {
        self.env.cluster.gossip().own_record()
    }

    /// This peer's gossip view of the other members, for the simulator's checkers.
    pub fn view(&self) -> &View {
        self.env.cluster.gossip().view()
    }

    pub(crate) fn channel_stats(&self) -> ChannelStats {
        self.channels.stats()
    }

    /// The metrics of transactions.
    pub fn transaction_stats(&self) -> TransactionStats {
        self.transactions.stats(&self.env.cluster, self.replica.store())
    }

    /// The number of Redis writes that ran without the lock of their key's first owner.
    pub fn unordered_commands(&self) -> u64 {
        self.locks.unordered_commands()
    }

    /// The hybrid clock as of the latest event, in Unix milliseconds; `None` if the clock is wrong.
    pub fn hybrid_ms(&self) -> Option<u64> {
        (!self.env.cluster.has_wrong_clock()).then(|| self.env.clock.next(self.env.now.wall_ms).wall_ms())
    }

    /// The number of locks that this peer serves, holds or waits for, for the simulator's checkers.
    pub fn locks_in_use(&self) -> usize {
        self.locks.len()
    }

    /// The calls of which only some requests have ended, each with the number of the others.
    pub(crate) fn partly_ended_calls(&self) -> impl Iterator<Item = (Origin, usize)> {
        self.env.outgoing.groups.partly_ended().chain(self.updates.calls.partly_ended())
    }

    /// The key of a large collection that the last batch had to process whole.
    #[inline]
    pub(crate) fn take_costly_key(&mut self) -> Option<Bytes> {
        self.replica.store_mut().take_costly_key()
    }

    /// The number of expired keys that this peer has reclaimed from its replicas since its start.
    pub(crate) fn expired_keys(&self) -> u64 {
        self.replica.expiry.expired_keys
    }

    /// The underlying store, for the simulator's checkers.
    pub fn store(&self) -> &Store {
        self.replica.store()
    }

    /// After `stop` the WAL accepts no records, so nothing new can be acknowledged. Only pending disk work is completed.
    fn step_stopping(&mut self, now: Now, event: Event, outbox: &mut Vec<Effect>) {
        if let Event::Disk(done) = event
            && let DiskEvent::Failed { reason } = self.replica.store_mut().on_disk(done)
        {
            outbox.push(Effect::Halt { reason });
        }

        // The tail of the WAL may still need a new segment.
        while let Some(job) = self.replica.store_mut().take_background_job(now.monotonic_ms, now.wall_ms) {
            outbox.push(Effect::Disk(job));
        }
    }

    fn on_wake(&mut self, now: Now, outbox: &mut Vec<Effect>) {
        self.repair.hints.on_wake(now);
        self.replica.on_wake(now, self.requests.dedup_table().bytes(), !self.repair.records.is_empty());
        if let Some(partition) = self.replica.store_mut().rehash_idle_collection(now.monotonic_ms) {
            self.requests.hashes.forget(partition);
        }
        if let Some(keys) = self.replica.store_mut().take_corrupt_keys() {
            self.repair_keys(now, keys, outbox);
        }

        self.take_step(now, outbox);
        self.wake_gossip(now, outbox);
        self.check_clock(now);
        self.wake_heartbeats(now, outbox);

        let cx = &mut self.env.cx(now, outbox);
        self.replica.advance_indexes(cx);
        while let Some(id) = self.requests.pop_due_check(now) {
            self.requests.check(cx, &mut self.replica, id);
        }

        self.repair.anti_entropy.wake_pulls(cx, &mut self.replica);
        self.locks.on_wake(cx, |partition| self.transactions.is_proposing(partition));
        self.requests.hedge(cx);
        self.requests.wake_read_rounds(cx, &mut self.replica);
        self.requests.end_waiting_reads(cx, &mut self.replica, now.monotonic_ms);

        self.repair.anti_entropy.wake_gap_sealing(cx, &mut self.replica);
        self.with_updates(now, outbox, Updates::on_wake);
        self.wake_record_repairs(now, outbox);
        self.announce_retired_objects(outbox);
        self.env.sequences.restart_if_low_on_dots(&self.env.cluster, self.replica.store(), outbox);
    }

    fn on_disk(&mut self, now: Now, done: DiskDone, outbox: &mut Vec<Effect>) {
        if let DiskDone::Written(written) = &done {
            let took_ms = self.env.cluster.heartbeats.on_log_written(now.monotonic_ms);
            if written.sync {
                self.env.cluster.pace.on_sync(took_ms, self.replica.store().is_writing_checkpoint());
            }
        }

        match self.replica.store_mut().on_disk(done) {
            DiskEvent::Progress => {}
            DiskEvent::Record { ticket, result } => self.on_record(now, ticket, result, outbox),
            DiskEvent::Loaded { partition } => self.on_loaded(now, partition, outbox),
            DiskEvent::Damage { keys } => self.repair_keys(now, keys, outbox),
            DiskEvent::Lost { reason } => outbox.push(Effect::Restart { reason }),
            DiskEvent::Failed { reason } => outbox.push(Effect::Halt { reason }),
        }
    }

    /// The id of this peer's next operation, which is the id of a request if that is the next event.
    pub fn upcoming_operation(&self) -> OperationId {
        self.env.sequences.upcoming_operation()
    }

    /// Simulates long uptime: skips ahead until `remaining` dots remain in each partition, and `remaining` operation ids before the
    /// next multiple of 2^32.
    pub fn fast_forward(&mut self, remaining: u32) {
        self.env.sequences.skip_operations(remaining);
        self.replica.store_mut().skip_dots(remaining);
    }

    /// Asks the other members, from the next step on, to take their requests and locks elsewhere. The peer keeps serving. Its
    /// driver calls [`Peer::stop`] once [`Peer::is_ready_to_stop`], or after a timeout.
    pub fn begin_drain(&mut self) {
        self.requests.start_draining();
        self.end_feeds();
        self.env.cluster.stages.advance_own(Stage::Stopping);
    }

    /// Ends all requests for changes in the next step, and refuses further ones.
    pub(crate) fn end_feeds(&mut self) {
        self.feeds.on_drain();
    }

    /// True after [`Peer::begin_drain`] once closing the links would fail no request.
    pub fn is_ready_to_stop(&self) -> bool {
        self.requests.is_drain_complete(&self.env.cluster) && self.env.health().has_handed_over()
    }

    /// Drops the local copy of a partition, as if this peer had lost ownership and immediately regained it. Returns the LSN that
    /// must be durable for the drop to take effect.
    ///
    /// Requires: no other peer is pulling it from this one.
    pub fn drop_partition(&mut self, partition: PartitionId) -> Lsn {
        self.transactions.on_dropped(self.env.now, partition);
        self.repair.anti_entropy.drop_partition(self.env.now, &mut self.replica, partition)
    }

    /// Sets the duration of a full anti-entropy round (milliseconds). `None` disables periodic rounds.
    pub fn set_anti_entropy_interval(&mut self, round_ms: Option<u64>) {
        self.repair.anti_entropy.set_round(round_ms);
    }

    /// Sets the rate at which this peer pulls while it is busy. `None` is the default.
    pub fn set_repair_rate(&mut self, bytes_per_second: Option<NonZeroU64>) {
        self.repair.anti_entropy.set_rate(bytes_per_second);
    }

    /// True if this peer is currently pulling `partition` from `partner`.
    pub fn is_pulling(&self, partition: PartitionId, partner: MemberId) -> bool {
        self.repair.anti_entropy.pulls().is_pulling(partition, partner)
    }
}
