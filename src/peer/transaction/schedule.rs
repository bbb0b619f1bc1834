//! The partitions in which this peer has proposed, indexed so that idle ones cost nothing.

use super::in_flight::InFlight;
use super::rounds::Rounds;
use crate::message::{Applied, OperationId};
use crate::peer::env::Cx;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Debug)]
pub(super) struct Schedule {
    slots: BTreeMap<PartitionId, Box<Slot>>,
    /// Partitions with an input since their last poll.
    dirty: BTreeSet<PartitionId>,
    timers: BTreeSet<(u64, PartitionId)>,
    /// Running commits, by their first operation id.
    commits: BTreeMap<OperationId, PartitionId>,
}

/// A partition's rounds, and its keys in the indexes.
#[derive(Debug)]
struct Slot {
    rounds: Rounds,
    timer_ms: Option<u64>,
    commit_id: Option<OperationId>,
}

impl Schedule {
    /// A partition's rounds, for an input.
    pub fn get(&mut self, partition: PartitionId) -> Option<&mut Rounds> {
        let slot = self.slots.get_mut(&partition)?;
        self.dirty.insert(partition);
        Some(&mut slot.rounds)
    }

    pub fn get_or_create(&mut self, partition: PartitionId, store: &Store) -> &mut Rounds {
        self.dirty.insert(partition);
        let new = || Box::new(Slot { rounds: Rounds::new(partition, store), timer_ms: None, commit_id: None });
        &mut self.slots.entry(partition).or_insert_with(new).rounds
    }

    pub fn for_each(&mut self, input: fn(&mut Rounds)) {
        self.dirty.extend(self.slots.keys());
        self.slots.values_mut().for_each(|slot| input(&mut slot.rounds));
    }

    /// The partitions with unanswered transactions.
    pub fn with_calls(&self) -> impl Iterator<Item = PartitionId> {
        self.slots.iter().filter(|(_, slot)| slot.rounds.has_calls()).map(|(partition, _)| *partition)
    }

    /// Returns false if the ack belongs to no running commit.
    #[inline]
    pub fn on_applied(&mut self, from: MemberId, id: OperationId, applied: &Applied) -> bool {
        if self.commits.is_empty() {
            return false;
        }
        let partition = self.commits.range(..=id).next_back().map(|(_, partition)| *partition);
        partition.and_then(|partition| self.get(partition)).is_some_and(|rounds| rounds.on_applied(from, id, applied))
    }

    #[inline]
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.timers.first().map(|timer| timer.0)
    }

    /// Polls the partitions that are due, and returns those whose barrier has passed.
    pub fn poll(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight) -> Vec<PartitionId> {
        let now_ms = cx.now.monotonic_ms;
        self.dirty.extend(self.timers.iter().take_while(|timer| timer.0 <= now_ms).map(|timer| timer.1));
        let mut passed = Vec::new();
        while let Some(partition) = self.dirty.pop_first() {
            let slot = self.slots.get_mut(&partition).expect("slots are never removed");
            let wake_ms = slot.rounds.poll(cx, replica, in_flight);
            // An early poll is harmless, so a pending timer is only ever moved forward.
            let timer_ms = slot.timer_ms.filter(|timer_ms| *timer_ms > now_ms).into_iter().chain(wake_ms).min();
            if timer_ms != slot.timer_ms {
                std::mem::replace(&mut slot.timer_ms, timer_ms)
                    .into_iter()
                    .for_each(|old| _ = self.timers.remove(&(old, partition)));
                self.timers.extend(timer_ms.map(|timer_ms| (timer_ms, partition)));
            }
            let commit_id = slot.rounds.commit_id();
            if commit_id != slot.commit_id {
                std::mem::replace(&mut slot.commit_id, commit_id).into_iter().for_each(|old| _ = self.commits.remove(&old));
                self.commits.extend(commit_id.map(|id| (id, partition)));
            }
            passed.extend(slot.rounds.take_barrier().then_some(partition));
        }
        passed
    }
}
