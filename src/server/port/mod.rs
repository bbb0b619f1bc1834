//! The way into the driver for frontends and the object layer, from any thread. Calls wait in lanes, each with its own concurrency
//! limit, and the driver takes them in batches.
//!
//! A call occupies one slot from its submission until its caller takes the response. It allocates nothing, and the caller's future
//! holds only a ticket. With thousands of calls in flight, a channel for each would not fit the CPU cache.

mod congestion;
mod query;

pub(super) use query::Query;

use crate::message::lock::LockId;
use crate::message::{Failure, FailureKind, Reply, TransactionReply};
use crate::peer::{Call, Origin, Response};
use congestion::CongestionWindow;
use slotmap::{DefaultKey, Key, KeyData, SlotMap};
use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// An empty port with more slots than this frees them, so that a burst does not hold memory for good.
const IDLE_SLOTS_MAX: usize = 16_384;

/// The client ID shared by all calls except the object layer's. No connection gets this ID.
pub(super) const FRONTEND_CLIENT_ID: u64 = u64::MAX - 1;

/// How a call ended.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "almost all are responses")]
pub(super) enum Completion {
    Response(Response),
    /// It never reached the peer.
    Rejected,
    /// It reached the peer, which will not respond.
    Lost,
}

/// A call that the driver must run and then [`Port::complete`].
pub(super) struct Admitted {
    pub from: Origin,
    pub frontend: &'static str,
    pub call: Call,
}

/// A queue of calls with its own concurrency limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct LaneId(usize);

impl LaneId {
    /// The unlimited lane of the frontends and the server's tasks.
    pub(super) const DEFAULT: LaneId = LaneId(0);
    /// The unlimited lane of the object layer. The memory budget bounds what streams put in this lane and the next two.
    pub(super) const OBJECTS: LaneId = LaneId(1);
    /// The chunk writes of all streams, limited by a congestion window.
    pub(super) const CHUNK_WRITES: LaneId = LaneId(2);
    /// Their chunk reads, with a window of their own.
    pub(super) const CHUNK_READS: LaneId = LaneId(3);
}

#[derive(Debug)]
pub(super) struct Port {
    state: Mutex<State>,
    last_lock_id: AtomicU64,
}

#[derive(Debug)]
struct State {
    slots: SlotMap<DefaultKey, Slot>,
    /// Added to a slot's key to give the call's id. Grows when the slots are freed, so that an old id matches no new slot.
    id_offset: u64,
    lanes: Vec<Lane>,
    queries: Vec<Query>,
    /// Released locks, each with its number of commands.
    unlocks: Vec<(LockId, u32)>,
    /// Wakes the task that admits calls.
    driver: Option<Waker>,
    is_closed: bool,
}

#[derive(Debug)]
struct Lane {
    /// The `client` under which the peer sees its calls.
    client: u64,
    /// Oldest first. May include cancelled calls, whose slots are gone.
    queue: VecDeque<DefaultKey>,
    running: usize,
    running_max: usize,
    /// Sets `running_max`, if present.
    window: Option<CongestionWindow>,
}

#[derive(Debug)]
struct Slot {
    lane: usize,
    caller: Option<Waker>,
    /// True if the ticket is gone, so that nobody takes the response.
    is_abandoned: bool,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Queued(&'static str, Call),
    /// In a lane with a window, holds when the call was admitted and how many were running then.
    Running(Option<(Instant, usize)>),
    Done(Completion),
}

/// A caller's claim to a response. Dropping it cancels the call only if that is still queued in a limited lane.
#[derive(Debug)]
pub(super) struct Ticket<P: Deref<Target = Port>> {
    port: P,
    /// Null once the response has been taken.
    key: DefaultKey,
}

/// Called with the port unlocked, since the task may run at once on another thread.
#[inline]
fn wake(task: Option<Waker>) {
    if let Some(task) = task {
        task.wake();
    }
}

impl Completion {
    /// The reply to a request, or the failure that stands for none.
    pub(super) fn into_reply(self, is_write: bool) -> Reply {
        if let Completion::Response(Response::Request(reply)) = self { reply } else { Reply::Failed(self.failure(is_write)) }
    }

    /// Like `into_reply`, for a transaction.
    pub(super) fn into_transaction_reply(self, is_write: bool) -> TransactionReply {
        if let Completion::Response(Response::Transaction(reply)) = self { reply } else { Err(self.failure(is_write)) }
    }

    /// Describes a call that got no response.
    pub(super) fn failure(&self, is_write: bool) -> Failure {
        let (kind, outcome) = match self {
            Completion::Rejected => (FailureKind::Unavailable, "nothing was done"),
            _ if is_write => (FailureKind::Unknown, "it is not known whether the write took effect"),
            _ => (FailureKind::Unavailable, "no result is available"),
        };
        Failure::new(kind, format!("this peer is stopping; {outcome}; try another peer"))
    }
}

impl Lane {
    fn new(client: u64, running_max: usize) -> Lane {
        Lane { client, queue: VecDeque::new(), running: 0, running_max, window: None }
    }

    fn for_chunks() -> Lane {
        let window = CongestionWindow::new();
        let running_max = window.size();
        Lane { window: Some(window), ..Lane::new(Origin::OBJECTS_CLIENT, running_max) }
    }

    fn can_admit(&self) -> bool {
        self.running < self.running_max && !self.queue.is_empty()
    }
}

impl Default for Port {
    fn default() -> Port {
        let lanes = vec![
            Lane::new(FRONTEND_CLIENT_ID, usize::MAX),
            Lane::new(Origin::OBJECTS_CLIENT, usize::MAX),
            Lane::for_chunks(),
            Lane::for_chunks(),
        ];
        let (queries, unlocks) = Default::default();
        let state = State { slots: SlotMap::new(), id_offset: 0, lanes, queries, unlocks, driver: None, is_closed: false };
        Port { state: Mutex::new(state), last_lock_id: AtomicU64::new(0) }
    }
}

impl Port {
    /// Adds a lane that runs at most this many calls at a time. Its callers must bound the number that they queue.
    pub(super) fn add_lane(&self, running_max: usize) -> LaneId {
        let mut state = self.lock();
        state.lanes.push(Lane::new(FRONTEND_CLIENT_ID, running_max));
        LaneId(state.lanes.len() - 1)
    }

    /// Queues a call, which metrics count under the name of its frontend.
    #[inline]
    pub(super) fn submit(&self, LaneId(lane): LaneId, frontend: &'static str, call: Call) -> Ticket<&Port> {
        let mut state = self.lock();
        let stage = if state.is_closed { Stage::Done(Completion::Rejected) } else { Stage::Queued(frontend, call) };
        let key = state.slots.insert(Slot { lane, caller: None, is_abandoned: false, stage });
        if !state.is_closed {
            state.lanes[lane].queue.push_back(key);
        }
        let driver = state.driver_to_wake(lane);
        drop(state);
        wake(driver);
        Ticket { port: self, key }
    }

    #[inline]
    pub(super) fn next_lock_id(&self) -> LockId {
        LockId(self.last_lock_id.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Queues the release of a lock. The ticket of the call that requested it must be gone, and its lane must be a limited one.
    /// That call has then been admitted, or never will be.
    #[inline]
    pub(super) fn unlock(&self, id: LockId, commands: u32) {
        let mut state = self.lock();
        if !state.is_closed {
            state.unlocks.push((id, commands));
        }
        let driver = state.driver.take();
        drop(state);
        wake(driver);
    }

    /// Removes the queued releases, if there are any.
    pub(super) fn take_unlocks(&self) -> Option<Vec<(LockId, u32)>> {
        Some(std::mem::take(&mut self.lock().unlocks)).filter(|unlocks| !unlocks.is_empty())
    }

    /// Submits the query that `ask` builds, and waits for the answer. `None` once the server has stopped.
    pub(super) async fn query<T>(&self, ask: impl FnOnce(oneshot::Sender<T>) -> Query) -> Option<T> {
        let (responder, answer) = oneshot::channel();
        let driver = {
            let mut state = Some(self.lock()).filter(|state| !state.is_closed)?;
            state.queries.push(ask(responder));
            state.driver.take()
        };
        wake(driver);
        answer.await.ok()
    }

    /// Moves up to `count` calls of each lane to `batch`, and returns the queries. Pending if there are neither, and no releases.
    pub(super) fn poll_admit(&self, context: &Context<'_>, batch: &mut Vec<Admitted>, count: usize) -> Poll<Vec<Query>> {
        let State { slots, id_offset, lanes, queries, unlocks, driver, .. } = &mut *self.lock();
        for lane in lanes {
            let end = batch.len() + count.min(lane.running_max.saturating_sub(lane.running));
            while batch.len() < end
                && let Some(key) = lane.queue.pop_front()
            {
                let sent = lane.window.as_ref().map(|_| (Instant::now(), lane.running));
                if let Some(slot) = slots.get_mut(key)
                    && let Stage::Queued(frontend, call) = std::mem::replace(&mut slot.stage, Stage::Running(sent))
                {
                    lane.running += 1;
                    let from = Origin { client: lane.client, request: key.data().as_ffi().wrapping_add(*id_offset) };
                    batch.push(Admitted { from, frontend, call });
                }
            }
        }
        if batch.is_empty() && queries.is_empty() && unlocks.is_empty() {
            *driver = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(std::mem::take(queries))
    }

    /// Ends a running call. Does nothing if it has already ended.
    #[inline]
    pub(super) fn complete(&self, id: u64, response: Response) {
        let mut guard = self.lock();
        let state = &mut *guard;
        let key = DefaultKey::from(KeyData::from_ffi(id.wrapping_sub(state.id_offset)));
        let Some(slot) = state.slots.get_mut(key) else { return };
        let Stage::Running(sent) = &slot.stage else { return };
        if let Some((sent_at, ahead)) = *sent
            && let Lane { window: Some(window), running_max, .. } = &mut state.lanes[slot.lane]
        {
            window.record(sent_at.elapsed(), ahead);
            *running_max = window.size();
        }
        slot.stage = Stage::Done(Completion::Response(response));
        let (lane, caller) = (slot.lane, slot.caller.take());
        if slot.is_abandoned {
            state.remove(key);
        }
        state.lanes[lane].running -= 1;
        let driver = state.driver_to_wake(lane);
        drop(guard);
        caller.into_iter().chain(driver).for_each(Waker::wake);
    }

    /// True if no call is running.
    pub(super) fn is_idle(&self) -> bool {
        self.lock().lanes.iter().all(|lane| lane.running == 0)
    }

    /// Ends all queued and running calls.
    pub(super) fn fail_all(&self) {
        let mut state = self.lock();
        let mut callers = Vec::new();
        state.slots.retain(|_, slot| {
            match slot.stage {
                Stage::Queued(..) => slot.stage = Stage::Done(Completion::Rejected),
                Stage::Running(_) => slot.stage = Stage::Done(Completion::Lost),
                Stage::Done(_) => {}
            }
            callers.extend(slot.caller.take());
            !slot.is_abandoned
        });
        state.lanes.iter_mut().for_each(|lane| (lane.queue, lane.running) = (VecDeque::new(), 0));
        drop(state);
        callers.into_iter().for_each(Waker::wake);
    }

    /// Ends all calls and queries, and rejects later ones.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.lock().queries.clear();
        self.fail_all();
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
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
        self.lanes.iter_mut().for_each(|lane| lane.queue = VecDeque::new());
    }

    #[inline]
    fn driver_to_wake(&mut self, lane: usize) -> Option<Waker> {
        self.driver.take_if(|_| self.lanes[lane].can_admit())
    }
}

impl<P: Deref<Target = Port>> Ticket<P> {
    /// Takes the response. Must not be called again after that.
    #[inline]
    pub(super) fn poll(&mut self, context: &Context<'_>) -> Poll<Completion> {
        let mut state = self.port.lock();
        let slot = &mut state.slots[self.key];
        if !matches!(slot.stage, Stage::Done(_)) {
            if !slot.caller.as_ref().is_some_and(|caller| caller.will_wake(context.waker())) {
                slot.caller = Some(context.waker().clone());
            }
            return Poll::Pending;
        }
        match state.remove(std::mem::take(&mut self.key)) {
            Some(Slot { stage: Stage::Done(completion), .. }) => Poll::Ready(completion),
            _ => unreachable!("the slot was just seen to be done"),
        }
    }

    /// A ticket that keeps its port alive. `port` must be the one that issued it.
    pub(super) fn into_owned(mut self, port: Arc<Port>) -> Ticket<Arc<Port>> {
        Ticket { port, key: std::mem::take(&mut self.key) }
    }

    #[cold]
    fn abandon(&self) {
        let state = &mut *self.port.lock();
        let slot = &mut state.slots[self.key];
        let lane = slot.lane;
        let is_cancelled = matches!(slot.stage, Stage::Queued(..)) && state.lanes[lane].running_max != usize::MAX;
        if !is_cancelled && !matches!(slot.stage, Stage::Done(_)) {
            (slot.is_abandoned, slot.caller) = (true, None);
            return;
        }
        state.remove(self.key);
        // While a lane is stalled, clients that reconnect would otherwise grow its queue without limit.
        let queue = &mut state.lanes[lane].queue;
        if queue.len() > 2 * state.slots.capacity() {
            queue.retain(|key| state.slots.contains_key(*key));
        }
    }
}

impl<P: Deref<Target = Port>> Drop for Ticket<P> {
    #[inline]
    fn drop(&mut self) {
        if !self.key.is_null() {
            self.abandon();
        }
    }
}

#[cfg(test)]
mod tests;
