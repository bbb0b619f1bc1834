//! A peer is a function: `step(now, input, outbox)`.
//!
//! It takes one input at a time (a message, a client's request, a finished disk job, a due timer) and answers with data. It never
//! sleeps, spawns, locks, reads a clock, draws its own randomness or touches a socket. Two small drivers run it: tokio in
//! `server/`, the simulator in `sim/`.
//!
//! Every output that promises something names the log position on which it stands; the driver lets it go when the log is durable
//! that far. What only informs (replicate messages, questions) goes at once.

#![forbid(clippy::disallowed_methods, clippy::disallowed_types)]

mod acknowledging;
mod acquaintance;
mod ahead;
mod closing;
mod comparing;
mod confirming;
mod drain;
mod expiring;
mod forwarding;
mod getting;
mod gossiping;
mod handoff;
mod healing;
mod interface;
mod loading;
mod losses;
mod membership;
mod operation;
mod operations;
mod pace;
mod pause;
mod putting;
mod reading;
mod replica;
mod requests;
mod sending;
mod sequence;
mod standing;
mod status;
#[cfg(test)]
mod tests;
mod why;
mod words;
mod writing;

pub use acquaintance::Verdict;
pub use ahead::Found;
pub use interface::{Input, Now, Origin, Output};
pub use membership::Introduction;
pub use status::Load;

use crate::anti_entropy::{Closing, Rounds, Strangers};
use crate::coordinator::{Effects, Folding, RetryMemory};
use crate::gossip::View;
use crate::hedging::Budget;
use crate::hinted_handoff::Handoff;
use crate::limits::{ASKED_AGAIN_BURST, ASKED_AGAIN_PERCENT};
use crate::message::{MemberRecord, Message, OperationId, Position, Request, RequestCounts, SyncMode};
use crate::ring::{MemberId, PartitionId, Placement};
use crate::storage::{DiskDone, DiskEvent, DiskJob, Store, Whereabouts};
use crate::vclock::{Actor, HybridClock, Start};
use acknowledging::Acknowledgement;
use acquaintance::KnownStart;
use comparing::Pulls;
use confirming::Confirming;
use drain::Drain;
use expiring::Expiring;
use gossiping::Gossiping;
use healing::Healings;
use loading::Loading;
use losses::Losses;
use membership::Owners;
use operation::ReplyTo;
use operations::Operations;
use pace::Paces;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use replica::Replica;
use sequence::Sequences;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use words::Words;

/// What a peer is told about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerConfig {
    /// What people call it.
    pub name: String,
    /// Where others reach it: `host:port`.
    pub address: String,
    /// Its failure zone.
    pub zone: String,
    /// Its share of the data, relative to the others.
    pub weight: u16,
    /// True: a read that waits longer than usual asks one replica more, and slow ones are asked last.
    pub hedges: bool,
}

/// Who is at the other end of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Linked {
    actor: Actor,
    start: Start,
}

/// A peer: the composition of all machines over one store.
#[derive(Debug)]
pub struct Peer {
    config: PeerConfig,
    me: MemberId,
    replica: Replica,
    placement: Option<Placement>,
    /// The owners of each partition, in order of preference.
    owners: Owners,
    /// The links that are up.
    links: BTreeMap<MemberId, Linked>,
    /// The newest start of each member that a link was up to.
    met: BTreeMap<MemberId, KnownStart>,
    gossip: Gossiping,
    clock: HybridClock,
    retries: RetryMemory,
    folding: Folding,
    operations: Operations,
    sequences: Sequences,
    /// When each operation is looked at again: for its deadline, and to ask again whoever has not answered.
    checks: VecDeque<(u64, OperationId)>,
    /// How often what has had no answer may be asked again.
    asking_again: Budget,
    /// What it has said to itself.
    words: Words,
    /// What it has to say of writes, in this turn.
    acknowledgements: Vec<Acknowledgement>,
    effects: Effects,
    /// What it owes and is paying.
    handoff: Handoff,
    /// When to learn what from whom.
    rounds: Rounds,
    pulls: Pulls,
    paces: Paces,
    confirming: Confirming,
    counts: RequestCounts,
    repairs: u64,
    /// Reads that were answered with the help of stand-ins.
    stood_in: u64,
    /// The time of the present step.
    now: Now,
    started_ms: u64,
    stripped_ms: u64,
    expiring: Expiring,
    drain: Drain,
    stopping: bool,
    /// What is taken now has arrived while the process stood still for very long.
    is_hanging_up: bool,
    closing: Closing,
    strangers: Strangers,
    healings: Healings,
    loading: Loading,
    losses: Losses,
    /// Partitions that count as complete though acknowledged writes may be missing.
    doubtful: BTreeSet<PartitionId>,
    /// What people have to know, as long as this process runs.
    alarms: Vec<String>,
    /// Memory that the process takes beside this peer (bytes), as its driver says.
    beside: usize,
    /// The same when it was weighed last.
    beside_weighed: usize,
    rng: ChaCha8Rng,
    /// Says whom the reads of this turn ask; drawn anew for each.
    turn: u128,
}

/// An operation is looked at this often (milliseconds): the granularity of deadlines, and after how long a lost message is sent again.
const CHECK_MS: u64 = 250;

/// Explicit contexts are held against the clocks at most this often (milliseconds): what the clock has seen meanwhile costs nothing any more.
const STRIP_MS: u64 = 1_000;

/// Memory is weighed at once when what is taken beside the peer has changed by one in so many bytes of all that there may be.
const BESIDE_SHARE: usize = 64;

impl Peer {
    /// A peer over an opened store. `seed` feeds all of its randomness.
    pub fn new(mut store: Store, config: PeerConfig, seed: u64, now: Now) -> Peer {
        let placement = match store.membership() {
            [] => None,
            changes => Some(Placement::from_changes(changes).expect("what was checked before it was written down is right")),
        };
        let mut retries = RetryMemory::default();
        for note in store.take_retries() {
            retries.insert(now.monotonic_ms, note.session, note.number, writing::remembered(&note, 0));
        }
        let gossip = Gossiping::new(&store, &config, seed);
        let me = store.member();
        let mut peer = Peer {
            sequences: Sequences::new(store.start(), seed),
            paces: Paces::new(config.hedges),
            config,
            me,
            replica: Replica::new(store),
            owners: placement.as_ref().map(|placement| Owners::new(placement, me)).unwrap_or_default(),
            placement,
            links: BTreeMap::new(),
            met: BTreeMap::new(),
            gossip,
            clock: HybridClock::default(),
            retries,
            folding: Folding::default(),
            operations: Operations::new(),
            checks: VecDeque::new(),
            asking_again: Budget::new(ASKED_AGAIN_PERCENT, ASKED_AGAIN_BURST),
            words: Words::default(),
            acknowledgements: Vec::new(),
            effects: Effects::default(),
            handoff: Handoff::default(),
            rounds: Rounds::default(),
            pulls: Pulls::default(),
            confirming: Confirming::default(),
            counts: RequestCounts::default(),
            repairs: 0,
            stood_in: 0,
            now,
            started_ms: now.monotonic_ms,
            stripped_ms: now.monotonic_ms,
            expiring: Expiring::new(now),
            drain: Drain::default(),
            stopping: false,
            is_hanging_up: false,
            closing: Closing::new(now.monotonic_ms),
            strangers: Strangers::default(),
            healings: Healings::default(),
            loading: Loading::default(),
            losses: Losses::default(),
            doubtful: BTreeSet::new(),
            alarms: Vec::new(),
            beside: 0,
            beside_weighed: 0,
            rng: ChaCha8Rng::seed_from_u64(seed),
            turn: 0,
        };
        peer.set_pairs(now.monotonic_ms);
        peer.gossip_with_members(now);
        peer.settle_alone(now);
        peer
    }

    /// Takes one input and appends to the outbox what it leads to.
    pub fn step(&mut self, now: Now, mut input: Input, outbox: &mut Vec<Output>) {
        self.take(now, &mut input, &[], outbox);
        self.settle(now, outbox);
    }

    /// The first half of a step: takes one input. Several may be taken, at one time, before they are settled together. Then much is done once for all of them,
    /// and the rest stage by stage: the processor's nearest cache has room for the code of one stage, and not for that of a whole step. `found`: where
    /// the keys of the input are, as far as [`Peer::look_ahead`] has said so. What is left of the input is of no use.
    pub fn take(&mut self, now: Now, input: &mut Input, found: &[Whereabouts], outbox: &mut Vec<Output>) {
        if self.stopping {
            return self.step_stopping(now, std::mem::replace(input, Input::Wake), outbox);
        }
        self.is_hanging_up |= self.notice_pause(now, outbox);
        // Most writes are read where they lie, and never moved.
        let first = || found.first().copied().unwrap_or_default();
        let is_done = !self.is_hanging_up
            && match input {
                Input::Message { from, start, message: Message::Apply(apply) } => {
                    self.may_say(*from, *start) && self.apply_at_once(now, *from, apply, first())
                }
                Input::Message { from, start, message: Message::ApplyAll(all) } if self.may_say(*from, *start) => {
                    self.apply_all(now, *from, (all, found), outbox);
                    true
                }
                Input::Request { from, request: Request::Get(get) } => self.get_at_once(now, *from, get, first(), outbox),
                Input::Request { from, request } => self.put_at_once(now, *from, request, first()),
                _ => false,
            };
        if !is_done {
            self.take_any(now, std::mem::replace(input, Input::Wake), outbox);
        }
    }

    fn take_any(&mut self, now: Now, input: Input, outbox: &mut Vec<Output>) {
        match input {
            // What has arrived while this process stood still is not to be read any more.
            Input::Message { .. } | Input::Request { .. } if self.is_hanging_up => {}
            Input::LinkUp { member, actor, start } => self.on_link_up(now, member, Linked { actor, start }, outbox),
            Input::LinkDown { member } => self.on_link_down(now, member, outbox),
            Input::Message { from, start, message } => self.take_message(now, from, start, message, outbox),
            Input::Request { from, request } => self.on_request(now, ReplyTo::Client(from), request, outbox),
            Input::Disk(done) => self.on_disk(now, done, outbox),
            Input::Wake => self.on_wake(now, outbox),
        }
    }

    /// Takes what a member has said in this start of its, unless it may not say anything any more.
    fn take_message(&mut self, now: Now, from: MemberId, start: Start, message: Message, outbox: &mut Vec<Output>) {
        if self.may_say(from, start) {
            match message {
                Message::Comparing(comparing) => self.on_comparing(now, from, start, *comparing, outbox),
                message => self.on_message(now, from, message, outbox),
            }
        }
    }

    /// The second half: what the inputs have led to within this peer. Whoever has taken inputs calls it before anything else is asked of the peer.
    pub fn settle(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.is_hanging_up = false;
        self.turn = self.rng.random();
        if self.stopping {
            return;
        }
        self.hear_itself(now, outbox);
        self.ask_to_confirm(now, outbox);
        self.reclaim_expired(now, outbox);
        if self.replica.store().is_to_be_weighed() {
            self.weigh();
        }
        self.pay_hints(now, outbox);
        self.settle_pulls(now);
        self.drive_pulls(now, outbox);
        while let Some(job) = self.replica.store_mut().take_background_job(now.monotonic_ms, now.wall_ms) {
            outbox.push(Output::Disk(job));
        }
        self.drop_idle_hedges();
        self.send_acknowledgements(outbox);
        self.drive_drain(outbox);
    }

    /// The next batch for the log, if there is something to write and no batch is under way. The driver runs it in order with other
    /// log writes and answers with [`Input::Disk`].
    pub fn take_log_write(&mut self, now: Now) -> Option<DiskJob> {
        self.replica.store_mut().take_log_write(now.monotonic_ms)
    }

    /// Whatever stands on this position or an earlier one may leave.
    pub fn released(&self) -> Position {
        self.replica.store().durable()
    }

    /// When the peer wants [`Input::Wake`] next, on the monotonic clock.
    pub fn next_wake(&self) -> Option<u64> {
        let store = self.replica.store();
        if self.stopping {
            return store.next_wake();
        }
        let check = self.checks.front().map(|check| check.0);
        let hedge = self.paces.next_wake().into_iter().chain(self.confirming.next_wake()).min();
        let pulls = [self.rounds.next_wake(), self.pulls.next_wake()];
        let closing = self.placement.is_some().then(|| self.closing.next_wake());
        let own = [check, hedge, store.next_wake(), store.next_unload(), self.next_reclaim(), self.next_payment()];
        let rest = own.into_iter().chain([self.gossip.next_wake(), closing, self.next_healing()]);
        rest.chain(pulls).flatten().min()
    }

    /// True while requests are answered with `Overloaded`, so that a driver may as well leave them in their sockets.
    pub fn is_overloaded(&self) -> bool {
        self.under_way() >= crate::limits::REQUESTS_IN_FLIGHT_MAX || self.replica.store().has_much_to_write()
    }

    /// How many requests are under way.
    fn under_way(&self) -> usize {
        self.operations.len() + self.confirming.len()
    }

    /// The process takes so much memory beside this peer (bytes): for its code, and for what waits in its connections. What the peer caches gives
    /// way to it.
    pub fn takes_beside(&mut self, bytes: usize) {
        self.beside = bytes;
        if bytes.abs_diff(self.beside_weighed) > self.replica.store().memory().bytes_max / BESIDE_SHARE {
            self.weigh();
        }
    }

    /// The whole process takes so much memory (bytes), as the system says: what the peer caches gives way if that is too much.
    pub fn takes_in_all(&mut self, resident: usize) {
        self.replica.store_mut().fit_cache(resident);
    }

    /// Counts what is in memory, and gives the cache the rest.
    fn weigh(&mut self) {
        self.beside_weighed = self.beside;
        let beside = self.beside + self.retries.bytes();
        self.replica.store_mut().weigh(beside);
    }

    /// Begins a clean stop: the log ends with a mark that names this start. From here on nothing is taken in but ends of disk jobs.
    pub fn stop(&mut self) {
        self.stopping = true;
        self.replica.store_mut().stop();
    }

    /// True if nothing is left to write.
    pub fn is_drained(&self) -> bool {
        self.replica.store().is_stopped()
    }

    /// What this peer says of itself, for oracles that look inside.
    pub fn own_record(&self) -> &MemberRecord {
        self.gossip.own_record()
    }

    /// What it believes of the others, for oracles that look inside.
    pub fn view(&self) -> &View {
        self.gossip.view()
    }

    /// The store below, for oracles that look inside.
    pub fn store(&self) -> &Store {
        self.replica.store()
    }

    /// After a stop the log takes nothing any more, so nothing can be promised any more. What is under way comes to its end.
    fn step_stopping(&mut self, now: Now, input: Input, outbox: &mut Vec<Output>) {
        if let Input::Disk(done) = input
            && let DiskEvent::Failed { reason } = self.replica.store_mut().on_disk(done)
        {
            outbox.push(Output::Halt { reason });
        }
        // The end of the log may need a segment yet.
        while let Some(job) = self.replica.store_mut().take_background_job(now.monotonic_ms, now.wall_ms) {
            outbox.push(Output::Disk(job));
        }
    }

    fn on_wake(&mut self, now: Now, outbox: &mut Vec<Output>) {
        self.handoff.on_wake(now.monotonic_ms);
        self.replica.store_mut().on_wake();
        if now.monotonic_ms >= self.stripped_ms + STRIP_MS {
            self.stripped_ms = now.monotonic_ms;
            self.replica.store_mut().strip_contexts();
            // A hint in a bad place may have been handed over meanwhile.
            self.replica.store_mut().close_gaps();
            self.weigh();
        }
        let is_calm = !self.replica.has_waiting() && self.healings.are_none();
        self.replica.store_mut().unload_unused(now.monotonic_ms, is_calm);
        self.expiring.on_wake(now);
        self.wake_gossip(now, outbox);
        while self.checks.front().is_some_and(|check| check.0 <= now.monotonic_ms) {
            let Some((_, id)) = self.checks.pop_front() else { break };
            self.check(now, id, outbox);
        }
        self.wake_pulls(now, outbox);
        self.hedge(now, outbox);
        self.wake_confirming(now, outbox);
        self.wake_closing(now, outbox);
        self.wake_healings(now, outbox);
        self.restart_if_low_on_dots(outbox);
    }

    fn on_disk(&mut self, now: Now, done: DiskDone, outbox: &mut Vec<Output>) {
        match self.replica.store_mut().on_disk(done) {
            DiskEvent::Progress => {}
            DiskEvent::Record { ticket, result } => self.on_record(now, ticket, result, outbox),
            DiskEvent::Loaded { partition } => self.on_loaded(now, partition, outbox),
            DiskEvent::Damage { keys } => self.on_damage(now, keys, outbox),
            DiskEvent::Lost { reason } => outbox.push(Output::StartAnew { reason }),
            DiskEvent::Failed { reason } => outbox.push(Output::Halt { reason }),
        }
    }

    fn on_message(&mut self, now: Now, from: MemberId, message: Message, outbox: &mut Vec<Output>) {
        match message {
            Message::Apply(apply) => self.on_apply(now, from, apply, outbox),
            Message::ApplyAll(all) => self.apply_all(now, from, (&all, &[]), outbox),
            Message::Fetch(fetch) => self.on_fetch(now, from, fetch, outbox),
            Message::ScanAsk(ask) => self.on_scan_ask(from, &ask, outbox),
            Message::Forward(forward) => self.on_forward(now, from, *forward, outbox),
            Message::Applied(applied) => {
                self.paces.on_applied(from);
                self.on_applied(now, from, &applied, outbox);
            }
            Message::Fetched(fetched) => self.on_fetched(now, from, &fetched, outbox),
            Message::Agreed(agreed) => self.on_agreed(now, from, agreed, outbox),
            Message::Confirm(confirm) => self.on_confirm(from, &confirm, outbox),
            Message::Confirmed(confirmed) => self.on_confirmed(now, from, &confirmed, outbox),
            Message::ScanPage(page) => self.on_scan_page(now, from, page, outbox),
            Message::Forwarded(forwarded) => self.on_forwarded(now, from, *forwarded, outbox),
            Message::FenceAsk(ask) => self.on_fence_ask(from, &ask, outbox),
            Message::FencePromise(promise) => self.on_fence_promise(now, from, &promise),
            Message::ActorAsk(ask) => self.on_actor_ask(from, ask, outbox),
            Message::ActorDenial(denial) => self.on_actor_denial(now, from, denial),
            // A pull is never from this very peer.
            Message::Comparing(_) => {}
            Message::Gossip(said) => self.on_gossip(now, from, *said, outbox),
        }
    }

    fn is_live(&self, member: MemberId) -> bool {
        member == self.me || self.gossip.is_reachable(member)
    }

    /// True if all members are live, as they mostly are: then nobody has to be looked for. There are links to members only.
    fn are_all_live(&self) -> bool {
        self.gossip.reachable() + 1 == self.founders().len()
    }

    fn sync_mode(&self) -> SyncMode {
        self.replica.store().sync_mode()
    }
}
