//! Decides when the confirmation of a pop counts.
//!
//! A worker may read or record its job through one connection while it confirms the pop through another, and it drops the job if that
//! request fails. So a confirmation waits for the requests that have arrived since its pop, and a failed request voids it.

use crate::broken::mutant;
use crate::serial::HoldId;
use std::collections::BTreeSet;
use std::ops::Range;

/// The place of a request or a confirmation among those of one database at one peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Arrival(u64);

#[derive(Default)]
pub(super) struct Confirmations {
    last_arrival: Arrival,
    /// The receipts that were issued up to this point confirm nothing.
    voided_until: Arrival,
    /// The confirmations that do not count yet, each with the span from its receipt to its own arrival.
    waiting: Vec<(Range<Arrival>, HoldId)>,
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
            self.waiting.push((issued..arrival, id));
        }
    }

    pub fn void(&mut self) {
        self.voided_until = self.last_arrival;
        self.waiting.clear();
    }

    /// Takes the confirmations that wait for none of the requests which have yet to end.
    pub fn take_ready(&mut self, open_requests: impl Iterator<Item = Arrival>) -> Vec<HoldId> {
        if self.waiting.is_empty() {
            return Vec::new();
        }

        let mut open_requests = BTreeSet::from_iter(open_requests);
        mutant!(ConfirmationPassesRecord, open_requests.clear());
        let ready = self.waiting.extract_if(.., |(span, _)| open_requests.range(span.clone()).next().is_none());
        ready.map(|(_, id)| id).collect()
    }

    pub fn waiting(&self) -> Vec<HoldId> {
        self.waiting.iter().map(|(_, id)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: HoldId = HoldId { position: 1, number: 2 };

    #[test]
    fn a_confirmation_waits_only_for_the_writes_between_its_pop_and_itself() {
        let mut confirmations = Confirmations::default();
        let earlier = confirmations.next_arrival();
        let issued = confirmations.next_arrival();
        let record = confirmations.next_arrival();
        confirmations.push(ID, issued);
        let later = confirmations.next_arrival();

        assert_eq!(confirmations.take_ready([earlier, record, later].into_iter()), []);
        assert_eq!(confirmations.take_ready([earlier, later].into_iter()), [ID]);
    }

    #[test]
    fn a_failure_voids_the_earlier_pops_whether_or_not_they_have_been_confirmed() {
        let mut confirmations = Confirmations::default();
        let issued = confirmations.next_arrival();
        confirmations.push(ID, issued);
        confirmations.void();
        confirmations.push(ID, issued);
        assert_eq!(confirmations.waiting(), []);

        let issued = confirmations.next_arrival();
        confirmations.push(ID, issued);
        assert_eq!(confirmations.waiting(), [ID]);
    }
}
