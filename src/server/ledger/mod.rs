//! The one account of the memory that a peer holds for its clients. Whatever holds such bytes has a [`Charge`] for them.
//!
//! Each [`Class`] of buffers has a *floor* that is always its own. Above that it draws on a *pool* that all classes share, up to its
//! *ceiling*. The pool shrinks as keys fill the memory. A charge that is alone in its class may exceed that limit, as an *overdraft*.
//! No charge shows copies and free pages, so all of these also shrink with the measured [`Headroom`] of the process.
//!
//! * Memory is taken before it is allocated, with [`Ledger::take`] or [`Ledger::try_take`]. A caller that waits must hold nothing of
//!   the same class, and no value that it could read again.
//! * Bytes that exist already are recorded with [`Ledger::charge`]. Their holder must then take no more input until there is room.
//! * A holder whose client has stalled listens to [`Ledger::shortage`], and closes its connection.

mod class;
#[cfg(test)]
mod tests;

pub(crate) use class::Class;

use super::requester::current_requester;
use crate::limits::{BUFFER_WAIT_MS_MAX, SLOW_SENDER_MS, STALL_MS, VALUE_BYTES_MAX};
use crate::message::{Failure, FailureKind};
use class::{PARTS, POOL_PARTS_MAX, POOL_PARTS_MIN};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize};
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, sleep, timeout};

/// A wait this long is a shortage, which is reported at least this often.
const SHORTAGE_DELAY: Duration = Duration::from_millis(250);
/// An empty class admits a charge up to this size in any case, so that a request for one value always gets its turn (bytes).
const ORDINARY_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX;
/// The pool leaves this much free memory to the overdrafts (bytes).
const OVERDRAFT_BYTES: usize = 24 << 20;
/// With low headroom, overdrafts begin this far apart. Most have ended by then, and their copies are freed.
const OVERDRAFT_INTERVAL: Duration = Duration::from_millis(100);
/// Without headroom they wait up to this long, by which time the clients that had stopped reading have been disconnected.
const EXHAUSTED_INTERVAL: Duration = Duration::from_secs(12);
/// A class then keeps 1/n of its floor.
const EXHAUSTED_FLOOR_SHARE: usize = 4;

/// How far the resident size of the process is from its limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Headroom {
    Ample,
    /// The pool has its least size, and overdrafts take turns.
    Low,
    /// There is no pool, and an overdraft waits until the other buffers are nearly empty.
    Exhausted,
}

/// All sizes are in bytes.
#[derive(Debug)]
pub(crate) struct Ledger {
    memory_bytes: usize,
    /// Indexed by [`Class`].
    accounts: [Account; Class::TABLE.len()],
    pool: AtomicUsize,
    /// The size of the pool unless a burst has filled the memory.
    usual_pool: AtomicUsize,
    /// True unless the headroom is ample, and true if it is exhausted.
    is_near_limit: AtomicBool,
    is_exhausted: AtomicBool,
    /// The charges that have outlasted an [`EXHAUSTED_INTERVAL`]. Their holders are waiting too, so nobody waits for them again.
    excused: AtomicUsize,
    /// Its holder is the next to begin an overdraft.
    overdraft_turn: Mutex<()>,
    /// What all classes hold above their floors. Threads that race can make it negative for a moment.
    drawn: AtomicIsize,
    /// The callers that wait, in all classes.
    waiting: AtomicUsize,
    released: Notify,
    shortage: Notify,
}

/// Threads that use different classes share no cache line.
#[derive(Debug)]
#[repr(align(64))]
struct Account {
    held: AtomicUsize,
    floor: usize,
    ceiling: usize,
    /// The caller that has waited longest holds this lock, for which the others queue in order.
    turn: Mutex<()>,
}

/// Bytes that have been taken from the [`Ledger`], and return to it when this is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct Charge {
    ledger: Arc<Ledger>,
    class: Class,
    bytes: AtomicUsize,
}

/// A caller has waited for memory in vain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this peer is overloaded: the requests and unread responses of its clients fill its buffers")]
pub(crate) struct NoRoom;

impl From<NoRoom> for Failure {
    fn from(error: NoRoom) -> Failure {
        Failure::new(FailureKind::Overloaded, format!("{error}; nothing was done; try again, or use another peer"))
    }
}

impl Ledger {
    /// The ledger of a process with this limit.
    pub(crate) fn new(memory_bytes: usize) -> Arc<Ledger> {
        let part = memory_bytes / PARTS;
        let account = |(_, _, floor, ceiling)| Account {
            held: AtomicUsize::new(0),
            floor: floor * part,
            ceiling: ceiling * part,
            turn: Mutex::new(()),
        };
        Arc::new(Ledger {
            memory_bytes,
            accounts: Class::TABLE.map(account),
            pool: AtomicUsize::new(POOL_PARTS_MAX * part),
            usual_pool: AtomicUsize::new(POOL_PARTS_MAX * part),
            is_near_limit: AtomicBool::new(false),
            is_exhausted: AtomicBool::new(false),
            excused: AtomicUsize::new(0),
            overdraft_turn: Mutex::new(()),
            drawn: AtomicIsize::new(0),
            waiting: AtomicUsize::new(0),
            released: Notify::new(),
            shortage: Notify::new(),
        })
    }

    /// Waits for room, behind the earlier callers of the class.
    pub(crate) async fn take(self: &Arc<Ledger>, class: Class, bytes: usize) -> Result<Charge, NoRoom> {
        match self.try_take(class, bytes) {
            Some(charge) => Ok(charge),
            None => Box::pin(self.wait(class, bytes)).await,
        }
    }

    /// `None` if there is no room now, or if others wait for it.
    pub(crate) fn try_take(self: &Arc<Ledger>, class: Class, bytes: usize) -> Option<Charge> {
        self.admits(class, bytes, 0).then(|| self.charge(class, bytes))
    }

    /// Records bytes whether or not there is room for them.
    pub(crate) fn charge(self: &Arc<Ledger>, class: Class, bytes: usize) -> Charge {
        self.record(class, bytes.cast_signed());
        Charge { ledger: self.clone(), class, bytes: AtomicUsize::new(bytes) }
    }

    #[inline]
    pub(crate) fn held(&self, class: Class) -> usize {
        self.account(class).held.load(SeqCst)
    }

    /// The most that a class may hold, given what the others hold now.
    #[inline]
    pub(crate) fn limit(&self, class: Class) -> usize {
        let account = self.account(class);
        let drawn_by_others = self.drawn().saturating_sub(self.held(class).saturating_sub(account.floor));
        account.ceiling.min(self.floor(class) + self.pool.load(Relaxed).saturating_sub(drawn_by_others))
    }

    /// True if a class stays within its limit with this many more bytes.
    #[inline]
    pub(crate) fn has_room(&self, class: Class, bytes: usize) -> bool {
        let wanted = self.held(class) + bytes;
        wanted <= self.floor(class) || wanted <= self.limit(class)
    }

    /// True if a class holds over half of its limit.
    pub(crate) fn is_crowded(&self, class: Class) -> bool {
        2 * self.held(class) > self.limit(class)
    }

    /// The largest response that a caller should make if it has the choice.
    pub(crate) fn response_bytes_max(&self) -> usize {
        self.usual_pool.load(Relaxed) / 4 * 3
    }

    /// The sum of all charges.
    pub(crate) fn total(&self) -> usize {
        self.accounts.iter().map(|account| account.held.load(Relaxed)).sum()
    }

    /// The label of each class, and what it holds.
    pub(crate) fn balances(&self) -> impl Iterator<Item = (&'static str, usize)> {
        Class::TABLE.into_iter().map(|(class, label, ..)| (label, self.held(class)))
    }

    /// The limit of the process.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Gives the pool a third of the memory that keys leave free. The rest is for the copies and free pages that no charge shows.
    pub(super) fn fit_pool(&self, free_bytes: usize, headroom: Headroom) {
        let part = self.memory_bytes / PARTS;
        let usual = (free_bytes.saturating_sub(OVERDRAFT_BYTES) / 3 / part.max(1)).clamp(POOL_PARTS_MIN, POOL_PARTS_MAX) * part;
        if usual != self.usual_pool.load(Relaxed) {
            self.usual_pool.store(usual, Relaxed);
        }

        // Every request reads these, so their cache line is written only for a change.
        for (flag, value) in
            [(&self.is_near_limit, headroom != Headroom::Ample), (&self.is_exhausted, headroom == Headroom::Exhausted)]
        {
            if flag.load(Relaxed) != value {
                flag.store(value, Relaxed);
            }
        }

        if self.excused.load(Relaxed) > 0 {
            self.excused.fetch_min(self.held_for_clients(), Relaxed);
        }

        let pool = match headroom {
            Headroom::Ample => usual,
            Headroom::Low => POOL_PARTS_MIN * part,
            Headroom::Exhausted => 0,
        };
        if pool != self.pool.load(Relaxed) && self.pool.swap(pool, SeqCst) < pool {
            self.released.notify_waiters();
        }
    }

    /// True if [`Ledger::pace_overdraft`] would wait.
    #[inline]
    pub(super) fn is_pacing(&self) -> bool {
        self.is_overdrawn(0)
    }

    /// Call this before an overdraft. Those of all classes at once could exceed the limit of the process, so near it they take turns.
    /// They cannot wait for each other without end, since one request may need several.
    pub(super) async fn pace_overdraft(&self) {
        if !self.is_pacing() {
            return;
        }

        let _waiter = Waiter::new(self);
        let _turn = self.overdraft_turn.lock().await;
        let began = Instant::now();
        while let released = self.released.notified()
            && self.is_pacing()
            && began.elapsed() < if self.is_exhausted.load(Relaxed) { EXHAUSTED_INTERVAL } else { OVERDRAFT_INTERVAL }
        {
            if began.elapsed() >= SHORTAGE_DELAY {
                self.report_shortage();
            }
            let _ = timeout(OVERDRAFT_INTERVAL, released).await;
        }
        if began.elapsed() >= EXHAUSTED_INTERVAL {
            self.excuse_charges();
        }
    }

    fn excuse_charges(&self) {
        self.excused.store(self.held_for_clients(), Relaxed);
    }

    /// Completes when somebody has waited for memory for a while.
    pub(crate) async fn shortage(&self) {
        self.shortage.notified().await;
    }

    /// Waits for the next bytes of a request that has had a charge `since` then. `None` if its client has paused or is slow, and
    /// others wait for that memory.
    pub(crate) async fn unless_stalled<T>(&self, class: Class, since: Instant, input: impl Future<Output = T>) -> Option<T> {
        let stalled = async {
            sleep(Duration::from_millis(STALL_MS).min(Duration::from_millis(SLOW_SENDER_MS).saturating_sub(since.elapsed()))).await;
            self.shortage().await;
            while self.held(class) <= self.account(class).floor && !self.is_awaited(class) {
                self.shortage().await;
            }
        };
        tokio::select! {
            biased;
            input = input => Some(input),
            () = stalled => None,
        }
    }

    /// For a caller that waits for memory elsewhere than in [`Ledger::take`]. Call this repeatedly.
    pub(crate) fn report_shortage(&self) {
        self.shortage.notify_waiters();
    }

    async fn wait(self: &Arc<Ledger>, class: Class, bytes: usize) -> Result<Charge, NoRoom> {
        let _waiter = Waiter::new(self);
        let requester = current_requester().inspect(|requester| requester.on_lack_of_memory());

        let began = Instant::now();
        let granted = async {
            let _turn = self.account(class).turn.lock().await;
            loop {
                // Under overload, the work for clients that have timed out would make the next ones time out too.
                if requester.as_ref().is_some_and(|requester| requester.has_given_up()) {
                    return Err(NoRoom);
                }

                let released = self.released.notified();
                if !self.has_room(class, bytes) && self.may_overdraw(class, bytes, 0) && class.is_paced() {
                    self.pace_overdraft().await;
                }
                if self.has_room(class, bytes) || self.may_overdraw(class, bytes, 0) {
                    return Ok(self.charge(class, bytes));
                }
                if began.elapsed() >= SHORTAGE_DELAY {
                    self.report_shortage();
                }
                let _ = timeout(SHORTAGE_DELAY, released).await;
            }
        };
        timeout(Duration::from_millis(BUFFER_WAIT_MS_MAX), granted).await.unwrap_or(Err(NoRoom))
    }

    /// True if a caller that has `own` bytes of the class may take more without overtaking anybody.
    fn admits(&self, class: Class, bytes: usize, own: usize) -> bool {
        let may_begin = || !class.is_paced() || !self.is_overdrawn(own);
        !self.is_awaited(class) && (self.has_room(class, bytes) || (self.may_overdraw(class, bytes, own) && may_begin()))
    }

    fn is_awaited(&self, class: Class) -> bool {
        self.waiting.load(SeqCst) > 0 && self.account(class).turn.try_lock().is_err()
    }

    /// A charge may exceed the limit if it is alone in its class, or it could never be granted. A very large one needs half of the pool.
    fn may_overdraw(&self, class: Class, bytes: usize, own: usize) -> bool {
        let is_pool_half_free = || self.drawn().saturating_sub(own) <= self.pool.load(Relaxed) / 2;
        self.held(class) == own && (own + bytes <= ORDINARY_BYTES_MAX || is_pool_half_free())
    }

    /// True if the process is too near its limit for an overdraft beside the charges, without the caller's `own` bytes.
    #[inline]
    fn is_overdrawn(&self, own: usize) -> bool {
        if self.is_exhausted.load(Relaxed) {
            // Keys alone may exhaust the headroom, and one request may need two classes.
            return self.held_for_clients().saturating_sub(self.excused.load(Relaxed) + own) > ORDINARY_BYTES_MAX;
        }
        self.is_near_limit.load(Relaxed) && self.drawn().saturating_sub(own) > self.pool.load(Relaxed)
    }

    fn held_for_clients(&self) -> usize {
        self.total().saturating_sub(self.held(Class::Internal))
    }

    /// The part of a class's floor that it may fill now.
    #[inline]
    fn floor(&self, class: Class) -> usize {
        let floor = self.account(class).floor;
        if self.is_exhausted.load(Relaxed) { floor / EXHAUSTED_FLOOR_SHARE } else { floor }
    }

    #[inline]
    fn record(&self, class: Class, change: isize) {
        if change == 0 {
            return;
        }

        let account = self.account(class);
        let before = account.held.fetch_add(change.cast_unsigned(), SeqCst);
        let above_floor = |bytes: usize| bytes.saturating_sub(account.floor).cast_signed();
        let drawn = above_floor(before.wrapping_add_signed(change)) - above_floor(before);
        if drawn != 0 {
            self.drawn.fetch_add(drawn, SeqCst);
        }

        if change < 0 && self.waiting.load(SeqCst) > 0 {
            self.released.notify_waiters();
        }
    }

    #[inline]
    fn drawn(&self) -> usize {
        self.drawn.load(SeqCst).max(0).cast_unsigned()
    }

    #[inline]
    fn account(&self, class: Class) -> &Account {
        &self.accounts[class as usize]
    }
}

impl Charge {
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn class(&self) -> Class {
        self.class
    }

    /// Records the current size of the buffers, whether or not there is room for it.
    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(self.bytes.get_mut(), bytes);
        self.ledger.record(self.class, bytes.cast_signed() - before.cast_signed());
    }

    /// Like [`Charge::set`], but false if it would grow and there is no room now.
    pub(crate) fn try_set(&mut self, bytes: usize) -> bool {
        let own = self.bytes();
        let is_granted = bytes <= own || self.ledger.admits(self.class, bytes - own, own);
        if is_granted {
            self.set(bytes);
        }
        is_granted
    }

    /// Like [`Charge::set`], for further bytes.
    #[inline]
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Relaxed);
        self.ledger.record(self.class, bytes.cast_signed());
    }

    /// Returns a part of the bytes.
    #[inline]
    pub(crate) fn release(&self, bytes: usize) {
        let before = self.bytes.fetch_sub(bytes, Relaxed);
        debug_assert!(before >= bytes, "a charge returns only what it has");
        self.ledger.record(self.class, -bytes.cast_signed());
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Counts a caller that waits, also if it is cancelled.
struct Waiter<'a>(&'a Ledger);

impl Waiter<'_> {
    fn new(ledger: &Ledger) -> Waiter<'_> {
        ledger.waiting.fetch_add(1, SeqCst);
        Waiter(ledger)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, SeqCst);
    }
}
