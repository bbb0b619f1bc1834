//! Native clients that increment integers which a put has written.

use super::{Connection, Frontend, native, violation};
use crate::oracle::redis::Outcome;
use crate::oracle::redis::additions::Additions;
use crate::rng::SimRng;
use crate::workload::redis::expiry::KeyType;
use crate::world::World;
use crate::world::tasks::Task;
use henge::message::{Body, Expiry, Found, Value};
use henge::unstable::message::Reply;
use henge::unstable::redis::Response;
use std::cell::RefCell;
use std::rc::Rc;

/// Each value with the path of its integer.
fn forms() -> [(Body, &'static str); 3] {
    [(Body::Bytes("0".into()), ""), (Body::Json("0".into()), ""), (Body::Json(r#"{"n":0,"other":"x"}"#.into()), "n")]
}

/// A key whose put has been acknowledged, and its increments.
pub(super) struct Number {
    key: String,
    path: &'static str,
    additions: RefCell<Additions>,
}

impl World {
    pub(super) fn start_increment(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let Some(number) = self.redis.numbers.iter().find(|number| !number.additions.borrow().is_full()).cloned() else {
            return self.create_number(node, rng, on_end);
        };
        let index = number.additions.borrow_mut().begin();
        let amount = Additions::amount(index);

        // Under faults the number may get a counter as its sibling, and a Redis command would keep only the winner.
        let is_redis = self.plan.is_fault_free() && rng.chance(0.3);
        let expiry = (self.has_lasting_ttls() && rng.chance(0.2)).then_some(Expiry::After(native::LONG_TTL_MS));
        let may_fail = !self.plan.is_fault_free() || self.plan.ring.is_some();

        let body = async move |task: Task| {
            let frontend = Frontend::new(task);
            let Number { key, path, additions } = &*number;
            let outcome = if is_redis {
                let command =
                    if path.is_empty() { format!("INCRBY {key} {amount}") } else { format!("HINCRBY {key} {path} {amount}") };
                Connection::new(&frontend).send(command).await.into()
            } else {
                native::increment(&frontend, key, path, amount as i64, expiry).await
            };

            let is_acknowledged = matches!(outcome, Outcome::Replied(_));
            let result =
                if is_acknowledged || may_fail { Ok(()) } else { Err(format!("an increment ended as {outcome:?} without faults")) };
            let failure = violation(key, result);
            frontend.task.effect(move |world| {
                world.stats.integer_increments += u64::from(is_acknowledged);
                world.violations.extend(failure);
            });
            additions.borrow_mut().end(index, outcome);
        };
        self.spawn_then(node, body, on_end);
    }

    fn create_number(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let key = format!("number{:x}", rng.next_u64());
        let (value, path) = rng.pick(&forms()).clone();

        let body = async move |task: Task| {
            if native::put(&Frontend::new(task.clone()), &key, value, Expiry::Never).await.is_ok() {
                let additions = RefCell::new(Additions::new(KeyType::String));
                task.effect(move |world| world.redis.numbers.push(Rc::new(Number { key, path, additions })));
            }
        };
        self.spawn_then(node, body, on_end);
    }

    pub(super) fn audit_numbers(&mut self) {
        for number in self.redis.numbers.clone() {
            let Some(reply) = self.read_siblings(&number.key, number.path) else { return };
            if self.has_lost_majority(self.partition_of(number.key.as_bytes())) {
                continue;
            }

            let result = match &reply {
                Reply::Found(found)
                    if self.plan.is_fault_free() && !matches!(found.value, Some(Value::Bytes(_) | Value::Json(_))) =>
                {
                    Err(format!("without faults, an integer has become {found:?}"))
                }
                Reply::Found(found) if let Some(total) = total(found) => {
                    number.additions.borrow().check(&Response::Bulk(total.to_string().into()), self.disks_lost > 0)
                }
                _ => Err(format!("an integer has become {reply:?}")),
            };
            self.violations.extend(violation(&number.key, result));
        }
    }
}

/// The integer, plus the counter that a replica without it has started. After a lost disk, earlier values of the integer may be
/// siblings too.
fn total(found: &Found) -> Option<u64> {
    let mut integer = 0;
    let mut counter = 0;
    for value in found.value.iter().chain(found.conflicts.iter().flat_map(|conflict| &conflict.values)) {
        match value {
            Value::Bytes(digits) | Value::Json(digits) => integer = integer.max(str::from_utf8(digits).ok()?.parse().ok()?),
            Value::Counter(digits) => counter = str::from_utf8(digits).ok()?.parse().ok()?,
            _ => return None,
        }
    }
    Some(integer + counter)
}
