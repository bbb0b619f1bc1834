//! The copy of a serial database on which a batch of commands runs. It records their effects, which are committed afterwards.

use crate::broken::mutant;
use crate::evaluate::{evaluate_serial, typed};
use crate::limits::RESP_STAGED_MESSAGE_BYTES_MAX;
use crate::message::channel::Published;
use crate::message::operation::{Operation, OperationError, Outcome};
use crate::message::{self, Found, key_name};
use crate::ops::redis::response::Response;
use crate::serial::{Dataset, Effect, End, HoldId, Item, KeyChange, Record, Value};
use crate::vclock::PageRequest;
use bytes::Bytes;
use std::time::Duration;

/// The expired keys that one batch deletes without being asked for them.
const SWEPT_KEYS_MAX: usize = 1_000;

/// Its methods take keys as commands have them, with or without the prefix of their database.
pub(crate) struct Workspace {
    dataset: Dataset,
    effects: Vec<Effect>,
    effect_bytes: usize,
    /// Earlier states, each with its number of effects. The first has none.
    checkpoints: Vec<(Dataset, usize)>,
    /// If set, the next pop is held under this id.
    pub next_hold: Option<HoldId>,
    outputs: Outputs,
}

/// The results of a request, besides its effects and its reply.
#[derive(Default)]
pub(crate) struct Outputs {
    pub messages: Vec<Published>,
    message_bytes: usize,
    /// Set by a pop that is held.
    pub hold: Option<HoldId>,
    /// Set by a blocking command that has found nothing.
    pub wait: Option<Wait>,
}

/// How a blocked command waits for its keys.
pub(crate) struct Wait {
    /// `None` to wait forever.
    pub timeout: Option<Duration>,
    /// False if a key with this value cannot end the wait.
    pub is_ready: fn(Option<&Value>) -> bool,
    /// Replacements for the arguments that depend on when the wait began, by index.
    pub resolved: Vec<(usize, Bytes)>,
}

/// The state of a workspace between two commands.
#[derive(Clone, Copy)]
pub(crate) struct Savepoint {
    pub effects: usize,
    pub effect_bytes: usize,
    pub memory_bytes: usize,
    messages: usize,
}

impl Workspace {
    /// Time stands still at `time_ms`, in Unix milliseconds.
    pub(crate) fn new(mut dataset: Dataset, time_ms: u64) -> Workspace {
        dataset.time_ms = time_ms;
        let checkpoints = vec![(dataset.clone(), 0)];
        Workspace { dataset, effects: Vec::new(), effect_bytes: 0, checkpoints, next_hold: None, outputs: Outputs::default() }
    }

    pub(crate) fn time_ms(&self) -> u64 {
        self.dataset.time_ms
    }

    /// It may have expired keys.
    pub(crate) fn dataset(&self) -> &Dataset {
        &self.dataset
    }

    pub(crate) fn effects(&self) -> &[Effect] {
        &self.effects
    }

    pub(crate) fn effect_bytes(&self) -> usize {
        self.effect_bytes
    }

    /// Ends the batch, and returns its record and the dataset after it.
    pub(crate) fn finish(&mut self) -> (Record, Dataset) {
        (Record { time_ms: self.time_ms(), effects: std::mem::take(&mut self.effects) }, self.dataset.clone())
    }

    /// Deletes the key first if it has expired. Even a read then commits, or a peer with a slower clock would show the key again.
    pub(crate) fn item(&mut self, key: &Bytes) -> Option<&Item> {
        let time_ms = self.time_ms();
        if self.dataset.has_expired_keys(time_ms) && self.dataset.get(key_name(key))?.has_expired(time_ms) {
            self.change(key, KeyChange::Delete);
            mutant!(ExpiryUnlogged, self.effects.pop());
        }
        self.dataset.get(key_name(key))
    }

    /// Fails unless the key is missing or has the type that `view` accepts.
    pub(crate) fn get<T>(&mut self, key: &Bytes, view: fn(&Value) -> Option<&T>) -> Result<Option<&T>, OperationError> {
        typed(self.item(key), view)
    }

    /// A key as the commands on strings and expiries read it. Every collection appears as an empty set, which is not a string.
    pub(super) fn found(&mut self, key: &Bytes) -> Option<Found> {
        let item = self.item(key)?;
        let value = item.value.as_string().cloned().map_or(message::Value::Set(Default::default()), message::Value::Bytes);
        Some(Found {
            value: Some(value),
            conflicts: Vec::new(),
            hidden: 0,
            context: Bytes::new(),
            answered: 0,
            agreed: 0,
            dots: Default::default(),
            stood_in: 0,
            expiry_ms: item.expiry_ms.unwrap_or(0),
        })
    }

    /// The names in a page of the keys that start with `prefix`, and the last position of that page.
    pub(crate) fn page(&mut self, page: PageRequest, prefix: &[u8]) -> (Vec<Bytes>, u64) {
        let keys = self.dataset.keys().clone();
        let (indexes, last) = keys.page(page);

        let mut names = Vec::new();
        for (name, item) in keys.range(indexes).filter(|(name, _)| name.starts_with(prefix)) {
            if item.has_expired(self.time_ms()) {
                self.apply(Effect::Key(name.clone(), KeyChange::Delete));
            } else {
                names.push(name.clone());
            }
        }
        (names, last)
    }

    /// Runs an operation. Also returns the previous value, if the reply needs it.
    pub(super) fn run(&mut self, key: &Bytes, operation: &Operation) -> Result<(Outcome, Option<Found>), OperationError> {
        let time_ms = self.time_ms();
        let previous = if operation.returns_previous() { self.found(key) } else { None };
        let (outcome, changes) = evaluate_serial(operation, self.item(key), time_ms)?;
        for change in changes {
            self.change(key, change);
        }
        Ok((outcome, previous))
    }

    /// Requires: the change fits the key, as [`Workspace::item`] has returned it.
    pub(crate) fn change(&mut self, key: &Bytes, change: KeyChange) {
        let name = key_name(key);
        let is_idle =
            matches!(change, KeyChange::Delete) && self.dataset.get(name).is_none() && self.dataset.holds_of(name).is_empty();
        if !is_idle {
            self.apply(Effect::Key(key.slice_ref(name), change));
        }
    }

    pub(crate) fn apply(&mut self, effect: Effect) {
        self.dataset.apply(&effect).expect("the effect was computed on this dataset");
        self.effect_bytes += effect.bytes();
        if let Effect::Key(key, KeyChange::Patch { .. }) = &effect {
            // Every peer copies the whole string.
            self.effect_bytes += self.dataset.get(key).and_then(|item| item.value.as_string()).map_or(0, Bytes::len);
        }
        self.effects.push(effect);
    }

    pub(crate) fn flush(&mut self) {
        if !self.dataset.is_empty() {
            self.apply(Effect::Flush);
        }
    }

    /// Deletes the keys that have been expired for longest.
    pub(crate) fn sweep(&mut self) {
        for key in Vec::from_iter(self.dataset.expired_keys(self.time_ms()).take(SWEPT_KEYS_MAX).cloned()) {
            self.apply(Effect::Key(key, KeyChange::Delete));
        }
    }

    /// Removes elements from an end of a list or sorted set. Requires: it has that many.
    pub(crate) fn pop(&mut self, key: &Bytes, end: End, count: usize) {
        if count > 0 {
            let hold = self.next_hold.take();
            self.outputs.hold = self.outputs.hold.or(hold);
            self.change(key, KeyChange::Pop { end, count, hold });
        }
    }

    /// Makes the command wait, unless it is part of a block or script.
    pub(crate) fn wait(&mut self, wait: Wait) {
        self.outputs.wait = Some(wait);
    }

    /// Records a message to send after the commit.
    pub(crate) fn publish(&mut self, message: Published) -> Result<(), Response> {
        self.outputs.message_bytes += message.bytes();
        if self.outputs.message_bytes > RESP_STAGED_MESSAGE_BYTES_MAX {
            return Err(Response::error(format!("a block or script can publish at most {RESP_STAGED_MESSAGE_BYTES_MAX} bytes")));
        }

        self.outputs.messages.push(message);
        Ok(())
    }

    pub(crate) fn take_outputs(&mut self) -> Outputs {
        std::mem::take(&mut self.outputs)
    }

    pub(crate) fn savepoint(&self) -> Savepoint {
        Savepoint {
            effects: self.effects.len(),
            effect_bytes: self.effect_bytes,
            memory_bytes: self.dataset.memory_bytes(),
            messages: self.outputs.messages.len(),
        }
    }

    /// Replays the effects from the last checkpoint. With a clone in each savepoint, every command would copy the nodes it writes.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.outputs.messages.truncate(savepoint.messages);
        self.effects.truncate(savepoint.effects);
        self.effect_bytes = savepoint.effect_bytes;
        self.checkpoints.retain(|(_, effects)| *effects <= savepoint.effects);

        let (checkpoint, applied) = self.checkpoints.last().expect("the first checkpoint precedes every savepoint");
        self.dataset = checkpoint.clone();
        for effect in &self.effects[*applied..] {
            self.dataset.apply(effect).expect("it has been applied before");
        }
        self.checkpoints.push((self.dataset.clone(), savepoint.effects));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_deletes_the_expired_keys_that_it_would_list() {
        let mut workspace = Workspace::new(Dataset::default(), 10);
        for (name, expiry_ms) in [("job:live", 11), ("job:expired", 10), ("other", 10)] {
            workspace.change(&name.into(), KeyChange::Put("v".into()));
            workspace.change(&name.into(), KeyChange::Expire(Some(expiry_ms)));
        }
        workspace.finish();

        assert_eq!(workspace.page(PageRequest { from: 0, members: 9 }, b"job:"), (vec!["job:live".into()], u64::MAX));
        assert_eq!(workspace.effects(), [Effect::Key("job:expired".into(), KeyChange::Delete)]);
    }
}
