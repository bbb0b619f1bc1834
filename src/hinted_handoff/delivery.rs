//! Flow control for hint delivery, with one send window per target.
//!
//! The window grows by one with each ack. A rejection or timeout halves it and starts a backoff (additive increase, multiplicative
//! decrease). A failed hint does not block later ones; it is retried in the next round.

use crate::broken::mutant;
use crate::limits::{HINT_ANSWER_MS, HINT_BYTES_IN_FLIGHT_MAX, HINT_REST_MS_MAX, HINT_REST_MS_MIN, HINTS_IN_FLIGHT_MAX};
use crate::message::{OperationId, Position};
use crate::ring::{MemberId, PartitionId};
use crate::storage::OwedHint;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The state of hint delivery to members that are reachable again.
#[derive(Debug, Default)]
pub struct Handoff {
    debtors: BTreeMap<MemberId, Debtor>,
    payments: BTreeMap<OperationId, Payment>,
    paid: BTreeMap<MemberId, u64>,
}

/// An in-flight hint delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Payment {
    /// The hint target.
    pub member: MemberId,
    /// The partition of its key.
    pub partition: PartitionId,
    /// Its key.
    pub key: Bytes,
    /// The LSN of the hint's record, which identifies the hint.
    pub position: Position,
    bytes: u64,
    sent_ms: u64,
}

/// The delivery state of one hint target.
#[derive(Debug)]
struct Debtor {
    /// The LSN of the last hint sent in this round.
    cursor: Position,
    window: usize,
    in_flight: usize,
    bytes_in_flight: u64,
    /// The end of the current backoff (monotonic milliseconds).
    rests_until: u64,
    /// The duration of the next backoff.
    rest_ms: u64,
    /// True if a wake-up is needed when the backoff ends.
    waits: bool,
}

/// The initial send window, in hints.
const WINDOW_FIRST: usize = 4;

impl Handoff {
    /// If another hint may be sent to this reachable member, returns the LSN after which to look for it.
    pub fn turn(&mut self, now_ms: u64, member: MemberId) -> Option<Position> {
        let debtor = self.debtors.entry(member).or_insert(Debtor {
            cursor: Position(0),
            window: WINDOW_FIRST,
            in_flight: 0,
            bytes_in_flight: 0,
            rests_until: 0,
            rest_ms: HINT_REST_MS_MIN,
            waits: false,
        });
        debtor.waits = now_ms < debtor.rests_until;
        let has_room =
            debtor.in_flight < debtor.window && (debtor.in_flight == 0 || debtor.bytes_in_flight < HINT_BYTES_IN_FLIGHT_MAX);
        (!debtor.waits && has_room).then_some(debtor.cursor)
    }

    /// Ends a pass over a member's hints, unless some are still in flight. The remaining hints have failed and are retried after a
    /// backoff.
    pub fn end_round(&mut self, now_ms: u64, member: MemberId) {
        if let Some(debtor) = self.debtors.get_mut(&member)
            && debtor.in_flight == 0
        {
            debtor.rests_until = debtor.rests_until.max(now_ms + debtor.rest_ms);
            debtor.waits = true;
            mutant!(PaysOnce, return);
            debtor.cursor = Position(0);
        }
    }

    /// Registers a delivery under `id`. It counts as in flight even while the hint is being read from disk.
    pub fn send(&mut self, now_ms: u64, id: OperationId, member: MemberId, hint: OwedHint) {
        let Some(debtor) = self.debtors.get_mut(&member) else { return };
        debtor.cursor = debtor.cursor.max(hint.position);
        debtor.in_flight += 1;
        debtor.bytes_in_flight += hint.bytes;
        let OwedHint { partition, key, position, bytes } = hint;
        self.payments.insert(id, Payment { member, partition, key, position, bytes, sent_ms: now_ms });
    }

    /// The in-flight delivery with this id.
    pub fn payment(&self, id: OperationId) -> Option<&Payment> {
        self.payments.get(&id)
    }

    /// Completes a delivery that the target has stored durably. Returns `None` if `id` is not in flight to `from`.
    pub fn on_paid(&mut self, id: OperationId, from: MemberId) -> Option<Payment> {
        let payment = self.take(id, Some(from))?;
        let debtor = self.debtors.get_mut(&payment.member)?;
        debtor.window = (debtor.window + 1).min(HINTS_IN_FLIGHT_MAX);
        debtor.rest_ms = HINT_REST_MS_MIN;
        *self.paid.entry(payment.member).or_default() += 1;
        Some(payment)
    }

    /// Backs off after a hint was rejected or unreadable. Returns false if `id` is not in flight to `from`.
    pub fn on_refused(&mut self, now_ms: u64, id: OperationId, from: MemberId) -> bool {
        let payment = self.take(id, Some(from));
        if let Some(debtor) = payment.as_ref().and_then(|payment| self.debtors.get_mut(&payment.member)) {
            debtor.slow_down(now_ms);
        }
        payment.is_some()
    }

    /// Cancels a delivery whose hint has been updated or deleted.
    pub fn cancel(&mut self, id: OperationId) {
        self.take(id, None);
    }

    /// Drops the state of an unreachable member, whose in-flight hints may be lost. Delivery starts over when it returns.
    pub fn forget(&mut self, member: MemberId) {
        if self.debtors.remove(&member).is_some() {
            self.payments.retain(|_, payment| payment.member != member);
        }
    }

    /// Times out overdue deliveries and ends elapsed backoffs.
    pub fn on_wake(&mut self, now_ms: u64) {
        // Pending hints are sent in this step. If there are none, the elapsed backoff must not cause another wake-up.
        self.debtors.values_mut().for_each(|debtor| debtor.waits &= now_ms < debtor.rests_until);
        // Operation ids are sequential, so the first entry is the oldest.
        while let Some((id, payment)) = self.payments.first_key_value()
            && payment.sent_ms + HINT_ANSWER_MS <= now_ms
        {
            let (id, member) = (*id, payment.member);
            self.on_refused(now_ms, id, member);
        }
    }

    /// The next delivery timeout or end of a backoff (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        let overdue = self.payments.first_key_value().map(|(_, payment)| payment.sent_ms + HINT_ANSWER_MS);
        let rested = self.debtors.values().filter(|debtor| debtor.waits).map(|debtor| debtor.rests_until);
        rested.chain(overdue).min()
    }

    /// The number of hints delivered to a member since startup, and the number in flight.
    pub fn progress(&self, member: MemberId) -> (u64, u32) {
        let in_flight = self.debtors.get(&member).map_or(0, |debtor| debtor.in_flight as u32);
        (self.paid.get(&member).copied().unwrap_or(0), in_flight)
    }

    fn take(&mut self, id: OperationId, from: Option<MemberId>) -> Option<Payment> {
        if from.is_some_and(|from| self.payments.get(&id).is_some_and(|payment| payment.member != from)) {
            return None;
        }
        let payment = self.payments.remove(&id)?;
        if let Some(debtor) = self.debtors.get_mut(&payment.member) {
            debtor.in_flight -= 1;
            debtor.bytes_in_flight -= payment.bytes;
        }
        Some(payment)
    }
}

impl Debtor {
    /// Takes effect once per backoff, so that a whole window of failures counts as one.
    fn slow_down(&mut self, now_ms: u64) {
        if now_ms >= self.rests_until {
            self.window = (self.window / 2).max(1);
            self.rests_until = now_ms + self.rest_ms;
            self.rest_ms = (self.rest_ms * 2).min(HINT_REST_MS_MAX);
            self.waits = true;
        }
    }
}
