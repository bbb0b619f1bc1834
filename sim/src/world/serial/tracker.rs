//! A connection with CLIENT TRACKING, whose client caches each read until that is invalidated.

use crate::oracle::Violation;
use crate::oracle::redis::OK;
use crate::oracle::tracking::ClientCaches;
use crate::workload::redis::words;
use crate::world::redis::{Connection, Frontend};
use crate::world::tasks::Task;
use henge::unstable::ops::Runtime;
use henge::unstable::redis::{Invalidation, Invalidations, Queue, Response};
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

/// The interval at which a connection reports that its peer is running (microseconds).
pub(super) const TICK: u64 = 100_000;

/// The two ends of a tracking connection.
pub(crate) struct Tracker {
    id: usize,
    connection: Connection,
    pub(super) task: Task,
    /// Each command is tagged with its text and the time at which it was sent.
    queue: Queue<(String, u64)>,
    invalidations: Invalidations,
    is_broadcast: bool,
    caches: Rc<RefCell<ClientCaches>>,
    /// The longest that a value may stay stale while the peer runs (microseconds).
    stale_max: u64,
}

/// Tells the oracle which values a command has found or left. Each key must always be read with the same command.
pub(super) fn observe(caches: &mut ClientCaches, command: &str, reply: &Response, sent_at: u64, now: u64) {
    match words(command)[..] {
        _ if matches!(reply, Response::Error(_)) => {}
        ["GET" | "HGET", key, ..] => caches.observe(key, reply, sent_at, now),
        ["SET", key, value, ..] => caches.observe(key, &Response::Bulk(value.to_string().into()), sent_at, now),
        ["DEL", ref keys @ ..] => keys.iter().for_each(|key| caches.observe(key, &Response::Null, sent_at, now)),
        _ => {}
    }
}

impl Tracker {
    /// Turns tracking on for a connection. `options` are those of CLIENT TRACKING.
    pub(super) async fn open(
        id: usize,
        mut connection: Connection,
        task: Task,
        options: &str,
        caches: Rc<RefCell<ClientCaches>>,
        stale_max: u64,
    ) -> Tracker {
        assert_eq!(connection.send(format!("CLIENT TRACKING {options}")).await, OK);
        let invalidations = connection.invalidations().expect("the connection is tracking");
        let is_broadcast = options.contains("BCAST");
        Tracker { id, connection, task, queue: Queue::default(), invalidations, is_broadcast, caches, stale_max }
    }

    /// Adds a command to the pipeline. It starts once the client listens.
    pub fn send(&mut self, command: &str) {
        self.connection.enqueue(&mut self.queue, command, (command.to_string(), self.task.true_time()));
    }

    pub(super) fn has_cached(&self, key: &str) -> bool {
        self.caches.borrow().contains(self.id, key)
    }

    pub(super) fn awaits_replies(&self) -> bool {
        self.queue.unanswered() > 0
    }

    /// Receives replies and invalidations for at least this many microseconds.
    pub async fn listen(&mut self, length: u64) {
        let end = self.task.true_time() + length;
        while self.task.true_time() < end {
            self.tick(TICK.min(end - self.task.true_time())).await;
        }
    }

    async fn tick(&mut self, length: u64) {
        let end = self.task.true_time() + length;
        let started = self.monotonic();
        while self.task.true_time() < end {
            let until_due = self.invalidations.deadline().map(|deadline| deadline.saturating_sub(self.monotonic()));
            let patience = until_due.map_or(length, |rest| (rest.as_micros() as u64).max(1_000)).min(end - self.task.true_time());
            tokio::select! {
                biased;
                () = poll_fn(|context| self.queue.poll(context)) => {}
                () = poll_fn(|context| self.invalidations.poll(context)) => {}
                () = self.task.wait_up_to(patience, 0) => {}
            }
            self.receive();
        }

        // A pause counts as one tick at most, and a slow clock delays the peer's timers.
        let running_time = length.min((self.monotonic() - started).as_micros() as u64);
        let result = self.caches.borrow_mut().advance(self.id, running_time, self.task.true_time(), self.stale_max);
        self.report(result);
    }

    fn report(&self, result: Result<(), String>) {
        if let Err(what) = result {
            self.task.effect(move |world| {
                if !world.has_lost_majority(world.journal_partition()) {
                    world.violations.push(Violation::new("tracking", what));
                }
            });
        }
    }

    fn monotonic(&self) -> Duration {
        Frontend::new(self.task.clone()).monotonic()
    }

    /// Takes the replies and invalidations that the server would write now, in the server's order.
    fn receive(&mut self) {
        self.receive_invalidations();
        while let Some((reply, (command, sent_at))) = self.queue.take() {
            self.invalidations.on_reply();
            self.on_reply(&command, reply, sent_at);
            self.receive_invalidations();
        }
    }

    fn on_reply(&self, command: &str, reply: Response, sent_at: u64) {
        let mut caches = self.caches.borrow_mut();
        let now = self.task.true_time();
        observe(&mut caches, command, &reply, sent_at, now);
        if let ["GET" | "HGET", key, ..] = words(command)[..]
            && !matches!(reply, Response::Error(_))
        {
            caches.store(self.id, key, reply, now);
        }
    }

    fn receive_invalidations(&mut self) {
        let id = self.id;
        let now = self.monotonic();
        for invalidation in self.invalidations.take_due(self.queue.unanswered(), || now) {
            let mut caches = self.caches.borrow_mut();
            let mut dropped = 0;
            match &invalidation {
                Invalidation::Keys(keys) => {
                    for key in keys {
                        dropped += u64::from(caches.invalidate(id, &String::from_utf8_lossy(key)));
                    }
                }
                Invalidation::All => {
                    if !self.is_broadcast {
                        self.report(caches.check_null(id));
                    }
                    caches.clear(id);
                }
                Invalidation::RedirectBroken(_) => unreachable!("no simulated client redirects"),
            }

            self.task.effect(move |world| {
                world.stats.serial_invalidations += dropped;
                world
                    .trace
                    .event(world.time, format_args!("invalidate {id}"), || format!("Tracking client {id}: {invalidation:?}"));
            });
        }
    }
}

/// A client drops its cache with its connection, also if the peer dies.
impl Drop for Tracker {
    fn drop(&mut self) {
        self.caches.borrow_mut().clear(self.id);
    }
}
