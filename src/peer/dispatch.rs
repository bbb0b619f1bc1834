//! Connects the subsystems: runs per-key tasks in order, and routes outgoing and loopback messages.

use super::replica::{Blocked, Task};
use super::{Now, Output, Peer};
use crate::message::{FailureKind, Fetched, Message, Position};
use crate::ring::{MemberId, PartitionId};
use crate::storage::{StoreError, Unread, Whereabouts};
use bytes::Bytes;
use smallvec::smallvec;

impl Peer {
    pub(super) fn run_in_order(&mut self, now: Now, partition: PartitionId, task: Task, outbox: &mut Vec<Output>) {
        if let Err(blocked) = self.replica.check_ready(partition, task.key()) {
            return self.on_blocked(now, partition, task, blocked, outbox);
        }
        let done = match &task {
            Task::Apply(from, apply, dedup_entry) => {
                let ack = self.try_apply(now, *from, (partition, Whereabouts::default()), apply, dedup_entry.as_deref());
                ack.map(|ack| self.acknowledge(*from, apply, ack))
            }
            Task::Fetch(from, fetch) => self.try_fetch(partition, *from, fetch, outbox),
            Task::Prepare(_, id) => self.try_resume_write(now, *id, outbox),
            Task::DeliverHint(_, id) => self.try_deliver_hint(now, *id, outbox),
            Task::Expire(key, by_ms) => self.replica.store_mut().expire(partition, key, *by_ms),
            Task::ApplyPulled(pull, taking) => self.try_apply_pulled(now, partition, *pull, taking),
            Task::Serve(key, answer, place) => self.try_serve(partition, key, *answer, *place, outbox),
        };
        if let Err(error) = done {
            self.on_blocked(now, partition, task, error.into(), outbox);
        }
    }

    /// Queues or rejects a task that cannot run now.
    #[cold]
    pub(super) fn on_blocked(&mut self, now: Now, partition: PartitionId, task: Task, blocked: Blocked, outbox: &mut Vec<Output>) {
        match blocked {
            Blocked::NotReady => self.replica.enqueue(partition, task),
            Blocked::Store(StoreError::Cold(location)) => {
                outbox.push(Output::Disk(self.replica.wait_for_record(partition, task, location)))
            }
            Blocked::Store(StoreError::Unreadable(reason)) => self.reject_task(now, task, &reason, outbox),
            Blocked::Store(StoreError::HintsFull) => {
                let name = &self.cluster.config().name;
                let reason = format!("hint storage on {name} is full; rejecting new hints");
                self.reject_task(now, task, &reason, outbox);
            }
        }
    }

    /// Resumes a key's tasks after a disk read.
    pub(super) fn on_record(&mut self, now: Now, ticket: u64, record: Result<(), Unread>, outbox: &mut Vec<Output>) {
        let Some(((partition, key), tasks)) = self.replica.release_read(ticket) else { return };
        match record {
            Ok(()) => tasks.into_iter().for_each(|task| self.run_in_order(now, partition, task, outbox)),
            Err(unread) if unread.is_damaged => self.repair_record(now, (partition, key), tasks, &unread.reason, outbox),
            Err(unread) => tasks.into_iter().for_each(|task| self.reject_task(now, task, &unread.reason, outbox)),
        }
    }

    pub(super) fn reject_task(&mut self, now: Now, task: Task, reason: &str, outbox: &mut Vec<Output>) {
        match task {
            Task::Apply(from, apply, _) => {
                self.reject_write(from, apply.operation, reason.to_string());
            }
            Task::Fetch(from, fetch) => {
                // Empty bytes mean that the key exists but is unreadable.
                let fetched =
                    Fetched { operation: fetch.operation, entry: Bytes::new(), mode: fetch.mode, complete: false, holding: None };
                self.respond(from, Message::Fetched(fetched), Default::default(), outbox);
            }
            Task::Prepare(_, id) => self.fail(id, FailureKind::Storage, reason.to_string(), 0, outbox),
            Task::DeliverHint(_, id) => self.on_hint_unreadable(now, id, reason),
            // The expired version stays hidden, and a later sweep retries.
            Task::Expire(..) => {}
            Task::ApplyPulled(pull, _) => self.reject_pulled(pull, reason.to_string()),
            Task::Serve(_, answer, place) => self.reject_serve(answer, place, outbox),
        }
    }

    /// Responds to a coordinator, possibly this peer, once the WAL is durable up to `after`.
    pub(super) fn respond(&mut self, to: MemberId, message: Message, after: Position, outbox: &mut Vec<Output>) {
        match to == self.cluster.me() {
            true => self.send_loopback(message, after),
            false => outbox.push(Output::Send { to: smallvec![to], message, after }),
        }
    }

    /// Queues a loopback message for delivery once the WAL is durable up to `after`.
    pub(super) fn send_loopback(&mut self, message: Message, after: Position) {
        match after <= self.released() {
            true => self.outgoing.loopback_mut().push(message),
            false => self.outgoing.loopback_mut().hold(message, after),
        }
    }

    /// Sends the batch's queued messages, and handles those addressed to this peer, until none is left. Coordinators only queue their
    /// messages, so that the writes of a batch are replicated together.
    pub(super) fn flush_messages(&mut self, now: Now, outbox: &mut Vec<Output>) {
        let durable = self.released();
        self.outgoing.loopback_mut().release(durable);
        loop {
            self.flush_effects(outbox);
            if self.outgoing.loopback().is_idle() {
                return;
            }
            while let Some(message) = self.outgoing.loopback_mut().pop() {
                self.on_message(now, self.cluster.me(), message, outbox);
            }
        }
    }

    /// Sends the messages queued by the state machines.
    #[inline]
    pub(super) fn flush_effects(&mut self, outbox: &mut Vec<Output>) {
        self.outgoing.flush(&self.cluster, &mut self.latency, self.now.monotonic_ms, outbox);
    }
}
