//! The partitions in which this peer has proposed, indexed so that idle ones cost nothing.

use super::in_flight::InFlight;
use super::rounds::Rounds;
use crate::message::{Applied, Lsn, OperationId};
use crate::peer::env::Cx;
use crate::peer::outgoing::DurabilityQueue;
use crate::peer::replica::Replica;
use crate::ring::{MemberId, PartitionId};
use crate::storage::Store;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Debug)]
pub(super) struct Schedule {
    /// Indexed by partition.
    slots: Vec<Option<Box<Slot>>>,
    /// Partitions with an input since their last poll, possibly repeated.
    dirty: Vec<PartitionId>,
    timers: BTreeSet<(u64, PartitionId)>,
    /// Partitions whose read waits for the local log.
    syncing: DurabilityQueue<PartitionId>,
    /// Running commits, by their first operation id.
    commits: BTreeMap<OperationId, PartitionId>,
}

/// A partition's rounds, and its keys in the indexes.
#[derive(Debug)]
struct Slot {
    rounds: Rounds,
    timer_ms: Option<u64>,
    pending_sync: Option<Lsn>,
    commit_id: Option<OperationId>,
}

impl Schedule {
    /// A partition's rounds. Marks them for the next poll, because the caller passes them an input.
    pub fn get(&mut self, partition: PartitionId) -> Option<&mut Rounds> {
        let slot = self.slots.get_mut(usize::from(partition.0))?.as_mut()?;
        self.dirty.push(partition);
        Some(&mut slot.rounds)
    }

    pub fn get_or_create(&mut self, partition: PartitionId, store: &Store) -> &mut Rounds {
        let index = usize::from(partition.0);
        if index >= self.slots.len() {
            self.slots.resize_with(index + 1, || None);
        }

        self.dirty.push(partition);
        let new = || Box::new(Slot { rounds: Rounds::new(partition, store), timer_ms: None, pending_sync: None, commit_id: None });
        &mut self.slots[index].get_or_insert_with(new).rounds
    }

    pub fn for_each(&mut self, input: fn(&mut Rounds)) {
        for slot in self.slots.iter_mut().flatten() {
            self.dirty.push(slot.rounds.partition);
            input(&mut slot.rounds);
        }
    }

    /// The partitions with unanswered transactions.
    pub fn with_calls(&self) -> impl Iterator<Item = PartitionId> {
        self.slots.iter().flatten().filter(|slot| slot.rounds.has_calls()).map(|slot| slot.rounds.partition)
    }

    /// Returns false if the ack belongs to no running commit.
    #[inline]
    pub fn on_applied(&mut self, from: MemberId, id: OperationId, applied: &Applied) -> bool {
        if self.commits.is_empty() {
            return false;
        }

        let Some((_, &partition)) = self.commits.range(..=id).next_back() else { return false };
        self.get(partition).is_some_and(|rounds| rounds.on_applied(from, id, applied))
    }

    #[inline]
    pub fn has_input(&self, durable: Lsn) -> bool {
        !self.dirty.is_empty() || self.syncing.has_durable(durable)
    }

    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.timers.first().map(|(due_ms, _)| *due_ms)
    }

    /// Polls the partitions that are due, and returns those whose barrier has passed.
    pub fn poll(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, in_flight: &mut InFlight) -> Vec<PartitionId> {
        let now_ms = cx.now.monotonic_ms;
        let due = self.timers.iter().take_while(|(due_ms, _)| *due_ms <= now_ms);
        self.dirty.extend(due.map(|(_, partition)| *partition));
        self.dirty.extend(std::iter::from_fn(|| self.syncing.pop_durable(replica.store().durable())));
        self.dirty.sort_unstable();
        self.dirty.dedup();

        let mut passed = Vec::new();
        for partition in self.dirty.drain(..) {
            let slot = self.slots[usize::from(partition.0)].as_mut().expect("slots are never removed");
            let wake_ms = slot.rounds.poll(cx, replica, in_flight);

            // An early poll is harmless, so a pending timer is never postponed.
            let pending_ms = slot.timer_ms.filter(|timer_ms| *timer_ms > now_ms);
            let timer_ms = pending_ms.into_iter().chain(wake_ms).min();
            if timer_ms != slot.timer_ms {
                if let Some(old) = slot.timer_ms {
                    self.timers.remove(&(old, partition));
                }
                if let Some(new) = timer_ms {
                    self.timers.insert((new, partition));
                }
                slot.timer_ms = timer_ms;
            }

            if let Some(lsn) = slot.rounds.pending_sync(replica.store())
                && slot.pending_sync.replace(lsn) != Some(lsn)
            {
                self.syncing.push(lsn, partition);
            }

            let commit_id = slot.rounds.commit_id();
            if commit_id != slot.commit_id {
                if let Some(old) = slot.commit_id {
                    self.commits.remove(&old);
                }
                if let Some(new) = commit_id {
                    self.commits.insert(new, partition);
                }
                slot.commit_id = commit_id;
            }

            if slot.rounds.take_barrier() {
                passed.push(partition);
            }
        }
        passed
    }
}
