//! Keeps the calls of one batch together while they wait for different lock servers.
//!
//! Otherwise a pipeline would continue in one wave per server, each with its own syncs, messages and replies, which costs more than
//! the locks themselves. A cohort waits only until each server has answered the batch's ping, and not for a lock that is held.

use crate::limits::LOCK_COHORT_MS_MAX;
use crate::message::lock::LockId;
use crate::ring::MemberId;
use smallvec::SmallVec;
use std::collections::VecDeque;

#[derive(Default, Debug)]
pub(super) struct Cohorts {
    /// Oldest first.
    open: VecDeque<Cohort>,
    /// The calls that continue at the end of this batch.
    pub ready: Vec<LockId>,
}

#[derive(Debug)]
struct Cohort {
    /// The ping that went with its requests.
    ping: u64,
    /// The servers that have yet to answer it.
    pending: SmallVec<MemberId, 2>,
    /// Monotonic milliseconds.
    due_ms: u64,
    /// The cohort's calls that have their locks.
    granted: Vec<LockId>,
}

impl Cohorts {
    /// Holds back the calls that were requested together with this ping. Pings must ascend.
    pub fn open(&mut self, ping: u64, pending: SmallVec<MemberId, 2>, now_ms: u64) {
        self.open.push_back(Cohort { ping, pending, due_ms: now_ms + LOCK_COHORT_MS_MAX, granted: Vec::new() });
    }

    /// Adds a call that has its locks to its cohort, if that is still open.
    #[inline]
    pub fn push(&mut self, ping: u64, id: LockId) {
        match self.open.binary_search_by_key(&ping, |cohort| cohort.ping) {
            Ok(index) => self.open[index].granted.push(id),
            Err(_) => self.ready.push(id),
        }
    }

    /// Stops waiting for a server's answers to the pings up to this one.
    pub fn on_pong(&mut self, server: MemberId, pong: u64) {
        for cohort in self.open.iter_mut().take_while(|cohort| cohort.ping <= pong) {
            cohort.pending.retain(|member| *member != server);
        }
    }

    /// Moves the calls of the cohorts that are complete or overdue to `ready`.
    #[inline]
    pub fn close(&mut self, now_ms: u64) {
        self.open.retain_mut(|cohort| {
            let is_open = !cohort.pending.is_empty() && now_ms < cohort.due_ms;
            if !is_open {
                self.ready.append(&mut cohort.granted);
            }
            is_open
        });
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.open.front().map(|cohort| cohort.due_ms)
    }
}
