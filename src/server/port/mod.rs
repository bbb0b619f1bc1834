//! The way into the driver for frontends and the object layer. Each thread has a port, though any thread may use any.
//!
//! A call occupies one slot from its submission until its caller takes the response, and the caller's future holds only a ticket.
//! Calls wait in lanes, each with its own concurrency limit. The port's *relay* task runs after the callers that are runnable: it
//! collects their calls into one batch for the driver, and puts the driver's batch of completions into the slots. So the core's
//! thread takes the lock once per batch, and touches only the slots of large responses from other peers.

mod congestion;
mod query;
mod ticket;
mod unsized_read;
mod work;

pub(super) use query::{Query, RedisPort};
pub(crate) use ticket::ReadGate;
pub(super) use ticket::Ticket;
pub(super) use work::{Admitted, Batch, Completion, Work};

use super::ledger::{Charge, Ledger};
use super::requester::{BatchRequesters, current_requester};
use crate::abandonment::SharedRequester;
use crate::limits::REPLY_BYTES_PER_COST;
use crate::message::channel::SubscriberId;
use crate::message::lock::LockId;
use crate::vclock::{CheckedClock, CheckedTime};
use congestion::CongestionWindow;
use slotmap::{DefaultKey, Key, KeyData, SlotMap};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;
use tokio::time::Instant;
use unsized_read::{DroppedValues, UnsizedRead, large_read};

/// An empty port with more slots than this frees them, so that a burst does not hold memory for good.
const IDLE_SLOTS_MAX: usize = 16_384;

/// Limited lanes follow the window factor only this far, so that a frontend's three stay below the peer's limit on requests.
const LANE_FACTOR_MAX: usize = 2;

/// No large read starts while those that run cost this much, which is about that of the largest collection. Other calls then run
/// between them.
const LARGE_READ_COST_MAX: usize = 1 << 20;

/// A queue of calls with its own concurrency limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct LaneId(u16);

impl LaneId {
    /// The unlimited lane. The memory budget bounds what streams put in this lane and the next two.
    pub(super) const DEFAULT: LaneId = LaneId(0);
    /// The chunk writes of all streams, limited by a congestion window.
    pub(super) const CHUNK_WRITES: LaneId = LaneId(1);
    /// The chunk reads of all streams, with a window of their own.
    pub(super) const CHUNK_READS: LaneId = LaneId(2);
    /// The large reads of all frontends, limited by their cost.
    const LARGE_READS: LaneId = LaneId(3);
    /// The scans for which the ledger has had no room, limited likewise.
    const LISTINGS: LaneId = LaneId(4);
}

#[derive(Debug)]
pub(super) struct Port {
    state: Mutex<State>,
    /// The requesters of the batch that the driver has taken last. Only the core's thread uses them.
    taken_requesters: Mutex<BatchRequesters<u64>>,
    /// See `Peer::window_factor`.
    window_factor: AtomicUsize,
    /// See `Peer::hybrid_ms`. `u64::MAX` stands for `None`.
    hybrid_ms: AtomicU64,
    /// The result of the latest `Peer::checked_time`, and when that time was reached.
    checked_clock: Mutex<Option<(CheckedClock, Instant)>>,
    /// True once the peer has formed or joined a cluster.
    has_cluster: AtomicBool,
    /// See `Peer::forwards_reads`.
    forwards_reads: AtomicBool,
    /// True while writes must wait for a congested link.
    holds_writes: AtomicBool,
}

#[derive(Default, Debug)]
struct State {
    slots: SlotMap<DefaultKey, Slot>,
    /// Added to a slot's key to give the call's id. Grows when the slots are freed, so that an old id matches no new slot.
    id_offset: u64,
    lanes: Vec<Lane>,
    /// The batch that the driver takes next.
    batch: Batch,
    requesters: BatchRequesters<u64>,
    dropped: DroppedValues,
    /// From the driver, by call id.
    completions: Vec<(u64, Completion)>,
    /// The tasks to wake, if they are waiting.
    relay: Option<Waker>,
    driver: Option<Waker>,
    /// True from [`Port::fail_all`] until the relay has run. Until then a caller may not have noticed that it must stop.
    is_fenced: bool,
    is_closed: bool,
}

#[derive(Debug)]
struct Lane {
    /// Oldest first. May include cancelled calls, whose slots are gone.
    queue: VecDeque<DefaultKey>,
    /// The writes that reads have passed while a link is congested. They return to the front of the queue.
    held: Vec<DefaultKey>,
    /// In requests.
    running: usize,
    running_max: usize,
    /// Sets `running_max`, if present.
    window: Option<CongestionWindow>,
}

#[derive(Debug)]
struct Slot {
    lane: u16,
    caller: Option<Waker>,
    /// True if the ticket is gone, so that nobody takes the response.
    is_abandoned: bool,
    progress: SlotProgress,
    /// Present for a read whose size is not known yet.
    copy: Option<Box<UnsizedRead>>,
    /// The memory of the response.
    charge: Option<Box<Charge>>,
}

#[derive(Debug)]
enum SlotProgress {
    Queued(&'static str, Work, Option<SharedRequester>),
    /// A large read or write, which joins its lane once the caller has room for the response.
    Deferred(Box<Admitted>),
    /// Holds its weight and, in a lane with a window, when it was admitted and how many were running then.
    Running(usize, Option<(Instant, usize)>),
    Done(Completion),
}

/// Unlocks the port first, since the task may run at once on another thread.
#[inline]
fn wake_relay(mut state: MutexGuard<'_, State>) {
    if let Some(relay) = state.relay.take() {
        drop(state);
        relay.wake();
    }
}

impl Lane {
    fn new(running_max: usize) -> Lane {
        Lane { queue: VecDeque::new(), held: Vec::new(), running: 0, running_max, window: None }
    }

    fn for_chunks() -> Lane {
        let window = CongestionWindow::new();
        let running_max = window.size();
        Lane { window: Some(window), ..Lane::new(running_max) }
    }
}

impl Default for Port {
    fn default() -> Port {
        let by_cost = || Lane::new(LARGE_READ_COST_MAX);
        let lanes = vec![Lane::new(usize::MAX), Lane::for_chunks(), Lane::for_chunks(), by_cost(), by_cost()];
        let state = State { lanes, ..State::default() };
        Port {
            state: Mutex::new(state),
            taken_requesters: Mutex::default(),
            window_factor: AtomicUsize::new(1),
            hybrid_ms: AtomicU64::new(0),
            checked_clock: Mutex::default(),
            has_cluster: AtomicBool::new(false),
            forwards_reads: AtomicBool::new(false),
            holds_writes: AtomicBool::new(false),
        }
    }
}

/// The callers' side.
impl Port {
    /// Adds a lane that starts no work while this many requests are running. Its callers must bound the number that they queue.
    pub(super) fn add_lane(&self, running_max: usize) -> LaneId {
        let mut state = self.lock();
        state.lanes.push(Lane::new(running_max));
        LaneId(u16::try_from(state.lanes.len() - 1).expect("each frontend has a few lanes"))
    }

    /// How many times their usual size the windows of callers may be.
    #[inline]
    pub(super) fn window_factor(&self) -> usize {
        self.window_factor.load(Ordering::Relaxed)
    }

    pub(super) fn hybrid_ms(&self) -> Option<u64> {
        Some(self.hybrid_ms.load(Ordering::Relaxed)).filter(|ms| *ms != u64::MAX)
    }

    pub(super) fn checked_time(&self) -> Option<CheckedTime> {
        let (reading, reached_at) = (*self.checked_clock.lock().unwrap_or_else(PoisonError::into_inner))?;
        Some(reading.time_after(reached_at.elapsed()))
    }

    pub(super) fn has_cluster(&self) -> bool {
        self.has_cluster.load(Ordering::Relaxed)
    }

    /// Queues work, which metrics count under the name of its frontend.
    #[inline]
    pub(super) fn submit(&self, LaneId(lane): LaneId, frontend: &'static str, work: Work) -> Ticket<&Port> {
        let requester = if work.is_write() || work.is_for_changes() { current_requester() } else { None };
        let is_unsized = self.forwards_reads.load(Ordering::Relaxed) || work.is_for_changes();
        let copy = if is_unsized { UnsizedRead::of(frontend, &work) } else { None };

        let mut state = self.lock();
        let progress = if state.is_closed || state.is_fenced {
            SlotProgress::Done(Completion::Rejected)
        } else if let Some(cost) = state.dropped.take_cost(&work) {
            SlotProgress::Deferred(large_read(frontend, work, cost))
        } else {
            SlotProgress::Queued(frontend, work, requester)
        };

        let is_queued = matches!(progress, SlotProgress::Queued(..));
        let key = state.slots.insert(Slot { lane, caller: None, is_abandoned: false, progress, copy, charge: None });
        if is_queued {
            state.lanes[usize::from(lane)].queue.push_back(key);
        }
        wake_relay(state);
        Ticket { port: self, key }
    }

    /// Queues the release of a lock. The ticket of the call that requested it must be gone, and its lane must be a limited one.
    /// That call has then been admitted, or never will be.
    #[inline]
    pub(super) fn unlock(&self, id: LockId, commands: u32) {
        let mut state = self.lock();
        if !state.is_closed {
            state.batch.unlocks.push((id, commands));
        }
        wake_relay(state);
    }

    /// Queues the end of all subscriptions of a subscriber. Its calls must meet the conditions of [`Port::unlock`].
    pub(super) fn depart(&self, subscriber: SubscriberId) {
        let mut state = self.lock();
        if !state.is_closed {
            state.batch.departures.push(subscriber);
        }
        wake_relay(state);
    }

    /// Submits the query that `ask` builds, and waits for the answer. `None` once the server has stopped.
    pub(super) async fn query<T>(&self, ask: impl FnOnce(oneshot::Sender<T>) -> Query) -> Option<T> {
        let (responder, answer) = oneshot::channel();
        {
            let mut state = Some(self.lock()).filter(|state| !state.is_closed)?;
            state.batch.queries.push(ask(responder));
            wake_relay(state);
        }
        answer.await.ok()
    }

    /// The relay task, which belongs on the thread of most callers. It never ends.
    pub(super) async fn relay(self: Arc<Port>) {
        let mut callers = Vec::new();
        poll_fn(|context| {
            self.run_relay(context, &mut callers);
            Poll::Pending
        })
        .await
    }

    /// `callers` is an empty buffer.
    fn run_relay(&self, context: &Context<'_>, callers: &mut Vec<Waker>) {
        let mut state = self.lock();
        state.is_fenced = false;
        state.distribute_completions(callers);
        state.admit(self.window_factor(), self.holds_writes.load(Ordering::Relaxed));
        state.relay = Some(context.waker().clone());
        let driver = if state.batch.is_empty() { None } else { state.driver.take() };
        drop(state);
        for waker in callers.drain(..).chain(driver) {
            waker.wake();
        }
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The driver's side.
impl Port {
    /// Exchanges the port's batch for an empty one. Pending if it is empty too.
    pub(super) fn poll_batch(&self, context: &Context<'_>, batch: &mut Batch) -> Poll<()> {
        let mut state = self.lock();
        if state.batch.is_empty() {
            state.driver = Some(context.waker().clone());
            return Poll::Pending;
        }
        batch.calls.shrink_to(IDLE_SLOTS_MAX);
        std::mem::swap(&mut state.batch, batch);

        let mut taken = self.taken_requesters.lock().unwrap_or_else(PoisonError::into_inner);
        taken.clear();
        std::mem::swap(&mut state.requesters, &mut taken);
        Poll::Ready(())
    }

    /// The client that waits for the next call of the batch, if that is a write.
    #[inline]
    pub(super) fn take_requester(&self, id: u64) -> Option<SharedRequester> {
        self.taken_requesters.lock().unwrap_or_else(PoisonError::into_inner).take(id)
    }

    /// Limits the large reads that run, and likewise the scans, by their bytes.
    pub(super) fn limit_large_reads(&self, bytes_max: usize) {
        let mut state = self.lock();
        for LaneId(lane) in [LaneId::LARGE_READS, LaneId::LISTINGS] {
            state.lanes[usize::from(lane)].running_max = (bytes_max / REPLY_BYTES_PER_COST).clamp(1, LARGE_READ_COST_MAX);
        }
    }

    /// Takes the memory of the responses whose size was not known at their start, and drops those for which there is no room.
    #[inline]
    pub(super) fn charge_unsized(&self, completions: &mut [(u64, Completion)], ledger: &Arc<Ledger>) {
        let forwards_reads = self.forwards_reads.load(Ordering::Relaxed);
        for (id, completion) in completions {
            if (forwards_reads || completion.is_of_changes()) && completion.takes_memory() {
                self.lock().charge_unsized(*id, completion, ledger);
            }
        }
    }

    /// Ends running calls, and leaves the vector empty. Those that have already ended are ignored.
    pub(super) fn complete(&self, completions: &mut Vec<(u64, Completion)>) {
        let mut state = self.lock();
        if state.completions.is_empty() {
            std::mem::swap(&mut state.completions, completions);
        } else {
            state.completions.append(completions);
        }
        wake_relay(state);
        completions.shrink_to(IDLE_SLOTS_MAX);
    }

    pub(super) fn set_hybrid_ms(&self, hybrid_ms: Option<u64>) {
        self.hybrid_ms.store(hybrid_ms.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn set_checked_clock(&self, checked: Option<(CheckedClock, Instant)>) {
        *self.checked_clock.lock().unwrap_or_else(PoisonError::into_inner) = checked;
    }

    pub(super) fn set_has_cluster(&self, has_cluster: bool) {
        self.has_cluster.store(has_cluster, Ordering::Relaxed);
    }

    pub(super) fn set_forwards_reads(&self, forwards_reads: bool) {
        self.forwards_reads.store(forwards_reads, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn set_holds_writes(&self, holds_writes: bool) {
        if self.holds_writes.load(Ordering::Relaxed) != holds_writes {
            self.holds_writes.store(holds_writes, Ordering::Relaxed);
            wake_relay(self.lock());
        }
    }

    pub(super) fn set_window_factor(&self, factor: usize) {
        if self.window_factor.swap(factor, Ordering::Relaxed) != factor {
            let mut state = self.lock();
            for window in state.lanes.iter_mut().filter_map(|lane| lane.window.as_mut()) {
                window.set_factor(factor);
            }
            wake_relay(state);
        }
    }

    /// True if no call is queued or running.
    pub(super) fn is_idle(&self) -> bool {
        self.lock().slots.values().all(|slot| matches!(slot.progress, SlotProgress::Done(_)))
    }

    /// Ends all queued and running calls, and those that are submitted before the relay runs again.
    pub(super) fn fail_all(&self) {
        let mut state = self.lock();
        let mut callers = Vec::new();

        let untaken = Vec::from_iter(state.batch.calls.drain(..).map(|call| (call.id, Completion::Rejected)));
        state.requesters.clear();
        state.completions.extend(untaken);
        state.distribute_completions(&mut callers);

        state.slots.retain(|_, slot| {
            match slot.progress {
                SlotProgress::Queued(..) | SlotProgress::Deferred(_) => slot.progress = SlotProgress::Done(Completion::Rejected),
                SlotProgress::Running(..) => slot.progress = SlotProgress::Done(Completion::Lost),
                SlotProgress::Done(_) => {}
            }
            callers.extend(slot.caller.take());
            !slot.is_abandoned
        });

        for lane in &mut state.lanes {
            lane.queue = VecDeque::new();
            lane.held = Vec::new();
            lane.running = 0;
        }
        state.is_fenced = true;
        wake_relay(state);
        for caller in callers {
            caller.wake();
        }
    }

    /// Ends all calls and queries, and rejects later ones.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.lock().batch.queries.clear();
        self.fail_all();
    }
}

impl State {
    /// Moves calls from the lanes to the batch, as far as their limits allow.
    fn admit(&mut self, window_factor: usize, holds_writes: bool) {
        for lane in &mut self.lanes {
            while !holds_writes && let Some(key) = lane.held.pop() {
                lane.queue.push_front(key);
            }

            let factor = if lane.window.is_some() { 1 } else { window_factor.min(LANE_FACTOR_MAX) };
            while lane.running < lane.running_max.saturating_mul(factor)
                && let Some(key) = lane.queue.pop_front()
            {
                let Some(slot @ Slot { progress: SlotProgress::Queued(..), .. }) = self.slots.get_mut(key) else { continue };
                // The calls under a lock keep their order.
                if holds_writes
                    && let SlotProgress::Queued(_, work, requester) = &slot.progress
                    && (work.is_write() || matches!(work, Work::Locked(_)))
                {
                    requester.iter().for_each(|requester| requester.on_lack_of_memory());
                    lane.held.push(key);
                    continue;
                }

                let SlotProgress::Queued(frontend, work, requester) =
                    std::mem::replace(&mut slot.progress, SlotProgress::Running(0, None))
                else {
                    continue;
                };
                slot.progress = SlotProgress::Running(work.weight(), lane.window.as_ref().map(|_| (Instant::now(), lane.running)));
                lane.running += work.weight();

                let id = key.data().as_ffi().wrapping_add(self.id_offset);
                self.batch.calls.push(Admitted { id, frontend, work });
                self.requesters.push(id, requester);
            }
        }
    }

    /// Puts the completions into their slots, and adds the tasks that wait for them to `callers`.
    fn distribute_completions(&mut self, callers: &mut Vec<Waker>) {
        let mut completions = std::mem::take(&mut self.completions);
        for (id, completion) in completions.drain(..) {
            let key = self.key_of(id);
            let Some(slot) = self.slots.get_mut(key) else { continue };
            let SlotProgress::Running(weight, sent) = slot.progress else { continue };
            if let Completion::Charged(charge) = completion {
                slot.charge = Some(charge);
                continue;
            }

            let lane = &mut self.lanes[usize::from(slot.lane)];
            lane.running -= weight;
            if let Completion::Partial(weight) = completion {
                lane.running += weight;
                slot.progress = SlotProgress::Running(weight, sent);
                continue;
            }

            if let Some(((sent_at, ahead), window)) = sent.zip(lane.window.as_mut()) {
                window.record(sent_at.elapsed(), ahead);
                lane.running_max = window.size();
            }

            slot.progress = match completion {
                Completion::Deferred(work) => SlotProgress::Deferred(work),
                completion => SlotProgress::Done(completion),
            };
            callers.extend(slot.caller.take().filter(|caller| !callers.last().is_some_and(|last| last.will_wake(caller))));
            if slot.is_abandoned {
                self.remove(key);
            }
        }
        self.completions = completions;
    }

    #[inline]
    fn key_of(&self, id: u64) -> DefaultKey {
        KeyData::from_ffi(id.wrapping_sub(self.id_offset)).into()
    }

    /// Queues a deferred call again. Requires: its caller's task is running.
    #[cold]
    fn queue_deferred(&mut self, key: DefaultKey) {
        let slot = &mut self.slots[key];
        let SlotProgress::Deferred(deferred) = std::mem::replace(&mut slot.progress, SlotProgress::Running(0, None)) else {
            return;
        };

        slot.copy = None;

        // A write keeps its lane. Among the large reads, it could keep out those of the holder of its lock.
        let is_write = deferred.work.is_write();
        if !is_write {
            LaneId(slot.lane) = if matches!(deferred.work, Work::Listing(..)) { LaneId::LISTINGS } else { LaneId::LARGE_READS };
        }

        let requester = if is_write { current_requester() } else { None };
        slot.progress = SlotProgress::Queued(deferred.frontend, deferred.work, requester);
        self.lanes[usize::from(slot.lane)].queue.push_back(key);
    }

    #[inline]
    fn remove(&mut self, key: DefaultKey) -> Option<Slot> {
        let slot = self.slots.remove(key);
        if self.slots.is_empty() && self.slots.capacity() > IDLE_SLOTS_MAX {
            self.free_slots();
        }
        slot
    }

    #[cold]
    fn free_slots(&mut self) {
        // The low half of an id is a slot's index.
        self.id_offset = self.id_offset.wrapping_add(std::mem::take(&mut self.slots).capacity() as u64 + 1);
        for lane in &mut self.lanes {
            lane.queue = VecDeque::new();
            lane.held = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests;
