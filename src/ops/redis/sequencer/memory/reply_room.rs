//! The place where a sequencer leaves one request's reply, and the memory for it, on which sequencer and connection agree.
//!
//! A sequencer cannot wait for one client. If a reply does not fit, it undoes the request and sets it aside. The connection then
//! waits for a reservation, and wakes the sequencer.

use crate::ops::redis::reply_budget::{ReplyBudget, ReplyCharge, with_growth};
use crate::ops::redis::sequencer::request::Reply;
use futures_util::task::AtomicWaker;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// A reply up to this size always fits (bytes). Its request has taken about as much.
const SMALL_REPLY_BYTES_MAX: usize = 1 << 10;

pub(in crate::ops::redis::sequencer) struct ReplyRoom {
    budget: Option<Arc<dyn ReplyBudget>>,
    /// The reservation that the sequencer has asked for.
    wanted_bytes: AtomicUsize,
    /// The reservation that the connection has made.
    reserved_bytes: AtomicUsize,
    reply: Mutex<Option<Reply>>,
    /// True once the request has ended, with or without a reply.
    is_closed: AtomicBool,
    connection: AtomicWaker,
}

/// A reply, or the work for it, takes this many bytes and does not fit now.
pub(in crate::ops::redis::sequencer) struct NoRoom(pub usize);

impl ReplyRoom {
    pub fn new(budget: Option<Arc<dyn ReplyBudget>>) -> ReplyRoom {
        ReplyRoom {
            budget,
            wanted_bytes: AtomicUsize::new(0),
            reserved_bytes: AtomicUsize::new(0),
            reply: Mutex::new(None),
            is_closed: AtomicBool::new(false),
            connection: AtomicWaker::new(),
        }
    }

    /// Takes the memory of a reply, as far as it has not been reserved.
    pub fn take(&self, bytes: usize) -> Result<Option<ReplyCharge>, NoRoom> {
        let missing = bytes.saturating_sub(self.reserved_bytes.load(SeqCst));
        match &self.budget {
            Some(budget) if missing > SMALL_REPLY_BYTES_MAX => budget.take(missing).map(Some).ok_or(NoRoom(bytes)),
            _ => Ok(None),
        }
    }

    /// The reservation that the connection has made, in bytes. `None` if it makes none.
    pub fn reserved_bytes(&self) -> Option<usize> {
        self.budget.as_ref().map(|_| self.reserved_bytes.load(SeqCst))
    }

    /// Asks the connection to reserve the memory that a reply has lacked.
    pub fn ask(&self, NoRoom(bytes): NoRoom) {
        self.wanted_bytes.store(with_growth(bytes), SeqCst);
        self.connection.wake();
    }

    /// Asks the connection to end its reservation. A command that blocks could otherwise keep the memory forever.
    pub fn give_back(&self) {
        if self.wanted_bytes.swap(0, SeqCst) > 0 {
            self.connection.wake();
        }
    }

    /// True from [`ReplyRoom::ask`] until [`ReplyRoom::give_back`].
    pub fn is_wanted(&self) -> bool {
        self.wanted_bytes.load(SeqCst) > 0
    }

    /// True until the connection has reserved what the sequencer has asked for.
    pub fn is_awaited(&self) -> bool {
        self.wanted_bytes.load(SeqCst) > self.reserved_bytes.load(SeqCst)
    }

    /// Leaves the reply, which the connection gets after [`ReplyRoom::close`].
    pub fn put(&self, reply: Reply) {
        *self.reply() = Some(reply);
    }

    pub fn close(&self) {
        self.is_closed.store(true, SeqCst);
        self.connection.wake();
    }

    /// True if the connection no longer waits. Only the request and the connection share a room.
    pub fn is_deserted(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1
    }

    /// Waits for the end of the request, in the connection's task. Calls `resume` whenever a request that lacked memory may run
    /// again. The result is `None` if the sequencer has dropped the request.
    pub fn poll(&self, waker: &Waker, resume: impl FnOnce()) -> Poll<Option<Reply>> {
        if !self.is_closed.load(SeqCst) {
            self.connection.register(waker);
        }
        if self.reserve(waker) {
            resume();
        }
        if self.is_closed.load(SeqCst) { Poll::Ready(self.reply().take()) } else { Poll::Pending }
    }

    fn reply(&self) -> MutexGuard<'_, Option<Reply>> {
        self.reply.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does what the sequencer has asked for. Returns true if the request may now run again.
    fn reserve(&self, waker: &Waker) -> bool {
        let Some(budget) = &self.budget else { return false };
        let wanted = self.wanted_bytes.load(SeqCst);
        let reserved = self.reserved_bytes.load(SeqCst);

        if wanted == 0 && reserved > 0 {
            self.reserved_bytes.store(0, SeqCst);
            budget.release();
        }
        let is_granted = wanted > reserved && budget.covers(wanted, waker);
        if is_granted {
            self.reserved_bytes.store(wanted, SeqCst);
        }
        is_granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::redis::response::Response;

    #[test]
    fn a_connection_learns_whether_its_request_has_ended_with_a_reply() {
        for has_reply in [false, true] {
            let room = ReplyRoom::new(None);
            let poll = || room.poll(Waker::noop(), || {}).map(|reply| reply.is_some());
            if has_reply {
                room.put(Response::OK.into());
            }
            assert_eq!(poll(), Poll::Pending);

            room.close();
            assert_eq!(poll(), Poll::Ready(has_reply));
        }
    }
}
