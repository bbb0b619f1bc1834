//! The Redis workload, which runs the real commands of `henge`'s operations layer as tasks in the simulated peers.
//! Some of its clients also use the layer's compare-and-swap, patches, scans, increments, renewals, range operations,
//! queries and copies of a partition.

mod additions;
mod atomic;
mod backend;
mod channels;
mod connection;
pub(crate) mod copies;
mod disturbances;
mod expiry;
mod idioms;
mod inquiries;
pub(crate) mod native;
mod numbers;
mod queries;
mod races;
pub(crate) mod ranges;
mod sessions;
mod timeouts;

pub(crate) use backend::{Frontend, Listener};
pub(crate) use connection::Connection;
pub(crate) use expiry::Form;

use super::{Event, World};
use crate::idioms::ledger::Ledger;
use crate::oracle::Violation;
use crate::oracle::redis::Outcome;
use crate::oracle::redis::expiry::Model;
use crate::plan::schedule::Kind;
use crate::rng::SimRng;
use crate::workload::redis::expiry::{KeyType, Step};
use additions::SharedKey;
use atomic::Groups;
use channels::Channels;
use disturbances::Disturbances;
use henge::message::Quorum;
use henge::unstable::message::Reply;
use henge::unstable::redis::Response;
use numbers::Number;
use races::Races;
use ranges::DeletedTenant;
use sessions::SessionKey;
use std::collections::BTreeMap;
use std::rc::Rc;
use timeouts::Timeouts;

/// Racing clients start within this time of each other (microseconds).
const JITTER_MAX: u64 = 20_000;
/// A write without a context supersedes only older timestamps, so a client's commands are at least this far apart (microseconds).
const PAUSE_MIN: u64 = 3_000;
/// The pause of a client while all are nearly idle (microseconds).
const IDLE_PAUSE: u64 = 20_000_000;
/// Maximum attempts of a read after healing.
const TRIES_MAX: usize = 6;
/// The time between those attempts (microseconds).
const RETRY_DELAY: u64 = 200_000;

/// The time for the release of a lock to reach its server (microseconds).
const RELEASE_DELAY_MAX: u64 = 1_000_000;
/// The time for a server to drop a lock whose release was lost, or whose request was duplicated later (microseconds).
const LOST_RELEASE_DELAY_MAX: u64 = 60_000_000;

/// The state of the workload.
#[derive(Default)]
pub(super) struct Redis {
    clients: Vec<(Role, SimRng)>,
    /// The clients whose task has not ended.
    busy_clients: usize,
    /// By peer and incarnation.
    listeners: BTreeMap<(usize, u64), Rc<Listener>>,
    groups: Groups,
    races: Races,
    disturbances: Disturbances,
    channels: Channels,
    timeouts: Timeouts,
    ledger: Ledger,
    shared_keys: Vec<Rc<SharedKey>>,
    numbers: Vec<Rc<Number>>,
    sessions: Vec<Rc<SessionKey>>,
    tenants: Vec<DeletedTenant>,
    group: copies::GroupHistory,
    models: Vec<Model>,
    /// The model of each expiry client's current key.
    current_models: BTreeMap<usize, usize>,
}

#[derive(Clone, Copy, Debug)]
enum Role {
    Atomic,
    Adding,
    Expiry,
    Racing,
    /// Races only on plain keys, and reads them more often.
    PlainRacing,
    Idioms,
    Channels,
    Incrementing,
    Renewing,
    Ranging,
    /// Rewrites a group of keys in one transaction.
    Regrouping,
    /// Copies that group's partition, as a backup does.
    Copying,
    Querying,
}

fn violation(key: &str, result: Result<(), String>) -> Option<Violation> {
    result.err().map(|what| Violation::new("redis", format!("{key}: {what}")))
}

impl World {
    /// The listener of a peer's current process.
    pub(super) fn listener_of(&mut self, node: usize) -> Rc<Listener> {
        self.redis
            .listeners
            .entry((node, self.nodes[node].incarnation))
            .or_insert_with(|| Rc::new(Listener::new(node, &self.plan)))
            .clone()
    }

    pub(super) fn start_redis_clients(&mut self) {
        let Some(plan) = self.plan.redis else { return };
        // A plan without a period has only the frontend, and no clients.
        let has_copies = self.plan.has_native_values && plan.period > 0;
        let counts = [
            (Role::Atomic, plan.atomic_clients),
            (Role::Adding, plan.adding_clients),
            (Role::Expiry, plan.expiry_clients),
            (Role::Racing, plan.racing_clients),
            (Role::Idioms, if self.has_lasting_ttls() { 2 * plan.adding_clients } else { 0 }),
            (Role::Channels, if self.plan.has_web_clients && plan.racing_clients > 0 { 2 } else { 0 }),
            // Under faults the other racing clients prefer linearizable keys. Plain replies can be checked only with exact clocks.
            (Role::PlainRacing, if !plan.is_healthy && plan.adding_clients > 0 && self.plan.has_exact_clocks() { 3 } else { 0 }),
            (Role::Incrementing, if self.plan.has_native_values && plan.adding_clients > 0 { 3 } else { 0 }),
            (Role::Renewing, if self.plan.has_native_values && self.has_lasting_ttls() { plan.adding_clients } else { 0 }),
            (Role::Ranging, u64::from(self.plan.has_native_values && plan.adding_clients > 0)),
            (Role::Regrouping, if has_copies { 2 } else { 0 }),
            (Role::Copying, u64::from(has_copies)),
            (Role::Querying, u64::from(self.plan.has_native_values && plan.adding_clients > 0)),
        ];
        for role in counts.into_iter().flat_map(|(role, count)| (0..count).map(move |_| role)) {
            if let Some(injection) = self.schedule.next_injection(Kind::Client) {
                self.record(injection.name, |_| format!("Redis client: {role:?}"));
                self.redis.clients.push((role, injection.rng));
                self.schedule_redis_client(self.redis.clients.len() - 1);
            }
        }
        self.start_impatient_clients();
    }

    /// True if the guarantees of expiry hold. They need clocks within the tolerated minute.
    fn has_lasting_ttls(&self) -> bool {
        self.plan.redis.is_some_and(|redis| !redis.has_clock_faults)
    }

    fn schedule_redis_client(&mut self, client: usize) {
        let Some(plan) = self.plan.redis else { return };
        let (role, rng) = &mut self.redis.clients[client];
        let pause = match role {
            _ if self.time < self.idle_until => IDLE_PAUSE.min(self.idle_until - self.time + PAUSE_MIN),
            Role::Atomic | Role::Adding | Role::Idioms | Role::Incrementing | Role::Renewing => {
                plan.period - self.time % plan.period + rng.log_uniform(1, JITTER_MAX)
            }
            Role::Ranging | Role::Copying | Role::Querying => rng.log_uniform(plan.period, 4 * plan.period),
            Role::Regrouping => rng.log_uniform(PAUSE_MIN, 2 * plan.period),
            Role::Expiry => rng.log_uniform(PAUSE_MIN, 3 * plan.period),
            Role::Channels => rng.log_uniform(PAUSE_MIN, 2 * plan.period),
            Role::Racing => {
                plan.racing_period - self.time % plan.racing_period + rng.log_uniform(1, 8 * self.plan.network.delay_max)
            }
            Role::PlainRacing => {
                let period = plan.racing_period / 2;
                period - self.time % period + rng.log_uniform(1, 8 * self.plan.network.delay_max)
            }
        };
        self.after(pause, Event::Resume { client, step: World::run_redis_client });
    }

    fn run_redis_client(&mut self, client: usize) {
        if self.is_recovered {
            return;
        }
        let contacts = self.contacts();
        let (role, rng) = &mut self.redis.clients[client];
        let (role, node, rng) = (*role, *rng.pick(&contacts), &mut SimRng::new(rng.next_u64(), 0));
        self.redis.busy_clients += 1;
        let on_end = move |world: &mut World| {
            world.redis.busy_clients -= 1;
            world.schedule_redis_client(client);
        };
        match role {
            Role::Atomic => self.start_atomic_round(node, rng, on_end),
            Role::Adding => self.start_additions(node, rng, on_end),
            Role::Expiry => self.start_random_expiry_step(client, node, rng, on_end),
            Role::Racing => self.start_burst(node, rng, on_end),
            Role::PlainRacing => self.start_plain_turn(node, rng, on_end),
            Role::Channels => self.start_channel_turn(node, rng, on_end),
            Role::Idioms => self.start_ledger_request(node, rng, on_end),
            Role::Incrementing => self.start_increment(node, rng, on_end),
            Role::Renewing => self.start_renewal(node, rng, on_end),
            Role::Ranging => self.start_tenant(node, rng, on_end),
            Role::Querying => self.start_queries(node, rng, on_end),
            Role::Regrouping => self.start_regrouping(node, rng, on_end),
            Role::Copying => self.start_copy(node, rng, on_end),
        }
    }

    /// Waits for the clients, and checks the histories of conditional operations.
    pub(super) fn finish_redis_clients(&mut self) {
        self.wait_until("every Redis command has ended", |world| world.redis.busy_clients == 0);
        self.audit_atomic_groups();
        self.await_released_locks();
        self.audit_channels();
    }

    /// Checks the keys with plain writes. The replicas must have converged.
    pub(super) fn audit_plain_redis_keys(&mut self) {
        self.audit_additions();
        self.audit_expiring_keys();
        self.audit_races();
        self.audit_ledger();
        self.audit_numbers();
        self.audit_sessions();
        self.audit_tenants();
        self.audit_abandoned_writes();
    }

    /// Redis oracle: once all commands have ended, no peer serves, holds or waits for a lock.
    pub(super) fn await_released_locks(&mut self) {
        let limit = if self.plan.is_fault_free() { RELEASE_DELAY_MAX } else { LOST_RELEASE_DELAY_MAX };
        self.poll_until(limit, "redis", "every lock is released", |world| {
            world.nodes.iter().filter_map(|node| node.peer.as_ref()).all(|peer| peer.locks_in_use() == 0)
        });
    }

    /// Reads a whole key with a plain command.
    pub(super) fn read_converged(&mut self, key: &str, key_type: KeyType) -> Option<Response> {
        self.query_converged(Step::ReadMembers.command(key, key_type)?)
    }

    /// Reads a path of a converged key as a native client does. `None` only after a violation.
    pub(crate) fn read_siblings(&mut self, key: &str, path: &'static str) -> Option<Reply> {
        self.repeat_after_healing(&format!("a read of {key}"), |world, node| {
            let key = key.to_string();
            let reply = world
                .run_task(node, async move |task| native::read_siblings(&Frontend::new(task), &key, path, Quorum::Default).await)?;
            (!matches!(reply, Reply::Failed(_))).then_some(reply)
        })
    }

    fn query_converged(&mut self, command: String) -> Option<Response> {
        self.repeat_after_healing(&command, |world, node| {
            let command = command.clone();
            match world.run_task(node, async |task| Connection::new(&Frontend::new(task)).send(command).await)?.into() {
                Outcome::Replied(response) => Some(response),
                Outcome::Refused | Outcome::Unknown => None,
            }
        })
    }

    /// Makes an attempt at one member after the other, until it has a result. `None` only after a violation.
    pub(in crate::world) fn repeat_after_healing<T>(
        &mut self,
        what: &str,
        attempt: impl Fn(&mut World, usize) -> Option<T>,
    ) -> Option<T> {
        for node in self.contacts().into_iter().cycle().take(TRIES_MAX) {
            let result = attempt(self, node);
            if result.is_some() || !self.violations.is_empty() {
                return result;
            }
            self.run_to(self.time + RETRY_DELAY);
        }
        self.violations.push(Violation::new("redis", format!("{what} failed {TRIES_MAX} times after healing")));
        None
    }
}
