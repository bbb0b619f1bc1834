//! Paces the Redis transactions that rewrite or return a large value, such as GETEX.
//!
//! Their requests are small, so no other limit holds them back, yet each takes a round of its own. A burst would time out in the
//! queues of its partitions, and fill the logs of their owners. So a proposer runs only a few at a time. It declines the others
//! while most of their timeout is left, and their senders start them over.

use super::Transactions;
use super::locking::PATIENCE_MS;
use crate::broken::mutant;
use crate::limits::{LARGE_READ_COST_MIN, REPLY_BYTES_PER_COST};
use crate::message::lock::LockNeed;
use crate::message::{Failure, FailureKind, KeyOperation, Mutation};
use crate::peer::env::Cx;
use crate::peer::request::pending_transaction::PendingCall;
use crate::ring::PartitionId;
use crate::storage::{LookupHint, Store};
use std::collections::VecDeque;

/// The values of the running calls take up to 1/n of the memory limit. Each is logged twice, so those of three proposers fit an
/// owner's write backlog.
const MEMORY_SHARE: usize = 64;
/// The most bytes that they take. They may all be in one partition, whose rounds must end within their timeout.
const RUNNING_BYTES_MAX: usize = 4 << 20;

/// The large writes that have yet to request their locks.
#[derive(Default, Debug)]
pub(super) struct LargeWrites {
    /// Oldest first.
    waiting: VecDeque<Waiting>,
    running_bytes_max: usize,
}

#[derive(Debug)]
struct Waiting {
    call: PendingCall,
    need: LockNeed,
    bytes: usize,
    /// When it is declined (monotonic milliseconds).
    due_ms: u64,
}

impl LargeWrites {
    #[inline]
    pub fn next_wake(&self) -> Option<u64> {
        self.waiting.front().map(|first| first.due_ms)
    }

    /// True if a call waits, and fits beside those that run.
    #[inline]
    pub fn may_start(&self, running_bytes: usize) -> bool {
        self.waiting.front().is_some_and(|first| running_bytes == 0 || running_bytes + first.bytes <= self.running_bytes_max)
    }

    pub fn take_all(&mut self) -> impl Iterator<Item = PendingCall> {
        self.waiting.drain(..).map(|waiting| waiting.call)
    }
}

impl Transactions {
    /// Lets a call request its locks: at once, unless its values are large.
    pub(super) fn pace(&mut self, cx: &Cx<'_>, store: &Store, partition: PartitionId, call: PendingCall, need: LockNeed) {
        let bytes = call.transaction.operations.iter().filter_map(|operation| large_bytes(store, partition, operation)).sum();
        if bytes == 0 {
            self.lock_waits.new.push((call, need));
            return;
        }

        self.large_writes.running_bytes_max = RUNNING_BYTES_MAX.min(store.memory().bytes_max / MEMORY_SHARE);
        self.large_writes.waiting.push_back(Waiting { call, need, bytes, due_ms: cx.now.monotonic_ms + PATIENCE_MS });
    }

    /// Declines the large writes that are overdue, and starts those that fit.
    pub(super) fn advance_large_writes(&mut self, cx: &mut Cx<'_>) {
        while let Some(overdue) = self.large_writes.waiting.pop_front_if(|first| first.due_ms <= cx.now.monotonic_ms) {
            let message = format!("{} has too many writes of large values in flight: try again shortly", cx.cluster.config().name);
            self.in_flight.decline(cx, overdue.call, Failure::new(FailureKind::Overloaded, message));
        }

        while self.large_writes.may_start(self.in_flight.large_bytes())
            && let Some(Waiting { mut call, need, bytes, .. }) = self.large_writes.waiting.pop_front()
        {
            self.in_flight.add_large_bytes(&mut call, bytes);
            self.lock_waits.new.push((call, need));
        }
    }
}

/// The size of the stored value, if it is large and the operation rewrites or returns it.
fn large_bytes(store: &Store, partition: PartitionId, operation: &KeyOperation) -> Option<usize> {
    mutant!(LargeWritesUnpaced, return None);
    let uses_value = operation.wants_value || matches!(operation.mutation, Some(Mutation::Expire(_) | Mutation::Append(_)));
    if !uses_value || !operation.path.is_empty() {
        return None;
    }

    let cost = store.read_cost(partition, &operation.key, LookupHint::default());
    if cost < LARGE_READ_COST_MIN {
        return None;
    }
    Some(if store.is_collection(partition, &operation.key) { cost } else { REPLY_BYTES_PER_COST * cost })
}
