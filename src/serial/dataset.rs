//! The keys of one database.

use super::effect::{Effect, KeyChange, Mismatch};
use super::hold::{Hold, HoldId};
use super::item::{Item, ItemHeader};
use super::map::Map;
use super::members::{Member, Members};
use super::notifications::Notifications;
use super::value::Value;
use crate::base::btree::{Iter, Pass, Reader, Size, detached, detached_from_leaf};
use crate::broken::mutant;
use crate::vclock::{PageRequest, member_position};
use bytes::Bytes;
use std::iter::Peekable;
use std::ops::Range;

/// The effects that are yet to be applied.
pub(super) type Upcoming<'a> = Peekable<std::slice::Iter<'a, Effect>>;

/// The state of a serial database at one position of its journal. A clone takes constant time.
///
/// It has no clock: an expired key stays until an effect deletes it. So a peer with a slow clock cannot revive one.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Dataset {
    keys: Members<Item>,
    expiring_keys: usize,
    holds: Map<HoldId, Hold>,
    /// The time of the last batch, in Unix milliseconds.
    pub(crate) time_ms: u64,
    pub(crate) notifications: Notifications,
}

impl Dataset {
    /// The item may keep its whole leaf in memory, and a change of the key copies more while it exists.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Item> {
        self.keys.get(key)
    }

    pub(crate) fn keys(&self) -> &Members<Item> {
        &self.keys
    }

    pub(crate) fn holds(&self) -> &Map<HoldId, Hold> {
        &self.holds
    }

    /// The names and headers of some keys.
    pub(crate) fn headers(&self, indexes: Range<usize>) -> Iter<'_, (Bytes, ItemHeader)> {
        self.keys.0.range_as(indexes)
    }

    /// The keys of a page, and its last position.
    pub(crate) fn page(&self, page: PageRequest) -> (Iter<'_, (Bytes, ItemHeader)>, u64) {
        let (indexes, last) = self.keys.indexes_of(page);
        (self.headers(indexes), last)
    }

    pub(crate) fn holds_of(&self, key: &[u8]) -> Vec<HoldId> {
        let holds = self.holds.records(0..self.holds.len()).map(|mut record| (record.read(), record.slice()));
        holds.filter(|(_, held_key)| *held_key == key).map(|(id, _)| id).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.len() == 0 && self.holds.is_empty()
    }

    pub(crate) fn expiring_keys(&self) -> usize {
        self.expiring_keys
    }

    /// True if a key, or a field of one, has expired.
    pub(crate) fn has_expired_keys(&self, wall_ms: u64) -> bool {
        self.keys.0.has_expired(wall_ms)
    }

    /// Up to `count_max` keys that have expired or have expired fields, in the order of their expiries.
    pub(crate) fn expired_keys(&self, wall_ms: u64, count_max: usize) -> Vec<Bytes> {
        let mut records = self.keys.0.expired(wall_ms, count_max);
        records.sort_by_key(Reader::expiry_ms);
        records.into_iter().map(|mut record| Bytes::copy_from_slice(record.slice())).collect()
    }

    /// The size of the keys. Its memory differs a little between peers, since that depends on the order of the inserts.
    pub(crate) fn size(&self) -> Size {
        self.keys.0.size()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.size().memory_bytes
    }

    /// The memory of the holds. [`Dataset::memory_bytes`] omits it, so that a full database can be drained.
    pub(crate) fn held_bytes(&self) -> usize {
        self.holds.size().memory_bytes
    }

    /// Moves about `bytes_max` of the keys to new allocations, unless a clone shares them. Returns true once the pass has ended.
    pub(crate) fn defragment(&mut self, pass: &mut Pass, bytes_max: usize) -> bool {
        self.keys.0.defragment(pass, bytes_max, member_position)
    }

    /// After an error, the dataset must be discarded.
    pub(crate) fn apply(&mut self, effect: &Effect) -> Result<(), Mismatch> {
        self.apply_run(effect, &mut [].iter().peekable())
    }

    /// Applies an effect, and those of the next ones that need no search of their own: further changes of the same value, or the
    /// releases of neighbouring holds.
    pub(super) fn apply_run<'a>(&mut self, effect: &'a Effect, upcoming: &mut Upcoming<'a>) -> Result<(), Mismatch> {
        match effect {
            Effect::Flush => *self = Dataset { time_ms: self.time_ms, notifications: self.notifications, ..Dataset::default() },
            Effect::Key(key, KeyChange::Delete) => self.delete(key),
            Effect::Key(key, KeyChange::Expire(expiry_ms)) => self.expire(key, *expiry_ms)?,
            Effect::Key(key, KeyChange::Rename(target)) => self.rename(key, target)?,
            Effect::Key(key, change) => self.change_value(key, change, detached, &mut || next_value_change(upcoming, key))?,
            Effect::Hold(id, hold) => self.holds.insert(*id, hold.clone()),
            Effect::Release(id) => self.release(id, upcoming),
            Effect::SetNotifications(notifications) => self.notifications = *notifications,
            Effect::Notify { .. } => {}
        }
        Ok(())
    }

    /// Like [`Dataset::apply`], for an effect whose strings each have their own buffer. The long ones are kept without a copy.
    pub(crate) fn apply_decoded(&mut self, effect: &Effect) -> Result<(), Mismatch> {
        match effect {
            Effect::Key(key, change) if change.may_create() => self.change_value(key, change, Bytes::clone, &mut || None),
            other => self.apply(other),
        }
    }

    fn delete(&mut self, key: &Bytes) {
        self.remove(key);

        mutant!(DeleteKeepsHolds, return);
        for id in self.holds_of(key) {
            self.holds.remove(&id);
        }
    }

    fn remove(&mut self, key: &Bytes) -> Option<Item> {
        let item = self.keys.remove(key)?;
        self.expiring_keys -= usize::from(item.expiry_ms.is_some());
        Some(item)
    }

    /// Requires: the key is missing.
    pub(crate) fn insert(&mut self, key: &Bytes, item: Item) {
        self.expiring_keys += usize::from(item.expiry_ms.is_some());
        self.keys.insert(detached(key), item);
    }

    /// Requires: the keys are in order, and follow all others.
    pub(super) fn append_keys(&mut self, keys: Vec<Member<Item>>) {
        self.expiring_keys += keys.iter().filter(|key| key.value.expiry_ms.is_some()).count();
        self.keys.0.insert_all(self.keys.len(), keys);
    }

    fn expire(&mut self, key: &Bytes, expiry_ms: Option<u64>) -> Result<(), Mismatch> {
        let previous = self.keys.update(key, |item| std::mem::replace(&mut item.expiry_ms, expiry_ms)).ok_or(Mismatch)?;
        self.expiring_keys += usize::from(expiry_ms.is_some());
        self.expiring_keys -= usize::from(previous.is_some());
        Ok(())
    }

    fn rename(&mut self, key: &Bytes, target: &Bytes) -> Result<(), Mismatch> {
        let item = self.remove(key).ok_or(Mismatch)?;
        // A queue whose last job is held does not exist, and so is not replaced.
        if self.keys.contains(target) {
            self.delete(target);
        }
        self.insert(target, item);

        for id in self.holds_of(key) {
            self.holds.update(&id, |hold| hold.key = detached(target));
        }
        Ok(())
    }

    fn release(&mut self, id: &HoldId, upcoming: &mut Upcoming<'_>) {
        // A batch releases its latest hold first.
        if matches!(upcoming.peek(), Some(Effect::Release(_))) {
            self.holds.remove_downwards(id, |earlier| upcoming.next_if_eq(&&Effect::Release(*earlier)).is_some());
        } else {
            self.holds.remove(id);
        }
    }

    /// Applies `first`, and then the changes from `next` for as long as the key exists. The item is decoded and packed only once.
    fn change_value<'a>(
        &mut self,
        key: &Bytes,
        first: &'a KeyChange,
        stored: fn(&Bytes) -> Bytes,
        next: &mut dyn FnMut() -> Option<&'a KeyChange>,
    ) -> Result<(), Mismatch> {
        let apply = |item: &mut Item| {
            for change in std::iter::once(first).chain(std::iter::from_fn(next)) {
                if let KeyChange::Pop { end, count, hold: Some(id) } = *change {
                    let popped = item.value.pop(end, count).ok_or(Mismatch)?;
                    self.holds.insert(id, Hold { key: detached(key), expiry_ms: item.expiry_ms, popped });
                } else {
                    item.value.apply(change, stored)?;
                }
                if item.value.is_exhausted() {
                    break;
                }
            }
            Ok(item.value.is_exhausted())
        };

        let is_exhausted = match self.keys.search(key) {
            (place, Some(_)) => self.keys.0.update(place, |member| apply(&mut member.value))?,
            (place, None) => {
                let mut item = Item { value: Value::initial(first)?, expiry_ms: None };
                let is_exhausted = apply(&mut item)?;
                self.keys.0.insert(place, &Member { name: detached(key), value: item });
                is_exhausted
            }
        };

        if is_exhausted {
            self.remove(key);
        }
        Ok(())
    }

    /// Applies the changes of [`Hold::undo`], without copying long elements.
    pub(crate) fn put_back(&mut self, hold: &Hold) {
        for change in hold.undo(self) {
            let result = match change {
                KeyChange::Expire(expiry_ms) => self.expire(&hold.key, expiry_ms),
                change => self.change_value(&hold.key, &change, detached_from_leaf, &mut || None),
            };
            result.expect("it was computed on this dataset");
        }
    }

    /// The keys with a prefix, after all held elements have returned to them. Holds mean nothing outside their journal.
    pub(crate) fn extract(mut self, prefix: &[u8]) -> Dataset {
        for (_, hold) in std::mem::take(&mut self.holds).iter().rev() {
            self.put_back(&hold);
        }
        if prefix.is_empty() {
            return self;
        }

        for (key, _) in self.clone().headers(0..self.keys.len()).filter(|(key, _)| !key.starts_with(prefix)) {
            self.remove(&key);
        }
        self
    }
}

/// Takes the next effect if it changes the value of this key.
fn next_value_change<'a>(upcoming: &mut Upcoming<'a>, key: &Bytes) -> Option<&'a KeyChange> {
    let Effect::Key(next_key, change) = *upcoming.peek()? else { return None };
    if next_key != key || matches!(change, KeyChange::Delete | KeyChange::Expire(_) | KeyChange::Rename(_)) {
        return None;
    }
    upcoming.next();
    Some(change)
}
