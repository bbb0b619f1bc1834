//! The change logs: for each subject that a consumer has asked about, the recent changes of its keys' hashes.
//!
//! They exist only in memory. Losing any part of them can make a consumer start again, but never makes its copy wrong.

mod queue;
mod queues;
#[cfg(test)]
mod tests;
mod view;

pub use view::KeyBudget;

use super::prefixes::for_each_covering;
use crate::limits::CHANGES_WAIT_MS_MAX;
use crate::message::changes::{PartitionQuestion, Question, ReplicaView, Subject};
use crate::message::is_internal_key;
use crate::ring::{MemberId, PartitionId};
use crate::storage::trie::Trie;
use bytes::Bytes;
use queue::{KeyChange, Queue};
use queues::Queues;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The memory of a log apart from its subject and its queues (bytes).
const LOG_BYTES: usize = 224;
/// Bounds the work of a merge, and the keys that one partition adds to a cursor (bytes).
const TAIL_BYTES_MAX: usize = 1 << 20;
/// A log ends after this long without a question.
const LOG_IDLE_MS_MAX: u64 = 24 * 3_600_000;
/// That of all databases serves backups, and would cost each write some time until the next one.
const BACKUP_LOG_IDLE_MS_MAX: u64 = 600_000;
/// A log that was asked about within this time never makes room for another, since its consumer may be waiting.
const LOG_IN_USE_MS: u64 = 2 * CHANGES_WAIT_MS_MAX as u64;
/// The least time between two searches for such room.
const SEARCH_INTERVAL_MS: u64 = 1_000;

/// All change logs of a store.
#[derive(Debug, Default)]
pub struct ChangeLogs {
    /// These have no queues, because only that key can differ from a cursor. They exist for their notices.
    of_keys: BTreeMap<Bytes, Log>,
    /// These include the log of all databases.
    of_prefixes: BTreeMap<Bytes, Log>,
    /// The memory of the queues, and that of the logs without them.
    queue_bytes: usize,
    log_bytes: usize,
    bytes_max: usize,
    tail_bytes_max: usize,
    /// The number of the latest change.
    last_number: u64,
    next_search_ms: u64,
    /// The subjects that have changed, each with the members to tell.
    notices: Vec<(Subject, Vec<MemberId>)>,
}

#[derive(Debug, Default)]
struct Log {
    queues: Queues,
    /// The time of the last question, on the clock of its coordinator.
    asked_ms: u64,
    /// The same time on this peer's monotonic clock.
    used_ms: u64,
    /// It ends this long after that.
    idle_ms_max: u64,
    /// The members that have asked for a notice since the last change.
    askers: Vec<MemberId>,
}

impl ChangeLogs {
    /// Limits the memory of all logs.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.set_bounds(bytes_max, TAIL_BYTES_MAX);
    }

    /// Also limits the changes of one partition that an answer names.
    pub fn set_bounds(&mut self, bytes_max: usize, tail_bytes_max: usize) {
        (self.bytes_max, self.tail_bytes_max) = (bytes_max, tail_bytes_max);
    }

    /// Numbers the changes from a hash that no other process has, so that none takes this one's bookmarks for its own.
    pub fn number_from(&mut self, process_hash: u64) {
        self.last_number = self.last_number.max(process_hash / 2);
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.log_bytes + self.queue_bytes
    }

    /// Starts or extends the log of a question's subject, unless logs in use take all the memory.
    pub fn register(&mut self, question: &Question, from: MemberId, monotonic_ms: u64) {
        let name = question.subject.as_bytes();
        if !self.logs_of(&question.subject).contains_key(name) {
            let is_needed = question.wants_notice || !matches!(question.subject, Subject::Key(_));
            if !is_needed || !self.make_room_for_log(monotonic_ms) {
                return;
            }
            self.log_bytes += LOG_BYTES + name.len();
        }

        // The name may be a slice of a large frame.
        let log = self.logs_of(&question.subject).entry(Bytes::copy_from_slice(name)).or_default();
        log.asked_ms = question.time_ms;
        log.used_ms = monotonic_ms;
        log.idle_ms_max = if question.subject == Subject::AllDatabases { BACKUP_LOG_IDLE_MS_MAX } else { LOG_IDLE_MS_MAX };
        if question.wants_notice && !log.askers.contains(&from) {
            log.askers.push(from);
        }
    }

    /// Compares a replica with one partition of a question. Requires: the budget is not spent.
    pub fn view(&self, question: &Question, asked: &PartitionQuestion, trie: &Trie, budget: &mut KeyBudget) -> ReplicaView {
        let log = self.of_prefixes.get(question.subject.as_bytes()).filter(|_| !matches!(question.subject, Subject::Key(_)));
        let empty = Queue::default();
        let queue = log.and_then(|log| log.queues.get(asked.partition)).unwrap_or(&empty);
        view::Replica { question, trie, queue, tail_bytes_max: self.tail_bytes_max }.view(asked, budget)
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
        if delta == 0 || is_internal_key(key) {
            return;
        }

        self.last_number += 1;
        let ChangeLogs { of_keys, of_prefixes, queue_bytes, notices, tail_bytes_max, last_number, .. } = self;
        let mut notify = |log: &mut Log, subject: &dyn Fn() -> Subject| {
            if !log.askers.is_empty() {
                notices.push((subject(), std::mem::take(&mut log.askers)));
            }
        };

        if let Some(log) = of_keys.get_mut(key) {
            notify(log, &|| Subject::Key(Bytes::copy_from_slice(key)));
        }

        let mut push = |log: &mut Log, subject: &dyn Fn() -> Subject| {
            *queue_bytes -= log.queues.bytes();
            let change = KeyChange { key: key.into(), delta, asked_ms: log.asked_ms, number: *last_number };
            log.queues.push(partition, change, *tail_bytes_max);
            *queue_bytes += log.queues.bytes();
            notify(log, subject);
        };
        if let Some(log) = of_prefixes.get_mut(Subject::AllDatabases.as_bytes()) {
            push(log, &|| Subject::AllDatabases);
        }
        for_each_covering(of_prefixes, key, |name, log| push(log, &|| Subject::Prefix(name.clone())));

        if self.bytes() > self.bytes_max {
            self.shrink_longest_logs();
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

    /// Ends the logs that nobody has asked about for long.
    pub fn drop_idle(&mut self, monotonic_ms: u64) {
        self.retain(|log| monotonic_ms.saturating_sub(log.used_ms) < log.idle_ms_max);
    }

    fn logs_of(&mut self, subject: &Subject) -> &mut BTreeMap<Bytes, Log> {
        match subject {
            Subject::Key(_) => &mut self.of_keys,
            Subject::Prefix(_) | Subject::AllDatabases => &mut self.of_prefixes,
        }
    }

    /// Leaves half of the memory to the queues. Up to an eighth of the logs ends at a time, those unused for longest.
    fn make_room_for_log(&mut self, monotonic_ms: u64) -> bool {
        if self.log_bytes > self.bytes_max / 2 && monotonic_ms >= self.next_search_ms {
            self.next_search_ms = monotonic_ms + SEARCH_INTERVAL_MS;
            let mut times = Vec::from_iter(self.of_keys.values().chain(self.of_prefixes.values()).map(|log| log.used_ms));
            let oldest_eighth = times.len() / 8;
            let cutoff_ms = *times.select_nth_unstable(oldest_eighth).1;
            self.retain(|log| log.used_ms > cutoff_ms || log.used_ms + LOG_IN_USE_MS > monotonic_ms);
        }
        self.log_bytes <= self.bytes_max / 2
    }

    fn retain(&mut self, is_kept: impl Fn(&Log) -> bool) {
        for logs in [&mut self.of_keys, &mut self.of_prefixes] {
            for (name, log) in logs.extract_if(.., |_, log| !is_kept(log)) {
                self.log_bytes -= LOG_BYTES + name.len();
                self.queue_bytes -= log.queues.bytes();
            }
        }
    }

    /// A busy prefix thus spares a quiet one. One call frees enough to pay for its pass over the logs.
    #[cold]
    fn shrink_longest_logs(&mut self) {
        let target = self.bytes_max - (self.bytes_max / 16).min(TAIL_BYTES_MAX);
        let mut excess = self.bytes() - target;

        let mut logs = Vec::from_iter(self.of_prefixes.values_mut().map(|log| &mut log.queues));
        logs.sort_by_key(|queues| Reverse(queues.bytes()));
        for queues in logs {
            let before = queues.bytes();
            queues.shrink_to(before - excess.min(before.div_ceil(2)));
            self.queue_bytes -= before - queues.bytes();
            excess = excess.saturating_sub(before - queues.bytes());
            if excess == 0 {
                break;
            }
        }
    }
}
