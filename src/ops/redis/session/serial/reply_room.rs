//! The memory of one request's reply, on which the sequencer and the request's connection agree.
//!
//! A sequencer cannot wait for one client. If a reply does not fit, it undoes the request and sets it aside. The connection then
//! waits for a reservation, and wakes the sequencer.

use crate::ops::redis::reply_budget::{ReplyBudget, ReplyCharge, with_growth};
use futures_util::task::AtomicWaker;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Waker;

/// A reply up to this size always fits (bytes). Its request has taken about as much.
const SMALL_REPLY_BYTES_MAX: usize = 1 << 10;

pub(super) struct ReplyRoom {
    budget: Option<Arc<dyn ReplyBudget>>,
    /// The reservation that the sequencer has asked for.
    wanted_bytes: AtomicUsize,
    /// The reservation that the connection has made.
    reserved_bytes: AtomicUsize,
    connection: AtomicWaker,
}

/// A reply of this many bytes does not fit now.
pub(super) struct NoRoom(usize);

impl ReplyRoom {
    pub fn new(budget: Option<Arc<dyn ReplyBudget>>) -> ReplyRoom {
        ReplyRoom { budget, wanted_bytes: AtomicUsize::new(0), reserved_bytes: AtomicUsize::new(0), connection: AtomicWaker::new() }
    }

    /// Takes the memory of a reply, as far as it has not been reserved.
    pub fn take(&self, bytes: usize) -> Result<Option<ReplyCharge>, NoRoom> {
        let missing = bytes.saturating_sub(self.reserved_bytes.load(SeqCst));
        match &self.budget {
            Some(budget) if missing > SMALL_REPLY_BYTES_MAX => budget.take(missing).map(Some).ok_or(NoRoom(bytes)),
            _ => Ok(None),
        }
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

    /// Does what the sequencer has asked for, in the connection's task. Returns true if the request may now run again.
    pub fn poll(&self, waker: &Waker) -> bool {
        let Some(budget) = &self.budget else { return false };
        self.connection.register(waker);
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
