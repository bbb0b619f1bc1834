//! HTTP clients that renew the expiry of whole documents, and add fields to them in the same request.

use super::{Frontend, native, violation};
use crate::oracle::redis::sessions::{Ending, Session, USER};
use crate::rng::SimRng;
use crate::world::World;
use crate::world::tasks::Task;
use henge::message::{Body, Expiry, Found, Value};
use henge::unstable::message::Reply;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The range of the TTLs that end during a run. Some end before the next request (milliseconds).
const SHORT_TTL_MS_MIN: u64 = 200;
const SHORT_TTL_MS_MAX: u64 = 4_000;

/// A key whose put has been acknowledged, and its renewals.
pub(super) struct SessionKey {
    key: String,
    session: RefCell<Session>,
}

impl World {
    pub(super) fn start_renewal(&mut self, node: usize, rng: &mut SimRng, on_end: impl FnOnce(&mut World) + 'static) {
        let short_ttl_ms = rng.log_uniform(SHORT_TTL_MS_MIN, SHORT_TTL_MS_MAX);
        let Some(open) = self.redis.sessions.iter().rfind(|open| !open.session.borrow().is_full()).cloned() else {
            return self.create_session(node, rng, short_ttl_ms, on_end);
        };
        let number = open.session.borrow_mut().begin();
        let expiry = match open.session.borrow().is_lasting {
            true => *rng.pick(&[Expiry::After(native::LONG_TTL_MS), Expiry::Never]),
            false => Expiry::After(short_ttl_ms),
        };

        let body = async move |task: Task| {
            let patch = Session::field(number).map_or("{}".to_string(), |field| format!(r#"{{"{field}":1}}"#));
            let result = native::renew(&Frontend::new(task.clone()), &open.key, patch, expiry).await;
            task.effect(move |world| match result {
                Ok(ending) => {
                    world.stats.renewals += u64::from(ending == Ending::Applied);
                    open.session.borrow_mut().end(number, ending);
                }
                Err(what) => world.violations.extend(violation(&open.key, Err(what))),
            });
        };
        self.spawn_then(node, body, on_end);
    }

    fn create_session(&mut self, node: usize, rng: &mut SimRng, ttl_ms: u64, on_end: impl FnOnce(&mut World) + 'static) {
        let key = format!("session{:x}", rng.next_u64());
        let session = RefCell::new(Session::new(rng.chance(0.6)));

        let body = async move |task: Task| {
            let document = Body::Json(format!(r#"{{"{USER}":1}}"#).into());
            if native::put(&Frontend::new(task.clone()), &key, document, Expiry::After(ttl_ms)).await.is_ok() {
                task.effect(move |world| world.redis.sessions.push(Rc::new(SessionKey { key, session })));
            }
        };
        self.spawn_then(node, body, on_end);
    }

    pub(super) fn audit_sessions(&mut self) {
        if !self.redis.sessions.is_empty() {
            self.run_to(self.time + (SHORT_TTL_MS_MAX + 2 * self.plan.skew_ms_max) * 1_000);
        }

        for open in self.redis.sessions.clone() {
            let Some(reply) = self.read_siblings(&open.key, "") else { return };
            if !self.has_lost_majority(self.partition_of(open.key.as_bytes())) {
                let fields = fields_of(&reply).ok_or_else(|| format!("a session has become {reply:?}"));
                self.violations.extend(violation(&open.key, fields.and_then(|fields| open.session.borrow().check(&fields))));
            }
        }
    }
}

fn fields_of(reply: &Reply) -> Option<BTreeSet<String>> {
    match reply {
        Reply::Missing(_) => Some(BTreeSet::new()),
        Reply::Found(Found { value: Some(Value::Json(json)), .. }) => {
            let fields: BTreeMap<String, u64> = serde_json::from_slice(json).ok()?;
            (!fields.is_empty()).then(|| fields.into_keys().collect())
        }
        _ => None,
    }
}
