//! The pulls that a phase of a ring change requires. A partition is pulled from one source at a time, so that its data moves once and
//! the later pulls fetch only differences.

use super::PullScheduler;
use crate::ring::{MemberId, PartitionId};
use std::collections::{BTreeMap, VecDeque};

/// The outstanding pulls of one epoch.
#[derive(Default, Debug)]
pub(crate) struct Transfer {
    /// The remaining sources of each partition, and the scheduler's ticket for the first.
    pending: BTreeMap<PartitionId, (VecDeque<MemberId>, u64)>,
    done: u32,
    total: u32,
}

impl Transfer {
    /// Requires a pull from each of these sources, begun after this call.
    pub fn require(&mut self, scheduler: &mut PullScheduler, partition: PartitionId, sources: VecDeque<MemberId>) {
        self.total += sources.len() as u32;
        self.request_first(scheduler, partition, sources);
    }

    /// Moves on to a partition's next source if the current pull is durable. Returns true if it was.
    pub fn advance(&mut self, scheduler: &mut PullScheduler, partition: PartitionId) -> bool {
        let is_done =
            self.pending.get(&partition).is_some_and(|(sources, ticket)| scheduler.finished(partition, sources[0]) >= *ticket);
        if is_done && let Some((mut sources, _)) = self.pending.remove(&partition) {
            self.done += 1;
            sources.pop_front();
            self.request_first(scheduler, partition, sources);
        }
        is_done
    }

    /// The number of finished and of required pulls.
    pub fn progress(&self) -> (u32, u32) {
        (self.done, self.total)
    }

    fn request_first(&mut self, scheduler: &mut PullScheduler, partition: PartitionId, sources: VecDeque<MemberId>) {
        if let Some(source) = sources.front().copied() {
            scheduler.add_pair(partition, source);
            self.pending.insert(partition, (sources, scheduler.request(partition, source)));
        }
    }
}
