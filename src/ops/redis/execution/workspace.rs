//! The copy of a serial database on which a batch of commands runs. It records their effects, which are committed afterwards.

use super::events::Event;
use super::scratch::Scratch;
use super::tracked_reads::TrackedReads;
use super::wait::Wait;
use crate::base::btree::Size;
use crate::broken::mutant;
use crate::evaluate::{evaluate_serial, typed};
use crate::limits::RESP_STAGED_MESSAGE_BYTES_MAX;
use crate::message::channel::Published;
use crate::message::key_name;
use crate::message::operation::{Operation, OperationError};
use crate::ops::redis::monitor::ScriptCalls;
use crate::ops::redis::response::{CommandResult, Response};
use crate::serial::{Class, Dataset, Effect, End, Hold, HoldId, Item, ItemHeader, KeyChange, Members, Popped, Record, Value};
use crate::vclock::{CheckedTime, PageRequest};
use bytes::Bytes;

/// The expired keys that one batch deletes without being asked for them.
const SWEPT_KEYS_MAX: usize = 1_000;
/// The expired fields that one batch removes without being asked for them.
const SWEPT_FIELDS_MAX: usize = 4_000;
/// The reads that one batch notes for eviction. A script may make millions.
const HITS_MAX: usize = 4_096;
/// The copy of a smaller hold costs less than the clone of the dataset that would avoid it.
const LARGE_HOLD_BYTES: usize = 16 << 10;
/// The copy of a smaller item fits in the memory that is kept for entries in transit.
const LARGE_ITEM_BYTES: usize = 4 << 20;

/// A serial database while a batch runs on it. The methods take keys with or without the prefix of their database.
pub(crate) struct Workspace {
    dataset: Dataset,
    /// The result of the last lookup. Commands only borrow its item, so none can hold on to a value that it then changes.
    decoded: Option<Option<Item>>,
    decoded_name: Vec<u8>,
    effects: Vec<Effect>,
    effect_bytes: usize,
    /// The number of effects that delete an expired key.
    expired_keys: u64,
    /// Earlier states, each with its number of effects. The first has none.
    checkpoints: Vec<(Dataset, usize)>,
    /// If set, the next pop is held under this id.
    pub next_hold: Option<HoldId>,
    /// If set, the keys that commands have read are added, so that eviction can spare them.
    pub hits: Option<Vec<(Bytes, ItemHeader)>>,
    /// True if the running request notes its reads, for a client that caches them.
    pub tracks_reads: bool,
    /// True if the running request notes the commands of its scripts, for MONITOR.
    pub is_monitored: bool,
    /// The memory of the running request.
    pub scratch: Scratch,
    outputs: Outputs,
    /// The usual event of the running command.
    event: Event,
    /// The running command's last notification. A command that makes several changes of one kind has only one.
    notified: Option<(Event, Bytes)>,
}

/// The results of a request, besides its effects and its reply.
#[derive(Default)]
pub(crate) struct Outputs {
    pub messages: Vec<Published>,
    pub message_bytes: usize,
    /// Set by a pop that is held.
    pub hold: Option<HoldId>,
    /// Set by a blocking command that has found nothing.
    pub wait: Option<Wait>,
    pub lookups: Lookups,
    pub reads: TrackedReads,
    /// True if the request has found a key or a field expired. Its client has not asked for that effect.
    pub has_expired_data: bool,
    pub script_calls: ScriptCalls,
}

/// The keyspace hits and misses of one request.
#[derive(Clone, Copy, Default)]
pub(crate) struct Lookups {
    pub(super) hits: u64,
    pub(super) misses: u64,
}

impl Lookups {
    pub(super) fn plus(self, is_hit: bool) -> Lookups {
        Lookups { hits: self.hits + u64::from(is_hit), misses: self.misses + u64::from(!is_hit) }
    }
}

/// The state of a workspace between two commands.
#[derive(Clone, Copy)]
pub(crate) struct Savepoint {
    pub effects: usize,
    pub effect_bytes: usize,
    pub size: Size,
    messages: usize,
    expired_keys: u64,
}

impl Workspace {
    /// Time stands still at `time`, which decides expiries, new TTLs, stream ids and idle times.
    pub(crate) fn new(mut dataset: Dataset, time: CheckedTime) -> Workspace {
        dataset.time_ms = time.unix_ms();
        let checkpoints = vec![(dataset.clone(), 0)];
        Workspace {
            dataset,
            decoded: None,
            decoded_name: Vec::new(),
            effects: Vec::new(),
            effect_bytes: 0,
            expired_keys: 0,
            checkpoints,
            next_hold: None,
            hits: None,
            tracks_reads: false,
            is_monitored: false,
            scratch: Scratch::unlimited(),
            outputs: Outputs::default(),
            event: Event::DELETED,
            notified: None,
        }
    }

    pub(crate) fn time_ms(&self) -> u64 {
        self.dataset.time_ms
    }

    /// The current contents, which may include expired keys.
    pub(crate) fn dataset(&self) -> &Dataset {
        &self.dataset
    }

    /// The contents before the batch.
    pub(crate) fn committed(&self) -> &Dataset {
        &self.checkpoints[0].0
    }

    pub(crate) fn effects(&self) -> &[Effect] {
        &self.effects
    }

    pub(crate) fn effect_bytes(&self) -> usize {
        self.effect_bytes
    }

    pub(crate) fn expired_keys(&self) -> u64 {
        self.expired_keys
    }

    /// Ends the batch, and returns its record and the dataset after it.
    pub(crate) fn finish(&mut self) -> (Record, Dataset) {
        (Record { time_ms: self.time_ms(), effects: std::mem::take(&mut self.effects) }, self.dataset.clone())
    }

    /// First deletes the key, or those of its fields, that have expired. Even a read then commits, or a peer with a slower clock
    /// would show them again.
    pub(crate) fn item(&mut self, key: &Bytes) -> Option<&Item> {
        let time_ms = self.time_ms();
        if self.look_up(key_name(key))?.has_expired_data(time_ms) {
            self.expire_on_access(key.slice_ref(key_name(key)));
        }
        self.look_up(key_name(key))
    }

    #[cold]
    fn expire_on_access(&mut self, name: Bytes) {
        if self.has_key_expired(&name) {
            self.expire(name);
            mutant!(ExpiryUnlogged, self.effects.pop());
        } else {
            self.expire_fields(&name, usize::MAX);
            mutant!(FieldExpiryUnlogged, self.effects.pop());
        }
    }

    /// True if the key's own expiry has passed.
    fn has_key_expired(&mut self, name: &[u8]) -> bool {
        let time_ms = self.time_ms();
        self.look_up(name).is_some_and(|item| item.header().has_expired(time_ms))
    }

    fn look_up(&mut self, name: &[u8]) -> Option<&Item> {
        if self.decoded_name != name {
            self.decoded = None;
            name.clone_into(&mut self.decoded_name);
        }
        self.decoded.get_or_insert_with(|| self.dataset.get(name)).as_ref()
    }

    /// Fails unless the key is missing or has the type that `view` accepts.
    pub(crate) fn get<T>(&mut self, key: &Bytes, view: fn(&Value) -> Option<&T>) -> Result<Option<&T>, OperationError> {
        typed(self.item(key), view)
    }

    /// Records a keyspace hit or miss. A batch may run several times, so the statistics get it only with the request's reply.
    pub(crate) fn count_lookup(&mut self, key: &[u8]) {
        if self.tracks_reads {
            self.track(key_name(key));
        }

        let time_ms = self.time_ms();
        let Some(header) = self.look_up(key_name(key)).filter(|item| !item.has_expired(time_ms)).map(Item::header) else {
            self.outputs.lookups.misses += 1;
            return;
        };

        self.outputs.lookups.hits += 1;
        if let Some(hits) = &mut self.hits
            && hits.len() < HITS_MAX
        {
            hits.push((Bytes::copy_from_slice(key_name(key)), header));
        }
    }

    fn track(&mut self, name: &[u8]) {
        // The read sees the key after its expiry, so that effect must come first.
        let name = Bytes::copy_from_slice(name);
        self.item(&name);
        self.outputs.reads.push(self.effects.len(), name);
    }

    /// Notes a command of a script that is about to run.
    pub(crate) fn note_script_call(&mut self, args: &[Bytes]) {
        if self.is_monitored {
            self.outputs.script_calls.push(args);
        }
    }

    /// The names in a page of the keys that start with `prefix`, and the last position of that page.
    pub(crate) fn page(&mut self, page: PageRequest, prefix: &[u8]) -> (Vec<Bytes>, u64) {
        let dataset = self.dataset.clone();
        let (keys, last) = dataset.page(page);

        let mut names = Vec::new();
        for (name, header) in keys.filter(|(name, _)| name.starts_with(prefix)) {
            if header.has_expired(self.time_ms()) {
                self.expire(name);
            } else if !header.has_expiring_fields || self.item(&name).is_some() {
                names.push(name);
            }
        }
        (names, last)
    }

    /// Runs an operation, and returns its command's reply.
    pub(super) fn run(&mut self, key: &Bytes, operation: &Operation) -> CommandResult {
        let time_ms = self.time_ms();
        let mut previous = None;
        if operation.returns_previous() {
            self.count_lookup(key);
            previous = self.get(key, Value::as_string)?.cloned();
        }
        let (outcome, changes) = evaluate_serial(operation, self.item(key), time_ms)?;

        if matches!(operation, Operation::SetScoresIf(options, _) if options.increments) {
            self.name_event("zincr");
        }
        for change in changes {
            self.change(key, change);
        }
        Ok(if operation.returns_previous() { previous.map_or(Response::Null, Response::Bulk) } else { outcome.into() })
    }

    /// Begins a command whose changes usually have this event.
    pub(crate) fn begin_command(&mut self, event: Event) {
        self.scratch.begin_command();
        self.event = event;
        self.notified = None;
    }

    /// Gives the command's later changes another event of the same class.
    pub(crate) fn name_event(&mut self, name: &'static str) {
        self.event.name = name;
    }

    /// Reports the command's event for a key, even if the command has not changed it.
    pub(crate) fn report_event(&mut self, key: &Bytes) {
        self.notify(self.event, &key.slice_ref(key_name(key)));
    }

    /// Requires: the change fits the key, as [`Workspace::item`] has returned it.
    pub(crate) fn change(&mut self, key: &Bytes, change: KeyChange) {
        let name = key.slice_ref(key_name(key));
        if matches!(change, KeyChange::Delete) && self.look_up(&name).is_none() && self.dataset.holds_of(&name).is_empty() {
            return;
        }

        if self.dataset.notifications.is_enabled() {
            self.change_and_notify(name, change);
        } else {
            self.apply(Effect::Key(name, change));
        }
    }

    fn change_and_notify(&mut self, name: Bytes, change: KeyChange) {
        let usual_event = self.event;
        let before = self.look_up(&name).map(|item| &item.value);
        let existed = before.is_some();
        let event = usual_event.of_change(&change, before);
        let target = if let KeyChange::Rename(target) = &change { Some(target.clone()) } else { None };
        self.apply(Effect::Key(name.clone(), change));

        let exists = self.dataset.keys().contains(&name);
        if let Some(created) = target.as_ref().or((exists && !existed).then_some(&name)) {
            self.notify(Event::NEW, created);
        }
        if let Some(event) = event {
            self.notify(event, &name);
        }
        match target {
            Some(target) => self.notify(Event::RENAMED_TO, &target),
            None if existed && !exists => self.notify(Event::DELETED, &name),
            None => {}
        }
    }

    /// Deletes a key, and creates it again with these changes if there are any. That is one event.
    pub(crate) fn replace(&mut self, key: &Bytes, changes: Vec<KeyChange>) -> Result<(), Response> {
        if changes.is_empty() {
            self.item(key);
            self.change(key, KeyChange::Delete);
            return Ok(());
        }

        self.scratch.claim(changes.iter().map(KeyChange::bytes).sum())?;
        self.recreate(key, |workspace, name| {
            for change in changes {
                workspace.apply(Effect::Key(name.clone(), change));
            }
        });
        Ok(())
    }

    /// Like [`Workspace::replace`]. A large item is shared, so that a copy for which there is no room is never built.
    pub(crate) fn replace_with_item(&mut self, key: &Bytes, item: Item) -> Result<(), Response> {
        let changes = self.scratch.collect(item.changes(), KeyChange::shared_memory_bytes)?;
        if item.memory_bytes(key) < LARGE_ITEM_BYTES {
            return self.replace(key, changes);
        }

        self.recreate(key, |workspace, name| {
            for change in changes {
                workspace.record(Effect::Key(name.clone(), change));
            }
            workspace.decoded = None;
            workspace.dataset.insert(name, item);
        });
        Ok(())
    }

    fn recreate(&mut self, key: &Bytes, create: impl FnOnce(&mut Workspace, &Bytes)) {
        let is_new = self.item(key).is_none();
        let name = key.slice_ref(key_name(key));
        if !is_new {
            self.apply(Effect::Key(name.clone(), KeyChange::Delete));
        }
        create(self, &name);

        if is_new || self.event.recreates_key() {
            self.notify(Event::NEW, &name);
        }
        self.notify(self.event, &name);
    }

    fn expire(&mut self, name: Bytes) {
        self.apply(Effect::Key(name.clone(), KeyChange::Delete));
        self.notify(Event::EXPIRED, &name);
        self.expired_keys += 1;
        self.outputs.has_expired_data = true;
    }

    /// Removes up to this many expired fields of a hash, and returns their number.
    fn expire_fields(&mut self, name: &Bytes, count: usize) -> usize {
        let fields_before = self.count_fields(name);
        self.apply(Effect::Key(name.clone(), KeyChange::RemoveExpiredFields { time_ms: self.time_ms(), count }));
        self.outputs.has_expired_data = true;

        let fields_left = self.count_fields(name);
        self.notify(Event::FIELDS_EXPIRED, name);
        if fields_left == 0 {
            self.notify(Event::DELETED, name);
        }
        fields_before - fields_left
    }

    fn count_fields(&mut self, name: &[u8]) -> usize {
        self.look_up(name).and_then(|item| item.value.as_hash()).map_or(0, Members::len)
    }

    /// Deletes a key to free its memory. The event of one that has expired already says so.
    pub(crate) fn evict(&mut self, name: Bytes) {
        let time_ms = self.time_ms();
        if self.dataset.has_expired_keys(time_ms) && self.look_up(&name).is_some_and(|item| item.has_expired(time_ms)) {
            return self.expire_on_access(name);
        }
        self.apply(Effect::Key(name.clone(), KeyChange::Delete));
        self.notify(Event::EVICTED, &name);
    }

    fn notify(&mut self, event: Event, name: &Bytes) {
        let notifications = self.dataset.notifications;
        if !notifications.is_enabled() || !notifications.has(event.class) {
            return;
        }

        let notification = Some((event, name.clone()));
        if self.notified != notification || event.class == Class::Expired {
            self.notified = notification;
            self.apply(Effect::Notify { event: event.name.into(), key: name.clone() });
        }
    }

    pub(crate) fn apply(&mut self, effect: Effect) {
        if let Effect::Key(key, KeyChange::Patch { offset, bytes }) = &effect {
            // A short patch at a large offset makes every peer fill the gap.
            let length = self.look_up(key).and_then(|item| item.value.as_string()).map_or(0, Bytes::len);
            self.effect_bytes += (offset + bytes.len()).saturating_sub(length);
        }

        self.decoded = None;
        self.dataset.apply(&effect).expect("the effect was computed on this dataset");
        self.record(effect);
    }

    fn record(&mut self, effect: Effect) {
        self.effect_bytes += effect.bytes();
        self.effects.push(effect);
    }

    pub(crate) fn flush(&mut self) {
        if !self.dataset.is_empty() {
            self.apply(Effect::Flush);
        }
    }

    /// Deletes some of the expired keys and fields.
    pub(crate) fn sweep(&mut self) {
        self.sweep_with(SWEPT_FIELDS_MAX);
    }

    /// Like [`Workspace::sweep`], with another limit for the fields.
    pub(super) fn sweep_with(&mut self, mut fields_max: usize) {
        for key in self.dataset.expired_keys(self.time_ms(), SWEPT_KEYS_MAX) {
            if self.has_key_expired(&key) {
                self.expire(key);
            } else if fields_max > 0 {
                fields_max -= self.expire_fields(&key, fields_max);
            }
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

    /// Removes members from a set. Requires: it has them.
    pub(crate) fn pop_members(&mut self, key: &Bytes, members: Vec<Bytes>) {
        let Some(expiry_ms) = self.item(key).map(|item| item.expiry_ms).filter(|_| !members.is_empty()) else { return };
        self.change(key, KeyChange::RemoveMembers(members.clone()));

        if let Some(id) = self.next_hold.take() {
            self.outputs.hold = Some(id);
            let key = Bytes::copy_from_slice(key_name(key));
            self.apply(Effect::Hold(id, Hold { key, expiry_ms, popped: Popped::SetMembers(members) }));
        }
    }

    /// Puts the elements of a hold back, with the event of a command that would.
    pub(crate) fn return_popped(&mut self, hold: &Hold) {
        let before = (hold.bytes() >= LARGE_HOLD_BYTES).then(|| self.dataset.clone());
        self.begin_command(Event::of_return(&hold.popped));
        for change in hold.undo(&self.dataset) {
            self.change(&hold.key, change);
        }

        // The effects have stored copies. Keep the originals instead, since a running snapshot keeps those in memory anyway.
        if let Some(before) = before {
            self.decoded = None;
            self.dataset = before;
            self.dataset.put_back(hold);
            self.checkpoints.push((self.dataset.clone(), self.effects.len()));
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
            size: self.dataset.size(),
            messages: self.outputs.messages.len(),
            expired_keys: self.expired_keys,
        }
    }

    /// Replays the effects from the last checkpoint. With a clone in each savepoint, every command would copy the nodes it writes.
    pub(crate) fn roll_back(&mut self, savepoint: Savepoint) {
        self.outputs.messages.truncate(savepoint.messages);
        self.effects.truncate(savepoint.effects);
        self.effect_bytes = savepoint.effect_bytes;
        self.expired_keys = savepoint.expired_keys;
        self.checkpoints.retain(|(_, effects)| *effects <= savepoint.effects);

        let (checkpoint, applied) = self.checkpoints.last().expect("the first checkpoint precedes every savepoint");
        self.dataset = checkpoint.clone();
        self.decoded = None;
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
    fn a_large_job_returns_without_a_copy_and_as_its_effects_say() {
        let job = Bytes::from(vec![0; LARGE_HOLD_BYTES]);
        let hold = Hold { key: "jobs".into(), expiry_ms: Some(20), popped: Popped::Elements(End::Left, vec![job.clone()]) };
        let mut workspace = Workspace::new(Dataset::default(), CheckedTime::of_only_clock(10));
        let mut follower = workspace.dataset().clone();
        workspace.return_popped(&hold);
        workspace.roll_back(workspace.savepoint());

        let (record, dataset) = workspace.finish();
        for effect in &record.effects {
            follower.apply(effect).unwrap();
        }
        assert_eq!(follower, dataset);
        assert_eq!(dataset.get(b"jobs").unwrap().value.as_list().unwrap().at(0).as_ptr(), job.as_ptr());
    }

    #[test]
    fn a_sweep_removes_some_expired_fields_and_a_read_all_others_with_one_effect() {
        let key = Bytes::from("hash");
        let names = Vec::from_iter((0..2 * SWEPT_FIELDS_MAX).map(|number| Bytes::from(number.to_string())));
        let mut workspace = Workspace::new(Dataset::default(), CheckedTime::of_only_clock(10));
        workspace.change(&key, KeyChange::SetFields(names.iter().map(|name| (name.clone(), Bytes::new())).collect()));
        workspace.change(&key, KeyChange::ExpireFields(names[1..].iter().map(|name| (name.clone(), Some(10))).collect()));
        workspace.finish();

        workspace.sweep();
        assert_eq!(workspace.count_fields(&key), SWEPT_FIELDS_MAX);
        assert_eq!(workspace.get(&key, Value::as_hash).unwrap().unwrap().len(), 1);
        assert_eq!(workspace.effects().len(), 2);
        assert!(!workspace.dataset().has_expired_keys(u64::MAX - 1));
    }

    #[test]
    fn a_page_deletes_the_expired_keys_that_it_would_list() {
        let mut workspace = Workspace::new(Dataset::default(), CheckedTime::of_only_clock(10));
        for (name, expiry_ms) in [("job:live", 11), ("job:expired", 10), ("other", 10)] {
            workspace.change(&name.into(), KeyChange::Put("v".into()));
            workspace.change(&name.into(), KeyChange::Expire(Some(expiry_ms)));
        }
        workspace.finish();

        assert_eq!(workspace.page(PageRequest { from: 0, members: 9 }, b"job:"), (vec!["job:live".into()], u64::MAX));
        assert_eq!(workspace.effects(), [Effect::Key("job:expired".into(), KeyChange::Delete)]);

        workspace.change(&"hash".into(), KeyChange::SetFields(vec![("f".into(), "v".into())]));
        workspace.change(&"hash".into(), KeyChange::ExpireFields(vec![("f".into(), Some(10))]));
        assert_eq!(workspace.page(PageRequest { from: 0, members: 9 }, b"hash"), (Vec::new(), u64::MAX));
        assert_eq!(workspace.dataset().get(b"hash"), None);
    }
}
