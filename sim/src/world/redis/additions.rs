//! Clients that add to shared keys, which are checked once they have converged, and scan those keys.

use super::connection::{Connection, Progress};
use super::{Frontend, native, violation};
use crate::oracle::redis::Outcome;
use crate::oracle::redis::additions::{Additions, check_scan};
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::workload::redis::expiry::{KeyType, Step};
use crate::world::World;
use crate::world::tasks::Task;
use henge::unstable::redis::Response;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const PREFIX: &str = "additions";

/// How clients add to a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Method {
    /// INCRBY, HSET or SADD.
    Command(KeyType),
    /// Compare-and-swap of a number.
    Swap,
    /// Merge patches of an array element, with or without a precondition.
    Patch { is_conditional: bool },
}

/// A key and its history.
pub(super) struct SharedKey {
    name: String,
    method: Method,
    additions: RefCell<Additions>,
    /// Whether a majority of its owners has acknowledged a write.
    must_be_listed: Cell<bool>,
}

impl SharedKey {
    fn end(&self, number: usize, outcome: Outcome, may_be_hinted: bool) {
        if matches!(outcome, Outcome::Replied(_)) && !may_be_hinted {
            self.must_be_listed.set(true);
        }
        self.additions.borrow_mut().end(number, outcome);
    }
}

impl World {
    pub(super) fn start_additions(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        match rng.weighted(&[8, 4, 4, 1, 4]) {
            0 => self.start_commands(node, rng, on_end),
            4 => self.start_read(node, rng, on_end),
            1 => self.start_native_addition(node, Method::Swap, on_end),
            2 => self.start_native_addition(node, Method::Patch { is_conditional: rng.chance(0.5) }, on_end),
            _ => self.start_scan(node, rng.between(1, 4) as u32, on_end),
        }
    }

    fn start_commands(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let pending =
            Vec::from_iter((0..rng.between(1, 4)).map(|_| self.begin_addition(Method::Command(*rng.pick(&KeyType::ALL)))));
        let requests =
            Vec::from_iter(pending.iter().map(|(key, number)| Request::from(key.additions.borrow().command(&key.name, *number))));
        let body = async move |task: Task| {
            let frontend = Frontend::new(task);
            let mut connection = Connection::new(&frontend);
            let record = move |index: usize, progress| {
                if let (Progress::Ended(response), (key, number)) = (progress, &pending[index]) {
                    key.end(*number, response.into(), false);
                }
            };
            connection.pipeline(&requests, record).await;
        };
        self.spawn_then(node, body, on_end);
    }

    /// Redis oracle: a read shows every addition that was acknowledged before it began.
    fn start_read(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let key_type = *rng.pick(&KeyType::ALL);
        let key = self.redis.shared_keys.iter().rfind(|key| key.method == Method::Command(key_type)).cloned();

        let body = async move |task: Task| {
            let Some((key, command)) = key.and_then(|key| Some((key.clone(), Step::ReadMembers.command(&key.name, key_type)?)))
            else {
                return;
            };
            let acknowledged = key.additions.borrow().acknowledged();
            let response = Connection::new(&Frontend::new(task.clone())).send(command).await;
            let Outcome::Replied(response) = response.into() else { return };

            task.effect(move |world| {
                if world.has_kept_majority(&key.name) {
                    world.violations.extend(violation(&key.name, key.additions.borrow().check_current(&response, &acknowledged)));
                }
            });
        };
        self.spawn_then(node, body, on_end);
    }

    /// False if a majority of the key's owners may have forgotten a write.
    fn has_kept_majority(&self, key: &str) -> bool {
        !self.disk_rolled_back && !self.has_lost_majority(self.partition_of(key.as_bytes()))
    }

    fn start_native_addition(&mut self, node: usize, method: Method, on_end: impl FnOnce(&mut World) + 'static) {
        let (key, number) = self.begin_addition(method);
        let body = async move |task: Task| {
            let frontend = Frontend::new(task);
            let outcome = match method {
                Method::Patch { is_conditional } => native::patch_element(&frontend, &key.name, number, is_conditional).await,
                _ => native::add_by_swap(&frontend, &key.name, Additions::amount(number)).await,
            };
            let is_acknowledged = matches!(outcome, Outcome::Replied(_));
            frontend.task.effect(move |world| world.stats.swaps_and_patches += u64::from(is_acknowledged));
            key.end(number, outcome, frontend.has_hinted_write.get());
        };
        self.spawn_then(node, body, on_end);
    }

    fn start_scan(&mut self, node: usize, page_keys: u32, on_end: impl FnOnce(&mut World) + 'static) {
        let required = self.redis.shared_keys.iter().filter(|key| key.must_be_listed.get());
        let mut required = Vec::from_iter(required.map(|key| key.name.clone()));
        let body = async move |task: Task| {
            let Ok(listed) = native::scan(&Frontend::new(task.clone()), PREFIX, page_keys).await else { return };
            task.effect(move |world| {
                required.retain(|key| !world.has_lost_majority(world.partition_of(key.as_bytes())));
                let known = Vec::from_iter(world.redis.shared_keys.iter().map(|key| key.name.clone()));
                world.stats.scans += 1;
                world.violations.extend(violation(PREFIX, check_scan(&listed, &required, &known)));
            });
        };
        self.spawn_then(node, body, on_end);
    }

    /// Returns the key that takes additions by this method, and the number of a new one.
    fn begin_addition(&mut self, method: Method) -> (Rc<SharedKey>, usize) {
        let keys = &mut self.redis.shared_keys;
        let open = keys.iter().position(|key| key.method == method && !key.additions.borrow().is_full());
        let index = open.unwrap_or_else(|| {
            let additions = RefCell::new(Additions::new(match method {
                Method::Command(key_type) => key_type,
                Method::Swap => KeyType::String,
                Method::Patch { .. } => KeyType::Hash,
            }));
            keys.push(Rc::new(SharedKey {
                name: format!("{PREFIX}{}", keys.len()),
                method,
                additions,
                must_be_listed: Cell::new(false),
            }));
            keys.len() - 1
        });
        let number = keys[index].additions.borrow_mut().begin();
        (keys[index].clone(), number)
    }

    pub(super) fn audit_additions(&mut self) {
        for key in self.redis.shared_keys.clone() {
            if let Some(response) = self.read_additions(&key)
                && !self.has_lost_majority(self.partition_of(key.name.as_bytes()))
            {
                // Only a counter has compactions.
                let may_count_twice = self.disks_lost > 0 && key.method != Method::Swap;
                self.violations.extend(violation(&key.name, key.additions.borrow().check(&response, may_count_twice)));
                if key.method == Method::Command(KeyType::String) && self.has_kept_majority(&key.name) {
                    self.violations.extend(violation(&key.name, key.additions.borrow().check_order()));
                }
            }
        }
    }

    fn read_additions(&mut self, key: &SharedKey) -> Option<Response> {
        match key.method {
            Method::Command(key_type) => self.read_converged(&key.name, key_type),
            Method::Swap => self.read_converged(&key.name, KeyType::String),
            Method::Patch { .. } => self.repeat_after_healing(&format!("a read of {}", key.name), |world, node| {
                let name = key.name.clone();
                world.run_task(node, async move |task| native::read_element(&Frontend::new(task), &name).await)?.ok()
            }),
        }
    }
}
