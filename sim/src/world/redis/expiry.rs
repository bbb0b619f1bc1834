//! Clients that each change the members and expiries of their own keys, one command at a time.

use super::connection::Connection;
use super::{Frontend, native, violation};
use crate::oracle::redis::expiry::{Circumstances, Model};
use crate::oracle::redis::{OK, Outcome};
use crate::plan::EPOCH_MS;
use crate::rng::SimRng;
use crate::workload::redis::Request;
use crate::workload::redis::expiry::{KeyType, NEAR_MS_MAX, Step};
use crate::world::World;
use crate::world::tasks::Task;
use henge::unstable::ops::Change;
use henge::unstable::redis::Response;
use std::cell::Cell;
use std::rc::Rc;

/// How a step is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Plain,
    InBlock,
}

impl World {
    /// Adds a key, and returns its number.
    pub(crate) fn add_expiring_key(&mut self, key: String, key_type: KeyType) -> usize {
        self.redis.models.push(Model::new(key, key_type));
        self.redis.models.len() - 1
    }

    /// The true time in Unix milliseconds.
    pub(crate) fn true_wall_ms(&self) -> u64 {
        EPOCH_MS + self.time / 1_000
    }

    pub(super) fn start_random_expiry_step(
        &mut self,
        client: usize,
        node: usize,
        rng: &mut SimRng,
        on_end: impl FnOnce(&mut World) + 'static,
    ) {
        let current = self.redis.current_models.get(&client).copied();
        let model = current.filter(|model| !self.redis.models[*model].is_closed() && rng.chance(0.95));
        let model = model
            .unwrap_or_else(|| self.add_expiring_key(format!("expiring{}", self.redis.models.len()), *rng.pick(&KeyType::ALL)));
        self.redis.current_models.insert(client, model);
        let step = Step::draw(self.redis.models[model].key_type, self.true_wall_ms(), rng);
        self.start_expiry_step(model, node, step, if rng.chance(0.2) { Form::InBlock } else { Form::Plain }, on_end);
    }

    /// Sends a step to a peer, and checks its outcome.
    pub(crate) fn start_expiry_step(
        &mut self,
        model: usize,
        node: usize,
        step: Step,
        form: Form,
        on_end: impl FnOnce(&mut World) + 'static,
    ) {
        let Model { key, key_type, .. } = &self.redis.models[model];
        let (key, key_type, start_ms) = (key.clone(), *key_type, self.true_wall_ms());
        let result = Rc::new(Cell::new(None));
        let (slot, sent) = (result.clone(), step.clone());
        let body = async move |task: Task| {
            let frontend = Frontend::new(task);
            let response = send(&frontend, &key, key_type, sent, form).await;
            slot.set(Some((response.into(), frontend.has_hinted_write.get())));
        };
        self.spawn_then(node, body, move |world| {
            let (outcome, is_hinted) = result.take().unwrap_or((Outcome::Unknown, false));
            world.record_expiry_step(model, &step, &outcome, Circumstances { start_ms, end_ms: world.true_wall_ms(), is_hinted });
            on_end(world);
        });
    }

    fn record_expiry_step(&mut self, model: usize, step: &Step, outcome: &Outcome, circumstances: Circumstances) {
        let model = &mut self.redis.models[model];
        let result = model.record(step, outcome, circumstances);
        // A lost disk may have held the only record that a member was replaced.
        if self.disks_lost == 0 {
            self.violations.extend(violation(&model.key, result));
        }
    }

    /// Waits until the near expiries have passed, and reads every key.
    pub(super) fn audit_expiring_keys(&mut self) {
        if self.redis.models.is_empty() {
            return;
        }
        self.run_to(self.time + NEAR_MS_MAX * 1_000);
        for model in 0..self.redis.models.len() {
            let (Model { key, key_type, .. }, start_ms) = (&self.redis.models[model], self.true_wall_ms());
            let Some(response) = self.read_converged(&key.clone(), *key_type) else { return };
            let circumstances = Circumstances { start_ms, end_ms: self.true_wall_ms(), ..Circumstances::default() };
            self.record_expiry_step(model, &Step::ReadMembers, &Outcome::Replied(response), circumstances);
        }
    }
}

async fn send(frontend: &Frontend, key: &str, key_type: KeyType, step: Step, form: Form) -> Response {
    let mut connection = Connection::new(frontend);
    match (step.command(key, key_type), step) {
        (Some(command), _) if form == Form::Plain => connection.send(command).await,
        (Some(command), _) => match connection.send(Request::Block(vec![command])).await {
            Response::Array(mut replies) if replies.len() == 1 => replies.remove(0),
            failure => failure,
        },
        (None, Step::AddUntil(name, value, expiry_ms)) => {
            let change = match key_type {
                KeyType::Set => Change::Elements { path: String::new(), add: vec![name.into()], remove: Vec::new() },
                _ => Change::Set { path: name, json: format!("\"{value}\"").into() },
            };
            native::write_until(frontend, key, change, expiry_ms).await.map_or_else(Response::from, |()| OK)
        }
        (None, step) => unreachable!("{step:?} has a command"),
    }
}
