//! Defers scans and anti-entropy messages while a partition's index is reloaded from its checkpoint file (`maintenance::unload`).
//! Single-key tasks wait in the per-key queues of `replica` instead.

use super::{Now, Output, Peer};
use crate::message::{Comparing, Message, ScanAsk};
use crate::ring::{MemberId, PartitionId};
use crate::vclock::Start;

/// Messages to handle again once a partition has been loaded.
#[derive(Default, Debug)]
pub(super) struct DeferredMessages {
    scans: Vec<(MemberId, ScanAsk)>,
    comparisons: Vec<(MemberId, Start, Comparing)>,
}

impl Peer {
    /// True if the scan's partitions are loaded. Otherwise defers the scan.
    pub(super) fn can_scan(&mut self, from: MemberId, ask: &ScanAsk) -> bool {
        let partitions = ask.partitions.iter().map(|partition| PartitionId(*partition));
        let can = self.replica.store_mut().ensure_some_loaded(partitions);
        if !can {
            self.deferred.scans.push((from, ask.clone()));
        }
        can
    }

    /// Returns an anti-entropy message if it can be handled now, or defers it until its partition is loaded. Finding that both
    /// sides match does not need the index.
    pub(super) fn defer_unless_loaded(&mut self, from: MemberId, start: Start, message: Comparing) -> Option<Comparing> {
        let partition = match &message {
            Comparing::Walk(walk) => Some(PartitionId(walk.partition)),
            Comparing::Walked(_) => self.partition_of_pull(message.pull()),
            Comparing::Compared(compared) if !compared.contexts.is_empty() => self.partition_of_pull(message.pull()),
            _ => None,
        };
        if self.replica.store_mut().ensure_some_loaded(partition.into_iter()) {
            return Some(message);
        }
        self.deferred.comparisons.push((from, start, message));
        None
    }

    /// Resumes the work that was waiting for a partition to load.
    pub(super) fn on_loaded(&mut self, now: Now, partition: PartitionId, outbox: &mut Vec<Output>) {
        for task in self.replica.release_loaded(partition) {
            self.run_in_order(now, partition, task, outbox);
        }
        let DeferredMessages { scans, comparisons } = std::mem::take(&mut self.deferred);
        for (from, ask) in scans {
            self.on_scan_ask(from, &ask, outbox);
        }
        for (from, start, message) in comparisons {
            self.handle_message(now, from, start, Message::Comparing(Box::new(message)), outbox);
        }
    }
}
