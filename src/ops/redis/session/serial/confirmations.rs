//! Decides when the confirmation of a pop counts.
//!
//! A worker may record its job through one connection while it confirms the pop through another, and it drops the job if that
//! record fails. So a confirmation waits for the writes that arrived before it, and a failed request voids it.

use crate::broken::mutant;
use crate::serial::HoldId;

/// The place of a request or a confirmation among those of one database at one peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Arrival(u64);

#[derive(Default)]
pub(super) struct Confirmations {
    last_arrival: Arrival,
    /// The receipts that were issued up to this point confirm nothing.
    voided_until: Arrival,
    /// The confirmations that do not count yet, oldest first.
    waiting: Vec<(Arrival, HoldId)>,
}

impl Confirmations {
    pub fn next_arrival(&mut self) -> Arrival {
        self.last_arrival.0 += 1;
        self.last_arrival
    }

    /// Adds the confirmation of a pop whose receipt was issued at `issued`.
    pub fn push(&mut self, id: HoldId, issued: Arrival) {
        if issued > self.voided_until {
            let arrival = self.next_arrival();
            self.waiting.push((arrival, id));
        }
    }

    pub fn void(&mut self) {
        self.voided_until = self.last_arrival;
        self.waiting.clear();
    }

    /// Takes the confirmations that arrived before the oldest write which has yet to end, or all if there is none.
    pub fn take_before(&mut self, mut open_write: Option<Arrival>) -> Vec<HoldId> {
        mutant!(ConfirmationPassesRecord, open_write = None);
        let count = self.waiting.partition_point(|(arrival, _)| open_write.is_none_or(|write| *arrival < write));
        self.waiting.drain(..count).map(|(_, id)| id).collect()
    }

    pub fn waiting(&self) -> Vec<HoldId> {
        self.waiting.iter().map(|(_, id)| *id).collect()
    }
}
