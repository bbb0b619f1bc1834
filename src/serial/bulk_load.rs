//! Applies the effects of a record. Keys that arrive in order after all others, as in a snapshot, are packed into whole leaves.

use super::dataset::Upcoming;
use super::effect::{Effect, KeyChange, Mismatch};
use super::members::{Member, order_of};
use super::{Dataset, Item, Value};
use crate::base::btree::detached;
use bytes::Bytes;

/// A shorter record gains nothing.
const EFFECTS_MIN: usize = 8;
/// Bounds the keys that wait to be packed.
const PENDING_KEYS_MAX: usize = 512;

struct BulkLoad<'a> {
    dataset: &'a mut Dataset,
    /// The new keys that follow those of the dataset, in order.
    pending: Vec<Member<Item>>,
    /// No key comes after this one, which need not exist any more.
    last: Option<(u64, Bytes)>,
}

impl Dataset {
    /// Has the result of [`Dataset::apply`] for each effect.
    pub(super) fn apply_all(&mut self, effects: &[Effect]) -> Result<(), Mismatch> {
        if effects.len() < EFFECTS_MIN {
            return effects.iter().try_for_each(|effect| self.apply(effect));
        }

        let mut load = BulkLoad { last: self.keys().last_name().map(order_of), dataset: self, pending: Vec::new() };
        let mut upcoming = effects.iter().peekable();
        while let Some(effect) = upcoming.next() {
            load.apply(effect, &mut upcoming)?;
        }
        load.flush();
        Ok(())
    }
}

impl BulkLoad<'_> {
    fn apply<'a>(&mut self, effect: &'a Effect, upcoming: &mut Upcoming<'a>) -> Result<(), Mismatch> {
        if let Effect::Key(name, change) = effect
            && let Some(Member { value: item, .. }) = self.pending.last_mut().filter(|last| last.name == name)
        {
            if let KeyChange::Expire(expiry_ms) = change {
                item.expiry_ms = *expiry_ms;
                return Ok(());
            }
            if change.may_create() || matches!(change, KeyChange::ExpireFields(_)) {
                return item.value.apply(change, detached);
            }
        }

        let greatest = effect.keys().cloned().map(order_of).max();
        if greatest > self.last {
            self.last = greatest;
            if let Effect::Key(name, change) = effect
                && change.may_create()
            {
                return self.push(name, change);
            }
        }
        self.flush();
        self.dataset.apply_run(effect, upcoming)
    }

    fn push(&mut self, name: &Bytes, change: &KeyChange) -> Result<(), Mismatch> {
        if self.pending.len() == PENDING_KEYS_MAX {
            self.flush();
        }

        let mut value = Value::initial(change)?;
        value.apply(change, detached)?;
        if !value.is_exhausted() {
            self.pending.push(Member { name: detached(name), value: Item { value, expiry_ms: None } });
        }
        Ok(())
    }

    fn flush(&mut self) {
        self.dataset.append_keys(std::mem::take(&mut self.pending));
    }
}
