//! The change logs: for each subject that a consumer has asked about, the recent changes of its keys' hashes.
//!
//! They exist only in memory. Losing any part of them can make a consumer start again, but never makes its copy wrong.

mod queue;
#[cfg(test)]
mod tests;
mod view;

pub use view::KeyBudget;

use super::contexts::shared_prefix_len;
use crate::message::changes::{PartitionQuestion, Question, ReplicaView, Subject};
use crate::message::is_reserved_name;
use crate::ring::{MemberId, PartitionId};
use crate::storage::trie::Trie;
use bytes::Bytes;
use queue::Queue;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Bounds the work of undoing a queue, and the keys that it adds to a cursor (bytes).
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// The memory of an empty queue, and of a log apart from its subject (bytes).
const QUEUE_BYTES: usize = 96;
const LOG_BYTES: usize = 768;
/// A log ends after this long without a question.
const LOG_IDLE_MS_MAX: u64 = 24 * 3_600_000;

/// All change logs of a store.
#[derive(Debug, Default)]
pub struct ChangeLogs {
    of_keys: BTreeMap<Bytes, Log>,
    of_prefixes: BTreeMap<Bytes, Log>,
    /// The memory of the queues, and that of the logs without them.
    queue_bytes: usize,
    log_bytes: usize,
    bytes_max: usize,
    /// The subjects that have changed, each with the members to tell.
    notices: Vec<(Subject, Vec<MemberId>)>,
}

#[derive(Debug, Default)]
struct Log {
    queues: BTreeMap<PartitionId, Queue>,
    /// The time of the last question, on the clock of its coordinator.
    asked_ms: u64,
    /// The same time on this peer's monotonic clock.
    used_ms: u64,
    /// The members that have asked since the last change.
    askers: Vec<MemberId>,
}

impl ChangeLogs {
    /// Limits the memory of all logs.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.log_bytes + self.queue_bytes
    }

    /// Starts or extends the log of a question's subject. Its next change leaves a notice for the member.
    pub fn register(&mut self, question: &Question, from: MemberId, monotonic_ms: u64) {
        let name = question.subject.as_bytes();
        if !self.logs_of(&question.subject).contains_key(name) {
            self.make_room_for_log();
            self.log_bytes += LOG_BYTES + name.len();
        }

        // The name may be a slice of a large frame.
        let log = self.logs_of(&question.subject).entry(Bytes::copy_from_slice(name)).or_default();
        log.asked_ms = question.time_ms;
        log.used_ms = monotonic_ms;
        if !log.askers.contains(&from) {
            log.askers.push(from);
        }
    }

    /// Compares a replica with one partition of a question. Requires: the budget is not spent.
    pub fn view(&self, question: &Question, asked: &PartitionQuestion, trie: &Trie, budget: &mut KeyBudget) -> ReplicaView {
        let log = match &question.subject {
            Subject::Key(key) => self.of_keys.get(key),
            Subject::Prefix(prefix) => self.of_prefixes.get(prefix),
        };
        let empty = Queue::default();
        let queue = log.and_then(|log| log.queues.get(&asked.partition)).unwrap_or(&empty);
        view::Replica { question, trie, queue }.view(asked, budget)
    }

    /// Notes that the hash of a key has changed. That of an absent key is 0.
    #[inline]
    pub fn record(&mut self, partition: PartitionId, key: &[u8], old_hash: u64, new_hash: u64) {
        if self.log_bytes > 0 {
            self.append(partition, key, new_hash.wrapping_sub(old_hash));
        }
    }

    #[inline(never)]
    fn append(&mut self, partition: PartitionId, key: &[u8], delta: u64) {
        if delta == 0 || is_reserved_name(key) {
            return;
        }

        let ChangeLogs { of_keys, of_prefixes, queue_bytes, notices, .. } = self;
        let mut append_to = |log: &mut Log, subject: &dyn Fn() -> Subject| {
            log.append(partition, key, delta, queue_bytes);
            if !log.askers.is_empty() {
                notices.push((subject(), std::mem::take(&mut log.askers)));
            }
        };

        if let Some(log) = of_keys.get_mut(key) {
            append_to(log, &|| Subject::Key(Bytes::copy_from_slice(key)));
        }

        // The greatest name up to `rest` is its longest prefix, or else shows how much shorter that must be.
        let mut rest = Some(key);
        while let Some(upper) = rest
            && let Some((name, log)) = of_prefixes.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(upper))).next_back()
        {
            if upper.starts_with(name) {
                append_to(log, &|| Subject::Prefix(name.clone()));
                rest = name.len().checked_sub(1).map(|length| &key[..length]);
            } else {
                rest = Some(&key[..shared_prefix_len(name, upper)]);
            }
        }

        if self.bytes() > self.bytes_max {
            self.shrink_longest_queues();
        }
    }

    /// True if [`ChangeLogs::take_notices`] has any.
    #[inline]
    pub fn has_notices(&self) -> bool {
        !self.notices.is_empty()
    }

    /// The subjects that have changed, each with the members that have asked about it since its previous change.
    pub fn take_notices(&mut self) -> Vec<(Subject, Vec<MemberId>)> {
        std::mem::take(&mut self.notices)
    }

    /// Ends the logs that nobody has asked about for a day.
    pub fn drop_idle(&mut self, monotonic_ms: u64) {
        self.retain(|log| monotonic_ms.saturating_sub(log.used_ms) < LOG_IDLE_MS_MAX);
    }

    fn logs_of(&mut self, subject: &Subject) -> &mut BTreeMap<Bytes, Log> {
        match subject {
            Subject::Key(_) => &mut self.of_keys,
            Subject::Prefix(_) => &mut self.of_prefixes,
        }
    }

    /// Leaves half of the memory to the queues, by ending the eighth of the logs that has been unused for longest.
    fn make_room_for_log(&mut self) {
        if self.log_bytes <= self.bytes_max / 2 {
            return;
        }

        let mut times = Vec::from_iter(self.of_keys.values().chain(self.of_prefixes.values()).map(|log| log.used_ms));
        let oldest_eighth = times.len() / 8;
        let cutoff_ms = *times.select_nth_unstable(oldest_eighth).1;
        self.retain(|log| log.used_ms > cutoff_ms);
    }

    fn retain(&mut self, is_kept: impl Fn(&Log) -> bool) {
        for logs in [&mut self.of_keys, &mut self.of_prefixes] {
            for (name, log) in logs.extract_if(.., |_, log| !is_kept(log)) {
                self.log_bytes -= LOG_BYTES + name.len();
                self.queue_bytes -= log.queues.values().map(|queue| QUEUE_BYTES + queue.bytes()).sum::<usize>();
            }
        }
    }

    /// A busy subject thus spares a quiet one. One call frees enough to pay for its pass over the queues.
    #[cold]
    fn shrink_longest_queues(&mut self) {
        let target = self.bytes_max - (self.bytes_max / 16).min(QUEUE_BYTES_MAX);
        let mut excess = self.bytes() - target;

        let logs = self.of_keys.values_mut().chain(self.of_prefixes.values_mut());
        let mut queues = Vec::from_iter(logs.flat_map(|log| log.queues.values_mut()));
        queues.sort_by_key(|queue| Reverse(queue.bytes()));
        for queue in queues {
            if excess == 0 {
                break;
            }
            let before = queue.bytes();
            queue.halve();
            self.queue_bytes -= before - queue.bytes();
            excess = excess.saturating_sub(before - queue.bytes());
        }

        for log in self.of_keys.values_mut().chain(self.of_prefixes.values_mut()) {
            self.queue_bytes -= QUEUE_BYTES * log.queues.extract_if(.., |_, queue| queue.bytes() == 0).count();
        }
    }
}

impl Log {
    /// Keeps `total_bytes`, the memory of all queues, up to date.
    fn append(&mut self, partition: PartitionId, key: &[u8], delta: u64, total_bytes: &mut usize) {
        let queue = self.queues.entry(partition).or_insert_with(|| {
            *total_bytes += QUEUE_BYTES;
            Queue::default()
        });

        *total_bytes -= queue.bytes();
        queue.push(key, delta, self.asked_ms);
        if queue.bytes() > QUEUE_BYTES_MAX {
            queue.halve();
        }
        *total_bytes += queue.bytes();
    }
}
