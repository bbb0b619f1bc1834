//! Sets and hashes that get a short TTL and then a long one or none, while all sites add to them with R = W = 1.

use super::{LOCAL, send_checked};
use crate::oracle::Violation;
use crate::oracle::redis::additions::Additions;
use crate::rng::SimRng;
use crate::workload::redis::expiry::KeyType;
use crate::world::World;
use crate::world::redis::Frontend;
use henge::unstable::redis::{Quorums, Response};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const PREFIX: &str = "extended";
const SHORT_TTL_MS: u64 = 4_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Permanent,
    /// A change of expiry is in flight, has failed or was too late, so members may expire.
    Uncertain,
    /// The key expires at this time (Unix milliseconds).
    Short(u64),
    Extended,
}

pub(super) struct ExpiringKey {
    name: String,
    key_type: KeyType,
    additions: RefCell<Additions>,
    stage: Cell<Stage>,
}

impl World {
    /// May send the next command for the current key, beside a client's own.
    pub(super) fn advance_expiring_key(&mut self, node: usize, rng: &mut SimRng) {
        if !self.plan.has_exact_clocks() || rng.chance(0.6) {
            return;
        }
        let keys = &mut self.sites.expiring_keys;
        if keys.last().is_none_or(|key| key.additions.borrow().is_full()) {
            let (name, key_type) = (format!("{PREFIX}{}", keys.len()), *rng.pick(&[KeyType::Set, KeyType::Hash]));
            let additions = RefCell::new(Additions::new(key_type));
            keys.push(Rc::new(ExpiringKey { name, key_type, additions, stage: Cell::new(Stage::Permanent) }));
        }
        let (key, short_ms) = (keys[keys.len() - 1].clone(), self.true_wall_ms() + SHORT_TTL_MS);
        self.sites.busy_clients += 1;
        let on_end = |world: &mut World| world.sites.busy_clients -= 1;
        let (command, next, deadline_ms) = match key.stage.get() {
            Stage::Permanent if rng.chance(0.3) => (format!("PEXPIREAT {} {short_ms}", key.name), Stage::Short(short_ms), short_ms),
            Stage::Short(end_ms) if rng.chance(0.2) => {
                (rng.pick(&["PERSIST #", "EXPIRE # 100000"]).replace('#', &key.name), Stage::Extended, end_ms)
            }
            _ => {
                let number = key.additions.borrow_mut().begin();
                let command = key.additions.borrow().command(&key.name, number);
                let add = async move |task| {
                    let response = send_checked(&Frontend::new(task), LOCAL, command).await;
                    key.additions.borrow_mut().end(number, response.into());
                };
                return self.spawn_then(node, add, on_end);
            }
        };
        key.stage.set(Stage::Uncertain);
        let change = async move |task| {
            let frontend = Frontend::new(task);
            let response = send_checked(&frontend, Quorums::default(), command).await;
            if response == Response::Integer(1) && frontend.task.query(|world| world.true_wall_ms()).await < deadline_ms {
                key.stage.set(next);
            }
        };
        self.spawn_then(node, change, on_end);
    }

    /// Site oracle: a key whose expiry was extended in time keeps every acknowledged addition beyond the old one.
    pub(super) fn audit_extended_keys(&mut self) {
        let keys = Vec::from_iter(self.sites.expiring_keys.iter().filter(|key| key.stage.get() == Stage::Extended).cloned());
        if !keys.is_empty() {
            self.run_to(self.time + SHORT_TTL_MS * 1_000);
        }
        for key in keys {
            if let Some(response) = self.read_converged(&key.name, key.key_type)
                && let Err(what) = key.additions.borrow().check(&response, false)
            {
                self.violations.push(Violation::new("site", format!("{} of {:?}: {what}", key.name, key.key_type)));
            }
        }
    }
}
