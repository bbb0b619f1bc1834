//! Decides when a connection has room for a large reply: that of a read, a write that returns a value, or a block.
//!
//! Its oldest command may start one, and later ones as far as a small window allows, so that replies do not pile up. Far above the
//! buffer budget, a connection must also have sent its earlier replies. Its reply then needs an *overdraft*. Single
//! values share one of a limited size, and so do the replies whose size is known. The third is for one reply of any size.

use super::frontend::Shared;
use crate::abandonment::{ConnectionWatch, Requester};
use crate::limits::{REPLY_BYTES_PER_COST, REPLY_WINDOW_BYTES, VALUE_BYTES_MAX};
use crate::ops::redis::{ReplyBudget, ReplyCharge, Turn};
use crate::server::{Charge, ReadGate};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const SMALL_REPLY_BYTES_MAX: usize = 128 << 10;

/// The purpose of a reservation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// Memory for one value, after which the command may read more.
    Value,
    /// Memory for several values that have arrived together, after which the command may read more.
    Values,
    /// All replies of a block.
    Block,
    /// A reply that has been measured.
    Measured,
}

/// The room for one reply.
#[derive(Clone, Copy, Default)]
struct Reservation {
    bytes: usize,
    /// True if it was last made for a block's replies, so that the read of the block's keys is next.
    covers_read: bool,
}

/// A connection's shares of the three overdrafts.
#[derive(Default)]
struct Overdraft {
    values: Vec<OwnedSemaphorePermit>,
    sized: Vec<OwnedSemaphorePermit>,
    unlimited: Option<OwnedSemaphorePermit>,
}

impl Overdraft {
    fn is_large(&self) -> bool {
        !self.sized.is_empty() || self.unlimited.is_some()
    }
}

/// The large reads of one connection.
pub(super) struct LargeReads {
    shared: Arc<Shared>,
    turn: Arc<Turn>,
    watch: Arc<ConnectionWatch>,
    /// The bytes that reads have charged to the buffer budget, by the number of the reply that they belong to.
    reservations: Mutex<BTreeMap<usize, Reservation>>,
    /// The sum of the reservations.
    reserved: Charge,
    /// The number of the next reply. Only the replies that are taken while there are reservations count.
    next_reply: AtomicUsize,
    is_sending: AtomicBool,
    /// The right to collect a reply although the buffers are full. It lasts until that reply has been sent.
    overdraft: Mutex<Overdraft>,
    /// Wakes the connection while a read waits for the buffers of other connections.
    timer: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl LargeReads {
    /// `turn` is that of the connection's queue.
    pub(super) fn new(shared: Arc<Shared>, turn: Arc<Turn>, watch: Arc<ConnectionWatch>) -> LargeReads {
        LargeReads {
            reserved: shared.charge(0),
            shared,
            turn,
            watch,
            reservations: Mutex::default(),
            next_reply: AtomicUsize::new(0),
            is_sending: AtomicBool::new(false),
            overdraft: Mutex::default(),
            timer: Mutex::default(),
        }
    }

    /// Records that the oldest command's reply has left the queue. The connection counts its true size from now on.
    #[inline]
    pub(super) fn on_reply(&self) {
        if self.reserved.bytes() > 0
            && let Some(Reservation { bytes, .. }) = lock(&self.reservations).remove(&self.next_reply.fetch_add(1, Relaxed))
        {
            self.reserved.release(bytes);
            self.is_sending.store(true, Relaxed);
        }
    }

    /// Records that the socket has taken all output. The caller must then poll its queue.
    #[inline]
    pub(super) fn on_drained(&self) {
        if self.is_sending.load(Relaxed) {
            self.is_sending.store(false, Relaxed);
            *lock(&self.overdraft) = Overdraft::default();
        }
    }

    /// True if other connections may have to wait until the client has taken the reply that is being sent.
    #[inline]
    pub(super) fn is_sending_overdraft(&self) -> bool {
        self.is_sending.load(Relaxed) && lock(&self.overdraft).is_large()
    }

    fn has_room_ahead(&self, bytes: usize) -> bool {
        self.reserved.bytes() + bytes <= REPLY_WINDOW_BYTES && bytes <= self.shared.spare_bytes()
    }

    /// The number of the reply of the command that is being polled.
    fn polled_reply(&self) -> usize {
        self.next_reply.load(Relaxed) + self.turn.ahead()
    }

    fn polled_reservation(&self) -> Reservation {
        lock(&self.reservations).get(&self.polled_reply()).copied().unwrap_or_default()
    }

    fn has_room_for_oldest(&self, bytes: usize, need: Need) -> bool {
        if self.shared.fits_reply(bytes) {
            return true;
        }
        if self.is_sending.load(Relaxed) {
            return false;
        }

        let has_room = self.overdraw(bytes, need);
        if !has_room {
            self.watch.on_lack_of_memory();
            self.shared.overdraft_wanted.notify_waiters();
            self.shared.ledger.report_shortage();
        }
        has_room
    }

    /// Takes memory for the oldest command from an overdraft. False if none has enough.
    fn overdraw(&self, bytes: usize, need: Need) -> bool {
        let earlier = self.polled_reservation();
        let mut overdraft = lock(&self.overdraft);
        let is_sized = matches!(need, Need::Block | Need::Measured);
        let is_one_value = need == Need::Value || bytes <= VALUE_BYTES_MAX;

        // A reservation for a whole reply includes the reads that make it.
        let is_included = !is_sized && ((is_one_value && earlier.covers_read) || !overdraft.sized.is_empty());
        if is_included || overdraft.unlimited.is_some() {
            return true;
        }

        // The holder of a large overdraft may be a client that does not read, which must not hold up ordinary replies.
        let is_ordinary = is_one_value && (earlier.bytes == 0 || earlier.bytes + bytes <= REPLY_BYTES_PER_COST * VALUE_BYTES_MAX);
        if is_ordinary && let Some(permit) = self.shared.overdraw(&self.shared.value_overdraft, bytes) {
            overdraft.values.push(permit);
            return true;
        }
        // Medium replies would fill both overdrafts. A small one may use either, so that slow readers cannot starve a worker.
        let is_medium_reply = is_ordinary && need == Need::Measured && bytes > SMALL_REPLY_BYTES_MAX && overdraft.sized.is_empty();
        if is_sized
            && !is_medium_reply
            && let Some(permit) = self.shared.overdraw(&self.shared.block_overdraft, bytes)
        {
            overdraft.sized.push(permit);
            return true;
        }

        // Without an exception, unfinished replies could fill the buffers and wait for each other.
        overdraft.unlimited = self.shared.reply_overdraft.clone().try_acquire_owned().ok();
        overdraft.unlimited.is_some()
    }

    fn wake_later(&self, waker: &Waker) {
        let mut timer = lock(&self.timer);
        if timer.insert(Box::pin(sleep(POLL_INTERVAL))).as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
            waker.wake_by_ref();
        }
    }

    /// Reserves room for the reply of the command that is being polled. False if it must wait.
    fn reserve(&self, bytes: usize, need: Need, waker: &Waker) -> bool {
        // The connection polls all its commands after it takes a reply.
        if !self.turn.is_oldest() && !self.has_room_ahead(bytes) {
            return false;
        }
        if self.turn.is_oldest() && !self.has_room_for_oldest(bytes, need) {
            self.wake_later(waker);
            return false;
        }

        self.charge(bytes, need);
        true
    }

    /// Like [`LargeReads::reserve`], for data that exists already. Making it again is costly, so the window does not apply.
    fn keep(&self, bytes: usize, need: Need, waker: &Waker) -> bool {
        if self.shared.fits_reply(bytes) {
            self.charge(bytes, need);
            return true;
        }
        self.reserve(bytes, need, waker)
    }

    fn charge(&self, bytes: usize, need: Need) {
        let mut reservations = lock(&self.reservations);
        let reservation = reservations.entry(self.polled_reply()).or_default();
        reservation.bytes += bytes;
        reservation.covers_read = need == Need::Block;

        self.reserved.add(bytes);
    }
}

impl ReadGate for LargeReads {
    fn admits_read(&self, cost: usize, waker: &Waker) -> bool {
        // A command that writes may hold a lock, for which the commands that it would wait for are waiting.
        self.turn.writes() || self.admits_write(cost, waker)
    }

    fn admits_write(&self, cost: usize, waker: &Waker) -> bool {
        self.reserve(REPLY_BYTES_PER_COST * cost, Need::Value, waker)
    }

    fn admits_replies(&self, bytes: usize, waker: &Waker) -> bool {
        self.reserve(bytes, Need::Block, waker)
    }

    fn keeps_response(&self, bytes: usize, waker: &Waker) -> bool {
        self.turn.writes() || self.keep(bytes, Need::Values, waker)
    }
}

impl ReplyBudget for LargeReads {
    fn take(&self, bytes: usize) -> Option<ReplyCharge> {
        if self.shared.fits_reply(bytes) { Some(Box::new(self.shared.charge(bytes))) } else { None }
    }

    fn covers(&self, bytes: usize, waker: &Waker) -> bool {
        let missing = bytes.saturating_sub(self.polled_reservation().bytes);
        missing == 0 || self.keep(missing, Need::Measured, waker)
    }

    fn release(&self) {
        if let Some(Reservation { bytes, .. }) = lock(&self.reservations).remove(&self.polled_reply()) {
            self.reserved.release(bytes);
        }
        if self.turn.is_oldest() && !self.is_sending.load(Relaxed) {
            *lock(&self.overdraft) = Overdraft::default();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
