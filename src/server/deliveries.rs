//! Confirms each pop of a serial database once its client has had time to take it over. Any other pop is undone.
//!
//! The write of the reply is too early. Celery then records the job through another connection, and drops it if that fails.
//!
//! A client's silence is no proof either, since its packets may be lost. So its host must also have acknowledged the reply.
//! `TCP_USER_TIMEOUT` would drop the connection without a reset, and leave a blocked worker waiting forever.

use crate::abandonment::Requester;
use crate::broken::mutant;
use crate::limits::SERIAL_HANDOVER;
use crate::ops::redis::Receipt;
use std::collections::VecDeque;
use std::ops::Add;
use std::time::Duration;

/// How much longer a handover lasts, each time that it cannot end yet.
const EXTENSION: Duration = Duration::from_millis(500);
/// A healthy host may take this long to acknowledge a reply (RFC 1122, section 4.2.3.2).
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(500);

/// The unconfirmed pops of one connection, which are undone if this is dropped. `T` is a reading of the caller's monotonic clock.
pub struct Deliveries<T> {
    /// The pops with unwritten replies, each with the value of `written_bytes` at the end of its reply.
    unwritten: VecDeque<(u64, Receipt)>,
    written_bytes: u64,
    /// The pops with written replies, which are confirmed when the client sends more or closes, or else after their handover.
    written: VecDeque<WrittenPop<T>>,
}

struct WrittenPop<T> {
    receipt: Receipt,
    /// The value of `written_bytes` at the end of its reply.
    end: u64,
    written_at: T,
    /// The end of its handover.
    due_at: T,
}

impl<T> Default for Deliveries<T> {
    fn default() -> Deliveries<T> {
        Deliveries { unwritten: VecDeque::new(), written_bytes: 0, written: VecDeque::new() }
    }
}

impl<T: Copy + Ord + Add<Duration, Output = T>> Deliveries<T> {
    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// `None` unless a written pop awaits its confirmation.
    pub(crate) fn due_at(&self) -> Option<T> {
        self.written.front().map(|pop| pop.due_at)
    }

    /// Records a reply that ends an output of this length.
    pub fn push(&mut self, receipt: Receipt, unwritten_bytes: usize) {
        self.unwritten.push_back((self.written_bytes + unwritten_bytes as u64, receipt));
    }

    /// Counts bytes that the socket has taken. `now` is called only if they end the reply of a pop.
    pub fn on_written(&mut self, bytes: usize, now: impl Fn() -> T) {
        self.written_bytes += bytes as u64;
        while let Some((end, receipt)) = self.unwritten.pop_front_if(|(end, _)| *end <= self.written_bytes) {
            let written_at = now();
            self.written.push_back(WrittenPop { receipt, end, written_at, due_at: written_at + SERIAL_HANDOVER });
        }
    }

    pub(crate) fn undo_unwritten(&mut self) {
        self.unwritten.clear();
    }

    pub(crate) fn undo_written(&mut self) {
        self.written.clear();
    }

    /// Undoes the pops whose acknowledgement is overdue, as the connection ends.
    pub fn undo_unacknowledged(&mut self, unacknowledged_bytes: impl FnOnce() -> u64, now: T) {
        let is_overdue = |pop: &WrittenPop<T>| now > pop.written_at + ACKNOWLEDGEMENT_DELAY;
        if self.written.front().is_some_and(is_overdue) {
            let acknowledged = self.acknowledged_bytes(unacknowledged_bytes());
            self.written.retain(|pop| pop.end <= acknowledged || !is_overdue(pop));
        }
    }

    /// Confirms the written pops, unless the client has left while this peer was frozen or cut off.
    pub fn settle(&mut self, client: &impl Requester) {
        self.settle_first(self.written.len(), client);
    }

    /// Like [`Deliveries::settle`], for the acknowledged pops whose handover has ended.
    pub fn settle_due(&mut self, unacknowledged_bytes: u64, client: &impl Requester, now: T) {
        let acknowledged = self.acknowledged_bytes(unacknowledged_bytes);
        let due = self.written.iter().take_while(|pop| pop.due_at <= now && pop.end <= acknowledged).count();
        self.settle_first(due, client);
    }

    /// Extends the oldest handover if it has ended.
    pub(crate) fn extend_due(&mut self, now: T) {
        if let Some(pop) = self.written.front_mut()
            && pop.due_at <= now
        {
            pop.due_at = now + EXTENSION;
        }
    }

    fn settle_first(&mut self, count: usize, client: &impl Requester) {
        let settled = self.written.drain(..count);
        if !client.has_given_up() {
            for pop in settled {
                pop.receipt.confirm();
            }
        }
    }

    /// How many of the written bytes the client's host has received.
    fn acknowledged_bytes(&self, unacknowledged_bytes: u64) -> u64 {
        mutant!(LostReplyConfirmed, return self.written_bytes);
        self.written_bytes.saturating_sub(unacknowledged_bytes)
    }
}
