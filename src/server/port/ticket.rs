//! A caller's handle on its slot.

use super::{Completion, Port, Slot, SlotProgress, wake_relay};
use crate::ops::redis::ReplyBudget;
use slotmap::{DefaultKey, Key};
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// Decides when a client has room for a large response. After a refusal, the caller must be polled again when that may have
/// changed.
pub(crate) trait ReadGate: ReplyBudget {
    /// True if a read of this cost may start now.
    fn admits_read(&self, cost: usize, waker: &Waker) -> bool;

    /// True if a write of this cost may start now. Such a write returns what it reads, and has yet to request its locks.
    fn admits_write(&self, cost: usize, waker: &Waker) -> bool;

    /// True if a caller that holds no lock may now make replies of this many bytes itself.
    fn admits_replies(&self, bytes: usize, waker: &Waker) -> bool;

    /// True if a response of this many bytes, which has arrived without having been admitted, may be kept.
    fn keeps_response(&self, bytes: usize, waker: &Waker) -> bool;
}

impl fmt::Debug for dyn ReadGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadGate")
    }
}

/// A caller's claim to a response. Dropping it cancels the call only if that is still queued in a limited lane.
#[derive(Debug)]
pub(in crate::server) struct Ticket<P: Deref<Target = Port>> {
    pub(super) port: P,
    /// Null once the response has been taken.
    pub(super) key: DefaultKey,
}

impl<P: Deref<Target = Port>> Ticket<P> {
    /// Takes the response. Must not be called again after that.
    #[inline]
    pub(in crate::server) fn poll(&mut self, context: &Context<'_>) -> Poll<Completion> {
        self.poll_read(context, None)
    }

    /// Like `poll`, but a large read waits until the gate admits it.
    #[inline]
    pub(in crate::server) fn poll_read(&mut self, context: &Context<'_>, gate: Option<&dyn ReadGate>) -> Poll<Completion> {
        let mut state = self.port.lock();
        if let Some(gate) = gate
            && state.slots[self.key].copy.is_some()
        {
            state.fit_response(self.key, gate, context.waker());
        }

        let slot = &mut state.slots[self.key];
        if !matches!(slot.progress, SlotProgress::Done(_)) {
            if !slot.caller.as_ref().is_some_and(|caller| caller.will_wake(context.waker())) {
                slot.caller = Some(context.waker().clone());
            }
            if let SlotProgress::Deferred(deferred) = &slot.progress
                && gate.is_none_or(|gate| deferred.work.passes(gate, context.waker()))
            {
                state.queue_deferred(self.key);
                wake_relay(state);
            }
            return Poll::Pending;
        }
        match state.remove(std::mem::take(&mut self.key)) {
            Some(Slot { progress: SlotProgress::Done(completion), .. }) => Poll::Ready(completion),
            _ => unreachable!("the slot was just seen to be done"),
        }
    }

    /// A ticket that keeps its port alive. `port` must be the one that issued it.
    pub(in crate::server) fn into_owned(mut self, port: Arc<Port>) -> Ticket<Arc<Port>> {
        Ticket { port, key: std::mem::take(&mut self.key) }
    }

    #[cold]
    fn abandon(&self) {
        let state = &mut *self.port.lock();
        let slot = &mut state.slots[self.key];
        let lane = usize::from(slot.lane);
        let is_cancelled = matches!(slot.progress, SlotProgress::Queued(..)) && state.lanes[lane].running_max != usize::MAX;
        if !is_cancelled && !matches!(slot.progress, SlotProgress::Done(_) | SlotProgress::Deferred(_)) {
            slot.is_abandoned = true;
            slot.caller = None;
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
