//! Carries requests from the frontends to the driver, and the responses back.
//!
//! A call occupies one slot from its submission until its caller takes the response. It allocates nothing, and the caller's future
//! holds only a ticket. With thousands of calls in flight, a channel for each would not fit the CPU cache.

pub(super) mod congestion;

use crate::peer::{Call, Response};
use slotmap::{DefaultKey, Key, KeyData, SlotMap};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// An empty port with more slots than this frees them, so that a burst does not hold memory for good.
const IDLE_SLOTS_MAX: usize = 16_384;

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
    pub id: u64,
    pub frontend: &'static str,
    pub call: Call,
}

/// A queue of calls with its own concurrency limit. The default lane has none.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct LaneId(usize);

#[derive(Debug)]
pub(super) struct Port(Mutex<State>);

#[derive(Debug)]
struct State {
    slots: SlotMap<DefaultKey, Slot>,
    /// Added to a slot's key to give the call's id. Grows when the slots are freed, so that an old id matches no new slot.
    id_offset: u64,
    lanes: Vec<Lane>,
    /// Wakes the task that admits calls.
    driver: Option<Waker>,
    is_closed: bool,
}

#[derive(Debug)]
struct Lane {
    /// Oldest first. May include cancelled calls, whose slots are gone.
    queue: VecDeque<DefaultKey>,
    running: usize,
    running_max: usize,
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
    Running,
    Done(Completion),
}

/// A caller's claim to a response. Dropping it cancels the call only if that is still queued in a limited lane.
#[derive(Debug)]
pub(super) struct Ticket<'a> {
    port: &'a Port,
    /// Null once the response has been taken.
    key: DefaultKey,
}

impl Lane {
    fn new(running_max: usize) -> Lane {
        Lane { queue: VecDeque::new(), running: 0, running_max }
    }

    fn can_admit(&self) -> bool {
        self.running < self.running_max && !self.queue.is_empty()
    }
}

impl Default for Port {
    fn default() -> Port {
        let lanes = vec![Lane::new(usize::MAX)];
        Port(Mutex::new(State { slots: SlotMap::new(), id_offset: 0, lanes, driver: None, is_closed: false }))
    }
}

impl Port {
    /// Adds a lane that runs at most this many calls at a time. Its callers must bound the number that they queue.
    pub(super) fn add_lane(&self, running_max: usize) -> LaneId {
        let mut state = self.lock();
        state.lanes.push(Lane::new(running_max));
        LaneId(state.lanes.len() - 1)
    }

    #[inline]
    pub(super) fn submit(&self, LaneId(lane): LaneId, frontend: &'static str, call: Call) -> Ticket<'_> {
        let mut state = self.lock();
        let stage = if state.is_closed { Stage::Done(Completion::Rejected) } else { Stage::Queued(frontend, call) };
        let key = state.slots.insert(Slot { lane, caller: None, is_abandoned: false, stage });
        if !state.is_closed {
            state.lanes[lane].queue.push_back(key);
        }
        let driver = state.driver_to_wake(lane);
        drop(state);
        driver.into_iter().for_each(Waker::wake);
        Ticket { port: self, key }
    }

    /// Moves up to `count` calls of each lane to `batch`. Pending if there are none.
    pub(super) fn poll_admit(&self, context: &Context<'_>, batch: &mut Vec<Admitted>, count: usize) -> Poll<()> {
        let State { slots, id_offset, lanes, driver, .. } = &mut *self.lock();
        for lane in lanes {
            let end = batch.len() + count.min(lane.running_max - lane.running);
            while batch.len() < end
                && let Some(key) = lane.queue.pop_front()
            {
                if let Some(slot) = slots.get_mut(key)
                    && let Stage::Queued(frontend, call) = std::mem::replace(&mut slot.stage, Stage::Running)
                {
                    lane.running += 1;
                    batch.push(Admitted { id: key.data().as_ffi().wrapping_add(*id_offset), frontend, call });
                }
            }
        }
        if batch.is_empty() {
            *driver = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Ends a running call. Does nothing if it has already ended.
    #[inline]
    pub(super) fn complete(&self, id: u64, completion: Completion) {
        let mut state = self.lock();
        let key = DefaultKey::from(KeyData::from_ffi(id.wrapping_sub(state.id_offset)));
        let Some(slot) = state.slots.get_mut(key).filter(|slot| matches!(slot.stage, Stage::Running)) else { return };
        slot.stage = Stage::Done(completion);
        let (lane, caller) = (slot.lane, slot.caller.take());
        if slot.is_abandoned {
            state.remove(key);
        }
        state.lanes[lane].running -= 1;
        let driver = state.driver_to_wake(lane);
        drop(state);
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
                Stage::Running => slot.stage = Stage::Done(Completion::Lost),
                Stage::Done(_) => {}
            }
            callers.extend(slot.caller.take());
            !slot.is_abandoned
        });
        state.lanes.iter_mut().for_each(|lane| *lane = Lane::new(lane.running_max));
        drop(state);
        callers.into_iter().for_each(Waker::wake);
    }

    /// Ends all calls, and rejects later ones.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.fail_all();
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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

impl Ticket<'_> {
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

impl Drop for Ticket<'_> {
    #[inline]
    fn drop(&mut self) {
        if !self.key.is_null() {
            self.abandon();
        }
    }
}

#[cfg(test)]
mod tests;
