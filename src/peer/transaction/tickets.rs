//! Numbers the transactions of this peer's clients, and ages the receipts of other senders.

use crate::broken::mutant;
use crate::consensus::ConsensusMessage;
use crate::consensus::receipts::{AccountSize, Receipts};
use crate::consensus::ticket::{Closed, Sender, Ticket};
use crate::limits::RECEIPT_RETENTION_MS;
use crate::peer::CHECK_MS;
use crate::peer::cluster::health::Purpose;
use crate::peer::env::Cx;
use crate::ring::PartitionId;
use crate::storage::Store;
use std::collections::BTreeMap;

#[derive(Default, Debug)]
pub(super) struct Tickets {
    /// Indexed by partition.
    series: Vec<Series>,
    /// When to report the series that have gone idle (monotonic milliseconds).
    due_ms: Option<u64>,
}

#[derive(Default, Debug)]
struct Series {
    next: u64,
    closed: Closed,
    /// True if a ticket has closed since the last one was issued or reported.
    is_unreported: bool,
}

impl Series {
    fn next_ticket(&self, store: &Store) -> Ticket {
        let sender = Sender { actor: store.actor(), generation: store.generation() };
        Ticket { sender, number: self.next, is_retry: false, closed: self.closed.clone() }
    }
}

impl Tickets {
    pub fn issue(&mut self, store: &Store, partition: PartitionId) -> Ticket {
        let index = usize::from(partition.0);
        if index >= self.series.len() {
            self.series.resize_with(index + 1, Series::default);
        }

        let series = &mut self.series[index];
        series.is_unreported = false;
        let ticket = series.next_ticket(store);
        series.next += 1;
        ticket
    }

    pub fn close(&mut self, partition: PartitionId, ticket: &Ticket, now_ms: u64) {
        let series = &mut self.series[usize::from(partition.0)];
        debug_assert!(!series.closed.contains(ticket.number), "a ticket must be answered only once");
        series.closed.insert(ticket.number);
        series.is_unreported = true;
        self.due_ms.get_or_insert(now_ms + CHECK_MS);
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.due_ms
    }

    /// Without this, every round would write the last receipts of a burst again.
    pub fn report_idle(&mut self, cx: &mut Cx<'_>, store: &Store) {
        if self.due_ms.take_if(|due_ms| *due_ms <= cx.now.monotonic_ms).is_none() {
            return;
        }

        mutant!(IdleSenderKeepsReceipts, return);
        for (series, partition) in self.series.iter_mut().zip((0..).map(PartitionId)).filter(|(series, _)| series.is_unreported) {
            series.is_unreported = false;
            let ticket = series.next_ticket(store);
            let proposer = cx.health().best_owner(partition, Purpose::Transaction, |_| true);
            cx.send_consensus(proposer, ConsensusMessage::Idle { partition: partition.0, ticket });
        }
    }
}

/// Since when a proposer has seen each sender's account unchanged. It uses the monotonic clock, so a wrong time drops no receipt.
#[derive(Default, Debug)]
pub(super) struct Idleness(BTreeMap<Sender, (AccountSize, u64)>);

impl Idleness {
    pub fn forget_idle_senders(&mut self, receipts: &mut Receipts, now_ms: u64) {
        let earlier = std::mem::take(&mut self.0);
        receipts.retain(|sender, size| {
            let since_ms = earlier.get(&sender).filter(|(seen, _)| *seen == size).map_or(now_ms, |(_, since_ms)| *since_ms);
            self.0.insert(sender, (size, since_ms));
            now_ms < since_ms + RECEIPT_RETENTION_MS
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::{Actor, Generation};

    #[test]
    fn a_sender_is_forgotten_only_after_its_last_change() {
        let sender = Sender { actor: Actor(1), generation: Generation(1) };
        let mut receipts = Receipts::default();
        let mut idleness = Idleness::default();
        let mut closed = Closed::default();
        for now_ms in [0, RECEIPT_RETENTION_MS] {
            closed.insert(now_ms);
            receipts.close([(sender, closed.clone())].into());
            idleness.forget_idle_senders(&mut receipts, now_ms);
        }

        idleness.forget_idle_senders(&mut receipts, 2 * RECEIPT_RETENTION_MS - 1);
        assert!(!receipts.encode().is_empty());
        idleness.forget_idle_senders(&mut receipts, 2 * RECEIPT_RETENTION_MS);
        assert!(receipts.encode().is_empty());
    }
}
