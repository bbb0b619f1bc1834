//! Flow control for hint delivery, with one send window per target.
//!
//! The window grows by one with each ack. A rejection or timeout halves it and starts a backoff (additive increase, multiplicative
//! decrease). A failed hint does not block later ones; it is retried in the next round.

use crate::base::backoff::Backoff;
use crate::broken::mutant;
use crate::limits::{HINT_BACKOFF_MS_MAX, HINT_BACKOFF_MS_MIN, HINT_BYTES_IN_FLIGHT_MAX, HINT_TIMEOUT_MS, HINTS_IN_FLIGHT_MAX};
use crate::message::{Lsn, OperationId};
use crate::ring::{MemberId, PartitionId};
use crate::storage::PendingHint;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The state of hint delivery to members that are reachable again.
#[derive(Debug, Default)]
pub struct Handoff {
    targets: BTreeMap<MemberId, Target>,
    deliveries: BTreeMap<OperationId, Delivery>,
    delivered: BTreeMap<MemberId, u64>,
}

/// An in-flight hint delivery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivery {
    /// The hint target.
    pub member: MemberId,
    /// The partition of its key.
    pub partition: PartitionId,
    /// The hint's key.
    pub key: Bytes,
    /// The LSN of the hint's record, which identifies the hint.
    pub position: Lsn,
    bytes: u64,
    sent_ms: u64,
}

const BACKOFF: Backoff = Backoff::from_millis(HINT_BACKOFF_MS_MIN, HINT_BACKOFF_MS_MAX);

/// The delivery state of one hint target.
#[derive(Debug)]
struct Target {
    /// The LSN of the last hint sent in this round.
    cursor: Lsn,
    window: usize,
    window_max: usize,
    in_flight: usize,
    bytes_in_flight: u64,
    /// The end of the current backoff (monotonic milliseconds).
    backoff_until_ms: u64,
    /// The backoffs since the last ack.
    backoffs: u32,
    /// True if a wake-up is needed when the backoff ends.
    needs_wake: bool,
}

/// The initial send window, in hints.
const INITIAL_WINDOW: usize = 4;

impl Handoff {
    /// If another hint may be sent to this reachable member, returns the LSN after which to look for it.
    pub fn next_cursor(&mut self, now_ms: u64, member: MemberId) -> Option<Lsn> {
        let target = self.targets.entry(member).or_insert(Target {
            cursor: Lsn(0),
            window: INITIAL_WINDOW,
            window_max: HINTS_IN_FLIGHT_MAX,
            in_flight: 0,
            bytes_in_flight: 0,
            backoff_until_ms: 0,
            backoffs: 0,
            needs_wake: false,
        });

        target.needs_wake = now_ms < target.backoff_until_ms;
        let has_capacity =
            target.in_flight < target.window && (target.in_flight == 0 || target.bytes_in_flight < HINT_BYTES_IN_FLIGHT_MAX);
        (!target.needs_wake && has_capacity).then_some(target.cursor)
    }

    /// Lets the window of a target grow to this many times the usual number of hints.
    pub(crate) fn set_window_factor(&mut self, member: MemberId, factor: usize) {
        if let Some(target) = self.targets.get_mut(&member) {
            target.window_max = factor * HINTS_IN_FLIGHT_MAX;
        }
    }

    /// Ends a pass over a member's hints, unless some are still in flight. The remaining hints have failed and are retried after a
    /// backoff.
    pub fn end_round(&mut self, now_ms: u64, member: MemberId) {
        if let Some(target) = self.targets.get_mut(&member)
            && target.in_flight == 0
        {
            target.backoff_until_ms = target.backoff_until_ms.max(now_ms + BACKOFF.pause_ms(target.backoffs));
            target.needs_wake = true;
            mutant!(PaysOnce, return);
            target.cursor = Lsn(0);
        }
    }

    /// Registers a delivery under `id`. It counts as in flight even while the hint is being read from disk.
    pub fn send(&mut self, now_ms: u64, id: OperationId, member: MemberId, hint: PendingHint) {
        let Some(target) = self.targets.get_mut(&member) else { return };
        target.cursor = target.cursor.max(hint.position);
        target.in_flight += 1;
        target.bytes_in_flight += hint.bytes;

        let PendingHint { partition, key, position, bytes } = hint;
        self.deliveries.insert(id, Delivery { member, partition, key, position, bytes, sent_ms: now_ms });
    }

    /// The in-flight delivery with this id.
    pub fn delivery(&self, id: OperationId) -> Option<&Delivery> {
        self.deliveries.get(&id)
    }

    /// Completes a delivery that the target has stored durably. Returns `None` if `id` is not in flight to `from`.
    pub fn on_delivered(&mut self, id: OperationId, from: MemberId) -> Option<Delivery> {
        let delivery = self.take(id, Some(from))?;
        let target = self.targets.get_mut(&delivery.member)?;

        target.window = (target.window + 1).min(target.window_max);
        target.backoffs = 0;
        *self.delivered.entry(delivery.member).or_default() += 1;
        Some(delivery)
    }

    /// Backs off after a hint was rejected or unreadable. Returns false if `id` is not in flight to `from`.
    pub fn on_refused(&mut self, now_ms: u64, id: OperationId, from: MemberId) -> bool {
        let Some(delivery) = self.take(id, Some(from)) else { return false };
        if let Some(target) = self.targets.get_mut(&delivery.member) {
            target.back_off(now_ms);
        }
        true
    }

    /// Cancels a delivery whose hint has been updated or deleted.
    pub fn cancel(&mut self, id: OperationId) {
        self.take(id, None);
    }

    /// Drops the state of an unreachable member, whose in-flight hints may be lost. Delivery starts over when it returns.
    pub fn forget(&mut self, member: MemberId) {
        if self.targets.remove(&member).is_some() {
            self.deliveries.retain(|_, delivery| delivery.member != member);
        }
    }

    /// Drops all state of former members.
    pub(crate) fn retain_members(&mut self, is_member: impl Fn(MemberId) -> bool) {
        let former: Vec<MemberId> = self.targets.keys().copied().filter(|member| !is_member(*member)).collect();
        for member in former {
            self.forget(member);
        }
        self.delivered.retain(|member, _| is_member(*member));
    }

    /// Times out overdue deliveries and ends elapsed backoffs.
    pub fn on_wake(&mut self, now_ms: u64) {
        // Pending hints are sent in this step. If there are none, the elapsed backoff must not cause another wake-up.
        for target in self.targets.values_mut() {
            target.needs_wake &= now_ms < target.backoff_until_ms;
        }

        // Operation ids are sequential, so the first entry is the oldest.
        while let Some((id, delivery)) = self.deliveries.first_key_value()
            && delivery.sent_ms + HINT_TIMEOUT_MS <= now_ms
        {
            let id = *id;
            let member = delivery.member;
            self.on_refused(now_ms, id, member);
        }
    }

    /// The next delivery timeout or end of a backoff (monotonic milliseconds).
    pub fn next_wake(&self) -> Option<u64> {
        let timeout = self.deliveries.first_key_value().map(|(_, delivery)| delivery.sent_ms + HINT_TIMEOUT_MS);
        let backoff_ends = self.targets.values().filter(|target| target.needs_wake).map(|target| target.backoff_until_ms);
        backoff_ends.chain(timeout).min()
    }

    /// The number of hints delivered to a member since startup, and the number in flight.
    pub fn progress(&self, member: MemberId) -> (u64, u32) {
        let in_flight = self.targets.get(&member).map_or(0, |target| target.in_flight as u32);
        (self.delivered.get(&member).copied().unwrap_or(0), in_flight)
    }

    fn take(&mut self, id: OperationId, from: Option<MemberId>) -> Option<Delivery> {
        if from.is_some_and(|from| self.deliveries.get(&id).is_some_and(|delivery| delivery.member != from)) {
            return None;
        }

        let delivery = self.deliveries.remove(&id)?;
        if let Some(target) = self.targets.get_mut(&delivery.member) {
            target.in_flight -= 1;
            target.bytes_in_flight -= delivery.bytes;
        }
        Some(delivery)
    }
}

impl Target {
    /// Takes effect once per backoff, so that a whole window of failures counts as one.
    fn back_off(&mut self, now_ms: u64) {
        if now_ms >= self.backoff_until_ms {
            self.window = (self.window / 2).max(1);
            self.backoff_until_ms = now_ms + BACKOFF.pause_ms(self.backoffs);
            self.backoffs += 1;
            self.needs_wake = true;
        }
    }
}
