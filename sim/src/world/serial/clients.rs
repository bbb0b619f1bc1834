//! The clients of the serial database. Each turn sends one random request to a random peer.

use super::worker::{Worker, write_reply};
use super::{HOLD_TIMEOUT, SECOND};
use crate::oracle::Violation;
use crate::oracle::redis::{OK, Outcome};
use crate::oracle::serial::{Count, History, LeaseRead, Pop, Push, Refusal};
use crate::plan::schedule::Kind;
use crate::plan::serial::{CacheScope, SerialPlan};
use crate::workload::redis::Request;
use crate::world::redis::Connection;
use crate::world::tasks::Task;
use crate::world::turns::long_increment;
use crate::world::{Event, World};
use henge::unstable::redis::Response;
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

const CLIENTS: usize = 3;
/// A key with the first TTL expires within a run, and one with the second only by a wrong clock.
const TTLS_MS: [u64; 2] = [500, 1_800_000];
/// The TTLs beside a cache without a prefix, which spares only the keys that may be the locks of jobs.
const LOCK_TTLS_MS: [u64; 2] = [500, 30_000];
/// Longer than a waiter's patience while an owner is down (microseconds).
const WORK_MIN: u64 = 400_000;

/// Changes of a stream, a sorted set and a set, which the audit compares between the copies. `#` stands for a digit.
const CHANGES: [&str; 14] = [
    "XADD log * field #",
    "XADD log MAXLEN 6 * field #",
    "XGROUP CREATE log group 0 MKSTREAM",
    "XREADGROUP GROUP group reader# COUNT 2 STREAMS log >",
    "XREADGROUP GROUP group reader# BLOCK 200 STREAMS log >",
    "XAUTOCLAIM log group reader# 100 0 COUNT 1",
    "EVAL return(redis.call('XACK','log','group',redis.call('XPENDING','log','group')[2]or'0-1')) 0",
    "ZADD board # member# 5 other#",
    "ZADD board GT # member1",
    "ZINCRBY board 0.# member#",
    "ZUNIONSTORE totals 2 totals board",
    "BZPOPMAX board 0.2",
    "SADD tags tag# other#",
    "SPOP tags 2",
];
/// Changes that must also work while memory is full.
const REMOVALS: [&str; 5] = ["SPOP tags", "ZPOPMIN board", "ZREM board member#", "XTRIM log MAXLEN #", "DEL totals"];

pub(super) struct Client {
    pub connection: Connection,
    pub task: Task,
    pub history: Rc<RefCell<History>>,
}

impl World {
    pub(in crate::world) fn start_serial_clients(&mut self) {
        self.schedule_lone_fault();
        for _ in 0..if self.plan.has_serial_clients { CLIENTS } else { 0 } {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| "client of the serial database".into());
                self.serial.clients.push(injection.rng);
                self.schedule_serial_client(self.serial.clients.len() - 1);
            }
        }
        self.start_cache_clients();
        self.start_field_clients();
        self.start_tracking_clients();
    }

    fn schedule_serial_client(&mut self, client: usize) {
        let idle = self.idle_until.saturating_sub(self.time).min(20 * SECOND);
        let pause = self.serial.clients[client].log_uniform(5_000, SECOND);
        self.after(idle + pause, Event::Resume { client, step: World::run_serial_client });
    }

    fn run_serial_client(&mut self, client: usize) {
        if self.is_recovered {
            return;
        }

        let contacts = self.contacts();
        let node = *self.serial.clients[client].pick(&contacts);
        self.start_turn(node, move |world| world.schedule_serial_client(client));
    }

    pub(super) fn take_extra_turn(&mut self, node: usize) {
        if self.faults_active {
            self.start_turn(node, |_| {});
        }
    }

    fn start_turn(&mut self, node: usize, on_end: impl FnOnce(&mut World) + 'static) {
        let history = self.serial.history.clone();
        let lease = self.serial.leases.last().copied();
        let plan = self.plan.serial;
        let turn = self
            .serial_client(node, async move |connection, task| Client { connection, task, history }.take_turn(lease, plan).await);

        self.serial.busy_clients += 1;
        self.spawn_then(node, turn, move |world| {
            world.serial.busy_clients -= 1;
            on_end(world);
        });
    }
}

/// The first integer in a reply, which may be spelled as a string. A missing counter is 0.
fn number(response: &Response) -> Option<i64> {
    match response {
        Response::Integer(number) => Some(*number),
        Response::Bulk(text) => str::from_utf8(text).ok()?.trim_end_matches('.').parse().ok(),
        Response::Null => Some(0),
        Response::Array(items) => items.iter().find_map(number),
        _ => None,
    }
}

impl Client {
    /// `lease` is the latest key with a TTL.
    async fn take_turn(mut self, lease: Option<u64>, plan: SerialPlan) {
        let choice = self.task.rng().weighted(&[6, 4, 3, 1, 1, 2, 2, 1, 3, 3, 8, 2, 2, 3]);
        match choice {
            0 => self.push().await,
            1 => _ = self.pop("RPOP jobs", true).await,
            2 => _ = self.pop("BRPOP jobs 0.5", true).await,
            3 => _ = self.increment("INCR count".to_string().into()).await,
            4 => _ = self.increment("EVAL return(redis.call('INCR','count')) 0".to_string().into()).await,
            5 => self.increment_with_watch().await,
            6 => _ = self.read_count("GET count").await,
            7 => _ = self.read_count("EVAL return(redis.call('GET','count')) 0").await,
            9 if let Some(lease) = lease => self.read_lease(lease).await,
            10 => self.change_collection().await,
            11 => self.shrink_collection().await,
            12 if let Some(work_max) = plan.work_max => self.increment_slowly(work_max).await,
            13 => self.read_beside_increment().await,
            _ => self.create_lease(if plan.cache == Some(CacheScope::Volatile) { LOCK_TTLS_MS } else { TTLS_MS }).await,
        }
    }

    async fn send(&mut self, request: impl Into<Request>) -> (Range<u64>, Outcome) {
        let start = self.task.true_time();
        let response = self.task.send_timed(&mut self.connection, request).await;
        (start..self.task.true_time(), response.into())
    }

    /// Sends a command that needs no memory.
    pub async fn remove(&mut self, command: &str) -> (Range<u64>, Outcome) {
        let start = self.task.true_time();
        let response = self.task.send_timed(&mut self.connection, command.to_string()).await;

        let time = self.task.true_time();
        if let Response::Error(error) = &response {
            self.history.borrow_mut().refused_removals.push(Refusal { time, error: error.to_string() });
        }
        (start..time, response.into())
    }

    fn draw_command(&self, templates: &[&str]) -> String {
        let mut rng = self.task.rng();
        rng.pick(templates).replace('#', &rng.below(10).to_string())
    }

    /// The reply of a pop is dropped, so its member returns.
    async fn change_collection(&mut self) {
        let command = self.draw_command(&CHANGES);
        if let (_, Outcome::Replied(Response::Error(error))) = self.send(command.clone()).await {
            let error = error.to_string();
            assert!(error.contains("NOGROUP") || error.contains("BUSYGROUP"), "{command} has replied {error}");
        }
    }

    async fn shrink_collection(&mut self) {
        let command = self.draw_command(&REMOVALS);
        if let (_, Outcome::Replied(Response::Held(_, receipt))) = self.remove(&command).await {
            write_reply(receipt, self.task.true_time()).settle(&Worker::Present);
        }
    }

    async fn increment_slowly(&mut self, work_max: u64) {
        let request = self.task.rng().next_u64();
        let length = self.task.rng().between(WORK_MIN, work_max);
        self.increment(long_increment("count", request, length).into()).await;
    }

    pub async fn read_count(&mut self, command: &str) -> Option<i64> {
        let (during, outcome) = self.send(command.to_string()).await;
        self.record_read(during, outcome)
    }

    fn record_read(&self, during: Range<u64>, outcome: Outcome) -> Option<i64> {
        let Outcome::Replied(reply) = outcome else { return None };
        let value = number(&reply).unwrap_or_else(|| panic!("a read of the counter has replied {reply:?}"));
        self.history.borrow_mut().counts.push(Count { during, value, is_increment: false });
        Some(value)
    }

    async fn increment(&mut self, request: Request) -> Push {
        self.history.borrow_mut().possible_increments += 1;
        let (during, outcome) = self.send(request).await;
        self.record_increment(during, outcome)
    }

    fn record_increment(&self, during: Range<u64>, outcome: Outcome) -> Push {
        match outcome {
            Outcome::Unknown => Push::Unknown,
            Outcome::Refused | Outcome::Replied(Response::NullArray) => {
                self.history.borrow_mut().possible_increments -= 1;
                Push::Refused
            }
            Outcome::Replied(reply) => {
                let value = number(&reply).unwrap_or_else(|| panic!("an increment has replied {reply:?}"));
                self.history.borrow_mut().counts.push(Count { during, value, is_increment: true });
                Push::Acknowledged(value)
            }
        }
    }

    /// Pipelines a read and an increment, in either order. The read must show the increment exactly if it comes second.
    async fn read_beside_increment(&mut self) {
        let reads_first = self.task.rng().chance(0.5);
        let pause = self.task.rng().log_uniform(1, 10_000) - 1;
        let commands = if reads_first { ["GET count", "INCR count"] } else { ["INCR count", "GET count"] };

        self.history.borrow_mut().possible_increments += 1;
        let start = self.task.true_time();
        let [first, second] = self.connection.send_apart(commands, pause).await;
        let during = start..self.task.true_time();

        let (read, increment) = if reads_first { (first, second) } else { (second, first) };
        let read = self.record_read(during.clone(), read.into());
        let (Some(value), Push::Acknowledged(count)) = (read, self.record_increment(during, increment.into())) else { return };
        self.task.effect(move |world| {
            world.stats.serial_pipelines += 1;
            if (value < count) != reads_first && !world.has_lost_majority(world.journal_partition()) {
                let what = format!("the pipeline {commands:?} has read {value}, and counted to {count}");
                world.violations.push(Violation::new("serial", what));
            }
        });
    }

    async fn increment_with_watch(&mut self) {
        self.send("WATCH count".to_string()).await;
        let Some(value) = self.read_count("GET count").await else { return };

        let pause = self.task.rng().log_uniform(1_000, SECOND / 2);
        self.task.wait(pause).await;
        self.increment(Request::Block(vec![format!("SET count {}", value + 1), "GET count".into()])).await;
    }

    /// Some jobs take several entries.
    async fn push(&mut self) {
        let job = self.history.borrow().pushes.len();
        self.history.borrow_mut().pushes.push(Push::Unknown);

        let padding = ".".repeat(if self.task.rng().chance(0.1) { 700 } else { 0 });
        let push = self.increment(Request::Block(vec!["INCR count".into(), format!("LPUSH jobs {job}{padding}")])).await;
        self.history.borrow_mut().pushes[job] = push;
    }

    /// Returns whether there was a job, unless the command has failed. An unreliable client may leave, or be slow to read.
    pub async fn pop(&mut self, command: &str, is_unreliable: bool) -> Option<bool> {
        let (during, Outcome::Replied(reply)) = self.remove(command).await else { return None };
        let Response::Held(reply, receipt) = reply else { return Some(false) };
        let job = number(&reply).expect("a job is a number") as usize;

        if is_unreliable && self.task.rng().chance(0.1) {
            let delay = self.task.rng().log_uniform(10_000, 2 * HOLD_TIMEOUT);
            self.task.wait(delay).await;
        }

        let is_delivered = !is_unreliable || self.task.rng().chance(0.85);
        let confirmed_at = is_delivered.then(|| self.task.true_time());
        self.history.borrow_mut().pops.push(Pop { during, job, confirmed_at });
        if is_delivered {
            self.connection.on_pops_sent();
        }
        let worker = if is_delivered { Worker::Present } else { Worker::Gone };
        write_reply(receipt, self.task.true_time()).settle(&worker);
        Some(true)
    }

    async fn create_lease(&mut self, ttls_ms: [u64; 2]) {
        let lease = self.task.rng().next_u64();
        let ttl_ms = *self.task.rng().pick(&ttls_ms);
        let (during, outcome) = self.send(format!("SET lease{lease} 1 PX {ttl_ms}")).await;
        if outcome == Outcome::Replied(OK) {
            self.history.borrow_mut().lease_ends.insert(lease, during.start + 1_000 * ttl_ms);
            self.task.effect(move |world| world.serial.leases.push(lease));
        }
    }

    pub async fn read_lease(&mut self, lease: u64) {
        if let (during, Outcome::Replied(reply)) = self.send(format!("EXISTS lease{lease}")).await {
            self.history.borrow_mut().lease_reads.push(LeaseRead { during, lease, exists: reply == Response::Integer(1) });
        }
    }
}
