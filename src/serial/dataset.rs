//! The keys of one database.

use super::effect::{Effect, KeyChange, Mismatch, detached};
use super::hold::{End, Hold, HoldId};
use super::map::{Map, Members};
use super::notifications::Notifications;
use super::value::Value;
use crate::broken::mutant;
use crate::sequence::HeapSize;
use bytes::Bytes;

/// The state of a serial database at one position of its journal. A clone takes constant time.
///
/// It has no clock: an expired key stays until an effect deletes it. So a peer with a slow clock cannot revive one.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Dataset {
    keys: Members<Item>,
    by_expiry: Map<(u64, Bytes), ()>,
    holds: Map<HoldId, Hold>,
    /// The time of the last batch, in Unix milliseconds.
    pub(crate) time_ms: u64,
    pub(crate) notifications: Notifications,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Item {
    pub value: Value,
    /// Unix milliseconds.
    pub expiry_ms: Option<u64>,
}

impl Item {
    /// The inverse of [`Item::changes`], for those that concern its value.
    pub fn build(changes: impl IntoIterator<Item = KeyChange>, expiry_ms: Option<u64>) -> Result<Item, Mismatch> {
        let mut changes = changes.into_iter().peekable();
        let mut value = Value::initial(changes.peek().ok_or(Mismatch)?)?;
        for change in changes {
            value.apply(&change, detached)?;
        }
        Ok(Item { value, expiry_ms })
    }

    /// The item's share of [`Dataset::memory_bytes`] under this name.
    pub fn memory_bytes(&self, name: &Bytes) -> usize {
        Members::<Item>::SLOT_BYTES + name.heap_bytes() + self.heap_bytes()
    }

    pub fn has_expired(&self, wall_ms: u64) -> bool {
        self.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= wall_ms)
    }
}

impl HeapSize for Item {
    fn heap_bytes(&self) -> usize {
        // Every key is charged for an expiry, so that EXPIRE works in a full database.
        self.value.heap_bytes() + 2 * size_of::<(u64, Bytes)>()
    }
}

impl Dataset {
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Item> {
        self.keys.get(key)
    }

    pub(crate) fn keys(&self) -> &Members<Item> {
        &self.keys
    }

    pub(crate) fn holds(&self) -> &Map<HoldId, Hold> {
        &self.holds
    }

    pub(crate) fn holds_of(&self, key: &[u8]) -> Vec<HoldId> {
        self.holds.iter().filter(|(_, hold)| hold.key == key).map(|(id, _)| *id).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.len() == 0 && self.holds.is_empty()
    }

    pub(crate) fn expiring_keys(&self) -> usize {
        self.by_expiry.len()
    }

    pub(crate) fn has_expired_keys(&self, wall_ms: u64) -> bool {
        self.by_expiry.iter().next().is_some_and(|((expiry_ms, _), ())| *expiry_ms <= wall_ms)
    }

    pub(crate) fn expired_keys(&self, wall_ms: u64) -> impl ExactSizeIterator<Item = &Bytes> {
        let count = self.by_expiry.partition_point(|((expiry_ms, _), ())| *expiry_ms <= wall_ms);
        self.by_expiry.range(0..count).map(|((_, key), ())| key)
    }

    /// An estimate, which is the same at every peer.
    pub(crate) fn memory_bytes(&self) -> usize {
        if self.keys.len() == 0 { 0 } else { self.keys.heap_bytes() }
    }

    /// The memory of the holds. [`Dataset::memory_bytes`] omits it, so that a full database can be drained.
    pub(crate) fn held_bytes(&self) -> usize {
        if self.holds.is_empty() { 0 } else { self.holds.heap_bytes() }
    }

    /// After an error, the dataset must be discarded.
    pub(crate) fn apply(&mut self, effect: &Effect) -> Result<(), Mismatch> {
        match effect {
            Effect::Flush => *self = Dataset { time_ms: self.time_ms, notifications: self.notifications, ..Dataset::default() },
            Effect::Key(key, KeyChange::Delete) => self.delete(key),
            Effect::Key(key, KeyChange::Expire(expiry_ms)) => self.expire(key, *expiry_ms)?,
            Effect::Key(key, KeyChange::Rename(target)) => self.rename(key, target)?,
            Effect::Key(key, KeyChange::Pop { end, count, hold }) => self.pop(key, *end, *count, *hold)?,
            Effect::Key(key, change) => self.change_value(key, change, detached)?,
            Effect::Hold(id, hold) => _ = self.holds.insert(*id, hold.clone()),
            Effect::Release(id) => _ = self.holds.remove(id),
            Effect::SetNotifications(notifications) => self.notifications = *notifications,
            Effect::Notify { .. } => {}
        }
        Ok(())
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
        if let Some(expiry_ms) = item.expiry_ms {
            self.by_expiry.remove(&(expiry_ms, key.clone()));
        }
        Some(item)
    }

    /// Requires: the key is missing.
    fn insert(&mut self, key: &Bytes, item: Item) {
        let key = detached(key);
        if let Some(expiry_ms) = item.expiry_ms {
            self.by_expiry.insert((expiry_ms, key.clone()), ());
        }
        self.keys.insert(key, item);
    }

    fn expire(&mut self, key: &Bytes, expiry_ms: Option<u64>) -> Result<(), Mismatch> {
        let item = self.remove(key).ok_or(Mismatch)?;
        self.insert(key, Item { expiry_ms, ..item });
        Ok(())
    }

    fn rename(&mut self, key: &Bytes, target: &Bytes) -> Result<(), Mismatch> {
        let item = self.remove(key).ok_or(Mismatch)?;
        // A queue whose last job is held does not exist, and so is not replaced.
        if self.get(target).is_some() {
            self.delete(target);
        }
        self.insert(target, item);

        for id in self.holds_of(key) {
            self.holds.update(&id, |hold| hold.key = detached(target));
        }
        Ok(())
    }

    fn pop(&mut self, key: &Bytes, end: End, count: usize, hold: Option<HoldId>) -> Result<(), Mismatch> {
        let pop = |item: &mut Item| Some((item.value.pop(end, count)?, item.expiry_ms, item.value.is_exhausted()));
        let (popped, expiry_ms, is_exhausted) = self.keys.update(key, pop).flatten().ok_or(Mismatch)?;

        if is_exhausted {
            self.remove(key);
        }
        if let Some(id) = hold {
            self.holds.insert(id, Hold { key: detached(key), expiry_ms, popped });
        }
        Ok(())
    }

    fn change_value(&mut self, key: &Bytes, change: &KeyChange, stored: fn(&Bytes) -> Bytes) -> Result<(), Mismatch> {
        let apply = |item: &mut Item| item.value.apply(change, stored).map(|()| item.value.is_exhausted());
        let is_exhausted = match self.keys.update(key, apply) {
            Some(result) => result?,
            None => {
                let mut item = Item { value: Value::initial(change)?, expiry_ms: None };
                let is_exhausted = apply(&mut item)?;
                self.insert(key, item);
                is_exhausted
            }
        };

        if is_exhausted {
            self.remove(key);
        }
        Ok(())
    }

    /// Applies the changes of [`Hold::undo`], without copying the elements.
    pub(crate) fn put_back(&mut self, hold: &Hold) {
        for change in hold.undo(self) {
            let result = match change {
                KeyChange::Expire(expiry_ms) => self.expire(&hold.key, expiry_ms),
                change => self.change_value(&hold.key, &change, Bytes::clone),
            };
            result.expect("it was computed on this dataset");
        }
    }

    /// The keys with a prefix, after all held elements have returned to them. Holds mean nothing outside their journal.
    pub(crate) fn extract(mut self, prefix: &[u8]) -> Dataset {
        for (_, hold) in std::mem::take(&mut self.holds).iter().rev() {
            self.put_back(hold);
        }

        for (key, _) in self.keys.clone().iter().filter(|(key, _)| !key.starts_with(prefix)) {
            self.remove(key);
        }
        self
    }
}
