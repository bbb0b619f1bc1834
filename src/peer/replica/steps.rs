//! Tasks that are too long for one step of the core. They hold their keys, and the oldest takes a step each millisecond. Only
//! the oldest has partial results in memory.

use super::{Replica, Task};
use crate::peer::Now;
use crate::ring::PartitionId;
use crate::storage::Replacement;
use bytes::Bytes;
use std::collections::VecDeque;

/// The ticket of tasks that wait for their next step.
const STEPPING: u64 = u64::MAX - 1;
/// Behind this many tasks, a replacement is applied in one step. A replica that is slower than the quorum then slows its senders.
const QUEUE_MAX: usize = 32;

type KeyId = (PartitionId, Bytes);

#[derive(Default, Debug)]
pub(super) struct Steps {
    /// The unfinished replacements. Each task resumes when its replacement is ready.
    queue: VecDeque<(KeyId, Box<Replacement>)>,
    /// When the next step is due, in monotonic milliseconds.
    due_ms: u64,
    /// The replacement for the task that is being resumed.
    pub ready: Option<Box<Replacement>>,
}

impl Steps {
    pub fn is_full(&self) -> bool {
        self.queue.len() >= QUEUE_MAX
    }
}

impl Replica {
    pub(super) fn wait_for_step(&mut self, now: Now, partition: PartitionId, task: Task, replacement: Box<Replacement>) {
        let key_id = (partition, task.key().clone());
        self.hold(key_id.clone(), STEPPING, VecDeque::from([task]));

        if self.steps.queue.is_empty() {
            self.steps.due_ms = now.monotonic_ms + 1;
        }
        self.steps.queue.push_back((key_id, replacement));
    }

    pub fn is_stepping(&self, partition: PartitionId, key: &Bytes) -> bool {
        self.waiting.get(&(partition, key.clone())).is_some_and(|(ticket, _)| *ticket == STEPPING)
    }

    /// When [`Replica::take_step`] is next due, in monotonic milliseconds.
    #[inline]
    pub fn next_step(&self) -> Option<u64> {
        (!self.steps.queue.is_empty()).then_some(self.steps.due_ms)
    }

    /// Takes a step if one is due, and returns the tasks to resume. Call [`Replica::end_step`] after resuming the first of them.
    pub fn take_step(&mut self, now: Now) -> Option<(PartitionId, VecDeque<Task>)> {
        if now.monotonic_ms < self.next_step()? {
            return None;
        }

        let (key_id, mut replacement) = self.steps.queue.pop_front()?;
        self.steps.due_ms = now.monotonic_ms + 1;
        if !self.store.advance_replacement(key_id.0, &key_id.1, &mut replacement) {
            self.steps.queue.push_front((key_id, replacement));
            return None;
        }

        self.steps.ready = Some(replacement);
        Some((key_id.0, self.release(&key_id, STEPPING)))
    }

    /// Ends the step. Drops its replacement if the write was rejected or has to wait for something else.
    pub fn end_step(&mut self) {
        self.steps.ready = None;
    }
}
