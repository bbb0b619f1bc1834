//! Shares a thread between long scripts and everything else on it.
//!
//! A script that has run for a millisecond is suspended. Suspended scripts take turns, and each turn is followed by a pause of the
//! same length, so that all of them together get half of the thread.

use super::Abort;
use crate::limits::{RESP_SCRIPT_RUN_MS_MAX, RESP_SCRIPT_WAIT_MS_MAX, RESP_SUSPENDED_BYTES_MAX, RESP_SUSPENDED_SCRIPTS_MAX};
use crate::ops::Runtime;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

const TURN: Duration = Duration::from_millis(1);
/// A turn counts as at most this long, since the process may have been paused during it.
const TURN_MAX: Duration = Duration::from_millis(150);
/// A turn with less work, in ticks, is longer, so that a short script is rarely suspended because its thread was preempted.
pub(super) const TURN_WORK_MIN: u32 = 80;
const LIGHT_TURN: Duration = Duration::from_millis(10);
/// More than any machine does in the time limit. It ends a script where the clock stands still, as in the simulator.
const WORK_MAX: u32 = 10_000_000;

/// The suspended scripts of a thread.
#[derive(Default)]
pub(super) struct Turns {
    /// The id and memory of each. It is the turn of the first.
    queue: RefCell<VecDeque<(u64, usize)>>,
    last_id: Cell<u64>,
    /// When the next turn may begin.
    pause_end: Cell<Duration>,
}

/// One script's use of its thread.
pub(super) struct Meter<'a, R: Runtime> {
    turns: &'a Turns,
    runtime: &'a R,
    id: u64,
    /// No script is suspended after this time.
    deadline: Duration,
    turn_began: Duration,
    turn_work: u32,
    elapsed: Duration,
    work: u32,
}

impl<'a, R: Runtime> Meter<'a, R> {
    /// `began` is when the first of the commands that share the script's commit began.
    pub fn new(turns: &'a Turns, runtime: &'a R, began: Duration) -> Meter<'a, R> {
        turns.last_id.update(|id| id + 1);
        let (id, deadline) = (turns.last_id.get(), began + Duration::from_millis(RESP_SCRIPT_WAIT_MS_MAX));
        Meter { turns, runtime, id, deadline, turn_began: runtime.monotonic(), turn_work: 0, elapsed: Duration::ZERO, work: 0 }
    }

    /// Records work. Returns true if the turn is over.
    pub fn add_work(&mut self, work: u32) -> bool {
        (self.work, self.turn_work) = (self.work + work, self.turn_work + work);
        let length = if self.turn_work >= TURN_WORK_MIN { TURN } else { LIGHT_TURN };
        self.runtime.monotonic() >= self.turn_began + length || self.work > WORK_MAX
    }

    /// Waits for the next turn of a script that has this much memory.
    pub async fn suspend(&mut self, bytes: usize) -> Result<(), Abort> {
        self.end_turn();
        if self.elapsed > Duration::from_millis(RESP_SCRIPT_RUN_MS_MAX) || self.work > WORK_MAX {
            return Err(Abort::TooSlow);
        }
        {
            let mut queue = self.turns.queue.borrow_mut();
            let others: usize = queue.iter().map(|(_, bytes)| bytes).sum();
            if queue.len() == RESP_SUSPENDED_SCRIPTS_MAX || (!queue.is_empty() && others + bytes > RESP_SUSPENDED_BYTES_MAX) {
                return Err(Abort::Busy);
            }
            queue.push_back((self.id, bytes));
        }
        while self.runtime.monotonic() < self.deadline {
            if self.is_first() && self.runtime.monotonic() >= self.turns.pause_end.get() {
                (self.turn_began, self.turn_work) = (self.runtime.monotonic(), 0);
                return Ok(());
            }
            self.runtime.sleep(TURN).await;
        }
        self.turn_began = self.runtime.monotonic();
        Err(Abort::Busy)
    }

    fn is_first(&self) -> bool {
        self.turns.queue.borrow().front().is_some_and(|(id, _)| *id == self.id)
    }

    fn end_turn(&mut self) {
        let now = self.runtime.monotonic();
        let turn = (now - self.turn_began).min(TURN_MAX);
        self.elapsed += turn;
        if self.is_first() {
            self.turns.pause_end.set(now + turn);
        }
        self.turns.queue.borrow_mut().retain(|(id, _)| *id != self.id);
    }
}

impl<R: Runtime> Drop for Meter<'_, R> {
    fn drop(&mut self) {
        self.end_turn();
    }
}
