//! The clients that cache keys of the serial database, and one that changes and reads those keys at all peers.

use super::SECOND;
use super::tracker::{TICK, Tracker, observe};
use crate::oracle::redis::Outcome;
use crate::oracle::tracking::ClientCaches;
use crate::plan::schedule::Kind;
use crate::plan::serial::CACHE_PREFIX;
use crate::rng::SimRng;
use crate::workload::redis::DAY_MS;
use crate::world::tasks::Task;
use crate::world::{Event, World};
use henge::unstable::redis::Response;
use std::cell::RefCell;
use std::rc::Rc;

/// The longest that a cached value may stay stale while its peer runs: the peer may try for a second to confirm its copy.
pub(crate) const STALE_MAX: u64 = SECOND * 3 / 2;
/// The longest that a value may stay stale in a healthy cluster: a peek is due every 250 ms, and may wait as long for a notice.
pub(crate) const HEALTHY_STALE_MAX: u64 = SECOND * 3 / 4;

/// The first client writes, and the others cache.
const CLIENTS: usize = 3;
const KEYS: u64 = 4;
/// Bounds the cost of a run that takes long to heal.
const WRITER_TURNS_MAX: u64 = 200;

/// The state of the workload.
#[derive(Default)]
pub(super) struct Tracking {
    clients: Vec<SimRng>,
    writer_turns: u64,
    caches: Rc<RefCell<ClientCaches>>,
    /// The number of tracking connections so far.
    opened: usize,
    running_trackers: usize,
    /// True once the caches have been compared with the database.
    is_audited: bool,
}

/// The keys have the prefix of the database's own cache, so that they may be evicted.
fn name_of(key: u64) -> String {
    format!("{CACHE_PREFIX}page{key}")
}

fn draw_write(rng: &mut SimRng) -> String {
    let key = name_of(rng.below(KEYS));
    let value = rng.below(1_000_000);
    match rng.weighted(&[3, 2, 1]) {
        0 => format!("SET {key} {value} PX {DAY_MS}"),
        1 => format!("SET {key} {value} PX {}", rng.log_uniform(50, 2_000)),
        _ => format!("DEL {key}"),
    }
}

impl Tracker {
    /// Sends pipelines until a true time, or until the peer is about to restart. After healing, it only listens until the audit.
    async fn browse(mut self, until: u64) {
        let node = self.task.node;
        loop {
            let phase = self.task.query(move |world| {
                let is_over = if world.is_recovered { world.serial.tracking.is_audited } else { world.time >= until };
                (is_over || world.restarting == Some(node), world.is_recovered)
            });
            let (is_over, is_recovered) = phase.await;
            if !self.awaits_replies() {
                if is_over {
                    return;
                }
                if !is_recovered {
                    self.send_pipeline();
                }
            }

            let pause = self.task.rng().log_uniform(20_000, SECOND);
            self.listen(pause).await;
        }
    }

    /// Reads some keys that are not cached. A write or a blocking command may follow.
    fn send_pipeline(&mut self) {
        for key in (0..KEYS).map(name_of) {
            if !self.has_cached(&key) && self.task.rng().chance(0.5) {
                self.send(&format!("GET {key}"));
            }
        }

        let choice = self.task.rng().weighted(&[16, 3, 1]);
        match choice {
            0 => {}
            1 => {
                let write = draw_write(&mut self.task.rng());
                self.send(&write);
            }
            _ => self.send("BLPOP nothing 2"),
        }
    }
}

impl World {
    /// The body of a task that has a tracking connection to a peer's serial port. `options` are those of CLIENT TRACKING.
    pub(crate) fn tracking_client<F: AsyncFnOnce(Tracker)>(
        &mut self,
        node: usize,
        options: String,
        stale_max: u64,
        body: F,
    ) -> impl AsyncFnOnce(Task) + use<F> {
        self.serial.tracking.opened += 1;
        let id = self.serial.tracking.opened;
        let caches = self.serial.tracking.caches.clone();
        self.serial_client(node, async move |connection, task| {
            body(Tracker::open(id, connection, task, &options, caches, stale_max).await).await;
        })
    }

    /// The body of a task that sends a command without tracking, and shows its result to the tracking oracle.
    pub(crate) fn observing_client(&mut self, node: usize, command: String) -> impl AsyncFnOnce(Task) -> Response + use<> {
        let caches = self.serial.tracking.caches.clone();
        if command == "FLUSHDB" {
            caches.borrow_mut().announce_flush();
        }
        self.serial_client(node, async move |mut connection, task| {
            let sent_at = task.true_time();
            let reply = connection.send(command.clone()).await;
            observe(&mut caches.borrow_mut(), &command, &reply, sent_at, task.true_time());
            reply
        })
    }

    pub(crate) fn has_cached_values(&self) -> bool {
        !self.serial.tracking.caches.borrow().is_empty()
    }

    pub(super) fn start_tracking_clients(&mut self) {
        for _ in 0..if self.plan.serial.has_tracking { CLIENTS } else { 0 } {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| "client of tracked keys".into());
                self.serial.tracking.clients.push(injection.rng);
                self.schedule_tracking_client(self.serial.tracking.clients.len() - 1);
            }
        }
    }

    fn schedule_tracking_client(&mut self, client: usize) {
        let idle = self.idle_until.saturating_sub(self.time).min(20 * SECOND);
        let pause = self.serial.tracking.clients[client].log_uniform(20_000, SECOND);
        let step = if client == 0 { World::run_writer_of_tracked_keys } else { World::run_tracker };
        self.after(idle + pause, Event::Resume { client, step });
    }

    fn run_writer_of_tracked_keys(&mut self, client: usize) {
        if self.is_recovered || self.serial.tracking.writer_turns >= WRITER_TURNS_MAX {
            return;
        }
        self.serial.tracking.writer_turns += 1;

        let contacts = self.contacts();
        let rng = &mut self.serial.tracking.clients[client];
        let node = *rng.pick(&contacts);
        let command = if rng.chance(0.5) { draw_write(rng) } else { format!("GET {}", name_of(rng.below(KEYS))) };

        let turn = self.observing_client(node, command);
        self.serial.busy_clients += 1;
        self.spawn_then(
            node,
            async |task| _ = turn(task).await,
            move |world| {
                world.serial.busy_clients -= 1;
                world.schedule_tracking_client(client);
            },
        );
    }

    fn run_tracker(&mut self, client: usize) {
        if self.is_recovered {
            return;
        }

        let contacts = self.contacts();
        let rng = &mut self.serial.tracking.clients[client];
        let node = *rng.pick(&contacts);
        let until = self.time + rng.between(2 * SECOND, 10 * SECOND);
        let options = if rng.chance(0.3) { format!("ON BCAST PREFIX {CACHE_PREFIX}page") } else { "ON".into() };

        let session = self.tracking_client(node, options, self.stale_max(), async move |tracker| tracker.browse(until).await);
        self.serial.tracking.running_trackers += 1;
        self.spawn_then(node, session, move |world| {
            world.serial.tracking.running_trackers -= 1;
            world.schedule_tracking_client(client);
        });
    }

    fn stale_max(&self) -> u64 {
        let plan = &self.plan;
        let is_steady = plan.ring.is_none() && !plan.has_rolling_restarts && plan.serial.work_max.is_none();
        if plan.is_fault_free() && is_steady { HEALTHY_STALE_MAX } else { STALE_MAX }
    }

    /// Reads every key, and waits until each cache must agree with the results. Requires: the writer has ended.
    pub(super) fn audit_client_caches(&mut self) {
        if !self.plan.serial.has_tracking {
            return;
        }

        if !self.has_lost_majority(self.journal_partition()) {
            for key in (0..KEYS).map(name_of) {
                self.repeat_after_healing("a read of a tracked key", |world, node| {
                    let read = world.observing_client(node, format!("GET {key}"));
                    matches!(world.run_task(node, read)?.into(), Outcome::Replied(_)).then_some(())
                });
            }
            self.run_to(self.time + self.stale_max() + 2 * TICK);
        }

        self.serial.tracking.is_audited = true;
        self.wait_until("every tracking client has left", |world| world.serial.tracking.running_trackers == 0);
    }
}
